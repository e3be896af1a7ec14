/* Only the first file of each kind is named, because a folder may hold thousands. */
#include "client/import/clocks.h"

#include <stdio.h>

#include "client/import/messages.h"
#include "term/output.h"

void import_clocks_add(struct import_clocks *c, const char *file, enum import_clock clock,
                       bool shifted)
{
    struct import_clock_use *use = &c->use[clock];

    if (clock == IMPORT_CLOCK_FIXED) {
        return;
    }
    if (use->file[0] == '\0') {
        (void)snprintf(use->file, sizeof use->file, "%s", file);
    }
    use->in_more_files = use->in_more_files || strncmp(use->file, file, sizeof use->file - 1) != 0;
    use->shifted |= shifted;
}

bool import_clocks_conflict(const struct import_clocks *c)
{
    size_t kinds = 0;
    bool shifts_export = false;

    for (size_t i = 0; i < IMPORT_COUNT(c->use); i++) {
        kinds += c->use[i].file[0] != '\0';
        shifts_export |= c->use[i].shifted && i != IMPORT_CLOCK_UNKNOWN;
    }
    return shifts_export && kinds > 1;
}

void import_clocks_report(const struct import_clocks *c)
{
    static const char *const advice[] = {
        [IMPORT_CLOCK_UMAMI] = "Umami exports UTC; import that without --timezone",
        [IMPORT_CLOCK_MIXPANEL] = "Mixpanel exports UTC as a rule; import that without --timezone, "
                                  "unless its times look local",
        [IMPORT_CLOCK_USUALLY_UTC] =
            "PostHog and Segment export UTC; import their rows without --timezone",
        [IMPORT_CLOCK_UNKNOWN] = "import times that have no zone with --timezone"};

    output_error(IMPORT_VERB, "--timezone would also shift an export whose format implies UTC; "
                              "import these in separate commands:");
    for (size_t i = 0; i < IMPORT_COUNT(c->use); i++) {
        if (c->use[i].file[0] != '\0') {
            output_error(IMPORT_VERB, "%s%s: %s", c->use[i].file,
                         c->use[i].in_more_files ? ", and more such files" : "", advice[i]);
        }
    }
}

/* A mistaken operand must not become a local directory: a scheduled job would then succeed every
 * night on the data's own disk. */
#include "cli/backup_location.h"

#include <ctype.h>
#include <stdio.h>

#include "backup/backup.h"
#include "events/ingest/times.h"
#include "term/output.h"

bool offsite_options_given(const struct offsite_target *target)
{
    return target->endpoint != NULL || target->region != NULL || target->path_style ||
           target->credentials_file != NULL || target->key_file != NULL;
}

bool backup_location_parse(const char *verb, const char *operand, struct offsite_target *target)
{
    struct err e = {0};

    if (strncmp(operand, "s3://", 5) == 0) {
        target->url = operand;
        if (bucket_check(target, &e) != 0) {
            output_error(verb, "%s", e.text);
        }
        return e.code == 0;
    }
    if (offsite_options_given(target)) {
        output_error(verb, "--endpoint, --region, --path-style, --credentials-file and "
                           "--encryption-key-file need an s3://BUCKET/PREFIX URL");
        return false;
    }
    return true;
}

/* HOST:PATH or SCHEME://..., but not a name with a time of day, such as backup-02:30. */
static bool looks_remote(const char *dir)
{
    const char *colon = dir + strcspn(dir, ":/");

    return *colon == ':' &&
           !(colon > dir && isdigit((unsigned char)colon[-1]) && isdigit((unsigned char)colon[1]));
}

static bool looks_like_command(const char *dir)
{
    static const char *const words[] = {"check", "create", "delete", "help",   "info",
                                        "list",  "ls",     "now",    "prune",  "restore",
                                        "run",   "show",   "start",  "status", "verify"};

    for (size_t i = 0; i < sizeof words / sizeof *words; i++) {
        if (strcmp(dir, words[i]) == 0) {
            return true;
        }
    }
    return false;
}

bool backup_location_check_new(const char *verb, const char *dir)
{
    bool in_use = backup_exists(dir, BACKUP_LIST, NULL) == 1;

    if (looks_remote(dir)) {
        output_error(verb,
                     "%s looks remote but %s a local directory. For another machine use "
                     "s3://BUCKET/PREFIX; for a local directory write ./%s",
                     dir, in_use ? "is" : "would be", dir);
        return in_use;
    }
    if (looks_like_command(dir) && !in_use) {
        output_error(verb,
                     "there is no subcommand \"%s\". `tallyman verify --backup DIR` lists and "
                     "verifies backups; for a directory of this name write ./%s",
                     dir, dir);
        return false;
    }
    return true;
}

bool backup_parse_time(const char *text, uint64_t *ms)
{
    int64_t us = 0;

    if (text == NULL) {
        return true;
    }
    bool valid = strcspn(text, "-") == 4 && times_parse(slice_cstr(text), &us);
    *ms = us > 0 ? (uint64_t)us / 1000 : 0;
    return valid;
}

int backup_exit_code(int error)
{
    return error == ERR_USAGE ? EXIT_USAGE : error == ERR_CORRUPT ? EXIT_VIOLATION : EXIT_FAILED;
}

void backup_join_faults(const struct backup_fault *faults, size_t count,
                        char out[BACKUP_WARNING_BYTES])
{
    int n = 0;

    out[0] = '\0';
    for (size_t i = 0; i < count; i++) {
        if (faults[i].present && n < BACKUP_WARNING_BYTES) {
            n += snprintf(out + n, BACKUP_WARNING_BYTES - (size_t)n, "%s%s", n > 0 ? "; " : "",
                          faults[i].text);
        }
    }
}

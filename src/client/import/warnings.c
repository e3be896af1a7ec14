/* Warnings about the project are printed once, and those about a file once for each file. */
#include "client/import/warnings.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/hash.h"
#include "base/text.h"
#include "base/timefmt.h"
#include "client/import/cell.h"
#include "term/output.h"

#define HOUR_S          3600
#define QUARTER_HOUR_S  900
#define OFFSET_S_MAX    (INT64_C(26) * HOUR_S) /* between two zones */
#define DELAY_S_MAX     120                    /* from an event to its processing, as a rule */
#define SHIFT_ROWS_STEP 100
#define RECENT_ROWS     65536

struct import_recent_row {
    struct uuid uuid;
    uint64_t line;
    size_t name_offset; /* in file_names */
    uint32_t checksum;
};

__attribute__((format(printf, 2, 3))) static void warn(struct import_warnings *w, const char *fmt,
                                                       ...)
{
    char text[768];
    va_list ap;

    va_start(ap, fmt);
    (void)vsnprintf(text, sizeof text, fmt, ap);
    va_end(ap);
    import_messages_warn(w->messages, w->file.name, w->file.line, text);
}

/* ---- the file ---- */

static void check_fraction(struct import_warnings *w, struct slice id)
{
    size_t digits = import_cell_span(id, "0123456789");

    if (!w->file.warned_of_fraction && digits > 0 &&
        slice_eq(slice_from(id, digits), SLICE(".0"))) {
        w->file.warned_of_fraction = true;
        warn(w,
             "the ID %.*s is kept as it is, so it differs from %.*s; save the IDs as integers or "
             "text",
             (int)id.len, id.ptr, (int)digits, id.ptr);
    }
}

/* A column that is not unique, such as the order number of line items, would lose rows as
 * duplicates. A row replaces the one in its slot, so memory is bounded, and a distant pair can be
 * missed. */
static void check_shared_id(struct import_warnings *w, const struct import_event *event)
{
    struct import_file_warnings *f = &w->file;

    if (w->recent == NULL) {
        w->recent = calloc(RECENT_ROWS, sizeof *w->recent);
    }
    if (!f->is_named) {
        f->is_named = true;
        f->name_offset = w->file_names.len;
        buf_put(&w->file_names, f->name, strlen(f->name) + 1);
    }
    if (w->recent == NULL || w->file_names.failed || uuid_is_zero(&event->new_uuid)) {
        return;
    }
    struct import_recent_row row = {event->new_uuid, f->line, f->name_offset,
                                    crc32c(0, event->text.ptr, event->text.len)};
    struct import_recent_row *slot =
        &w->recent[crc32c(0, &row.uuid, sizeof row.uuid) % RECENT_ROWS];

    if (!f->warned_of_shared_id && uuid_cmp(&slot->uuid, &row.uuid) == 0 &&
        slot->checksum != row.checksum) {
        struct slice id = text_shorten(event->id, 100);
        char of_file[320] = "";

        if (slot->name_offset != row.name_offset) {
            struct slice name =
                text_shorten(slice_cstr(w->file_names.ptr + slot->name_offset), 300);

            (void)snprintf(of_file, sizeof of_file, " of \"%.*s\"", (int)name.len, name.ptr);
        }
        f->warned_of_shared_id = true;
        warn(w,
             "this row differs from line %" PRIu64
             "%s, but has the same event name and ID \"%.*s\", "
             "so only one is kept; if they are separate events, pass a unique column as --id",
             slot->line, of_file, (int)id.len, id.ptr);
    }
    *slot = row;
}

static void check_ids(struct import_warnings *w, const struct import_event *event)
{
    if (!event->has_id && w->options->id == NULL && !w->file.warned_of_ids) {
        w->file.warned_of_ids = true;
        warn(w,
             "rows have no ID, so equal rows count once, and a row that differs in another export "
             "counts twice; name a column with an ID for each event in --id COLUMN, unless these "
             "rows are already imported, because they would be stored again");
    }
    if (w->options->id != NULL) {
        check_shared_id(w, event);
    }
    check_fraction(w, event->user);
    check_fraction(w, event->id);
}

/* Single rows prove nothing, because a device may have been offline or had a wrong clock. */
static void report_shift(struct import_warnings *w)
{
    struct import_file_warnings *f = &w->file;
    long long minutes = (llabs(f->shift_s) + QUARTER_HOUR_S / 2) / QUARTER_HOUR_S * 15;

    if (f->warned_of_times || f->shifted * 2 <= f->processed) {
        return;
    }
    f->warned_of_times = true;
    f->line = f->shifted_line;
    warn(w,
         "%s: %" PRIu64 " of the first %" PRIu64 " events are far from the time at which Mixpanel "
         "processed them, this one %lld:%02lld hours %s; %s",
         w->options->timezone == NULL ? "the times look local" : "--timezone looks wrong",
         f->shifted, f->processed, minutes / 60, minutes % 60, f->shift_s > 0 ? "later" : "earlier",
         w->options->timezone == NULL
             ? "pass the Mixpanel project's time zone as --timezone ZONE"
             : "use the Mixpanel project's zone, or none if it exports UTC");
}

/* No event happens after it was processed. An earlier one may have been delayed, so it counts only
 * if the difference fits a zone's offset. */
static void check_shift(struct import_warnings *w, const struct import_event *event)
{
    int64_t shift_s = (event->time_us - event->processed_us) / 1000000, size_s = llabs(shift_s);
    bool fits_offset = (size_s + DELAY_S_MAX / 4) % QUARTER_HOUR_S <= DELAY_S_MAX;

    if (size_s >= HOUR_S - QUARTER_HOUR_S && size_s <= OFFSET_S_MAX &&
        (shift_s > 0 || fits_offset)) {
        w->file.shifted++;
        w->file.shifted_line = w->file.line;
        w->file.shift_s = shift_s;
    }
    if (++w->file.processed % SHIFT_ROWS_STEP == 0) {
        report_shift(w);
    }
}

static void check_times(struct import_warnings *w, const struct import_event *event)
{
    const char *zone = w->project.timezone;

    w->zone_applies |= event->clock != IMPORT_CLOCK_FIXED;
    if (event->processed_us != 0) {
        check_shift(w, event);
    } else if (event->clock == IMPORT_CLOCK_UNKNOWN && w->options->timezone == NULL &&
               !w->file.warned_of_times) {
        w->file.warned_of_times = true;
        warn(w,
             "times have no zone, and are read as UTC; if they are local, pass --timezone ZONE%s%s",
             zone[0] != '\0' ? ". The project's reports use " : "", zone);
    } else if (event->clock == IMPORT_CLOCK_UMAMI && event->time_us != event->written_us &&
               !w->file.warned_of_times) {
        w->file.warned_of_times = true;
        warn(w, "--timezone shifts these times, but Umami Cloud exports UTC; leave the option out "
                "unless your own database wrote local times");
    }
}

/* ---- the project ---- */

static void check_period(struct import_warnings *w, const struct import_event *event)
{
    const struct import_project *p = &w->project;
    int64_t time_us = event->time_us;
    /* Such a row is deduplicated. It also keeps its source, so the files of the same export that
     * were imported earlier look like live events, and --before would leave out all the others. */
    bool keeps_identity =
        event->is_own_export && w->options->id == NULL && w->options->attempt == NULL;
    char when[TIMEFMT_US_LEN + 1];

    /* Exports often cut times to whole seconds, so the limit is cut too. */
    if (!w->warned_of_overlap && !keeps_identity && p->first_live_us != 0 &&
        time_us / 1000000 >= p->first_live_us / 1000000) {
        w->warned_of_overlap = true;
        timefmt_us(when, p->first_live_us);
        warn(w,
             "the import overlaps the project's live events, or an earlier import with another "
             "source; what both recorded counts twice unless it has the same ID. %s record "
             "the same activity, pass --before %.19sZ",
             w->options->before != NULL
                 ? "Test events from before you went live also cause this warning; in that case, "
                   "keep your --before. Otherwise, if both"
                 : "If they",
             when);
    }
    if (!w->warned_of_erasure && p->last_erasure_us != 0 && time_us < p->last_erasure_us) {
        w->warned_of_erasure = true;
        timefmt_us(when, p->last_erasure_us);
        output_error(
            IMPORT_VERB,
            "warning: users were erased from this project, last on %.10s, and the import has older "
            "events; any of theirs that are new to the project are stored with all their values. "
            "Remove "
            "their rows first, or repeat `tallyman person erase` afterwards",
            when);
    }
}

static bool sends(const struct import_webhook *hook, struct slice name)
{
    struct slice rest = buf_slice(&hook->names);
    bool found = rest.len == 0;

    while (!found && rest.len > 0) {
        found = slice_eq(text_take_until(&rest, '\0'), name);
    }
    return found;
}

static void check_webhooks(struct import_warnings *w, struct slice escaped_name)
{
    struct import_webhook *hooks = (void *)w->project.webhooks.ptr;
    size_t count = w->project.webhooks.len / sizeof *hooks;

    buf_clear(&w->name);
    if (count > 0 && escaped_name.len > 0) {
        json_unescape(escaped_name, &w->name);
    }
    for (size_t i = 0; i < count; i++) {
        if (!hooks[i].warned && sends(&hooks[i], buf_slice(&w->name))) {
            hooks[i].warned = true;
            output_error(
                IMPORT_VERB,
                "warning: the webhook %s will send imported events, even after a pause, and live "
                "events wait behind them; to avoid that, use `tallyman pipeline delete`, and "
                "create it again after the import",
                hooks[i].label);
        }
    }
}

void import_warnings_add(struct import_warnings *w, const char *file, uint64_t line,
                         const struct import_event *event)
{
    if (!w->has_events && w->options->attempt != NULL) {
        output_error(IMPORT_VERB,
                     "warning: --attempt gives the events new IDs, so those of erased users and "
                     "other deleted events return, and any that the project still has under other "
                     "IDs count twice");
    }
    w->has_events = true;
    w->file.name = file;
    w->file.line = line;
    check_period(w, event);
    check_webhooks(w, event->name);
    check_ids(w, event);
    check_times(w, event);
}

void import_warnings_end_file(struct import_warnings *w)
{
    report_shift(w);
    w->file = (struct import_file_warnings){0};
}

void import_warnings_end(struct import_warnings *w)
{
    if (w->has_events && !w->zone_applies && w->options->zone.periods.len > 0) {
        output_error(IMPORT_VERB, "warning: --timezone changed no event's time, because each has a "
                                  "zone, is a Unix time, or is in UTC by its format");
    }
    import_project_free(&w->project);
    buf_free(&w->name);
    buf_free(&w->file_names);
    free(w->recent);
}

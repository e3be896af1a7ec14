/* Each cause is printed once for each file. */
#include "client/import/warnings.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/hash.h"
#include "base/text.h"
#include "client/import/cell.h"
#include "client/import/preview.h"
#include "events/ingest/identity.h"
#include "events/ingest/internal.h"
#include "term/output.h"

#define HOUR_S          3600
#define QUARTER_HOUR_S  900
#define OFFSET_S_MAX    (INT64_C(26) * HOUR_S) /* between two zones */
#define DELAY_S_MAX     120                    /* from an event to its processing, as a rule */
#define SHIFT_ROWS_STEP 100
#define WRONG_ZONE                                                                                 \
    "--timezone looks wrong: %s; import this file with its Mixpanel project's zone, or with none " \
    "if that exports UTC"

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

/* ---- IDs ---- */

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

/* The server rejects an invalid row, so nothing about it is guessed. */
static bool is_valid(const struct import_warnings *w, const struct import_event *event)
{
    struct uuid uuid;

    return !import_preview_uuid(w->options->project, w->options->source, event->text, &uuid) ||
           !uuid_is_zero(&uuid);
}

/* Returns the first row that had the event's identity: its own, if `repeats` is 0. */
static struct import_sighting remember(struct import_warnings *w, const struct import_event *event,
                                       uint32_t checksum)
{
    struct import_file_warnings *f = &w->file;
    struct uuid identity = event->uuid;
    struct err e = {0};

    if (!f->is_named) {
        f->is_named = true;
        f->name_offset = w->file_names.len;
        buf_put(&w->file_names, f->name, strlen(f->name) + 1);
    }
    if (!event->has_uuid) { /* the server hashes the text too */
        identity_derive(SLICE(""), SLICE(""), capture_trim(event->text), &identity);
    }
    struct import_sighting row = {(int64_t)f->name_offset, (int64_t)f->line, checksum, 0};
    int r = w->file_names.failed ? err_set(&e, ERR_NO_MEMORY, "out of memory")
                                 : import_repeats_add(&w->seen, &identity, &row, &e);
    if (r != 0) {
        w->cannot_compare = true;
        import_messages_doubt(w->messages, NULL, 0, "%s", e.text);
    }
    return row;
}

/* Only one row of each identity is kept. That loses one of two equal purchases without IDs, and the
 * items of an order whose number is the ID. Equal rows with an ID are the same event. */
static void check_repeat(struct import_warnings *w, const struct import_event *event, bool has_id)
{
    struct import_file_warnings *f = &w->file;
    uint32_t checksum = has_id ? crc32c(0, event->text.ptr, event->text.len) : 0;
    struct import_sighting first = remember(w, event, checksum);
    char of_file[320] = "";

    if (first.repeats == 0 || (has_id && first.checksum == checksum) || f->warned_of_repeat ||
        !is_valid(w, event)) {
        return;
    }
    f->warned_of_repeat = true;
    if ((size_t)first.file != f->name_offset) {
        struct slice name = text_shorten(slice_cstr(w->file_names.ptr + first.file), 300);

        (void)snprintf(of_file, sizeof of_file, " of \"%.*s\"", (int)name.len, name.ptr);
    }
    if (!has_id) {
        import_messages_doubt(
            w->messages, f->name, f->line,
            "this row equals line %" PRId64 "%s and has no ID, so only one is "
            "kept; if they are separate events, add a column that differs between "
            "them, such as a row number, and pass it as --id. With the same value there, they "
            "count as one event",
            first.line, of_file);
        return;
    }
    bool is_option = w->options->id != NULL;
    struct slice id = is_option ? text_shorten(event->id, 100) : SLICE("");
    import_messages_doubt(w->messages, f->name, f->line,
                          "this row differs from line %" PRId64
                          "%s, but has the same %s%.*s%s, so only one is kept; "
                          "if they are separate events, pass a unique column as --id",
                          first.line, of_file, is_option ? "event name and ID \"" : "uuid",
                          (int)id.len, id.ptr, is_option ? "\"" : "");
}

static void check_ids(struct import_warnings *w, const struct import_line *converted,
                      const struct import_event *event)
{
    bool lacks_id = !event->has_id && w->options->id == NULL && !converted->counts_copies;

    if (lacks_id && !w->file.warned_of_ids) {
        w->file.warned_of_ids = true;
        warn(w, "rows have no ID, so a row that differs in another export counts twice; name a "
                "column with an ID for each event in --id COLUMN, unless these rows are already "
                "imported, because they would be stored again");
    }
    bool is_chosen = w->options->id != NULL || converted->has_own_id;
    if ((is_chosen || (lacks_id && !event->is_stamped)) && !w->cannot_compare) {
        check_repeat(w, event, !lacks_id);
    }
    check_fraction(w, event->user);
    check_fraction(w, event->id);
}

/* ---- times ---- */

/* Single rows prove nothing, because a device may have been offline or had a wrong clock. */
static void report_shift(struct import_warnings *w)
{
    struct import_file_warnings *f = &w->file;
    long long minutes = (llabs(f->shift_s) + QUARTER_HOUR_S / 2) / QUARTER_HOUR_S * 15;
    char evidence[200];

    if (f->warned_of_times || f->shifted * 2 <= f->processed) {
        return;
    }
    f->warned_of_times = true;
    f->line = f->shifted_line;
    (void)snprintf(evidence, sizeof evidence,
                   "%" PRIu64 " of the first %" PRIu64 " events are far from the time at which "
                   "Mixpanel processed them, this one %lld:%02lld hours %s",
                   f->shifted, f->processed, minutes / 60, minutes % 60,
                   f->shift_s > 0 ? "later" : "earlier");
    if (w->options->timezone == NULL) {
        import_messages_doubt(
            w->messages, f->name, f->line,
            "the times look local: %s; pass the Mixpanel project's time zone as --timezone ZONE",
            evidence);
    } else if (import_options_shift(w->options)) {
        import_messages_doubt(w->messages, f->name, f->line, WRONG_ZONE, evidence);
    } else { /* the user has confirmed UTC */
        warn(w, WRONG_ZONE, evidence);
    }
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
    const char *zone = w->project_zone;

    w->zone_applies |= event->clock != IMPORT_CLOCK_FIXED;
    if (event->processed_us != 0) {
        check_shift(w, event);
    } else if (event->clock == IMPORT_CLOCK_UNKNOWN && w->options->timezone == NULL &&
               !w->file.warned_of_times && is_valid(w, event)) {
        w->file.warned_of_times = true;
        import_messages_doubt(
            w->messages, w->file.name, w->file.line,
            "times have no zone, and are read as UTC; pass their zone as --timezone ZONE, such as "
            "%s%s",
            zone[0] != '\0' && strcmp(zone, "UTC") != 0 ? "UTC or the project's " : "",
            zone[0] != '\0' ? zone : "UTC");
    } else if (event->clock == IMPORT_CLOCK_UMAMI && event->time_us != event->written_us &&
               !w->file.warned_of_times) {
        w->file.warned_of_times = true;
        warn(w, "--timezone shifts these times, but Umami Cloud exports UTC; leave the option out "
                "unless your own database wrote local times");
    }
}

/* ---- all checks ---- */

void import_warnings_add(struct import_warnings *w, const char *file, uint64_t line,
                         const struct import_line *converted, const struct import_event *event)
{
    if (!w->has_events && w->options->attempt != NULL) {
        output_error(IMPORT_VERB,
                     "warning: --attempt gives the events new IDs, so deleted events return, and "
                     "any that the project still has under other IDs count twice");
    }
    w->has_events = true;
    w->file.name = file;
    w->file.line = line;
    check_ids(w, converted, event);
    check_times(w, event);
    if (converted->guess != NULL && !w->file.warned_of_guess && is_valid(w, event)) {
        w->file.warned_of_guess = true;
        import_messages_doubt(w->messages, file, line, "%s", converted->guess);
    }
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
    buf_free(&w->file_names);
    import_repeats_close(&w->seen);
}

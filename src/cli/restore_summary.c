/* The commands and their comments can be pasted into a shell as they are. */
#include "cli/restore_summary.h"

#include <stdio.h>

#include "base/text.h"
#include "term/output.h"
#include "json/field.h"

#define SHOWN_BYTES 160 /* of a setting's value; JSON output has all of it */

/* Appends a string field. False if it is null. */
static bool put_field(struct buf *out, struct slice object, const char *name)
{
    struct slice value, inner;
    bool found = json_member(object, slice_cstr(name), &value) && json_string_raw(value, &inner);

    if (found) {
        json_unescape(inner, out);
    }
    return found;
}

static bool is_null(struct slice object, const char *name)
{
    struct slice value;

    return json_member(object, slice_cstr(name), &value) && json_type_of(value) == JSON_NULL;
}

static struct slice array_in(const struct buf *json)
{
    return json->len > 0 ? buf_slice(json) : SLICE("[]");
}

static bool is_newest(const struct restore_result *t)
{
    return t->newest == 0 && t->unreviewed.code == 0;
}

/* ---- what is paused ---- */

/* A byte that a terminal must not get is written as $'\xNN'. */
static void put_shell_word(struct buf *out, struct slice word)
{
    struct buf masked = {};

    if (text_is_name(word, SIZE_MAX, "_-./")) {
        buf_put_slice(out, word);
        return;
    }
    buf_put_slice(&masked, word);
    output_mask_controls(masked.ptr, masked.len);
    out->failed |= masked.failed;
    buf_put_char(out, '\'');
    for (size_t at = 0; at < masked.len; at++) {
        if (masked.ptr[at] != word.ptr[at]) {
            buf_printf(out, "'$'\\x%02x''", (unsigned char)word.ptr[at]);
        } else {
            buf_put_slice(out, word.ptr[at] == '\'' ? SLICE("'\\''") : slice_of(word.ptr + at, 1));
        }
    }
    buf_put_char(out, '\'');
    buf_free(&masked);
}

/* Empties both buffers. */
static void put_step(struct buf *out, struct buf *what, struct buf *command, const char *data)
{
    buf_put_cstr(command, " --data ");
    put_shell_word(command, slice_cstr(data));
    jw_object(out, NULL);
    jw_text(out, "what", buf_slice(what));
    jw_text(out, "command", buf_slice(command));
    jw_end_object(out);
    buf_clear(what);
    buf_clear(command);
}

static void put_steps(struct buf *out, const struct restore_result *t, const char *data)
{
    struct json_iter it = json_iter_array(array_in(&t->summary.paused));
    struct buf what = {0}, command = {0};

    buf_put_cstr(&what, "deliveries, and backups to the same bucket");
    if (t->newest != 0) {
        buf_put_cstr(&what, "; the first backup to the same place can need --replace");
    }
    if (t->pending_mutations != 0) {
        buf_printf(&what, "; pending corrections and deletions of events: %lld",
                   (long long)t->pending_mutations);
    }
    if (t->files_to_check != 0) {
        buf_printf(&what, "; files to look for in directory destinations: %lld",
                   (long long)t->files_to_check);
    }
    buf_put_cstr(&command, "tallyman sinks resume");
    put_step(out, &what, &command, data);
    for (struct slice step; json_next_element(&it, &step);) {
        put_field(&what, step, "what");
        buf_put_cstr(&command, "tallyman ");
        put_field(&command, step, "command");
        put_step(out, &what, &command, data);
    }
    buf_free(&what);
    buf_free(&command);
}

/* ---- what must be erased again ---- */

/* A shell drops a NUL from an argument, so that command would erase another record. */
static void put_erase_command(struct buf *out, struct slice record, const char *data)
{
    static const char *const options[][2] = {
        {"source", " --source"}, {"stream", " --stream"}, {"record_key", " --record-key"}};
    struct buf value = {};

    put_field(&value, record, "record_key");
    if (value.len > 0 && memchr(value.ptr, '\0', value.len) != nullptr) {
        buf_put_cstr(out, "# its key has a NUL, so erase its events by their IDs instead of: ");
    }
    buf_put_cstr(out, "tallyman erase");
    for (size_t i = 0; i < sizeof options / sizeof *options; i++) {
        buf_clear(&value);
        put_field(&value, record, options[i][0]);
        buf_put_cstr(out, options[i][1]);
        buf_put_char(out, slice_starts(buf_slice(&value), SLICE("-")) ? '=' : ' ');
        put_shell_word(out, buf_slice(&value));
    }
    buf_put_cstr(out, " --data ");
    put_shell_word(out, slice_cstr(data));
    buf_free(&value);
}

static void put_erased(struct buf *out, const struct restore_result *t, const char *data)
{
    struct json_iter it = json_iter_array(array_in(&t->summary.erased));
    struct buf command = {};

    for (struct slice record; json_next_element(&it, &record); buf_clear(&command)) {
        put_erase_command(&command, record, data);
        jw_raw(out, nullptr, slice_of(record.ptr, record.len - 1)); /* without its brace */
        jw_text(out, "command", buf_slice(&command));
        jw_end_object(out);
    }
    buf_free(&command);
}

void restore_summary_put_json(struct buf *out, const struct restore_result *result,
                              const char *data)
{
    bool known = result->summary.compared || is_newest(result);

    jw_cstr(out, "made_at", result->about.made_at);
    jw_time(out, "started_at", (int64_t)result->about.started_ms);
    jw_raw(out, "differences", known ? array_in(&result->summary.differences) : SLICE("null"));
    jw_array(out, "paused");
    put_steps(out, result, data);
    jw_end_array(out);
    jw_array(out, "erased_records");
    put_erased(out, result, data);
    jw_end_array(out);
}

/* ---- as text ---- */

static void print_line(struct buf *line)
{
    output_mask_controls(line->ptr, line->len);
    output_put(SLICE("  "));
    output_put(buf_slice(line));
    output_put(SLICE("\n"));
    buf_free(line);
}

static void put_value(struct buf *line, struct slice difference, const char *side)
{
    struct buf value = {0};

    if (!put_field(&value, difference, side)) {
        buf_put_cstr(&value, "not set");
    }
    buf_put_slice(line, text_shorten(buf_slice(&value), SHOWN_BYTES));
    buf_put_cstr(line, value.len > SHOWN_BYTES ? "..." : "");
    buf_free(&value);
}

static void print_difference(struct slice difference)
{
    struct buf line = {0};

    put_field(&line, difference, "project");
    buf_put_cstr(&line, ": ");
    if (put_field(&line, difference, "setting")) {
        buf_put_cstr(&line, " is ");
        put_value(&line, difference, "restored");
        buf_put_cstr(&line, " (newest: ");
        put_value(&line, difference, "newest");
        buf_put_char(&line, ')');
    } else if (is_null(difference, "newest")) {
        buf_put_cstr(&line, "the project was deleted later, and is back");
    } else {
        buf_put_cstr(&line, "the project was created later, and is missing");
    }
    print_line(&line);
}

static void print_differences(const struct restore_result *t)
{
    struct slice all = array_in(&t->summary.differences);
    struct json_iter it = json_iter_array(all);
    const char *which = t->newest_is_intact && t->unreviewed.code != 0 ? "newest intact" : "newest";

    if (is_newest(t)) {
        output_printf("This is the newest backup.\n");
    } else if (!t->summary.compared) {
        output_printf("The newest backup could not be compared: check each project's settings.\n");
    } else if (slice_eq(all, SLICE("[]"))) {
        output_printf("The %s backup, of %s, has the same projects and settings.\n", which,
                      t->newest_made_at);
    } else {
        output_printf("The %s backup, of %s, differs. Repeat the changes that you need:\n", which,
                      t->newest_made_at);
    }
    for (struct slice difference; json_next_element(&it, &difference);) {
        print_difference(difference);
    }
}

static void print_field(const char *prefix, struct slice step, const char *name)
{
    struct buf line = {0};

    buf_put_cstr(&line, prefix);
    put_field(&line, step, name);
    print_line(&line);
}

static void print_erased(const struct restore_result *t, const char *data)
{
    struct json_iter it = json_iter_array(array_in(&t->summary.erased));
    bool first = true;

    for (struct slice record; json_next_element(&it, &record); first = false) {
        struct buf line = {};

        if (first) {
            output_printf("These history records have erased events that this backup lacks. A "
                          "resend brings them back,\nso run this once the connectors have resent. "
                          "Each command erases all events of its record:\n");
        }
        output_printf("  # events that had been erased: %llu\n",
                      (unsigned long long)json_u64_or_zero(record, "events"));
        put_erase_command(&line, record, data);
        print_line(&line);
    }
}

const char *restore_describe_start(char out[RESTORE_START_BYTES], uint64_t started_ms,
                                   const char *made_at)
{
    if (started_ms != 0) {
        timefmt_ms(out, started_ms);
    } else {
        (void)snprintf(out, RESTORE_START_BYTES, "the start of the backup that ended at %s",
                       made_at);
    }
    return out;
}

void restore_summary_print(const struct restore_result *result, const char *data)
{
    struct buf steps = {0};
    struct slice step;
    char start[RESTORE_START_BYTES];

    output_printf("\nThe data is from %s. Anything accepted later may be missing.\n",
                  restore_describe_start(start, result->about.started_ms, result->about.made_at));
    print_differences(result);
    output_printf("These are paused. Stop the original server, start this one, then run:\n");
    buf_put_char(&steps, '[');
    put_steps(&steps, result, data);
    buf_put_char(&steps, ']');
    for (struct json_iter it = json_iter_array(array_in(&steps)); json_next_element(&it, &step);) {
        print_field("# ", step, "what");
        print_field("", step, "command");
    }
    buf_free(&steps);
    print_erased(result, data);
}

/* Detection looks at the first record's field names. A file that may hold records is accepted. */
#include "client/import/format.h"

#include "base/text.h"
#include "json/read.h"
#include "json/tolerant.h"

#define TAR_MAGIC_AT       257u
#define BINARY_CHECK_BYTES 512u

/* The text from the field's value onwards, or an empty slice. The object may be cut off. */
static struct slice field(struct slice object, const char *name)
{
    struct json_iter it = json_iter_object(object);
    struct slice key, value;
    size_t len = strlen(name);

    while (!it.bad && !it.ended) {
        struct slice rest = slice_trim(slice_of(it.at, (size_t)(it.end - it.at)));

        rest = slice_starts(rest, SLICE(",")) ? slice_trim(slice_from(rest, 1)) : rest;
        if (rest.len > len + 2 && rest.ptr[0] == '"' && rest.ptr[len + 1] == '"' &&
            memcmp(rest.ptr + 1, name, len) == 0) {
            rest = slice_trim(slice_from(rest, len + 2));
            return slice_starts(rest, SLICE(":")) ? slice_trim(slice_from(rest, 1)) : SLICE("");
        }
        if (!json_next_member(&it, &key, &value)) {
            break;
        }
    }
    return SLICE("");
}

static bool has(struct slice object, const char *name)
{
    return field(object, name).len > 0;
}

static bool is_array(struct slice text)
{
    return slice_starts(text, SLICE("["));
}

static struct slice first_element(struct slice array)
{
    return slice_trim(slice_from(array, 1));
}

/* After a line that is long enough for a header, control characters belong to cells. */
static bool is_binary(struct slice text)
{
    for (size_t i = 0; i < text.len && i < BINARY_CHECK_BYTES; i++) {
        if (text.ptr[i] == '\n' && i >= strlen("event,distinct_id,timestamp")) {
            break;
        }
        if ((unsigned char)text.ptr[i] < ' ' && !ascii_space(text.ptr[i])) {
            return true;
        }
    }
    return false;
}

/* Functions that return text return NULL, or what the file is and what to do. */

static const char *check_other(const char *name, struct slice text, enum import_format *out)
{
    const char *slash = strrchr(name, '/'), *base = slash != NULL ? slash : name;

    if (slice_starts(text, SLICE("PAR1"))) {
        return "a Parquet file, which cannot be read through compression; decompress it first";
    }
    if (slice_starts(text, SLICE("BZh"))) {
        return "compressed with bzip2; decompress it with bunzip2";
    }
    if (is_binary(text)) {
        return "binary data in an unknown format; if it is Brotli, give it a name that ends in .br";
    }
    bool named_csv = strcasestr(base, ".csv") != NULL || strcasestr(base, ".tsv") != NULL;
    if (!named_csv && (text_has(text, "\n{\n") || text_has(text, "\n[\n"))) {
        return "JSON with other text before it; remove that text";
    }
    /* A damaged first line does not cost the other lines. */
    *out = !named_csv && (text_has(text, "\n{\"") || text_has(text, "\n{ ")) ? IMPORT_LINES
                                                                             : IMPORT_CSV;
    return NULL;
}

const char *import_format_service(struct slice record, import_convert_fn **convert)
{
    if (has(record, "distinct_id")) {
        return has(record, "type") && has(record, "received_at") ? "Tallyman" : "PostHog";
    }
    if (has(record, "type") || has(record, "userId") || has(record, "anonymousId")) {
        return "Segment";
    }
    if (has(record, "event") && has(field(record, "properties"), "time") &&
        !has(record, "timestamp")) {
        *convert = import_mixpanel;
        return "Mixpanel";
    }
    if (has(record, "event_type") && has(record, "event_time") && !has(record, "event")) {
        *convert = import_amplitude;
        return "Amplitude";
    }
    return has(record, "timestamp") || has(record, "distinct_ids") ? "PostHog" : NULL;
}

static const char *check_record(struct slice record)
{
    if (has(record, "session_id") && has(record, "start_timestamp") && !has(record, "event")) {
        return "an export of PostHog's sessions model; export the events model instead";
    }
    if (has(record, "detail") && has(record, "code") && !has(record, "event") &&
        !has(record, "messageId") && !has(record, "distinct_id")) {
        return "an error response of PostHog's API; read its detail, and download the page again";
    }
    return NULL;
}

/* Whether the text could hold an event or a person. One long line may have its fields later. */
static bool may_have_records(struct slice text, bool whole)
{
    static const char *const names[] = {"\"event\"",  "\"type\"",        "distinct_id",
                                        "\"userId\"", "\"anonymousId\"", "\"event_time\""};
    const char *newline = memchr(text.ptr, '\n', text.len);

    for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
        if (text_has(text, names[i])) {
            return true;
        }
    }
    return !whole &&
           (newline == NULL || !text_has(slice_from(text, (size_t)(newline - text.ptr) + 1), "\n"));
}

static const char *check_json(struct slice text, bool whole, enum import_format *out)
{
    bool is_record = has(text, "event") || has(text, "type") || has(text, "distinct_id");
    struct slice record = text, results = field(text, "results");

    if (!is_record && is_array(field(text, "files"))) {
        *out = IMPORT_MANIFEST;
        return NULL;
    }
    if (!is_record && is_array(results)) {
        *out = IMPORT_PAGES;
        record = first_element(results);
        if (is_array(record)) {
            return "a response of PostHog's query API; export the query's result as CSV instead";
        }
    } else if (is_array(text)) {
        record = first_element(text);
        *out = slice_starts(record, SLICE("{")) || slice_starts(record, SLICE("]")) ? IMPORT_VALUES
                                                                                    : IMPORT_LINES;
    } else if (slice_starts(text, SLICE("{\n")) && slice_starts(first_element(text), SLICE("\""))) {
        *out = IMPORT_VALUES;
    }
    const char *problem = check_record(record);
    if (problem == NULL && !slice_starts(record, SLICE("]")) && !may_have_records(text, whole)) {
        return "JSON without events or persons; convert it to lines with event, distinct_id, "
               "timestamp and properties";
    }
    return problem;
}

const char *import_format_detect(const char *name, struct slice start, enum import_format *out)
{
    struct slice text = slice_trim(start);

    *out = IMPORT_LINES;
    if (start.len > TAR_MAGIC_AT && memchr(start.ptr, '\0', TAR_MAGIC_AT) != NULL &&
        slice_starts(slice_from(start, TAR_MAGIC_AT), SLICE("ustar"))) {
        return "a tar archive; extract it with tar -xf and import the folder";
    }
    /* A title above a table may start with a bracket too. */
    bool is_title =
        is_array(text) && text.len > 1 && ascii_alnum_or(text.ptr[1], "") && !text_has(text, "\n{");
    if (slice_starts(text, SLICE("{")) || (is_array(text) && !is_title)) {
        return check_json(text, start.len < IMPORT_FORMAT_START_BYTES, out);
    }
    return text.len > 0 ? check_other(name, text, out) : NULL;
}

struct slice import_format_error(struct slice text)
{
    import_convert_fn *convert = NULL;
    struct slice object, error;

    if (json_event_check(text, &object, NULL) == 0 && json_member(object, SLICE("error"), &error) &&
        !has(object, "event") && !has(object, "results") && !has(object, "files") &&
        import_format_service(object, &convert) == NULL) {
        return error;
    }
    return SLICE("");
}

bool import_format_has_cr_lines(struct slice start)
{
    struct slice text = slice_trim(start);

    return !text_has(text, "\n") && (text_has(text, "}\r") || text_has(text, ",\r"));
}

/* CSV with the columns event, distinct_id and timestamp, which includes PostHog's. Each column
 * gets a path in the event. Columns are sorted by it, so that nested values are adjacent and a
 * derived UUID does not depend on their order in the file. */
#include <stdio.h>
#include <stdlib.h>

#include "base/text.h"
#include "base/timefmt.h"
#include "client/import/cell.h"
#include "client/import/table.h"
#include "events/ingest/identity.h"

#define SEPARATOR '\x1f' /* between the keys of a path */
#define DEPTH_MAX 16
#define REQUIRED  3 /* the first of `fields` */
#define GENERAL   4 /* the others are fields only in PostHog's CSV */

enum role { VALUE, TEXT, TIME, UUID, ID, OBJECT };

static const struct field {
    const char *name;
    enum role role;
} fields[] = {
    {"event", TEXT},     {"distinct_id", TEXT},  {"timestamp", TIME},          {"uuid", UUID},
    {"id", ID},          {"properties", OBJECT}, {"elements_chain", TEXT},     {"elements", VALUE},
    {"person", VALUE},   {"person_id", TEXT},    {"person_properties", VALUE}, {"team_id", TEXT},
    {"created_at", TEXT}};

/* ---- rows ---- */

struct writer {
    struct import_table *table;
    const struct import_row *row;
    struct import_line *out;
    bool has_uuid;
    const char *invalid;
};

/* PostHog puts an apostrophe before text that a spreadsheet would run as a formula. */
static bool is_guarded(struct slice cell)
{
    return cell.ptr[0] == '\'' && import_cell_span(slice_from(cell, 1), "+-=@") > 0;
}

/* As text, the cell is missing from sums. As a number, it may be 1,000 times too low. Only in a
 * column of other text is that no reason to stop. */
static void note_ambiguous(struct writer *w, struct slice cell, bool is_text, bool stops)
{
    struct import_table *t = w->table;

    if (!stops && t->warned_of_numbers) {
        return;
    }
    (void)snprintf(stops ? t->guess : t->message, sizeof t->message,
                   "%.*s is ambiguous, and is read as %s; save numbers with a decimal point, "
                   "without thousands separators, and with commas between cells",
                   (int)text_shorten(cell, 60).len, cell.ptr,
                   is_text ? "text" : "a decimal fraction");
    if (stops) {
        w->out->guess = t->guess;
    } else {
        t->warned_of_numbers = true;
        t->warning = t->message;
    }
}

static void note_currencies(struct writer *w, const struct import_column *c,
                            const struct import_numbers *numbers)
{
    (void)snprintf(w->table->guess, sizeof w->table->guess,
                   "%.60s has amounts in %s and in %s, which are read as text; convert them to one "
                   "currency, or move the currency to a column of its own",
                   c->name.ptr, numbers->currency, numbers->other_currency);
    w->out->guess = w->table->guess;
}

/* Such as 1.234, which is a fraction between commas unless its column shows a decimal comma. */
static bool has_three_decimals(struct slice cell)
{
    return cell.len > 4 && cell.len < 9 && cell.ptr[cell.len - 4] == '.';
}

/* Replaces the value from `start` on if it is an amount, and its column shows how to read it. */
static void settle_number(struct writer *w, const struct import_column *c, size_t start,
                          bool ambiguous)
{
    const struct import_table *t = w->table;
    struct slice cell = w->row->cell[c->index];
    struct buf *b = &w->out->text;
    size_t end = b->len;
    bool is_text = slice_starts(slice_from(buf_slice(b), start), SLICE("\""));
    bool is_exported = t->is_posthog && w->has_uuid; /* its text was text in the event too */
    struct import_amount amount;

    if (!ambiguous && (is_exported || !(is_text || has_three_decimals(cell)))) {
        return;
    }
    if (!import_amount_read(cell, &amount)) {
        if (ambiguous) {
            note_ambiguous(w, cell, is_text, !is_text);
        }
        return;
    }
    const struct import_numbers *numbers = t->numbers_of(t->ctx, c);
    if (!ambiguous && (!numbers->are_amounts || numbers->are_codes)) {
        return;
    }
    if (amount.currency.len > 0 && numbers->other_currency[0] != '\0') {
        note_currencies(w, c, numbers);
        return;
    }
    b->len = start;
    if (import_amount_put(b, &amount, numbers->mark)) {
        return;
    }
    b->len = end;
    if (is_text || ambiguous || (numbers->has_both_marks && amount.mark == '\0')) {
        note_ambiguous(w, cell, is_text, !is_text || (numbers->are_amounts && !is_exported));
    }
}

static void put_cell(struct writer *w, const struct import_column *c)
{
    struct slice cell = w->row->cell[c->index];
    struct buf *b = &w->out->text, *identity = &w->out->scratch;
    struct import_table *t = w->table;
    size_t start = b->len;
    char when[TIMEFMT_US_LEN + 1];
    bool ambiguous = false;

    if (c->role == TIME) {
        timefmt_us(when, t->time_us);
        json_put_string(b, slice_cstr(when));
    } else if (c->role == VALUE || c->role == OBJECT) {
        ambiguous = import_cell_put(b, cell, w->row->delimiter);
    } else {
        json_put_string(b, cell);
    }
    struct slice value = slice_from(buf_slice(b), start);
    if (c->role == OBJECT && !slice_starts(value, SLICE("{"))) {
        w->invalid = "properties must be a JSON object";
    }
    if (!w->has_uuid) {
        for (size_t i = 0; i < c->path.len; i++) {
            buf_put_char(identity, (char)ascii_lower(c->path.ptr[i]));
        }
        buf_put_char(identity, '\0');
        buf_put_slice(identity, import_cell_shortest(value));
        buf_put_char(identity, '\0');
    }
    /* The UUID is that of the cell as it reads alone, so that other rows cannot change it. */
    if (c->role == VALUE) {
        settle_number(w, c, start, ambiguous);
    }
    if (t->is_posthog && is_guarded(cell)) {
        b->len = start;
        json_put_string(b, slice_from(cell, 1));
    }
}

static struct slice key_at(const struct import_column *c, size_t offset)
{
    struct slice rest = slice_from(c->path, offset);

    return text_take_until(&rest, SEPARATOR);
}

static bool is_list(const struct import_column *const *c, size_t count, size_t offset)
{
    uint64_t next = 0, index;

    for (size_t i = 0; i < count; i++) {
        if (!text_number(key_at(c[i], offset), 9, &index) || index > next) {
            return false;
        }
        next = index + 1;
    }
    return true;
}

/* Appends the contents of an object or array: columns whose paths are equal up to `offset`. */
static void put_level(struct writer *w, const struct import_column *const *c, size_t count,
                      size_t offset, bool named)
{
    struct buf *b = &w->out->text;

    for (size_t i = 0, end = 0; i < count && !b->failed; i = end) {
        struct slice key = key_at(c[i], offset);
        size_t below = offset + key.len + 1;

        do {
            end++;
        } while (end < count && slice_eq(key_at(c[end], offset), key));
        import_put_comma(b);
        if (named) {
            json_put_string(b, key);
            buf_put_char(b, ':');
        }
        bool has_value = c[i]->path.len < below;
        bool list = !has_value && offset > 0 && is_list(c + i, end - i, below);
        if (has_value) {
            put_cell(w, c[i++]);
            if (i == end || b->failed) {
                continue;
            }
            /* Reopens the cell's object for the other columns. */
            if (b->ptr[--b->len] != '}' && w->invalid == NULL) {
                w->invalid = "columns such as a and a.b both have a value; rename one of them";
            }
            b->len = slice_trim(buf_slice(b)).len;
        } else {
            buf_put_char(b, list ? '[' : '{');
        }
        put_level(w, c + i, end - i, below, !list);
        buf_put_char(b, list ? ']' : '}');
    }
}

static const char *convert(struct import_table *t, const struct import_row *row,
                           struct import_line *out)
{
    struct writer w = {.table = t, .row = row, .out = out};
    struct uuid uuid;
    size_t count = 0;

    for (const struct import_column *c = t->column; c < t->column + t->count; c++) {
        struct slice cell = row->cell[c->index];

        if (c->path.len > 0 && cell.len > 0) {
            t->filled[count++] = c;
            w.has_uuid |= c->role == UUID || (c->role == ID && identity_parse_loose(cell, &uuid));
        }
    }
    buf_put_char(&out->text, '{');
    put_level(&w, t->filled, count, 0, true);
    if (!w.has_uuid) {
        out->lacks_id = true;
        import_put_uuid(out, "csv");
    }
    buf_put_char(&out->text, '}');
    out->is_plain_csv = !t->is_posthog;
    out->has_own_id = w.has_uuid && !t->is_posthog;
    if (t->is_posthogs_own && w.has_uuid && out->clock == IMPORT_CLOCK_UNKNOWN) {
        out->clock = IMPORT_CLOCK_USUALLY_UTC;
    }
    return w.invalid;
}

/* ---- the header ---- */

/* Shorter keys come first, which puts array indexes in order. */
static int compare_paths(const void *left, const void *right)
{
    struct slice a = ((const struct import_column *)left)->path;
    struct slice b = ((const struct import_column *)right)->path;
    int order = 0;

    while (order == 0 && a.len + b.len > 0) {
        struct slice x = text_take_until(&a, SEPARATOR), y = text_take_until(&b, SEPARATOR);

        order = (int)x.len - (int)y.len;
        order = order != 0 ? order : strncasecmp(x.ptr, y.ptr, x.len);
        order = order != 0 ? order : slice_cmp(x, y);
    }
    return order;
}

/* Appends the keys of `name`, none of them empty. Those that reports read are lower case. */
static void put_keys(struct buf *path, struct import_column *c, struct slice name, bool nested)
{
    bool is_utm = import_table_is(text_shorten(name, 4), "utm_");
    struct slice rest = name, first = text_take_until(&rest, '.');
    bool lower = (is_utm || name.ptr[0] == '$') && text_is_name(first, first.len, "$_");
    /* 10.10 is not 10.1. Only the browser's version is a number in live events. */
    const char *last = strcasestr(name.ptr, "version");
    bool is_version = last != NULL && strcasecmp(last, "version") == 0 &&
                      strcasestr(name.ptr, "conversion") == NULL &&
                      !import_table_is(name, "$browser_version");
    unsigned depth = 0;

    c->role = c->is_id || is_utm || is_version || import_table_is(first, "$groups") ? TEXT : VALUE;
    buf_put_char(path, SEPARATOR);
    for (size_t i = 0; i < name.len; i++) {
        int next = lower && i < first.len ? ascii_lower(name.ptr[i]) : name.ptr[i];

        if (next == SEPARATOR) {
            next = ' ';
        } else if (next == '.' && nested && i > 0 && i + 1 < name.len && name.ptr[i - 1] != '.' &&
                   depth++ < DEPTH_MAX) {
            next = SEPARATOR;
        }
        buf_put_char(path, (char)next);
    }
}

static void put_path(struct import_table *t, struct import_column *c, struct slice name)
{
    struct buf *path = &t->paths;
    struct slice rest = name, first = text_take_until(&rest, '.');

    for (size_t i = 0; i < (t->is_posthog ? IMPORT_COUNT(fields) : GENERAL); i++) {
        bool nests = fields[i].role == VALUE || fields[i].role == OBJECT;

        if (fields[i].role == UUID && c->index == t->id_index) {
            continue; /* with --id uuid it may hold any text, and is kept as a property */
        }
        if (import_table_is(nests ? first : name, fields[i].name)) {
            buf_put_cstr(path, fields[i].name);
            c->role = (int)fields[i].role;
            if (rest.len > 0) {
                put_keys(path, c, rest, true);
            }
            return;
        }
    }
    if (name.len > 0) {
        buf_put_cstr(path, "properties");
        put_keys(path, c, name, false);
    }
}

/* PostHog's activity page exports each event under `*.`, and repeats parts of it for display. */
static struct slice field_name(const struct import_column *c, bool starred)
{
    if (!starred) {
        return c->name;
    }
    return slice_starts(c->name, SLICE("*.")) ? slice_from(c->name, 2) : SLICE("");
}

static void place_columns(struct import_table *t, bool starred)
{
    /* The paths must not move. */
    if (!buf_reserve(&t->paths, t->names.len + t->count * sizeof "properties")) {
        t->problem = "skipped: out of memory";
        return;
    }
    for (struct import_column *c = t->column; c < t->column + t->count; c++) {
        size_t start = t->paths.len;

        put_path(t, c, field_name(c, starred));
        c->path = slice_of(t->paths.ptr + start, t->paths.len - start);
        t->time_index = c->role == TIME ? c->index : t->time_index;
    }
    qsort(t->column, t->count, sizeof *t->column, compare_paths);
    for (const struct import_column *c = t->column + 1; c < t->column + t->count; c++) {
        if (c->path.len > 0 && slice_eq(c->path, c[-1].path)) {
            (void)snprintf(t->message, sizeof t->message,
                           "CSV with two columns for %.60s; rename or remove one", c->name.ptr);
            t->problem = t->message;
        }
    }
}

void import_columns_start(struct import_table *t)
{
    bool starred = import_table_find(t, "*.event") != NULL, posthog = starred;
    bool has[REQUIRED] = {0};

    for (size_t i = 0; i < t->count; i++) {
        struct slice name = field_name(&t->column[i], starred);

        for (size_t k = 0; k < REQUIRED; k++) {
            has[k] |= import_table_is(name, fields[k].name);
        }
        t->is_posthogs_own |= import_is_posthogs_field(name);
        posthog |= import_table_is(text_take_until(&name, '.'), "properties");
    }
    for (size_t k = 0; k < REQUIRED; k++) {
        if (!has[k]) {
            t->missing = has[0] || has[1] || has[2] ? fields[k].name : t->missing;
            return;
        }
    }
    t->format = posthog ? "PostHog CSV" : "CSV";
    t->convert = convert;
    t->is_posthog = posthog;
    place_columns(t, starred);
}

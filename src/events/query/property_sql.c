/* Makes a statement read property columns instead of parsing the JSON of `properties`. If column 3
 * holds the property `price`,
 *
 *     SELECT sum(JSONExtractFloat(properties, 'price')) FROM events
 *
 * becomes
 *
 *     SELECT sum((if(throwIf(match(_property_3, 'DOUBT_FOR_VALUES')),
 *                    JSONExtractFloat('', 1),
 *                    JSONExtractFloat(concat('[', _property_3, ']'), 1))
 *                 AS `JSONExtractFloat(properties, 'price')`))
 *     FROM q_columns.events
 *
 * with the pattern of that name. throwIf fires on a value for which the column might give another
 * result than the JSON, here a number of 16 or more digits or -0. The whole statement then fails,
 * and query_loop runs the original instead. The user sees only a slower query, never that error.
 *
 * Works on tokens, without resolving names. That is enough, because a statement in which
 * `properties` appears only as the argument of JSON functions, and which has no asterisk, cannot
 * define another `properties` or pass it out of a subquery. The property columns are then visible
 * exactly where `properties` is. */
#include "events/query/property_sql.h"

#include "base/ensure.h"
#include "events/schema/sql.h"

#define LIST(...) ((const char *const[]){__VA_ARGS__, NULL})

/* A column holds ClickHouse's rendering of the value, which writes 1.0 as 1 and 1e20 as an integer
 * that it cannot parse. These patterns match the values for which a function might notice. */
#define NUMBER_START     "^(?:[\\\\[{](?:.*[:,\\\\[])?)?"
#define NUMBER_END       "(?:[,\\\\]}]|$)"
#define DOUBT_FOR_VALUES NUMBER_START "(?:-0|-?[0-9]{16,})" NUMBER_END
#define DOUBT_FOR_TYPES  NUMBER_START "-?[0-9]+" NUMBER_END

/* Functions, and types of JSONExtract, that give the same result for 1 and 1.0. */
static const char *const value_functions[] = {"JSONExtractString",
                                              "JSONExtractRaw",
                                              "JSONExtractFloat",
                                              "JSONExtractInt",
                                              "JSONExtractUInt",
                                              "JSONExtractKeys",
                                              "JSONExtractArrayRaw",
                                              "JSONHas",
                                              "JSONLength",
                                              "JSONExtractKeysAndValuesRaw",
                                              NULL};
static const char *const value_types[] = {"'String'",  "'Nullable(String)'",  "'Array(String)'",
                                          "'Float64'", "'Nullable(Float64)'", "'Array(Float64)'",
                                          "'Int64'",   "'Nullable(Int64)'",   "'Array(Int64)'",
                                          NULL};
static const char *const typed_functions[] = {"JSONExtract", "JSONExtractKeysAndValues", NULL};
static const char *const type_functions[] = {"JSONType", "JSONExtractBool", NULL};

/* Beginnings of names that select columns by pattern, show how an expression is computed, or refer
 * to what a rewrite adds. */
static const char *const revealing[] = {
    "COLUMNS",          "NATURAL",       "formatRow",           "dumpColumnStructure",
    "toColumnTypeName", "byteSize",      "blockSerializedSize", "untuple",
    "isConstant",       PROPERTY_PREFIX, PROPERTY_DATABASE,     NULL};

struct json_call {
    struct slice function, qualifier, key;
    struct sql_reader arguments; /* behind the key */
    struct slice last_argument;
    size_t argument_count;
};

struct walk {
    struct sql_reader reader;
    struct sql_token before[2]; /* [0] is the nearest */
    unsigned sources, other_sources;
    bool qualified, unqualified;
    /* Of a rewrite. */
    struct buf *out;
    const char *copied;
    const unsigned *column;
};

bool property_key_is_valid(struct slice key)
{
    for (size_t i = 0; i < key.len; i++) {
        if ((unsigned char)key.ptr[i] < ' ' || strchr("'\\`\x7f", key.ptr[i]) != NULL) {
            return false;
        }
    }
    return key.len != 0 && key.len <= PROPERTY_KEY_BYTES;
}

static bool is_among(struct slice text, const char *const *list)
{
    while (*list != NULL && !slice_eq(text, slice_cstr(*list))) {
        list++;
    }
    return *list != NULL;
}

bool property_key_is_usual(struct slice key)
{
#define KEY(n, key) key,
    static const char *const keys[] = {USUAL_PROPERTIES(KEY) NULL};

    return is_among(key, keys);
}

/* ---- tokens ---- */

static struct slice unquoted(struct sql_token t)
{
    return slice_of(t.text.ptr + 1, t.text.len - 2);
}

/* Empty unless the token is a name. */
static struct slice name_of(struct sql_token t)
{
    return t.kind == SQL_QUOTED ? unquoted(t) : t.kind == SQL_WORD ? t.text : SLICE("");
}

static bool is_sign(struct sql_token t, const char *signs)
{
    return t.kind == SQL_SIGN && strchr(signs, t.text.ptr[0]) != NULL;
}

static bool is_keyword(struct sql_token t, const char *const *list)
{
    while (*list != NULL && !sql_is_word(&t, *list)) {
        list++;
    }
    return *list != NULL;
}

static struct sql_token peek(struct sql_reader r)
{
    return sql_next(&r);
}

static bool take_sign(struct sql_reader *r, const char *sign)
{
    bool found = is_sign(peek(*r), sign);

    if (found) {
        (void)sql_next(r);
    }
    return found;
}

static bool is_plain_string(struct sql_token t)
{
    return t.kind == SQL_STRING && t.text.ptr[0] == '\'' && property_key_is_valid(unquoted(t));
}

/* Takes a constant that ClickHouse writes in a column's name just as it stands here. */
static bool take_constant(struct sql_reader *r, struct slice *text)
{
    struct sql_token first = sql_next(r), t = is_sign(first, "-") ? sql_next(r) : first;

    *text = slice_of(first.text.ptr, (size_t)(r->rest.ptr - first.text.ptr));
    if (t.kind != SQL_WORD) {
        return is_plain_string(first);
    }
    for (size_t i = 0; i < t.text.len; i++) {
        if (t.text.ptr[i] < (i == 0 ? '1' : '0') || t.text.ptr[i] > '9') {
            return false;
        }
    }
    return t.text.len < 10 && text->len <= t.text.len + 1;
}

static bool is_revealing(struct sql_token t)
{
    struct slice name = name_of(t);

    for (const char *const *start = revealing; *start != NULL; start++) {
        size_t n = strlen(*start);

        if (name.len >= n && slice_eq_fold(slice_of(name.ptr, n), slice_cstr(*start))) {
            return true;
        }
    }
    /* A value of the type JSON has members of any name, and a quoted name may be the alias that a
     * rewritten call gets. */
    return sql_is_word(&t, "JSON") || ((t.kind == SQL_QUOTED || t.kind == SQL_STRING) &&
                                       slice_starts(unquoted(t), SLICE("JSON")));
}

/* True for count(*) and for a multiplication. */
static bool is_harmless_asterisk(const struct walk *w)
{
    struct sql_token left = w->before[0], right = peek(w->reader);

    if (is_sign(left, "(")) {
        return sql_is_word(&w->before[1], "COUNT") && is_sign(right, ")");
    }
    return (left.kind != SQL_SIGN || is_sign(left, ")]")) &&
           (right.kind == SQL_WORD || right.kind == SQL_QUOTED || is_sign(right, "(-")) &&
           !is_keyword(left, LIST("SELECT", "DISTINCT", "ALL", "BY", "WITH")) &&
           !is_keyword(right, LIST("FROM", "EXCEPT", "REPLACE", "APPLY", "LIKE", "ILIKE"));
}

/* ---- calls ---- */

/* Reads the rest of a call, behind the function's name. */
static bool take_call(struct sql_reader *reader, struct sql_token function, struct json_call *call)
{
    struct sql_reader r = *reader;

    *call = (struct json_call){.function = function.text};
    if (!(is_among(function.text, value_functions) || is_among(function.text, type_functions) ||
          is_among(function.text, typed_functions)) ||
        !take_sign(&r, "(")) {
        return false;
    }
    struct sql_token column = sql_next(&r);
    if (column.kind == SQL_WORD && take_sign(&r, ".")) {
        call->qualifier = column.text;
        column = sql_next(&r);
    }
    if (!slice_eq(name_of(column), SLICE("properties")) || !take_sign(&r, ",") ||
        !is_plain_string(peek(r))) {
        return false;
    }
    call->key = unquoted(sql_next(&r));
    call->arguments = r;
    for (; take_sign(&r, ","); call->argument_count++) {
        if (!take_constant(&r, &call->last_argument)) {
            return false;
        }
    }
    /* Without further arguments, the string is a type and not a key. */
    if (!take_sign(&r, ")") ||
        (call->argument_count == 0 && is_among(function.text, typed_functions))) {
        return false;
    }
    /* put_call would remove this from the result's type. */
    if (call->argument_count != 0 &&
        memmem(call->last_argument.ptr, call->last_argument.len, "LowCardinality", 14) != NULL) {
        return false;
    }
    *reader = r;
    return true;
}

static void put_arguments(struct buf *out, const struct json_call *call)
{
    struct sql_reader r = call->arguments;
    struct slice text;

    while (take_sign(&r, ",") && take_constant(&r, &text)) {
        buf_put_cstr(out, ", ");
        buf_put_slice(out, text);
    }
    buf_put_char(out, ')');
}

static void put_column(struct buf *out, const struct json_call *call, unsigned column)
{
    buf_put_slice(out, call->qualifier);
    buf_printf(out, "%s" PROPERTY_PREFIX "%u", call->qualifier.len != 0 ? "." : "", column);
}

/* JSONExtractString of the whole value. Unlike that function, these run once for each distinct
 * value. They quote the value, drop a null, and remove the second opening quote of a string. An
 * array or an object fails the statement; `if` instead of the tuple would copy the column twice. */
static void put_text(struct buf *out, const struct json_call *call, unsigned column)
{
    buf_put_cstr(out, "tupleElement(tuple(CAST(simpleJSONExtractString(replaceOne(replaceOne("
                      "concat('\"k\":\"', ");
    put_column(out, call, column);
    buf_put_cstr(out, ", '\"'), '\"k\":\"null\"', ''), '\"k\":\"\"', '\"k\":\"'), 'k'), "
                      "'String'), throwIf(ascii(");
    put_column(out, call, column);
    buf_put_cstr(out, ") IN (91, 123))), 1)");
}

/* A doubtful value fails the statement. The `if` also removes LowCardinality from the type. */
static void put_function(struct buf *out, const struct json_call *call, unsigned column)
{
    int n = (int)call->function.len;
    const char *function = call->function.ptr;
    bool by_value =
        is_among(call->function, value_functions) ||
        (is_among(call->function, typed_functions) && is_among(call->last_argument, value_types));

    buf_put_cstr(out, "if(throwIf(match(");
    put_column(out, call, column);
    buf_printf(out, ", '%s')), %.*s('', 1", by_value ? DOUBT_FOR_VALUES : DOUBT_FOR_TYPES, n,
               function);
    put_arguments(out, call);
    buf_printf(out, ", %.*s(concat('[', ", n, function);
    put_column(out, call, column);
    buf_put_cstr(out, ", ']'), 1");
    put_arguments(out, call);
    buf_put_char(out, ')');
}

/* The alias is the name that ClickHouse gives the original call. */
static void put_call(struct buf *out, const struct json_call *call, unsigned column,
                     bool qualified_name)
{
    buf_put_char(out, '(');
    if (slice_eq(call->function, SLICE("JSONExtractString")) && call->argument_count == 0) {
        put_text(out, call, column);
    } else if (slice_eq(call->function, SLICE("JSONExtractRaw")) && call->argument_count == 0) {
        buf_put_cstr(out, "CAST(");
        put_column(out, call, column);
        buf_put_cstr(out, ", 'String')");
    } else {
        put_function(out, call, column);
    }
    buf_printf(out, " AS `%.*s(", (int)call->function.len, call->function.ptr);
    if (qualified_name && call->qualifier.len != 0) {
        buf_put_slice(out, call->qualifier);
        buf_put_char(out, '.');
    }
    buf_printf(out, "properties, '%.*s'", (int)call->key.len, call->key.ptr);
    put_arguments(out, call);
    buf_put_cstr(out, "`)");
}

/* ---- the statement ---- */

/* Copies the statement up to `from`, and skips it from there to `to`. */
static void cut(struct walk *w, const char *from, const char *to)
{
    buf_put(w->out, w->copied, (size_t)(from - w->copied));
    w->copied = to;
}

static bool visit_call(struct walk *w, const struct json_call *call, struct property_use *use)
{
    size_t i = 0;

    while (i < use->count && !slice_eq(use->key[i], call->key)) {
        i++;
    }
    if (i == PROPERTY_COLUMN_COUNT) {
        return false;
    }
    use->key[i] = call->key;
    use->count += i == use->count;
    w->qualified |= call->qualifier.len != 0;
    w->unqualified |= call->qualifier.len == 0;
    if (w->out != NULL) {
        cut(w, call->function.ptr, w->reader.rest.ptr);
        put_call(w->out, call, w->column[i], use->several_sources);
    }
    return true;
}

/* The token is `events` or `person_events`. */
static bool visit_view(struct walk *w, struct sql_token t, struct sql_token database)
{
    struct sql_reader ahead = w->reader;
    struct sql_token next = sql_next(&ahead);
    struct sql_token first = database.kind != SQL_END ? database : t;

    if (is_keyword(w->before[0], LIST("FROM", "JOIN"))) {
        w->sources++;
        if (w->out != NULL) {
            cut(w, first.text.ptr, t.text.ptr);
            buf_put_cstr(w->out, " " PROPERTY_DATABASE ".");
        }
        return true;
    }
    w->other_sources += is_sign(w->before[0], ",.") && !is_sign(next, ".");
    /* WITH may give a subquery this name. */
    return !is_sign(next, "(") && !(sql_is_word(&next, "AS") && !is_sign(w->before[0], "."));
}

static bool visit(struct walk *w, struct sql_token t, struct property_use *use)
{
    struct sql_token database = {.kind = SQL_END};
    struct json_call call;

    if (take_call(&w->reader, t, &call)) {
        return visit_call(w, &call, use);
    }
    if (slice_eq(name_of(t), SLICE("q")) && is_keyword(w->before[0], LIST("FROM", "JOIN")) &&
        take_sign(&w->reader, ".")) {
        database = t;
        t = sql_next(&w->reader);
    }
    if (is_among(name_of(t), LIST("events", "person_events"))) {
        return visit_view(w, t, database);
    }
    w->other_sources += is_among(name_of(t), LIST("persons", "raw_events", "groups"));
    return is_sign(t, "*") ? is_harmless_asterisk(w)
                           : !slice_eq(name_of(t), SLICE("properties")) && !is_revealing(t);
}

static bool walk_statement(struct walk *w, struct property_use *use)
{
    for (;;) {
        struct sql_token t = sql_next(&w->reader);

        if (t.kind == SQL_END) {
            return true;
        }
        if (!visit(w, t, use)) {
            return false;
        }
        w->before[1] = w->before[0];
        w->before[0] = t;
    }
}

bool property_sql_scan(struct slice sql, struct property_use *out)
{
    struct walk w = {.reader = {sql}};

    *out = (struct property_use){0};
    if (sql.len == 0 || !sql_is_plainly_lexed(sql) || !walk_statement(&w, out)) {
        return false;
    }
    out->several_sources = w.sources + w.other_sources > 1;
    out->names_may_change = w.qualified || out->several_sources;
    return out->count != 0 && w.sources != 0 && !(w.unqualified && w.other_sources != 0);
}

void property_sql_rewrite(struct slice sql, const struct property_use *use, const unsigned *column,
                          struct buf *out)
{
    struct walk w = {.reader = {sql}, .out = out, .copied = sql.ptr, .column = column};
    struct property_use same = *use;
    bool passed = walk_statement(&w, &same);

    ensure(passed && same.count == use->count);
    cut(&w, sql.ptr + sql.len, NULL);
}

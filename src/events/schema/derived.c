/* Gives derived.sql the values that depend on the source and on the kind of engine. */
#include "events/schema/derived.h"

#include <pthread.h>

#include "events/schema/bot_pattern.h"
#include "events/schema/display.h"
#include "events/schema/views.h"
#include "events/schema/zone_countries.h"

SQL_FILE(derived_sql, "src/events/schema/derived.sql");

#define FROM_JSON(n, key)                                     \
    {key, .sql = "JSONExtractString(properties, '" key "')"}, \
        {key " as JSON", .sql = "JSONExtractRaw(properties, '" key "')"},
#define FROM_COLUMN(n, key)                                    \
    {key, .sql = "JSONExtractString(" PROPERTY_PREFIX #n ")"}, \
        {key " as JSON", .sql = PROPERTY_PREFIX #n},
#define FROM_TUPLE(n, key)  {key, .sql = "tupleElement(usual, '" key "')"},
#define TUPLE_FIELD(n, key) ", `" key "` String"

#define TEXT_FIELD(key) ", `" key "` String"
#define DETAIL(key)     "tupleElement(details, '" key "'), "

static const struct sql_value from_tuple[] = {
    {"events",
     .sql =
         "(SELECT *, JSONExtract(properties, 'Tuple({{usual fields}})') AS usual FROM q.events)"},
    {"usual fields", .sql = &USUAL_PROPERTIES(TUPLE_FIELD)[sizeof ", " - 1]},
    USUAL_PROPERTIES(FROM_TUPLE){0}};
static const struct sql_value from_json[] = {USUAL_PROPERTIES(FROM_JSON){0}};
static const struct sql_value from_columns[] = {USUAL_PROPERTIES(FROM_COLUMN){0}};

/* Written once, by read_zones. */
static struct buf zone_names, zone_codes;

static const struct sql_value fixed[] = {
    {"ID hash", .sql = ID_HASH("project", "distinct_id")},
    {"with dated links", .sql = WITH_DATED_LINKS},
    {"daily prefix", .sql = "'" PERSON_DAILY_ID_PREFIX "'"},
    {"device pattern", .sql = "'" DEVICE_ID_PATTERN "'"},
    {"details of a profile",
     .sql = "JSONExtract(properties, 'Tuple({{detail fields}})') AS details"},
    {"detail fields", .sql = &NAME_KEYS(TEXT_FIELD) EMAIL_KEYS(TEXT_FIELD)[sizeof ", " - 1]},
    {"names", .sql = "[" NAME_KEYS(DETAIL) "'']"},
    {"email addresses", .sql = "[" EMAIL_KEYS(DETAIL) "'']"},
    {"bot pattern", .sql = BOT_PATTERN},
    {"bot context", .sql = BOT_CONTEXT},
    {"zone names", .text = &zone_names},
    {"zone countries", .text = &zone_codes},
    {0}};
static const struct sql_scope common = {derived_sql, fixed, NULL};

const struct sql_scope derived_from_json = {NULL, from_json, &common};
const struct sql_scope derived_from_columns = {NULL, from_columns, &common};
static const struct sql_value column_view[] = {{"events", .sql = PROPERTY_DATABASE ".events"}, {0}};
const struct sql_scope derived_from_column_view = {NULL, column_view, &derived_from_columns};
const struct sql_scope derived_from_one_parse = {NULL, from_tuple, &derived_from_json};

/* Without memory, every statement that needs the zones fails for that reason. */
static void read_zones(void)
{
    struct zone_countries *table;

    zone_names.failed = zone_countries_load(&table, &(struct err){}) != 0;
    if (table != nullptr) {
        zone_countries_list(table, &zone_names, &zone_codes);
    }
    zone_countries_free(table);
}

void derived_read_zones(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;

    (void)pthread_once(&once, read_zones);
}

void derived_put_line(struct buf *out, const char *sql, bool embedded)
{
    struct buf parts = {0};
    const struct sql_value *engine =
        SQL_VALUES({"event parts from columns", .text = &parts},
                   {"strict", .sql = embedded ? EMBEDDED_STRICT : EXTERNAL_STRICT},
                   {"own project", .sql = embedded ? OWN_PROJECT : ""});
    size_t start = out->len;

    derived_read_zones();
    sql_expand(&parts, "{{event parts}}", &derived_from_column_view);
    sql_expand(out, sql, &(struct sql_scope){NULL, engine, &derived_from_json});
    buf_free(&parts);
    for (size_t i = start; i < out->len; i++) {
        if (out->ptr[i] == '\n') {
            out->ptr[i] = ' ';
        }
    }
}

static bool is_word_byte(char c)
{
    return c == '_' || (c >= 'a' && c <= 'z');
}

static bool has_word(struct slice text, struct slice word)
{
    const char *end = text.ptr + text.len, *at = text.ptr;

    for (; at < end && (at = memmem(at, (size_t)(end - at), word.ptr, word.len)) != NULL; at++) {
        if ((at == text.ptr || !is_word_byte(at[-1])) &&
            (at + word.len == end || !is_word_byte(at[word.len]))) {
            return true;
        }
    }
    return false;
}

void derived_put_columns(struct buf *out, struct slice sql, struct slice more)
{
    struct buf all = {0};
    size_t start = out->len;

    sql_expand(&all, "{{part columns}}", &derived_from_json);
    buf_put_char(&all, '\0');
    for (const char *name = all.failed ? "" : all.ptr; *name != '\0';) {
        size_t len = strcspn(name, ", \n");

        if (has_word(sql, slice_of(name, len)) || has_word(more, slice_of(name, len))) {
            buf_printf(out, "%s%.*s", out->len > start ? ", " : "", (int)len, name);
        }
        name += len + strspn(name + len, ", \n");
    }
    out->failed |= all.failed;
    buf_free(&all);
}

/* Searches and lists persons. This runs in ClickHouse, because it reads every profile of the
 * project. */
#include "api/operations/persons.h"
#include "api/reports/analysis.h"
#include "events/clickhouse/script.h"
#include "events/ingest/identity.h"
#include "events/schema/derived.h"
#include "events/schema/display.h"
#include "os/os.h"
#include "store/persons/person_reader.h"

#define CURSOR_DIGITS 39 /* of an Int128 */

#define SCORE(key) "score_of(tupleElement(details, '" key "')), "

SQL_FILE(person_search_sql, "src/api/operations/person_search.sql");
extern const char analysis_sql[];

static struct slice text_of(const struct call *call)
{
    const struct input *text = call_input(call, "text");

    return text->given ? slice_trim(text->text) : SLICE("");
}

/* Runs `statement` with the inputs text and limit, and with `values`. `since_s` may be NULL. */
static int run(struct call *call, const char *statement, const struct sql_value *values,
               const int64_t *since_s, struct err *e)
{
    struct buf text = {0}, limit = {0}, sql = {0};
    const struct sql_scope shared = {
        analysis_sql,
        SQL_VALUES(
            {"text", .text = &text}, {"limit", .text = &limit},
            {"score of a profile", .sql = "greatest(" NAME_KEYS(SCORE) EMAIL_KEYS(SCORE) "0)"}),
        &derived_from_json};

    statement_put_string(&text, text_of(call));
    buf_printf(&limit, "%lld", (long long)call_input(call, "limit")->number);
    sql_expand(&sql, statement, &(struct sql_scope){person_search_sql, values, &shared});
    struct slice kept = {sql.failed ? NULL : arena_copy(call->arena, buf_slice(&sql)), sql.len};
    buf_free(&text);
    buf_free(&limit);
    buf_free(&sql);
    if (kept.ptr == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for the query");
    }
    return since_s != nullptr ? call_query_since(call, kept, *since_s, e)
                              : call_query(call, kept, e);
}

static int search_persons(struct call *call, struct err *e)
{
    if (text_of(call).len == 0) {
        return err_set(e, ERR_INVALID_REQUEST, "text is empty");
    }
    return run(call, "{{search}}", SQL_VALUES({"ids", .sql = "{{stored IDs and the text}}"}),
               nullptr, e);
}

static int list_persons(struct call *call, struct err *e)
{
    const struct input *filters = call_input(call, "filters"), *after = call_input(call, "after");
    const struct input *days = call_input(call, "days");
    const int64_t since_s = (int64_t)(os_clock_real_ms() / 1000) - days->number * 86400;
    struct buf condition = {0}, cursor = {0};

    if (after->given && strspn(after->text.ptr, "0123456789") != after->text.len) {
        return err_set(e, ERR_INVALID_REQUEST, "after must be a next_after of this list");
    }
    int r = filters->given ? filter_put_profile(call, &condition, FILTER_ALL, filters->text, e) : 0;
    bool filtered = condition.len != 0, searches = text_of(call).len != 0;

    statement_put_string(&cursor, after->given ? after->text : SLICE(""));
    if (r == 0) {
        r = run(call, "{{list}}",
                SQL_VALUES({"ids", .sql = "{{stored IDs}}"}, {"share", .sql = "1"},
                           {"after", .text = &cursor},
                           {"beginning",
                            .sql = days->given ? "{{links of the period}}" : "{{person links}}"},
                           {"since", .sql = NUMBER_TEXT(since_s)},
                           {"is recent", .sql = days->given ? "{{happened since}}" : "1"},
                           {"join", .sql = days->given ? "LEFT ANY" : "FULL"},
                           {"and found links", .sql = searches ? "{{with found links}}" : ""},
                           {"listed links", .sql = searches ? "found_links" : "links"},
                           {"is found", .sql = searches ? "{{contains the text}}" : "1"},
                           {"is exact", .sql = searches ? "{{equals the text}}" : "0"},
                           {"profile condition", .sql = "1", .text = filtered ? &condition : NULL},
                           {"profile is kept", .sql = filtered ? "{{profile test}}" : "1"}),
                days->given ? &since_s : nullptr, e);
    }
    buf_free(&condition);
    buf_free(&cursor);
    return r;
}

/* Leaves the object open, for the optional fields. */
static int put_columns(struct call *call, struct slice row, struct err *e)
{
    struct json_iter columns = json_iter_object(row);
    int r = 0;

    jw_object(call->out, NULL);
    for (const struct field *f = call->op->output->members;
         r == 0 && f->name != NULL && !f->optional; f++) {
        struct slice name, value;

        if (!json_next_member(&columns, &name, &value)) {
            return err_set(e, ERR_ENGINE_UNAVAILABLE, "ClickHouse returned an unexpected row");
        }
        r = f->type == FIELD_OBJECT ? call_unescape(call, value, &value, e) : 0;
        jw_raw(call->out, f->name, value);
    }
    return r;
}

static int send_persons(struct call *call, struct err *e)
{
    struct json_iter rows = analysis_rows(call);
    int r = 0;

    jw_array(call->out, "persons");
    for (struct slice row; r == 0 && json_next_element(&rows, &row);) {
        r = put_columns(call, row, e);
        jw_end_object(call->out);
    }
    jw_end_array(call->out);
    analysis_put_delivery(call);
    return r;
}

/* The statement puts the IDs of users first, in byte order. */
static int put_user_id(struct call *call, struct slice row, struct err *e)
{
    struct slice ids = SLICE("[]"), first, id;

    (void)json_member(row, SLICE("distinct_ids"), &ids);
    struct json_iter it = json_iter_array(ids);
    if (!json_next_element(&it, &first)) {
        return 0;
    }
    int r = call_unescape(call, first, &id, e);
    if (r == 0 && !display_is_device_id(id)) {
        jw_raw(call->out, "user_id", first);
    }
    return r;
}

/* Only SQLite knows whether a person has signed in. */
static int put_listed(struct call *call, struct person_reader *person, struct slice row,
                      struct err *e)
{
    char text[UUID_TEXT_LEN + 1];
    struct uuid uuid;

    if (!json_member_text(row, SLICE("person_id"), text, sizeof text) ||
        !identity_parse(slice_cstr(text), &uuid)) {
        return err_set(e, ERR_ENGINE_UNAVAILABLE, "ClickHouse returned an unexpected row");
    }
    int r = person_reader_find(person, &uuid, e);

    r = r != 0 ? r : put_columns(call, row, e);
    if (r == 0 && person->alias_only) {
        jw_bool(call->out, "alias_only", true);
    }
    r = r != 0 ? r : put_user_id(call, row, e);
    jw_end_object(call->out);
    return r;
}

static int put_page(struct call *call, struct err *e)
{
    static const char *const no_properties[] = {nullptr};
    struct json_iter rows = analysis_rows(call);
    char cursor[CURSOR_DIGITS + 1];
    struct person_reader person = {};
    struct store_reader *reader;
    int r = call_reader(call, &reader, e);

    r = r != 0
            ? r
            : person_reader_open(&person, store_reader_db(reader), call->project, no_properties, e);
    analysis_put_delivery(call);
    jw_array(call->out, "persons");
    for (struct slice row; r == 0 && json_next_element(&rows, &row);) {
        if (!json_member_text(row, SLICE("cursor"), cursor, sizeof cursor)) {
            r = err_set(e, ERR_ENGINE_UNAVAILABLE, "ClickHouse returned a row without a cursor");
        } else if (call_page_add_key(call, slice_cstr(cursor))) {
            r = put_listed(call, &person, row, e);
        }
    }
    call_page_end(call);
    person_reader_close(&person);
    return r;
}

/* In the order of the statements' columns. */
// clang-format off
#define PERSON_FIELDS                                                                       \
    FIELD(TEXT, "person_id", "The person's UUID, as in the view person_events"),            \
    FIELD(TEXT, "email", "From the profile, or empty"),                                     \
    FIELD(TEXT, "name", "From the profile, or empty"),                                      \
    FIELD(BOOL, "is_identified", "Whether an identify or alias call has named the person"), \
    FIELD(TEXTS, "distinct_ids", "Up to ten, user IDs first; find-person has all"),         \
    FIELD(OBJECT, "properties", "The profile")
// clang-format on

static const struct field person[] = {PERSON_FIELDS, {0}};
static const struct field listed_person[] = {
    PERSON_FIELDS,
    FIELD(TIME, "last_seen", "The time of the latest event", .nullable = true),
    ALIAS_ONLY_FIELD,
    USER_ID_FIELD,
    {0}};

const struct operation person_search_operations[] = {
    // clang-format off
    {.id = "search-persons", .summary = "Search persons by id, email or name",
     .method = HTTP_GET, .path = PROJECT_PATH "/persons/search", .status = 200,
     .command = "person search",
     .access = ACCESS_PROJECT, .scopes = SCOPE_QUERY_READ, .effect = EFFECT_READ,
     .input = FIELDS(QUERY_FIELD(TEXT, "text",
                                 "Part of a distinct id, email or name, in any case, or a UUID",
                                 .max = ANALYSIS_TEXT_BYTES, .operand = true),
                     QUERY_FIELD(INT, "limit", "Maximum number of persons", .min = 1, .max = 100,
                                 .fallback = "20")),
     .output = FIELDS(FIELD(OBJECTS, "persons", "Exact matches first", .members = person),
                      DELIVERY_FIELD),
     .prepare = search_persons, .reply = send_persons},
    {.id = "list-persons", .summary = "List persons, the most recently active first",
     .method = HTTP_POST, .path = PROJECT_PATH "/persons/list", .status = 200,
     .command = "person list",
     .access = ACCESS_PROJECT, .scopes = SCOPE_QUERY_READ, .effect = EFFECT_READ,
     .input = FIELDS(FIELD(OBJECT, "filters", "Profile values, as in {\"plan\":\"pro\"}. "
                           FILTER_FORMS, .optional = true),
                     FIELD(TEXT, "text", "Part of a distinct ID, email or name; exact matches come "
                           "first", .max = ANALYSIS_TEXT_BYTES, .optional = true),
                     FIELD(INT, "limit", "Maximum number of persons", .min = 1, .max = 1000,
                           .fallback = "20"),
                     FIELD(INT, "days", "Only persons with an event in this many days before now, "
                           "which is faster. distinct_ids can then lack earlier daily IDs",
                           .min = 1, .max = 3660, .optional = true),
                     FIELD(TEXT, "after", "The previous response's next_after",
                           .max = CURSOR_DIGITS, .optional = true)),
     .output = FIELDS(FIELD(OBJECTS, "persons", "One page", .members = listed_person),
                      DELIVERY_FIELD, NEXT_AFTER_FIELD(TEXT)),
     .prepare = list_persons, .work = put_page},
    // clang-format on
    {0}};

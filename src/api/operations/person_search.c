/* Searches persons by part of an id, email or name. This runs in ClickHouse, because it reads every
 * profile of the project. */
#include "api/reports/analysis.h"
#include "events/clickhouse/statement.h"

/* A user who has only sent events has no stored person, and is found only by the whole id. */
// clang-format off
static const char search_sql[] =
    "t -> if(lowerUTF8(t) = lowerUTF8(needle), 2, positionCaseInsensitiveUTF8(t, needle) > 0) "
    "  AS score_of, "
    "ids AS (SELECT person_id, distinct_id FROM person_distinct_ids UNION ALL "
    "  (SELECT person_id, distinct_id FROM person_events WHERE distinct_id = needle LIMIT 1)), "
    "chosen AS (SELECT person_id, max(score) AS best FROM ("
    "  SELECT person_id, if(toString(person_id) = lower(needle), 2, score_of(distinct_id)) "
    "  AS score FROM ids UNION ALL SELECT person_id, "
    "  greatest(score_of(JSONExtractString(properties, 'email')), "
    "  score_of(JSONExtractString(properties, 'name'))) FROM persons) "
    "  WHERE score > 0 GROUP BY person_id ORDER BY best DESC, person_id LIMIT wanted), "
    "named AS (SELECT person_id, any(best) AS place, "
    "  arraySlice(arraySort(groupUniqArray(distinct_id)), 1, 10) AS distinct_ids "
    "  FROM ids JOIN chosen USING person_id GROUP BY person_id) "
    "SELECT person_id, JSONExtractString(properties, 'email') AS email, "
    "  JSONExtractString(properties, 'name') AS name, is_identified, distinct_ids, "
    "  if(properties = '', '{}', properties) AS profile "
    "FROM persons RIGHT JOIN named USING person_id ORDER BY place DESC, email, person_id";
// clang-format on

static int query_persons(struct call *call, struct err *e)
{
    struct slice text = slice_trim(call_input(call, "text")->text);
    struct buf sql = {0};

    if (text.len == 0) {
        return err_set(e, ERR_INVALID_REQUEST, "text is empty");
    }
    buf_printf(&sql, "WITH %lld AS wanted, ", (long long)call_input(call, "limit")->number);
    statement_put_string(&sql, text);
    buf_printf(&sql, " AS needle, %s", search_sql);
    struct slice kept = {sql.failed ? NULL : arena_copy(call->arena, buf_slice(&sql)), sql.len};
    buf_free(&sql);
    if (kept.ptr == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for the query");
    }
    return call_query(call, kept, e);
}

static int put_person(struct call *call, struct slice row, struct err *e)
{
    struct json_iter columns = json_iter_object(row);
    int r = 0;

    jw_object(call->out, NULL);
    for (const struct field *f = call->op->output->members; r == 0 && f->name != NULL; f++) {
        struct slice name, value;

        if (!json_next_member(&columns, &name, &value)) {
            return err_set(e, ERR_ENGINE_UNAVAILABLE, "ClickHouse returned an unexpected row");
        }
        r = f->type == FIELD_OBJECT ? call_unescape(call, value, &value, e) : 0;
        jw_raw(call->out, f->name, value);
    }
    jw_end_object(call->out);
    return r;
}

static int send_persons(struct call *call, struct err *e)
{
    struct json_iter rows = analysis_rows(call);
    int r = 0;

    jw_array(call->out, "persons");
    for (struct slice row; r == 0 && json_next_element(&rows, &row);) {
        r = put_person(call, row, e);
    }
    jw_end_array(call->out);
    analysis_put_delivery(call);
    return r;
}

/* In the order of the statement's columns. */
static const struct field person[] = {
    FIELD(TEXT, "person_id", "The person's UUID, as in the view person_events"),
    FIELD(TEXT, "email", "From the profile, or empty"),
    FIELD(TEXT, "name", "From the profile, or empty"),
    FIELD(BOOL, "is_identified", "Whether an identify or alias call has named the person"),
    FIELD(TEXTS, "distinct_ids", "Up to ten; find-person has all"),
    FIELD(OBJECT, "properties", "The profile"),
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
     .prepare = query_persons, .reply = send_persons},
    // clang-format on
    {0}};

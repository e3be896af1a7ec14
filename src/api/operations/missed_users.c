/* Tells whether erasures have missed their users, because they named an email address or misspelt
 * an ID. It reads with the writer's credentials, so it needs neither query:read nor readers.
 *
 * It takes only IDs that an erasure has named. So a caller who cannot read persons cannot test
 * addresses without leaving a record. */
#include "api/api.h"

#include "api/query/api_query.h"
#include "base/sql_file.h"
#include "events/clickhouse/script.h"
#include "events/schema/derived.h"
#include "events/schema/persons_schema.h"
#include "store/mutations/suppression.h"
#include "store/mutations/user_erasure.h"

constexpr int USERS_MAX = 1000;
constexpr size_t LIST_BYTES = 128 << 10; /* half of what ClickHouse takes, so any ID still fits */
constexpr uint64_t OUTPUT_BYTES_MAX = 16 << 20;

SQL_FILE(missed_users_sql, "src/api/operations/missed_users.sql");

struct check {
    size_t count;
    struct slice id[USERS_MAX];
    struct uuid hash[USERS_MAX];
    bool is_known[USERS_MAX]; /* it is or was a user's ID, so it is no mistake */
};

static int read_ids(struct call *call, struct err *e)
{
    struct check *check = call->state;
    struct json_iter it = json_iter_array(call_input(call, "users")->text);
    int r = 0;

    for (struct slice item; r == 0 && json_next_element(&it, &item); check->count++) {
        struct slice *text = &check->id[check->count];

        if (call_unescape(call, item, text, e) != 0) {
            return e->code;
        }
        struct person_id id = {.hash = person_id_hash(call_input(call, "id")->text, *text)};
        r = person_find_id(call->m->store, call->project, &id, e);
        check->hash[check->count] = id.hash;
        check->is_known[check->count] = id.row != 0;
    }
    return r;
}

static int require_erased(struct call *call, struct sqlite3 *db, struct err *e)
{
    const struct check *check = call->state;
    struct erased_ids erased;
    int r = erased_ids_open(&erased, db, call->project, call_input(call, "id")->text.ptr, e);

    for (size_t i = 0; r == 0 && i < check->count; i++) {
        int64_t erased_ms = 0;

        r = erased.find == nullptr ? 0
                                   : erased_ids_find(&erased, &check->hash[i], 0, &erased_ms, e);
        if (r == 0 && erased_ms == 0) {
            r = err_set(e, ERR_INVALID_REQUEST, "users[%zu]: no erasure has named this ID", i);
        }
    }
    erased_ids_close(&erased);
    return r;
}

static void select_similar(struct call *call, struct script *s, const struct buf *ids,
                           const char *remaining_users)
{
    bool may_read = caller_has(call->caller, SCOPE_QUERY_READ);
    struct buf project = {};
    const struct sql_value values[] = {{"IDs", .text = ids},
                                       {"project", .text = &project},
                                       {"remaining users", .sql = remaining_users},
                                       {"columns", .sql = may_read ? "given, id" : "given"},
                                       {"events", .sql = TABLE_NAME},
                                       {"persons", .sql = EVENTS_DATABASE "." PERSONS_TABLE},
                                       {"person IDs", .sql = EVENTS_DATABASE "." PERSON_IDS_TABLE},
                                       {"no JIT", .sql = NO_JIT},
                                       {}};

    statement_put_string(&project, call_input(call, "id")->text);
    sql_expand(&s->sql, "{{missed users}}",
               &(struct sql_scope){missed_users_sql, values, &derived_from_json});
    s->sql.failed = s->sql.failed || ids->failed || project.failed;
    (void)script_send(s);
    buf_free(&project);
}

/* Appends the rows to call->scratch. Several shards can return the same one. */
static int search(struct call *call, const struct buf *ids, struct err *e)
{
    struct script s = {.target = call->m->clickhouse,
                       .cancel = &call->m->cancel,
                       .output_bytes_max = OUTPUT_BYTES_MAX};

    FOR_EACH_SHARD (&s, !s.failed) {
        size_t earlier = call->scratch.len;

        select_similar(call, &s, ids, "{{in events and persons}}");
        if (s.failed && script_allow(&s, CODE_UNKNOWN_TABLE)) { /* no person was ever sent */
            select_similar(call, &s, ids, "{{in events}}");
        }
        for (struct slice rows = buf_slice(&s.output), row; statement_next_row(&rows, &row);) {
            if (earlier == 0 || memmem(call->scratch.ptr, earlier, row.ptr, row.len) == nullptr) {
                buf_put_slice(&call->scratch, row);
                buf_put_char(&call->scratch, '\n');
            }
        }
    }
    script_end(&s);
    if (s.failed) { /* the cause can name paths and URLs */
        return err_set(e, ERR_ENGINE_UNAVAILABLE, "the users cannot be read from ClickHouse: %s",
                       caller_has(call->caller, SCOPE_INSTANCE_ADMIN) ? s.result.text
                                                                      : "retry later");
    }
    return call->scratch.failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : 0;
}

static int search_unknown(struct call *call, struct err *e)
{
    const struct check *check = call->state;
    struct buf ids = {};
    int r = 0;

    for (size_t i = 0; r == 0 && i < check->count; i++) {
        if (!check->is_known[i]) {
            buf_put_cstr(&ids, ids.len != 0 ? "," : "");
            statement_put_string(&ids, check->id[i]);
        }
        if (ids.failed || ids.len >= LIST_BYTES || (ids.len != 0 && i + 1 == check->count)) {
            manage_flush_events(call->m, call->project);
            r = search(call, &ids, e);
            buf_clear(&ids);
        }
    }
    buf_free(&ids);
    return r;
}

static int put_column(struct call *call, struct slice row, const char *column, const char *name,
                      struct err *e)
{
    struct slice value, text;

    if (!json_member(row, slice_cstr(column), &value)) {
        return 0;
    }
    int r = call_unescape(call, value, &text, e);
    if (r == 0) {
        jw_text(call->out, name, text);
    }
    return r;
}

static int find_missed(struct call *call, struct err *e)
{
    struct check *check = call->state;
    struct store_reader *reader;
    int r = call_reader(call, &reader, e);

    r = r != 0 ? r : require_erased(call, store_reader_db(reader), e);
    r = r != 0 ? r
               : user_erasure_mark_found(store_reader_db(reader), call->project, check->hash,
                                         check->count, check->is_known, e);
    r = r != 0 ? r : search_unknown(call, e);
    jw_array(call->out, "missed");
    for (struct slice rows = buf_slice(&call->scratch), row;
         r == 0 && statement_next_row(&rows, &row);) {
        jw_object(call->out, nullptr);
        r = put_column(call, row, "given", "user", e);
        r = r != 0 ? r : put_column(call, row, "id", "remaining_id", e);
        jw_end_object(call->out);
    }
    jw_end_array(call->out);
    return r;
}

static const struct field input[] = {
    FIELD(TEXTS, "users", "IDs as their erasures named them", .max = USERS_MAX), {}};

static const struct field missed[] = {
    FIELD(TEXT, "user", "An ID that erased nobody, but resembles a remaining user"),
    FIELD(TEXT, "remaining_id", "That user's distinct ID; needs query:read", .optional = true),
    {}};

static const struct field output[] = {
    FIELD(OBJECTS, "missed", "Up to ten for each ID", .members = missed), {}};

const struct operation missed_users_operations[] = {
    // clang-format off
    {.id = "find-missed-users", .summary = "Check whether erasures have missed their users",
     .method = HTTP_POST, .path = PROJECT_PATH "/missed-users", .status = 200,
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_EDIT, .effect = EFFECT_READ,
     .flags = OPERATION_SLOW_WORK, .input = input, .output = output,
     .state_size = sizeof(struct check), .body_bytes_max = 256 << 10,
     .prepare = read_ids, .work = find_missed},
    // clang-format on
    {}};

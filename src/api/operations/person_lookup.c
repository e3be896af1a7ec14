/* Turns an operation's inputs into persons. */
#include "api/operations/mutations.h"
#include "api/operations/persons.h"
#include "api/query/api_query.h"
#include "events/clickhouse/statement.h"
#include "events/ingest/identity.h"
#include "events/schema/persons_schema.h"

static int find_hash(struct call *call, const char *input, struct person_id *id, struct err *e)
{
    if (!identity_parse(call_input(call, input)->text, &id->hash)) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "%s must be a person's UUID; `tallyman person find` shows it", input);
    }
    return person_find_id(call->m->store, call->project, id, e);
}

int persons_by_uuid(struct call *call, const char *input, struct person *out, struct err *e)
{
    struct person_id id = {0};
    int r = find_hash(call, input, &id, e);

    r = r != 0 ? r : person_load(call->m->store, call->project, id.person, out, e);
    if (r == 0 && (out->row == 0 || uuid_cmp(&out->uuid, &id.hash) != 0)) {
        return err_set(e, ERR_NOT_FOUND, "%s: %s", input,
                       out->row == 0 ? "there is no such person"
                                     : "this person was merged into another");
    }
    return r;
}

int persons_check_built(struct call *call, struct err *e)
{
    int64_t rebuilding = 0;
    int r =
        sql_numbers(store_db(call->m->store), "SELECT 1 FROM person_rebuilds WHERE project = ?1",
                    SQL_ARGS(SQL_INT(call->project)), &rebuilding, e);

    return r == 0 && rebuilding != 0
               ? err_set(e, ERR_CONFLICT,
                         "the project's persons are being rebuilt; `tallyman person build` "
                         "finishes that")
               : r;
}

int persons_lookup_start(struct call *call, const char *input, struct person_lookup *lookup,
                         struct err *e)
{
    const struct uuid nobody = person_id_hash(call_input(call, "id")->text, SLICE(""));
    int r = find_hash(call, input, &lookup->id, e);

    if (r == 0 && uuid_cmp(&lookup->id.hash, &nobody) == 0) {
        return err_set(e, ERR_NOT_FOUND,
                       "%s stands for all events without a distinct id, not for a person", input);
    }
    lookup->input = input;
    lookup->needed = lookup->id.person == 0;
    return r != 0 ? r : persons_check_built(call, e);
}

int persons_search_events(struct call *call, const struct slice *text, const struct uuid *hash,
                          struct person_id *out, struct err *e)
{
    static const char columns[] =
        "distinct_id, greatest(1, min(least(toUnixTimestamp64Milli(timestamp),"
        " toUnixTimestamp64Milli(received_at)))) AS first_ms";
    struct buf rest = {0};
    struct slice row, value;

    if (call->m->clickhouse == NULL) {
        return ERR_NOT_FOUND;
    }
    manage_flush_events(call->m, call->project);
    buf_put_cstr(&rest, "is_deleted = 0 AND distinct_id != '' AND (0");
    if (text != NULL) {
        buf_put_cstr(&rest, " OR distinct_id = ");
        statement_put_string(&rest, *text);
    }
    if (hash != NULL) {
        buf_put_cstr(&rest, " OR " ID_HASH("project", "distinct_id") " = unhex('");
        for (size_t i = 0; i < sizeof hash->byte; i++) {
            buf_printf(&rest, "%02x", hash->byte[i]);
        }
        buf_put_cstr(&rest, "')");
    }
    buf_put_cstr(&rest, ") GROUP BY distinct_id LIMIT 1");
    int r = mutations_select(call, columns, true, &rest, e);
    struct slice rows = buf_slice(&call->scratch);
    if (r != 0 || !statement_next_row(&rows, &row)) {
        return r != 0 ? r : ERR_NOT_FOUND;
    }
    if (!json_member(row, SLICE("distinct_id"), &value) || json_type_of(value) != JSON_STRING) {
        return err_set(e, ERR_ENGINE_UNAVAILABLE, "ClickHouse returned an unexpected row");
    }
    out->first_ms = statement_number(row, "first_ms");
    r = call_unescape(call, value, &out->text, e);
    buf_clear(&call->scratch);
    return r;
}

int persons_lookup_search(struct call *call, struct person_lookup *lookup, struct err *e)
{
    int r =
        lookup->needed ? persons_search_events(call, NULL, &lookup->id.hash, &lookup->id, e) : 0;

    return r == ERR_NOT_FOUND ? err_set(e, r, "%s: there is no such person", lookup->input) : r;
}

int persons_lookup_store(struct call *call, const struct person_lookup *lookup, struct err *e)
{
    struct person_id id = {.hash = lookup->id.hash, .text = lookup->id.text};
    struct person p = {.project = call->project, .created_ms = lookup->id.first_ms};
    int r = lookup->needed ? person_find_id(call->m->store, call->project, &id, e) : 0;

    /* The id may have got a person, or been erased, since the lookup started. */
    if (r != 0 || !lookup->needed || id.person != 0 || id.deleted_us != lookup->id.deleted_us) {
        return r;
    }
    id.first_ms = p.created_ms;
    r = person_add_id(call->m->store, &p, &id, e);
    return r != 0 ? r : person_save(call->m->store, &p, e);
}

/* Releasing files, withdrawing a release, and a project's ledger. Each change is one transaction in
 * ledger.sqlite, synced before the response. Only instance administrators reach every project. */
#include "api/api.h"

#include "files/ledger/ledger.h"
#include "files/package/deleted_project.h"
#include "files/package/file_deletion.h"
#include "store/pipelines/pipelines.h"

struct releasing {
    struct ledger ledger;
    struct delivery_look *deliveries;
    const char *project; /* the caller's; NULL: all */
    char id[UPLOAD_ID_LEN + 1];
    struct ledger_entry entry;
    struct delivery_view file; /* read only if the entry is LEDGER_ABSENT */
};

static int unknown(struct err *e)
{
    return err_set(e, ERR_NOT_FOUND, "there is no such artifact");
}

static int begin(struct call *call, struct err *e)
{
    struct releasing *s = call->state;

    s->ledger.data = call->m->data;
    s->project =
        caller_is_granted(call->caller, SCOPE_INSTANCE_ADMIN) ? NULL : call->caller->project_name;
    int r = ledger_create(&s->ledger, e);
    r = r != 0 ? r : ledger_begin(&s->ledger, e);
    return r != 0 ? r : delivery_look_open(call->m->data, &s->deliveries, e);
}

static int end(struct releasing *s, int result, struct err *e)
{
    delivery_look_close(s->deliveries);
    int r = ledger_end(&s->ledger, result, e);
    ledger_close(&s->ledger);
    return r;
}

static int check_project(const struct releasing *s, const char *project, struct err *e)
{
    return s->project == NULL || strcmp(s->project, project) == 0 ? 0 : unknown(e);
}

/* The index lags behind uploads. While it is rebuilt, a purged file has only its receipt: calling
 * it unknown would make a coordinator give up. */
static int find_unindexed(struct call *call, struct err *e)
{
    struct releasing *s = call->state;
    struct upload_info info;
    struct receipt receipt;
    int r = upload_load(call->m->uploads, slice_cstr(s->id), &info, e);

    if (r == 0) {
        return check_project(s, info.project, e);
    }
    if (r == ERR_NOT_FOUND || r == ERR_CORRUPT) {
        r = receipt_load(call->m->uploads, slice_cstr(s->id), &receipt, e);
    }
    return r == ERR_NOT_FOUND ? unknown(e) : r == ERR_CORRUPT ? 0 : r;
}

/* ERR_NOT_FOUND unless the file is the caller's. */
static int find(struct call *call, struct slice id, struct err *e)
{
    struct releasing *s = call->state;

    id = upload_id_from_receipt_id(id);
    if (call->m->uploads == NULL || !upload_id_ok(id)) {
        return unknown(e);
    }
    memcpy(s->id, id.ptr, UPLOAD_ID_LEN);
    if (file_is_deleted(call->m->data, s->id)) {
        return unknown(e);
    }
    int r = ledger_find(&s->ledger, s->id, &s->entry, e);
    if (r != 0 || s->entry.state != LEDGER_ABSENT) {
        return r != 0 ? r : ledger_check_owner(&s->ledger, &s->entry, s->project, e);
    }
    r = delivery_look_at(s->deliveries, id, &s->file, e);
    if (r != 0 || !s->file.known) {
        return r != 0 ? r : find_unindexed(call, e);
    }
    r = check_project(s, s->file.project, e);
    return r != 0
               ? r
               : deleted_project_check_file(call->m->data, s->file.project, s->file.accepted_at, e);
}

static int release_one(struct call *call, struct slice json_id, struct err *e)
{
    struct releasing *s = call->state;
    const char *status = "not_verified";
    int r = find(call, slice_of(json_id.ptr + 1, json_id.len - 2), e); /* ids have no escapes */

    if (r == ERR_NOT_FOUND) {
        status = "unknown";
        r = 0;
    } else if (r == 0 && s->entry.state != LEDGER_ABSENT) {
        status = s->entry.state == LEDGER_ARCHIVED ? "archived" : "already_released";
    } else if (r == 0 && s->file.state == DELIVERY_VERIFIED) {
        status = "released";
        r = ledger_release(&s->ledger, &s->file, e);
    }
    jw_object(call->out, NULL);
    jw_raw(call->out, "object_id", json_id);
    jw_cstr(call->out, "status", status);
    jw_end_object(call->out);
    return r;
}

static int release(struct call *call, struct err *e)
{
    struct json_iter ids = json_iter_array(call_input(call, "object_ids")->text);
    int r = begin(call, e);

    jw_array(call->out, "results");
    for (struct slice id; r == 0 && json_next_element(&ids, &id);) {
        r = release_one(call, id, e);
    }
    jw_end_array(call->out);
    return end(call->state, r, e);
}

static int withdraw(struct call *call, struct err *e)
{
    struct releasing *s = call->state;
    int r = begin(call, e);

    r = r != 0 ? r : find(call, call_input(call, "object_id")->text, e);
    if (r == 0 && s->entry.state == LEDGER_ARCHIVED) {
        r = err_set(e, ERR_CONFLICT, "the release cannot be withdrawn: " LEDGER_GONE_MESSAGE);
    }
    return end(s, r != 0 ? r : ledger_withdraw(&s->ledger, s->id, e), e);
}

/* ---- the ledger ---- */

static int put_summary(void *out, struct sqlite3_stmt *row, struct err *e)
{
    (void)e;
    jw_uint(out, "released", (uint64_t)sqlite3_column_int64(row, 0));
    jw_uint(out, "parts", (uint64_t)sqlite3_column_int64(row, 1));
    jw_uint(out, "records", (uint64_t)sqlite3_column_int64(row, 2));
    jw_cstr(out, "error", (const char *)sqlite3_column_text(row, 3));
    return 0;
}

static int open_chain(struct call *call, struct ledger *l, char chain[LEDGER_CHAIN_SIZE],
                      struct err *e)
{
    int r = ledger_chain_of(l->data, call_input(call, "id")->text.ptr, chain, e);

    return r != 0 ? r : ledger_open(l, e);
}

static int get_ledger(struct call *call, struct err *e)
{
    struct ledger l = {.data = call->m->data};
    char chain[LEDGER_CHAIN_SIZE];
    int r = open_chain(call, &l, chain, e);

    if (l.db == NULL) {
        buf_put_cstr(call->out, "\"released\":0,\"parts\":0,\"records\":0,\"error\":null");
        return r;
    }
    r = sql_each(l.db,
                 "SELECT (SELECT count(*) FROM releases WHERE chain = ?1), count(*),"
                 " sum(json_extract(proof, '$.records')),"
                 " (SELECT error FROM errors WHERE chain = ?1) FROM parts WHERE chain = ?1",
                 SQL_ARGS(SQL_CSTR(chain)), put_summary, call->out, e);
    ledger_close(&l);
    return r;
}

static int add_part(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct call *call = ctx;

    (void)e;
    if (!call_page_add(call, sqlite3_column_int64(row, 0))) {
        return 1;
    }
    ledger_put_public(call->out, NULL, db_column(row, 1));
    return 0;
}

static int list_parts(struct call *call, struct err *e)
{
    struct ledger l = {.data = call->m->data};
    char chain[LEDGER_CHAIN_SIZE];
    int r = open_chain(call, &l, chain, e);

    jw_array(call->out, "parts");
    if (l.db != NULL) {
        r = sql_each(
            l.db, "SELECT sequence, proof FROM parts WHERE chain = ?1 AND sequence > ?2 ORDER BY 1",
            SQL_ARGS(SQL_CSTR(chain), SQL_INT(call_input(call, "after_sequence")->number)),
            add_part, call, e);
    }
    call_page_end(call);
    ledger_close(&l);
    return r;
}

static const struct field result[] = {
    FIELD(TEXT, "object_id", "The file's id"),
    FIELD(TEXT, "status", "released, already_released, archived, not_verified or unknown"),
    {0}};

static const struct field summary[] = {
    FIELD(INT, "released", "Files that are released and not yet archived"),
    FIELD(INT, "parts", "Verified ledger parts"),
    FIELD(INT, "records", "Records in those parts"),
    FIELD(TEXT, "error", "Why the next part is not verified yet", .nullable = true),
    {0}};

static const struct field part[] = {
    FIELD(TEXT, "part", "The name of the local copy"),
    FIELD(INT, "records", "The number of records"),
    FIELD(INT, "size_bytes", "The compressed size"),
    FIELD(TIME, "archived_at", "When it was verified at the destination"),
    FIELD(TEXT, "sink", "The kind of destination"),
    FIELD(TEXT, "identifier", "The folder or item at the destination"),
    FIELD(TEXT, "remote_name", "Its name there"),
    FIELD(TEXT, "checksum", "Its BLAKE3, which the next part repeats"),
    {0}};

static const struct field parts_input[] = {
    LIMIT_FIELD, QUERY_FIELD(ID, "after_sequence", "Start after this part", .fallback = "0"), {0}};

static const struct field parts_output[] = {
    FIELD(OBJECTS, "parts", "Oldest first", .members = part),
    FIELD(ID, "next_after_sequence", "Null on the last page", .nullable = true),
    {0}};

const struct operation releases_operations[] = {
    // clang-format off
    {.id = "release-artifacts", .summary = "Allow the records of delivered files to be archived",
     .method = HTTP_POST, .path = "/api/v1/releases", .status = 200, .command = "release",
     .access = ACCESS_FILTERED, .scopes = SCOPE_ARTIFACTS_RELEASE, .effect = EFFECT_WRITE,
     .flags = OPERATION_IDEMPOTENT | OPERATION_SLOW_WORK,
     .input = FIELDS(FIELD(TEXTS, "object_ids", "The files' ids", .max = 1000, .operand = true,
                           .words = true)),
     .output = FIELDS(FIELD(OBJECTS, "results", "One for each id, in order", .members = result)),
     .state_size = sizeof(struct releasing), .work = release},
    {.id = "withdraw-release", .summary = "Withdraw a release that is not yet archived",
     .method = HTTP_DELETE, .path = "/api/v1/releases/{object_id}", .status = 204,
     .command = "release withdraw",
     .access = ACCESS_FILTERED, .scopes = SCOPE_ARTIFACTS_RELEASE, .effect = EFFECT_WRITE,
     .flags = OPERATION_IDEMPOTENT | OPERATION_SLOW_WORK,
     .input = FIELDS(PATH_FIELD(TEXT, "object_id", "The file's id")),
     .state_size = sizeof(struct releasing), .work = withdraw},
    {.id = "get-ledger", .summary = "Show how many file records are released and archived",
     .method = HTTP_GET, .path = PROJECT_PATH "/ledger", .status = 200, .command = "ledger show",
     .access = ACCESS_PROJECT, .scopes = SCOPE_DELIVERIES_READ, .effect = EFFECT_READ,
     .output = summary, .work = get_ledger},
    {.id = "list-ledger-parts", .summary = "List the verified parts of a project's ledger",
     .method = HTTP_GET, .path = PROJECT_PATH "/ledger/parts", .status = 200,
     .command = "ledger parts",
     .access = ACCESS_PROJECT, .scopes = SCOPE_DELIVERIES_READ, .effect = EFFECT_READ,
     .input = parts_input, .output = parts_output, .cursor = "after_sequence", .work = list_parts},
    // clang-format on
    {0}};

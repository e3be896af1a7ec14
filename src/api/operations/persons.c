/* Finding, changing, merging and deleting persons. They are read from SQLite, so a response never
 * lags behind capture. */
#include "api/operations/persons.h"

#include "events/ingest/identity.h"
#include "os/os.h"
#include "worker/worker.h"
#include "json/tolerant.h"

int persons_by_uuid(struct call *call, const char *input, struct person *out, struct err *e)
{
    struct person_id id = {0};

    if (!identity_parse(call_input(call, input)->text, &id.hash)) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "%s must be a person's UUID; `tallyman person find` shows it", input);
    }
    int r = person_find(call->m->store, call->project, &id, out, e);
    if (r == 0 && (out->row == 0 || uuid_cmp(&out->uuid, &id.hash) != 0)) {
        return err_set(e, ERR_NOT_FOUND, "%s: %s", input,
                       out->row == 0 ? "there is no such person"
                                     : "this person was merged into another");
    }
    return r;
}

int persons_by_distinct_id(struct call *call, struct person *out, struct err *e)
{
    struct person_id id = {.hash = person_id_hash(call_input(call, "id")->text,
                                                  call_input(call, "distinct_id")->text)};
    int r = person_find(call->m->store, call->project, &id, out, e);

    return r == 0 && out->row == 0 ? err_set(e, ERR_NOT_FOUND, "no person has this distinct id")
                                   : r;
}

static int find_expected(struct call *call, struct person *p, struct err *e)
{
    const struct input *expected = call_input(call, "expected_version");
    int r = persons_by_uuid(call, "person_id", p, e);

    if (r == 0 && expected->given && expected->number != p->version) {
        buf_printf(call->details, "\"current_version\":\"%lld\"", (long long)p->version);
        return err_set(e, ERR_REVISION_CONFLICT, "the person is at version %lld, not %lld",
                       (long long)p->version, (long long)expected->number);
    }
    return r;
}

/* Changes respond with this alone, because events:edit does not allow reading profiles. */
static void put_reference(struct buf *out, const struct person *p)
{
    char text[UUID_TEXT_LEN];

    uuid_text(text, &p->uuid);
    jw_text(out, "person_id", slice_of(text, sizeof text));
    jw_id(out, "version", p->version);
}

static int put_id(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct call *call = ctx;

    (void)e;
    if (!call_page_add(call, call_input(call, "after")->number + call->page.rows + 1)) {
        return 1;
    }
    jw_text(call->out, NULL, db_column(row, 0));
    return 0;
}

static int find_person(struct call *call, struct err *e)
{
    struct person p = {0};
    int r = persons_by_distinct_id(call, &p, e);

    if (r == 0) {
        put_reference(call->out, &p);
        jw_bool(call->out, "is_identified", p.identified);
        jw_time(call->out, "created_at", p.created_ms);
        json_put_name(call->out, "properties");
        profile_put_properties(call->out, buf_slice(&p.profile.text));
        jw_array(call->out, "distinct_ids");
        r = person_each_id(call->m->store, &p, call_input(call, "after")->number, -1, put_id, call,
                           e);
        call_page_end(call);
    }
    profile_free(&p.profile);
    return r;
}

static struct profile_change live_change(void)
{
    return (struct profile_change){.time_us = person_live_time((int64_t)os_clock_real_ms())};
}

static int update_person(struct call *call, struct err *e)
{
    const struct input *set = call_input(call, "set"), *unset = call_input(call, "unset");
    struct profile_change change = live_change();
    struct buf names = {0};
    struct person p = {0};
    int r = set->given || unset->given
                ? find_expected(call, &p, e)
                : err_set(e, ERR_INVALID_REQUEST, "set or unset is required");

    r = r != 0 || !set->given ? r : json_mend(set->text, &call->scratch, e);
    r = r != 0 || !unset->given ? r : json_mend(unset->text, &names, e);
    change.set = buf_slice(&call->scratch);
    change.unset = buf_slice(&names);
    r = r != 0 ? r : profile_update(&p.profile, &change, e);
    r = r != 0 ? r : person_save(call->m->store, &p, e);
    put_reference(call->out, &p);
    profile_free(&p.profile);
    buf_free(&names);
    return r;
}

static int delete_person(struct call *call, struct err *e)
{
    struct person p = {0};
    int r = find_expected(call, &p, e);

    r = r != 0 ? r : person_delete(call->m->store, &p, e);
    put_reference(call->out, &p);
    profile_free(&p.profile);
    return r;
}

static int merge_persons(struct call *call, struct err *e)
{
    const struct profile_change change = live_change();
    struct person from = {0}, into = {0};
    int r = persons_by_uuid(call, "from", &from, e);

    r = r != 0 ? r : persons_by_uuid(call, "into", &into, e);
    if (r == 0 && from.row == into.row) {
        r = err_set(e, ERR_INVALID_REQUEST, "from and into are the same person");
    }
    r = r != 0 ? r : person_merge(call->m->store, &into, &from, &change, e);
    r = r != 0 ? r : person_save(call->m->store, &into, e);
    put_reference(call->out, &into);
    profile_free(&from.profile);
    profile_free(&into.profile);
    return r;
}

static int wake_sender(struct call *call, struct err *e)
{
    (void)e;
    worker_wake(call->m->persons);
    return 0;
}

static int count_pending(struct call *call, struct err *e)
{
    struct store_reader *reader;
    int64_t pending = 0;
    int r = call_reader(call, &reader, e);

    if (r == 0) {
        r = sql_numbers(store_reader_db(reader),
                        "SELECT count(*) FROM identity_dirty WHERE project = ?1",
                        SQL_ARGS(SQL_INT(call->project)), &pending, e);
    }
    jw_uint(call->out, "pending", (uint64_t)pending);
    return r;
}

static int put_error(struct call *call, struct err *e)
{
    char error[WORKER_ERROR_BYTES] = "delivery is off";

    (void)e;
    if (call->m->persons != NULL) {
        worker_error(call->m->persons, error);
        if (error[0] == '\0') {
            worker_wake(call->m->persons); /* the caller may be waiting for the backlog */
        }
    }
    if (error[0] != '\0') { /* it can name paths and URLs */
        jw_cstr(call->out, "error",
                caller_has(call->caller, SCOPE_INSTANCE_ADMIN) ? error
                                                               : "ClickHouse is unavailable");
    }
    return 0;
}

#define REFERENCE_FIELDS                           \
    FIELD(TEXT, "person_id", "The person's UUID"), \
        FIELD(ID, "version", "Increases with each change")
#define TARGET_FIELDS                                                                  \
    PATH_FIELD(TEXT, "person_id", "The person's UUID"),                                \
        QUERY_FIELD(ID, "expected_version", "Fail unless the person has this version", \
                    .optional = true)

static const struct field reference[] = {REFERENCE_FIELDS, {0}};

static const struct field profile[] = {
    REFERENCE_FIELDS,
    FIELD(BOOL, "is_identified", "Whether an identify or alias call has named the person"),
    FIELD(TIME, "created_at", "The time of the earliest event that changed the person"),
    FIELD(OBJECT, "properties", "The profile"),
    FIELD(TEXTS, "distinct_ids", "In the order in which they were added"),
    NEXT_AFTER_FIELD(ID),
    {0}};

const struct operation persons_operations[] = {
    // clang-format off
    {.id = "find-person", .summary = "Show the person that has a distinct id",
     .method = HTTP_GET, .path = PROJECT_PATH "/persons", .status = 200, .command = "person find",
     .access = ACCESS_PROJECT, .scopes = SCOPE_QUERY_READ, .effect = EFFECT_READ,
     .input = FIELDS(QUERY_FIELD(TEXT, "distinct_id", "Any of the person's ids", .operand = true),
                     OPTIONAL_PAGE_FIELDS(ID, "distinct ids")),
     .output = profile, .prepare = find_person},
    {.id = "get-person-status", .summary = "Show whether the person views are up to date",
     .method = HTTP_GET, .path = PROJECT_PATH "/persons/status", .status = 200,
     .command = "person status", .access = ACCESS_PROJECT,
     .scopes = SCOPE_QUERY_READ | SCOPE_EVENTS_READ, .effect = EFFECT_READ,
     .output = FIELDS(FIELD(INT, "pending", "Changed persons and ids that ClickHouse lacks"),
                      FIELD(TEXT, "error", "Why they are not being sent", .optional = true)),
     .work = count_pending, .reply = put_error},
    {.id = "merge-persons", .summary = "Merge two persons, even identified ones",
     .method = HTTP_POST, .path = PROJECT_PATH "/persons/merge", .status = 202,
     .command = "person merge",
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_EDIT, .effect = EFFECT_DESTRUCTIVE,
     .input = FIELDS(FIELD(TEXT, "from", "The UUID of the person that is removed"),
                     FIELD(TEXT, "into", "The UUID of the person that stays; its values win")),
     .output = reference, .write = merge_persons, .reply = wake_sender},
    {.id = "update-person", .summary = "Set or remove a person's properties",
     .method = HTTP_PATCH, .path = PROJECT_PATH "/persons/{person_id}", .status = 202,
     .command = "person update",
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_EDIT, .effect = EFFECT_WRITE,
     .flags = OPERATION_VERBATIM_BODY,
     .input = FIELDS(TARGET_FIELDS, FIELD(OBJECT, "set", "Properties to set", .optional = true),
                     FIELD(TEXTS, "unset", "Names of properties to remove", .optional = true)),
     .output = reference, .write = update_person, .reply = wake_sender},
    {.id = "delete-person", .summary = "Delete a person and keep its events",
     .method = HTTP_DELETE, .path = PROJECT_PATH "/persons/{person_id}", .status = 202,
     .command = "person delete",
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_EDIT, .effect = EFFECT_DESTRUCTIVE,
     .input = FIELDS(TARGET_FIELDS),
     .output = reference, .write = delete_person, .reply = wake_sender},
    // clang-format on
    {0}};

/* Finding, changing, merging, splitting and deleting persons. Stored persons are read from SQLite,
 * so a response never lags behind capture. */
#include "api/operations/persons.h"

#include "events/ingest/identity.h"
#include "events/schema/display.h"
#include "os/os.h"
#include "worker/job.h"
#include "json/tolerant.h"

struct targets {
    struct person_lookup lookup[2];
};

static int start_target(struct call *call, struct err *e)
{
    struct targets *t = call->state;

    return persons_lookup_start(call, "person_id", &t->lookup[0], e);
}

static int start_merge(struct call *call, struct err *e)
{
    struct targets *t = call->state;
    int r = persons_lookup_start(call, "from", &t->lookup[0], e);

    return r != 0 ? r : persons_lookup_start(call, "into", &t->lookup[1], e);
}

static int search_targets(struct call *call, struct err *e)
{
    struct targets *t = call->state;
    int r = persons_lookup_search(call, &t->lookup[0], e);

    return r != 0 ? r : persons_lookup_search(call, &t->lookup[1], e);
}

static int store_targets(struct call *call, struct err *e)
{
    const struct targets *t = call->state;
    int r = persons_lookup_store(call, &t->lookup[0], e);

    return r != 0 ? r : persons_lookup_store(call, &t->lookup[1], e);
}

static int find_expected(struct call *call, struct person *p, struct err *e)
{
    const struct input *expected = call_input(call, "expected_version");
    const struct targets *t = call->state;
    int r = store_targets(call, e);

    r = r != 0 ? r : persons_by_uuid(call, "person_id", p, e);
    /* A person that was not stored has version 0. */
    int64_t version = t->lookup[0].needed ? 0 : p->version;
    if (r == 0 && expected->given && expected->number != version) {
        buf_printf(call->details, "\"current_version\":\"%lld\"", (long long)version);
        return err_set(e, ERR_REVISION_CONFLICT, "the person is at version %lld, not %lld",
                       (long long)version, (long long)expected->number);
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

/* Keeps the first in sort order of the IDs that are not a device's. */
static void keep_user_id(struct buf *first, struct slice id)
{
    if ((first->len == 0 || slice_cmp(id, buf_slice(first)) < 0) && !display_is_device_id(id)) {
        buf_clear(first);
        buf_put_slice(first, id);
    }
}

static int find_user_id(void *first, struct sqlite3_stmt *row, struct err *e)
{
    (void)e;
    keep_user_id(first, db_column(row, 0));
    return 0;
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

/* Ends with the open array of IDs, which fill the rest of the page. */
static void put_profile(struct call *call, const struct person *p, const struct buf *user_id)
{
    struct buf *out = call->out, text = {};

    profile_put_properties(&text, p->row != 0 ? buf_slice(&p->profile.text) : SLICE("{}"));
    struct slice properties = text.failed ? SLICE("{}") : buf_slice(&text);
    put_reference(out, p);
    jw_bool(out, "is_identified", p->identified);
    if (p->alias_only) {
        jw_bool(out, "alias_only", true);
    }
    jw_time(out, "created_at", p->created_ms);
    jw_raw(out, "properties", properties);
    jw_object(out, "display");
    jw_raw(out, "name", display_detail(properties, display_name_keys, SIZE_MAX));
    jw_raw(out, "email", display_detail(properties, display_email_keys, SIZE_MAX));
    if (user_id->len != 0) {
        jw_text(out, "user_id", buf_slice(user_id));
    }
    jw_end_object(out);
    jw_array(out, "distinct_ids");
    out->failed |= text.failed || user_id->failed;
    buf_free(&text);
}

struct finding {
    bool stored, deleted, is_uuid;
    struct uuid uuid;
};

/* The operand is a distinct id, or else a person's UUID. */
static int find_stored(struct call *call, struct err *e)
{
    struct finding *f = call->state;
    struct slice text = call_input(call, "distinct_id")->text;
    struct person_id id = {.hash = person_id_hash(call_input(call, "id")->text, text)};
    struct person p = {0};
    int r = person_find(call->m->store, call->project, &id, &p, e);

    f->deleted = id.deleted_us != 0 && !id.reset;
    f->is_uuid = identity_parse(text, &f->uuid);
    if (r == 0 && p.row == 0 && f->is_uuid) {
        id = (struct person_id){.hash = f->uuid};
        r = person_find(call->m->store, call->project, &id, &p, e);
    }
    f->stored = p.row != 0;
    if (r == 0 && f->stored) {
        struct buf user_id = {};
        int64_t after = call_input(call, "after")->number;

        r = person_each_id(call->m->store, &p, 0, -1, find_user_id, &user_id, e);
        put_profile(call, &p, &user_id);
        r = r != 0 ? r : person_each_id(call->m->store, &p, after, -1, put_id, call, e);
        call_page_end(call);
        buf_free(&user_id);
    }
    profile_free(&p.profile);
    return r;
}

static int find_delivered(struct call *call, struct err *e)
{
    const struct finding *f = call->state;
    struct person_id id = {0};

    if (f->stored) {
        return 0;
    }
    int r = f->deleted ? ERR_NOT_FOUND
                       : persons_search_events(call, &call_input(call, "distinct_id")->text,
                                               f->is_uuid ? &f->uuid : NULL, &id, e);
    if (r == ERR_NOT_FOUND || r == ERR_ENGINE_UNAVAILABLE) {
        jw_bool(call->details, "no_person", r == ERR_NOT_FOUND);
        return err_set(e, ERR_NOT_FOUND, "no person has this distinct id%s",
                       r == ERR_NOT_FOUND ? "" : "; its events could not be searched");
    }
    if (r == 0) {
        const struct person own = {.uuid = person_id_hash(call_input(call, "id")->text, id.text),
                                   .created_ms = id.first_ms};
        struct buf user_id = {};

        keep_user_id(&user_id, id.text);
        put_profile(call, &own, &user_id);
        if (call_input(call, "after")->number == 0 && call_page_add(call, 1)) {
            jw_text(call->out, NULL, id.text);
        }
        call_page_end(call);
        buf_free(&user_id);
    }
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
    int r = store_targets(call, e);

    r = r != 0 ? r : persons_by_uuid(call, "from", &from, e);
    r = r != 0 ? r : persons_by_uuid(call, "into", &into, e);
    if (r == 0 && from.row == into.row) {
        r = err_set(e, ERR_INVALID_REQUEST, "from and into are the same person");
    }
    into.identified = true;
    into.alias_only = false;
    r = r != 0 ? r : person_merge(call->m->store, &into, &from, NULL, &change, NULL, e);
    r = r != 0 ? r : person_save(call->m->store, &into, e);
    put_reference(call->out, &into);
    profile_free(&from.profile);
    profile_free(&into.profile);
    return r;
}

static int detach_id(struct call *call, struct err *e)
{
    struct store *s = call->m->store;
    struct person_id id = {.hash = person_id_hash(call_input(call, "id")->text,
                                                  call_input(call, "distinct_id")->text)};
    struct person rest = {0}, alone = {0};
    char text[UUID_TEXT_LEN];
    int r = persons_check_built(call, e);

    r = r != 0 ? r : person_find(s, call->project, &id, &rest, e);
    if (r == 0 && rest.row == 0) {
        return err_set(e, ERR_NOT_FOUND, "this distinct id is not joined with any other");
    }
    r = r != 0 ? r : person_split(s, &rest, &id, false, &alone, e);
    alone.detached = true;
    alone.created_ms = alone.created_ms != 0 ? alone.created_ms : rest.created_ms;
    r = r != 0 ? r : person_save(s, &rest, e);
    r = r != 0 ? r : person_save(s, &alone, e);
    put_reference(call->out, &alone);
    uuid_text(text, &rest.uuid);
    jw_text(call->out, "remaining_person_id", slice_of(text, sizeof text));
    profile_free(&rest.profile);
    profile_free(&alone.profile);
    return r;
}

static int wake_sender(struct call *call, struct err *e)
{
    (void)call;
    (void)e;
    job_wake(JOB_PERSONS);
    return 0;
}

static int count_pending(struct call *call, struct err *e)
{
    struct store_reader *reader;
    int64_t counts[3] = {0};
    int r = call_reader(call, &reader, e);

    if (r == 0) {
        r = sql_numbers(store_reader_db(reader),
                        "SELECT (SELECT count(*) FROM identity_dirty WHERE project = ?1),"
                        " (SELECT count(*) FROM person_refusals WHERE project = ?1),"
                        " (SELECT count(*) FROM person_rebuilds WHERE project = ?1)",
                        SQL_ARGS(SQL_INT(call->project)), counts, e);
    }
    jw_uint(call->out, "pending", (uint64_t)counts[0]);
    if (counts[1] != 0) {
        jw_uint(call->out, "refusals", (uint64_t)counts[1]);
    }
    if (counts[2] != 0) {
        jw_bool(call->out, "rebuilding", true);
    }
    return r;
}

static int put_error(struct call *call, struct err *e)
{
    struct job_status sender = job_status(JOB_PERSONS);
    const char *error = sender.name != NULL ? sender.error : "delivery is off";

    (void)e;
    if (error[0] == '\0') {
        job_wake(JOB_PERSONS); /* the caller may be waiting for the backlog */
    } else {                   /* it can name paths and URLs */
        jw_cstr(call->out, "error",
                caller_has(call->caller, SCOPE_INSTANCE_ADMIN) ? error
                                                               : "ClickHouse is unavailable");
    }
    return 0;
}

#define REFERENCE_FIELDS                           \
    FIELD(TEXT, "person_id", "The person's UUID"), \
        FIELD(ID, "version", "Increases with each change; 0 if the person is not stored")
#define TARGET_FIELDS                                                                  \
    PATH_FIELD(TEXT, "person_id", "The person's UUID"),                                \
        QUERY_FIELD(ID, "expected_version", "Fail unless the person has this version", \
                    .optional = true)

static const struct field reference[] = {REFERENCE_FIELDS, {0}};

static const struct field display[] = {FIELD(TEXT, "name", "From the profile, or empty"),
                                       FIELD(TEXT, "email", "From the profile, or empty"),
                                       USER_ID_FIELD,
                                       {}};

static const struct field profile[] = {
    REFERENCE_FIELDS,
    FIELD(BOOL, "is_identified", "Whether an identify or alias call has named the person"),
    ALIAS_ONLY_FIELD,
    FIELD(TIME, "created_at", "The time of the earliest event that changed the person"),
    FIELD(OBJECT, "properties", "The profile"),
    FIELD(TEXTS, "distinct_ids", "In the order in which they were added"),
    NEXT_AFTER_FIELD(ID),
    FIELD(OBJECT, "display", "What to call the person", .members = display),
    {0}};

const struct operation persons_operations[] = {
    // clang-format off
    {.id = "find-person", .summary = "Show the person that has a distinct id",
     .method = HTTP_GET, .path = PROJECT_PATH "/persons", .status = 200, .command = "person find",
     .access = ACCESS_PROJECT, .scopes = SCOPE_QUERY_READ, .effect = EFFECT_READ,
     .input = FIELDS(QUERY_FIELD(TEXT, "distinct_id", "Any of the person's ids, or its UUID",
                                 .operand = true),
                     OPTIONAL_PAGE_FIELDS(ID, "distinct ids")),
     .flags = OPERATION_SLOW_WORK,
     .output = profile, .state_size = sizeof(struct finding),
     .prepare = find_stored, .work = find_delivered},
    {.id = "get-person-status", .summary = "Show whether the person views are up to date",
     .method = HTTP_GET, .path = PROJECT_PATH "/persons/status", .status = 200,
     .command = "person status", .access = ACCESS_PROJECT,
     .scopes = SCOPE_QUERY_READ | SCOPE_EVENTS_READ, .effect = EFFECT_READ,
     .output = FIELDS(FIELD(INT, "pending", "Changed persons and ids that ClickHouse lacks"),
                      FIELD(INT, "refusals", "Entries in `person refusals`, if any",
                            .optional = true),
                      FIELD(BOOL, "rebuilding", "Present until a rebuild has finished",
                            .optional = true),
                      FIELD(TEXT, "error", "Why they are not being sent", .optional = true)),
     .work = count_pending, .reply = put_error},
    {.id = "merge-persons", .summary = "Merge two persons, even identified ones",
     .method = HTTP_POST, .path = PROJECT_PATH "/persons/merge", .status = 202,
     .command = "person merge",
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_EDIT, .effect = EFFECT_DESTRUCTIVE,
     .input = FIELDS(FIELD(TEXT, "from", "The UUID of the person that is removed"),
                     FIELD(TEXT, "into", "The UUID of the person that stays; its values win")),
     .flags = OPERATION_SLOW_WORK,
     .output = reference, .state_size = sizeof(struct targets),
     .prepare = start_merge, .work = search_targets, .write = merge_persons, .reply = wake_sender},
    {.id = "detach-distinct-id", .summary = "Take a distinct id out of its person",
     .method = HTTP_POST, .path = PROJECT_PATH "/persons/detach", .status = 202,
     .command = "person detach",
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_EDIT, .effect = EFFECT_DESTRUCTIVE,
     .input = FIELDS(FIELD(TEXT, "distinct_id", "The id that becomes a person of its own",
                           .operand = true)),
     .output = FIELDS(REFERENCE_FIELDS,
                      FIELD(TEXT, "remaining_person_id", "The UUID of the person that it left")),
     .write = detach_id, .reply = wake_sender},
    {.id = "update-person", .summary = "Set or remove a person's properties",
     .method = HTTP_PATCH, .path = PROJECT_PATH "/persons/{person_id}", .status = 202,
     .command = "person update",
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_EDIT, .effect = EFFECT_WRITE,
     .flags = OPERATION_VERBATIM_BODY | OPERATION_SLOW_WORK,
     .input = FIELDS(TARGET_FIELDS, FIELD(OBJECT, "set", "Properties to set", .optional = true),
                     FIELD(TEXTS, "unset", "Names of properties to remove", .optional = true)),
     .output = reference, .state_size = sizeof(struct targets), .prepare = start_target,
     .work = search_targets, .write = update_person, .reply = wake_sender},
    {.id = "delete-person", .summary = "Delete a person and keep its events",
     .method = HTTP_DELETE, .path = PROJECT_PATH "/persons/{person_id}", .status = 202,
     .command = "person delete",
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_EDIT, .effect = EFFECT_DESTRUCTIVE,
     .input = FIELDS(TARGET_FIELDS),
     .flags = OPERATION_SLOW_WORK,
     .output = reference, .state_size = sizeof(struct targets),
     .prepare = start_target, .work = search_targets, .write = delete_person, .reply = wake_sender},
    // clang-format on
    {0}};

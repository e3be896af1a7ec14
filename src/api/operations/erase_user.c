/* Requests and reports of user erasures. jobs/user_erasures.c does the work. */
#include <stdio.h>

#include "api/operations/mutations.h"
#include "api/operations/persons.h"
#include "events/cleanup/erasure_search.h"
#include "events/ingest/identity.h"
#include "store/mutations/user_erasure.h"
#include "worker/job.h"

#define NAMED_IDS_MAX 100

enum { BY_USER, BY_DISTINCT_ID, BY_PERSON_ID };
static const char *const kinds[] = {"user", "distinct_id", "person_id", NULL};
static const char *const states[] = {"running", "waiting", "blocked", "done", NULL};
static const char *const steps[] = {
    "rejected",       "queued",     "corrected", "delivered", "tombstones", "replaced_rows",
    "replaced_parts", "free_pages", "database",  "done",      NULL};
static const char *const place_states[] = {"erased", "removed", "pending", "kept", NULL};

static void put_erasure(struct buf *b, const struct user_erasure *x)
{
    bool waiting = x->waiting[0] != '\0';

    jw_id(b, "erasure_id", x->id);
    jw_cstr(b, "state",
            x->step == ERASURE_DONE ? "done"
            : x->blocked            ? "blocked"
            : waiting               ? "waiting"
                                    : "running");
    jw_cstr(b, "step", steps[x->step == ERASURE_LIFETIME ? ERASURE_PARTS : x->step]);
    jw_bool(b, "whole_person", x->whole);
    jw_bool(b, "physical", x->physical);
    jw_uint(b, "ids", (uint64_t)x->count[ERASED_IDS]);
    jw_uint(b, "deleted", (uint64_t)(x->count[ERASED_QUEUED] + x->count[ERASED_DELIVERED]));
    jw_uint(b, "rejected_removed", (uint64_t)x->count[ERASED_REJECTED]);
    jw_time(b, "requested_at", x->requested_ms);
    jw_time(b, "finished_at", x->finished_ms);
    jw_cstr(b, "actor", x->actor);
    jw_cstr(b, "reason", x->reason);
    jw_cstr(b, "waiting_for", waiting ? x->waiting : NULL);
}

/* ---- requesting ---- */

struct request {
    struct erase_ids ids;
    struct person_lookup lookup; /* its input is NULL unless the text may be a person's UUID */
    bool names_person;
};

static int prepare(struct call *call, struct err *e)
{
    struct request *q = call->state;
    struct slice text = call_input(call, "user")->text;
    int64_t by = call_input(call, "by")->number;
    struct person_id id = {.hash = person_id_hash(call_input(call, "id")->text, text)};
    struct uuid uuid;
    int r = text.len == 0 ? err_set(e, ERR_INVALID_REQUEST, "the user's id must not be empty")
                          : erasure_check_possible(e);

    r = r != 0 ? r : persons_check_built(call, e);
    r = r != 0 ? r : person_find_id(call->m->store, call->project, &id, e);
    if (by != BY_PERSON_ID) {
        erasure_set_id(&q->ids, text);
    }
    /* Without this, a person's UUID in place of the user's id would erase nothing and succeed. */
    q->names_person =
        by == BY_PERSON_ID || (by == BY_USER && id.row == 0 && identity_parse(text, &uuid));
    return r != 0 || !q->names_person ? r : persons_lookup_start(call, "user", &q->lookup, e);
}

static int find_person(struct call *call, struct err *e)
{
    struct request *q = call->state;
    int r = q->names_person ? persons_lookup_search(call, &q->lookup, e) : 0;

    if (r != ERR_NOT_FOUND) {
        return r;
    }
    q->lookup.needed = false;
    q->names_person = q->lookup.id.deleted_us != 0; /* it was erased before */
    return q->names_person || q->ids.count != 0 ? 0 : r;
}

static int put_other_id(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct call *call = ctx;
    const struct erase_ids *own = &((struct request *)call->state)->ids;

    (void)e;
    if (!slice_eq(db_column(row, 0), own->id[0]) &&
        !slice_eq(db_column(row, 0), own->id[own->count - 1])) {
        jw_text(call->out, NULL, db_column(row, 0));
    }
    return 0;
}

static int put_other_ids(struct call *call, struct err *e)
{
    const struct erase_ids *own = &((struct request *)call->state)->ids;
    int r = 0;

    jw_array(call->out, "other_ids");
    for (size_t i = 0; r == 0 && i < own->count; i++) {
        const struct uuid hash = person_id_hash(call_input(call, "id")->text, own->id[i]);
        struct person p = {0};

        r = user_erasure_find_person(call->m->store, call->project, &hash, &p, e);
        if (r == 0 && p.row != 0) {
            r = person_each_id(call->m->store, &p, 0, NAMED_IDS_MAX, put_other_id, call, e);
        }
        profile_free(&p.profile);
    }
    jw_end_array(call->out);
    return r;
}

static int store_request(struct call *call, struct err *e)
{
    struct request *q = call->state;
    struct slice reason = call_input(call, "reason")->text;
    const struct input *physical = call_input(call, "physical");
    struct user_erasure x = {.project = call->project,
                             .whole = call_input(call, "by")->number != BY_DISTINCT_ID,
                             .physical =
                                 !physical->given || physical->null || physical->number != 0};
    int r = persons_check_built(call, e);

    (void)snprintf(x.project_name, sizeof x.project_name, "%s", call_input(call, "id")->text.ptr);
    (void)snprintf(x.reason, sizeof x.reason, "%s", reason.len != 0 ? reason.ptr : "");
    mutations_name_actor(call, x.actor, sizeof x.actor);
    r = r != 0 || !q->names_person ? r : persons_lookup_store(call, &q->lookup, e);
    if (r == 0 && q->names_person && q->lookup.id.person != 0) {
        struct person p = {0};

        r = persons_by_uuid(call, "user", &p, e); /* refuses one that was merged into another */
        profile_free(&p.profile);
    }
    r = r != 0 ? r
               : user_erasure_request(call->m->store, &x, &q->ids,
                                      q->names_person ? &q->lookup.id.hash : NULL, e);
    if (r != 0) {
        return r;
    }
    put_erasure(call->out, &x);
    return x.whole || !caller_has(call->caller, SCOPE_QUERY_READ) ? 0 : put_other_ids(call, e);
}

static int wake(struct call *call, struct err *e)
{
    job_wake(JOB_ERASURES);
    return mutations_wake(call, e);
}

/* ---- reading ---- */

static bool has_matched(const struct user_erasure *x)
{
    return x->count[ERASED_QUEUED] != 0 || x->count[ERASED_DELIVERED] != 0 ||
           x->count[ERASED_REJECTED] != 0 || x->count[ERASED_PROFILES] != 0 ||
           x->count[ERASED_REFUSALS] != 0;
}

static int put_report(void *ctx, const struct user_erasure *x, struct slice places, struct err *e)
{
    struct call *call = ctx;

    (void)e;
    if (x->id == call_input(call, "erasure_id")->number) {
        *(bool *)call->state = true;
        put_erasure(call->out, x);
        jw_bool(call->out, "matched", has_matched(x));
        jw_bool(call->out, "hidden", x->step > ERASURE_TOMBSTONES);
        if (x->step == ERASURE_LIFETIME) {
            jw_cstr(call->out, "note",
                    "ClickHouse keeps the replaced parts for about eight minutes by default; the "
                    "erasure is done when they are gone");
        }
        jw_raw(call->out, "places", places);
    }
    return 1;
}

static int get_erasure(struct call *call, struct err *e)
{
    struct store_reader *reader;
    int r = call_reader(call, &reader, e);

    r = r != 0 ? r
               : user_erasure_each(store_reader_db(reader), call->project,
                                   call_input(call, "erasure_id")->number, put_report, call, e);
    return r == 0 && !*(bool *)call->state ? err_set(e, ERR_NOT_FOUND, "there is no such erasure")
                                           : r;
}

static int put_row(void *ctx, const struct user_erasure *x, struct slice places, struct err *e)
{
    struct call *call = ctx;

    (void)places;
    (void)e;
    if (x->id == call_input(call, "after_erasure_id")->number) {
        return 0;
    }
    if (!call_page_add(call, x->id)) {
        return 1;
    }
    jw_object(call->out, NULL);
    put_erasure(call->out, x);
    jw_end_object(call->out);
    return 0;
}

static int list_erasures(struct call *call, struct err *e)
{
    struct store_reader *reader;
    int r = call_reader(call, &reader, e);

    if (r == 0) {
        jw_array(call->out, "erasures");
        r = user_erasure_each(store_reader_db(reader), call->project,
                              call_input(call, "after_erasure_id")->number, put_row, call, e);
        call_page_end(call);
    }
    return r;
}

#define ERASURE_FIELDS                                                                        \
    FIELD(ID, "erasure_id", "The erasure's id", .column = "id"),                              \
        FIELD(TEXT, "state", "If blocked, fix the cause and repeat the request",              \
              .choices = states),                                                             \
        FIELD(TEXT, "step", "The step in progress", .choices = steps),                        \
        FIELD(BOOL, "whole_person", "False if it erases one distinct id", .column = "whole"), \
        FIELD(BOOL, "physical", "Whether it removes the bytes too"),                          \
        FIELD(INT, "ids", "Distinct ids that it searches for"),                               \
        FIELD(INT, "deleted", "Events deleted so far"),                                       \
        FIELD(INT, "rejected_removed", "Entries removed from the rejected list",              \
              .column = "rejected"),                                                          \
        FIELD(TIME, "requested_at", "When it was committed"),                                 \
        FIELD(TIME, "finished_at", "When it was done", .nullable = true),                     \
        FIELD(TEXT, "actor", "Who requested it: socket, or key:ID:NAME"),                     \
        FIELD(TEXT, "reason", "The reason they gave"),                                        \
        FIELD(TEXT, "waiting_for", "What is in its way", .nullable = true)

static const struct field place[] = {
    FIELD(TEXT, "place", "Where data of the user can be"),
    FIELD(TEXT, "state", "What has happened to it there", .choices = place_states),
    FIELD(INT, "count", "Items, where they are counted", .optional = true),
    FIELD(TEXT, "detail", "What it covers"),
    {0}};

static const struct field request_input[] = {
    FIELD(TEXT, "user", "Any of the user's distinct ids, or their person's UUID", .max = 16384,
          .operand = true),
    FIELD(TEXT, "by", "With distinct_id, the person's other ids stay; person_id takes only a UUID",
          .choices = kinds, .fallback = "user"),
    FIELD(BOOL, "physical",
          "Also remove the bytes from ClickHouse's and SQLite's files; the default",
          .optional = true, .nullable = true),
    REASON_FIELD(.in = IN_BODY),
    {0}};

static const struct field request_output[] = {
    ERASURE_FIELDS,
    FIELD(TEXTS, "other_ids", "With distinct_id: up to 100 ids that stay; needs query:read",
          .optional = true),
    {0}};

static const struct field get_input[] = {PATH_FIELD(ID, "erasure_id", "The erasure's id"), {0}};

static const struct field get_output[] = {
    ERASURE_FIELDS,
    FIELD(BOOL, "matched", "Whether it has found an event, a profile or a rejected entry so far"),
    FIELD(BOOL, "hidden", "Whether no request or query returns the user any more"),
    FIELD(TEXT, "note", "Why the step takes minutes, on an external ClickHouse", .optional = true),
    FIELD(OBJECTS, "places", "The report; empty until it is done", .members = place),
    {0}};

static const struct field list_input[] = {
    LIMIT_FIELD,
    QUERY_FIELD(ID, "after_erasure_id", "Start after this erasure", .fallback = "0"),
    {0}};

static const struct field summary[] = {ERASURE_FIELDS, {0}};

static const struct field list_output[] = {
    FIELD(OBJECTS, "erasures", "Oldest first", .members = summary),
    FIELD(ID, "next_after_erasure_id", "Null on the last page", .nullable = true),
    {0}};

#define ERASURES_PATH PROJECT_PATH "/user-erasures"

const struct operation erase_user_operations[] = {
    // clang-format off
    {.id = "erase-user", .summary = "Erase a user with all their ids, events and profile",
     .method = HTTP_POST, .path = ERASURES_PATH, .status = 202, .command = "person erase",
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_EDIT, .effect = EFFECT_DESTRUCTIVE,
     .flags = OPERATION_SLOW_WORK | OPERATION_IDEMPOTENT,
     .input = request_input, .output = request_output, .state_size = sizeof(struct request),
     .prepare = prepare, .work = find_person, .write = store_request, .reply = wake},
    {.id = "list-user-erasures", .summary = "List the erasures of users",
     .method = HTTP_GET, .path = ERASURES_PATH, .status = 200, .command = "person erasures",
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_READ | SCOPE_EVENTS_EDIT,
     .effect = EFFECT_READ, .input = list_input, .output = list_output,
     .cursor = "after_erasure_id", .work = list_erasures},
    {.id = "get-user-erasure", .summary = "Show an erasure's progress and report",
     .method = HTTP_GET, .path = ERASURES_PATH "/{erasure_id}", .status = 200,
     .command = "person erasure",
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_READ | SCOPE_EVENTS_EDIT,
     .effect = EFFECT_READ, .input = get_input, .output = get_output,
     .state_size = sizeof(bool), .work = get_erasure},
    // clang-format on
    {0}};

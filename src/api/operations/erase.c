/* Erases one user's events, a page per request. erase_user.c does the same as a stored job.
 *
 * Each phase searches for a group of distinct ids at once. Events only move from the queue and the
 * outbox into ClickHouse, so searching ClickHouse last misses none. Starting over is always safe,
 * because deleted events are skipped and the person, which lists the ids, is deleted last. */
#include "store/mutations/erase.h"

#include "api/operations/erase_cursor.h"
#include "api/operations/mutations.h"
#include "api/operations/persons.h"
#include "events/cleanup/erasure_search.h"
#include "os/os.h"
#include "store/mutations/suppression.h"
#include "store/mutations/user_erasure.h"
#include "worker/job.h"

#define SLICE_NS UINT64_C(5000000)

struct erase_call {
    struct erase_cursor cursor;
    struct erase_page page;
    struct person_lookup lookup; /* if it is needed, this request only stores the person */
    size_t handled, group_bytes;
    uint64_t deleted, rejected_removed;
};

static int copy_id(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct call *call = ctx;
    struct erase_call *c = call->state;
    struct erase_ids *ids = &c->page.ids;

    c->group_bytes += db_column(row, 0).len;
    if (ids->count == ERASE_IDS_MAX || (ids->count != 0 && c->group_bytes > ERASE_BYTES_MAX)) {
        return 1;
    }
    return sql_column_copy(row, 0, call->arena, &ids->id[ids->count++], e);
}

/* A group keeps its size once begun: an id that joined later would miss the earlier pages. */
static int select_ids(struct call *call, struct err *e)
{
    struct erase_call *c = call->state;
    bool begun = c->cursor.phase != ERASE_REJECTED || c->cursor.after != 0;
    int64_t count = c->cursor.id_count != 0 ? c->cursor.id_count : begun ? 1 : ERASE_IDS_MAX;
    struct person p = {0};
    int r = persons_by_uuid(call, "person_id", &p, e);

    r = r != 0 ? r
               : person_each_id(call->m->store, &p, c->cursor.id_index, count, copy_id, call, e);
    profile_free(&p.profile);
    if (r == 0 && c->page.ids.count == 0) {
        return err_set(e, ERR_INVALID_REQUEST, "cursor does not belong to this person");
    }
    c->cursor.id_count = (int64_t)c->page.ids.count;
    erase_ids_sort(&c->page.ids);
    return r;
}

static int prepare(struct call *call, struct err *e)
{
    struct erase_call *c = call->state;
    const struct input *cursor = call_input(call, "cursor");
    bool by_person = call_input(call, "person_id")->given;

    c->page.project = call->project;
    if (!by_person) {
        erasure_set_id(&c->page.ids, call_input(call, "distinct_id")->text);
    }
    if (by_person == call_input(call, "distinct_id")->given) {
        return err_set(e, ERR_INVALID_REQUEST, "either distinct_id or person_id is required");
    }
    if (!by_person && c->page.ids.id[0].len == 0) {
        return err_set(e, ERR_INVALID_REQUEST, "distinct_id must not be empty");
    }
    if (cursor->given && !erase_cursor_parse(cursor->text, &c->cursor)) {
        return err_set(e, ERR_INVALID_REQUEST, "cursor must be the next_cursor of a response");
    }
    c->page.after = c->cursor.after;
    int r = by_person && !cursor->given ? persons_lookup_start(call, "person_id", &c->lookup, e)
                                        : persons_check_built(call, e);
    return r == 0 && by_person && !c->lookup.needed ? select_ids(call, e) : r;
}

static int find_delivered(struct call *call, struct err *e)
{
    struct erase_call *c = call->state;
    struct script s = {.target = call->m->clickhouse, .cancel = &call->m->cancel};
    int r = erasure_find_delivered(&s, call_input(call, "id")->text, &c->cursor.after_uuid,
                                   &c->page, e);

    script_end(&s);
    return r == ERR_ENGINE_UNAVAILABLE && !caller_has(call->caller, SCOPE_INSTANCE_ADMIN)
               ? err_set(e, r, "delivered events cannot be read from ClickHouse: retry later")
               : r;
}

static int find_page(struct call *call, struct err *e)
{
    static int (*const find_local[])(struct sqlite3 *, struct erase_page *,
                                     struct err *) = {[ERASE_REJECTED] = erase_find_rejected,
                                                      [ERASE_QUEUED] = erase_find_queued,
                                                      [ERASE_CORRECTED] = erase_find_corrected};
    struct erase_call *c = call->state;
    struct store_reader *reader;

    if (c->lookup.needed) {
        return persons_lookup_search(call, &c->lookup, e);
    }
    if (c->cursor.phase == ERASE_DELIVERED) {
        return find_delivered(call, e);
    }
    int r = call_reader(call, &reader, e);
    return r != 0 ? r : find_local[c->cursor.phase](store_reader_db(reader), &c->page, e);
}

static int erase_match(struct call *call, const struct erase_match *match, struct err *e)
{
    struct erase_call *c = call->state;
    struct mutation m = {.uuid = match->uuid, .deletion = true};
    struct event_head head;
    int r;

    if (c->cursor.phase == ERASE_REJECTED) {
        r = erase_remove_rejected(call->m->store, call->project, match->id, e);
        c->rejected_removed += r > 0;
        return r < 0 ? r : 0;
    }
    r = erase_judge(call->m->store, &c->page, match, c->cursor.phase == ERASE_DELIVERED, &head, e);
    r = r != ERASE_DELETE ? r : mutations_accept(call, &head, &m, e);
    c->deleted += r == 0;
    /* The search has found it although it is deleted, so ClickHouse may lack the tombstone. */
    if (r == ERR_EVENT_DELETED && c->cursor.phase == ERASE_DELIVERED) {
        r = mutation_resend(call->m->store, head.revision, e);
        c->deleted += r > 0;
    }
    return r == ERR_EVENT_DELETED || r > 0 ? 0 : r;
}

/* The profile goes too, because it holds values from the erased events. */
static int remove_ids(struct call *call, struct err *e)
{
    const struct erase_ids *ids = &((struct erase_call *)call->state)->page.ids;
    int r = 0;

    for (size_t i = 0; r >= 0 && i < ids->count; i++) {
        const struct uuid hash = person_id_hash(call_input(call, "id")->text, ids->id[i]);

        r = suppression_add_id(store_db(call->m->store), call->project, &hash, false, e);
        r = r != 0 ? r : user_erasure_remove_id(call->m->store, call->project, &hash, e);
    }
    return r < 0 ? r : 0;
}

/* Moves on to the person's next ids, or deletes the person. */
static int finish_ids(struct call *call, struct err *e)
{
    struct erase_call *c = call->state;
    struct person p = {0};

    if (!call_input(call, "person_id")->given) {
        return remove_ids(call, e);
    }
    int r = persons_by_uuid(call, "person_id", &p, e);
    if (r == 0 && c->cursor.id_index + c->cursor.id_count < p.id_count) {
        c->cursor = (struct erase_cursor){.id_index = c->cursor.id_index + c->cursor.id_count};
        c->page.after = 0;
        c->page.more = true;
    } else if (r == 0) {
        r = person_delete(call->m->store, &p, e);
    }
    profile_free(&p.profile);
    return r;
}

static int erase_page(struct call *call, struct err *e)
{
    struct erase_call *c = call->state;
    uint64_t until_ns = os_clock_mono_ns() + SLICE_NS;

    if (c->lookup.needed) {
        c->page.more = true;
        return persons_lookup_store(call, &c->lookup, e);
    }
    if (!call_input(call, "cursor")->given &&
        mutation_retry_deletions(call->m->store, call->project, e) != 0) {
        return e->code;
    }
    while (c->handled < c->page.count) {
        int r = erase_match(call, &c->page.matches[c->handled], e);

        if (r == ERR_OUTBOX_FULL && c->handled != 0) {
            c->page.more = true;
            c->page.after = c->page.matches[c->handled - 1].id;
            return 0;
        }
        if (r != 0) {
            return r;
        }
        c->cursor.after_uuid = c->page.matches[c->handled++].uuid;
        if (os_clock_mono_ns() >= until_ns) {
            return STORE_AGAIN;
        }
    }
    return c->cursor.phase == ERASE_DELIVERED && !c->page.more ? finish_ids(call, e) : 0;
}

static int reply(struct call *call, struct err *e)
{
    const struct erase_call *c = call->state;
    struct erase_cursor next = c->cursor;
    char text[ERASE_CURSOR_SIZE];

    next.after = c->page.after;
    jw_uint(call->out, "deleted", c->deleted);
    jw_uint(call->out, "rejected_removed", c->rejected_removed);
    jw_cstr(call->out, "next_cursor", erase_cursor_next(&next, c->page.more, text));
    job_wake(JOB_PERSONS);
    return mutations_wake(call, e);
}

static const struct field input[] = {
    FIELD(TEXT, "distinct_id", "The user whose events are deleted", .max = 16384, .optional = true),
    FIELD(TEXT, "person_id", "Or a person's UUID, to erase all of its ids", .optional = true),
    REASON_FIELD(.in = IN_BODY),
    FIELD(TEXT, "cursor", "The previous response's next_cursor", .optional = true),
    {0}};

static const struct field output[] = {
    FIELD(INT, "deleted", "Deletions that this request accepted"),
    FIELD(INT, "rejected_removed", "Entries it removed from the list of rejected events"),
    FIELD(TEXT, "next_cursor", "Repeat the request with this cursor until it is null",
          .nullable = true),
    {0}};

const struct operation erase_operations[] = {
    // clang-format off
    {.id = "erase-events", .summary = "Delete the events of one distinct ID or one person",
     .method = HTTP_POST, .path = PROJECT_PATH "/erasures", .status = 202,
     .command = "event erase",
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_EDIT, .effect = EFFECT_DESTRUCTIVE,
     .flags = OPERATION_SLOW_WORK | OPERATION_BACKGROUND | OPERATION_IDEMPOTENT,
     .input = input, .output = output, .state_size = sizeof(struct erase_call),
     .prepare = prepare, .work = find_page, .write = erase_page, .reply = reply},
    // clang-format on
    {0}};

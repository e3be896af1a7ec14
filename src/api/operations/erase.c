/* Erases one user's events, a page per request.
 *
 * The cursor is PHASE or PHASE:POSITION. Events only move from the queue and the outbox into
 * ClickHouse, so searching ClickHouse last misses none. The server keeps no record of the user's
 * id, and starting over is always safe, because deleted events are skipped. */
#include "store/erase.h"

#include "api/operations/erase_cursor.h"
#include "api/operations/mutations.h"
#include "os/os.h"
#include "sink/mutation_row.h"
#include "sink/statement.h"

#define SLICE_NS UINT64_C(5000000)

struct erase_call {
    struct erase_cursor cursor;
    struct erase_page page;
    size_t handled;
    uint64_t deleted, rejected_removed;
};

static int prepare(struct call *call, struct err *e)
{
    struct erase_call *c = call->state;
    const struct input *cursor = call_input(call, "cursor");

    c->page.project = call->project;
    c->page.distinct_id = call_input(call, "distinct_id")->text;
    if (c->page.distinct_id.len == 0) {
        return err_set(e, ERR_INVALID_REQUEST, "distinct_id must not be empty");
    }
    if (cursor->given && !erase_cursor_parse(cursor->text, &c->cursor)) {
        return err_set(e, ERR_INVALID_REQUEST, "cursor must be the next_cursor of a response");
    }
    c->page.after = c->cursor.after;
    return 0;
}

static int find_delivered(struct call *call, struct err *e)
{
    struct erase_call *c = call->state;
    struct erase_page *page = &c->page;
    struct buf rest = {0};

    buf_put_cstr(&rest, "is_deleted = 0 AND (distinct_id = ");
    statement_put_string(&rest, page->distinct_id);
    /* A correction that only removed the user's id left their data in the snapshot. */
    buf_put_cstr(&rest,
                 " OR distinct_id = '' AND simpleJSONExtractString(original, 'distinct_id') = ");
    statement_put_string(&rest, page->distinct_id);
    buf_put_cstr(&rest, ") AND uuid > ");
    statement_put_uuid(&rest, &c->cursor.after_uuid);
    buf_printf(&rest, " ORDER BY uuid LIMIT %d", ERASE_PAGE_MAX);
    int r = mutations_select(call, "uuid, event_id, revision", true, &rest, e);
    struct slice rows = buf_slice(&call->scratch);
    for (struct slice row; r == 0 && !page->more && statement_next_row(&rows, &row);) {
        struct erase_match *match = &page->matches[page->count++];

        match->remote = mutations_remote_head(row);
        if (!mutation_row_uuid(row, &match->uuid)) {
            r = err_set(e, ERR_ENGINE_UNAVAILABLE, "ClickHouse returned an unexpected row");
        }
        page->more = page->count == ERASE_PAGE_MAX;
    }
    return r;
}

static int find_page(struct call *call, struct err *e)
{
    static int (*const find_local[])(struct sqlite3 *, struct erase_page *,
                                     struct err *) = {[ERASE_REJECTED] = erase_find_rejected,
                                                      [ERASE_QUEUED] = erase_find_queued,
                                                      [ERASE_CORRECTED] = erase_find_corrected};
    struct erase_call *c = call->state;
    struct store_reader *reader;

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
    r = mutation_head(call->m->store, call->project, &m.uuid, &match->remote, &head, e);
    r = r != 0 ? r : mutations_accept(call, &head, &m, e);
    c->deleted += r == 0;
    return r == ERR_EVENT_DELETED ? 0 : r;
}

static int erase_page(struct call *call, struct err *e)
{
    struct erase_call *c = call->state;
    uint64_t until_ns = os_clock_mono_ns() + SLICE_NS;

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
    return 0;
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
    return mutations_wake(call, e);
}

static const struct field input[] = {
    FIELD(TEXT, "distinct_id", "The user whose events are deleted", .max = 16384),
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
    {.id = "erase-events", .summary = "Delete all events of one user, page by page",
     .method = HTTP_POST, .path = PROJECT_PATH "/erasures", .status = 202,
     .command = "event erase",
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_EDIT, .effect = EFFECT_DESTRUCTIVE,
     .flags = OPERATION_SLOW_WORK | OPERATION_BACKGROUND | OPERATION_IDEMPOTENT,
     .input = input, .output = output, .state_size = sizeof(struct erase_call),
     .prepare = prepare, .work = find_page, .write = erase_page, .reply = reply},
    // clang-format on
    {0}};

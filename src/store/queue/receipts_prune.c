/* An event that ClickHouse has confirmed never returns to the queue, so a page stays prunable
 * between its read and its removal. */
#include "store/queue/receipts_prune.h"

#include "base/ensure.h"
#include "os/os.h"
#include "store/internal.h"
#include "store/sql.h"

struct pruned_filter *store_pruned_filter(struct store *s)
{
    return &s->receipts.pruned;
}

static int add_receipt(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct receipt_page *page = ctx;
    int r = sql_column_uuid(row, 1, &page->last.uuid, e);

    page->last.project = sqlite3_column_int64(row, 0);
    page->last.event_id = sqlite3_column_int64(row, 2);
    page->scanned++;
    if (r == 0 && sqlite3_column_int(row, 3) != 0) {
        page->entry[page->count++] = page->last;
    }
    return r;
}

int receipts_read_prunable(struct sqlite3 *db, int64_t through_id, struct receipt_page *page,
                           struct err *e)
{
    const struct receipt after = page->last;

    page->scanned = page->count = page->handled = 0;
    return sql_each(db,
                    "SELECT project, uuid, event_id, iif(event_id <= ?3"
                    " AND event_id NOT IN (SELECT id FROM events)"
                    " AND event_id NOT IN (SELECT a.event_id FROM mutation_outbox"
                    "  CROSS JOIN mutation_audit a USING (revision)), 1, 0) FROM receipts"
                    " WHERE (project, uuid) > (?1, ?2) ORDER BY project, uuid LIMIT ?4",
                    SQL_ARGS(SQL_INT(after.project), SQL_UUID(&after.uuid), SQL_INT(through_id),
                             SQL_INT(RECEIPT_PAGE_ROWS)),
                    add_receipt, page, e);
}

static int prune_one(struct store *s, const struct receipt *receipt, struct err *e)
{
    struct sqlite3_stmt *st = s->st[ST_RECEIPT_REMOVE];
    struct receipts *rs = &s->receipts;

    if (!pruned_filter_maybe(&rs->pruned, receipt->project, &receipt->uuid)) {
        return 0;
    }
    db_bind_int(st, 1, receipt->project);
    db_bind_blob(st, 2, slice_of(receipt->uuid.byte, sizeof receipt->uuid.byte));
    int r = db_run(st, "prune a receipt", e);
    if (r != 0 || sqlite3_changes(s->db) == 0) {
        return r;
    }
    if (receipt->event_id > rs->pruned_through) {
        rs->pruned_through = receipt->event_id;
    }
    s->account.job.receipts--;
    db_bind_int(s->st[ST_PRUNED_COUNT], 1, receipt->project);
    return db_run(s->st[ST_PRUNED_COUNT], "count a pruned receipt", e);
}

int receipts_prune(struct store *s, struct receipt_page *page, struct err *e)
{
    uint64_t until_ns = os_clock_mono_ns() + RECEIPTS_SLICE_NS;
    int r = 0;

    ensure(s->receipts.pruned.saved_keys == s->receipts.pruned.keys);
    while (r == 0 && page->handled < page->count) {
        r = prune_one(s, &page->entry[page->handled++], e);
        r = r == 0 && os_clock_mono_ns() >= until_ns ? STORE_AGAIN : r;
    }
    return r;
}

int receipts_need_lookup(struct store *s, int64_t project, const struct uuid *uuid, int64_t *asked,
                         struct err *e)
{
    int64_t event_id;

    /* ClickHouse's "no" holds until an event accepted after the question has been pruned. */
    if (*asked > s->receipts.pruned_through ||
        !pruned_filter_maybe(&s->receipts.pruned, project, uuid)) {
        return 0;
    }
    int r = receipts_find(s, project, uuid, &event_id, e);
    if (r != 0) {
        return r < 0 ? r : 0;
    }
    *asked = s->next_id;
    return 1;
}

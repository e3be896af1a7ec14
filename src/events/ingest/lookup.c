/* Asks ClickHouse about UUIDs whose receipts may have been pruned, or lost in a restore, and about
 * those whose events it may have lost.
 *
 * A request that has such UUIDs stores nothing in its first job. It waits on its own thread, and
 * its job then runs again with the results. Tombstones count, so a deleted event stays deleted.
 * If only a restore is the reason, a failed lookup does not refuse the request. */
#include <stdlib.h>
#include <sys/param.h>

#include "base/log.h"
#include "base/metrics.h"
#include "events/clickhouse/script.h"
#include "events/ingest/internal.h"
#include "events/schema/events_schema.h"
#include "os/os.h"
#include "store/queue/delivered.h"
#include "store/queue/receipts_prune.h"

#define LOOKUPS_MAX         16 /* at a time; uploads and management calls share the threads */
#define LOOKUP_MS           10000
#define GAP_LOOKUP_MS       3000
#define GAP_RETRY_NS        5000000000u
#define UUIDS_PER_STATEMENT 5000

struct lookup {
    struct capture_batch *batch;
    struct script script;
    bool succeeded;
    size_t count;
    struct capture_event *event[]; /* by UUID */
};

/* Returns 1 if the event needs a lookup. An earlier one counts only if it was for this receipt. */
static int check_lost(struct capture_batch *b, struct store *s, struct capture_event *ev,
                      struct err *e)
{
    int64_t asked_id = ev->lost_id;
    int r = delivered_may_be_lost(s, slice_cstr(b->project->name), &ev->ev, &ev->lost_id, e);

    return r != 0 ? r : ev->lost_id != 0 && ev->lost_id != asked_id;
}

int capture_plan_lookup(struct capture_batch *b, struct store *s, struct err *e)
{
    const struct capture *c = b->c;
    bool gaps = c->gaps.active && !b->gaps_checked && os_clock_mono_ns() >= c->gap_retry_ns;
    int lost = delivered_ever_lost(s, b->project->id, e);
    int64_t lost_below = 1;

    b->lookups = 0;
    b->lookup_required = false;
    if (lost < 0 || (store_pruned_filter(s)->keys == 0 && !gaps && lost == 0)) {
        return lost;
    }
    for (struct capture_event *ev = b->event; ev < b->event + b->count; ev++) {
        bool open = ev->outcome == CAPTURE_STORED && !ev->generated_uuid && !ev->receipt.repeat;
        int r = open ? receipts_need_lookup(s, b->project->id, &ev->ev.uuid, &ev->asked, e) : 0;

        if (r == 0 && open && lost != 0) {
            r = check_lost(b, s, ev, e);
            lost_below = MAX(lost_below, ev->lost_id + 1);
        }
        b->lookup_required |= r > 0;
        if (r == 0 && open && gaps && gap_filter_maybe(&c->gaps, &ev->ev.uuid)) {
            int64_t event_id;

            r = receipts_find(s, b->project->id, &ev->ev.uuid, &event_id, e);
            r = r < 0 ? r : r == 0;
        }
        if (r < 0) {
            return r;
        }
        ev->needs_lookup = r > 0;
        b->lookups += ev->needs_lookup;
    }
    b->gaps_checked |= gaps;
    return b->lookups == 0 ? receipts_flush(s, &lost_below) : 0;
}

/* Rows and events are in the same order. A request may hold a UUID more than once. */
static bool apply_rows(struct slice rows, struct capture_event **event, size_t count)
{
    size_t i = 0;

    for (struct slice row; statement_next_row(&rows, &row);) {
        const struct queue_receipt receipt = {.event_id = statement_number(row, "id"),
                                              .repeat = true};
        struct uuid uuid;
        bool matched = false;

        if (!statement_uuid(row, "uuid", &uuid) || receipt.event_id == 0) {
            return false;
        }
        for (; i < count && uuid_cmp(&event[i]->ev.uuid, &uuid) <= 0; i++) {
            matched = uuid_cmp(&event[i]->ev.uuid, &uuid) == 0;
            event[i]->receipt = matched ? receipt : event[i]->receipt;
        }
        if (!matched) {
            return false;
        }
    }
    return true;
}

static bool ask(struct lookup *l, struct capture_event **event, size_t count)
{
    struct script *s = &l->script;

    s->timeout_ms = l->batch->lookup_required ? LOOKUP_MS : GAP_LOOKUP_MS;
    s->skip_table_check = !l->batch->lookup_required;
    buf_put_cstr(&s->sql, "SELECT uuid, min(event_id) AS id FROM " TABLE_NAME " WHERE project = ");
    statement_put_string(&s->sql, slice_cstr(l->batch->project->name));
    for (size_t i = 0; i < count; i++) {
        buf_put_cstr(&s->sql, i == 0 ? " AND uuid IN (" : ",");
        statement_put_uuid(&s->sql, &event[i]->ev.uuid);
    }
    buf_put_cstr(&s->sql, ") GROUP BY uuid ORDER BY toString(uuid) SETTINGS final = 0");
    return script_send(s) && apply_rows(buf_slice(&s->output), event, count);
}

static int compare_uuids(const void *left, const void *right)
{
    struct capture_event *const *a = left, *const *b = right;

    return uuid_cmp(&(*a)->ev.uuid, &(*b)->ev.uuid);
}

static void run_lookup(void *ctx, struct http_body *body)
{
    struct lookup *l = ctx;

    (void)body;
    qsort(l->event, l->count, sizeof(struct capture_event *), compare_uuids);
    l->succeeded = true;
    for (size_t i = 0; l->succeeded && i < l->count; i += UUIDS_PER_STATEMENT) {
        l->succeeded = ask(l, l->event + i, MIN(l->count - i, UUIDS_PER_STATEMENT));
    }
    script_end(&l->script);
}

static void refuse(struct capture_batch *b, int code)
{
    metric_add(METRIC_RECEIPT_LOOKUP_FAILURES, 1);
    capture_answer(b, code, NULL);
}

static void finish_lookup(void *ctx, struct http_request *req)
{
    struct lookup *l = ctx;
    struct capture_batch *b = l->batch;

    (void)req;
    b->c->lookups--;
    if (!l->succeeded && !b->lookup_required && os_clock_mono_ns() >= b->c->gap_retry_ns) {
        b->c->gap_retry_ns = os_clock_mono_ns() + GAP_RETRY_NS;
        log_line(LOG_WARN, "capture",
                 "the duplicate check in ClickHouse failed: events from after the backup are "
                 "accepted again if they are resent");
    }
    if ((l->succeeded || !b->lookup_required) && b->c->store != NULL) {
        store_submit(b->c->store, &b->job);
    } else {
        refuse(b, ERR_ENGINE_UNAVAILABLE);
    }
    free(l);
}

void capture_start_lookup(struct capture_batch *b)
{
    struct capture *c = b->c;

    metric_add(METRIC_RECEIPT_LOOKUPS, 1);
    if (c->clickhouse == NULL) {
        refuse(b, ERR_ENGINE_UNAVAILABLE);
        return;
    }
    struct lookup *l = malloc(sizeof *l + b->lookups * sizeof(struct capture_event *));
    if (l == NULL) {
        refuse(b, ERR_NO_MEMORY);
        return;
    }
    *l = (struct lookup){.batch = b, .script.target = c->clickhouse};
    for (size_t i = 0; i < b->count; i++) {
        if (b->event[i].needs_lookup) {
            l->event[l->count++] = &b->event[i];
        }
    }
    if (c->lookups < LOOKUPS_MAX && http_thread(b->req, run_lookup, finish_lookup, l)) {
        c->lookups++;
        return;
    }
    free(l);
    /* Without the whole filter every request is looked up, and refusing would limit all capture. */
    if (!b->lookup_required && !c->gaps.complete && c->store != NULL) {
        store_submit(c->store, &b->job);
    } else {
        refuse(b, ERR_STORE_BUSY);
    }
}

void capture_set_clickhouse(struct capture *c, const struct clickhouse_options *target)
{
    c->clickhouse = target;
}

/* A range is an interval of the sorting key within one project and month. Only the row that a merge
 * would keep for each key is copied and compared, so merges on either side change nothing. FINAL
 * cannot select it, because FINAL hides tombstones.
 *
 * If the sides are sorted differently, a range of one is spread over the whole month of the other.
 * Then each side is read in its own ranges, and the month is compared and sent as a whole. */
#include "events/clickhouse/clickhouse_copy.h"

#include "events/clickhouse/clickhouse_internal.h"
#include "events/schema/property_schema.h"
#include "json/read.h"

#define SCAN_ROWS_MIN      1024
#define SCAN_ROWS_MAX      200000
#define RESPONSE_BYTES_MAX (128u << 20)
#define TIMEOUT_MS         600000
#define UNEXPECTED         "it returned an unexpected result"
#define CHECKSUM_MASK      ((INT64_C(1) << 62) - 1)

/* Among equal revisions, the last one inserted wins. */
#define MERGE_RANK    "(revision, _block_number, _part_offset)"
#define SCAN_SETTINGS " SETTINGS final = 0, max_threads = 2, max_block_size = 4096"

struct side {
    struct script script;
    bool sorted;
};

struct copy {
    const struct copy_options *options;
    struct side source, destination;
    struct copy_month month;
    bool mixed; /* some shard is sorted differently from the source */
    char after[POSITION_BYTES], through[POSITION_BYTES]; /* the range; "" is unbounded */
    int64_t scan_rows;
};

struct digest {
    int64_t rows, checksum;
    int64_t counted; /* the rows, with each tombstone on one shard only */
};

/* A failed script skips its later statements. */
static bool may_continue(const struct copy *c)
{
    return !c->source.script.failed && !c->destination.script.failed;
}

static void put_range(const struct copy *c, struct script *s)
{
    buf_printf(&s->sql, " FROM " TABLE_NAME " WHERE toYYYYMM(received_at) = %lld AND project = %s",
               (long long)c->month.month, script_quote(s, slice_cstr(c->month.project)));
    statement_put_range(&s->sql, c->after, c->through);
}

/* The part of the range that concerns the shard at which the destination's script is. */
static void put_share(const struct copy *c, struct script *s)
{
    const struct clickhouse_options *shard = c->destination.script.target;

    put_range(c, s);
    if (s == &c->source.script && shard->shard != 0) {
        buf_printf(&s->sql,
                   " AND (is_deleted = 1 OR jumpConsistentHash(" SHARD_ROUTE_SQL ", %u) = %u)",
                   shard_count(shard), shard_index(shard));
    }
}

/* The last range of a month has no upper bound, so the ranges cover every destination row too. */
static void next_range(struct copy *c, struct side *side)
{
    struct script *s = &side->script;
    const char *key = SCAN_KEY(side->sorted);

    memcpy(c->after, c->through, sizeof c->after);
    c->through[0] = '\0';
    buf_printf(&s->sql,
               "SELECT count() AS scanned, countIf(fits) AS n, argMaxIf(%s, place, fits) AS through"
               " FROM (SELECT *, rank() OVER (ORDER BY %s) AS place,"
               " sum(bytes) OVER (ORDER BY %s) <= %llu OR place = 1 AS fits"
               " FROM (SELECT received_at, uuid, byteSize(%s) AS bytes",
               SCAN_POSITION(side->sorted), key, key, (unsigned long long)c->options->batch_bytes,
               ALL_COLUMNS);
    put_range(c, s);
    buf_printf(&s->sql, " ORDER BY %s LIMIT %lld))" SCAN_SETTINGS, key, (long long)c->scan_rows);
    /* These optimizations would hold the scanned rows in memory, instead of their sizes. */
    int64_t taken = script_count(s, ", query_plan_execute_functions_after_sorting = 0"
                                    ", query_plan_optimize_lazy_materialization = 0");
    if (taken == script_column(s, "scanned") && taken < c->scan_rows) {
        return;
    }
    /* Scanning far more rows than fit would read each of them many times. */
    int64_t next = taken == c->scan_rows ? 8 * taken : taken + taken / 4 + 1;
    c->scan_rows = next < SCAN_ROWS_MAX ? next : SCAN_ROWS_MAX;
    if (!script_text(s, "through", c->through, sizeof c->through)) {
        script_fail(s, UNEXPECTED);
    }
}

/* Hashing RowBinary covers NULLs and does not depend on LowCardinality or codecs. */
static void add_digest(struct copy *c, struct side *side, struct digest *out)
{
    struct script *s = &side->script;

    buf_printf(&s->sql,
               "SELECT count() AS n, countIf(NOT deleted) AS live,"
               " 1 + bitAnd(sum(hash), %lld) AS checksum FROM (SELECT max(is_deleted) AS deleted,"
               " argMax(xxHash64(formatRow('RowBinary', %s)), " MERGE_RANK ") AS hash",
               (long long)CHECKSUM_MASK, ALL_COLUMNS);
    put_share(c, s);
    out->rows += script_count(s, " GROUP BY %s)" SCAN_SETTINGS, SCAN_KEY(side->sorted));
    out->counted += script_column(s, c->destination.script.target->shard <= 1 ? "n" : "live");
    out->checksum = (out->checksum + script_column(s, "checksum") - 1) & CHECKSUM_MASK;
    if (script_column(s, "checksum") == 0) {
        script_fail(s, UNEXPECTED);
    }
}

static struct digest read_digest(struct copy *c, struct side *side)
{
    struct digest digest = {0};

    do {
        if (c->mixed) {
            next_range(c, side);
        }
        add_digest(c, side, &digest);
    } while (may_continue(c) && c->mixed && c->through[0] != '\0');
    return digest;
}

static bool same(const struct digest *a, const struct digest *b)
{
    return a->rows == b->rows && a->checksum == b->checksum;
}

static void send_range(struct copy *c, const struct digest *source)
{
    struct script *from = &c->source.script, *to = &c->destination.script;
    const char *key = SCAN_KEY(c->source.sorted);

    buf_printf(&from->sql, "SELECT %s", ALL_COLUMNS);
    put_share(c, from);
    from->verbatim = true;
    script_run(from,
               " ORDER BY %s, " MERGE_RANK " DESC LIMIT 1 BY %s" SCAN_SETTINGS " FORMAT RowBinary",
               key, key);
    from->verbatim = false;
    if (from->output.len != 0) {
        c->month.sent_rows += source->counted;
        buf_printf(&to->sql, "INSERT INTO " TABLE_NAME " (%s) FORMAT RowBinary", ALL_COLUMNS);
        (void)script_insert(to, buf_slice(&from->output), (size_t)source->rows, true);
    }
}

static void send_month(struct copy *c)
{
    do {
        struct digest range = {0};

        next_range(c, &c->source);
        add_digest(c, &c->source, &range);
        send_range(c, &range);
    } while (may_continue(c) && c->through[0] != '\0');
}

static bool is_sorted(struct script *s)
{
    return script_count(s, "SELECT " IN_TIME_ORDER " AS n") != 0;
}

static void copy_range(struct copy *c)
{
    c->destination.sorted = c->mixed ? is_sorted(&c->destination.script) : c->source.sorted;
    const struct digest source = read_digest(c, &c->source);
    struct digest destination = read_digest(c, &c->destination);
    if (may_continue(c) && source.rows != 0 && !same(&source, &destination)) {
        if (c->mixed) {
            send_month(c);
        } else {
            send_range(c, &source);
        }
        destination = read_digest(c, &c->destination);
    }
    c->month.source_rows += source.counted;
    c->month.destination_rows += destination.counted;
    c->month.differs |= !same(&source, &destination);
}

static void copy_month(struct copy *c, struct script *lister, struct slice row)
{
    c->month = (struct copy_month){.month = statement_number(row, "month")};
    if (!json_member_text(row, SLICE("project"), c->month.project, sizeof c->month.project)) {
        script_fail(lister, UNEXPECTED);
        return;
    }
    c->scan_rows = SCAN_ROWS_MIN;
    c->mixed = false;
    c->source.sorted = is_sorted(&c->source.script);
    FOR_EACH_SHARD (&c->destination.script, may_continue(c)) {
        c->mixed |= is_sorted(&c->destination.script) != c->source.sorted;
    }
    do {
        if (!c->mixed) {
            next_range(c, &c->source);
        }
        FOR_EACH_SHARD (&c->destination.script, may_continue(c)) {
            copy_range(c);
        }
    } while (may_continue(c) && c->through[0] != '\0');
    if (may_continue(c)) {
        c->options->report(c->options->ctx, &c->month);
    }
}

/* Copies the months of one side that are not in the list `done`, and adds them to it. */
static void copy_months(struct copy *c, struct script *s, struct buf *done)
{
    struct buf months = {0};

    FOR_EACH_SHARD (s, may_continue(c)) {
        script_run(s, "SELECT toYYYYMM(received_at) AS month, project FROM " TABLE_NAME
                      " GROUP BY month, project ORDER BY month, project" SCAN_SETTINGS);
        buf_put_slice(&months, buf_slice(&s->output));
    }
    if (months.failed) {
        script_fail(s, "out of memory for the months");
    }
    for (struct slice rest = buf_slice(&months), row;
         may_continue(c) && statement_next_row(&rest, &row);) {
        if (done->len == 0 || memmem(done->ptr, done->len, row.ptr, row.len) == NULL) {
            buf_put_slice(done, row);
            copy_month(c, s, row);
        }
    }
    buf_free(&months);
}

int clickhouse_copy(const struct copy_options *options, struct err *e)
{
    const struct script limits = {.timeout_ms = TIMEOUT_MS, .output_bytes_max = RESPONSE_BYTES_MAX};
    struct copy c = {.options = options, .source.script = limits, .destination.script = limits};
    struct script *from = &c.source.script, *to = &c.destination.script;
    struct buf done = {0};

    from->target = &options->source;
    to->target = &options->destination;
    copy_months(&c, from, &done);
    copy_months(&c, to, &done);
    script_end(from);
    script_end(to);
    buf_free(&done);
    if (may_continue(&c)) {
        return 0;
    }
    const struct sink_result *result = from->failed ? &from->result : &to->result;
    return err_set(e, ERR_ENGINE_UNAVAILABLE, "%s: %s%s",
                   from->failed ? "the embedded engine" : "the destination", result->text,
                   result->smaller ? "; try a smaller --batch-bytes" : "");
}

enum table_layout clickhouse_copy_layout(const struct clickhouse_options *source)
{
    struct script s = {.target = source};
    bool unsorted = !is_sorted(&s) && !s.failed;

    script_end(&s);
    return unsorted ? LAYOUT_UUID_ORDER : LAYOUT_AUTOMATIC;
}

int clickhouse_copy_prepare(const struct clickhouse_options *side, struct sink_result *result,
                            struct err *e)
{
    *result = (struct sink_result){.verdict = SINK_DELIVERED};
    for (unsigned i = 0; i < shard_count(side) && result->verdict == SINK_DELIVERED; i++) {
        struct clickhouse *connection = NULL;
        struct sink_result own = {0};
        int r = clickhouse_new(shard_at(side, i), &connection, e);

        if (r != 0) {
            return r;
        }
        clickhouse_adapter.prepare(connection, NULL, &own);
        clickhouse_free(connection);
        *result = own.verdict != SINK_DELIVERED || own.text[0] != '\0' ? own : *result;
    }
    return result->verdict == SINK_DELIVERED
               ? 0
               : err_set(e, ERR_ENGINE_UNAVAILABLE, "%s", result->text);
}

/* A range is an interval of the sorting key within one project and month. Only the row that a merge
 * would keep for each key is copied and compared, so merges on either side change nothing. FINAL
 * cannot select it, because FINAL hides tombstones.
 *
 * If the sides are sorted differently, a range of one is spread over the whole month of the other.
 * Then each side is read in its own ranges, and the month is compared and sent as a whole. */
#include "events/clickhouse/clickhouse_copy.h"

#include <stdio.h>

#include "events/clickhouse/clickhouse_internal.h"
#include "events/schema/property_schema.h"
#include "json/read.h"

#define SCAN_ROWS_MIN      1024
#define SCAN_ROWS_MAX      200000
#define RESPONSE_BYTES_MAX (128u << 20)
#define TIMEOUT_MS         600000
#define CHECKSUM_MASK      ((INT64_C(1) << 62) - 1)

/* Among equal revisions, the last one inserted wins. */
#define MERGE_RANK    "(revision, _block_number, _part_offset)"
#define READ_SETTINGS " SETTINGS final = 0, max_threads = 2, max_block_size = 4096"

struct side {
    const char *name;
    struct script script;
    bool sorted;
};

struct copy {
    const struct copy_options *options;
    struct side source, destination;
    struct buf sql, output;
    struct copy_month month;
    bool mixed; /* some shard is sorted differently from the source */
    char after[POSITION_BYTES], through[POSITION_BYTES]; /* the range; "" is unbounded */
    int64_t scan_rows;
};

struct digest {
    int64_t rows, checksum;
    int64_t counted; /* the rows, with each tombstone on one shard only */
};

/* Gives the side c->sql, which is then empty. */
static struct script *prepare(struct copy *c, struct side *side, bool verbatim)
{
    side->script.sql = c->sql;
    c->sql = (struct buf){0};
    side->script.verbatim = verbatim;
    side->script.output_bytes_max = RESPONSE_BYTES_MAX;
    side->script.timeout_ms = TIMEOUT_MS;
    return &side->script;
}

static int failure(const struct side *side, struct err *e)
{
    const struct sink_result *result = &side->script.result;

    return err_set(e, ERR_ENGINE_UNAVAILABLE, "%s: %s%s", side->name, result->text,
                   result->smaller ? "; try a smaller --batch-bytes" : "");
}

static int run(struct copy *c, struct side *side, bool verbatim, struct buf *output, struct err *e)
{
    buf_free(output);
    bool done = script_send(prepare(c, side, verbatim));
    script_take_output(&side->script, output);
    return done ? 0 : failure(side, e);
}

static int unexpected_result(const struct side *side, struct err *e)
{
    return err_set(e, ERR_ENGINE_UNAVAILABLE, "%s returned an unexpected result", side->name);
}

static void put_range(struct copy *c)
{
    buf_printf(&c->sql, " FROM " TABLE_NAME " WHERE toYYYYMM(received_at) = %lld AND project = ",
               (long long)c->month.month);
    statement_put_string(&c->sql, slice_cstr(c->month.project));
    statement_put_range(&c->sql, c->after, c->through);
}

/* The part of the range that concerns the shard at which the destination's script is. */
static void put_share(struct copy *c, const struct side *side)
{
    const struct clickhouse_options *shard = c->destination.script.target;

    put_range(c);
    if (side == &c->source && shard->shard != 0) {
        buf_printf(&c->sql,
                   " AND (is_deleted = 1 OR jumpConsistentHash(" SHARD_ROUTE_SQL ", %u) = %u)",
                   shard_count(shard), shard_index(shard));
    }
}

/* The last range of a month has no upper bound, so the ranges cover every destination row too. */
static int next_range(struct copy *c, struct side *side, struct err *e)
{
    const char *key = SCAN_KEY(side->sorted);

    memcpy(c->after, c->through, sizeof c->after);
    c->through[0] = '\0';
    buf_printf(
        &c->sql,
        "SELECT count() AS scanned, countIf(fits) AS taken, argMaxIf(%s, place, fits) AS through"
        " FROM (SELECT *, rank() OVER (ORDER BY %s) AS place,"
        " sum(bytes) OVER (ORDER BY %s) <= %llu OR place = 1 AS fits"
        " FROM (SELECT received_at, uuid, byteSize(%s) AS bytes",
        SCAN_POSITION(side->sorted), key, key, (unsigned long long)c->options->batch_bytes,
        ALL_COLUMNS);
    put_range(c);
    buf_printf(&c->sql, " ORDER BY %s LIMIT %lld))" READ_SETTINGS, key, (long long)c->scan_rows);
    /* These optimizations would hold the scanned rows in memory, instead of their sizes. */
    buf_put_cstr(&c->sql, ", query_plan_execute_functions_after_sorting = 0"
                          ", query_plan_optimize_lazy_materialization = 0");
    int r = run(c, side, false, &c->output, e);
    if (r != 0) {
        return r;
    }
    struct slice row = buf_slice(&c->output);
    int64_t taken = statement_number(row, "taken");
    if (taken == statement_number(row, "scanned") && taken < c->scan_rows) {
        return 0;
    }
    /* Scanning far more rows than fit would read each of them many times. */
    int64_t next = taken == c->scan_rows ? 8 * taken : taken + taken / 4 + 1;
    c->scan_rows = next < SCAN_ROWS_MAX ? next : SCAN_ROWS_MAX;
    return json_member_text(row, SLICE("through"), c->through, sizeof c->through)
               ? 0
               : unexpected_result(side, e);
}

/* Hashing RowBinary covers NULLs and does not depend on LowCardinality or codecs. */
static int add_digest(struct copy *c, struct side *side, struct digest *out, struct err *e)
{
    buf_printf(&c->sql,
               "SELECT count() AS rows, countIf(NOT deleted) AS live,"
               " 1 + bitAnd(sum(hash), %lld) AS checksum FROM (SELECT max(is_deleted) AS deleted,"
               " argMax(xxHash64(formatRow('RowBinary', %s)), " MERGE_RANK ") AS hash",
               (long long)CHECKSUM_MASK, ALL_COLUMNS);
    put_share(c, side);
    buf_printf(&c->sql, " GROUP BY %s)" READ_SETTINGS, SCAN_KEY(side->sorted));
    int r = run(c, side, false, &c->output, e);
    if (r != 0) {
        return r;
    }
    struct slice row = buf_slice(&c->output);
    int64_t checksum = statement_number(row, "checksum") - 1;
    out->rows += statement_number(row, "rows");
    out->counted +=
        statement_number(row, c->destination.script.target->shard <= 1 ? "rows" : "live");
    out->checksum = (out->checksum + checksum) & CHECKSUM_MASK;
    return checksum >= 0 ? 0 : unexpected_result(side, e);
}

static int read_digest(struct copy *c, struct side *side, struct digest *out, struct err *e)
{
    int r;

    *out = (struct digest){0};
    do {
        r = c->mixed ? next_range(c, side, e) : 0;
        r = r != 0 ? r : add_digest(c, side, out, e);
    } while (r == 0 && c->mixed && c->through[0] != '\0');
    return r;
}

static bool same(const struct digest *a, const struct digest *b)
{
    return a->rows == b->rows && a->checksum == b->checksum;
}

static int send_range(struct copy *c, const struct digest *source, struct err *e)
{
    const char *key = SCAN_KEY(c->source.sorted);

    buf_printf(&c->sql, "SELECT %s", ALL_COLUMNS);
    put_share(c, &c->source);
    buf_printf(&c->sql,
               " ORDER BY %s, " MERGE_RANK " DESC LIMIT 1 BY %s" READ_SETTINGS " FORMAT RowBinary",
               key, key);
    int r = run(c, &c->source, true, &c->output, e);
    if (r != 0 || c->output.len == 0) {
        return r;
    }
    c->month.sent_rows += source->counted;
    buf_printf(&c->sql, "INSERT INTO " TABLE_NAME " (%s) FORMAT RowBinary", ALL_COLUMNS);
    bool done = script_insert(prepare(c, &c->destination, false), buf_slice(&c->output),
                              (size_t)source->rows, true);
    return done ? 0 : failure(&c->destination, e);
}

static int send_month(struct copy *c, struct err *e)
{
    int r;

    do {
        struct digest range = {0};

        r = next_range(c, &c->source, e);
        r = r != 0 ? r : add_digest(c, &c->source, &range, e);
        r = r != 0 ? r : send_range(c, &range, e);
    } while (r == 0 && c->through[0] != '\0');
    return r;
}

static int read_order(struct copy *c, struct side *side, struct err *e)
{
    buf_put_cstr(&c->sql, "SELECT " IN_TIME_ORDER " AS sorted");
    int r = run(c, side, false, &c->output, e);
    side->sorted = statement_number(buf_slice(&c->output), "sorted") != 0;
    return r;
}

static int copy_range(struct copy *c, struct err *e)
{
    struct digest source = {0}, destination = {0};
    int r = c->mixed ? read_order(c, &c->destination, e) : 0; /* of this shard */

    r = r != 0 ? r : read_digest(c, &c->source, &source, e);
    r = r != 0 ? r : read_digest(c, &c->destination, &destination, e);
    if (r == 0 && source.rows != 0 && !same(&source, &destination)) {
        r = c->mixed ? send_month(c, e) : send_range(c, &source, e);
        r = r != 0 ? r : read_digest(c, &c->destination, &destination, e);
    }
    c->month.source_rows += source.counted;
    c->month.destination_rows += destination.counted;
    c->month.differs |= !same(&source, &destination);
    return r;
}

static int copy_month(struct copy *c, const struct side *side, struct slice row, struct err *e)
{
    c->month = (struct copy_month){.month = statement_number(row, "month")};
    if (!json_member_text(row, SLICE("project"), c->month.project, sizeof c->month.project)) {
        return unexpected_result(side, e);
    }
    c->scan_rows = SCAN_ROWS_MIN;
    c->mixed = false;
    int r = read_order(c, &c->source, e);
    FOR_EACH_SHARD (&c->destination.script, r == 0) {
        r = read_order(c, &c->destination, e);
        c->mixed |= c->destination.sorted != c->source.sorted;
    }
    do {
        r = r != 0 || c->mixed ? r : next_range(c, &c->source, e);
        FOR_EACH_SHARD (&c->destination.script, r == 0) {
            r = copy_range(c, e);
        }
    } while (r == 0 && c->through[0] != '\0');
    if (r == 0) {
        c->options->report(c->options->ctx, &c->month);
    }
    return r;
}

/* Copies the side's months that are not in the list `done`, and adds them to it. */
static int copy_months(struct copy *c, struct side *side, struct buf *done, struct err *e)
{
    struct buf months = {0};
    int r = 0;

    FOR_EACH_SHARD (&side->script, r == 0) {
        buf_put_cstr(&c->sql, "SELECT toYYYYMM(received_at) AS month, project FROM " TABLE_NAME
                              " GROUP BY month, project ORDER BY month, project" READ_SETTINGS);
        r = run(c, side, false, &c->output, e);
        buf_put_slice(&months, buf_slice(&c->output));
    }
    struct slice rest = buf_slice(&months), row;
    while (r == 0 && statement_next_row(&rest, &row)) {
        if (done->len == 0 || memmem(done->ptr, done->len, row.ptr, row.len) == NULL) {
            buf_put_slice(done, row);
            r = copy_month(c, side, row, e);
        }
    }
    r = r == 0 && months.failed ? err_set(e, ERR_NO_MEMORY, "out of memory for the months") : r;
    buf_free(&months);
    return r;
}

int clickhouse_copy(const struct copy_options *options, struct err *e)
{
    struct copy c = {
        .options = options,
        .source = {.name = "the embedded engine", .script.target = &options->source},
        .destination = {.name = "the destination", .script.target = &options->destination}};
    struct buf done = {0};
    int r = copy_months(&c, &c.source, &done, e);

    r = r != 0 ? r : copy_months(&c, &c.destination, &done, e);
    script_end(&c.source.script);
    script_end(&c.destination.script);
    buf_free(&c.sql);
    buf_free(&c.output);
    buf_free(&done);
    return r;
}

enum table_layout clickhouse_copy_layout(const struct clickhouse_options *source)
{
    struct script s = {.target = source};
    bool unsorted =
        script_run(&s, "SELECT toString(" IN_TIME_ORDER ") AS value") && script_number(&s) == 0;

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

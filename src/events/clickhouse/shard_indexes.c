/* ClickHouse removes the constant `if` of ISOLATED_COLUMN only on the server that receives a query.
 * On the other shards it would hide each column from the indexes, as in a strict run. But every
 * server removes an `if` whose unused branch is invalid. So the strict branch here takes element
 * number `strict` of a tuple, and there is no element 0. */
#include "events/clickhouse/shard_indexes.h"

#include "base/log.h"
#include "events/schema/views.h"

#define ELEMENT_NUMBER "assumeNotNull(strict)" /* this text also identifies a replaced view */
#define SHARD_COLUMN(name)                                                                      \
    "materialize(if(strict, identity(tupleElement(tuple(" name "), " ELEMENT_NUMBER ")), " name \
    ")) AS " name
#define SHARD_ROWS(list, table) \
    ROWS_ISOLATED_BY(SHARD_COLUMN, EXTERNAL_STRICT, list, "", "", table, "")

/* Creating a view does not validate its strict branch, which is unused then. */
// clang-format off
static const char strict_probe[] =
    "WITH (SELECT NOT " EXTERNAL_STRICT ") AS strict "
    "SELECT " SHARD_COLUMN("n") " FROM (SELECT materialize(1) AS n)";
// clang-format on

/* The views that read a table directly. */
static const struct view {
    const char *database, *name, *select;
} views[] = {
    {"q", "events", SHARD_ROWS(EVENTS_VIEW_LIST, EVENTS_TABLE)},
    {"q", "raw_events", SHARD_ROWS(RAW_EVENTS_VIEW_LIST, EVENTS_TABLE)},
    {"q", "persons", SHARD_ROWS(PERSONS_VIEW_LIST, PERSONS_TABLE)},
    {"q", "person_distinct_ids", SHARD_ROWS(PERSON_IDS_VIEW_LIST, PERSON_IDS_TABLE)},
    {PROPERTY_DATABASE, "events",
     ROWS_ISOLATED_BY(SHARD_COLUMN, EXTERNAL_STRICT, EVENTS_VIEW_LIST, ISOLATED_PROPERTIES,
                      PLAIN_PROPERTIES, EVENTS_TABLE, "")},
    {PROPERTY_DATABASE, SESSION_PARTS_VIEW, "{{stored parts of a shard}}"},
};
#define VIEW_COUNT (sizeof views / sizeof *views)

static void put_replace(struct buf *sql, const struct view *view, const char *on_cluster)
{
    buf_printf(sql, "CREATE OR REPLACE VIEW %s.%s%s AS ", view->database, view->name, on_cluster);
    derived_put_line(sql, view->select, false);
}

void shard_indexes_put(struct buf *sql, const char *on_cluster)
{
    buf_printf(sql, "%s;\n", strict_probe);
    for (size_t i = 0; i < VIEW_COUNT; i++) {
        put_replace(sql, &views[i], on_cluster);
        buf_put_cstr(sql, ";\n");
    }
}

/* Returns a bit for each view to replace. Those of the retired table are left to the migration. */
static uint64_t find_outdated(struct script *s)
{
    buf_put_cstr(&s->sql, "SELECT groupBitOr(multiIf(");
    for (size_t i = 0; i < VIEW_COUNT; i++) {
        buf_printf(&s->sql, "database = '%s' AND name = '%s', %u, ", views[i].database,
                   views[i].name, 1u << i);
    }
    return (uint64_t)script_count(
        s, "0)) AS n FROM system.tables WHERE database IN ('q', '" PROPERTY_DATABASE "') "
           "AND NOT multiSearchAny(as_select, ['" ELEMENT_NUMBER "', '." RETIRED_TABLE " '])");
}

/* Sends s->sql. If ClickHouse refuses it, this returns false, but the script continues. */
static bool send_optional(struct script *s)
{
    static atomic_bool warned[SHARDS_MAX];
    bool accepted = script_send(s);

    if (!accepted && s->result.code > 0) {
        if (!atomic_exchange(&warned[shard_index(s->target)], true)) {
            /* ClickHouse names only the first missing right, and later refusals are not logged. */
            const char *rights = "; each view's database needs SELECT, INSERT, CREATE TABLE, "
                                 "CREATE VIEW, DROP TABLE and DROP VIEW";

            log_line(LOG_WARN, "shards",
                     "cannot replace the views, so queries may not use the shard's indexes: %s%s",
                     s->result.text, s->result.code == CODE_ACCESS_DENIED ? rights : "");
        }
        script_recover(s);
    }
    return accepted;
}

void shard_indexes_enable(struct script *s)
{
    uint64_t outdated = find_outdated(s);

    if (outdated == 0) {
        return;
    }
    buf_put_cstr(&s->sql, strict_probe);
    if (!send_optional(s)) {
        return;
    }
    for (size_t i = 0; i < VIEW_COUNT && !s->failed; i++) {
        if ((outdated >> i & 1) != 0) {
            put_replace(&s->sql, &views[i], "");
            (void)send_optional(s);
        }
    }
}

/* A place is `erased` (no request or query returns the data), `removed` (the bytes are gone too),
 * `pending` (Tallyman will change it later) or `kept` (Tallyman does not change it). */
#include "events/cleanup/erasure_report.h"

#include <stdio.h>

#include "base/timefmt.h"
#include "events/engine/cold.h"
#include "events/parts/parts.h"
#include "events/table/query_table_internal.h"
#include "os/file.h"
#include "os/os.h"
#include "store/replication/takeover.h"
#include "store/restore/backup_record.h"
#include "store/restore/review.h"
#include "json/writer.h"

#define UNCOUNTED (-1)

static void put_place(struct buf *out, const char *place, const char *state, int64_t count,
                      const char *detail)
{
    jw_object(out, NULL);
    jw_cstr(out, "place", place);
    jw_cstr(out, "state", state);
    if (count != UNCOUNTED) {
        jw_uint(out, "count", (uint64_t)count);
    }
    jw_cstr(out, "detail", detail);
    jw_end_object(out);
}

static void put_erased(const struct erasure_report *report, struct buf *out)
{
    const struct user_erasure *x = report->erasure;
    const char *state = x->physical ? "removed" : "erased";

    put_place(out, "queue", state, x->count[ERASED_QUEUED], "queued and quarantined events");
    put_place(out, "rejected", state, x->count[ERASED_REJECTED], "rejected events and requests");
    put_place(out, "events_table", state, x->count[ERASED_DELIVERED], "delivered events");
    put_place(out, "query_table", state, UNCOUNTED, "their property columns and sessions");
    if (report->target->embedded && !os_is_missing(report->target->data, "engine/" COLD_ID_FILE)) {
        put_place(out, "cold_tier", state, UNCOUNTED,
                  "counted with the events table; a versioned bucket keeps old objects");
    }
    if (report->target->embedded &&
        !os_is_missing(report->target->data, "engine/" COLD_LEFTOVERS_FILE)) {
        put_place(out, "cold_leftovers", "kept", UNCOUNTED,
                  "a crash interrupted a move or merge, which may have left objects in the bucket");
    }
    put_place(out, "profiles", state, x->count[ERASED_PROFILES], "in SQLite and the person tables");
    put_place(out, "refused_merges", state, x->count[ERASED_REFUSALS], "entries of that list");
    put_place(out, "webhook_held", state, x->count[ERASED_HELD], "copies held for webhooks");
    put_place(out, "dead_letters", state, UNCOUNTED,
              "they hold no content, and a retry sends no deleted event");
}

static int put_detached(const struct erasure_report *report, struct buf *out, struct err *e)
{
    struct buf parts = {0};
    int64_t detached = 0;
    int r = 0;

    for (enum engine_table table = 0; r == 0 && table < ENGINE_TABLE_NAMES; table++) {
        r = parts_list(report->target->data, table, &parts, e);
    }
    FOR_EACH_PART (part, &parts) {
        detached += part->place == PLACE_DETACHED;
    }
    if (detached != 0) {
        put_place(out, "detached_parts", "kept", detached, "parts that the engine has set aside");
    }
    buf_free(&parts);
    return r;
}

static int put_bytes(const struct erasure_report *report, struct buf *out, struct err *e)
{
    const struct clickhouse_options *target = report->target;
    bool physical = report->erasure->physical;

    put_place(out, "replaced_rows", physical ? "removed" : "kept", UNCOUNTED,
              physical ? "no row and no replaced part is left in ClickHouse"
                       : "in ClickHouse until parts merge; a physical erasure removes them");
    put_place(out, "sqlite_free_space", physical ? "removed" : "kept", UNCOUNTED,
              physical ? "free pages were overwritten, and the write-ahead log was emptied"
                       : "free pages and the write-ahead log; a physical erasure clears them");
    if (physical && !report->scrubbed_all) {
        put_place(
            out, "sqlite_fragments", "kept", UNCOUNTED,
            "some pages could not be examined, and may hold remnants of moved rows; to remove "
            "them, stop the server and run VACUUM on the file");
    }
    for (const struct query_table *t = target->query_table; t != NULL; t = t->next) {
        if (keeps_leftover(t)) {
            put_place(out, "unused_table", "kept", UNCOUNTED,
                      "a migration has left a table; events that only it holds were not searched");
            break;
        }
    }
    if (target->embedded) {
        return put_detached(report, out, e);
    }
    put_place(out, "clickhouse_server", "kept", UNCOUNTED,
              "its logs, backups and detached parts, and a replica that lags; replaced parts on "
              "other replicas were not checked");
    if (!os_is_missing(target->data, "engine/data")) {
        put_place(out, "unused_engine", "kept", UNCOUNTED,
                  "engine/ in the data directory has the events from before the external server");
    }
    return 0;
}

static int put_pipeline(void *out, struct sqlite3_stmt *row, struct err *e)
{
    const char *name = (const char *)sqlite3_column_text(row, 0);
    int64_t published_ms = sqlite3_column_int64(row, 2);
    char detail[200], time[TIMEFMT_MS_LEN + 1];

    (void)e;
    if (slice_eq(db_column(row, 1), SLICE("webhook"))) {
        (void)snprintf(detail, sizeof detail, "%s: what its receiver has been sent", name);
        put_place(out, "webhook_receiver", "kept", UNCOUNTED, detail);
    } else if (slice_eq(db_column(row, 1), SLICE("deleted"))) {
        (void)snprintf(detail, sizeof detail, "%s: all files of this deleted export", name);
        put_place(out, "published_export", "kept", UNCOUNTED, detail);
    } else if (slice_eq(db_column(row, 1), SLICE("unknown"))) {
        put_place(out, "unknown_pipelines", "kept", UNCOUNTED,
                  "any webhook or export that was created or redirected after the restored backup");
    } else if (sqlite3_column_int(row, 4) != 0) {
        (void)snprintf(detail, sizeof detail,
                       "%s: all windows, including any from after the restored backup", name);
        put_place(out, "published_export", "kept", UNCOUNTED, detail);
    } else if (published_ms != 0) {
        timefmt_ms(time, (uint64_t)published_ms % TIMEFMT_MS_END);
        (void)snprintf(detail, sizeof detail, "%s: windows up to %s", name, time);
        put_place(out, "published_export", "kept", UNCOUNTED, detail);
    }
    if (sqlite3_column_int64(row, 3) != 0) {
        (void)snprintf(detail, sizeof detail,
                       "%s: files that are written again, if affected, before they are published",
                       name);
        put_place(out, "unpublished_export", "pending", sqlite3_column_int64(row, 3), detail);
    }
    return 0;
}

/* A window whose manifest is ready counts as published, because the request may be under way.
 * A restored export knows its last window once it has published past the time of the restore. */
static int put_pipelines(const struct erasure_report *report, struct buf *out, struct err *e)
{
    return sql_each(
        report->db,
        "SELECT name, kind, (SELECT max(end_ms) FROM export_runs WHERE pipeline = p.id"
        "  AND (published_ms <> 0 OR manifest <> '')), (SELECT sum(file_count)"
        "  FROM export_runs WHERE pipeline = p.id AND published_ms = 0), " PIPELINE_IS_RESTORED
        " AND (adopting OR NOT EXISTS(SELECT 1 FROM export_runs WHERE pipeline = p.id"
        "  AND published_ms <> 0 AND end_ms * 1000 > " RESTORED_US "))"
        " FROM pipelines p WHERE project = ?1 AND source = 'events' UNION ALL"
        " SELECT name, 'deleted', 0, 0, 0 FROM deleted_exports WHERE project = ?1"
        " UNION ALL SELECT '', 'unknown', 0, 0, 0 WHERE " PROJECT_IS_RESTORED("?1"),
        SQL_ARGS(SQL_INT(report->erasure->project)), put_pipeline, out, e);
}

static void put_cluster(struct buf *out)
{
    put_place(out, "cluster_log", "pending", UNCOUNTED,
              "the log and snapshot in PostgreSQL, until the next snapshot in about an hour or "
              "less; `tallyman cluster snapshot` writes it now");
    put_place(out, "postgres_server", "kept", UNCOUNTED,
              "its dead rows, write-ahead log, replicas and backups");
    put_place(out, "other_nodes", "kept", UNCOUNTED,
              "their free pages and write-ahead logs, the rows on a stopped node, and their "
              "backups; this report covers the active node's files only");
}

/* A restore records only the backup that it has read. */
static int put_backups(const struct erasure_report *report, struct buf *out, struct err *e)
{
    static const char *const places[BACKUP_PLACES] = {"local_backups", "offsite_backups"};
    static const char *const copies[BACKUP_PLACES] = {"", ", and offsite/ in the data directory"};
    char detail[200], time[TIMEFMT_MS_LEN + 1];
    int64_t restored_ms = 0;
    int r =
        sql_numbers(report->db, "SELECT " RESTORED_US " / 1000 WHERE " PROJECT_IS_RESTORED("?1"),
                    SQL_ARGS(SQL_INT(report->erasure->project)), &restored_ms, e);

    for (enum backup_place place = 0; place < BACKUP_PLACES; place++) {
        uint64_t started_ms = backup_record_last(report->target->data, place);

        timefmt_ms(time, started_ms);
        (void)snprintf(detail, sizeof detail, "those up to the latest, of %s%s", time,
                       copies[place]);
        if (started_ms < (uint64_t)restored_ms) {
            put_place(out, places[place], "kept", UNCOUNTED,
                      "any that exist, including those from after the restored backup");
        } else if (started_ms != 0 || place == BACKUP_LOCAL) {
            put_place(out, places[place], "kept", UNCOUNTED,
                      started_ms != 0 ? detail : "any that exist; this server has recorded none");
        }
    }
    return r;
}

int erasure_report_put(const struct erasure_report *report, struct buf *out, struct err *e)
{
    const int64_t *count = report->erasure->count;

    jw_array(out, NULL);
    put_erased(report, out);
    if (count[ERASED_OTHER_IDS] != 0) {
        put_place(out, "other_ids", "kept", count[ERASED_OTHER_IDS],
                  "the person's other ids and their events; erasing the user removes them");
    }
    if (count[ERASED_REASSIGNED] != 0) {
        put_place(out, "reassigned_events", "kept", count[ERASED_REASSIGNED],
                  "a correction gave them to another user, and `original` has their first version");
    }
    int r = put_bytes(report, out, e);
    r = r != 0 ? r : put_pipelines(report, out, e);
    r = r != 0 ? r : put_backups(report, out, e);
    if (takeover_is_clustered()) {
        put_cluster(out);
    }
    jw_end_array(out);
    return r == 0 && out->failed ? err_set(e, ERR_NO_MEMORY, "out of memory for a report") : r;
}

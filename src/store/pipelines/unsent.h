/* unsent: SQL for the events that pipelines have yet to send, by day of receipt. A retention waits
 * for those of an export, and reports those of a webhook. */
#ifndef STORE_UNSENT_H
#define STORE_UNSENT_H

#include "store/queue/delivered.h"

// clang-format off
/* The first day that the export in the row `t` of pipelines needs: that of its next window, or an
 * earlier one with events that were committed after their window was closed. If its settings are
 * damaged, it needs all days. */
#define EXPORT_FIRST_DAY                                                                          \
    "(SELECT min(day) FROM (SELECT ifnull(unixepoch(t.cursor) / 86400, " EXPORT_START_DAY ") day" \
    " UNION ALL SELECT day FROM delivered_days d WHERE d.project = t.project"                     \
    " AND day >= " EXPORT_START_DAY " AND last_id > (SELECT mark FROM export_runs"                \
    "  WHERE pipeline = t.id AND published_ms > 0 ORDER BY end_ms DESC LIMIT 1)))"
#define EXPORT_START_DAY \
    "ifnull(iif(json_valid(t.settings), unixepoch(t.settings ->> 'start'), 0) / 86400, 0)"

/* The rows (pipeline, day) of the days `d` that match the condition and may have events for a
 * webhook's backlog, replay or dead letters. The backlog counts up to the ID `backlog_end`. */
#define WEBHOOK_DAYS(backlog_end, condition)                                                      \
    "SELECT pipeline, day FROM (SELECT id AS pipeline, 0 + cursor AS after_id,"                   \
    "  " backlog_end " AS through_id FROM pipelines LEFT JOIN held_totals USING (project)"        \
    " UNION ALL SELECT pipeline, 0 + replay_after, 0 + replay_through FROM webhooks"              \
    " UNION ALL SELECT pipeline, min(position - 1), max(0 + position) FROM dead_letters"          \
    "  GROUP BY pipeline) CROSS JOIN pipelines w ON w.id = pipeline"                              \
    " CROSS JOIN delivered_days d ON d.project = w.project WHERE w.kind = 'webhook'"              \
    " AND w.source = 'events' AND " DAY_HAS_IDS("after_id", "through_id") " AND " condition
#define DAY_HAS_IDS(after, through) \
    after " < " through " AND day > 0 AND last_id > " after " AND first_id <= " through

/* For a row `t` of pipelines joined with event_retention: SQLite keeps an expired event for this
 * webhook. A prefix of the IDs expires, so the first held event decides. */
#define WEBHOOK_HOLDS_EXPIRED                                                                     \
    "t.kind = 'webhook' AND t.source = 'events' AND t.days > 0 AND (SELECT h.id < t.below_id"     \
    " AND h.received_ms / 86400000 < min(t.expired_ms / 86400000, unixepoch() / 86400 - t.days)"  \
    " FROM events_held h WHERE h.project = t.project AND h.id > 0 + t.cursor"                     \
    " ORDER BY h.id LIMIT 1)"

/* A row `skipped_PIPELINE_DAY` of meta has the time at which a webhook passed an expired day. */
#define IS_SKIPPED_DAY "name GLOB 'skipped_*'"
#define SKIPPED_LATELY "value > unixepoch() - 86400"
/* The rows (pipeline, day) of the expired days that a webhook needs, or has passed lately. Events
 * after evicted_through are still in SQLite. */
#define EXPIRED_WEBHOOK_DAYS                                                                      \
    WEBHOOK_DAYS("evicted_through", DAY_HAS_EXPIRED)                                              \
    " UNION SELECT 0 + substr(name, 9), 0 + substr(name, -5) FROM meta"                           \
    " WHERE " IS_SKIPPED_DAY " AND " SKIPPED_LATELY
// clang-format on

#endif

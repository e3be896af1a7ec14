/* probe: notices that the engine, a ClickHouse server or a shard has stopped responding, even while
 * there is nothing to deliver. The job's error says so for as long as that lasts. */
#ifndef CLICKHOUSE_PROBE_H
#define CLICKHOUSE_PROBE_H

#include "events/clickhouse/clickhouse.h"
#include "worker/job.h"

#define PROBE_INTERVAL_MS 4000u
#define PROBE_SILENCE_S   20u /* until the job reports it */
#define PROBE_OVERDUE_S   10u /* a server that responds is never silent for this long */
#define NOT_RESPONDING    "the analytics engine is not responding; see tallyman status"

job_step_fn probe_step;

/* Any thread: records the status of a response to any request. */
void probe_note_response(const struct clickhouse_options *target, unsigned status);

/* Returns ERR_ENGINE_UNAVAILABLE, with a text that any project may see, if a server has been silent
 * for `seconds` and ignores one more probe. That blocks for up to two seconds. A refused connection
 * is left to the caller, who meets it at once. */
int probe_check(const struct clickhouse_options *target, unsigned seconds,
                const atomic_bool *cancel, struct err *e) MUST_CHECK;

#endif

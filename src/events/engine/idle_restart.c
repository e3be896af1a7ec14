/* The engine is idle while no statement, merge or mutation runs. Deliveries may never leave a long
 * pause, so idle moments add up for as long as the reason to restart lasts. */
#include "events/engine/idle_restart.h"

#include <sys/param.h>

#include "base/log.h"
#include "events/engine/engine_protocol.h"
#include "events/engine/run.h"
#include "events/schema/code.h"
#include "os/machine.h"
#include "os/os.h"

#define CHECK_MS  2000
#define SAMPLE_MS 200
#define IDLE_MS   10000 /* the allocator takes about half as long to return a statement's memory */

/* A restart cannot free what the start itself needs, so only the growth since then counts. */
void idle_restart_init(struct idle_restart *out, const struct front *front)
{
    uint64_t limit = front->engine->budget.memory_bytes, used = machine_own_memory_bytes();
    uint64_t installed = machine_measure("").memory_bytes;

    if (installed != 0) {
        limit = MIN(limit, installed / 10 * 9); /* as in config.xml */
    }
    *out = (struct idle_restart){.front = front,
                                 .memory_bytes_max =
                                     used < limit ? limit - (limit - used) / 4 : UINT64_MAX,
                                 .rules = tzdata_read_version()};
}

/* system.merges also lists mutations. If there is no memory to read it, none can make progress. */
static bool is_merging(struct engine *engine)
{
    struct query probe = {.sql = SLICE("SELECT 1 FROM system.merges LIMIT 1"),
                          .budget = &engine->budget,
                          .engine = engine};
    struct run_result result;

    run_query(&probe, &result);
    bool merging = result.error.code == 0 ? result.answer.data.len != 0
                                          : result.error.code != CODE_MEMORY_LIMIT;
    run_result_free(&result);
    return merging;
}

static bool is_idle(const struct front *front)
{
    return !is_merging(front->engine) && atomic_load(&front->statements) == 0;
}

int idle_restart_wait(const struct idle_restart *start)
{
    uint64_t used = 0;

    for (int idle_ms = 0, pause_ms = CHECK_MS; idle_ms < IDLE_MS;) {
        (void)os_poll(NULL, 0, pause_ms);
        struct tzdata_version rules = tzdata_read_version();

        used = machine_own_memory_bytes();
        if (used > start->memory_bytes_max || strcmp(rules.text, start->rules.text) > 0) {
            idle_ms += is_idle(start->front) ? SAMPLE_MS : 0;
            pause_ms = SAMPLE_MS;
        } else {
            idle_ms = 0;
            pause_ms = CHECK_MS;
        }
    }
    if (used <= start->memory_bytes_max) {
        log_line(LOG_INFO, "engine", "the system has newer time zone rules: restarting");
        return 0;
    }
    log_line(LOG_WARN, "engine", "%llu MiB stay in use while idle: restarting to free them",
             (unsigned long long)(used >> 20));
    return ENGINE_EXIT_MEMORY;
}

/* Both thresholds are CPU time, so a small site's steady traffic counts as idle. */
#include "server/serve_memory.h"

#include "os/machine.h"

constexpr uint64_t IDLE_TICK_MS = 50; /* a tick that used less was idle */
constexpr uint64_t WORK_MS = 100;     /* between two returns, so that they cost little of it */

void serve_memory_tick(void)
{
    static uint64_t at_last_tick_ms, at_last_return_ms;
    uint64_t used_ms = machine_own_cpu_ms();

    if (used_ms - at_last_tick_ms < IDLE_TICK_MS && used_ms - at_last_return_ms >= WORK_MS) {
        machine_return_free_memory();
        at_last_return_ms = machine_own_cpu_ms();
    }
    at_last_tick_ms = used_ms;
}

/* On a small machine the shares are larger, and fewer queries run at once. */
#include "events/engine/budget.h"

#define MIB (UINT64_C(1) << 20)

#define ASSUMED_MACHINE_BYTES (2048 * MIB)
#define SMALL_ENGINE_BYTES    (1536 * MIB)
#define SMALL_KEPT_BYTES      (768 * MIB)
#define SMALL_QUERY_BYTES     (512 * MIB)
#define THREAD_BYTES          (192 * MIB) /* each thread has its own read buffers and hash table */

static uint64_t clamp(uint64_t value, uint64_t low, uint64_t high)
{
    return value < low ? low : value > high ? high : value;
}

int budget_fit(struct budget *b, struct machine machine, struct err *e)
{
    uint64_t all = machine.memory_bytes != 0 ? machine.memory_bytes : ASSUMED_MACHINE_BYTES;

    if (b->memory_bytes == 0) {
        b->memory_bytes = clamp(SMALL_ENGINE_BYTES, all / 2, all / 4 * 3);
    }
    b->kept_bytes = clamp(SMALL_KEPT_BYTES, b->memory_bytes / 4, b->memory_bytes / 2);
    uint64_t shared = b->memory_bytes - b->kept_bytes;
    if (b->query_bytes == 0) {
        b->query_bytes = clamp(SMALL_QUERY_BYTES, shared / BUDGET_QUERIES_MAX, shared / 2);
    }
    if (b->query_bytes == 0 || b->query_bytes > shared) {
        return err_set(e, ERR_USAGE,
                       "query_memory_bytes can be at most %llu MiB, because inserts keep the rest "
                       "of the engine's %llu MiB; lower it or raise engine_memory_bytes",
                       (unsigned long long)(shared / MIB),
                       (unsigned long long)(b->memory_bytes / MIB));
    }
    if (b->threads == 0) {
        b->threads =
            clamp(machine.cores, 1, clamp(b->query_bytes / THREAD_BYTES, 1, BUDGET_THREADS_MAX));
    }
    b->queries = (unsigned)clamp(shared / b->query_bytes, 1, BUDGET_QUERIES_MAX);
    b->project_queries = b->queries > 1 ? b->queries - 1 : 1;
    b->merge_threads = (unsigned)clamp(b->threads / 2, 2, 8);
    return 0;
}

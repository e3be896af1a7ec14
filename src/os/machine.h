/* machine: the memory and cores that this process may use. */
#ifndef OS_MACHINE_H
#define OS_MACHINE_H

#include <stdint.h>

struct machine {
    uint64_t memory_bytes;
    uint64_t cores; /* a fractional CPU quota is rounded up */
};

/* The least of the hardware, the CPU affinity and the limits of the process's cgroups (v1 and v2)
 * and their ancestors. A value that cannot be read is 0. `root` is "" outside of tests. */
struct machine machine_measure(const char *root);
/* The hardware alone. */
uint64_t machine_online_cores(const char *root);

/* The memory that this process has allocated and used, in RAM or in swap. Mapped files do not
 * count. 0 if it cannot be read. */
uint64_t machine_own_memory_bytes(void);
/* Gives the pages that this process has freed back to the kernel. */
void machine_return_free_memory(void);

/* The CPU time of all this process's threads. 0 if it cannot be read. */
uint64_t machine_own_cpu_ms(void);

#endif

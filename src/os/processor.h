/* processor: which instructions this machine can run. */
#ifndef OS_PROCESSOR_H
#define OS_PROCESSOR_H

/* Whether this is an x86-64 processor on which AVX2 is known not to work. */
bool processor_lacks_avx2(void);

#endif

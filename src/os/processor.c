/* It asks glibc, so that tests can hide a feature with GLIBC_TUNABLES. */
#include "os/processor.h"

#if defined(__x86_64__) && __has_include(<sys/platform/x86.h>)
#include <sys/platform/x86.h>
#endif

bool processor_lacks_avx2(void)
{
#ifdef CPU_FEATURE_ACTIVE
    return !CPU_FEATURE_ACTIVE(AVX2);
#else
    return false;
#endif
}

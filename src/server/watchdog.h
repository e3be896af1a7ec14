/* watchdog: reports stalled stores, and ends the process if one of them blocks a shutdown. */
#ifndef SERVER_WATCHDOG_H
#define SERVER_WATCHDOG_H

#include <stdint.h>

#include "base/err.h"

/* Call after entering the sandbox and before starting any other thread. */
int watchdog_start(uint64_t grace_ms, struct err *e) MUST_CHECK;
/* The event loop has begun the shutdown. */
void watchdog_note_stopping(void);
/* Does nothing unless the watchdog was started. */
void watchdog_stop(void);

#endif

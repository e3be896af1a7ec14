/* serve_memory: returns freed memory to the system when the server becomes idle.
 *
 * glibc keeps what a burst has freed, and on a small machine the engine then lacks it. The server's
 * own CPU time tells when a burst is over, whichever store or job it came from. */
#ifndef SERVER_SERVE_MEMORY_H
#define SERVER_SERVE_MEMORY_H

/* About once a second, on the event loop. */
void serve_memory_tick(void);

#endif

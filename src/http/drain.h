/* drain: what the clients of a stopping server can rely on, if its socket is kept. */
#ifndef HTTP_DRAIN_H
#define HTTP_DRAIN_H

/* A connection is not closed before it has been idle for this long. Installed proxy sites depend
 * on it, so it must not be lowered. */
#define HTTP_DRAIN_IDLE_MS 800u

#endif

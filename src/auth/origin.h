/* origin: the origin under which browsers reach this server. It comes from the configuration, never
 * from a request header. */
#ifndef AUTH_ORIGIN_H
#define AUTH_ORIGIN_H

#define ORIGIN_SIZE 320

/* Call once before serving, with validated settings and the port that was bound. */
void origin_set(const char *public_url, const char *listen, unsigned port);
/* As browsers write it: lower case, without a default port. NULL unless it is HTTPS or loopback. */
const char *origin_get(void);

#endif

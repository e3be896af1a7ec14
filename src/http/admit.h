/* admit: what the server's owner tells the code that refuses requests. */
#ifndef HTTP_ADMIT_H
#define HTTP_ADMIT_H

#include <stdint.h>

/* How long http_config.unavailable typically keeps refusing. It becomes the Retry-After on SDK
 * endpoints, for the whole process. Call it before http_run. */
void http_set_outage_ms(uint64_t ms);

#endif

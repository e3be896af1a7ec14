/* mask: overwrites sign-in tokens in URL parameters with asterisks. */
#ifndef INGEST_MASK_H
#define INGEST_MASK_H

#include <stddef.h>

/* Changes a request's decoded body in place, except for its IDs and event names. The text need not
 * be JSON, and valid JSON stays valid. Takes linear time. Any thread. */
void mask_tokens(char *text, size_t len);

#endif

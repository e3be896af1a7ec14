/* mask: overwrites passwords and sign-in tokens in URLs with asterisks. */
#ifndef INGEST_MASK_H
#define INGEST_MASK_H

#include "base/slice.h"

/* Changes a request's decoded body in place, except for its IDs and event names. The text need not
 * be JSON, and valid JSON stays valid. Takes linear time. Any thread. */
void mask_tokens(char *text, size_t len);
/* False if mask_tokens would leave the text as it is. */
bool mask_may_change(struct slice text);

#endif

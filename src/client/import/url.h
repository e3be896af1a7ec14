/* Gives URLs and paths the form in which posthog-js sends them. Texts are escaped as in JSON. */
#ifndef CLIENT_IMPORT_URL_H
#define CLIENT_IMPORT_URL_H

#include "base/buf.h"

/* Appends a string field with a URL or path, percent-encoded as by a browser, unless it is empty.
 * What is already encoded stays as it is. */
void import_url_put(struct buf *out, const char *name, struct slice url);
/* Empty if the text is neither a URL nor a path. */
struct slice import_url_path(struct slice url);
bool import_url_has_parameter(struct slice url, struct slice name);

#endif

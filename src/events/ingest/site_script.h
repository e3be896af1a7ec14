/* The script that sites load as /static/site.js. Its source is site_script.js. */
#ifndef INGEST_SITE_SCRIPT_H
#define INGEST_SITE_SCRIPT_H

#include "base/buf.h"
#include "base/err.h"

/* Appends the script as it is served: without comments and white space, and with shorter names. */
int site_script_put(struct buf *out, struct err *e) MUST_CHECK;

#endif

/* The input `sources`, which limits a key or a webhook to some sources of the history. */
#ifndef API_OPERATIONS_SOURCES_INPUT_H
#define API_OPERATIONS_SOURCES_INPUT_H

#include "api/call.h"
#include "history/journal/sources.h"

#define SOURCES_INPUT(help) \
    FIELD(TEXTS, "sources", help, .optional = true, .words = true, .max = SOURCES_MAX)

/* Reads the given input as a limit of sources.h. It is NUL-terminated, and lives in the call's
 * arena. Returns invalid_code for an empty list or an invalid name. */
int sources_input_read(struct call *call, int invalid_code, struct slice *out,
                       struct err *e) MUST_CHECK;

#endif

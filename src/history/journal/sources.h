/* A limit to some sources of the history, as a key or a webhook can have. It is a list of names
 * that are separated by spaces. A NULL ptr means no limit. Names have no quotes here. */
#ifndef JOURNAL_SOURCES_H
#define JOURNAL_SOURCES_H

#include "base/err.h"
#include "base/slice.h"

#define SOURCES_MAX 32

bool sources_include(struct slice limit, struct slice source);
/* 0, or ERR_FORBIDDEN with a message that names the source. */
int sources_check(struct slice limit, struct slice source, struct err *e) MUST_CHECK;
/* The same for a source that a read names, which may also be `system`. */
int sources_check_read(struct slice limit, struct slice source, struct err *e) MUST_CHECK;
/* Whether a reader may see the events of a stream. */
bool sources_show(struct slice limit, struct slice source, struct slice stream);

#endif

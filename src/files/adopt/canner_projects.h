/* The names of Canner's projects, of which Tallyman allows only some. */
#ifndef FILES_ADOPT_CANNER_PROJECTS_H
#define FILES_ADOPT_CANNER_PROJECTS_H

#include "base/buf.h"
#include "files/adopt/canner.h"

/* Adds a name to a set, in which each ends with a NUL. */
void canner_projects_add(struct buf *names, const char *name);
/* The name itself unless it is renamed. */
const char *canner_projects_new_name(const struct canner_options *o, const char *name);
/* Fails unless the renames are valid and every project can be created under its new name. */
int canner_projects_check(const struct buf *names, const struct canner_options *o,
                          struct err *e) MUST_CHECK;

#endif

/* The properties for which each project has a slot in events_v2 (property_schema.h). */
#ifndef STORE_CHOSEN_COLUMNS_H
#define STORE_CHOSEN_COLUMNS_H

#include "base/slice.h"
#include "store/store.h"

#define CHOSEN_SLOTS           12
#define CHOSEN_AUTOMATIC_SLOTS 8
/* A slot's definition names each project, and must fit into one statement. */
#define CHOSEN_PROJECTS_MAX 200

#define SCHEMA_CHOSEN_COLUMNS                                                             \
    "CREATE TABLE chosen_columns(project INTEGER NOT NULL, property TEXT NOT NULL,"       \
    " slot INTEGER NOT NULL, automatic INTEGER NOT NULL, PRIMARY KEY(project, property)," \
    " UNIQUE(project, slot)) STRICT, WITHOUT ROWID;"

/* Inside a job. Adding a property again succeeds. ERR_CONFLICT at a limit. */
int chosen_columns_add(struct store *s, int64_t project, struct slice property, bool automatic,
                       struct err *e) MUST_CHECK;
/* ERR_NOT_FOUND if the project has not chosen it. */
int chosen_columns_remove(struct store *s, int64_t project, struct slice property,
                          struct err *e) MUST_CHECK;

#endif

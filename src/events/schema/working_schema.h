/* The names of the working sets in the embedded engine. docs/internals/working-sets.md explains
 * the design. */
#ifndef SCHEMA_WORKING_SCHEMA_H
#define SCHEMA_WORKING_SCHEMA_H

/* Its tables are only in memory, and no project has a right to any of them. */
#define WORKING_DATABASE "working_sets"
/* A table's name there, from the project and the set's number. */
#define WORKING_NAME_FORMAT "%.*s_%llu"
/* The temporary view through which a report's connection reads its set. */
#define WORKING_VIEW "working_set"

#endif

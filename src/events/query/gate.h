/* gate: which statements of a project reach the engine at all.
 *
 * Rights in the engine are the wall (boot.h); the gate stands before it, because the engine's wall
 * has two known doors: SET ROLE, and functions that reach files or hosts without asking for rights.
 * Three checks, each enough against SET ROLE: the statement's first word; the class that the
 * engine's parser gives it (library_classify); the tree that EXPLAIN AST prints of it. Blocks:
 * no. */
#ifndef ENGINE_GATE_H
#define ENGINE_GATE_H

#include <stdbool.h>

#include "base/slice.h"

#define GATE_SQL_BYTES_MAX 204800u /* below the engine's own max_query_size */
#define GATE_REASON_BYTES  200u

/* Of the text alone: begins with SELECT, WITH or '('; no odd names; not too long. `code` becomes
 * ClickHouse's code for a syntax error if the text has one, and otherwise for denied access. */
bool gate_text(struct slice sql, char reason[GATE_REASON_BYTES], unsigned *code);

/* Precedes the statement when the engine is asked for its tree. */
#define GATE_EXPLAIN "EXPLAIN AST "
/* Makes a syntax error's position count from the statement instead of from GATE_EXPLAIN. `error` is
 * a C string, and does not grow. */
void gate_correct_position(char *error);

/* Of EXPLAIN AST's answer as TSVRaw: one SELECT without FORMAT, INTO or SETTINGS, made of known
 * kinds of nodes, without functions and table functions that reach beyond the rows. */
bool gate_tree(struct slice tree, char reason[GATE_REASON_BYTES]);
/* For a user who has rights on the tables behind the views: the tree may name no database but
 * `views` and its property columns' one, apart from a few system tables. PREWHERE on a table would
 * show replaced revisions. */
bool gate_tables(struct slice tree, const char *views, char reason[GATE_REASON_BYTES]);

#endif

/* imports: which events each import has newly accepted, and the undoing of an import.
 *
 * The events of one request have consecutive IDs, so a record is a list of ranges. It commits with
 * its events. No ID is issued twice, even after a restore, so a range never holds another event.
 * A range lies within one UTC day of receipt.
 *
 * The ranges of an undone import outlive their project, as its backups do. They hold no event data.
 * jobs/import_undo.c runs the steps. Functions that take a store run inside a store job. */
#ifndef STORE_IMPORTS_H
#define STORE_IMPORTS_H

#include "base/buf.h"
#include "store/projects/control.h"
#include "store/sql.h"

/* A project's count of accepted events never falls, because backups compare it. So the receipts
 * that an undo removes count as pruned, and `freed` says how many of those are not in the
 * filter. */
#define SCHEMA_IMPORTS                                                                     \
    "CREATE TABLE imports(id INTEGER PRIMARY KEY AUTOINCREMENT, project INTEGER NOT NULL," \
    " token TEXT NOT NULL, name TEXT NOT NULL, source TEXT NOT NULL, actor TEXT NOT NULL," \
    " started_ms INTEGER NOT NULL, changed_persons INTEGER NOT NULL DEFAULT 0,"            \
    " finished INTEGER NOT NULL DEFAULT 0, step INTEGER NOT NULL DEFAULT 0,"               \
    " undone_ms INTEGER NOT NULL DEFAULT 0, undone_by TEXT NOT NULL DEFAULT '',"           \
    " deleted_through INTEGER NOT NULL DEFAULT 0, error TEXT NOT NULL DEFAULT '') STRICT;" \
    "CREATE INDEX imports_project ON imports(project, id);"                                \
    "CREATE INDEX imports_open ON imports(token) WHERE finished = 0;"                      \
    "CREATE INDEX imports_undone ON imports(step) WHERE step > 0;"                         \
    "CREATE TABLE import_ranges(first_id INTEGER PRIMARY KEY, last_id INTEGER NOT NULL,"   \
    " import INTEGER NOT NULL, first_ms INTEGER NOT NULL, last_ms INTEGER NOT NULL,"       \
    " undone_ms INTEGER NOT NULL DEFAULT 0) STRICT;"                                       \
    "CREATE INDEX import_ranges_import ON import_ranges(import);"                          \
    "CREATE TRIGGER import_removed AFTER DELETE ON imports BEGIN"                          \
    " DELETE FROM import_ranges WHERE import = old.id AND undone_ms = 0; END;"             \
    "ALTER TABLE receipts_pruned ADD COLUMN freed INTEGER NOT NULL DEFAULT 0;"

#define VERIFY_IMPORTS                                                                 \
    "SELECT id, 0, 'import ' || id || ': ' || CASE"                                    \
    " WHEN project NOT IN (SELECT id FROM projects) THEN 'its project does not exist'" \
    " WHEN step NOT BETWEEN 0 AND 5 OR (step = 0) <> (undone_ms = 0)"                  \
    "  THEN 'its state is damaged' END FROM imports WHERE id > ?1 ORDER BY id LIMIT ?3"
#define VERIFY_IMPORT_RANGES                                                                    \
    "SELECT first_id, 0, 'import ' || import || ', from event ' || first_id || ': ' || CASE"    \
    " WHEN last_id < first_id OR first_ms / 86400000 <> last_ms / 86400000"                     \
    "  OR last_id >= ifnull((SELECT min(first_id) FROM import_ranges n"                         \
    "   WHERE n.first_id > r.first_id), (SELECT value FROM meta WHERE name = 'next_event_id'))" \
    "  THEN 'the range is damaged'"                                                             \
    " WHEN (undone_ms > 0) <> ifnull((SELECT step > 0 FROM imports WHERE id = import), true)"   \
    "  THEN 'the range disagrees with its import' END"                                          \
    " FROM import_ranges r WHERE first_id > ?1 ORDER BY first_id LIMIT ?3"

/* The values are stored. */
enum imports_step : uint8_t {
    IMPORTS_KEPT,
    IMPORTS_QUEUE,    /* removes the events and their corrections from SQLite */
    IMPORTS_ROWS,     /* deletes them in ClickHouse */
    IMPORTS_RECEIPTS, /* frees their UUIDs */
    IMPORTS_UNDONE,
    IMPORTS_RETURNED /* ClickHouse has rows again, which are deleted like the first time */
};

/* SQL conditions on a row of `imports`. */
#define IMPORT_IS_BEING_UNDONE  "(step > 0 AND step <> 4)"
#define IMPORT_DELETES_ITS_ROWS "step IN (2, 5)"
static_assert(IMPORTS_ROWS == 2 && IMPORTS_UNDONE == 4 && IMPORTS_RETURNED == 5);

/* An SQL condition: an import that was undone has accepted the event with this ID. */
#define EVENT_IS_UNDONE(id)                                                       \
    "ifnull((SELECT u.undone_ms > 0 AND " id " <= u.last_id FROM import_ranges u" \
    " WHERE u.first_id <= " id " ORDER BY u.first_id DESC LIMIT 1), false)"
/* An SQL condition: events of this project and day of receipt are being deleted in ClickHouse. */
#define DAY_IS_BEING_UNDONE(project, day)                                                   \
    "EXISTS(SELECT 1 FROM imports i INDEXED BY imports_undone CROSS JOIN import_ranges u"   \
    " WHERE " IMPORT_IS_BEING_UNDONE " AND i.project = " project " AND u.import = i.id AND" \
    " u.first_ms / 86400000 = " day ")"

constexpr size_t IMPORT_TOKEN_BYTES_MAX = 64;
constexpr size_t IMPORT_NAME_BYTES_MAX = 200;

/* ---- recording ---- */

/* What one request has stored. Requests with the same token are one import until it is finished. */
struct imports_batch {
    int64_t project, received_ms;
    struct slice token, name, source, actor;
    int64_t first_id, events;
    bool changed_persons;
};
/* A number that changes whenever a person does. */
int64_t imports_persons_mark(const struct store *s);
int imports_record(struct store *s, const struct imports_batch *batch, struct err *e) MUST_CHECK;
/* Sets *id to 0 if no unfinished import has the token. */
int imports_finish(struct store *s, int64_t project, struct slice token, int64_t *id,
                   struct err *e) MUST_CHECK;

/* ---- reading, on any connection ---- */

/* The slices are valid during the call of an imports_fn. */
struct imports_row {
    int64_t id, started_ms, events, undone_ms;
    struct slice name, source, actor, undone_by, error;
    enum imports_step step;
    bool changed_persons, finished;
};
/* Returns false to stop. */
typedef bool imports_fn(void *ctx, const struct imports_row *row);
/* The project's imports up to this ID, newest first. */
int imports_list(struct sqlite3 *db, int64_t project, int64_t through_id, imports_fn *fn, void *ctx,
                 struct err *e) MUST_CHECK;
/* How many of the import's events have been deleted or erased one by one. */
int imports_count_deleted(struct sqlite3 *db, int64_t id, int64_t *count, struct err *e) MUST_CHECK;
/* Whether an undo has yet to free UUIDs in the project. */
int imports_holds_receipts(struct sqlite3 *db, int64_t project, bool *out,
                           struct err *e) MUST_CHECK;
/* Sets *id to the undone import that has accepted the event, or to 0. */
int imports_undone_with(struct sqlite3 *db, int64_t event_id, int64_t *id, enum imports_step *step,
                        struct err *e) MUST_CHECK;

/* ---- undoing; import_undo.c ---- */

/* An import that was undone, and the progress of its step, which starts zeroed. */
struct imports_undo {
    int64_t id; /* 0: there is none */
    int64_t project, first_day, last_day;
    char project_name[PROJECT_NAME_MAX + 1];
    enum imports_step step;
    bool has_delivered;      /* the project, any event */
    int64_t deleted_through; /* ClickHouse has none of its events up to this ID */
    struct {
        int64_t after_id, after_revision, receipts_below;
        struct uuid after_uuid;
    } progress;
};

/* Any connection. The next undo with work left; steps that need no ClickHouse come first. */
int imports_next_unfinished(struct sqlite3 *db, struct imports_undo *out, struct err *e) MUST_CHECK;
/* Any connection. The first import after this ID that is or was undone, in a live project. */
int imports_next_undone(struct sqlite3 *db, int64_t after, struct imports_undo *out,
                        struct err *e) MUST_CHECK;
/* Any connection. Replaces *condition with one for ClickHouse that selects the import's next events
 * after *through_id, and advances that. It is empty after the last ones. */
int imports_put_rows(struct sqlite3 *db, int64_t id, int64_t *through_id, struct buf *condition,
                     struct err *e) MUST_CHECK;
/* Any connection. Appends " OR ..." for the hours of receipt of each import that is being undone,
 * or only of the one with this ID. The condition fits the session table too. */
int imports_put_hours(struct sqlite3 *db, int64_t id, struct buf *condition,
                      struct err *e) MUST_CHECK;

/* Records the request. Repeating it only clears the error. ERR_NOT_FOUND for an unknown import. */
int imports_undo(struct store *s, int64_t project, int64_t id, struct slice actor, int64_t now_ms,
                 struct err *e) MUST_CHECK;
/* The work of two steps. These may return STORE_AGAIN. */
int imports_clear_queue(struct store *s, struct imports_undo *u, struct err *e) MUST_CHECK;
int imports_clear_receipts(struct store *s, struct imports_undo *u, struct err *e) MUST_CHECK;
/* Saves u->deleted_through. */
int imports_save_progress(struct store *s, struct imports_undo *u, struct err *e) MUST_CHECK;
/* Leaves u->step for the one that follows it. That of IMPORTS_UNDONE is IMPORTS_RETURNED. */
int imports_advance(struct store *s, struct imports_undo *u, struct err *e) MUST_CHECK;
/* `error` says why the undo waits, and must be safe to show to the project. */
int imports_note_error(struct store *s, int64_t id, const char *error, struct err *e) MUST_CHECK;
/* In a restored database, with a newer copy attached as `newer`: repeats that copy's undos, and
 * adds the number of their events to *events. */
int imports_carry(struct store *s, int64_t *events, struct err *e) MUST_CHECK;

/* For the two files. */
extern const struct sql_scope imports_parts;

#endif

/* delivery_sink: where a project's artifacts go, and how, asked from tallyman.sqlite.
 *
 * The process `tallyman deliver` owns nothing there and only looks.
 * Power failure: nothing is written. */
#include <stdio.h>

#include "files/package/delivery.h"
#include "files/package/delivery_reader.h"
#include "store/destination/settings.h"
#include "store/store.h"

static int look(struct sqlite3 *db, struct slice project, struct artifact_sink *out, struct err *e)
{
    struct sqlite3_stmt *st = NULL;
    struct err why = {0};
    int r = db_prepare(db,
                       "SELECT a.sink, a.directory, a.settings FROM projects p"
                       " JOIN artifact_projects a ON a.project = p.id WHERE p.name = ?1",
                       &st, e);

    if (r == 0) {
        db_bind_text(st, 1, project);
        r = db_step(st, "find a destination", e);
        if (r > 0) {
            r = settings_read(db_column(st, 0), db_column(st, 1), db_column(st, 2), out, &why);
            if (r < 0) {
                r = err_set(e, r == ERR_INVALID_PROJECT ? ERR_CORRUPT : r,
                            "%s: the settings of a project cannot be read: %.200s", STORE_FILE,
                            why.text);
            }
        } else if (r == 0) {
            r = ERR_NOT_FOUND;
        }
    }
    sqlite3_finalize(st);
    return r;
}

int artifact_sink_read(const char *data, struct slice project, struct artifact_sink *out,
                       struct err *e)
{
    struct sqlite3 *db = NULL;
    int r = delivery_reader_open(data, STORE_FILE, &db, e);

    memset(out, 0, sizeof *out);
    if (r == 0) {
        r = db == NULL ? ERR_NOT_FOUND : look(db, project, out, e);
    }
    sqlite3_close(db);
    return r == ERR_NOT_FOUND ? artifact_sink_missing(project, e) : r;
}

int artifact_sink_missing(struct slice project, struct err *e)
{
    return err_set(e, ERR_NOT_FOUND, "the project %.*s has no destination for artifacts",
                   (int)(project.len < UPLOAD_PROJECT_MAX ? project.len : UPLOAD_PROJECT_MAX),
                   project.ptr);
}

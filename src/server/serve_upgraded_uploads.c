/* The migration cannot do this: it sees only tallyman.sqlite, and also runs on copies of it. */
#include "server/serve_upgraded_uploads.h"

#include "base/log.h"
#include "files/adopt/canner.h"
#include "files/package/delivery_reader.h"
#include "os/file.h"
#include "store/projects/control.h"
#include "store/sql.h"
#include "json/read.h"

/* True unless the index shows that the project has none. Archived records have left the index. */
static bool may_have_files(const char *data, const struct project *p)
{
    struct sqlite3 *index = NULL;
    struct slice retention;
    struct err e = {0};
    int64_t version, found = 0;

    if (json_member(p->artifacts.settings, SLICE("metadata_retention"), &retention)) {
        return true;
    }
    bool known = delivery_reader_begin(data, &index, &version, &e) == 0 && index != NULL &&
                 sql_numbers(index, "SELECT 1 FROM artifacts WHERE project = ?1 LIMIT 1",
                             SQL_ARGS(SQL_TEXT(slice_cstr(p->name))), &found, &e) == 0;
    sqlite3_close(index);
    return !known || found != 0;
}

static int review_projects(struct store_job *job, struct store *s, struct err *e)
{
    const char *data = ((struct upgraded_uploads *)job)->data;
    bool from_canner = !os_is_missing(data, CANNER_INDEX_KEPT);
    const struct project *p;
    int r = 0;

    for (size_t i = 0; r == 0 && (p = control_project_at(store_control(s), i)) != NULL; i++) {
        if (!p->artifacts.upgrade_closed) {
            continue;
        }
        if (from_canner) {
            r = control_set_artifacts(s, p->id, SLICE("{\"require_key\":false}"), e);
        } else if (!may_have_files(data, p)) {
            r = control_set_artifacts(s, p->id, SLICE("{\"require_key\":null}"), e);
        }
    }
    return r;
}

static void reload_projects(struct store_job *job, int code, const struct err *e)
{
    struct err reload = {0};

    if (code != 0 || control_committed(((struct upgraded_uploads *)job)->store, &reload) != 0) {
        log_line(LOG_WARN, "serve", "cannot review which projects need a key for uploads: %s",
                 code != 0 ? e->text : reload.text);
    }
}

void upgraded_uploads_review(struct upgraded_uploads *review, const char *data, struct store *store)
{
    const struct project *p;

    for (size_t i = 0; (p = control_project_at(store_control(store), i)) != NULL; i++) {
        if (p->artifacts.upgrade_closed) {
            *review =
                (struct upgraded_uploads){.job = {.run = review_projects, .done = reload_projects},
                                          .data = data,
                                          .store = store};
            store_submit(store, &review->job);
            (void)store_turn(store);
            return;
        }
    }
}

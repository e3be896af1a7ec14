/* data_loss: the evidence is the order of a first start. The journal is durable before index/ and
 * the database file are created, the file before receipts/, and its schema before the engine runs
 * or a receipt or the queue mark is written. A crash during the first start is therefore not taken
 * for a loss. */
#include "backup/data_loss.h"

#include <errno.h>

#include "backup/backup.h"
#include "base/log.h"
#include "files/adopt/canner.h"
#include "history/journal/displaced.h"
#include "history/journal/layout.h"
#include "os/os.h"
#include "store/db.h"
#include "store/displaced.h"
#include "store/queue_mark.h"
#include "store/store.h"
#include "store/verify/verify_internal.h"

static bool exists(const char *data, const char *name)
{
    return backup_exists(data, name, NULL) == 1;
}

static int stop_listing(void *ctx, const char *name)
{
    (void)ctx;
    (void)name;
    return 1;
}

static bool has_entries(const char *data, const char *name)
{
    char path[BACKUP_FULL_MAX];
    return backup_join(path, data, name, NULL) == 0 && os_list(path, stop_listing, NULL) == 1;
}

int data_loss_check_database(const char *data, struct err *e)
{
    char path[BACKUP_FULL_MAX];
    struct os_stat st;
    /* The evidence is read first, so a server that starts meanwhile causes no false report. */
    bool had_schema = has_entries(data, "receipts") || exists(data, "engine/data/metadata") ||
                      queue_mark_read(data) > 0;
    bool had_file = had_schema || exists(data, "receipts") || exists(data, STORE_FILE "-wal");
    if (!had_file || backup_join(path, data, STORE_FILE, NULL) != 0) {
        return 0;
    }
    int r = os_stat(path, &st);
    if (r == -ENOENT || (r == 0 && st.size == 0 && had_schema)) {
        if (canner_refuse(data, e) != 0) {
            return ERR_UNSUPPORTED;
        }
        return err_set(e, ERR_CORRUPT,
                       STORE_FILE " is %s; it held this data directory's projects, keys and queued "
                                  "events",
                       r == 0 ? "empty" : "missing");
    }
    return 0;
}

/* The mark is read first, so a running server cannot move it past the commits that are read. */
int data_loss_check_mark(const char *data, struct err *e)
{
    char path[BACKUP_FULL_MAX];
    struct sqlite3 *db = NULL;
    struct err ignored;
    int64_t mark = queue_mark_read(data), commits = 0;
    bool is_older = mark > 0 && backup_join(path, data, STORE_FILE, &ignored) == 0 &&
                    verify_open_read_only(path, STORE_FILE, &db, &ignored) == 0 &&
                    db_number(db, QUEUE_MARK_SQL, 0, &commits, &ignored) == 0 && commits < mark;

    (void)sqlite3_close(db);
    return is_older ? err_set(e, ERR_CORRUPT, STORE_FILE ": " QUEUE_MARK_OLDER_TEXT) : 0;
}

int data_loss_check_start(const char *data, struct err *e)
{
    struct layout layout;
    struct os_stat st;
    struct err loss;
    if (canner_refuse(data, e) != 0) {
        return ERR_UNSUPPORTED;
    }
    if (exists(data, "index") && exists(data, STORE_FILE) &&
        layout_make(&layout, data, NULL) == 0 && os_stat(layout.journal, &st) == -ENOENT) {
        return err_set(e, ERR_CORRUPT,
                       "journal/ is missing; it held this data directory's history. Restore a "
                       "backup, or start a new history after: mkdir -m 700 %.150s",
                       layout.journal);
    }
    if (data_loss_check_database(data, &loss) == 0) {
        return 0;
    }
    if (exists(data, STORE_FILE)) {
        log_line(LOG_ERROR, "serve", "%s. Starting without them", loss.text);
        return 0;
    }
    return err_set(e, ERR_CORRUPT,
                   "%.100s. Restore a backup, or start without them after: install -m 600 "
                   "/dev/null %.125s/" STORE_FILE,
                   loss.text, data);
}

int data_loss_check_rescued(const char *data, struct err *e)
{
    int r = store_check_rescued(data, e);

    return r != 0 ? r : journal_check_rescued(data, e);
}

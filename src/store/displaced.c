/* The copy is read through the write connection, because only open connections still reach the
 * file. It includes the WAL's pages. */
#include "store/displaced.h"

#include <stdio.h>

#include "base/log.h"
#include "os/rescue.h"
#include "store/disk_reserve.h"
#include "store/internal.h"
#include "store/restore/copy_file.h"

static struct rescue_file database_in(const char *data)
{
    return (struct rescue_file){.data = data, .name = STORE_FILE, .has_wal = true};
}

static int write_copy(void *ctx, const char *path, int fd, struct err *e)
{
    const struct store *s = ctx;
    struct sqlite3 *into = NULL;
    int r = copy_file_open(path, &into, e);

    (void)fd;
    if (r == 0) {
        sqlite3_backup *copy = sqlite3_backup_init(into, "main", s->db, "main");
        bool done = copy != NULL && sqlite3_backup_step(copy, -1) == SQLITE_DONE;
        if (sqlite3_backup_finish(copy) != SQLITE_OK || !done) {
            r = store_err(e, into, "copy");
        }
    }
    return copy_file_close(into, r, e);
}

static void rescue(struct store *s)
{
    const struct rescue_file file = database_in(s->data);
    char cause[sizeof s->cause];
    int64_t bytes = 0;

    disk_reserve_release();
    if (db_number(s->db, "SELECT page_count * page_size FROM pragma_page_count, pragma_page_size",
                  0, &bytes, &(struct err){0}) != 0) {
        bytes = 0; /* the copy finds out for itself */
    }
    bool saved = rescue_save(&file, (uint64_t)bytes, write_copy, s, cause, sizeof cause);
    /* The rescued file now stops the start, until the operator has chosen between the two. */
    (void)!queue_mark_remove(s->data, nullptr);
    s->rescue = saved ? RESCUE_SAVED : RESCUE_FAILED;
    if (s->poisoned) {
        (void)snprintf(s->cause, sizeof s->cause, "%s", cause);
        log_line(LOG_ERROR, "store", "%s", cause);
    }
    store_poison(s, cause);
}

static bool is_displaced(const struct store *s, size_t file)
{
    return os_is_displaced(s->files[file].path, &s->files[file].id);
}

bool store_check_files(struct store *s)
{
    if (s->poisoned && !s->displaced) {
        return false; /* after a disk error, what it reads cannot be trusted */
    }
    if (sqlite3_get_autocommit(s->db) == 0) {
        return !s->displaced; /* a transaction is open, and its commit checks */
    }
    if (s->rescue == RESCUE_NONE && is_displaced(s, 0)) {
        s->displaced = true;
        rescue(s);
    } else if (!s->displaced && is_displaced(s, 1)) {
        s->displaced = true;
        store_poison(s, STORE_FILE "-wal" OS_DISPLACED_TEXT ". Restart the server");
    }
    return !s->displaced;
}

void store_check_files_at_close(struct store *s)
{
    if (s->rescue == RESCUE_FAILED) {
        rescue(s);
    } else {
        (void)store_check_files(s);
    }
}

int store_check_rescued(const char *data, struct err *e)
{
    const struct rescue_file file = database_in(data);

    return rescue_check(&file, e);
}

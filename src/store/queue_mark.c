/* The record fits in one sector and is overwritten in place, so a full disk does not stop it. */
#include "store/queue_mark.h"

#include <endian.h>

#include "os/file.h"
#include "os/os.h"
#include "store/internal.h"

struct mark_file {
    uint64_t commits;    /* little-endian */
    uint64_t complement; /* of `commits`, so that a torn or damaged record is recognized */
};

int64_t queue_mark_read(const char *data)
{
    struct mark_file record = {};
    bool is_sound = os_read_in(data, QUEUE_MARK_FILE, &record, sizeof record) == sizeof record &&
                    record.commits == ~record.complement && le64toh(record.commits) <= INT64_MAX;

    return is_sound ? (int64_t)le64toh(record.commits) : 0;
}

int queue_mark_remove(const char *data, struct err *e)
{
    return queue_mark_read(data) == 0 ? 0 : os_remove_in(data, QUEUE_MARK_FILE, e);
}

int queue_mark_open(struct store *s, struct err *e)
{
    if (s->options.log != nullptr) {
        return 0;
    }
    if (s->schema_version == 0) { /* an empty file is how an operator starts without the database */
        return queue_mark_remove(s->data, e);
    }
    s->mark.saved = queue_mark_read(s->data);
    int r = db_number(s->db, QUEUE_MARK_SQL, 0, &s->mark.commits, e);

    return r == 0 && s->mark.commits < s->mark.saved
               ? err_set(e, ERR_CORRUPT, STORE_FILE ": " QUEUE_MARK_OLDER_TEXT)
               : r;
}

int queue_mark_count(struct store *s, struct err *e)
{
    s->mark.is_due &= s->options.log == nullptr;
    if (!s->mark.is_due) {
        return 0;
    }
    db_bind_int(s->st[ST_MARKED_COMMITS], 1, s->mark.commits + 1);
    return db_run(s->st[ST_MARKED_COMMITS], "count the commit", e);
}

void queue_mark_save(struct store *s)
{
    const uint64_t commits = htole64((uint64_t)s->mark.commits);
    const struct mark_file record = {.commits = commits, .complement = ~commits};
    char path[OS_PATH_BYTES];

    if (s->poisoned || s->mark.saved == s->mark.commits ||
        path_join(path, s->data, QUEUE_MARK_FILE, nullptr) != 0) {
        return;
    }
    int fd = os_open(path, O_WRONLY | O_CREAT | O_NOFOLLOW | O_NONBLOCK, 0600);
    if (fd < 0) {
        return;
    }
    if (os_pwrite_all(fd, &record, sizeof record, 0, nullptr) == 0) {
        s->mark.saved = s->mark.commits;
    }
    (void)os_close(fd);
}

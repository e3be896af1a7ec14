/* The record fits in one sector and is overwritten in place, so a full disk does not stop signing.
 * The epoch is renewed before the record is lowered; a crash in between only renews it again. */
#include "history/journal/mark.h"

#include <endian.h>
#include <errno.h>
#include <inttypes.h>
#include <stddef.h>

#include "base/problem.h"
#include "base/thread.h"
#include "history/journal/read.h"
#include "os/file.h"
#include "os/os.h"

static const struct problem_kind rolled_back = {
    .code = "history_rolled_back",
    .title = "The history is not the one that this server had before",
    .remedy = "Checkpoints now have a new origin. Unless the loss is intended, put the right "
              "`journal/` back. Otherwise reset its consumers and repeat later erasures of "
              "payloads. A restart clears this entry."};

static void compute_checksum(const struct mark_record *record, uint8_t out[SHA256_LEN])
{
    sha256_once(slice_of(record, offsetof(struct mark_record, checksum)), out);
}

int mark_load(struct mark *m, struct err *e)
{
    char path[OS_PATH_BYTES];
    uint8_t expected[SHA256_LEN];
    int r = path_join(path, m->data, MARK_FILE, e);

    if (r != 0) {
        return r;
    }
    m->saved = (struct mark_record){0};
    int fd = os_open(path, O_RDONLY | O_NONBLOCK, 0);
    m->stored = fd >= 0;
    if (fd < 0) {
        return fd == -ENOENT ? 0 : err_os(e, fd, "open", MARK_FILE);
    }
    int64_t size = os_pread_full(fd, &m->saved, sizeof m->saved, 0);
    (void)os_close(fd);
    if (size < 0) {
        return err_os(e, (int)size, "read", MARK_FILE);
    }
    compute_checksum(&m->saved, expected);
    m->saved.events = le64toh(m->saved.events);
    return memcmp(expected, m->saved.checksum, SHA256_LEN) == 0
               ? 0
               : err_set(e, ERR_CORRUPT, MARK_FILE " is damaged, so a loss cannot be ruled out");
}

static int overwrite(const char *data, struct slice bytes, struct err *e)
{
    char path[OS_PATH_BYTES];
    int fd = path_join(path, data, MARK_FILE, e) == 0 ? os_open(path, O_WRONLY, 0) : -ENOENT;

    if (fd < 0) {
        return os_replace_in(data, MARK_FILE, bytes, e);
    }
    int r = os_pwrite_all(fd, bytes.ptr, bytes.len, 0, NULL);
    r = r != 0 ? r : os_fdatasync(fd);
    (void)os_close(fd);
    return r < 0 ? err_os(e, r, "write", MARK_FILE) : 0;
}

static int save(struct mark *m, struct err *e)
{
    struct mark_record record = m->saved;

    record.events = htole64(record.events);
    compute_checksum(&record, record.checksum);
    int r = overwrite(m->data, slice_of(&record, sizeof record), e);
    m->stored = r == 0;
    return r;
}

/* 1 if the journal has the marked event at the marked count, 0 if not, or an error. */
static int is_extended(const struct mark *m, const struct journal_frontier *f, struct err *e)
{
    const struct mark_record *saved = &m->saved;
    uint64_t position;

    if (saved->events == 0) {
        return 1;
    }
    if (f->events <= saved->events || uuid_cmp(&f->last_id, &saved->last_id) <= 0) {
        return memcmp(f->head, saved->head, SHA256_LEN) == 0;
    }
    int r = journal_event_position(m->journal, &saved->last_id, &position, e);
    if (r != 0) {
        return r == ERR_CORRUPT ? 1 : r; /* damage has its own problem, and can be repaired */
    }
    return position == saved->events;
}

static int start_epoch(struct mark *m, const char *cause, struct err *e)
{
    int r = epoch_renew(m->data, e);

    if (r == 0) {
        problem_raise(&rolled_back, "", "%s", cause);
        m->saved = (struct mark_record){0};
        m->stored = false;
        m->checked = true;
    }
    return r;
}

/* A damaged journal ends early and accepts no appends, so the check waits for its repair. */
static int check(struct mark *m, struct err *e)
{
    struct journal_status status;
    struct err cause;
    int r = mark_load(m, e);

    if (r != 0) {
        cause = *e;
        return r == ERR_CORRUPT ? start_epoch(m, cause.text, e) : r;
    }
    journal_get_status(m->journal, &status);
    if (status.poisoned && status.frontier.events < m->saved.events) {
        return 0;
    }
    r = is_extended(m, &status.frontier, e);
    if (r != 0) {
        m->checked = r == 1;
        return r == 1 ? 0 : r;
    }
    (void)err_set(&cause, ERR_CORRUPT,
                  "the journal has %" PRIu64 " events and does not continue the %" PRIu64
                  " that it had",
                  status.frontier.events, m->saved.events);
    return start_epoch(m, cause.text, e);
}

static int advance(struct mark *m, const struct journal_frontier *f, char epoch[EPOCH_LEN + 1],
                   struct err *e)
{
    int r = m->checked ? 0 : check(m, e);

    /* Without the file, the origin would be the one from before the first restore. */
    if (r == 0 && m->saved.has_epoch && os_is_missing(m->data, EPOCH_FILE)) {
        r = epoch_renew(m->data, e);
    }
    r = r != 0 ? r : epoch_read(m->data, epoch, e);
    if (r != 0 || !m->checked) {
        return r;
    }
    if (f->events > m->saved.events) {
        m->saved.events = f->events;
        m->saved.last_id = f->last_id;
        memcpy(m->saved.head, f->head, SHA256_LEN);
        m->stored = false;
    }
    if (epoch[0] != '\0' && !m->saved.has_epoch) {
        m->saved.has_epoch = 1;
        m->stored = false;
    }
    return m->stored ? 0 : save(m, e);
}

int mark_advance(struct mark *m, const struct journal_frontier *f, char epoch[EPOCH_LEN + 1],
                 struct err *e)
{
    mutex_lock(&m->lock);
    int r = advance(m, f, epoch, e);
    mutex_unlock(&m->lock);
    return r;
}

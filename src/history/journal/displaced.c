/* The copy has the committed bytes and no padding, like a tail that was closed cleanly. */
#include "history/journal/displaced.h"

#include <errno.h>
#include <sys/param.h>

#include "base/log.h"
#include "history/journal/internal.h"
#include "os/os.h"
#include "os/rescue.h"

#define PIECE_BYTES (64u << 10)

static struct rescue_file tail_in(const struct layout *l)
{
    return (struct rescue_file){.data = l->root, .name = layout_relative(l, l->tail)};
}

static int write_copy(void *ctx, const char *path, int fd, struct err *e)
{
    const struct generation *tail = ctx;
    char piece[PIECE_BYTES];

    (void)path;
    for (uint64_t at = 0; at < tail->bytes; at += sizeof piece) {
        size_t n = (size_t)MIN(sizeof piece, tail->bytes - at);
        int64_t got = os_pread_full(tail->fd, piece, n, at);
        if (got != (int64_t)n) {
            return err_os(e, got < 0 ? (int)got : -EIO, "read", "the tail");
        }
        int r = os_pwrite_all(fd, piece, n, at, NULL);
        if (r < 0) {
            return err_os(e, r, "write", "the copy");
        }
    }
    return 0;
}

static void rescue(struct journal *j)
{
    const struct rescue_file file = tail_in(&j->layout);
    struct generation *tail = journal_tail(j);
    char cause[sizeof j->cause];

    j->displaced = true;
    j->tail_unsaved = !rescue_save(&file, tail->bytes, write_copy, tail, cause, sizeof cause);
    if (j->poisoned) {
        log_line(LOG_ERROR, "journal", "%s", cause);
    }
    journal_poison(j, cause);
}

int journal_check_tail(struct journal *j, struct err *e)
{
    if (!os_is_displaced(j->layout.tail, &j->tail_id)) {
        return 0;
    }
    if (!j->poisoned) {
        rescue(j);
    }
    return err_set(e, ERR_WRITER_POISONED, "%s", j->cause);
}

void journal_check_tail_at_close(struct journal *j)
{
    bool unnoticed =
        !j->poisoned && !atomic_load(&j->indexing) && os_is_displaced(j->layout.tail, &j->tail_id);

    if (j->tail_unsaved || unnoticed) {
        rescue(j);
    }
}

int journal_check_rescued(const char *data, struct err *e)
{
    struct layout l;

    if (layout_make(&l, data, &(struct err){0}) != 0) {
        return 0; /* opening the journal reports it */
    }
    const struct rescue_file file = tail_in(&l);
    return rescue_check(&file, e);
}

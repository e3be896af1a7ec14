/* backup_extend: finds the position of a copy by verifying only the history that was appended
 * since the previous backup.
 *
 * Sealing and erasure keep every event at its offset in the uncompressed history. So the previous
 * backup's last event must end exactly where that backup's history ended; a generation that was
 * lost or cut since would move it. */
#include <stdlib.h>

#include "backup/backup.h"
#include "history/journal/manifest.h"
#include "history/journal/scan.h"
#include "os/os.h"

struct extension {
    struct backup_about *about; /* starts at the previous position */
    uint64_t known_bytes;       /* of the previous backup's history */
    uint64_t bytes;             /* of the files visited so far */
    uint64_t events;            /* that a search has passed */
};

typedef int visit_fn(struct extension *x, const char *path, uint64_t bytes, struct err *e);

static int visit_generations(const struct layout *l, const struct layout_generation *all,
                             uint32_t count, visit_fn *visit, struct extension *x, struct err *e)
{
    char path[LAYOUT_PATH_MAX];
    int r = 0;

    for (uint32_t i = 0; i < count && r == 0; i++) {
        layout_generation_path(l, &all[i], path);
        r = visit(x, path, all[i].bytes, e);
    }
    return r;
}

/* In a copy, all segments precede all plain generations, and the tail has no padding. */
static int visit_history(const char *tree, visit_fn *visit, struct extension *x, struct err *e)
{
    struct layout l;
    struct manifest m;
    struct layout_generation *pending = NULL;
    struct os_stat tail;
    uint32_t count = 0;
    int r = layout_make(&l, tree, e);

    r = r != 0 ? r : manifest_read(&l, &m, e);
    if (r != 0) {
        return r;
    }
    r = visit_generations(&l, m.segments, m.count, visit, x, e);
    r = r != 0 ? r : layout_list_pending(&l, &pending, &count, e);
    r = r != 0 ? r : visit_generations(&l, pending, count, visit, x, e);
    manifest_free(&m);
    free(pending);
    if (r != 0) {
        return r;
    }
    r = os_stat(l.tail, &tail);
    return r < 0 ? err_os(e, r, "stat", l.tail) : visit(x, l.tail, tail.size, e);
}

static int measure(struct extension *x, const char *path, uint64_t bytes, struct err *e)
{
    (void)path;
    (void)e;
    x->known_bytes += bytes;
    return 0;
}

/* Moves to `end`, where the previous backup's last event must end. */
static int skip_known(struct scan *s, uint64_t end, const struct uuid *last_id, struct err *e)
{
    struct scan_batch batch = {0};
    int r = 1;

    s->framing_only = true;
    while (r == 1 && s->offset < end) {
        r = scan_next(s, &batch, NULL, NULL, e);
    }
    s->framing_only = false;
    if (r < 0) {
        return r;
    }
    return s->offset == end && uuid_cmp(&batch.last_id, last_id) == 0
               ? 0
               : err_set(e, ERR_CORRUPT, "the history does not continue the previous backup");
}

static int verify_new(struct scan *s, struct backup_about *about, struct err *e)
{
    struct scan_batch batch;
    int r;

    memcpy(s->head, about->head, SHA256_LEN);
    while ((r = scan_next(s, &batch, NULL, NULL, e)) == 1) {
        about->events += batch.events;
        about->last_id = batch.last_id;
        about->empty = false;
    }
    memcpy(about->head, s->head, SHA256_LEN);
    return r == 0 && s->offset != s->limit ? err_set(e, ERR_CORRUPT, "a generation is incomplete")
                                           : r;
}

static int extend(struct extension *x, const char *path, uint64_t bytes, struct err *e)
{
    uint64_t known = x->known_bytes > x->bytes ? x->known_bytes - x->bytes : 0;
    struct backup_about *about = x->about;
    struct bytes_file *file;
    struct scan s;

    x->bytes += bytes;
    if (known > bytes || bytes == 0) {
        return 0;
    }
    int r = bytes_file_open(path, 0, &file, e);
    if (r != 0) {
        return r;
    }
    scan_start_file(&s, file, bytes, known > 0 || about->empty ? NULL : &about->last_id,
                    about->head);
    r = known > 0 ? skip_known(&s, known, &about->last_id, e) : 0;
    r = r != 0 ? r : verify_new(&s, about, e);
    scan_stop(&s);
    bytes_file_close(file);
    return r;
}

bool backup_extend_position(struct backup *b)
{
    struct extension x = {.about = &b->about};
    struct err ignored;

    b->about.empty = b->last.empty;
    b->about.last_id = b->last.last_id;
    b->about.events = b->last.events;
    memcpy(b->about.head, b->last.head, SHA256_LEN);
    return b->last.number != 0 && visit_history(b->old_tree, measure, &x, &ignored) == 0 &&
           visit_history(b->tree, extend, &x, &ignored) == 0 && x.bytes >= x.known_bytes;
}

/* Reads on until x->about's last event is due, which must then have its ID. */
static int search(struct extension *x, const char *path, uint64_t bytes, struct err *e)
{
    struct scan_batch batch = {};
    struct bytes_file *file;
    struct scan s;

    if (x->events >= x->about->events || bytes == 0) {
        return 0;
    }
    int r = bytes_file_open(path, 0, &file, e);
    if (r != 0) {
        return r;
    }
    scan_start_file(&s, file, bytes, nullptr, x->about->head);
    s.framing_only = true;
    while (x->events < x->about->events && (r = scan_next(&s, &batch, nullptr, nullptr, e)) == 1) {
        x->events += batch.events;
    }
    scan_stop(&s);
    bytes_file_close(file);
    if (r != 1) {
        return r;
    }
    return uuid_cmp(&batch.last_id, &x->about->last_id) == 0 ? 0 : ERR_CORRUPT;
}

bool backup_history_reaches_last(const struct backup *b)
{
    struct backup_about last = b->last;
    struct extension x = {.about = &last};

    return visit_history(b->data, search, &x, &(struct err){}) == 0 && x.events == last.events;
}

bool backup_history_is_shorter(const char *data, const char *tree)
{
    struct extension copy = {0}, live = {0};
    struct err ignored;

    if (visit_history(tree, measure, &copy, &ignored) != 0) {
        return false;
    }
    (void)visit_history(data, measure, &live, &ignored); /* what is unreadable counts as lost */
    return live.known_bytes < copy.known_bytes;
}

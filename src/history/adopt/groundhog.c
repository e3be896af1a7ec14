/* The journal is built in DATA/adopting, which is a data directory of its own, and sealed one
 * generation at a time. Renaming it to DATA/journal is the commit, since a journal with events
 * takes precedence over log/. Until then the server refuses the directory, and another run starts
 * over. Groundhog's files are only read. */
#include "history/adopt/groundhog.h"

#include <stdlib.h>

#include "base/log.h"
#include "history/adopt/groundhog_segment.h"
#include "history/journal/inventory.h"
#include "history/journal/seal/seal.h"
#include "history/journal/seal/seal_file.h"
#include "os/file.h"
#include "os/os.h"
#include "os/tree.h"

#define STAGING          "adopting"
#define PIECE_BYTES      65536
#define RECORD_BYTES_MAX (1u << 30) /* a record lists every batch of its segment */

struct adoption {
    struct layout from, to;
    groundhog_read_fn *read;
    void *ctx;
    struct groundhog_segment segment;
    struct buf known;      /* struct layout_generation: of segments, then of pending files */
    struct buf generation; /* verified lines that are not written yet */
    struct uuid first_id;  /* of those */
    struct journal_frontier *frontier;
    struct err row_error;
};

int adopt_open_and_seal(const char *data, struct journal_frontier *out, struct err *e)
{
    const struct journal_options options = {.generation_bytes = 65536}; /* nothing is appended */
    struct journal_status status;
    struct journal *j = NULL;

    int r = journal_open(data, &options, &j, e);
    if (r != 0) {
        return r;
    }
    journal_get_status(j, &status);
    *out = status.frontier;
    r = status.poisoned ? err_set(e, ERR_CORRUPT, "%s", status.cause)
                        : journal_seal(j, 0, NULL, NULL, e);
    int closed = journal_close(j, r == 0 ? e : NULL);
    return r != 0 ? r : closed;
}

static int write_generation(struct adoption *a, struct err *e)
{
    char path[LAYOUT_PATH_MAX];

    if (a->generation.failed) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for a generation");
    }
    if (a->generation.len == 0) {
        return 0;
    }
    layout_pending_path(&a->to, &a->first_id, &a->segment.last_id, path);
    int r = os_replace_in(a->to.pending, strrchr(path, '/') + 1, buf_slice(&a->generation), e);
    buf_clear(&a->generation);
    return r != 0 ? r : adopt_open_and_seal(a->to.root, a->frontier, e);
}

static bool take_rows(void *ctx, struct slice rows)
{
    struct adoption *a = ctx;
    int r = 0;

    while (r >= 0 && rows.len > 0) {
        const char *lf = memchr(rows.ptr, '\n', rows.len);
        size_t len = lf != NULL ? (size_t)(lf - rows.ptr) + 1 : rows.len;

        r = groundhog_segment_row(&a->segment, slice_of(rows.ptr, len), &a->row_error);
        rows = slice_from(rows, len);
        if (r == 1) {
            a->first_id = a->generation.len == 0 ? a->segment.first_id : a->first_id;
            buf_put_slice(&a->generation, buf_slice(&a->segment.lines));
            r = a->generation.len < JOURNAL_GENERATION_BYTES ? 0
                                                             : write_generation(a, &a->row_error);
        }
    }
    return r >= 0;
}

static int convert_segment(struct adoption *a, struct err *e)
{
    char path[OS_PATH_BYTES];

    buf_put(&a->known, &a->segment.listed, sizeof a->segment.listed);
    int r = path_join(path, a->from.journal, a->segment.path, e);
    r = r != 0 ? r : seal_file_check(path, a->segment.listed.sha256, e);
    if (r != 0) {
        return r;
    }
    int fd = os_open(path, O_RDONLY, 0);
    if (fd < 0) {
        return err_os(e, fd, "open", "it");
    }
    r = a->read(a->ctx, fd, GROUNDHOG_COLUMNS, take_rows, a, e);
    (void)os_close(fd); /* read only */
    if (a->row_error.code != 0) {
        *e = a->row_error;
        return e->code;
    }
    return r != 0 ? r : groundhog_segment_end(&a->segment, e);
}

/* Reads the record at *at. Returns 1, or 0 at the end: a record without a line feed was never
 * committed. */
static int read_record(int fd, uint64_t *at, struct buf *record, struct err *e)
{
    char piece[PIECE_BYTES];
    const char *lf = NULL;

    buf_clear(record);
    while (lf == NULL && !record->failed) {
        int64_t got = os_pread_full(fd, piece, sizeof piece, *at + record->len);
        if (got <= 0) {
            return got < 0 ? err_os(e, (int)got, "read", "manifest.jsonl") : 0;
        }
        lf = memchr(piece, '\n', (size_t)got);
        buf_put(record, piece, lf != NULL ? (size_t)(lf - piece) : (size_t)got);
    }
    *at += record->len + 1;
    return record->failed ? err_set(e, ERR_NO_MEMORY, "a record of manifest.jsonl is too long") : 1;
}

static int convert_segments(struct adoption *a, struct err *e)
{
    struct buf record = {.limit = RECORD_BYTES_MAX};
    struct err why = {0};
    uint64_t at = 0;
    int fd = os_open(a->from.manifest, O_RDONLY, 0);
    int r = fd < 0 ? err_os(e, fd, "open", a->from.manifest) : read_record(fd, &at, &record, e);

    for (unsigned line = 2; r == 1 && (r = read_record(fd, &at, &record, e)) == 1; line++) {
        if (groundhog_segment_begin(&a->segment, buf_slice(&record), &why) != 0) {
            r = err_set(e, why.code, "log/manifest.jsonl, line %u: %.200s", line, why.text);
        } else if (convert_segment(a, &why) != 0) {
            r = err_set(e, why.code, "log/%.45s...: %.240s", a->segment.path, why.text);
        }
    }
    if (fd >= 0) {
        (void)os_close(fd); /* read only */
    }
    buf_free(&record);
    return r != 0 ? r : write_generation(a, e);
}

static int copy_file(const char *source, const char *target, struct err *e)
{
    char piece[PIECE_BYTES];
    int from = os_open(source, O_RDONLY, 0);

    if (from < 0) {
        return err_os(e, from, "open", source);
    }
    int to = os_open(target, O_WRONLY | O_CREAT | O_TRUNC, 0600);
    int64_t got = PIECE_BYTES;
    int r = to < 0 ? to : 0;
    for (uint64_t at = 0; r == 0 && got == PIECE_BYTES; at += PIECE_BYTES) {
        got = os_pread_full(from, piece, sizeof piece, at);
        r = got < 0 ? (int)got : os_pwrite_all(to, piece, (size_t)got, at, NULL);
    }
    r = r != 0 ? r : os_fsync(to);
    (void)os_close(from); /* read only */
    if (to >= 0) {
        (void)os_close(to); /* synced, or never used */
    }
    return r != 0 ? err_os(e, r, "copy", source) : 0;
}

/* A pending file that a segment covers is a leftover of sealing. */
static int copy_unsealed(struct adoption *a, struct err *e)
{
    char source[LAYOUT_PATH_MAX], target[LAYOUT_PATH_MAX];
    struct layout_generation *pending = NULL;
    uint32_t count = 0;

    int r = layout_list_pending(&a->from, &pending, &count, e);
    for (uint32_t i = 0; r == 0 && i < count; i++) {
        buf_put(&a->known, &pending[i], sizeof *pending);
        if (uuid_cmp(&pending[i].last_id, &a->segment.last_id) > 0) {
            layout_generation_path(&a->from, &pending[i], source);
            layout_generation_path(&a->to, &pending[i], target);
            r = copy_file(source, target, e);
        }
    }
    free(pending);
    const struct inventory known = {.closed = (void *)a->known.ptr,
                                    .count = (uint32_t)(a->known.len / sizeof *pending)};
    r = r != 0 ? r : inventory_check_segments(&a->from, &known, e);
    return r != 0 ? r : copy_file(a->from.tail, a->to.tail, e);
}

/* Renames dir/name to DATA/new_name, and syncs DATA. */
static int move(const struct adoption *a, const char *dir, const char *name, const char *new_name,
                struct err *e)
{
    char from[OS_PATH_BYTES], to[OS_PATH_BYTES];

    if (path_join(from, dir, name, e) != 0 || path_join(to, a->from.root, new_name, e) != 0) {
        return e->code;
    }
    int r = os_rename(from, to);
    r = r != 0 ? r : os_sync_dir(a->from.root);
    return r != 0 ? err_os(e, r, "rename", from) : 0;
}

static int build(struct adoption *a, struct err *e)
{
    const char *data = a->from.root;

    int r = os_remove_tree(data, STAGING, e);
    r = r != 0 ? r : adopt_open_and_seal(a->to.root, a->frontier, e);
    r = r != 0 ? r : convert_segments(a, e);
    r = r != 0 ? r : copy_unsealed(a, e);
    r = r != 0 ? r : adopt_open_and_seal(a->to.root, a->frontier, e);
    if (r != 0) {
        struct err left;
        if (os_remove_tree(data, STAGING, &left) != 0) {
            log_line(LOG_WARN, "adopt", "%s", left.text);
        }
        return r;
    }
    r = os_remove_tree(data, "index", e);
    r = r != 0 ? r : move(a, a->to.root, "index", "index", e);
    r = r != 0 ? r : os_remove_tree(data, "journal", e); /* it has no events, as log/ is in use */
    return r != 0 ? r : move(a, a->to.root, "journal", "journal", e);
}

static int adopt_locked(struct adoption *a, struct err *e)
{
    const char *data = a->from.root;
    struct inventory inventory;
    int r = 0;

    if (!os_is_missing(data, GROUNDHOG_KEPT)) {
        return err_set(e, ERR_REFUSED, GROUNDHOG_KEPT " exists already; move it away");
    }
    if (a->from.groundhog == LAYOUT_LOG_USED) {
        r = inventory_take_alone(&a->from, &inventory, e);
        if (r == 0) {
            inventory_free(&inventory);
        }
        if (r != ERR_UNSUPPORTED || e->offset == 0) { /* at 0, the format itself is unknown */
            return r;
        }
        r = build(a, e);
    } else if (path_is_missing(a->to.root) || !path_is_missing(a->to.journal)) {
        r = err_set(e, ERR_REFUSED, "journal/ already has events; move it or log/ away");
    } /* else an earlier run was interrupted after its commit */
    r = r != 0 ? r : move(a, data, "log", GROUNDHOG_KEPT, e);
    r = r != 0 ? r : os_remove_tree(data, STAGING, e);
    return r != 0 ? r : 1;
}

int groundhog_adopt(const char *data, groundhog_read_fn *read, void *ctx,
                    struct journal_frontier *out, struct err *e)
{
    struct adoption a = {.read = read, .ctx = ctx, .frontier = out};
    char staging[OS_PATH_BYTES];

    *out = (struct journal_frontier){0};
    int r = layout_make(&a.from, data, e);
    r = r != 0 ? r : path_join(staging, data, STAGING, e);
    r = r != 0 ? r : layout_make(&a.to, staging, e);
    r = r != 0 ? r : adopt_locked(&a, e);
    groundhog_segment_free(&a.segment);
    buf_free(&a.generation);
    buf_free(&a.known);
    return r;
}

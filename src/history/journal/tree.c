/* Builds the tree: loads what is intact in index/tree, and extends it from the journal. */
#include <errno.h>
#include <stdlib.h>

#include "base/log.h"
#include "base/problem.h"
#include "base/thread.h"
#include "history/journal/internal.h"
#include "history/journal/tree_internal.h"
#include "os/os.h"

#define NICE            10
#define WAIT_BLOCKS_MAX 8192 /* more cannot be hashed in a second, so waiting only holds a worker */

static const struct problem_kind tree_stalled = {
    .code = "history_tree_stalled",
    .title = "Proofs are unavailable for new events",
    .remedy = "Free disk space, or run `tallyman verify` to locate damage. The server retries."};

static const struct tree_record no_record;

/* ---- hashes in memory ---- */

struct merkle_hash tree_node(const struct tree *t, unsigned height, uint64_t index)
{
    uint64_t last = ((index + 1) << height) - 1;
    uint64_t position = 2 * last - (uint64_t)__builtin_popcountll(last) + height;
    struct merkle_hash hash;

    ensure(position < t->nodes.len / sizeof hash);
    memcpy(&hash, t->nodes.ptr + position * sizeof hash, sizeof hash);
    return hash;
}

struct tree_record tree_before_page(const struct tree *t, uint64_t page)
{
    struct tree_record record = no_record;

    ensure(page <= t->page_ends.len / sizeof record);
    if (page > 0) {
        memcpy(&record, t->page_ends.ptr + (page - 1) * sizeof record, sizeof record);
    }
    return record;
}

struct merkle_hash tree_fold_records(const struct tree_record *records, unsigned height)
{
    struct merkle_hash hashes[TREE_PAGE];

    for (unsigned i = 0; i < 1u << height; i++) {
        hashes[i] = records[i].hash;
    }
    return merkle_fold(hashes, height);
}

static struct tree_record last_record(const struct tree *t)
{
    return t->blocks > 0 ? t->page[(t->blocks - 1) % TREE_PAGE] : no_record;
}

static bool complete_page(struct tree *t)
{
    if (!buf_reserve(&t->page_ends, sizeof *t->page) ||
        !buf_reserve(&t->nodes, MERKLE_PATH_MAX * sizeof(struct merkle_hash))) {
        t->page_ends.failed = t->nodes.failed = false;
        return false;
    }
    struct merkle_hash hash = tree_fold_records(t->page, TREE_BLOCK_LEVEL);
    buf_put(&t->page_ends, &t->page[TREE_PAGE - 1], sizeof *t->page);
    buf_put(&t->nodes, &hash, sizeof hash);
    for (uint64_t index = t->blocks / TREE_PAGE, height = 0; index % 2 == 1; index /= 2) {
        hash = merkle_parent(tree_node(t, (unsigned)height++, index - 1), hash);
        buf_put(&t->nodes, &hash, sizeof hash);
    }
    return true;
}

static int add_record(struct tree *t, const struct tree_record *record, struct err *e)
{
    mutex_lock(&t->lock);
    t->page[t->blocks % TREE_PAGE] = *record;
    bool added = (t->blocks + 1) % TREE_PAGE != 0 || complete_page(t);
    t->blocks += added ? 1 : 0;
    cond_broadcast(&t->progress);
    mutex_unlock(&t->lock);
    return added ? 0 : err_set(e, ERR_NO_MEMORY, "out of memory for the Merkle tree");
}

/* ---- the journal ---- */

static int open_after(struct tree *t, const struct tree_record *record, struct journal_reader **out,
                      struct err *e)
{
    const struct uuid *after = tree_record_equal(record, &no_record) ? NULL : &record->last_id;

    return journal_reader_open(t->journal, after, NULL, NULL, NULL, out, e);
}

static int fill_block(struct journal_reader *reader, unsigned count, struct tree_block *out,
                      struct err *e)
{
    struct line l;

    for (out->count = 0; out->count < count; tree_block_add(out, &l)) {
        int r = journal_reader_next(reader, &l, 0, e);
        if (r != 1) {
            return r < 0 ? r : err_set(e, ERR_NOT_FOUND, "the history ends within a block");
        }
    }
    return 0;
}

int tree_read_block(struct tree *t, const struct tree_record *previous, unsigned count,
                    struct tree_block *out, struct err *e)
{
    struct journal_reader *reader;
    int r = open_after(t, previous, &reader, e);

    if (r == 0) {
        r = fill_block(reader, count, out, e);
        journal_reader_close(reader);
    }
    return r;
}

/* ---- the file ---- */

/* Appends at most `limit` records, up to the first one that is damaged. */
static int read_records(int fd, uint64_t limit, struct buf *out, struct err *e)
{
    struct tree_record page[TREE_PAGE];
    struct tree_record previous = no_record;

    for (uint64_t n = 0; n < limit && n % TREE_PAGE == 0;) {
        int64_t got = os_pread_full(fd, page, sizeof page, n * sizeof *page);
        size_t count = got > 0 ? (size_t)got / sizeof *page : 0;
        size_t i = 0;
        while (i < count && n + i < limit && tree_record_follows(&page[i], &previous)) {
            previous = page[i++];
        }
        buf_put(out, page, i * sizeof *page);
        if (i == 0) {
            break;
        }
        n += i;
    }
    return out->failed ? err_set(e, ERR_NO_MEMORY, "out of memory for the Merkle tree") : 0;
}

/* Sets *count to 0 unless the journal gives the same last record. */
static int check_last(struct tree *t, const struct tree_record *records, uint64_t *count,
                      struct err *e)
{
    const struct tree_record *previous = *count > 1 ? &records[*count - 2] : &no_record;
    struct tree_block block;
    int r = tree_read_block(t, previous, TREE_BLOCK, &block, e);
    struct tree_record expected = r == 0 ? tree_record_of(&block, previous) : no_record;

    if (r != 0 && r != ERR_NOT_FOUND) {
        return r;
    }
    if (!tree_record_equal(&expected, &records[*count - 1])) {
        log_line(LOG_WARN, "journal", "index/tree belongs to another history; rebuilding it");
        *count = 0;
    }
    return 0;
}

/* Proofs see none of the file's records until the last one has been checked. */
static int load(struct tree *t, uint64_t limit, struct err *e)
{
    struct buf bytes = {0};
    int fd = os_open(t->path, O_RDWR | O_NONBLOCK, 0);

    t->written = 0;
    if (fd < 0) {
        return fd == -ENOENT ? 0 : err_os(e, fd, "open", "index/" TREE_FILE);
    }
    int r = read_records(fd, limit, &bytes, e);
    const struct tree_record *records = (const void *)bytes.ptr;
    uint64_t count = bytes.len / sizeof *records;
    if (r == 0 && count > 0) {
        r = check_last(t, records, &count, e);
    }
    if (r == 0) {
        int cut = os_ftruncate(fd, count * sizeof *records);
        r = cut < 0 ? err_os(e, cut, "truncate", "index/" TREE_FILE) : 0;
    }
    while (r == 0 && t->written < count) {
        r = add_record(t, &records[t->written++], e);
    }
    (void)os_close(fd);
    buf_free(&bytes);
    return r;
}

/* Writes the records that are only in memory. They all belong to the last page. */
static int save(struct tree *t, struct err *e)
{
    if (t->written == t->blocks) {
        return 0;
    }
    int fd = os_open(t->path, O_WRONLY | O_CREAT | O_NONBLOCK, 0600);
    int r = fd < 0 ? fd
                   : os_pwrite_all(fd, &t->page[t->written % TREE_PAGE],
                                   (t->blocks - t->written) * sizeof *t->page,
                                   t->written * sizeof *t->page, NULL);
    if (fd >= 0) {
        (void)os_close(fd);
    }
    if (r < 0) {
        return err_os(e, r, "write", "index/" TREE_FILE);
    }
    t->written = t->blocks;
    return 0;
}

/* ---- building ---- */

static int extend(struct tree *t, uint64_t blocks, struct err *e)
{
    struct tree_record record = last_record(t);
    struct journal_reader *reader;
    struct tree_block block;
    int r = open_after(t, &record, &reader, e);

    if (r != 0) {
        return r;
    }
    while (r == 0 && t->blocks < blocks && !atomic_load(&t->stop)) {
        r = t->blocks % TREE_PAGE == 0 ? save(t, e) : 0; /* before the page is reused */
        r = r != 0 ? r : fill_block(reader, TREE_BLOCK, &block, e);
        if (r == 0) {
            record = tree_record_of(&block, &record);
            r = add_record(t, &record, e);
        }
    }
    journal_reader_close(reader);
    return r;
}

static void build(struct tree *t)
{
    struct journal_frontier f;
    struct err e = {0};

    journal_get_frontier(t->journal, &f);
    if (!f.complete) {
        return;
    }
    mutex_lock(&t->lock);
    if (t->stale || !t->loaded) {
        t->blocks = 0;
        t->stale = t->loaded = false;
        buf_clear(&t->nodes);
        buf_clear(&t->page_ends);
    }
    mutex_unlock(&t->lock);
    uint64_t blocks = f.events / TREE_BLOCK;
    int r = t->loaded ? 0 : load(t, blocks, &e);
    t->loaded = r == 0;
    r = r != 0 || t->blocks >= blocks ? r : extend(t, blocks, &e);
    r = r != 0 ? r : save(t, &e);
    if (r != 0) {
        problem_raise(&tree_stalled, "", "%s", e.text);
    } else {
        problem_clear(&tree_stalled, "");
    }
    mutex_lock(&t->lock);
    t->error = e;
    t->error.code = r == ERR_NOT_FOUND ? ERR_CORRUPT : r;
    cond_broadcast(&t->progress);
    mutex_unlock(&t->lock);
}

static void *run(void *ctx)
{
    struct tree *t = ctx;

    (void)os_set_nice(NICE);
    while (!atomic_load(&t->stop)) {
        build(t);
        uint64_t deadline = os_clock_mono_ns() + NS_PER_S;
        mutex_lock(&t->lock);
        while (!t->wanted && cond_wait_until(&t->wake, &t->lock, deadline)) {
        }
        t->wanted = false;
        mutex_unlock(&t->lock);
    }
    return NULL;
}

/* Under the lock. If the thread cannot start, the next request tries again. */
static void start(struct tree *t)
{
    if (t->threads && !t->running) {
        t->running = thread_start(&t->thread, "tree", run, t) == 0;
    }
}

static void wake(struct tree *t)
{
    t->wanted = true;
    cond_signal(&t->wake);
}

int tree_mark_stale(struct tree *t, struct err *e)
{
    mutex_lock(&t->lock);
    t->stale = true;
    wake(t);
    mutex_unlock(&t->lock);
    return err_set(e, ERR_NOT_READY, "the Merkle tree is being rebuilt");
}

int tree_wait(struct tree *t, uint64_t blocks, struct err *e)
{
    uint64_t deadline = os_clock_mono_ns() + NS_PER_S;
    int r = 0;

    if (!t->threads) {
        build(t);
    }
    mutex_lock(&t->lock);
    start(t);
    bool waits = t->running && t->error.code == 0;
    if (t->stale || t->blocks < blocks) {
        wake(t);
    }
    while (waits && (t->stale || t->blocks < blocks) && blocks <= t->blocks + WAIT_BLOCKS_MAX) {
        waits = cond_wait_until(&t->progress, &t->lock, deadline) && t->error.code == 0;
    }
    if (t->stale || t->blocks < blocks) {
        r = t->error.code != 0
                ? err_set(e, t->error.code, "%s", t->error.text)
                : err_set(e, ERR_NOT_READY, "the Merkle tree is being built; it covers %llu events",
                          (unsigned long long)t->blocks * TREE_BLOCK);
    }
    mutex_unlock(&t->lock);
    return r;
}

struct tree *tree_new(struct journal *j)
{
    struct tree *t = calloc(1, sizeof *t);

    if (t == NULL || path_join(t->path, j->layout.index, TREE_FILE, NULL) != 0) {
        free(t);
        return NULL;
    }
    t->journal = j;
    t->threads = j->options.threads;
    mutex_init(&t->lock);
    cond_init(&t->wake);
    cond_init(&t->progress);
    if (t->threads && os_stat(t->path, &(struct os_stat){0}) == 0) {
        mutex_lock(&t->lock);
        start(t);
        mutex_unlock(&t->lock);
    }
    return t;
}

void tree_free(struct tree *t)
{
    if (t == NULL) {
        return;
    }
    atomic_store(&t->stop, true);
    mutex_lock(&t->lock);
    wake(t);
    mutex_unlock(&t->lock);
    if (t->running) {
        thread_join(t->thread);
    }
    cond_destroy(&t->progress);
    cond_destroy(&t->wake);
    mutex_destroy(&t->lock);
    buf_free(&t->nodes);
    buf_free(&t->page_ends);
    free(t);
}

/* Reads the tree for one proof. A proof follows two paths, one to its event or old size and one to
 * the end of the tree, so it needs at most two pages of the file and two blocks of the journal.
 *
 * Each page is checked against memory and each complete block against its record. A file that
 * changes under the running server therefore cannot change a root. */
#include <stdlib.h>

#include "base/thread.h"
#include "history/journal/tree_internal.h"
#include "os/os.h"

#define PATHS 2

struct page {
    uint64_t number;
    struct tree_record before, records[TREE_PAGE];
};

struct view {
    struct tree *tree;
    uint64_t size;
    unsigned page_count, block_count;
    struct page pages[PATHS];
    uint64_t block_numbers[PATHS];
    struct tree_block blocks[PATHS];
};

static int rebuilding(struct err *e)
{
    return err_set(e, ERR_NOT_READY, "the Merkle tree is being rebuilt");
}

/* Takes the lock, unless the builder has started again and does not cover the view yet. */
static bool lock_view(const struct view *v)
{
    mutex_lock(&v->tree->lock);
    if (v->tree->blocks >= v->size / TREE_BLOCK) {
        return true;
    }
    mutex_unlock(&v->tree->lock);
    return false;
}

static bool read_page(const struct tree *t, struct page *p, const struct tree_record *end)
{
    int fd = os_open(t->path, O_RDONLY | O_NONBLOCK, 0);

    if (fd < 0) {
        return false;
    }
    bool intact = os_pread_full(fd, p->records, sizeof p->records, p->number * sizeof p->records) ==
                  (int64_t)sizeof p->records;
    (void)os_close(fd);
    for (unsigned i = 0; intact && i < TREE_PAGE; i++) {
        intact = tree_record_follows(&p->records[i], i > 0 ? &p->records[i - 1] : &p->before);
    }
    return intact && tree_record_equal(&p->records[TREE_PAGE - 1], end);
}

static int get_page(struct view *v, uint64_t number, const struct page **out, struct err *e)
{
    struct tree *t = v->tree;
    struct tree_record end = {0};

    for (unsigned i = 0; i < v->page_count; i++) {
        if (v->pages[i].number == number) {
            *out = &v->pages[i];
            return 0;
        }
    }
    ensure(v->page_count < PATHS);
    struct page *p = &v->pages[v->page_count++];
    *out = p;
    if (!lock_view(v)) {
        return rebuilding(e);
    }
    p->number = number;
    p->before = tree_before_page(t, number);
    bool in_memory = t->blocks <= (number + 1) * TREE_PAGE;
    if (in_memory) {
        memcpy(p->records, t->page, sizeof p->records);
    } else {
        end = tree_before_page(t, number + 1);
    }
    mutex_unlock(&t->lock);
    return in_memory || read_page(t, p, &end) ? 0 : tree_mark_stale(t, e);
}

static int get_block(struct view *v, uint64_t number, const struct tree_block **out, struct err *e)
{
    for (unsigned i = 0; i < v->block_count; i++) {
        if (v->block_numbers[i] == number) {
            *out = &v->blocks[i];
            return 0;
        }
    }
    ensure(v->block_count < PATHS);
    v->block_numbers[v->block_count] = number;
    struct tree_block *block = &v->blocks[v->block_count++];
    *out = block;

    const struct page *page;
    int r = get_page(v, number / TREE_PAGE, &page, e);
    if (r != 0) {
        return r;
    }
    unsigned at = number % TREE_PAGE;
    const struct tree_record *previous = at > 0 ? &page->records[at - 1] : &page->before;
    bool complete = number < v->size / TREE_BLOCK;
    r = tree_read_block(v->tree, previous, complete ? TREE_BLOCK : v->size % TREE_BLOCK, block, e);
    if (r == ERR_NOT_FOUND ||
        (r == 0 && complete &&
         !merkle_equal(merkle_fold(block->leaves, TREE_BLOCK_LEVEL), page->records[at].hash))) {
        return err_set(e, ERR_CORRUPT, "index/tree does not match the history at event %llu",
                       (unsigned long long)number * TREE_BLOCK);
    }
    return r;
}

static int get_hash(void *ctx, unsigned level, uint64_t index, struct merkle_hash *out,
                    struct err *e)
{
    struct view *v = ctx;
    uint64_t first = index << level;
    int r = 0;

    if (level < TREE_BLOCK_LEVEL) {
        const struct tree_block *block;
        r = get_block(v, first >> TREE_BLOCK_LEVEL, &block, e);
        if (r == 0) {
            *out = merkle_fold(block->leaves + first % TREE_BLOCK, level);
        }
    } else if (level < TREE_PAGE_LEVEL) {
        const struct page *page;
        r = get_page(v, first >> TREE_PAGE_LEVEL, &page, e);
        if (r == 0) {
            *out = tree_fold_records(page->records + first / TREE_BLOCK % TREE_PAGE,
                                     level - TREE_BLOCK_LEVEL);
        }
    } else if (lock_view(v)) {
        *out = tree_node(v->tree, level - TREE_PAGE_LEVEL, index);
        mutex_unlock(&v->tree->lock);
    } else {
        r = rebuilding(e);
    }
    return r;
}

/* Ids rise with their position, so the search narrows from page to block to event. */
static int find_event(struct view *v, const struct uuid *id, uint64_t *index, struct err *e)
{
    uint64_t complete = v->size / TREE_BLOCK;
    uint64_t low = 0;
    const struct page *page;
    const struct tree_block *block;

    if (!lock_view(v)) {
        return rebuilding(e);
    }
    for (uint64_t high = complete / TREE_PAGE; low < high;) {
        uint64_t middle = low + (high - low) / 2;
        struct tree_record end = tree_before_page(v->tree, middle + 1);
        if (uuid_cmp(&end.last_id, id) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    mutex_unlock(&v->tree->lock);
    uint64_t number = low * TREE_PAGE;
    int r = get_page(v, low, &page, e);
    while (r == 0 && number < complete &&
           uuid_cmp(&page->records[number % TREE_PAGE].last_id, id) < 0) {
        number++;
    }
    r = r != 0 ? r : get_block(v, number, &block, e);
    for (unsigned i = 0; r == 0 && i < block->count; i++) {
        if (uuid_cmp(&block->ids[i], id) == 0) {
            *index = number * TREE_BLOCK + i;
            return 0;
        }
    }
    return r != 0 ? r
                  : err_set(e, ERR_NOT_FOUND, "the event is not among the first %llu events",
                            (unsigned long long)v->size);
}

int tree_prove(struct tree *t, const struct tree_query *q, struct tree_proof *out, struct err *e)
{
    int r = tree_wait(t, q->size / TREE_BLOCK, e);
    if (r != 0) {
        return r;
    }
    struct view *v = calloc(1, sizeof *v);
    if (v == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for a proof");
    }
    const struct merkle_source source = {get_hash, v};
    v->tree = t;
    v->size = q->size;
    if (q->event != NULL) {
        r = find_event(v, q->event, &out->index, e);
        r = r != 0 ? r : merkle_prove_inclusion(&source, out->index, q->size, &out->path, e);
    } else {
        r = merkle_prove_consistency(&source, q->old, q->size, &out->path, e);
    }
    r = r != 0 ? r : merkle_root(&source, q->size, &out->root, e);
    free(v);
    return r;
}

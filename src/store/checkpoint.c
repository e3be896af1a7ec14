/* The checkpointer: a thread that moves the WAL into the database and fills receipt filters.
 *
 * Invariants: passes and filling exclude one another (`db_lock`, rank 1); all else that threads
 * share is behind `lock` (rank 2), which is never held over a call to SQLite. A pass never runs
 * after a failed one.
 *
 * A pass must not start on a fully checkpointed WAL unless the writer is held. Before SQLite
 * 3.51.3, a commit that resets the WAL at that moment can be lost
 * (https://sqlite.org/wal.html#walresetbug). That is why no pass runs on a timer, and why
 * thread_pass clears `want` after the pass instead of before it: the pass may already have moved
 * the frames of a commit that asked for another one.
 *
 * If power fails during a pass: SQLite syncs the WAL before it writes the database and the database
 * before the WAL may begin anew, so the WAL still holds every frame that the database may lack.
 *
 * A pass that fails for want of space is tried again. Any other failure stops acknowledging (the
 * loop poisons the store): the kernel may have dropped pages of the database, and a second sync
 * would lie (RELIABILITY R5). */
#include "store/checkpoint.h"

#include <stdlib.h>
#include <time.h>

#include "base/ensure.h"
#include "base/log.h"
#include "base/metrics.h"
#include "base/thread.h"
#include "os/os.h"
#include "store/db.h"
#include "store/scrub/gap_filter.h"

#define PAGE_BYTES  4096u
#define FRAME_BYTES (PAGE_BYTES + 24u) /* a page and its header in the WAL */
#define CACHE_KIB   2048
#define FILL_ROWS   20000u /* a step of filling; some 10 ms */
#define AGAIN_MS    5u     /* readers kept a held pass from ending: so long until the next */
#define FEW_FRAMES  512u   /* the loop can move so many itself in a few milliseconds */
#define RECENT_NS   (2 * NS_PER_S) /* more than a tick of the store */

struct checkpointer {
    struct sqlite3 *db;
    struct sqlite3_stmt *scan;
    struct gap_filter *gaps;
    uint64_t frames_max;
    void (*wake_loop)(void *ctx);
    void *wake_ctx;
    pthread_t thread;
    bool threaded;
    pthread_mutex_t db_lock, lock;
    pthread_cond_t work, passed;
    atomic_bool hurry; /* the WAL is half full, so a paced pass would not keep up with it */
    /* behind lock */
    bool stop, want;
    bool committed;       /* since the last pass began */
    bool held;            /* the loop was told to wait since it was last woken */
    bool may_finish;      /* the thread has ended a pass since checkpoint_finish_if_near last ran */
    uint64_t frames;      /* in the WAL, as of the last commit or pass */
    uint64_t moved;       /* of them, as of the last pass */
    uint64_t complete_at; /* frames when a pass last moved everything */
    uint64_t cleared_ns;  /* when the thread last moved all that waited as its pass began */
    int code;             /* of the last pass: 0, ERR_NO_SPACE, or the failure that stays */
    struct err why;
    struct receipt_filter *fill;
    int64_t fill_project; /* filled up to this key */
    uint8_t fill_uuid[16];
    bool fill_begun;
};

static bool over_limit(const struct checkpointer *c)
{
    return c->frames > c->frames_max && c->complete_at != c->frames;
}

/* ---- a pass ---- */

static void note(struct checkpointer *c, int code, const struct err *why, int frames, int moved)
{
    mutex_lock(&c->lock);
    if (code == ERR_STORE_BUSY || code == ERR_NO_MEMORY) {
        code = 0;             /* nothing moved; the next pass may */
    } else if (frames >= 0) { /* SQLite counts them only where nothing failed */
        c->moved = (uint64_t)moved;
        c->complete_at = frames == moved ? (uint64_t)frames : UINT64_MAX;
        /* The WAL also shrinks without a commit, when it is truncated or a transaction that reset
         * it is rolled back. With the old count, no pass could ever be complete. */
        if (!c->committed || c->frames < (uint64_t)frames) {
            c->frames = (uint64_t)frames;
        }
        metric_add(METRIC_STORE_CHECKPOINTS, 1);
    }
    if (c->code == 0 || c->code == ERR_NO_SPACE) {
        c->code = code;
        c->why = *why;
    }
    cond_broadcast(&c->passed);
    mutex_unlock(&c->lock);
}

enum pass_kind { PASS_PACED, PASS_AT_ONCE, PASS_TRUNCATE };

static int move_frames(struct checkpointer *c, enum pass_kind kind, int *frames, int *moved)
{
    gap_filter_prepare(c->gaps);
    if (kind == PASS_PACED) {
        return db_checkpoint_paced(c->db, &c->hurry, frames, moved);
    }
    int mode = kind == PASS_TRUNCATE ? SQLITE_CHECKPOINT_TRUNCATE : SQLITE_CHECKPOINT_PASSIVE;
    return sqlite3_wal_checkpoint_v2(c->db, "main", mode, frames, moved);
}

static int pass(struct checkpointer *c, enum pass_kind kind, struct err *e)
{
    struct err why = {0};
    int code = 0, frames = -1, moved = -1;
    bool dead;

    mutex_lock(&c->db_lock);
    mutex_lock(&c->lock);
    c->committed = false;
    dead = c->code != 0 && c->code != ERR_NO_SPACE;
    if (dead) {
        why = c->why;
        code = c->code;
    }
    mutex_unlock(&c->lock);
    if (!dead) {
        if (move_frames(c, kind, &frames, &moved) != SQLITE_OK) {
            code = store_err(&why, c->db, "checkpoint the database");
        }
        note(c, code, &why, frames, moved);
    }
    mutex_unlock(&c->db_lock);
    if (code == ERR_STORE_BUSY) {
        code = 0;
    }
    if (code != 0 && e != NULL) {
        *e = why;
    }
    return code;
}

int checkpoint_pass(struct checkpointer *c, struct err *e)
{
    return pass(c, PASS_AT_ONCE, e);
}

int checkpoint_empty(struct checkpointer *c, struct err *e)
{
    return pass(c, PASS_TRUNCATE, e);
}

/* ---- filling a filter ---- */

/* One step. 1: there is more. 0: all keys are in. Negative: it cannot be filled. */
static int fill_rows(struct checkpointer *c, struct receipt_filter *f)
{
    struct err e;
    uint32_t rows = 0;
    int r;

    db_bind_int(c->scan, 1, c->fill_begun ? c->fill_project : INT64_MIN);
    db_bind_blob(c->scan, 2, slice_of(c->fill_uuid, c->fill_begun ? sizeof c->fill_uuid : 0));
    db_bind_int(c->scan, 3, FILL_ROWS);
    while ((r = db_step(c->scan, "read the receipts", &e)) > 0) {
        struct slice uuid = db_column(c->scan, 1);
        uint8_t key[16];
        if (uuid.len != sizeof key) {
            r = err_set(&e, ERR_CORRUPT, "a receipt whose uuid has %zu bytes", uuid.len);
            sqlite3_reset(c->scan);
            break;
        }
        memcpy(key, uuid.ptr, sizeof key);
        c->fill_project = sqlite3_column_int64(c->scan, 0);
        receipt_filter_add(f, c->fill_project, key);
        if (++rows == FILL_ROWS) {
            sqlite3_reset(c->scan); /* which still borrowed fill_uuid */
            memcpy(c->fill_uuid, key, sizeof key);
            c->fill_begun = true;
            return 1;
        }
    }
    if (r < 0) {
        log_line(LOG_WARN, "store", "continuing without the receipt filter: %s", e.text);
    }
    return r;
}

static int fill_step(struct checkpointer *c, struct receipt_filter *f)
{
    int r;

    mutex_lock(&c->db_lock);
    r = fill_rows(c, f);
    mutex_unlock(&c->db_lock);
    return r;
}

/* The last that the filler does with it. */
static void publish(struct receipt_filter *f, int result)
{
    ensure(result <= 0);
    atomic_store_explicit(result < 0 ? &f->failed : &f->ready, true, memory_order_release);
}

void checkpoint_fill(struct checkpointer *c, struct receipt_filter *f)
{
    int r = 1;

    mutex_lock(&c->lock);
    ensure(c->fill == NULL);
    c->fill_begun = false;
    if (c->threaded) {
        c->fill = f;
        cond_signal(&c->work);
    }
    mutex_unlock(&c->lock);
    if (!c->threaded) {
        while (r > 0) {
            r = fill_step(c, f);
        }
        publish(f, r);
    }
}

/* ---- the thread ---- */

/* Called with lock held, which is given up meanwhile. */
static void thread_pass(struct checkpointer *c)
{
    uint64_t due = c->frames;
    bool ended;
    struct err e;

    mutex_unlock(&c->lock);
    if (pass(c, PASS_PACED, &e) < 0) {
        log_line((enum log_level)err_level(e.code), "store", "%s", e.text);
    }
    mutex_lock(&c->lock);
    c->may_finish = c->code == 0;
    if (c->moved >= due) { /* otherwise a reader, such as a backup, held some back */
        c->cleared_ns = os_clock_mono_ns();
    }
    ended = !over_limit(c) || c->code != 0;
    c->want = false; /* another pass now would only stand in the way of a WAL that begins anew */
    if (!ended && !c->stop) {
        uint64_t ns = os_clock_mono_ns() + AGAIN_MS * UINT64_C(1000000);
        (void)cond_wait_until(&c->work, &c->lock, ns);
        c->want = true;
    }
    /* Asked behind the pass: the WAL may have grown past its limit while it began. */
    if (c->held && ended && c->wake_loop != NULL) {
        c->held = false;
        mutex_unlock(&c->lock);
        c->wake_loop(c->wake_ctx);
        mutex_lock(&c->lock);
    }
}

static void *thread_main(void *arg)
{
    struct checkpointer *c = arg;

    mutex_lock(&c->lock);
    while (!c->stop) {
        if (c->want) {
            thread_pass(c);
        } else if (c->fill != NULL) {
            struct receipt_filter *f = c->fill;
            int r;
            mutex_unlock(&c->lock);
            r = fill_step(c, f);
            mutex_lock(&c->lock);
            if (r <= 0) {
                c->fill = NULL;
                publish(f, r);
            }
        } else {
            cond_wait(&c->work, &c->lock);
        }
    }
    mutex_unlock(&c->lock);
    return NULL;
}

/* ---- the loop's side ---- */

void checkpoint_committed(struct checkpointer *c, uint64_t frames)
{
    uint64_t waiting;

    mutex_lock(&c->lock);
    if (frames < c->frames) { /* the WAL began anew */
        c->moved = 0;
    }
    c->frames = frames;
    c->hurry = frames >= c->frames_max / 2;
    c->committed = true;
    c->complete_at = UINT64_MAX; /* a WAL that began anew may be as long as the one before */
    waiting = frames > c->moved ? frames - c->moved : 0;
    if (waiting >= c->frames_max * 3 / 8 || over_limit(c)) {
        c->want = true;
        cond_signal(&c->work);
    }
    mutex_unlock(&c->lock);
}

/* Only the writer makes an idle thread want a pass, so none can follow this one before a commit.
 * The loop itself moves what arrived since the thread caught up, or steady traffic would keep the
 * WAL from ever being emptied. */
void checkpoint_if_idle(struct checkpointer *c, bool empty)
{
    struct err e;

    mutex_lock(&c->lock);
    if (c->threaded && c->frames > c->moved + FEW_FRAMES &&
        os_clock_mono_ns() > c->cleared_ns + RECENT_NS) {
        c->want = true;
        cond_signal(&c->work);
    }
    bool idle = !c->want && !over_limit(c);
    mutex_unlock(&c->lock);
    if (idle && (empty ? checkpoint_empty(c, &e) : checkpoint_pass(c, &e)) < 0) {
        log_line((enum log_level)err_level(e.code), "store", "%s", e.text);
    }
}

void checkpoint_finish_if_near(struct checkpointer *c)
{
    mutex_lock(&c->lock);
    bool behind = c->may_finish && c->moved > 0 && c->frames > c->moved;
    bool near = behind && c->frames - c->moved <= FEW_FRAMES;
    bool finish = near && c->fill == NULL;
    if (behind && !near && !c->hurry) {
        c->want = true;
        cond_signal(&c->work);
    }
    c->may_finish = false;
    mutex_unlock(&c->lock);
    if (finish) {
        checkpoint_if_idle(c, false);
    }
}

enum checkpoint_state checkpoint_state(struct checkpointer *c, struct err *why)
{
    enum checkpoint_state state = CHECKPOINT_GO;

    mutex_lock(&c->lock);
    if (c->code != 0 && c->code != ERR_NO_SPACE) {
        state = CHECKPOINT_FAILED;
        *why = c->why;
    } else if (over_limit(c)) {
        state = c->code == ERR_NO_SPACE ? CHECKPOINT_NO_SPACE : CHECKPOINT_HOLD;
        if (state == CHECKPOINT_NO_SPACE) {
            *why = c->why;
        }
        c->held = c->held || state == CHECKPOINT_HOLD;
        c->want = true;
        cond_signal(&c->work);
    }
    mutex_unlock(&c->lock);
    return state;
}

void checkpoint_wait(struct checkpointer *c, unsigned ms)
{
    uint64_t ns = os_clock_mono_ns() + ms * UINT64_C(1000000);

    mutex_lock(&c->lock);
    if (over_limit(c) && c->code == 0) {
        (void)cond_wait_until(&c->passed, &c->lock, ns);
    }
    mutex_unlock(&c->lock);
}

uint64_t checkpoint_wal_bytes(struct checkpointer *c)
{
    uint64_t frames;

    mutex_lock(&c->lock);
    frames = c->frames;
    mutex_unlock(&c->lock);
    return frames == 0 ? 0 : 32 + frames * FRAME_BYTES;
}

/* ---- opening and closing ---- */

static void init_locks(struct checkpointer *c)
{

    mutex_init(&c->db_lock);
    mutex_init(&c->lock);
    cond_init(&c->work);
    cond_init(&c->passed);
}

int checkpoint_open(const char *path, const struct store_options *options,
                    struct checkpointer **out, struct err *e)
{
    struct checkpointer *c = calloc(1, sizeof *c);
    int r;

    *out = NULL;
    if (c == NULL) {
        return err_set(e, ERR_NO_MEMORY, "start the checkpointer: out of memory");
    }
    c->frames_max = options->wal_bytes_max / FRAME_BYTES;
    c->complete_at = UINT64_MAX;
    c->wake_loop = options->wake;
    c->wake_ctx = options->wake_ctx;
    init_locks(c);
    r = db_open(path, SQLITE_OPEN_READWRITE, CACHE_KIB, &c->db, e);
    if (r == 0) {
        r = db_exec(c->db, "PRAGMA wal_autocheckpoint=0", e);
    }
    if (r == 0) {
        r = gap_filter_attach(c->db, &c->gaps, e);
    }
    if (r == 0) {
        r = db_prepare(c->db,
                       "SELECT project, uuid FROM receipts WHERE (project, uuid) > (?1, ?2)"
                       " ORDER BY project, uuid LIMIT ?3",
                       &c->scan, e);
    }
    if (r == 0) {
        /* Begins with an empty WAL. */
        r = checkpoint_empty(c, e);
        r = r == ERR_NO_SPACE ? 0 : r;
    }
    if (r == 0 && options->threads) {
        int rc = thread_start(&c->thread, "checkpoint", thread_main, c);
        if (rc != 0) {
            r = err_os(e, rc, "start the checkpointer's thread for", path);
        } else {
            c->threaded = true;
        }
    }
    if (r < 0) {
        checkpoint_close(c);
        return r;
    }
    *out = c;
    return 0;
}

void checkpoint_close(struct checkpointer *c)
{
    if (c == NULL) {
        return;
    }
    if (c->threaded) {
        mutex_lock(&c->lock);
        c->stop = true;
        cond_signal(&c->work);
        mutex_unlock(&c->lock);
        thread_join(c->thread);
    }
    sqlite3_finalize(c->scan);
    int closed = sqlite3_close(c->db);
    ensure(closed == SQLITE_OK); /* or the file would still use the filter */
    gap_filter_free(c->gaps);
    cond_destroy(&c->passed);
    cond_destroy(&c->work);
    mutex_destroy(&c->lock);
    mutex_destroy(&c->db_lock);
    free(c);
}

/* Every decision is made from the file's present state, so nothing is resumed after a restart. */
#include "store/shrink.h"

#include "base/log.h"
#include "base/problem.h"
#include "os/os.h"
#include "store/internal.h"

#define MIB                 (INT64_C(1) << 20)
#define FREE_MIN            (16 * MIB) /* less is not worth shrinking */
#define SPARE               (4 * MIB)  /* stays free, for the next events */
#define VACUUM_MAX          (32 * MIB) /* in use, for a VACUUM that holds up the event loop */
#define SLICED_MAX          (64 * MIB) /* free; see is_quicker_to_rewrite */
#define BACKLOG_EVENTS      10000
#define QUIET_TICKS         3
#define RETRY_TICKS         60
#define FOLLOW_UPS          20
#define SLICE_NS            UINT64_C(5000000)
#define REPORT_NS           (10 * NS_PER_S)
#define REPORT_INSTRUCTIONS 100000 /* of SQLite, between two looks at the clock */

static const struct problem_kind oversized = {
    .code = "queue_file_oversized",
    .title = "The queue's file is mostly unused",
    .remedy = "Free disk space of a little over twice the size in use, and restart the server to "
              "shrink it. That is needed only once: afterwards the file shrinks by itself."};

struct usage {
    int64_t used, free; /* bytes */
    bool incremental;
};

static int read_usage(struct store *s, struct usage *out, struct err *e)
{
    int64_t pages, unused = 0, page_bytes = 0, mode = 0;
    int r = db_number(s->db, "PRAGMA page_count", 0, &pages, e);

    r = r != 0 ? r : db_number(s->db, "PRAGMA freelist_count", 0, &unused, e);
    r = r != 0 ? r : db_number(s->db, "PRAGMA page_size", 0, &page_bytes, e);
    r = r != 0 ? r : db_number(s->db, "PRAGMA auto_vacuum", 0, &mode, e);
    *out = (struct usage){.used = (pages - unused) * page_bytes,
                          .free = unused * page_bytes,
                          .incremental = mode != 0};
    return r;
}

static bool is_due(const struct usage *u)
{
    return u->free >= FREE_MIN && u->free >= (u->incremental ? u->used / 8 : u->used);
}

static void log_failure(const struct err *e)
{
    log_line(LOG_WARN, "store", "cannot shrink %s: %s", STORE_FILE, e->text);
}

/* ---- rewriting ---- */

/* A VACUUM that runs out of space leaves a WAL that has filled the disk. */
static bool has_room(const struct store *s, const struct usage *u)
{
    uint64_t disk_free = 0;

    return os_free_space(s->data, &disk_free) == 0 &&
           disk_free >= (uint64_t)(2 * u->used + u->used / 8); /* the copy, and the WAL */
}

/* A slice searches the free list for each page that it releases, so the slices' time grows with the
 * square of the free space. A VACUUM reads only what is in use. */
static bool is_quicker_to_rewrite(const struct store *s, const struct usage *u)
{
    return u->free > SLICED_MAX && u->used <= VACUUM_MAX && has_room(s, u);
}

static int vacuum(struct store *s, const struct usage *u, struct err *e)
{
    log_line(LOG_INFO, "store", "shrinking %s, of which %lld MiB are in use", STORE_FILE,
             (long long)(u->used / MIB));
    return db_exec(s->db, "PRAGMA auto_vacuum=INCREMENTAL; VACUUM", e);
}

/* Keeps VACUUM's copy in the data directory instead of in memory. */
static int vacuum_on_disk(struct store *s, const struct usage *u, struct err *e)
{
    char *setup =
        sqlite3_mprintf("PRAGMA temp_store=FILE; PRAGMA temp_store_directory=%Q", s->data);
    int r = setup == NULL ? err_set(e, ERR_NO_MEMORY, "out of memory") : db_exec(s->db, setup, e);

    sqlite3_free(setup);
    return r != 0 ? r : vacuum(s, u, e);
}

static int report_rewrite(void *ctx)
{
    uint64_t *next_ns = ctx;

    if (os_clock_mono_ns() >= *next_ns) {
        *next_ns = os_clock_mono_ns() + REPORT_NS;
        log_line(LOG_INFO, "store", "still rewriting %s, which is needed only once", STORE_FILE);
    }
    return 0;
}

int shrink_convert(struct store *s, struct err *e)
{
    struct usage u;
    struct err why;
    int r = read_usage(s, &u, e);

    if (r != 0 || u.incremental || !has_room(s, &u)) {
        return r;
    }
    uint64_t report_ns = os_clock_mono_ns() + REPORT_NS;
    sqlite3_progress_handler(s->db, REPORT_INSTRUCTIONS, report_rewrite, &report_ns);
    r = vacuum_on_disk(s, &u, &why);
    sqlite3_progress_handler(s->db, 0, NULL, NULL);
    if (r == ERR_IO) {
        return err_set(e, r, "%s", why.text);
    }
    if (r != 0) {
        log_failure(&why);
    }
    return db_exec(s->db, "PRAGMA temp_store_directory=''; PRAGMA temp_store=MEMORY", e);
}

static int convert_while_serving(struct store *s, const struct usage *u, struct err *e)
{
    int r = vacuum(s, u, e);

    if (r == 0) {
        checkpoint_committed(s->checkpointer, s->wal_frames);
    } else if (r == ERR_IO) {
        store_poison(s, e->text);
    }
    return r;
}

/* ---- slices ---- */

static int run_slice(struct store_job *job, struct store *s, struct err *e)
{
    uint64_t until_ns = os_clock_mono_ns() + SLICE_NS;
    struct usage before, after;
    int r = read_usage(s, &before, e);

    (void)job;
    for (after = before; r == 0 && after.free > SPARE && !scrub_is_sweeping(s);) {
        r = db_exec(s->db, "PRAGMA incremental_vacuum(32)", e);
        r = r != 0 ? r : read_usage(s, &after, e);
        if (r == 0 && os_clock_mono_ns() >= until_ns) {
            return after.free < before.free ? STORE_AGAIN : 0;
        }
    }
    return r;
}

static void slice_done(struct store_job *job, int code, const struct err *e)
{
    struct shrink *shrink = (struct shrink *)job;

    shrink->queued = code == STORE_AGAIN;
    if (code < 0) {
        log_failure(e);
        shrink->quiet_ticks = -RETRY_TICKS;
    }
}

/* The file is cut only by a checkpoint that reaches the end of the WAL. */
static void truncate_file(struct store *s, const struct usage *u)
{
    struct os_stat file;

    if (os_stat(sqlite3_db_filename(s->db, "main"), &file) == 0 &&
        file.size > (uint64_t)(u->used + u->free)) {
        checkpoint_if_idle(s->checkpointer, false);
    }
}

void shrink_tick(struct store *s)
{
    const struct account_sums *sums = &s->account.committed;
    struct shrink *shrink = &s->shrink;
    struct usage u;
    struct err e;

    if (sums->pending_events - sums->quarantined > BACKLOG_EVENTS && shrink->quiet_ticks > 0) {
        shrink->quiet_ticks = 0;
    }
    if (shrink->queued || scrub_is_sweeping(s) || ++shrink->quiet_ticks < QUIET_TICKS) {
        return;
    }
    shrink->quiet_ticks = 0;
    if (checkpoint_state(s->checkpointer, &e) != CHECKPOINT_GO || read_usage(s, &u, &e) != 0) {
        return;
    }
    if (is_due(&u) && !u.incremental && (u.used > VACUUM_MAX || !has_room(s, &u))) {
        problem_raise(&oversized, "", "%lld MiB are in use, and %lld MiB are not",
                      (long long)(u.used / MIB), (long long)(u.free / MIB));
        return;
    }
    problem_clear(&oversized, NULL);
    bool follows = shrink->follow_ups > 0 && u.incremental && u.free > SPARE + MIB;
    if (is_due(&u)) {
        shrink->follow_ups = FOLLOW_UPS;
    } else if (shrink->follow_ups > 0) {
        shrink->follow_ups--;
    }
    if (!is_due(&u) && !follows) {
        truncate_file(s, &u);
    } else if (u.incremental && !is_quicker_to_rewrite(s, &u)) {
        shrink->job =
            (struct store_job){.run = run_slice, .done = slice_done, .weight = STORE_BACKGROUND};
        shrink->queued = true;
        store_submit(s, &shrink->job);
    } else if (convert_while_serving(s, &u, &e) != 0) {
        log_failure(&e);
        shrink->quiet_ticks = -RETRY_TICKS;
    }
}

void shrink_close(struct store *s)
{
    if (s->shrink.queued) {
        TAILQ_REMOVE(&s->waiting[STORE_BACKGROUND], &s->shrink.job, link);
    }
}

/* The rows of zeros belong to no project. If a run fails or is cut off, the next removes them. */
#include "store/scrub/scrub.h"

#include <sys/param.h>

#include "base/log.h"
#include "base/thread.h"
#include "os/os.h"
#include "store/internal.h"
#include "store/scrub/gap_filter.h"
#include "store/scrub/sweep.h"
#include "store/sql.h"

static constexpr int64_t FILL_BYTES = 256 << 10;
static constexpr uint64_t SLICE_NS = 500 * NS_PER_MS; /* for so long, no checkpoint can run */
static constexpr uint64_t REPORT_NS = 10 * NS_PER_S;
/* Emptying the WAL holds up the event loop, which then rests for a multiple of that time. */
static constexpr uint64_t REST_FACTOR = 20;
static constexpr uint64_t REST_NS_MIN = 50 * NS_PER_MS;
static constexpr uint64_t REST_NS_MAX = NS_PER_S;

static bool has_job(const struct scrub *scrub)
{
    return scrub->step == SCRUB_FILLING || scrub->step == SCRUB_FREEING;
}

bool scrub_is_sweeping(const struct store *s)
{
    return s->scrub.has_swept;
}

/* `failure` is nullptr after a success. */
static void end_run(struct store *s, const struct err *failure)
{
    struct scrub *scrub = &s->scrub;

    scrub->result = failure != nullptr ? *failure : (struct err){};
    scrub->step = SCRUB_IDLE;
    sweep_close(scrub->sweep);
    scrub->sweep = nullptr;
    scrub->has_swept = false;
    (void)!db_exec(s->db, "PRAGMA secure_delete=FAST", nullptr); /* ON only costs more writes */
}

/* ---- free pages ---- */

static int fill(struct store *s, struct err *e)
{
    int64_t free_pages;
    int r = db_number(s->db, "PRAGMA freelist_count", 0, &free_pages, e);

    if (r != 0 || free_pages == 0) {
        return r;
    }
    r = sql_run(s->db, "INSERT INTO erasure_filler VALUES(NULL, 0, zeroblob(?1))",
                SQL_ARGS(SQL_INT(FILL_BYTES)), e);
    r = r != 0 ? r : db_number(s->db, "PRAGMA freelist_count", 0, &free_pages, e);
    return r != 0 || free_pages == 0 ? r : STORE_AGAIN;
}

static int free_again(struct store *s, struct err *e)
{
    int r = db_exec(
        s->db, "DELETE FROM erasure_filler WHERE id = (SELECT min(id) FROM erasure_filler)", e);

    return r != 0 || sqlite3_changes(s->db) == 0 ? r : STORE_AGAIN;
}

static int run_job(struct store_job *, struct store *s, struct err *e)
{
    if (s->finishing) {
        return err_set(e, ERR_NOT_READY, "the server is stopping");
    }
    return s->scrub.step == SCRUB_FILLING ? fill(s, e) : free_again(s, e);
}

static void job_done(struct store_job *job, int code, const struct err *e)
{
    struct store *s = (struct store *)((char *)job - offsetof(struct store, scrub.job));

    if (code < 0) {
        end_run(s, e);
        s->scrub.result.code = code;
    } else if (code == 0 && ++s->scrub.step == SCRUB_FREEING) {
        store_submit(s, job);
    }
}

static void begin_run(struct store *s)
{
    struct scrub *scrub = &s->scrub;
    struct err e;

    scrub->begun++;
    scrub->next_report_ns = os_clock_mono_ns() + REPORT_NS;
    if (db_exec(s->db, "PRAGMA secure_delete=ON", &e) != 0) {
        end_run(s, &e);
        return;
    }
    scrub->step = SCRUB_FILLING;
    scrub->job = (struct store_job){.run = run_job, .done = job_done, .weight = STORE_BACKGROUND};
    store_submit(s, &scrub->job);
}

/* ---- pages in use ---- */

static void *run_slice(void *ctx)
{
    struct scrub *scrub = ctx;
    struct scrub_slice *slice = &scrub->slice;

    slice->result.code =
        sweep_slice(scrub->sweep, os_clock_mono_ns() + SLICE_NS, &slice->cancel, &slice->result);
    slice->has_ended = true;
    return nullptr;
}

/* Returns 1 if a reader or a checkpoint is in the way. */
static int begin_slice(struct store *s, struct err *e)
{
    struct scrub *scrub = &s->scrub;
    const char *path = sqlite3_db_filename(s->db, "main");
    int r =
        scrub->sweep != nullptr ? 0 : sweep_open(path, !scrub->has_clean_gaps, &scrub->sweep, e);

    if (r != 0) {
        return r;
    }
    if (checkpoint_state(s->checkpointer, e) != CHECKPOINT_GO ||
        sqlite3_txn_state(s->db, "main") != SQLITE_TXN_NONE) {
        return 1;
    }
    checkpoint_if_idle(s->checkpointer, true);
    r = sweep_hold(scrub->sweep, e);
    if (r != 0) {
        return r;
    }
    (void)sqlite3_db_release_memory(s->db); /* cached pages still have their remnants */
    scrub->has_swept = true;
    scrub->slice.has_ended = false;
    if (!s->options.threads) {
        (void)run_slice(scrub);
    } else if (thread_start(&scrub->slice.thread, "scrub", run_slice, scrub) != 0) {
        return err_set(e, ERR_NO_MEMORY, "cannot start a thread to scrub " STORE_FILE);
    }
    scrub->slice.is_running = true;
    return 0;
}

static void join_slice(struct store *s)
{
    struct scrub_slice *slice = &s->scrub.slice;

    if (s->options.threads) {
        thread_join(slice->thread);
    }
    slice->is_running = false;
    if (slice->result.code == ERR_IO) { /* as after a failed checkpoint */
        store_poison(s, slice->result.text);
    }
}

static void collect_slice(struct store *s)
{
    struct scrub *scrub = &s->scrub;

    if (!scrub->slice.is_running || !scrub->slice.has_ended) {
        return;
    }
    join_slice(s);
    const struct sweep_progress at = sweep_progress(scrub->sweep);
    if (scrub->slice.result.code != 0) {
        end_run(s, &scrub->slice.result);
    } else if (at.next_page == 0) {
        scrub->is_complete = !at.has_doubts && at.page_count < GAP_FILTER_PAGES_MAX;
        scrub->has_clean_gaps = scrub->is_complete;
        end_run(s, nullptr);
    } else if (os_clock_mono_ns() >= scrub->next_report_ns) {
        scrub->next_report_ns = os_clock_mono_ns() + REPORT_NS;
        log_line(LOG_INFO, "store", "removing deleted text from " STORE_FILE ": %u%% done",
                 (unsigned)(UINT64_C(100) * (at.next_page - 1) / at.page_count));
    }
}

static void try_slice(struct store *s)
{
    uint64_t start_ns = os_clock_mono_ns();
    struct err e;

    if (start_ns < s->scrub.next_slice_ns) {
        return;
    }
    int r = begin_slice(s, &e);
    uint64_t rest_ns = (os_clock_mono_ns() - start_ns) * REST_FACTOR;

    s->scrub.next_slice_ns = os_clock_mono_ns() + MIN(MAX(rest_ns, REST_NS_MIN), REST_NS_MAX);
    if (r < 0 && r != ERR_STORE_BUSY) {
        end_run(s, &e);
    }
}

/* ---- runs ---- */

void scrub_advance(struct store *s)
{
    struct scrub *scrub = &s->scrub;

    collect_slice(s);
    if (s->poisoned || s->finishing) {
        return;
    }
    if (scrub->step == SCRUB_IDLE && scrub->wanted > scrub->begun) {
        begin_run(s);
    } else if (scrub->step == SCRUB_SWEEPING && !scrub->slice.is_running) {
        try_slice(s);
    }
}

/* A later run does the work of an earlier one too, so its result stands for both. */
int scrub_poll(struct store *s, struct scrub_request *request, struct err *e)
{
    struct scrub *scrub = &s->scrub;

    if (request->run == 0) {
        request->run = scrub->wanted = scrub->begun + 1;
    }
    if (request->run > scrub->begun - (scrub->step != SCRUB_IDLE)) {
        return SCRUB_PENDING;
    }
    if (scrub->result.code != 0) {
        request->run = 0;
        *e = scrub->result;
        return e->code;
    }
    request->is_complete = scrub->is_complete;
    return 0;
}

void scrub_close(struct store *s)
{
    struct scrub *scrub = &s->scrub;

    if (has_job(scrub)) {
        TAILQ_REMOVE(&s->waiting[STORE_BACKGROUND], &scrub->job, link);
    }
    if (scrub->slice.is_running) {
        scrub->slice.cancel = true;
        join_slice(s);
    }
    sweep_close(scrub->sweep);
}

/* The rows of zeros belong to no project. Whichever scrub finishes next removes them all. */
#include "jobs/database_scrub.h"

#include "store/disk_reserve.h"
#include "store/shrink.h"
#include "store/sql.h"

constexpr int64_t FILL_BYTES = 256 << 10;

static int fill_job(void *, struct store *s, struct err *e)
{
    int64_t free_pages;
    int r = db_number(store_db(s), "PRAGMA freelist_count", 0, &free_pages, e);

    if (r != 0 || free_pages == 0) {
        return r;
    }
    r = sql_run(store_db(s), "INSERT INTO erasure_filler VALUES(NULL, 0, zeroblob(?1))",
                SQL_ARGS(SQL_INT(FILL_BYTES)), e);
    r = r != 0 ? r : db_number(store_db(s), "PRAGMA freelist_count", 0, &free_pages, e);
    return r != 0 || free_pages == 0 ? r : STORE_AGAIN;
}

int database_scrub_fill(struct job *job, struct err *e)
{
    disk_reserve_release();
    return worker_commit(job->worker, fill_job, nullptr, e);
}

struct finishing {
    struct database_scrub *scrub;
    enum shrink_scrub progress;
};

static int finish_job(void *ctx, struct store *s, struct err *e)
{
    struct finishing *f = ctx;
    int r = db_exec(
        store_db(s),
        "DELETE FROM erasure_filler WHERE id IN (SELECT id FROM erasure_filler LIMIT 8)", e);

    if (r != 0 || sqlite3_changes(store_db(s)) != 0) {
        return r != 0 ? r : STORE_AGAIN;
    }
    f->progress = shrink_scrub(s, !f->scrub->emptying);
    f->scrub->emptying = true;
    return 0;
}

int database_scrub_finish(struct job *job, struct database_scrub *scrub, struct err *e)
{
    struct finishing f = {.scrub = scrub};
    int r = worker_commit(job->worker, finish_job, &f, e);

    if (r != 0 || f.progress < SCRUB_EMPTIED) {
        return r != 0 ? r : JOB_AGAIN;
    }
    scrub->rewritten = f.progress == SCRUB_REWRITTEN;
    return 0;
}

/* The row `scrubbed` of `meta` says that nothing is left of what releases before 0.13.0 removed. */
#include "jobs/database_scrub.h"

#include "base/log.h"
#include "store/db.h"
#include "store/disk_reserve.h"

struct polling {
    struct scrub_request *request;
    int result;
    struct err failure;
};

/* The scrub's failure is not returned, because it would undo the other jobs of this turn. */
static int poll_job(void *ctx, struct store *s, struct err *e)
{
    struct polling *p = ctx;

    p->result = scrub_poll(s, p->request, &p->failure);
    return p->result != 0
               ? 0
               : db_exec(store_db(s), "INSERT OR IGNORE INTO meta VALUES('scrubbed', 1)", e);
}

int database_scrub_await(struct job *job, struct scrub_request *request, struct err *e)
{
    struct polling p = {.request = request};

    disk_reserve_release();
    int r = worker_commit(job->worker, poll_job, &p, e);
    if (r != 0) {
        return r;
    }
    if (p.result < 0) {
        *e = p.failure;
    }
    return p.result == SCRUB_PENDING ? JOB_AGAIN : p.result;
}

int database_scrub_after_upgrade(struct job *job, struct scrub_request *request, struct err *e)
{
    static const char sql[] =
        "SELECT NOT EXISTS(SELECT 1 FROM meta WHERE name = 'scrubbed')"
        " AND (EXISTS(SELECT 1 FROM user_erasures WHERE physical AND finished_ms <> 0)"
        " OR EXISTS(SELECT 1 FROM project_deletions WHERE finished_ms IS NOT NULL))";
    int64_t is_due = request->run != 0;
    int r = is_due != 0 ? 0 : db_number(job->db, sql, 0, &is_due, e);

    if (r != 0 || is_due == 0) {
        return r;
    }
    if (request->run == 0) {
        log_line(LOG_INFO, "store",
                 "removing from " STORE_FILE " what earlier erasures and deletions left");
    }
    r = database_scrub_await(job, request, e);
    if (r == 0) {
        log_line(LOG_INFO, "store", "%s",
                 request->is_complete
                     ? "nothing is left in " STORE_FILE " of earlier erasures and deletions"
                     : "parts of " STORE_FILE " could not be examined, so erased text may be left");
        *request = (struct scrub_request){};
    }
    return r;
}

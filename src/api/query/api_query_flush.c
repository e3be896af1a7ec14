/* Events and persons are held back to make fewer inserts (delivery/pace.h). A
 * query hurries them and briefly waits for them, so that its result does not show the delay. */
#include <string.h>

#include "api/query/api_query.h"
#include "os/os.h"
#include "store/sql.h"
#include "worker/job.h"

#define WAIT_NS UINT64_C(2000000000)
#define POLL_MS 10
/* More than this is a backlog, which is not waited for. */
#define EVENTS_MAX  20000u
#define PERSONS_MAX "30000"

void manage_query_hurry(struct manage_query *q)
{
    const struct manage *m = q->m;

    q->submitted_ms = (int64_t)os_clock_real_ms();
    if (m->sink == NULL || q->delivery.error[0] != '\0') {
        q->delivery.paced = false;
        return;
    }
    q->awaits_persons = m->query.engine_socket != NULL &&
                        job_status(JOB_PERSONS).error[0] == '\0' && q->sql.len != 0 &&
                        memmem(q->sql.ptr, q->sql.len, "person", strlen("person")) != NULL;
    if (q->awaits_persons) {
        job_wake(JOB_PERSONS);
    }
}

static bool lacks_events(const struct manage_query *q, struct store_reader *reader)
{
    struct queue_project_status st;

    return q->delivery.paced &&
           queue_project_status(reader, q->delivery.project, &st, &(struct err){0}) == 0 &&
           st.pending > st.quarantined && st.oldest_pending_received_ms <= q->submitted_ms &&
           st.pending - st.quarantined <= EVENTS_MAX;
}

/* 0 if there is none, or on an error. */
static int64_t number(struct store_reader *reader, const char *sql, int64_t argument)
{
    int64_t n = 0;
    int r = sql_numbers(store_reader_db(reader), sql, SQL_ARGS(SQL_INT(argument)), &n,
                        &(struct err){0});

    return r == 0 ? n : 0;
}

static bool lacks_persons(const struct manage_query *q, struct store_reader *reader, int64_t change)
{
    int64_t unsent = 0;

    return change != 0 &&
           sql_numbers(store_reader_db(reader),
                       "SELECT 1 FROM identity_dirty WHERE version <= ?1 AND project = ?2 LIMIT 1",
                       SQL_ARGS(SQL_INT(change), SQL_INT(q->delivery.project)), &unsent,
                       &(struct err){0}) == 0 &&
           unsent != 0;
}

void manage_query_await(const struct manage_query *q)
{
    static const char last_change[] =
        "SELECT max(version) FROM identity_dirty WHERE project = ?1 AND NOT EXISTS"
        " (SELECT 1 FROM identity_dirty LIMIT 1 OFFSET " PERSONS_MAX ")";
    uint64_t until_ns = os_clock_mono_ns() + WAIT_NS;
    struct store_reader *reader = NULL;

    if ((!q->delivery.paced && !q->awaits_persons) ||
        store_reader_open(q->m->data, &reader, &(struct err){0}) != 0) {
        return;
    }
    int64_t change = q->awaits_persons ? number(reader, last_change, q->delivery.project) : 0;
    while ((lacks_events(q, reader) || lacks_persons(q, reader, change)) &&
           os_clock_mono_ns() < until_ns && !atomic_load(&q->m->cancel)) {
        (void)os_poll(NULL, 0, POLL_MS);
    }
    store_reader_close(reader);
}

void manage_flush_events(struct manage *m, int64_t project)
{
    struct manage_query q = {
        .m = m, .submitted_ms = (int64_t)os_clock_real_ms(), .delivery.project = project};
    struct sink_status status;

    if (m->sink != NULL && sink_hurry(m->sink)) {
        sink_get_status(m->sink, &status);
        q.delivery.paced = !status.paused && status.error[0] == '\0';
        manage_query_await(&q);
    }
}

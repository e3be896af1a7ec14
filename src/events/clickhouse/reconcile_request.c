/* A request is served by the first pass that begins after it. */
#include "events/clickhouse/reconcile_request.h"

#include "base/thread.h"
#include "os/os.h"

#define WAITING_MS 5

const char adoption_remedy[] =
    "Check `clickhouse_url` and `clickhouse_database`. If this is the server's own table, run "
    "`tallyman sinks adopt`, which deletes these events.";
const char decision_remedy[] =
    "`tallyman sinks adopt --reviewed` deletes the uncertain events of all projects, and `tallyman "
    "sinks adopt --abandon-events` keeps them.";

enum adoption_effect reconcile_adoption_effect(const struct problem *p)
{
    return p->kind->remedy == adoption_remedy   ? ADOPTION_DELETES
           : p->kind->remedy == decision_remedy ? ADOPTION_DELETES_IF_REVIEWED
                                                : ADOPTION_KEEPS;
}

struct reconcile_requests reconcile_requests;
atomic_uint reconcile_rollbacks;
_Atomic enum review_decision reconcile_decision;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct err failure;

void reconcile_fail(uint64_t asked, const struct err *e)
{
    mutex_lock(&lock);
    failure = *e;
    reconcile_requests.failed = asked;
    mutex_unlock(&lock);
}

void reconcile_soon(enum reconcile_scope scope)
{
    reconcile_requests.asked_for_all += scope == RECONCILE_ALL;
    reconcile_requests.asked++;
    job_wake(JOB_RECONCILE);
}

int reconcile_now(enum reconcile_scope scope, const atomic_bool *cancel, struct err *e)
{
    reconcile_soon(scope);
    for (uint64_t request = reconcile_requests.asked; reconcile_requests.done < request;) {
        if (atomic_load(cancel) || job_status(JOB_RECONCILE).name == NULL) {
            return err_set(e, ERR_NOT_READY, "the server is starting or stopping");
        }
        if (reconcile_requests.failed >= request) {
            mutex_lock(&lock);
            *e = failure;
            mutex_unlock(&lock);
            return e->code;
        }
        (void)os_poll(NULL, 0, WAITING_MS);
    }
    return 0;
}

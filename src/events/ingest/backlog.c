/* Applies the person backlog (store/persons/person_backlog.h) in background slices.
 *
 * A project's requests wait while it has a backlog, so changes keep their order and the backlog
 * holds at most one request of each project. Other projects do not wait. */
#include "base/problem.h"
#include "events/ingest/internal.h"
#include "events/persons/person_rules.h"

static const struct problem_kind stalled = {
    .code = "person_changes_stalled",
    .title = "Stored changes to persons cannot be applied",
    .remedy = "Remove the cause, such as a full disk, or run `tallyman verify`. The projects "
              "concerned refuse events until then. Their next request, or a restart, tries again."};

static int run(struct store_job *job, struct store *s, struct err *e)
{
    (void)job;
    return person_rules_catch_up(s, e);
}

static void done(struct store_job *job, int code, const struct err *e)
{
    struct capture *c = (struct capture *)((char *)job - offsetof(struct capture, backlog.job));

    c->backlog.queued = code == STORE_AGAIN;
    c->backlog.code = code < 0 ? code : 0;
    if (code < 0) {
        problem_raise(&stalled, "", "%s", e->text);
    } else {
        problem_clear(&stalled, NULL);
    }
}

void capture_start_backlog(struct capture *c)
{
    if (!c->backlog.queued) {
        c->backlog.queued = true;
        c->backlog.job = (struct store_job){.run = run, .done = done, .weight = STORE_BACKGROUND};
        store_submit(c->store, &c->backlog.job);
    }
}

int capture_await_backlog(struct capture_batch *b, struct store *s, int64_t through_id,
                          struct err *e)
{
    struct capture *c = b->c;
    int64_t first = 0;

    if (!c->backlog.queued && c->backlog.code == 0) {
        return 0;
    }
    int r = person_backlog_first(s, b->project->id, &first, e);
    if (r != 0 || first == 0 || first > through_id) {
        return r;
    }
    capture_start_backlog(c);
    return c->backlog.code == 0 ? STORE_AGAIN
                                : err_set(e, ERR_STORE_BUSY, "changes to persons are waiting");
}

/* One list under one lock, in the order in which the problems were raised. It is also hashed by
 * subject, because every refused request of a project raises a problem. */
#include "base/problem.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/queue.h>

#include "base/hash.h"
#include "base/log.h"
#include "base/metrics.h"
#include "base/thread.h"

#define BUCKETS       1024
#define SUBJECT_BYTES (sizeof((struct problem){0}).subject - 1)

struct entry {
    TAILQ_ENTRY(entry) order;
    LIST_ENTRY(entry) link; /* in its bucket */
    uint64_t sweep;         /* the last one that began before it was raised */
    uint64_t until_ns;
    struct problem problem;
};

static const struct problem_kind left_out = {
    .code = "problems_left_out",
    .title = "This list is incomplete",
    .remedy = "`tallyman status --project ID` lists all problems of a project, and the log has a "
              "line for each."};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static TAILQ_HEAD(, entry) entries = TAILQ_HEAD_INITIALIZER(entries);
static LIST_HEAD(bucket, entry) buckets[BUCKETS];
static unsigned count, critical_count, alerting_count;
static uint64_t sweeps;

static struct bucket *bucket_of(const char *subject)
{
    return &buckets[crc32c(0, subject, strnlen(subject, SUBJECT_BYTES)) % BUCKETS];
}

static struct entry *find(const struct problem_kind *kind, const char *subject)
{
    struct entry *x = LIST_FIRST(bucket_of(subject));

    while (x != NULL &&
           (x->problem.kind != kind || strncmp(x->problem.subject, subject, SUBJECT_BYTES) != 0)) {
        x = LIST_NEXT(x, link);
    }
    return x;
}

/* Anyone can raise these problems with a public token or none, so they must not wake the owner.
 * A full queue, disk or size limit is not among them, since it refuses honest events too. */
static bool is_alerting(const struct problem_kind *kind)
{
    static const char *const from_strangers[] = {
        "anonymous_uploads_refused", "capture_refused",        "events_invalid",
        "posthog_js_missing",        "project_not_cookieless", "project_rate_limited",
        "rejected_list_full"};

    for (size_t i = 0; i < sizeof from_strangers / sizeof *from_strangers; i++) {
        if (strcmp(kind->code, from_strangers[i]) == 0) {
            return false;
        }
    }
    return true;
}

static void update_metrics(void)
{
    unsigned listed = count > PROBLEMS_MAX ? PROBLEMS_MAX - 1 : count;

    metric_set(METRIC_PROBLEMS, listed + (listed < count));
    metric_set(METRIC_PROBLEMS_CRITICAL, critical_count < listed ? critical_count : listed);
    metric_set(METRIC_PROBLEMS_ALERTING, alerting_count);
}

static void remove_entry(struct entry *x)
{
    TAILQ_REMOVE(&entries, x, order);
    LIST_REMOVE(x, link);
    count--;
    critical_count -= x->problem.kind->critical;
    alerting_count -= is_alerting(x->problem.kind);
    free(x);
    update_metrics();
}

/* Without memory, the problem is only logged. */
void problem_raise_until(const struct problem_kind *kind, const char *subject, const char *detail,
                         uint64_t until_ns)
{
    struct problem p = {.kind = kind};

    (void)snprintf(p.detail, sizeof p.detail, "%s", detail);
    (void)snprintf(p.subject, sizeof p.subject, "%s", subject);

    mutex_lock(&lock);
    struct entry *x = find(kind, subject);
    bool fresh = x == NULL;
    x = fresh ? malloc(sizeof *x) : x;
    if (fresh && x != NULL) {
        TAILQ_INSERT_TAIL(&entries, x, order);
        LIST_INSERT_HEAD(bucket_of(subject), x, link);
        count++;
        critical_count += kind->critical;
        alerting_count += is_alerting(kind);
        update_metrics();
    }
    if (x != NULL) {
        x->problem = p;
        x->sweep = sweeps;
        x->until_ns = until_ns;
    }
    mutex_unlock(&lock);
    if (fresh) {
        log_line(kind->critical ? LOG_ERROR : LOG_WARN, kind->code, "%s%s%s: %s. %s", p.subject,
                 p.subject[0] != '\0' ? ": " : "", kind->title, p.detail, kind->remedy);
    }
}

void problem_raise(const struct problem_kind *kind, const char *subject, const char *format, ...)
{
    char detail[sizeof((struct problem){0}).detail];
    va_list args;

    va_start(args, format);
    (void)vsnprintf(detail, sizeof detail, format, args);
    va_end(args);
    problem_raise_until(kind, subject, detail, UINT64_MAX);
}

/* Removes the entries of `kind` that were raised before `sweep` began, and any that has expired. */
static void remove_stale(const struct problem_kind *kind, uint64_t sweep, uint64_t now_ns)
{
    mutex_lock(&lock);
    for (struct entry *x = TAILQ_FIRST(&entries), *next; x != NULL; x = next) {
        next = TAILQ_NEXT(x, order);
        if ((x->sweep < sweep && x->problem.kind == kind) || x->until_ns <= now_ns) {
            remove_entry(x);
        }
    }
    mutex_unlock(&lock);
}

void problem_expire(uint64_t now_ns)
{
    remove_stale(NULL, 0, now_ns);
}

void problem_clear(const struct problem_kind *kind, const char *subject)
{
    if (subject == NULL) {
        remove_stale(kind, UINT64_MAX, 0);
        return;
    }
    mutex_lock(&lock);
    struct entry *x = find(kind, subject);
    if (x != NULL) {
        remove_entry(x);
    }
    mutex_unlock(&lock);
}

static bool has_kind(const struct problem *list, unsigned n, const struct problem_kind *kind)
{
    while (n > 0 && list->kind != kind) {
        list++;
        n--;
    }
    return n > 0;
}

/* In a full list, a new kind or a critical problem replaces a repetition of another kind. */
static void replace_repetition(struct problem *list, unsigned n, const struct problem *p)
{
    bool listed = has_kind(list, n, p->kind);

    for (unsigned i = n - 1; i > 0 && (!listed || p->kind->critical); i--) {
        if ((!listed || !list[i].kind->critical) && has_kind(list, i, list[i].kind)) {
            list[i] = *p;
            return;
        }
    }
}

unsigned problem_list(struct problem out[PROBLEMS_MAX])
{
    unsigned n = 0;

    mutex_lock(&lock);
    unsigned places = count > PROBLEMS_MAX ? PROBLEMS_MAX - 1 : PROBLEMS_MAX;
    for (struct entry *x = TAILQ_FIRST(&entries); x != NULL; x = TAILQ_NEXT(x, order)) {
        if (n < places) {
            out[n++] = x->problem;
        } else {
            replace_repetition(out, n, &x->problem);
        }
    }
    if (n < count) {
        out[n] = (struct problem){.kind = &left_out};
        (void)snprintf(out[n].detail, sizeof out[n].detail, "%u more problems are not shown",
                       count - n);
        n++;
    }
    mutex_unlock(&lock);
    return n;
}

void problem_each(const char *subject, void (*fn)(void *ctx, const struct problem *p), void *ctx)
{
    mutex_lock(&lock);
    for (struct entry *x = TAILQ_FIRST(&entries); x != NULL; x = TAILQ_NEXT(x, order)) {
        if (strcmp(x->problem.subject, subject) == 0) {
            fn(ctx, &x->problem);
        }
    }
    mutex_unlock(&lock);
}

bool problem_is_listed(const char *code)
{
    bool listed = false;

    mutex_lock(&lock);
    for (struct entry *x = TAILQ_FIRST(&entries); x != NULL; x = TAILQ_NEXT(x, order)) {
        listed = listed || strcmp(x->problem.kind->code, code) == 0;
    }
    mutex_unlock(&lock);
    return listed;
}

uint64_t problem_sweep_begin(void)
{
    mutex_lock(&lock);
    uint64_t sweep = ++sweeps;
    mutex_unlock(&lock);
    return sweep;
}

void problem_sweep_end(uint64_t sweep, const struct problem_kind *kind)
{
    remove_stale(kind, sweep, 0);
}

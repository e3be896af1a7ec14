/* No replica knows another's mutations, and Keeper is closed to our user. So the replicas are asked
 * in turn, as far as the load balancer leads to them. */
#include "events/cleanup/replica_wait.h"

#include <stdio.h>
#include <sys/param.h>

#include "base/sql_file.h"
#include "os/os.h"

#define PAUSE_MAX_NS (1800 * NS_PER_S)
#define ASK_MS       5000u
#define ASKS_MAX     12
#define NAME_BYTES   256

SQL_FILE(replica_wait_sql, "src/events/cleanup/replica_wait.sql");

/* A new connection can reach another replica. */
static struct script send_to_shard(const struct script *s, unsigned shard, const char *statement,
                                   const struct buf *current)
{
    const struct sql_value values[] = {{"current", .text = current}, {0}};
    struct script own = {.target = shard_at(s->target, shard),
                         .cancel = s->cancel,
                         .use = s->use,
                         .timeout_ms = ASK_MS,
                         .skip_table_check = true};

    sql_expand(&own.sql, statement, &(struct sql_scope){replica_wait_sql, values, NULL});
    (void)script_send(&own);
    return own;
}

/* True if a replica of the shard is known to lag. Otherwise it names those that nobody has heard
 * from, if there are any. */
static bool find_laggard(struct replica_wait *w, const struct script *s, unsigned shard)
{
    char name[NAME_BYTES], laggard[NAME_BYTES] = "", unasked[NAME_BYTES] = "";
    struct buf current = {0};
    bool more = true;

    buf_put_cstr(&current, "''");
    for (int asks = 0; more && asks < ASKS_MAX; asks++) {
        struct script own = send_to_shard(s, shard, "{{ask a replica}}", &current);

        if (script_text(&own, "name", name, sizeof name)) {
            (void)script_text(&own, "laggard", laggard, sizeof laggard);
            (void)script_text(&own, "unasked", unasked, sizeof unasked);
            buf_put_char(&current, ',');
            statement_put_string(&current, slice_cstr(name));
        }
        more = own.failed ? !own.unreachable && own.hold == HOLD_NONE
                          : laggard[0] == '\0' && unasked[0] != '\0';
        script_end(&own);
    }
    buf_free(&current);
    if (laggard[0] != '\0' || unasked[0] != '\0') {
        (void)snprintf(w->laggard, sizeof w->laggard,
                       "replica %.80s lags: ", laggard[0] != '\0' ? laggard : unasked);
    }
    return laggard[0] != '\0';
}

static int describe(const struct replica_wait *w, struct script *s, struct err *e)
{
    s->laggard = w->laggard;
    return err_set(e, ERR_ENGINE_UNAVAILABLE, "%s" REPLICAS_UNFINISHED "%s", w->laggard, w->cause);
}

int replica_wait_begin(struct replica_wait *w, struct script *s, bool withdraw, struct err *e)
{
    if (os_clock_mono_ns() < w->next_attempt_ns) {
        return describe(w, s, e);
    }
    /* If this fails, the pause still keeps the attempts few. */
    for (unsigned i = 0; withdraw && w->failing_since_ns != 0 && i < shard_count(s->target); i++) {
        struct script own = send_to_shard(s, i, "{{withdraw attempts}}", &(struct buf){0});

        script_end(&own);
    }
    return 0;
}

int replica_wait_fail(struct replica_wait *w, struct script *s, struct err *e)
{
    if (s->hold != HOLD_NONE || s->result.code == CODE_ACCESS_DENIED) {
        return e->code;
    }
    uint64_t now_ns = os_clock_mono_ns();
    if (w->failing_since_ns == 0) {
        w->failing_since_ns = now_ns;
    }
    w->next_attempt_ns = now_ns + MIN(now_ns - w->failing_since_ns, PAUSE_MAX_NS);
    w->laggard[0] = w->cause[0] = '\0';
    if (s->result.code != 0) { /* a timeout would read as a network failure */
        (void)snprintf(w->cause, sizeof w->cause, ": %.97s", e->text);
    }
    script_recover(s); /* this is no outage */
    for (unsigned i = 0; i < shard_count(s->target) && !find_laggard(w, s, i);) {
        i++;
    }
    return describe(w, s, e);
}

/* A probe is a GET without a statement. It needs no worker, memory or disk, so queries and merges
 * do not delay it. It is sent only when nothing else has had a response for a while.
 *
 * One lost probe proves nothing: this process may have been suspended itself, or a load balancer
 * may have chosen its one dead replica. */
#include "events/clickhouse/probe.h"

#include <stdio.h>

#include "events/clickhouse/clickhouse_internal.h"
#include "events/clickhouse/script.h"
#include "os/os.h"

#define QUIET_MS   2000u
#define PATIENT_MS 15000u
#define BRIEF_MS   2000u
#define RETRY_MS   1000u
#define CONFIRM_MS 5000u

static _Atomic uint64_t responded_ns[SHARDS_MAX];

struct progress {
    bool begun;
    unsigned shard;      /* the index of the one whose probes fail */
    uint64_t failing_ns; /* when the first of them was sent, or 0 */
};

void probe_note_response(const struct clickhouse_options *target, unsigned status)
{
    /* A load balancer gives these when it has no server. */
    if (status != 0 && (status < 502 || status > 504)) {
        responded_ns[shard_index(target)] = os_clock_mono_ns();
    }
}

/* 0 if this probe, or any other request meanwhile, has had a response. */
static int send_probe(struct script *s, unsigned timeout_ms, struct err *e)
{
    const struct net_request request = {.total_ms = timeout_ms, .cancel = s->cancel};
    struct net_answer response = {0};
    uint64_t sent_ns = os_clock_mono_ns();
    int r = s->connection != NULL ? 0 : clickhouse_new(s->target, &s->connection, e);

    r = r != 0 ? r : net_do(s->connection->net, &request, &response, e);
    unsigned status = response.status;
    net_answer_free(&response);
    probe_note_response(s->target, status);
    if (responded_ns[shard_index(s->target)] >= sent_ns) {
        return 0;
    }
    return r != 0 ? r : err_set(e, ERR_IO, "its proxy responds with status %u", status);
}

/* 0 unless the shard that the script is on fails its probe. */
static int probe_shard(struct script *s, struct progress *p, struct err *e)
{
    unsigned shard = shard_index(s->target);
    uint64_t now_ns = os_clock_mono_ns(), heard_ns = responded_ns[shard];
    bool again = p->failing_ns > heard_ns && p->shard == shard;

    if (heard_ns + QUIET_MS * NS_PER_MS > now_ns) {
        return 0;
    }
    int r = send_probe(s, again ? CONFIRM_MS : PATIENT_MS, e);
    if (r == 0 || again) {
        return r;
    }
    if (r == ERR_CONNECT && s->target->embedded) {
        return 0; /* it is starting, or its supervisor reports that it is not running */
    }
    p->shard = shard;
    p->failing_ns = now_ns;
    return JOB_AGAIN;
}

int probe_step(struct job *job, struct err *e)
{
    struct progress *p = JOB_STATE(job, struct progress);
    struct script *s = job->clickhouse;
    struct err cause = {0};
    int r = 0;

    if (!p->begun) { /* the other jobs are about to send their first statements */
        p->begun = true;
        return 0;
    }
    FOR_EACH_SHARD (s, r == 0) {
        r = probe_shard(s, p, &cause);
    }
    bool silent = r < 0 && !atomic_load(s->cancel) &&
                  os_clock_mono_ns() - p->failing_ns >= PROBE_SILENCE_S * NS_PER_S;
    if (r == 0) {
        p->failing_ns = 0;
        return 0;
    }
    job->next_ms = RETRY_MS;
    if (!silent) {
        return JOB_AGAIN;
    }
    if (s->target->embedded) {
        return err_set(e, ERR_ENGINE_UNAVAILABLE, "no response for over %u seconds",
                       PROBE_SILENCE_S);
    }
    struct sink_result result = {0};
    (void)snprintf(result.text, sizeof result.text, "no response for over %u seconds: %.140s",
                   PROBE_SILENCE_S, cause.text);
    clickhouse_name_shard(shard_at(s->target, p->shard)->shard, &result);
    return err_set(e, ERR_ENGINE_UNAVAILABLE, "%s", result.text);
}

int probe_check(const struct clickhouse_options *target, unsigned seconds,
                const atomic_bool *cancel, struct err *e)
{
    for (unsigned i = 0; target != NULL && i < shard_count(target); i++) {
        uint64_t heard_ns = responded_ns[i];
        struct script s = {.target = shard_at(target, i), .cancel = cancel};

        if (heard_ns == 0 || os_clock_mono_ns() - heard_ns < seconds * NS_PER_S) {
            continue;
        }
        int r = send_probe(&s, BRIEF_MS, e);
        script_end(&s);
        if (r == ERR_IO && shard_count(target) > 1) {
            return err_set(e, ERR_ENGINE_UNAVAILABLE,
                           "shard %u is not available; see tallyman status", i + 1);
        }
        if (r == ERR_IO) {
            return err_set(e, ERR_ENGINE_UNAVAILABLE, NOT_RESPONDING);
        }
    }
    return 0;
}

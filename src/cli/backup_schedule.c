/* A run may be killed at any point, so the schedule needs no signal handling. */
#include "cli/backup_schedule.h"

#include <sys/param.h>

#include "backup/server_reserve.h"
#include "base/backoff.h"
#include "base/timefmt.h"
#include "os/os.h"
#include "term/output.h"
#include "term/pause.h"

static constexpr uint64_t RETRY_MIN_MS = 10'000;
static constexpr uint64_t RETRY_MAX_MS = 3'600'000;
static constexpr uint64_t POLL_MS = 1000;
/* A disk may be exchanged, or a backup made by hand, during a pause. */
static constexpr uint64_t PAUSE_MAX_MS = 600'000;

uint64_t backup_schedule_ms_left(uint64_t started_ms, uint64_t gap_ms)
{
    uint64_t now_ms = os_clock_real_ms();

    return started_ms > now_ms ? 0 : gap_ms - MIN(gap_ms, now_ms - started_ms);
}

/* By the real-time clock, because the monotonic one stands still while a machine is suspended. */
static void pause_for(uint64_t ms)
{
    uint64_t began_ms = os_clock_real_ms();

    for (uint64_t left_ms = ms; left_ms > 0; left_ms = backup_schedule_ms_left(began_ms, ms)) {
        pause_ms(MIN(left_ms, POLL_MS));
    }
}

static void let_server_start(const struct backup_schedule *s)
{
    uint64_t deadline_ns = os_clock_mono_ns() + s->server->retry_s * NS_PER_S;

    while (os_clock_mono_ns() < deadline_ns && !server_reserve_request(s->data, s->server)) {
        pause_ms(POLL_MS);
    }
}

/* False if it had to wait. */
static bool is_server_up(const struct backup_schedule *s)
{
    if (!s->needs_server || server_reserve_request(s->data, s->server)) {
        return true;
    }
    output_error("backup", "waiting for a server on %s", s->data);
    do {
        pause_ms(POLL_MS);
    } while (!server_reserve_request(s->data, s->server));
    return false;
}

static void wait_until_due(const struct backup_schedule *s, bool announces)
{
    for (uint64_t left_ms; (left_ms = s->ms_until_due(s->ctx)) > 0 || !is_server_up(s);) {
        if (left_ms > 0 && announces) {
            char due[TIMEFMT_MS_LEN + 1];

            timefmt_ms(due, os_clock_real_ms() + left_ms);
            output_error("backup", "the next backup is due at %s", due);
            announces = false;
        }
        pause_for(MIN(left_ms, PAUSE_MAX_MS));
    }
}

void backup_schedule_run(const struct backup_schedule *s)
{
    if (!s->needs_server) {
        let_server_start(s);
    }
    wait_until_due(s, true);
    for (uint64_t failures = 0;;) {
        failures = s->run(s->ctx) ? 0 : failures + 1;
        if (!output_flush()) {
            return;
        }
        if (failures > 0) {
            pause_for(backoff_ms(failures, RETRY_MIN_MS, MIN(s->every_ms, RETRY_MAX_MS)));
        }
        wait_until_due(s, false);
    }
}

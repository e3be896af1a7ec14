/* The schedule keeps no state of its own. It goes by the directory's latest backup, so a restart
 * makes no extra one, which would push an older day out. It may be killed at any point. */
#include "cli/backup_schedule.h"

#include <string.h>
#include <sys/param.h>

#include "backup/backup.h"
#include "backup/server_reserve.h"
#include "base/backoff.h"
#include "base/timefmt.h"
#include "os/os.h"
#include "term/output.h"
#include "term/pause.h"

static constexpr uint64_t HOUR_MS = 3'600'000;
static constexpr uint64_t RETRY_MIN_MS = 10'000;
static constexpr uint64_t SERVER_POLL_MS = 1000;
/* The clock may be set, or the machine suspended, during a pause. */
static constexpr uint64_t PAUSE_MAX_MS = 600'000;

void backup_schedule_let_server_start(const char *data, const struct client_target *server)
{
    uint64_t deadline_ns = os_clock_mono_ns() + server->retry_s * NS_PER_S;

    while (os_clock_mono_ns() < deadline_ns && !server_reserve_request(data, server)) {
        pause_ms(SERVER_POLL_MS);
    }
}

static uint64_t ms_until_due(const struct backup_schedule *s)
{
    struct backup_about last;
    uint64_t now_ms = os_clock_real_ms();

    if (backup_each_entry(s->dir, 0, &last, nullptr, nullptr, &(struct err){}) != 0 ||
        strcmp(last.engine, "left_out") == 0 || last.started_ms > now_ms) {
        return 0;
    }
    return s->every_ms - MIN(s->every_ms, now_ms - last.started_ms);
}

void backup_schedule_announce(const struct backup_schedule *s)
{
    char due[TIMEFMT_MS_LEN + 1];
    uint64_t left_ms = ms_until_due(s);

    if (left_ms > 0) {
        timefmt_ms(due, os_clock_real_ms() + left_ms);
        output_error("backup", "the next backup is due at %s", due);
    }
}

void backup_schedule_wait(const struct backup_schedule *s)
{
    bool announced = false;

    if (s->failures > 0) {
        pause_ms(backoff_ms(s->failures, RETRY_MIN_MS, MIN(s->every_ms, HOUR_MS)));
    }
    for (;;) {
        uint64_t left_ms = ms_until_due(s);

        if (left_ms == 0 && server_reserve_request(s->data, s->server)) {
            return;
        }
        if (left_ms == 0 && !announced) {
            output_error("backup", "waiting for a server on %s", s->data);
            announced = true;
        }
        pause_ms(left_ms == 0 ? SERVER_POLL_MS : MIN(left_ms, PAUSE_MAX_MS));
    }
}

uint64_t backup_schedule_stale_ms(const struct backup_schedule *s)
{
    return s->every_ms == 0 ? 0 : MAX(2 * s->every_ms, HOUR_MS);
}

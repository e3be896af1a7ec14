/* The export's own verification has shown that nothing is missing between its two ends. */
#include "history/proofs/log_period.h"

/* How far the server's clock may be ahead of the reader's. */
static constexpr uint64_t CLOCK_ALLOWANCE_MS = 5 * 60 * 1000;

bool log_period_includes(const struct log_period *period, const struct log_event *event)
{
    return strcmp(event->observed_at, period->since) >= 0 &&
           strcmp(event->observed_at, period->until) < 0;
}

void log_period_count(struct log_period *period, const struct log_event *event)
{
    const char *time = event->observed_at;

    period->decreased = period->decreased || strcmp(time, period->latest) < 0;
    memcpy(period->latest, time, sizeof period->latest);
    if (log_period_includes(period, event)) {
        period->events++;
        period->absent_payloads += event->has_payload ? 0 : 1;
    } else if (period->closed_at[0] == '\0' && strcmp(time, period->until) >= 0) {
        memcpy(period->closed_at, time, sizeof period->closed_at);
    }
}

int log_period_check_closing_time(const char *observed_at, uint64_t now_ms, struct err *e)
{
    char now[TIMEFMT_MS_LEN + 1];
    uint64_t observed_ms = 0;

    if (!timefmt_parse_ms(slice_cstr(observed_at), &observed_ms) ||
        observed_ms <= now_ms + CLOCK_ALLOWANCE_MS) {
        return 0;
    }
    timefmt_ms(now, now_ms);
    return err_set(e, ERR_CORRUPT,
                   "events of the period may be missing: the first event after it was observed at "
                   "%s, which is in the future, as this machine's clock says %s; either that clock "
                   "is slow, or the server's was ahead and later events got its time",
                   observed_at, now);
}

int log_period_check(const struct log_period *period, const struct log_proof *export,
                     uint64_t now_ms, struct err *e)
{
    const char *first = export->period.first.observed_at, *last = export->period.last.observed_at;

    if (period->decreased) {
        return err_set(e, ERR_CORRUPT,
                       "observed_at decreases within the export, so it cannot delimit a period");
    }
    if (export->position != 0 && strcmp(first, period->since) >= 0) {
        return err_set(e, ERR_CORRUPT,
                       "events of the period may be missing: the export begins at %s, not before "
                       "%s; ask for one of this period made with --neighbours",
                       first, period->since);
    }
    if (strcmp(last, period->until) < 0) {
        bool is_newest = export->position + export->period.events == export->size;

        return err_set(e, ERR_CORRUPT,
                       "events of the period may be missing: the export ends at %s, before %s; %s",
                       last, period->until,
                       is_newest ? "its checkpoint has no later event, so ask for one made with "
                                   "--neighbours once the history has one"
                                 : "ask for one of this period made with --neighbours");
    }
    return log_period_check_closing_time(period->closed_at, now_ms, e);
}

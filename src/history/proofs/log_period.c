/* The export's own verification has shown that nothing is missing between its two ends. */
#include "history/proofs/log_period.h"

void log_period_count(struct log_period *period, const struct log_event *event)
{
    const char *time = event->observed_at;

    period->decreased = period->decreased || strcmp(time, period->latest) < 0;
    memcpy(period->latest, time, sizeof period->latest);
    if (strcmp(time, period->since) >= 0 && strcmp(time, period->until) < 0) {
        period->events++;
        period->absent_payloads += event->has_payload ? 0 : 1;
    }
}

int log_period_check(const struct log_period *period, const struct log_proof *export, struct err *e)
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
    return 0;
}

/* Whether an export holds every event of a period (docs/reference/proofs.md). observed_at never
 * decreases, so it does if it also holds an earlier and a later event, its neighbours. */
#ifndef HISTORY_PROOFS_LOG_PERIOD_H
#define HISTORY_PROOFS_LOG_PERIOD_H

#include "history/proofs/log_proof.h"

/* Set the bounds and zero the rest. They are spelled as observed_at is, so text compares as
 * time. */
struct log_period {
    char since[TIMEFMT_MS_LEN + 1], until[TIMEFMT_MS_LEN + 1]; /* until is excluded */
    uint64_t events, absent_payloads;                          /* without the neighbours */
    char latest[TIMEFMT_MS_LEN + 1];
    char closed_at[TIMEFMT_MS_LEN + 1]; /* of the first later event, or "" */
    bool decreased;
};

bool log_period_includes(const struct log_period *period, const struct log_event *event);
/* Takes each event of the export in turn. */
void log_period_count(struct log_period *period, const struct log_event *event);
/* Takes the export once it has verified. ERR_CORRUPT says at which end events may be missing. */
int log_period_check(const struct log_period *period, const struct log_proof *export,
                     uint64_t now_ms, struct err *e) MUST_CHECK;
/* Takes the observed_at of the first event after a period. ERR_CORRUPT if it lies in the future:
 * all events that are appended until then get that time, so it closes no period. */
int log_period_check_closing_time(const char *observed_at, uint64_t now_ms,
                                  struct err *e) MUST_CHECK;

#endif

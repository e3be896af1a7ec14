/* answer: what the status needs to know of the responses to capture requests. */
#ifndef EVENTS_INGEST_ANSWER_H
#define EVENTS_INGEST_ANSWER_H

/* The error code of the latest request that was refused entirely, or 0. Any thread. */
int capture_latest_refusal(void);

#endif

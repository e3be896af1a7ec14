/* A webhook's cursors and dead letters. */
#ifndef STORE_WEBHOOKS_H
#define STORE_WEBHOOKS_H

#include "store/pipelines/pipelines.h"

#define DEAD_LETTERS_IN_A_ROW_MAX 100
#define DEAD_LETTERS_MAX          10000

/* A place in a source, in that source's own format. Empty: before everything, or no bound. */
struct position {
    char text[48];
};

/* A webhook takes turns between new items, its replay, and the next dead letter to be retried. */
enum lane { LANE_LIVE, LANE_REPLAY, LANE_RETRY, LANE_COUNT };

struct webhook_cursor {
    struct position after, through; /* only the live lane runs without `through` */
    struct position batch_end;      /* of a batch that may have been sent */
};

#define MESSAGE_ID_SIZE 37 /* "msg_", 32 hex digits and a NUL */

/* The failed requests of a lane since its cursor last moved. */
struct webhook_failure {
    int64_t attempts;        /* 0: none */
    int64_t next_attempt_ms; /* the live lane has the pipeline's backoff instead */
    unsigned status;         /* 0: there was no response */
    /* The lane's next item if it failed alone, else empty. Only events have a UUID. */
    struct position position;
    char item[MESSAGE_ID_SIZE], uuid[UUID_TEXT_LEN + 1];
    char error[200];
};

struct webhook {
    struct webhook_failure failures[LANE_COUNT];
    struct webhook_cursor cursors[LANE_COUNT];
    int64_t cursor_ms; /* the time of the last item that the live cursor passed */
    int64_t delivered, dead_letters, dead_in_a_row;
};

/* What one lane has done since its last commit. */
struct webhook_progress {
    int64_t pipeline;
    enum lane lane;
    struct position saved; /* cursor.after as it is stored */
    struct webhook_cursor cursor;
    struct webhook_failure failure;
    int64_t cursor_ms, delivered;
    bool from_clickhouse; /* so a retention may have deleted events that the cursor has passed */
    /* If `item` is set, the item at cursor.after becomes a dead letter. */
    struct {
        unsigned status;
        const char *item;
        struct position previous;
    } refused;
};

struct dead_letter {
    int64_t id, status, failed_ms;
    bool retrying;
    struct slice item, position;
};

struct position position_of(struct slice text);
int webhook_load(struct sqlite3 *db, int64_t pipeline, struct webhook *out,
                 struct err *e) MUST_CHECK;
/* fn returns false to stop. */
typedef bool dead_letter_fn(void *ctx, const struct dead_letter *letter);
int dead_letters_list(struct sqlite3 *db, int64_t pipeline, int64_t after, dead_letter_fn *fn,
                      void *ctx, struct err *e) MUST_CHECK;
/* Raises or clears the problem for items that keep failing. */
void webhooks_report_blocked(struct sqlite3 *db);

/* ---- inside a store job ---- */
/* For a new or resumed webhook. Ends the backoff of every lane. */
int webhook_activate(struct sqlite3 *db, int64_t pipeline, struct err *e) MUST_CHECK;
/* ERR_GONE: an operation has moved or removed the lane's cursor meanwhile. */
int webhook_save_progress(struct sqlite3 *db, const struct webhook_progress *p,
                          struct err *e) MUST_CHECK;
/* ERR_CONFLICT: one is running. */
int webhook_start_replay(struct sqlite3 *db, int64_t pipeline, const struct webhook_cursor *range,
                         struct err *e) MUST_CHECK;
/* Returns 1, 0 if none was running, or an error. */
int webhook_cancel_replay(struct sqlite3 *db, int64_t pipeline, struct err *e) MUST_CHECK;
/* Makes the item that fails at this position a dead letter. Returns its lane, or an error. */
int webhook_skip(struct sqlite3 *db, int64_t pipeline, const struct position *position,
                 struct err *e) MUST_CHECK;
/* After a change of settings, which can change the next item of every lane. */
int webhook_forget_failures(struct sqlite3 *db, int64_t pipeline, struct err *e) MUST_CHECK;
/* These act on one dead letter, or on all if id is 0. They return the number, or an error. */
int dead_letters_retry(struct sqlite3 *db, int64_t pipeline, int64_t id, struct err *e) MUST_CHECK;
int dead_letters_discard(struct sqlite3 *db, int64_t pipeline, int64_t id,
                         struct err *e) MUST_CHECK;

#endif

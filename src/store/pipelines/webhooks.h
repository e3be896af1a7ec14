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

struct webhook {
    struct webhook_cursor cursors[LANE_COUNT];
    int64_t cursor_ms; /* the time of the last item that the live cursor passed */
    int64_t delivered, dead_letters, dead_in_a_row;
};

/* What one lane has done since its last commit. */
struct webhook_progress {
    int64_t pipeline;
    enum lane lane;
    struct webhook_cursor cursor;
    int64_t cursor_ms, delivered;
    /* If status is not 0, the item at cursor.after becomes a dead letter. */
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

/* ---- inside a store job ---- */
/* For a new or resumed webhook. */
int webhook_activate(struct sqlite3 *db, int64_t pipeline, struct err *e) MUST_CHECK;
int webhook_save_progress(struct sqlite3 *db, const struct webhook_progress *p,
                          struct err *e) MUST_CHECK;
/* ERR_CONFLICT: one is running. */
int webhook_start_replay(struct sqlite3 *db, int64_t pipeline, const struct webhook_cursor *range,
                         struct err *e) MUST_CHECK;
/* These act on one dead letter, or on all if id is 0. They return the number, or an error. */
int dead_letters_retry(struct sqlite3 *db, int64_t pipeline, int64_t id, struct err *e) MUST_CHECK;
int dead_letters_discard(struct sqlite3 *db, int64_t pipeline, int64_t id,
                         struct err *e) MUST_CHECK;

#endif

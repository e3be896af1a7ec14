/* shared_log: an instance's history in PostgreSQL.
 *
 * tm_entry holds compressed journal lines, keyed by the number of events up to their end. tm_head
 * holds the end of the log and its owner. Only the owner can move the head, which is the fence.
 * Functions that write wait for pg_confirm, unless noted. Errors are those of pg.h. */
#ifndef CLUSTER_SHARED_LOG_H
#define CLUSTER_SHARED_LOG_H

#include "base/buf.h"
#include "cluster/pg.h"
#include "history/journal/erasure.h"
#include "history/journal/replica.h"

#define SNAPSHOT_REMEDY "; run `tallyman cluster snapshot` while another node is active"

struct shared_log {
    struct pg pg;
    const char *instance;        /* borrowed */
    char key_id[SHA256_HEX_LEN]; /* of the key that signs heads */
    uint8_t owner[16];           /* random, because a counter could repeat after a failover */
    bool is_queue;
    struct buf body;
    struct ZSTD_CCtx_s *compressor;
};

struct shared_head {
    struct journal_position end;
    uint64_t confirmed;   /* events that the owner knows a replica to have */
    uint64_t beat;        /* rises with every write */
    uint64_t takeover_ms; /* the owner's setting; 0 if its version does not record it */
    bool vacant, ours;
    bool capture; /* the instance also has the queue's log */
};

/* The same log, for another connection. */
struct shared_log shared_log_like(const struct shared_log *log);
void shared_log_close(struct shared_log *log);

/* ERR_NOT_FOUND: there is no such instance. ERR_UNSUPPORTED: its format or signing key differs.
 * ERR_CORRUPT: it is halted. */
int shared_log_head(struct shared_log *log, struct shared_head *head, struct err *e) MUST_CHECK;
/* Passes some entries to fn, in order, starting with the first that ends at or after event number
 * `first`. Later ones end at `last` at most. Returns their number. fn must not use the log. */
int shared_log_read(struct shared_log *log, uint64_t first, uint64_t last, journal_span_fn *fn,
                    void *ctx, struct err *e) MUST_CHECK;

/* These return 1 if their condition held, and 0 if nothing changed. */
/* Takes ownership if the beat is still `beat`. The column `owner` then holds log->owner followed
 * by takeover_ms, so that older versions need no new column. */
int shared_log_claim(struct shared_log *log, uint64_t beat, uint64_t takeover_ms,
                     struct err *e) MUST_CHECK;
/* Appends if the log is ours and ends at `from`, which must be confirmed. */
int shared_log_append(struct shared_log *log, const struct journal_position *from,
                      const struct journal_span *span, struct err *e) MUST_CHECK;
/* Raises the beat if the log is ours, and reports its end, which is then confirmed. */
int shared_log_beat(struct shared_log *log, uint64_t confirmed, struct journal_position *end,
                    struct err *e) MUST_CHECK;

/* The events of one entry, by number and by id. */
struct shared_row {
    uint64_t first, last;
    struct uuid first_id, last_id;
};
/* Blanks the payloads that the set names in the entry that holds event number `event`. Returns
 * ERR_CONFLICT if the log is not ours or the entry changed meanwhile. Not confirmed. */
int shared_log_erase(struct shared_log *log, uint64_t event, const struct erasure_ids *set,
                     struct shared_row *row, struct err *e) MUST_CHECK;
/* Confirms every erasure that this connection has written or seen, if the log is still ours. */
int shared_log_confirm_erasure(struct shared_log *log, struct err *e) MUST_CHECK;

/* Tells the other nodes that this standby could serve. The offer ends with the connection, or after
 * two to three seconds. It releases the connection's other advisory locks. */
int shared_log_offer(struct shared_log *log, struct err *e) MUST_CHECK;
/* Returns 1 if another node has a current offer. */
int shared_log_has_offer(struct shared_log *log, struct err *e) MUST_CHECK;

/* Lets a standby take over without waiting. Best effort. */
void shared_log_release(struct shared_log *log);
/* Stops all writers permanently. Not confirmed, since the replicas may be what is missing. */
int shared_log_halt(struct shared_log *log, const char *reason, struct err *e) MUST_CHECK;

/* Adoption. Creates the tables, and locks the name for the life of the connection. */
int shared_log_prepare(struct shared_log *log, struct err *e) MUST_CHECK;
/* Stores an entry of an instance without a head. Not confirmed. */
int shared_log_upload(struct shared_log *log, const struct journal_span *span,
                      struct err *e) MUST_CHECK;
/* The end of the last entry, or the position of an empty history. */
int shared_log_uploaded(struct shared_log *log, struct journal_position *end,
                        struct err *e) MUST_CHECK;
int shared_log_create_head(struct shared_log *log, const struct journal_position *end,
                           struct err *e) MUST_CHECK;
/* Creates the head of the log `queue` and raises the instance's format, which ends any node that is
 * still running. */
int shared_log_add_queue(struct shared_log *log, const char *queue,
                         const struct journal_position *start, struct err *e) MUST_CHECK;

#endif

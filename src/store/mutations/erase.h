/* erase: finds one user's events in SQLite, a page at a time. No index covers distinct_id, because
 * every captured event would pay for it, so the searches scan on a reader's connection. */
#ifndef STORE_ERASE_H
#define STORE_ERASE_H

#include "store/mutations/mutation.h"

#define ERASE_PAGE_MAX 500
#define ERASE_IDS_MAX  1000
/* Of a group's ids. Escaped and listed twice, they stay below ClickHouse's limit on a statement. */
#define ERASE_BYTES_MAX (24 << 10)

/* The distinct ids that one search looks for. Call erase_ids_sort after filling it. */
struct erase_ids {
    size_t count;
    struct slice id[ERASE_IDS_MAX];
    struct slice hashed_in; /* a project's name, if these are the ids' hashes in hex */
    /* Of an erasure that is repeated, as in ERASURE_COVERS. Otherwise they are 0. */
    int64_t below_id, below_revision, until_ms;
};
void erase_ids_sort(struct erase_ids *ids);

struct erase_match {
    int64_t id; /* the row that matched */
    struct uuid uuid;
    struct event_head remote; /* the event ID and revision of the row */
    int64_t changed_ms;       /* when it was received or corrected */
};

struct erase_page {
    int64_t project;
    struct erase_ids ids;
    int64_t after; /* the scan starts after this row, and leaves the last one it read here */
    bool more;
    size_t scanned, count;
    int64_t reassigned; /* see erasure_count_reassigned */
    struct erase_match matches[ERASE_PAGE_MAX];
};

int erase_find_rejected(struct sqlite3 *db, struct erase_page *page, struct err *e) MUST_CHECK;
/* Searches the body of a refused request, which may be a batch, malformed or cut off. Returns 1 if
 * it has one of the ids as a string value, or as a number in an id field, else 0 or an error. */
int erase_body_names_user(struct slice body, const struct erase_ids *ids, struct err *e) MUST_CHECK;
/* Includes uncorrected events held for webhooks, which ClickHouse may no longer show. */
int erase_find_queued(struct sqlite3 *db, struct erase_page *page, struct err *e) MUST_CHECK;
/* Events that a correction in the outbox assigns to the user. */
int erase_find_corrected(struct sqlite3 *db, struct erase_page *page, struct err *e) MUST_CHECK;
/* In a store job: what to do with a match's event. Fills *head, and returns one of these, or an
 * error. That is ERR_CONFLICT if nobody can tell whose event it is. */
enum erase_verdict { ERASE_DELETE, ERASE_LEAVE, ERASE_BEING_REASSIGNED };
int erase_judge(struct store *s, const struct erase_page *page, const struct erase_match *match,
                bool delivered, struct event_head *head, struct err *e) MUST_CHECK;
/* In a store job. Returns 1, or 0 if the entry is gone already. */
int erase_remove_rejected(struct store *s, int64_t project, int64_t id, struct err *e) MUST_CHECK;

#endif

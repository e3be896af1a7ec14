/* What the files of POST /files/receipts share. */
#ifndef FILES_INGEST_RECEIPTS_H
#define FILES_INGEST_RECEIPTS_H

#include "files/ingest/internal.h"
#include "files/package/lookup.h"

constexpr size_t ASKED_FILES_MAX = 1000;

enum asked_state : uint8_t { ASKED_ABSENT, ASKED_ACCEPTED, ASKED_DELETED, ASKED_UNAVAILABLE };

struct asked_file {
    char id[UPLOAD_ID_LEN + 1];        /* "" if no file has its name and content */
    char checksum[BLAKE3_HEX_LEN + 1]; /* of a question by name */
    const char *name;                  /* likewise */
    enum asked_state state;
    bool is_withheld; /* why it is ASKED_UNAVAILABLE */
    struct slice receipt;
    struct slice record;     /* in the ledger, if it was archived */
    const char *destination; /* the response's field, or nullptr */
    const char *message;     /* likewise */
};

struct receipts_question {
    struct op op; /* first, because the request's thread gets a pointer to it */
    struct metadata named;
    bool by_name, finds_deleted, checks_destination;
    struct slice metadata;
    uint64_t max_age_ms;
    size_t count;
    struct asked_file files[ASKED_FILES_MAX];
    struct arena texts;
    struct buf answer;
    struct err failure;
};

/* Finds the accepted files that are lost, and with checks_destination where the others are. Has a
 * missing file sent again from its local copy. A file without one becomes ASKED_ABSENT. */
int receipts_check_deliveries(struct receipts_question *q, struct err *e) MUST_CHECK;

#endif

/* The file DATA/history-mark holds the furthest position of the history that was recorded. It lies
 * outside journal/, so it shows when the journal was cut or replaced. The epoch is then renewed.
 *
 * A position is recorded before it is signed. Any thread may call mark_advance, which blocks. */
#ifndef JOURNAL_MARK_H
#define JOURNAL_MARK_H

#include <pthread.h>

#include "history/journal/epoch.h"
#include "history/journal/journal.h"

#define MARK_FILE "history-mark"

struct mark_record {
    uint64_t events; /* little-endian in the file */
    struct uuid last_id;
    uint8_t head[SHA256_LEN];
    uint8_t has_epoch, unused[7];
    uint8_t checksum[SHA256_LEN];
};

struct mark {
    const char *data;
    struct journal *journal;
    pthread_mutex_t lock;
    bool checked; /* the journal extends `saved` */
    bool stored;  /* the file holds `saved` */
    struct mark_record saved;
};

/* Reads the file into `saved`; only `data` need be set. ERR_CORRUPT if the file is damaged. A
 * missing file gives the empty history. */
int mark_load(struct mark *m, struct err *e) MUST_CHECK;
/* Records a complete frontier durably, and gives the epoch under which it may be signed. */
int mark_advance(struct mark *m, const struct journal_frontier *f, char epoch[EPOCH_LEN + 1],
                 struct err *e) MUST_CHECK;

#endif

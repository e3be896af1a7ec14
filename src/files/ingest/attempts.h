/* attempts: appends that were refused for want of room (internal to ingest/tus).
 *
 * A client that keeps asking while the server says "later" must not lose its upload for it
 * (artifacts.md 8.1): such a refusal counts as activity. In memory only, the last ATTEMPTS_MAX ids:
 * what is forgotten, or lost with the process, expires by its files. A complete part of a parallel
 * upload is noted too, and renewed while its client sends other parts. Threads: any. */
#ifndef INGEST_TUS_ATTEMPTS_H
#define INGEST_TUS_ATTEMPTS_H

#include <pthread.h>
#include <stdint.h>

#include "files/upload/upload.h"
#include "http/forwarded.h"

#define ATTEMPTS_MAX 1024

struct attempts {
    pthread_mutex_t lock; /* no other is taken under it */
    unsigned next;        /* the one to be used anew */
    struct {
        char id[UPLOAD_ID_LEN];
        int64_t at_ms;                  /* Unix time; 0: none */
        bool waiting;                   /* a complete part that no final request has used */
        char address[HTTP_ADDRESS_MAX]; /* of that part's client */
    } slot[ATTEMPTS_MAX];
};

void attempts_init(struct attempts *t); /* zeroed memory */
void attempts_destroy(struct attempts *t);
void attempts_note(struct attempts *t, const char *id);
/* Bytes of a part have arrived: renews the address's waiting parts, which it joins if complete. */
void attempts_note_part(struct attempts *t, const char *id, const char *address, bool complete);
/* True, with its client's address, if the upload is a waiting part. */
bool attempts_is_waiting(struct attempts *t, const char *id, char address[HTTP_ADDRESS_MAX]);
void attempts_end_waiting(struct attempts *t, const char *id);
/* When the last one was; 0: none that is known. */
int64_t attempts_last_ms(struct attempts *t, const char *id);

#endif

/* send: uploads one file, or continues its saved upload. */
#ifndef CLIENT_PUT_SEND_H
#define CLIENT_PUT_SEND_H

#include "client/put/job.h"

/* One file, up to the point at which something is printed about it. */
struct put_attempt {
    struct put_file *file;
    struct tus_content content;
    struct tus_upload upload;
    enum tus_end end;
    bool reached_server; /* false if the file could not be used */
    const char *code;    /* then the failure's code; upload.err has its text */
    bool quiet;          /* `notes` takes its messages for standard error, each with a NUL */
    struct buf notes;
};

/* Changes nothing in *j but the file. If it is quiet, any thread may call it, with a client that
 * does not retry. Pass *out to one of the next two. */
void put_attempt(const struct put_job *j, struct client *c, struct put_file *file, bool quiet,
                 struct put_attempt *out);
/* Reports the result, or with --verified leaves an accepted file to be confirmed. */
void put_attempt_finish(struct put_job *j, struct put_attempt *a);
/* Leaves the upload for another attempt. */
void put_attempt_free(struct put_attempt *a);

/* The first two in one. */
void put_send(struct put_job *j, struct put_file *file);

#endif

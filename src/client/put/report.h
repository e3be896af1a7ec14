/* report: prints the result of a file, and sets its verdict to PUT_DONE, PUT_WITHHELD or
 * PUT_FAILED. With --json, standard output has a line for every file. */
#ifndef CLIENT_PUT_REPORT_H
#define CLIENT_PUT_REPORT_H

#include "client/put/job.h"

#define PUT_CODE_FAILED  "failed"
#define PUT_CODE_STOPPED "stopped"
#define PUT_CODE_FILE    "file"    /* it cannot be read, or is not what it was */
#define PUT_CODE_SESSION "session" /* its saved upload cannot be used now */

/* Only with --json. `expires` may be "". */
void put_report_json_error(const struct put_options *o, const char *shown, const char *code,
                           const char *message, const char *expires);
/* The message names the file. */
void put_report_failure(const struct put_job *j, struct put_file *file, const char *code,
                        const char *message);
/* Of an upload, or of the wait for its delivery, that did not end with TUS_ACCEPTED. */
void put_report_upload(const struct put_job *j, struct put_file *file, const struct tus_upload *u,
                       enum tus_end end);
/* The server has only the file's earlier content. */
void put_report_change(const struct put_job *j, struct put_file *file);
/* Reports a change instead if the file no longer has its checksum. `is_untouched` spares reading
 * it. */
void put_report_receipt(const struct put_job *j, struct put_file *file, struct slice receipt,
                        bool is_untouched);
/* Of a file whose verdict needs no further request. */
void put_report_verdict(struct put_job *j, struct put_file *file);

#endif

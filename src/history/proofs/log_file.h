/* Reads and verifies any file that `tallyman check` accepts, in one pass. An export is streamed.
 * Every other form is loaded whole, and verified by log_proof_open. */
#ifndef INGEST_HISTORY_LOG_FILE_H
#define INGEST_HISTORY_LOG_FILE_H

#include "history/proofs/log_period.h"
#include "os/text_file.h"

#define PROOF_FILE_MAX (64u << 20) /* a proof with its event, even if indented or escaped */

/* Returns ERR_CORRUPT if the file is malformed or does not verify, ERR_IO or ERR_NO_MEMORY. The
 * error names the file. Call log_proof_free in every case. The path "-" is standard input.
 * An export's events are counted in `period`, unless that is NULL. */
int log_file_load(const char *path, const struct note_verifier *v, struct log_period *period,
                  struct log_proof *out, struct err *e) MUST_CHECK;
/* The same for an open file. */
int log_file_read(struct text_file *file, const char *name, const struct note_verifier *v,
                  struct log_period *period, struct log_proof *out, struct err *e) MUST_CHECK;

#endif

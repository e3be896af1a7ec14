/* What `tallyman check` shares with `tallyman head --checkpoint`. */
#ifndef CLI_CHECK_H
#define CLI_CHECK_H

#include "history/proofs/log_proof.h"

/* Like log_proof_extends, but also reports a changed origin on standard error. */
int check_since(const char *verb, const struct log_proof *p, const struct log_proof *old,
                struct err *e) MUST_CHECK;
/* Prints the error and returns the exit code. */
int check_failure(const char *verb, int code, const struct err *e);

#endif

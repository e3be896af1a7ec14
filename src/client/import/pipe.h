/* Turns an input that can be read only once into a file, so that it is checked like one. */
#ifndef CLIENT_IMPORT_PIPE_H
#define CLIENT_IMPORT_PIPE_H

#include "base/err.h"

/* Reads `fd` to its end. *copy becomes a temporary file without a name, which the caller closes. */
int import_pipe_copy(int fd, const char *name, int *copy, struct err *e) MUST_CHECK;

#endif

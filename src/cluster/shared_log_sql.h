/* What the files that hold statements for PostgreSQL share. */
#ifndef CLUSTER_SHARED_LOG_SQL_H
#define CLUSTER_SHARED_LOG_SQL_H

#include <endian.h>

#include "cluster/shared_log.h"

#define BIGINT(n)    slice_of(&(uint64_t){htobe64(n)}, sizeof(uint64_t))
#define BYTES(array) slice_of(array, sizeof(array))
/* The first parameter of each statement is the log's name. */
#define RUN(log, e, sql, ...) \
    shared_log_run(log, sql,  \
                   (struct slice[PG_PARAMETERS_MAX]){slice_cstr((log)->instance), __VA_ARGS__}, e)

/* The parameters end at the first without a pointer. */
int shared_log_run(struct shared_log *log, const char *sql, const struct slice *parameters,
                   struct err *e);
/* Both leave their result in log->body. ERR_CORRUPT comes without a message. */
int shared_log_compress(struct shared_log *log, struct slice plain, struct err *e) MUST_CHECK;
int shared_log_decompress(struct shared_log *log, struct slice frame, struct err *e) MUST_CHECK;

#endif

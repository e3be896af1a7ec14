/* restore_summary: the list that ends a restore. */
#ifndef CLI_RESTORE_SUMMARY_H
#define CLI_RESTORE_SUMMARY_H

#include "backup/backup.h"

void restore_summary_print(const struct restore_result *result, const char *data);
/* The same, as further fields of an open JSON object. */
void restore_summary_put_json(struct buf *out, const struct restore_result *result,
                              const char *data);

/* Describes the time up to which a backup is complete, and returns `out`. */
#define RESTORE_START_BYTES 80
const char *restore_describe_start(char out[RESTORE_START_BYTES], uint64_t started_ms,
                                   const char *made_at);

#endif

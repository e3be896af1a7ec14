/* put_input: turns the operands of `put` into files: expands folders and copies standard input. */
#ifndef CLIENT_PUT_INPUT_H
#define CLIENT_PUT_INPUT_H

#include "client/tus_client.h"

#define PUT_LIST_BYTES_MAX (256u << 20)

/* An entry is a path and the name to upload it under, each followed by a NUL. */
void put_input_append(struct buf *files, const char *path, const char *filename);
bool put_input_next(struct slice *files, const char **path, const char **filename);
/* Appends the operand, or for a folder every file below it, in name order and named by its path
 * within the folder. Skips session_dir, links to folders and special files. For each folder that
 * cannot be read, appends its path and a message to *unreadable, and goes on. */
int put_input_add(struct buf *files, struct buf *unreadable, const char *operand,
                  const char *session_dir, struct err *e) MUST_CHECK;
/* Prints one warning if different files among the `count` entries have the same name. */
void put_input_warn_of_same_names(struct slice files, size_t count);

/* Copies standard input to a file in dir: the server needs its size and checksum up front. The
 * file is named after *target and the content, so a repeated command continues the same upload. */
int put_input_spool(const char *dir, struct client *c, const struct tus_session *target,
                    char path[TUS_PATH_MAX], struct err *e) MUST_CHECK;
/* True if the path has the name of such a copy. */
bool put_input_is_spool(const char *path);
/* Reports each copy in dir that is not being written, and returns their number. */
size_t put_input_report_spools(const char *dir);
/* Removes the file if put_input_spool created it in dir. */
void put_input_remove_spool(const char *dir, const char *path);

#endif

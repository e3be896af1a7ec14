/* put_folder: which folder a file of `put` belongs to, and the lock that lets only one command at a
 * time send a folder to a target.
 *
 * A file's folder is its path without its upload name, and ends in a slash. So `put dir` and
 * `put dir/a` agree that dir/a belongs to dir/. */
#ifndef CLIENT_PUT_FOLDER_H
#define CLIENT_PUT_FOLDER_H

#include "client/put_list.h"

struct put_folder {
    char path[TUS_PATH_MAX]; /* absolute, with links resolved */
    char key[PUT_KEY_SIZE];  /* of the path, and the target's server, project and metadata */
};

/* How many bytes of `path` name its folder. False if it does not end in `filename`. */
bool put_folder_length(const char *path, const char *filename, size_t *length);
/* False if `path` is not a folder. An empty path stands for the current one. */
bool put_folder_named(const struct tus_session *target, struct slice path, struct put_folder *out);
/* For a session, whose file is absolute. */
bool put_folder_of(const struct tus_session *file, struct put_folder *out);

/* Locks all of `keys`, PUT_KEY_SIZE bytes each, or none. False if another command has one.
 * Otherwise close *fd to unlock; it is negative if the session directory cannot hold locks. */
bool put_folders_try_lock(const char *dir, struct slice keys, bool create, int *fd);

#endif

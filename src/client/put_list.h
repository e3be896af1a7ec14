/* put_list: the files of a `put` command, saved so that it can be resumed or repeated.
 *
 * KEY.list in the session directory holds NUL-terminated fields: a format tag, the server, the
 * project, then a path and an upload name for each file. It never changes, and the process that
 * works on it holds a lock. An accepted file's session is renamed to KEY.done and kept while an
 * unfinished list names the file, so that uploading it again only fetches its receipt. Before
 * it is removed, the file of a folder gets a lasting record (put_records.h).
 *
 * The list of a command with --meta begins with two more fields: another tag and the metadata.
 * Releases that would upload the files without it cannot read such a list. */
#ifndef CLIENT_PUT_LIST_H
#define CLIENT_PUT_LIST_H

#include "client/put_input.h"

#define PUT_KEY_SIZE 33

/* Identifies a file and its target, whatever its content. */
void put_key(const struct tus_session *s, char key[PUT_KEY_SIZE]);
/* Saves and locks a list of put_input entries for the server and project of *target. */
int put_list_save(const char *dir, const struct tus_session *target, struct slice files,
                  struct tus_kept *kept, bool *existed, struct err *e) MUST_CHECK;
/* Visits each list's files that are not accepted yet, and then those that have changed since, as
 * put_input entries. False if a list is in use or unreadable, which is reported, or if a visit
 * returned false. */
typedef bool put_list_fn(void *ctx, const struct tus_session *target, struct slice files);
bool put_list_resume(const char *dir, put_list_fn *visit, void *ctx);
/* Removes finished lists and unneeded KEY.done files. Returns how many files idle lists await. */
size_t put_list_clean(const char *dir);
/* Gives each KEY.done of a folder its record. */
void put_list_record(const char *dir);

/* Removes the lists of a command's earlier attempts: those that share a file with `files` and need
 * nothing else. If the command has succeeded, that includes lists that wait for files that are
 * gone, and each such file is reported. Otherwise the command's own list must be saved. */
void put_list_supersede(const char *dir, const struct tus_session *target, struct slice files,
                        bool succeeded);

/* Closes the session and keeps it as KEY.done. */
void put_mark_done(const char *dir, const struct tus_session *s, struct tus_kept *kept);
/* Removes KEY.done, because the server no longer has the file. */
void put_forget(const char *dir, const struct tus_session *s);
/* Moves KEY.done back to session_path if the content is unchanged, and removes it otherwise. */
void put_reopen_done(const char *dir, const struct tus_session *s, const char *session_path);
/* Removes KEY.done and returns true if the file has changed since its receipt. A file with the same
 * size and an earlier modification time than its upload is not read. */
bool put_forget_if_changed(const char *dir, const struct tus_session *s);

#endif

/* put_records: folders.sqlite in the session directory, which remembers the accepted files of each
 * folder after its `put` has ended.
 *
 * A record is made from a KEY.done file before that is removed (put_list.h), so a kill at any
 * moment leaves one of the two. A lost record costs a second copy, and nothing else. */
#ifndef CLIENT_PUT_RECORDS_H
#define CLIENT_PUT_RECORDS_H

#include "client/put_folder.h"

struct put_records {
    struct sqlite3 *db;
    struct sqlite3_stmt *find, *add;
};

struct put_record {
    char object_id[TUS_ID_MAX]; /* "" if there is no record */
    char checksum[TUS_CHECKSUM_LEN + 1];
    char stamp[OS_FILE_STAMP_SIZE];
    uint64_t size_bytes;
};

bool put_records_exist(const char *dir);
/* Creates the database if it is missing, and replaces it with a warning if it is damaged. Close it
 * in every case. */
int put_records_create(struct put_records *r, const char *dir, struct err *e) MUST_CHECK;
int put_records_open(struct put_records *r, const char *dir, struct err *e) MUST_CHECK;
void put_records_close(struct put_records *r);

/* Other commands wait for a transaction, so read no file's content within one. put_records_end
 * commits if `result` is 0, and otherwise rolls back and returns it. */
int put_records_begin(struct put_records *r, struct err *e) MUST_CHECK;
int put_records_end(struct put_records *r, int result, struct err *e) MUST_CHECK;

/* From now on, the folder's accepted files get records. Drops those of files that are gone. */
int put_records_keep_folder(struct put_records *r, const struct put_folder *folder,
                            struct err *e) MUST_CHECK;
/* Drops the records of folders that no longer exist and were not sent for over a year. */
int put_records_expire(struct put_records *r, struct err *e) MUST_CHECK;

int put_records_find(struct put_records *r, const char *folder_key, const char *name,
                     struct put_record *out, struct err *e) MUST_CHECK;
/* Does nothing unless the file's folder is kept. */
int put_records_add(struct put_records *r, const struct tus_session *accepted,
                    struct err *e) MUST_CHECK;
int put_records_restamp(struct put_records *r, const char *folder_key, const char *name,
                        const char *stamp, struct err *e) MUST_CHECK;

#endif

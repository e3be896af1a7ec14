/* name_match: finds the newest file of a name in delivery.sqlite, for a sender that has no record
 * of what it sent. A file that is not indexed yet, or no longer, is not found. All calls block. */
#ifndef FILES_PACKAGE_NAME_MATCH_H
#define FILES_PACKAGE_NAME_MATCH_H

#include "files/upload/upload.h"
#include "store/db.h"

struct name_match {
    const char *data, *project;
    struct uploads *uploads;
    struct sqlite3 *db;
    struct sqlite3_stmt *newest; /* nullptr: nothing is indexed */
};

/* Set the first three members, and close it in every case. */
int name_match_open(struct name_match *m, struct err *e) MUST_CHECK;
void name_match_close(struct name_match *m);
/* Sets `object_id` if the newest file of that name has this checksum (without its prefix) and the
 * same keys and values as the Upload-Metadata list `metadata`. Otherwise it becomes "". */
int name_match_find(struct name_match *m, const char *name, const char *checksum,
                    struct slice metadata, char object_id[UPLOAD_ID_LEN + 1],
                    struct err *e) MUST_CHECK;

#endif

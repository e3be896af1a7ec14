/* project_files: deletes the files of a project that is being deleted.
 *
 * The deletion ends the project's retention (retention.h), so the delivery process checks each
 * file's destination and removes the local copy. This module then deletes the name and metadata, as
 * a request to delete the file would (file_deletion.h). All calls block. */
#ifndef FILES_DELIVERY_PROJECT_FILES_H
#define FILES_DELIVERY_PROJECT_FILES_H

#include "files/upload/upload.h"

struct project_files {
    const char *data, *project;
    struct uploads *uploads;
    int64_t after; /* files accepted until then belong to an earlier project of that name */
    bool discards; /* local copies go without a check of the destination */
};

struct project_files_left {
    int64_t files; /* 0: nothing is left */
    int64_t local, local_bytes;
    int64_t kept;   /* local copies whose check has failed, or is impossible */
    int64_t unsent; /* other local copies, which are waiting to be sent again after a failure */
    int64_t given_up, given_up_bytes;  /* of a preview: other local copies, never delivered */
    char unchecked[UPLOAD_ID_LEN + 1]; /* one that Canner delivered, and so has no check; or "" */
};

/* Counts what a deletion would delete. Reads the whole uploads folder. */
int project_files_preview(const struct project_files *p, struct project_files_left *out,
                          struct err *e) MUST_CHECK;
/* Requests the deletion of some files whose local copy is gone, or is discarded. Repeat it until
 * none is left. */
int project_files_delete(const struct project_files *p, struct project_files_left *out,
                         struct err *e) MUST_CHECK;

#endif

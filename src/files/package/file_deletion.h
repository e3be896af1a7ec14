/* file_deletion: the record of a file that was deleted on request, and the removal of its files.
 *
 * The record is a non-empty marker, DATA/given-up/ID, and is permanent. requests/ID.delete exists
 * from before the marker is written until the deliverer has removed everything. A request without
 * such a marker was never acknowledged, and removes nothing. All calls block. */
#ifndef FILES_PACKAGE_FILE_DELETION_H
#define FILES_PACKAGE_FILE_DELETION_H

#include "files/package/delivery_plan.h"

#define FILE_DELETION_ERROR_SIZE 300

struct file_deletion {
    char object_id[UPLOAD_ID_LEN + 1];
    char project[UPLOAD_PROJECT_MAX + 1];      /* "" if the upload's metadata was lost */
    char package_id[DELIVERY_PACKAGE_LEN + 1]; /* merged if with_project; else its identity one */
    uint64_t accepted_at, deleted_ms;
    bool receipt_withheld; /* the receipt awaited a verification that will never come */
    bool with_project;     /* part of its project's deletion, so a restore does not repeat it */
};

/* Whether the file has a deletion's marker, even a damaged one. */
bool file_is_deleted(const char *data, const char *object_id);
/* ERR_NOT_FOUND if the marker is absent or empty, and ERR_CORRUPT if it is damaged. */
int file_deletion_read(const char *data, const char *object_id, struct file_deletion *out,
                       struct err *e) MUST_CHECK;
int file_deletion_read_at(const char *path, const char *object_id, struct file_deletion *out,
                          struct err *e) MUST_CHECK;
int file_deletion_parse(struct slice marker, const char *object_id, struct file_deletion *out,
                        struct err *e) MUST_CHECK;
/* Writes the marker durably. Beside a deliverer, hold given_up_lock and leave the request first. */
int file_deletion_commit(const char *data, const struct file_deletion *deletion,
                         struct err *e) MUST_CHECK;

/* True while the request exists. `error` then says why the last attempt failed, or is empty. */
bool file_deletion_is_pending(const char *data, const char *object_id,
                              char error[FILE_DELETION_ERROR_SIZE]);
/* Stores that text in the request, if the disk allows. Returns true if it differs from the last. */
bool file_deletion_set_error(const char *data, const char *object_id, const char *error);
/* Updates the server's problems from the requests. */
void file_deletion_report(const char *data);

/* ---- file_removal.c ---- */
/* Leaves the request again if any of the file's data exists, as it does after a restore. */
int file_removal_resume(const char *data, const struct file_deletion *deletion,
                        struct err *e) MUST_CHECK;
/* The same for every intact marker. */
int file_removal_resume_all(const char *data, struct err *e) MUST_CHECK;
/* Durably removes the parts from which a project's files were concatenated. A part need not name
 * its project, so call this while the files still have their metadata. */
int file_removal_remove_parts(const char *data, const char *project, struct err *e) MUST_CHECK;
/* Unlinks the bytes of each file whose deletion is pending, which takes no space. The requests
 * stay. The caller holds ledger_lock exclusively, and nothing is being built or sent. */
void file_removal_free_space(const char *data);
/* Durably removes the file's data outside the databases. Returns ERR_NOT_READY if a large file has
 * not been freed by until_ns. The caller holds ledger_lock exclusively. */
int file_removal_run(const char *data, const struct file_deletion *deletion, uint64_t until_ns,
                     struct err *e) MUST_CHECK;

#endif

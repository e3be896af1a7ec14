/* deleted_project: keeps the files of a deleted project apart from a new project of the same name.
 *
 * Receipts, plans and proofs never change, and they know a project only by name. So
 * DATA/deleted-projects/NAME holds a cutoff in Unix seconds: a file accepted at or before it
 * belongs to no current project.
 *
 * A clock that is set back would put new files behind the cutoff. But a deletion frees the name
 * only after it has deleted each file by its ID, so the cutoff can then be lowered to where it
 * stood before. Only deletions by releases before 0.12.0 left files. All calls block. */
#ifndef ARTIFACT_PACKAGE_DELETED_PROJECT_H
#define ARTIFACT_PACKAGE_DELETED_PROJECT_H

#include "files/upload/upload.h"

#define DELETED_PROJECTS_FOLDER "deleted-projects"
/* Version 0.10.0 and earlier wrote this for a project with a given-up file that had no readable
 * receipt, and never finished that deletion. Finishing it replaces the value. */
#define CUTOFF_STUCK INT64_MAX

/* *cutoff is 0 if no project of that name was deleted. */
int deleted_project_cutoff(const char *data, const char *name, int64_t *cutoff,
                           struct err *e) MUST_CHECK;
/* The highest that it has been, which is another value after each deletion. */
int deleted_project_highest_cutoff(const char *data, const char *name, int64_t *cutoff,
                                   struct err *e) MUST_CHECK;
/* For a file of a project that is not being deleted: durably lowers a cutoff that would cover it.
 * ERR_CONFLICT if the files of an earlier project may be in the way. */
int deleted_project_admit(const char *data, const char *name, int64_t accepted_at,
                          struct err *e) MUST_CHECK;
/* ERR_NOT_FOUND if a file accepted at that time belongs to a deleted project. */
int deleted_project_check_file(const char *data, const char *name, int64_t accepted_at,
                               struct err *e) MUST_CHECK;
/* True if such a file's name and metadata are only for administrators: its project was deleted, or
 * the cutoff cannot be read. */
bool deleted_project_hides_file(const char *data, const char *name, int64_t accepted_at);
/* ERR_CONFLICT unless all accepted files of the project are verified at their destination.
 * Otherwise *cutoff covers them all. Reads the whole uploads folder. */
int deleted_project_check_delivered(const char *data, struct uploads *uploads, const char *name,
                                    int64_t *cutoff, struct err *e) MUST_CHECK;
/* Durable when it returns. */
int deleted_project_commit(const char *data, const char *name, int64_t cutoff, bool ends_retention,
                           struct err *e) MUST_CHECK;

/* For the files of all deleted projects, removes proofs/ID.info, which only webhooks read, and the
 * metadata in the uploads/ID.info of given-up files, which no retention reaches. */
int deleted_project_remove_metadata(const char *data, struct uploads *uploads,
                                    struct err *e) MUST_CHECK;
/* The same for one file, if its project was deleted. Both are durable when they return. */
int deleted_project_remove_file_metadata(const char *data, const char *name, int64_t accepted_at,
                                         const char *object_id, struct err *e) MUST_CHECK;

#endif

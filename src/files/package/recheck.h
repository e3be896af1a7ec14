/* recheck: a directory destination may have stayed on the machine that made a backup. So
 * after a restore, each package that has a local copy is checked there again. The same follows the
 * replacement of the directory's disk.
 *
 * The delivery process owns the index, so others leave it a request. A package that fails the check
 * keeps its local copy until it passes, is sent again, or the operator has reviewed it. One without
 * a local copy is not checked, and is unconfirmed until that review. */
#ifndef FILES_PACKAGE_RECHECK_H
#define FILES_PACKAGE_RECHECK_H

#include "files/package/delivery_index.h"

/* Requests the check, durably, and counts the files that it covers. */
int recheck_request(const char *data, int64_t *files, struct err *e) MUST_CHECK;
/* Requests that the files reported as missing are taken as collected by consumers. */
int recheck_request_review(const char *data, struct err *e) MUST_CHECK;
/* Durably requests that a file's package be sent from its local copy to the project's current
 * destination, where an intact copy is only verified. It does nothing for a package that is purged,
 * or a file that was deleted or given up. Any thread; ERR_OVERLOADED if too many requests wait. */
int recheck_request_resend(const char *data, const char *object_id, struct err *e) MUST_CHECK;
/* True until the delivery process has taken up that request. */
bool recheck_resend_waits(const char *data, const char *object_id);

/* ---- for the delivery process ---- */
/* Ends the state `verified` of the file's package, so that a retry sends it. A package whose purge
 * may have begun keeps it, and gets the retry's check. ERR_NOT_READY while a worker has it. */
int recheck_resend(struct delivery_index *ix, const char *data, const char *object_id,
                   int64_t now_ms, struct err *e) MUST_CHECK;
/* Marks the packages if the check was requested. Call it before any purge starts. */
int recheck_begin(struct delivery_index *ix, const char *data, struct err *e) MUST_CHECK;
/* Durably marks the packages that were delivered to this directory, and counts those to check. */
int recheck_directory(struct delivery_index *ix, const char *directory, int64_t *packages,
                      struct err *e) MUST_CHECK;
/* Records a failed check, which is repeated at due_ms. */
int recheck_postpone(struct delivery_index *ix, const char *package_id, int64_t due_ms,
                     int64_t now_ms, const char *cause, struct err *e) MUST_CHECK;
/* Returns the packages that were found missing to their ordinary retention, and confirms those
 * without a local copy. */
int recheck_review(struct delivery_index *ix, int64_t now_ms, struct err *e) MUST_CHECK;

#endif

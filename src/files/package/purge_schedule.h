/* purge_schedule: the changes of delivery.sqlite that move, postpone or cancel a purge. The rules
 * of delivery_index.h apply. */
#ifndef FILES_PACKAGE_PURGE_SCHEDULE_H
#define FILES_PACKAGE_PURGE_SCHEDULE_H

#include "files/package/delivery_index.h"
#include "files/package/retention.h"

/* Lists the projects that have verified packages, as names of UPLOAD_PROJECT_MAX + 1 bytes. */
int purge_schedule_projects(struct delivery_index *ix, struct buf *names, struct err *e) MUST_CHECK;
/* Applies the rules to the project's next batch of packages. Failed purges become due, since the
 * change may be their remedy. Those already due stay: a purge reads the rules itself. */
int purge_schedule_apply(struct delivery_index *ix, const char *project,
                         const struct retention_rules *rules, int64_t now_ms,
                         struct local_copy_cursor *cursor, struct err *e) MUST_CHECK;
/* Sets the time, which may be RETENTION_NEVER, and clears the error. With `checked`, it also ends
 * the request for a check. */
int purge_schedule_set(struct delivery_index *ix, const char *package_id, int64_t due_ms,
                       int64_t now_ms, bool checked, struct err *e) MUST_CHECK;
/* Postpones all due purges that share the project and the destination of this package. */
int purge_schedule_postpone_all(struct delivery_index *ix, const char *package_id, int64_t due_ms,
                                int64_t now_ms, const char *text, struct err *e) MUST_CHECK;
/* verified -> retry_wait. The package leaves the feed until it is verified again. */
int purge_schedule_redeliver(struct delivery_index *ix, const char *package_id, int64_t due_ms,
                             int64_t now_ms, const char *text, struct err *e) MUST_CHECK;

#endif

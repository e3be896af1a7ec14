/* retention: decides when the local copy of a verified package is deleted.
 *
 * The project's current setting decides, with one exception. Version 0.1.0 applied a retention only
 * to new packages, so a value stored by it is not retroactive: until it is set again, a package
 * keeps the longer of that value and the one in its plan. An upgrade therefore deletes nothing.
 *
 * A project's deletion ends its retention. Before version 0.12.0, its last settings stayed in force
 * instead. DATA/deleted-projects/NAME.retention has a line for each deletion. All calls block. */
#ifndef FILES_PACKAGE_RETENTION_H
#define FILES_PACKAGE_RETENTION_H

#include "files/package/delivery_plan.h"
#include "store/db.h"

#define RETENTION_NEVER INT64_MAX

struct retention_policy {
    bool known; /* if not, the retention in the package's plan applies */
    bool retroactive, consumers_remove;
    int64_t ms;           /* below 1: forever */
    uint32_t destination; /* a checksum, because another one may be a failed check's remedy */
};

/* The policies of all projects that have had one name. */
struct retention_rules {
    int64_t cutoff; /* files accepted after it belong to the current project */
    struct retention_policy current;
    struct buf deleted;
};

/* Unreadable settings are an error, never a default. Free *out in every case. */
int retention_rules_read(struct artifact_sinks *sinks, const char *project,
                         struct retention_rules *out, struct err *e) MUST_CHECK;
void retention_rules_free(struct retention_rules *rules);
uint32_t retention_rules_checksum(const struct retention_rules *rules);
struct retention_policy retention_policy_of(const struct retention_rules *rules,
                                            int64_t accepted_at);
/* The same for a single file. */
int retention_policy_read(struct artifact_sinks *sinks, const struct delivery_artifact *file,
                          struct retention_policy *out, struct err *e) MUST_CHECK;

/* A package's retention, given the one in its plan; -1 means forever. */
int64_t retention_effective_ms(const struct retention_policy *policy, int64_t planned_ms);
/* Its end in Unix milliseconds, or RETENTION_NEVER. One that a deletion ended is always over. */
int64_t retention_end_ms(int64_t verified_at, int64_t retention_ms);

/* Durably records the settings of a project that is being deleted, for files up to `cutoff`. With
 * `ends`, their retention is over. */
int retention_record_deletion(const char *data, const char *project, int64_t cutoff, bool ends,
                              struct err *e) MUST_CHECK;
/* Deletions that ended the retention covered the files accepted in (*after, *through]. Both are 0
 * if there was none. */
int retention_ended_range(const char *data, const char *project, int64_t *after, int64_t *through,
                          struct err *e) MUST_CHECK;
/* ERR_CORRUPT if that record is damaged. */
int retention_check_record(const char *data, const char *project, struct err *e) MUST_CHECK;

/* ---- the local copies of a project, in delivery.sqlite ---- */

struct local_copy {
    char package_id[DELIVERY_PACKAGE_LEN + 1];
    int64_t accepted_at, verified_at, planned_ms;
    int64_t purge_ms; /* as scheduled, or RETENTION_NEVER */
    bool failed;      /* the last attempt to purge it did */
    int64_t files, bytes;
};
struct local_copy_cursor { /* zeroed at first */
    int64_t created_at;
    char package_id[DELIVERY_PACKAGE_LEN + 1];
    bool done;
};
typedef int local_copy_fn(void *ctx, const struct local_copy *copy, struct err *e);
/* Visits the verified, unpurged packages among the project's next 2,000. */
int local_copies_next(struct sqlite3 *db, const char *project, struct local_copy_cursor *cursor,
                      local_copy_fn *visit, void *ctx, struct err *e) MUST_CHECK;

struct retention_effect {
    int64_t files_now, bytes_now, files_later, bytes_later;
    bool complete; /* false if counting stopped after a few seconds */
};
/* Counts the local copies that setting the project's retention to `ms` would delete. */
int retention_preview(const char *data, const char *project, int64_t ms,
                      struct retention_effect *out, struct err *e) MUST_CHECK;

#endif

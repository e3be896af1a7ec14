/* visit_table: visits_v1, a disposable table of whole visits for approximate traffic reports.
 * docs/internals/visit-table.md explains the design.
 *
 * Only the server's memory says which days may be read. So nothing here needs to survive a crash,
 * and no failure is more than a reason to read the session table instead. */
#ifndef QUERY_TABLE_VISIT_TABLE_H
#define QUERY_TABLE_VISIT_TABLE_H

#include "events/clickhouse/script.h"
#include "store/projects/control.h"
#include "worker/job.h"

/* The settings of a project that its rows depend on. */
struct visit_rules {
    uint64_t hash; /* of these and of the project's number; 0: the table cannot serve it */
    char zone[PROJECT_ZONE_MAX + 1];
    struct buf parts; /* continues a WITH clause, and defines `parts` from `all_parts` */
};
/* Any thread. The hash stays 0 if there is no such project. False if out of memory. */
typedef bool visit_rules_fn(struct store *store, const char *project, struct visit_rules *out);

/* ---- event loop ---- */

/* The builder has a thread of its own, so that `wait` and the jobs never wait for it. */
int visit_table_start(const struct job_env *env, visit_rules_fn *rules, struct err *e) MUST_CHECK;
void visit_table_stop(void);

/* ---- any thread ---- */

/* The days that a statement may read. */
struct visit_source {
    int64_t first_day, last_day; /* since 1970, in the zone of the rules */
    uint64_t rows, checksum;     /* the sum of the rows' `stamp` and `rules` */
    int64_t as_of_ms;
    unsigned removals;
};
struct visit_period {
    const char *project;
    uint64_t rules;           /* their hash */
    int64_t since_s, until_s; /* Unix times that enclose it */
};
/* False unless every day is usable and there are enough events. Also asks for newer rows. */
bool visit_table_read(const struct visit_period *period, struct visit_source *out);

enum visit_verdict { VISITS_HELD, VISITS_CHANGED, VISITS_LOST };
/* After the statement, which has found `rows` and `checksum`. What is lost gets rebuilt. */
enum visit_verdict visit_table_check(const struct visit_period *period,
                                     const struct visit_source *source, uint64_t rows,
                                     uint64_t checksum);
/* The statement has failed. If it met damage, the table is dropped. */
void visit_table_doubt(const char *project, bool damaged);

/* Call this after events have been changed or removed, and before that counts as applied. No day
 * is read until it has been compared again, or rebuilt. An empty name means all projects. */
void visit_table_invalidate(struct slice project);

/* ---- jobs; these block ---- */

/* After a step of the query table's job: wakes the builder, or drops a table that must not stay. It
 * never fails the script. */
void visit_table_tend(struct script *s);
/* Removes the project's rows on all shards. Returns 0 or an error. */
int visit_table_drop_project(struct script *s, const char *project, struct err *e) MUST_CHECK;
/* For a physical erasure: removes the files of the project's outdated rows, and those of the
 * staging table. Returns 0 or an error. */
int visit_table_purge(struct job *job, const char *project, struct err *e) MUST_CHECK;

#endif

/* What the files of the table of visits share. */
#ifndef QUERY_TABLE_VISIT_STATE_H
#define QUERY_TABLE_VISIT_STATE_H

#include "events/table/sessions/session_plan.h"
#include "events/table/visits/visit_table.h"

#define VISIT_DAYS_MAX   200 /* the newest days that have events */
#define VISIT_DAYS_AHEAD 7   /* later days are ignored */
#define VISIT_DAY_S      86400
#define VISIT_FULL_NS    (3600 * NS_PER_S) /* without the table, after the disk was full */

/* A stamp is a checksum of the parts and events of one day. */
struct visit_day {
    int64_t day; /* since 1970 */
    uint64_t events;
    bool built; /* the rest describes rows that reports may read */
    bool due;
    uint64_t stamp, rows;
    int64_t as_of_ms;
};

/* Only the builder writes the first group, and it reads that without the mutex. */
struct visit_project {
    struct visit_project *next;
    char name[PROJECT_NAME_MAX + 1];
    uint64_t rules; /* their hash */
    char zone[PROJECT_ZONE_MAX + 1];
    /* The latest survey covers these days. Those that are not listed have no events. */
    int64_t first_day, last_day, surveyed_ms;
    unsigned surveyed_removals;
    size_t count;
    struct visit_day days[VISIT_DAYS_MAX]; /* the newest first */

    /* Counts what may have made days unusable. They are read only if a survey has seen it all. */
    atomic_uint removals;
    atomic_bool asked, replacing;

    /* The builder's own. */
    bool is_listed, needs_survey, was_complete;
    unsigned builds; /* since the survey */
    uint64_t surveyed_ns, retry_ns;
};

struct visit_state {
    pthread_mutex_t mutex; /* of `worker`, the list of projects, and their days */
    struct worker *worker;
    const struct query_table *table;
    struct visit_project *projects;
    atomic_bool wanted;  /* the server is large, and its tables are fit for this one */
    atomic_bool damaged; /* a report has met damage */
    atomic_uint drops;   /* of the whole table */
    _Atomic uint64_t session_rows, full_until_ns;
    /* Locks, in the order in which they are taken. Neither is ever shared. */
    pthread_rwlock_t working;   /* a step of the builder, or a purge */
    pthread_rwlock_t replacing; /* a partition is being replaced, or a project's are dropped */
};
extern struct visit_state visits;

/* For tests: every project gets rows, at once. */
bool visit_is_eager(void);
/* Fewer events are quick to read from the session table. */
uint64_t visit_events_min(void);
/* The project's removals, and the times that the session table was emptied. */
unsigned visit_count_removals(const struct visit_project *p);
/* Needs the mutex, except in the builder. NULL if the project is not known. */
struct visit_project *visit_find_project(const char *name);

/* ---- visit_days.c: the statements ---- */

/* One project's sources, at one moment. Begin with `s` set and the rest zeroed. */
struct visit_work {
    struct script *s;
    struct session_plan plan;
    struct buf zone; /* a literal */
    char project_hash[NUMBER_BYTES];
    char before[NUMBER_BYTES]; /* events that were inserted from then on are left out */
    int64_t began_ms;
    unsigned repairs;
    bool is_small; /* the project has too few events */
};
/* False if the session table cannot be read now, or has too few of its events. */
bool visit_work_begin(struct visit_work *w, const char *project, const char *zone);
/* Whether the session table has kept the rows that the work has read. */
bool visit_work_held(const struct visit_work *w, const char *project);
void visit_work_end(struct visit_work *w);

/* A day that has events or rows. */
struct visit_finding {
    int64_t day;
    uint64_t stamp, events, unstored;             /* of its events now */
    uint64_t held_stamp, held_rules, rows, links; /* of its rows, and its IDs linked since */
    bool mixed;                                   /* its rows are of several builds */
};
typedef const struct visit_finding *finding_at;
static inline bool findings_have(const struct buf *list, finding_at f)
{
    return f != NULL && (const char *)f < list->ptr + list->len;
}
#define FOR_EACH_FINDING(f, l) for (finding_at f = (void *)(l)->ptr; findings_have(l, f); f++)
/* Sets *out to an array of findings, the newest first. Events count only within the two days. */
void visit_survey(struct visit_work *w, int64_t first_day, int64_t last_day, struct buf *out);
/* Fills the staging table, and sets all of *day but `day`. */
void visit_stage_day(struct visit_work *w, const struct visit_rules *rules, struct visit_day *day);
/* Moves the staging table's rows into the table. */
void visit_replace_day(struct visit_work *w, int64_t day);
void visit_drop_day(struct visit_work *w, int64_t day);
/* Appends a JSON row for each project that has rows or enough events: `project` and `is_large`. */
void visit_list_projects(struct script *s, struct buf *out);

/* Replaces a table that was made with other definitions. */
void visit_create_table(struct script *s);
/* Whether the columns that a survey needs can be read. */
bool visit_table_is_readable(struct script *s);
void visit_drop_staging(struct script *s);
/* Also makes every day unusable. */
void visit_drop_table(struct script *s);
void visit_drop_rows(struct script *s, const char *project);

#endif

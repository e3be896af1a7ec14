/* The table export_runs: one row for each closed window of a scheduled export. */
#ifndef STORE_EXPORTS_H
#define STORE_EXPORTS_H

#include "store/pipelines/pipelines.h"
#include "store/store.h"

/* A run covers the rows received before end_ms with ids up to mark, less those received before
 * start_ms with ids up to previous_mark. A late commit thus lands in a later run. */
struct export_run {
    int64_t pipeline, start_ms, end_ms, previous_mark, mark;
    int64_t revision;                /* the files include the mutations up to this one */
    int64_t marked_ms, published_ms; /* published_ms is 0 until the manifest was read back */
    int64_t rows, bytes, file_count;
    /* These are empty once the run is published. */
    struct slice last_uuid; /* where the files end; export_rows.c has the format */
    struct slice files;     /* the manifest's entries so far, separated by commas */
    struct slice manifest;  /* set once all files are written */
};

/* Loads the newest run into the arena. out->pipeline is 0 if there is none. */
int export_run_latest(struct sqlite3 *db, int64_t pipeline, struct arena *arena,
                      struct export_run *out, struct err *e) MUST_CHECK;
/* Sets *out to what must reach ClickHouse before the run can be read from it, or to NULL. */
int export_run_obstacle(struct sqlite3 *db, int64_t project, const struct export_run *run,
                        const char **out, struct err *e) MUST_CHECK;

/* Calls fn with (name, settings, needs review, unverified) for current and deleted exports. */
int exports_each_of_project(struct sqlite3 *db, int64_t project, sql_row_fn *fn, void *ctx,
                            struct err *e) MUST_CHECK;

/* ---- store jobs; `run` is a struct export_run ---- */
/* Sets the mark and the revision, and saves the run. */
int export_run_close(void *run, struct store *s, struct err *e) MUST_CHECK;
/* Sets only the revision, and saves the run. */
int export_run_reopen(void *run, struct store *s, struct err *e) MUST_CHECK;
/* For a published run, also advances the cursor and keeps new event ids above the mark. */
int export_run_save(void *run, struct store *s, struct err *e) MUST_CHECK;

/* Forgets a deleted project's exports, so that their objects stay in the buckets. */
int exports_abandon(struct sqlite3 *db, int64_t project, struct err *e) MUST_CHECK;

#endif

/* reader_access: what a project's user on an external ClickHouse may do, as SQL and as a users.d
 * file. Both forms come from the same lists. */
#ifndef SINK_READER_ACCESS_H
#define SINK_READER_ACCESS_H

#include "base/buf.h"
#include "base/hash.h"
#include "store/projects/control.h"

/* A view with one row that belongs to no project, so a reader must find it empty. */
#define MARKER_VIEW "reader_marker"

struct reader_limits {
    uint64_t time_ms, rows_max, bytes_max;
};

/* The release that added the newest of a reader's settings. */
#define READER_SETTINGS_RELEASE "25.6"

struct reader_profile {
    struct reader_limits limits;
    struct slice server_settings; /* holds each name in double quotes; empty: assume all */
    bool sharded;
    bool free_zone; /* SQL only: queries may set session_timezone. Some servers refuse this. */
};

struct reader_account {
    const char *database;
    bool sharded;
    char project[PROJECT_NAME_MAX + 1];
    char user[40];
    char password[2 * SHA256_LEN + 1];
};

/* What views read. Each has a column `project` and gets a row policy. Ends with {0}. */
extern const struct reader_table {
    const char *name;
    const char *columns; /* those granted, in parentheses; "": all */
} reader_tables[];
/* Of a set of those tables. */
#define SESSIONS_BIT (1u << 2)
#define VISITS_BIT   (1u << 3)

/* Derives the name and the password, so neither is stored. False if out of memory. */
bool reader_account_derive(struct reader_account *out, struct slice secret, const char *database,
                           const char *project) MUST_CHECK;

/* These append statements, one per line, that are safe to repeat and to interrupt: policies exist
 * before grants, and the user is dropped before its policies. The last one of
 * reader_put_create grants the property columns, which a reader can do without. */
void reader_put_create(struct buf *out, const struct reader_account *a,
                       const struct reader_profile *profile, const char *writer);
void reader_put_drop(struct buf *out, const struct reader_account *a);

/* The secret with which shards run a query as its user. False if out of memory. */
bool reader_cluster_secret(struct slice secret, char out[2 * SHA256_LEN + 1]) MUST_CHECK;

/* Appends the elements inside <clickhouse>. */
void reader_put_file(struct buf *out, const struct reader_account *accounts, size_t count,
                     const struct reader_profile *profile);

#endif

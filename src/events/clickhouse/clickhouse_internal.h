/* What the files of the ClickHouse adapter share. */
#ifndef SINK_CLICKHOUSE_INTERNAL_H
#define SINK_CLICKHOUSE_INTERNAL_H

#include "events/clickhouse/database_name.h"
#include "events/clickhouse/script.h"
#include "net/net.h"

#define ADOPT_HINT "after a deliberate replacement, run tallyman sinks adopt"
#define NO_SUMMARY \
    "the response has no valid X-ClickHouse-Summary header, so it may come from a proxy"

#define SEND_MS             110000 /* the default limit of a request with a body */
#define SHARD_SUBJECT_BYTES 24
#define UNIQUE_NAME_BYTES   48
#define IDENTITY_MAX        128
#define IDENTITY_REPLICATED "replicated"

struct clickhouse {
    struct clickhouse_options to; /* with a database; the credentials are copied below */
    struct net *net;
    char *user;
    struct buf password;
    bool view_warned;
    bool adopted;                    /* at the last check */
    unsigned changes;                /* of struct adoption, before that check */
    bool replicated;                 /* reads must wait for the replica */
    bool needs_cluster;              /* and so only `clickhouse ddl` may create tables */
    bool has_own_quorum;             /* the user's profile sets insert_quorum */
    bool has_deduplicate_insert;     /* the setting; known only for replicated tables */
    unsigned timeout_ms;             /* 0: the default */
    uint64_t response_bytes_max;     /* 0: the default */
    bool saw_summary;                /* the last response had ClickHouse's summary header */
    bool wrote_nothing;              /* an insert succeeded but reported no rows */
    char session[UNIQUE_NAME_BYTES]; /* of the server that was checked; "" if any server will do */
    uint64_t sync_ms;                /* that the last sync took */
};

static inline bool clickhouse_check_is_outdated(const struct clickhouse *c)
{
    return c->to.adoption != NULL && c->changes != c->to.adoption->changes;
}

/* ClickHouse's exception code of an answer, from its header or its text; 0: none, -1: a header that
 * is no number above 0. */
int clickhouse_code(const struct net_answer *a);
/* The verdict on an insert of count rows; outcome is what net_do returned. */
void clickhouse_judge(int outcome, const struct net_answer *a, const struct err *e, size_t count,
                      struct sink_result *r);
/* Appends the URL parameter `query`, with the databases renamed. */
void clickhouse_put_query(const struct clickhouse *c, struct buf *out, struct slice sql);
/* Closes the connection, since a load balancer may keep it on one replica. */
void clickhouse_reconnect(struct clickhouse *c);
/* A POST with our credentials. query: as for net_do. */
int clickhouse_post(struct clickhouse *c, const char *query, struct slice body,
                    const atomic_bool *cancel, struct net_answer *a, struct err *e) MUST_CHECK;
/* Makes and checks database, table and view of a ClickHouse that is not ours. */
void clickhouse_check_table(struct clickhouse *c, const atomic_bool *cancel, struct sink_result *r);
/* The same without creating the view. True if the table may be used. */
bool clickhouse_recheck_table(struct clickhouse *c, const atomic_bool *cancel,
                              struct sink_result *r);
/* Only sets c->adopted: nothing is created or recorded. False if ClickHouse did not respond. */
bool clickhouse_inspect_table(struct clickhouse *c, const atomic_bool *cancel,
                              struct sink_result *r);
/* Sends a request to the server that was checked, and classifies the response. `count` is the
 * number of rows it must write. `output`, unless NULL, is replaced by the result of a query. */
void clickhouse_execute(struct clickhouse *c, const char *query, struct slice body, size_t count,
                        const atomic_bool *cancel, struct buf *output, struct sink_result *r);
/* Every insert into events_v2 must go through here. `changes`: the rows are not new events. */
void clickhouse_insert_events(struct clickhouse *c, const char *query, struct slice rows,
                              size_t count, bool changes, const atomic_bool *cancel,
                              struct sink_result *r);
void clickhouse_unique_name(char out[UNIQUE_NAME_BYTES]);
/* Picks a name that no server has seen, so only the one that receives it next has the session. */
void clickhouse_new_session(struct clickhouse *c);

/* ---- clickhouse_replicas.c ---- */
bool clickhouse_is_insert(struct slice sql);
/* Whether it would give one server a table that stores rows, or a view that feeds one. */
bool clickhouse_creates_table(struct slice sql);
/* Appends the URL parameters of every insert into a replicated table. */
void clickhouse_put_replicated_insert(const struct clickhouse *c, struct buf *query);
/* clickhouse_post, repeated until a load balancer picks the server that has the request's session.
 * The others refuse it without running it. */
int clickhouse_post_to_session(struct clickhouse *c, const char *query, struct slice body,
                               const atomic_bool *cancel, struct net_answer *a,
                               struct err *e) MUST_CHECK;

/* ---- replica_survey.c ---- */
enum survey_need {
    SURVEY_ROUTINE, /* if it is due, and an earlier one has found replicated tables */
    SURVEY_FIRST,   /* if it is due; waits for the first */
    SURVEY_FRESH    /* unless one has just found a replicated events_v2 */
};
/* False, with *r, if a survey reached no server. */
bool replica_survey_update(struct clickhouse *c, enum survey_need need, const atomic_bool *cancel,
                           struct sink_result *r);
/* For when an unreplicated events_v2 has passed the check. */
void replica_survey_forget(struct clickhouse *c);
/* Whether the latest survey has found a server that replicates events_v2. */
bool replica_survey_found_events(const struct clickhouse *c);
/* Whether a server may be incomplete. The second makes it so until the next survey. */
bool replica_survey_suspects(const struct clickhouse *c);
void replica_survey_suspect(const struct clickhouse *c);
/* Whether a complete server replicates this table. */
bool replica_survey_expects(const struct clickhouse *c, struct slice table);
/* True, with its name and tables, if a replica has an unreplicated table. */
bool replica_survey_unreplicated(const struct clickhouse_options *target, char *out, size_t size);
/* Sets c->session to one on a complete server, or to none if no table is replicated. False, with
 * *r, if it reaches no such server. */
bool replica_survey_pick(struct clickhouse *c, const atomic_bool *cancel, struct sink_result *r);

/* ---- clickhouse_sync.c ---- */
bool clickhouse_needs_sync(struct slice sql);
/* Sets c->session if a replica may be incomplete, or a sync has lately found one that would refuse
 * the insert. False, with *r, if it must not be sent. */
bool clickhouse_pick_for_insert(struct clickhouse *c, const atomic_bool *cancel,
                                struct sink_result *r);
/* Sets c->session to a replica. If `sql` reads tables, waits until that has all their rows. */
bool clickhouse_sync_replica(struct clickhouse *c, struct slice sql, enum replica_choice choice,
                             const atomic_bool *cancel, struct sink_result *r);

/* ---- clickhouse_verdict.c ---- */
/* Moves the body of a successful response to *output, unless that is NULL. */
void clickhouse_take_output(struct net_answer *a, struct buf *output);
/* A Replicated database responds to successful DDL with a status row for each replica. */
void clickhouse_drop_ddl_output(struct net_answer *a, struct slice sql);
/* The row count of the summary header. False if there is none. */
bool clickhouse_written_rows(const struct net_answer *a, uint64_t *out);
/* Adds the label and ClickHouse's message, which must hold no event data, to r->text. */
void clickhouse_quote_error(const struct net_answer *a, const char *label, struct sink_result *r);
/* Appends the statement's first keywords, and the error's name or, if that is safe, its message. */
void clickhouse_name_error(const struct net_answer *a, struct slice sql, struct sink_result *r);
/* The same for any statement, but only if the message names a setting or a grant. */
void clickhouse_explain_refusal(const struct net_answer *a, const char *label,
                                struct sink_result *r);
/* Puts "shard N: " before the text, unless `shard` is 0. */
void clickhouse_name_shard(unsigned shard, struct sink_result *r);
/* The subject of a problem: the shard, or "". */
void clickhouse_subject(const struct clickhouse *c, char out[SHARD_SUBJECT_BYTES]);
/* Stops delivery until the table passes a check. The text continues the table's name. */
void clickhouse_block(struct sink_result *r, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

/* ---- clickhouse_definition.c; `description` is the JSON object that the table check reads ---- */
void clickhouse_check_definition(struct slice description, struct sink_result *r);
bool clickhouse_table_sets(struct slice description, const char *setting);
/* `uuid` names the field that has the table's UUID. */
void clickhouse_table_identity(struct slice description, const char *uuid, char out[IDENTITY_MAX]);
bool clickhouse_is_replicated(struct slice description);

/* ---- clickhouse_identity.c ---- */
/* The identity remembered for this URL or shard, or "". ERR_IO, ERR_CORRUPT. */
int clickhouse_identity_read(const struct clickhouse *c, char out[IDENTITY_MAX],
                             struct err *e) MUST_CHECK;
/* The other shard whose table has this identity, or 0. */
unsigned clickhouse_identity_owner(const struct clickhouse *c, const char *identity);
bool clickhouse_would_adopt(const struct clickhouse *c, struct slice description);
/* Records a table that has passed its check, and sets c->adopted even if that fails. */
int clickhouse_identity_commit(struct clickhouse *c, struct slice description, bool created,
                               struct err *e) MUST_CHECK;

#endif

/* Creates and checks the table of an external ClickHouse.
 *
 * CREATE ... IF NOT EXISTS never alters a table, and may be denied where an operator created it, so
 * only the check that follows counts. It validates the definition (clickhouse_definition.c) and
 * compares the table with the one used before (clickhouse_identity.c). Once a table is known, none
 * is created: its absence means that events were lost or that this is another server. Nor is one
 * created or accepted while another server behind the address replicates it (replica_survey.c).
 *
 * The check opens a ClickHouse session, which exists on that server alone. Requests for a table
 * that is not replicated require the session, so any other server behind the same address refuses
 * them before it stores a row. */
#include <stdio.h>

#include "base/log.h"
#include "base/problem.h"
#include "base/text.h"
#include "events/clickhouse/clickhouse_internal.h"
#include "events/clickhouse/fixed_settings.h"
#include "events/clickhouse/shard_views.h"
#include "events/schema/views.h"
#include "os/os.h"
#include "json/field.h"
#include "json/read.h"

#define DESCRIBE_TRIES 16 /* in search of a server that replicates the table */

#define QUOTED_NAME(name, definition) "'" name "', "
#define FROM_COLUMNS \
    "FROM system.columns WHERE database = '" EVENTS_DATABASE "' AND table = '" EVENTS_TABLE "'"

/* The comment of a database that Tallyman created, whose table it may sort by time. */
#define CREATED_HERE "'Created by Tallyman'"

static const char describe_sql[] =
    "SELECT engine, engine_full, sorting_key, partition_key, uuid, serverUUID() AS server, "
    "toString(getSetting('insert_quorum')) AS quorum, "
    "toUInt8(NOT getSetting('insert_allow_materialized_columns')) AS lost_settings, "
    "toUInt32(least(ifNull(total_rows, 0), 4000000000)) AS rows, "
    "toUInt8(comment = '" PRINTED_COMMENT "') AS printed, "
    "extract(comment, '^" REPLACES_COMMENT "([-0-9a-f]{36})') AS predecessor, " IN_TIME_ORDER
    " AS sorted, (SELECT toUInt8(count() > 0) FROM system.tables WHERE (database = "
    "'" PROPERTY_DATABASE "' AND name = 'events') OR (database = '" EVENTS_DATABASE "' AND "
    "name IN ('" NEXT_TABLE "', '" RETIRED_TABLE "_feed'))) AS in_use, "
    "(SELECT toUInt8(count()) FROM system.tables WHERE database = '" EVENTS_DATABASE "' AND "
    "name = '" SHARD_MARKERS "') AS sharded, "
    "sorted OR database IN (SELECT name FROM system.databases WHERE comment = " CREATED_HERE ") "
    "AS consent, "
    "timezone() AS zone, (SELECT groupArray(name) " FROM_COLUMNS ") AS columns, "
    "(SELECT mapFromArrays(groupArray(name), groupArray(type)) " FROM_COLUMNS ") AS types "
    "FROM system.tables WHERE database = '" EVENTS_DATABASE "' AND name = '" EVENTS_TABLE "' "
    "FORMAT JSONEachRow";

/* Runs a statement that carries no event data, so that its error message can be shown. `output`
 * may be NULL. On failure, *r names the statement by `label`. */
static bool run(struct clickhouse *c, const char *label, const char *sql, const atomic_bool *cancel,
                struct buf *output, struct sink_result *r)
{
    struct buf query = {0};
    struct net_answer a = {0};
    struct err e = {.text = "out of memory"};
    clickhouse_put_query(c, &query, slice_cstr(sql));
    fixed_settings_put(&query, FOR_TABLE_CHECK, c->to.embedded);
    if ((sql == describe_sql || c->replicated) && c->session[0] != '\0') {
        net_put_query(&query, "session_id", slice_cstr(c->session));
        buf_put_cstr(&query, sql == describe_sql ? "" : "&session_check=1");
    }
    buf_put_char(&query, '\0');
    int outcome = query.failed
                      ? ERR_NO_MEMORY
                      : clickhouse_post_to_session(c, query.ptr, (struct slice){0}, cancel, &a, &e);
    clickhouse_drop_ddl_output(&a, slice_cstr(sql));
    clickhouse_take_output(&a, output);
    clickhouse_judge(outcome, &a, &e, 0, r);
    if (r->code > 0) {
        clickhouse_quote_error(&a, label, r);
    }
    net_answer_free(&a);
    buf_free(&query);
    return r->verdict == SINK_DELIVERED;
}

static bool creates_sorted(struct clickhouse *c, const atomic_bool *cancel)
{
    struct buf row = {0};
    struct sink_result r;

    if (c->to.layout != LAYOUT_AUTOMATIC) {
        return c->to.layout == LAYOUT_TIME_ORDER;
    }
    bool ours = run(c, "the database check",
                    "SELECT 1 FROM system.databases WHERE database = '" EVENTS_DATABASE
                    "' AND comment = " CREATED_HERE " FORMAT TSV",
                    cancel, &row, &r) &&
                slice_eq(buf_slice(&row), SLICE("1\n"));
    buf_free(&row);
    return ours;
}

static void create_table(struct clickhouse *c, const atomic_bool *cancel, struct sink_result *r)
{
    /* A user who may not create the database may still be allowed to create the table. */
    if (run(c, "CREATE DATABASE",
            "CREATE DATABASE IF NOT EXISTS " EVENTS_DATABASE " COMMENT " CREATED_HERE, cancel, NULL,
            r) ||
        r->code != 0) {
        (void)run(c, "CREATE TABLE",
                  creates_sorted(c, cancel)
                      ? "CREATE TABLE IF NOT EXISTS " TABLE_NAME TIME_ORDER_DEFINITION
                      : "CREATE TABLE IF NOT EXISTS " TABLE_NAME UUID_ORDER_DEFINITION,
                  cancel, NULL, r);
    }
}

/* Delivery does not depend on the view. */
static void create_view(struct clickhouse *c, const atomic_bool *cancel)
{
    struct sink_result r;
    if (!run(c, "CREATE DATABASE", "CREATE DATABASE IF NOT EXISTS q", cancel, NULL, &r) ||
        !run(c, "CREATE VIEW", "CREATE VIEW IF NOT EXISTS q.events AS " EXTERNAL_EVENTS, cancel,
             NULL, &r) ||
        !run(c, "CREATE VIEW", "CREATE VIEW IF NOT EXISTS q.raw_events AS " EXTERNAL_RAW_EVENTS,
             cancel, NULL, &r)) {
        if (!c->view_warned) {
            log_line(LOG_WARN, "clickhouse", "cannot create the views in database q: %s", r.text);
        }
        c->view_warned = true;
    }
}

void clickhouse_unique_name(char out[UNIQUE_NAME_BYTES])
{
    static atomic_uint sequence; /* threads may read the same time */
    (void)snprintf(out, UNIQUE_NAME_BYTES, "tallyman-%llx-%llx-%x",
                   (unsigned long long)os_clock_real_ms(), (unsigned long long)os_clock_mono_ns(),
                   atomic_fetch_add(&sequence, 1) & 0xfffu);
}

void clickhouse_new_session(struct clickhouse *c)
{
    clickhouse_unique_name(c->session);
}

static bool describe(struct clickhouse *c, const atomic_bool *cancel, struct buf *out,
                     struct sink_result *r)
{
    clickhouse_new_session(c);
    if (!run(c, "table check", describe_sql, cancel, out, r) && r->code == CODE_NOT_IMPLEMENTED) {
        c->session[0] = '\0'; /* a standalone tallyman-engine has no sessions */
        (void)run(c, "table check", describe_sql, cancel, out, r);
    }
    return r->verdict == SINK_DELIVERED;
}

static bool shows_replicated(const struct buf *description)
{
    return description->len != 0 && clickhouse_is_replicated(buf_slice(description));
}

/* Describes the table. If it `searches`, that is the replicated one if any server has one. */
static bool find_table(struct clickhouse *c, bool searches, const atomic_bool *cancel,
                       struct buf *description, struct sink_result *r)
{
    if (!describe(c, cancel, description, r)) {
        return false;
    }
    if (shows_replicated(description)) {
        return replica_survey_update(c, SURVEY_FIRST, cancel, r);
    }
    if (!searches) {
        return true;
    }
    replica_survey_suspect(c);
    bool responded = replica_survey_update(c, SURVEY_FRESH, cancel, r);
    for (int tries = 0; responded && tries < DESCRIBE_TRIES && replica_survey_found_events(c) &&
                        !shows_replicated(description);
         tries++) {
        clickhouse_reconnect(c);
        responded = describe(c, cancel, description, r);
    }
    return responded;
}

/* The printed migration cannot name the table that it replaces, so only the server is compared. */
static bool is_migrated(struct slice description, const char *known)
{
    char server[IDENTITY_MAX];
    return statement_number(description, "printed") != 0 &&
           json_member_text(description, SLICE("server"), server, sizeof server) &&
           strstr(known, server) != NULL;
}

static void check_description(struct clickhouse *c, struct slice description, const char *known,
                              bool created, struct sink_result *r)
{
    char identity[IDENTITY_MAX], predecessor[IDENTITY_MAX];
    struct slice quorum;
    struct err e = {0};
    /* Inserts would lose their settings too, such as the quorum. */
    if (!c->to.embedded && statement_number(description, "lost_settings") != 0) {
        clickhouse_block(r, "is behind a proxy that drops URL parameters; pass them all on, or "
                            "connect to ClickHouse directly");
        return;
    }
    clickhouse_table_identity(description, "uuid", identity);
    clickhouse_table_identity(description, "predecessor", predecessor);
    bool replicated = strcmp(identity, IDENTITY_REPLICATED) == 0;
    bool changed = strcmp(identity, known) != 0;
    unsigned owner = changed ? clickhouse_identity_owner(c, identity) : 0;
    if (owner != 0) {
        clickhouse_block(r, "is the table of shard %u; correct clickhouse_shards", owner);
        return;
    }
    if (changed && known[0] != '\0' && !replicated && strcmp(predecessor, known) != 0) {
        clickhouse_block(r, "%s",
                         is_migrated(description, known)
                             ? "was replaced by the output of `tallyman clickhouse ddl --migrate`; "
                               "if all its statements succeeded, run tallyman sinks adopt"
                             : "is not the table that received earlier events. Several servers "
                               "need a replicated table; " ADOPT_HINT);
        return;
    }
    /* A backup from before the second shard has no layout that would refuse the start. */
    if (c->to.shard == 0 && statement_number(description, "sharded") != 0) {
        clickhouse_block(r, "is one of several shards; list them all in clickhouse_shards");
        return;
    }
    if (c->wrote_nothing && clickhouse_table_sets(description, "async_insert")) {
        clickhouse_block(r,
                         "inserts asynchronously and confirms no rows; run ALTER TABLE " TABLE_NAME
                         " RESET SETTING async_insert");
        return;
    }
    c->wrote_nothing = false;
    c->replicated = replicated;
    c->needs_cluster = slice_starts(json_raw_or_empty(description, "engine"), SLICE("Replicated"));
    c->has_own_quorum = json_member(description, SLICE("quorum"), &quorum) &&
                        !slice_eq(quorum, SLICE("\"0\"")) && !slice_eq(quorum, SLICE("\"1\""));
    if (replicated) {
        c->session[0] = '\0';
    } else {
        replica_survey_forget(c);
    }
    clickhouse_check_definition(description, r);
    /* A full disk must not stop delivery, which is what frees space. The next check tries again. */
    if (r->verdict == SINK_DELIVERED &&
        clickhouse_identity_commit(c, description, created, &e) != 0) {
        (void)snprintf(r->text, sizeof r->text, "warning: %.180s", e.text);
    }
}

static void check(struct clickhouse *c, const atomic_bool *cancel, struct buf *description,
                  struct sink_result *r)
{
    char known[IDENTITY_MAX];
    struct err e = {0};
    struct sink_result created = {.verdict = SINK_DELIVERED};
    if (clickhouse_identity_read(c, known, &e) != 0) {
        clickhouse_block(r, "cannot be identified: %s", e.text);
        return;
    }
    c->replicated = false;
    bool was_replicated = strcmp(known, IDENTITY_REPLICATED) == 0;
    if (!find_table(c, was_replicated || known[0] == '\0', cancel, description, r)) {
        return;
    }
    bool has_replicas = was_replicated || (known[0] == '\0' && replica_survey_found_events(c));
    bool creates = known[0] == '\0' && !has_replicas && description->len == 0;
    if (creates) {
        if (c->to.adoption != NULL) {
            c->to.adoption->was_missing[shard_index(&c->to)] = true;
        }
        create_table(c, cancel, &created);
    }
    if (created.verdict != SINK_DELIVERED && created.code == 0) {
        *r = created; /* ClickHouse was not reached */
    } else if (creates && !describe(c, cancel, description, r)) {
        return;
    } else if (has_replicas && c->saw_summary && !shows_replicated(description)) {
        clickhouse_block(r,
                         "is replicated, but the server that responds %s; see "
                         "docs/operations/clickhouse-replicas.md",
                         description->len == 0 ? "lacks it" : "has an unreplicated one");
    } else if (description->len != 0 && json_type_of(buf_slice(description)) == JSON_OBJECT) {
        bool is_new = c->to.adoption != NULL && c->to.adoption->was_missing[shard_index(&c->to)] &&
                      statement_number(buf_slice(description), "rows") == 0;
        check_description(c, buf_slice(description), known, is_new, r);
    } else if (created.verdict != SINK_DELIVERED) {
        *r = created;
    } else if (!c->saw_summary) {
        clickhouse_block(r, "cannot be checked: " NO_SUMMARY);
    } else if (known[0] != '\0') {
        clickhouse_block(r, "received earlier events but is missing now. Several servers need a "
                            "replicated table; " ADOPT_HINT);
    } else {
        clickhouse_block(r, "is missing after it was created. Several servers need a replicated "
                            "table");
    }
}

/* ClickHouse has it since 26.2, and refuses a request with a setting that it does not have. */
static void find_deduplicate_insert(struct clickhouse *c, const atomic_bool *cancel,
                                    struct sink_result *r)
{
    struct buf row = {0};
    struct sink_result found;

    if (run(c, "the settings check",
            "SELECT 1 FROM system.settings WHERE name = 'deduplicate_insert' FORMAT TSV", cancel,
            &row, &found)) {
        c->has_deduplicate_insert = slice_eq(buf_slice(&row), SLICE("1\n"));
    } else {
        *r = found;
    }
    buf_free(&row);
}

/* Messages are written with the default database, like statements. */
static void rename_in_message(const struct clickhouse *c, struct sink_result *r)
{
    struct buf text = {0};
    const char *rest = r->text;
    for (const char *at; (at = strstr(rest, " " TABLE_NAME)) != NULL;
         rest = at + sizeof EVENTS_DATABASE) {
        buf_printf(&text, "%.*s %s", (int)(at - rest), rest, c->to.database);
    }
    buf_put(&text, rest, strlen(rest) + 1);
    if (!text.failed) {
        (void)snprintf(r->text, sizeof r->text, "%s", text.ptr);
    }
    buf_free(&text);
}

bool clickhouse_recheck_table(struct clickhouse *c, const atomic_bool *cancel,
                              struct sink_result *r)
{
    struct buf description = {0};
    struct adoption *a = c->to.adoption;
    c->adopted = false;
    c->changes = a != NULL ? a->changes : 0;
    check(c, cancel, &description, r);
    if (r->verdict == SINK_DELIVERED && c->replicated) {
        find_deduplicate_insert(c, cancel, r);
    }
    /* The other connections must not go on with a table that this one refuses. */
    if (a != NULL && !atomic_exchange(&a->blocked[shard_index(&c->to)], r->blocked) && r->blocked) {
        a->changes++;
    }
    if (r->verdict == SINK_DELIVERED && c->to.table_checked != NULL) {
        c->to.table_checked(c->to.query_table, buf_slice(&description));
    }
    buf_free(&description);
    rename_in_message(c, r);
    r->prepare = true;
    if (r->verdict != SINK_DELIVERED) {
        r->verdict = SINK_RETRY;
        c->replicated = false;
        clickhouse_new_session(
            c); /* the session of a server that failed the check must not be used */
    }
    return r->verdict == SINK_DELIVERED;
}

bool clickhouse_inspect_table(struct clickhouse *c, const atomic_bool *cancel,
                              struct sink_result *r)
{
    struct buf description = {0};
    bool responded = find_table(c, replica_survey_found_events(c), cancel, &description, r);
    c->adopted =
        responded && description.len != 0 && clickhouse_would_adopt(c, buf_slice(&description));
    c->replicated = responded && shows_replicated(&description);
    c->session[0] = '\0';
    buf_free(&description);
    return responded;
}

static const struct problem_kind unsafe = {
    .code = "clickhouse_degraded",
    .title = "Events are delivered, but the check of ClickHouse's tables has a warning",
    .remedy = "Correct what the detail names; see the section on an existing table in "
              "docs/operations/clickhouse.md. The check is repeated about every minute."};

/* Yields what puts data at risk, a tab, and the number of replicas if there are too few. Both may
 * be empty. */
static const char replication_sql[] =
    "WITH (SELECT min(total_replicas) FROM system.replicas WHERE database = '" EVENTS_DATABASE "') "
    "AS replicas, minIf(name, NOT match(engine, '^(Replicated|Shared)')) AS single, "
    "minIf(name, engine LIKE 'Replicated%' AND NOT match(engine_full, "
    "'min_compressed_bytes_to_fsync_after_fetch = [^0]')) AS unsynced "
    "SELECT multiIf(single != '', concat('the table ', single, ' is not replicated'), "
    "unsynced != '', concat('the table ', unsynced, "
    "' lacks the setting min_compressed_bytes_to_fsync_after_fetch'), ''), "
    "if(replicas IN (1, 2) AND countIf(engine LIKE 'Shared%') = 0, toString(replicas), '') "
    "FROM system.tables WHERE database = '" EVENTS_DATABASE "' "
    "AND name IN (" PERSON_TABLES(QUOTED_NAME) "'" EVENTS_TABLE "') FORMAT TSVRaw";

/* True if the warning is only of too few replicas. That can stop delivery, but puts no data at
 * risk, so it raises no alert. */
static bool warn_about_replication(struct clickhouse *c, const atomic_bool *cancel,
                                   struct sink_result *r)
{
    struct buf row = {0};
    struct sink_result checked;
    bool harmless = false;
    if (!run(c, "the replica check", replication_sql, cancel, &row, &checked)) {
        (void)snprintf(r->text, sizeof r->text, "warning: %.190s", checked.text);
    } else if (row.len > 1 && c->saw_summary) {
        struct slice replicas = slice_of(row.ptr, row.len - 1);
        struct slice risk = text_take_until(&replicas, '\t');

        harmless = risk.len == 0 && replicas.len != 0;
        if (harmless) {
            (void)snprintf(r->text, sizeof r->text,
                           "warning: the tables have %.*s of the 3 replicas needed to keep "
                           "delivering after the loss of a server",
                           (int)replicas.len, replicas.ptr);
        } else if (risk.len != 0) {
            (void)snprintf(r->text, sizeof r->text, "warning: %.*s", (int)risk.len, risk.ptr);
        }
    }
    buf_free(&row);
    return harmless;
}

void clickhouse_check_table(struct clickhouse *c, const atomic_bool *cancel, struct sink_result *r)
{
    char subject[SHARD_SUBJECT_BYTES];

    if (!clickhouse_recheck_table(c, cancel, r)) {
        return;
    }
    if (c->replicated && !replica_survey_pick(c, cancel, r)) {
        return;
    }
    create_view(c, cancel);
    bool harmless = c->replicated && r->text[0] == '\0' && warn_about_replication(c, cancel, r);
    if (c->replicated) {
        c->session[0] = '\0';
    }
    clickhouse_subject(c, subject);
    if (r->text[0] == '\0' || harmless) {
        problem_clear(&unsafe, subject);
    } else {
        problem_raise(&unsafe, subject, "%s", r->text + strlen("warning: "));
    }
}

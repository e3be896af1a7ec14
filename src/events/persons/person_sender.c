/* A step sends the current rows of the oldest marks, then clears those marks. A row that changed
 * meanwhile has a newer mark, and a repeated or late insert loses to a higher version.
 *
 * A batch that a row may have made fail is halved until one row fails alone. That row keeps its
 * mark, so it stays pending, but is passed over for a while. */
#include "events/persons/person_sender.h"

#include <stdio.h>

#include "base/backoff.h"
#include "base/problem.h"
#include "base/timefmt.h"
#include "events/parts/guard.h"
#include "events/schema/persons_schema.h"
#include "os/os.h"
#include "store/persons/persons.h"
#include "store/projects/project_deletion.h"
#include "store/queue/delivered.h"
#include "json/writer.h"

#define INTERVAL_MS     1000u
#define RECHECK_MAX_MS  30000u
#define CHECK_NS        UINT64_C(60000000000)
#define READ_ROWS_MAX   1000u
#define CLEAR_ROWS_MAX  2000 /* in one slice on the event loop */
#define BATCH_ROWS_MAX  30000u
#define BATCH_BYTES_MAX (8u << 20)
#define INSERT(table)   "INSERT INTO " EVENTS_DATABASE "." table " FORMAT JSONEachRow"

static const struct problem_kind refused = {
    .code = "person_refused",
    .title = "ClickHouse refuses a person's row",
    .remedy =
        "Fix the constraint or view on the person tables, or change the profile with `tallyman "
        "person update`. Until then queries show the row's previous state. It is retried, and "
        "other persons are delivered."};

/* After a restore, persons_floor lifts the rows above what ClickHouse got since the backup. A
 * person's tombstone keeps its version, because a later person can have the same UUID. */
// clang-format off
static const char select_sql[] =
    "SELECT d.version, iif(p.id_count = 0, d.version, max(d.version,"
    "  ifnull((SELECT value FROM meta WHERE name = 'persons_floor'), 0))),"
    " (SELECT name FROM projects WHERE id = d.project AND " PROJECT_IS_LIVE("id") "),"
    " d.person, i.hash, ifnull(p.id_count, 0) = 0, ifnull(p.uuid, i.hash), "
    " p.identified IN (1, 3), p.created_ms,"
    " iif(d.person, p.profile, ''), i.distinct_id, i.deleted_us, " LINK_EXPIRES("i") ","
    " i.claim_us"
    " FROM identity_dirty d LEFT JOIN person_ids i ON i.id = nullif(d.id, 0)"
    " LEFT JOIN persons p ON p.id = ifnull(i.person, d.person)"
    " WHERE d.version > ?1 ORDER BY d.version LIMIT ?2";
// clang-format on

enum column {
    MARK,
    VERSION,
    PROJECT,
    PERSON,
    HASH,
    DELETED,
    PERSON_UUID,
    IDENTIFIED,
    CREATED_MS,
    PROFILE,
    DISTINCT_ID,
    DELETED_US,
    EXPIRES,
    CLAIM_US
};

struct rows {
    struct buf text;
    size_t count;
};

struct batch {
    struct rows persons, ids;
    struct buf keys; /* a struct link_key for each row of `ids` */
    struct buf properties;
    int64_t restored_us; /* when SQLite was last restored, or 0 */
    int64_t after_mark, last_mark;
    size_t marks, marks_max;
    char subject[160];   /* of the first row */
    struct doubt *doubt; /* of the table whose insert failed, if a row may be at fault */
    bool full;
    bool skips_deleted; /* the table is not adopted. Once it is, all persons are sent again */
};

static int put_uuid(struct buf *out, const char *name, struct sqlite3_stmt *row, enum column column,
                    struct err *e)
{
    char text[UUID_TEXT_LEN];
    struct uuid uuid = {0};
    int r = sql_column_uuid(row, (int)column, &uuid, e);

    uuid_text(text, &uuid);
    jw_text(out, name, slice_of(text, sizeof text));
    return r;
}

static void put_profile(struct buf *out, struct sqlite3_stmt *row, struct buf *properties)
{
    char time[TIMEFMT_MS_LEN + 1];

    timefmt_ms(time, (uint64_t)sqlite3_column_int64(row, CREATED_MS) % TIMEFMT_MS_END);
    time[strlen("YYYY-MM-DD")] = ' ';
    jw_text(out, "created_at", slice_of(time, TIMEFMT_MS_LEN - 1));
    jw_bool(out, "is_identified", sqlite3_column_int(row, IDENTIFIED) != 0);
    buf_clear(properties);
    profile_put_properties(properties, db_column(row, PROFILE));
    jw_text(out, "properties", buf_slice(properties));
    out->failed |= properties->failed;
}

/* A daily ID that was first claimed on the day of this version can have no row under another key,
 * unless a restore has lost an earlier claim. That saves a look-up for each sign-in. */
static bool is_new_claim(const struct batch *b, struct sqlite3_stmt *row)
{
    int64_t expires = sqlite3_column_int64(row, EXPIRES);

    return link_table_is_settled() && expires != LINK_LASTS &&
           expires == link_expiry_after(sqlite3_column_int64(row, MARK)) &&
           expires == link_expiry_after(sqlite3_column_int64(row, CLAIM_US)) &&
           expires > link_expiry_after(b->restored_us) + 2;
}

/* A tombstone no longer shows what kind of ID it had. */
static int add_key(struct batch *b, struct sqlite3_stmt *row, struct err *e)
{
    bool may_be_daily =
        sqlite3_column_int(row, DELETED) != 0 || person_id_is_daily(db_column(row, DISTINCT_ID));
    struct link_key key = {.version = sqlite3_column_int64(row, VERSION),
                           .expires = (uint16_t)sqlite3_column_int(row, EXPIRES),
                           .may_have_moved = may_be_daily && !is_new_claim(b, row)};
    int r = sql_column_uuid(row, HASH, &key.hash, e);

    buf_put(&b->keys, &key, sizeof key);
    b->ids.text.failed |= b->keys.failed;
    return r;
}

static int put_row(struct batch *b, struct sqlite3_stmt *row, struct err *e)
{
    struct rows *rows = sqlite3_column_int64(row, PERSON) != 0 ? &b->persons : &b->ids;
    struct buf *out = &rows->text;

    rows->count++;
    buf_put_char(out, '{');
    jw_text(out, "project", db_column(row, PROJECT));
    jw_uint(out, "version", (uint64_t)sqlite3_column_int64(row, VERSION));
    jw_uint(out, "is_deleted", (uint64_t)sqlite3_column_int64(row, DELETED));
    int r = put_uuid(out, "person_id", row, PERSON_UUID, e);
    if (rows == &b->persons) {
        put_profile(out, row, &b->properties);
    } else {
        r = r != 0 ? r : put_uuid(out, "id_hash", row, HASH, e);
        r = r != 0 ? r : add_key(b, row, e);
        jw_text(out, "distinct_id", db_column(row, DISTINCT_ID));
        jw_uint(out, "deleted_us", (uint64_t)sqlite3_column_int64(row, DELETED_US));
    }
    buf_put_cstr(out, "}\n");
    return out->failed ? err_set(e, ERR_NO_MEMORY, "out of memory for a batch of persons") : r;
}

static void describe_row(struct batch *b, struct sqlite3_stmt *row)
{
    char text[UUID_TEXT_LEN];
    struct uuid uuid = {0};

    if (sql_column_uuid(row, PERSON_UUID, &uuid, &(struct err){0}) == 0) {
        uuid_text(text, &uuid);
        (void)snprintf(b->subject, sizeof b->subject, "%s %.*s in project %s",
                       sqlite3_column_int64(row, PERSON) != 0 ? "person" : "an id of person",
                       UUID_TEXT_LEN, text, (const char *)sqlite3_column_text(row, PROJECT));
    }
}

static int add_mark(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct batch *b = ctx;
    bool gone = sqlite3_column_type(row, PROJECT) == SQLITE_NULL ||
                sqlite3_column_type(row, PERSON_UUID) == SQLITE_NULL;
    bool deleted = sqlite3_column_int(row, DELETED) || sqlite3_column_int64(row, DELETED_US) != 0;
    int r = gone || (deleted && b->skips_deleted) ? 0 : put_row(b, row, e);

    if (!gone && b->subject[0] == '\0') {
        describe_row(b, row);
    }
    b->last_mark = sqlite3_column_int64(row, MARK);
    b->full =
        ++b->marks == b->marks_max || b->persons.text.len + b->ids.text.len >= BATCH_BYTES_MAX;
    return r != 0 ? r : b->full;
}

/* One long read would block the checkpoint, which capture waits for when the WAL is full. */
static int read_batch(struct sqlite3 *db, struct batch *b, struct err *e)
{
    int r =
        db_number(db, "SELECT value FROM meta WHERE name = 'persons_floor'", 0, &b->restored_us, e);

    for (size_t asked = 0; r == 0 && !b->full && b->marks == asked; asked += READ_ROWS_MAX) {
        r = sql_each(db, select_sql, SQL_ARGS(SQL_INT(b->last_mark), SQL_INT(READ_ROWS_MAX)),
                     add_mark, b, e);
    }
    return r;
}

static int clear_marks(void *ctx, struct store *s, struct err *e)
{
    const struct batch *b = ctx;
    const struct sql_arg *last = SQL_ARGS(SQL_INT(b->last_mark));
    int r = sql_run(store_db(s),
                    "INSERT INTO meta(name, value) VALUES('persons_sent', ?1)"
                    " ON CONFLICT DO UPDATE SET value = max(value, ?1)",
                    last, e);

    if (r != 0) {
        return r;
    }
    r = sql_run(store_db(s),
                "DELETE FROM identity_dirty WHERE version IN (SELECT version FROM identity_dirty"
                " WHERE version > ?1 AND version <= ?2 ORDER BY version LIMIT ?3)",
                SQL_ARGS(SQL_INT(b->after_mark), SQL_INT(b->last_mark), SQL_INT(CLEAR_ROWS_MAX)),
                e);
    return r == 0 && sqlite3_changes(store_db(s)) == CLEAR_ROWS_MAX ? STORE_AGAIN : r;
}

static int insert(struct person_sender *sender, struct batch *b, const struct rows *rows,
                  struct err *e)
{
    struct script *s = sender->job->clickhouse;
    struct doubt *doubt = &sender->doubts[rows == &b->ids];
    bool was_sent = false;

    if (rows->count == 0) {
        return 0;
    }
    FOR_EACH_SHARD (s, !s->failed) {
        bool needs_keys = rows == &b->ids && sender->links.is_sorted[shard_index(s->target)];
        struct buf keyed = {};
        size_t count =
            needs_keys ? link_rows_put(s, buf_slice(&rows->text), &b->keys, &keyed) : rows->count;

        was_sent = !s->failed;
        buf_put_cstr(&s->sql, rows == &b->ids ? INSERT(PERSON_IDS_TABLE) : INSERT(PERSONS_TABLE));
        (void)script_insert(s, buf_slice(needs_keys ? &keyed : &rows->text), count, false);
        buf_free(&keyed);
    }
    if (!s->failed) {
        doubt_succeeded(doubt);
    } else if (was_sent && doubt_concerns_rows(&s->result)) {
        doubt_failed(doubt, b->last_mark);
        b->doubt = doubt;
    }
    return script_error(s, PERSON_TABLES_FAILED, e);
}

static int send_batch(struct person_sender *sender, struct sqlite3 *db, struct batch *b,
                      struct err *e)
{
    int r = 0;

    /* The deleted persons follow as soon as the tables are adopted. */
    if (!sender->adopted && script_is_adopted(sender->job->clickhouse)) {
        sender->next_check_ns = 0;
    }
    if (guard_take_persons_stale() || os_clock_mono_ns() >= sender->next_check_ns) {
        r = person_tables_check(sender, e);
        sender->next_check_ns = os_clock_mono_ns() + CHECK_NS;
    }
    b->skips_deleted = !sender->adopted;
    r = r != 0 ? r : read_batch(db, b, e);
    /* Ids go first, because a restore learns of deletions from them. */
    r = r != 0 ? r : insert(sender, b, &b->ids, e);
    r = r != 0 ? r : insert(sender, b, &b->persons, e);
    return r != 0 || b->marks == 0 ? r : worker_commit(sender->job->worker, clear_marks, b, e);
}

static void begin_batch(struct person_sender *s, struct batch *b)
{
    if (s->passed != 0 && os_clock_mono_ns() >= s->recheck_ns) {
        s->passed = 0;
        s->blamed = false;
        s->rechecks++;
    }
    b->after_mark = b->last_mark = s->passed;
    b->marks_max = s->marks_max != 0 ? s->marks_max : BATCH_ROWS_MAX;
}

/* After a failure that a row may have caused. Returns false if it is time to back off. */
static bool narrow(struct person_sender *s, const struct batch *b)
{
    const struct sink_result *result = &s->job->clickhouse->result;
    bool certain = result->verdict == SINK_REJECTED && !result->ambiguous;

    if (b->marks > 1) {
        s->marks_max = b->marks / 2;
        return true;
    }
    s->marks_max = 1;
    s->passed = b->last_mark;
    s->recheck_ns =
        os_clock_mono_ns() + backoff_ms(s->rechecks + 1, INTERVAL_MS, RECHECK_MAX_MS) * 1000000;
    if (!certain && !doubt_blames(b->doubt, b->last_mark)) {
        s->misses = (s->misses + 1) % DOUBT_MISSES_MAX;
        (void)snprintf(s->failure, sizeof s->failure, "cannot update the person tables: %.160s",
                       result->text);
        return s->misses != 0;
    }
    if (!s->blamed) {
        problem_raise(&refused, "", "%s: %s", b->subject, result->text);
    }
    s->blamed = true;
    return true;
}

static void note_success(struct person_sender *s, const struct batch *b)
{
    if (b->marks != 0) {
        s->failure[0] = '\0';
    }
    s->marks_max = b->full && s->marks_max < BATCH_ROWS_MAX / 2 ? s->marks_max * 2 : 0;
    if (s->passed == 0 && !b->full) {
        s->rechecks = 0;
        problem_clear(&refused, NULL);
    }
}

static int note_shards(void *script, struct store *s, struct err *e)
{
    return shard_layout_note_persons(store_db(s), shard_count(((struct script *)script)->target),
                                     e);
}

static uint64_t pause_ms(struct person_sender *s, uint64_t sent)
{
    uint64_t now_ns = os_clock_mono_ns();

    if (sent != 0 && s->job->clickhouse->target->embedded) {
        pace_count(&s->pace, PACE_PERSONS, sent, now_ns);
    }
    uint64_t next_ns = pace_next_ns(&s->pace, PACE_PERSONS);
    uint64_t ms = next_ns > now_ns ? (next_ns - now_ns) / 1000000 : 0;
    return ms > INTERVAL_MS ? ms : INTERVAL_MS;
}

int person_sender_step(struct job *job, struct err *e)
{
    enum { IN_USE, UNSENT, SUSPECT, COLUMNS };
    struct person_sender *s = JOB_STATE(job, struct person_sender);
    struct batch b = {0};
    int64_t found[COLUMNS] = {0};
    int r = sql_numbers(job->db,
                        "SELECT EXISTS(SELECT 1 FROM person_ids), EXISTS(SELECT 1 FROM "
                        "identity_dirty), " PERSONS_ARE_SUSPECT,
                        NULL, found, e);

    unsigned shards = shard_count(job->clickhouse->target);
    bool filling = shards > 1 && !shard_layout_has_persons(job->db, shards);

    s->job = job;
    s->next_check_ns = filling || found[SUSPECT] != 0 ? 0 : s->next_check_ns;
    if (r == 0 && found[IN_USE] != 0) {
        if (!script_may(job->clickhouse, job->clickhouse->use)) {
            s->next_check_ns = 0; /* the operator may replace the tables meanwhile */
            return found[UNSENT] != 0 ? JOB_AGAIN : 0;
        }
        begin_batch(s, &b);
        r = send_batch(s, job->db, &b, e);
    }
    buf_free(&b.persons.text);
    buf_free(&b.ids.text);
    buf_free(&b.keys);
    buf_free(&b.properties);
    if (b.doubt != NULL && narrow(s, &b)) {
        return JOB_RETRY;
    }
    if (r == 0 && !b.full && filling) {
        r = worker_commit(job->worker, note_shards, job->clickhouse, e);
    }
    if (r != 0) {
        s->next_check_ns = 0;
        return r;
    }
    note_success(s, &b);
    r = found[IN_USE] != 0 && !b.full ? link_table_settle(&s->links, job, e) : 0;
    if (r != 0) {
        return r;
    }
    job->next_ms = b.full ? 0 : pause_ms(s, (uint64_t)b.marks);
    /* Rows failed, and none has passed since: this may be an outage. */
    if (b.marks == 0 && s->passed != 0 && !s->blamed && s->failure[0] != '\0') {
        return err_set(e, ERR_ENGINE_UNAVAILABLE, "%s", s->failure);
    }
    return b.full ? JOB_AGAIN : 0;
}

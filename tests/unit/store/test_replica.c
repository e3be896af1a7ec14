/* A store with a log in memory, and a replica that applies the log. SEED chooses the run. */
/* test-marks: integration */
#include "store/replication/replica.h"
#include "tests/unit/store/failing_vfs.h"
#include "tests/unit/store/store_kit.h"

#define JOBS  5
#define UUIDS 400

struct world {
    struct kit k, standby; /* of the second, only the directory is used */
    struct store_log log;
    struct replica replica;
    struct buf entry; /* submitted, and not confirmed yet */
    struct log_position end;
    bool confirmed, current;
    uint64_t wanted, rnd;
};

static uint64_t pick(struct world *w, uint64_t n)
{
    return kit_random(&w->rnd) % n;
}

static void submit(void *ctx, struct slice entry, const struct log_position *end)
{
    struct world *w = ctx;

    assert_int_equal(w->entry.len, 0);
    buf_put(&w->entry, entry.ptr, entry.len);
    w->end = *end;
}

static bool take_confirmation(void *ctx)
{
    struct world *w = ctx;
    bool confirmed = w->confirmed;

    w->confirmed = false;
    return confirmed;
}

static bool is_current(void *ctx)
{
    return ((struct world *)ctx)->current;
}

static uint64_t entries_wanted(void *ctx)
{
    return ((struct world *)ctx)->wanted;
}

static void must(struct world *w, int code)
{
    if (code != 0) {
        fail_msg("%d: %s", code, w->k.e.text);
    }
}

/* ---- comparing ---- */

static void require_same_rows(struct world *w)
{
    struct sqlite3_stmt *tables;
    struct sqlite3 *db = NULL;
    char sql[512];

    snprintf(sql, sizeof sql, "%s/" STORE_FILE, w->k.dir);
    must(w, db_open(sql, SQLITE_OPEN_READONLY, 256, &db, &w->k.e));
    snprintf(sql, sizeof sql, "ATTACH '%s/" STORE_FILE "' AS copy", w->standby.dir);
    must(w, db_exec(db, sql, &w->k.e));
    must(w, db_prepare(db, "SELECT name FROM main.sqlite_master WHERE type = 'table'", &tables,
                       &w->k.e));
    while (sqlite3_step(tables) == SQLITE_ROW) {
        const char *t = (const char *)sqlite3_column_text(tables, 0);
        int64_t differs;

        snprintf(sql, sizeof sql,
                 "SELECT EXISTS(SELECT * FROM main.%s EXCEPT SELECT * FROM copy.%s) OR"
                 " (SELECT count(*) FROM main.%s) <> (SELECT count(*) FROM copy.%s)",
                 t, t, t, t);
        must(w, db_number(db, sql, 1, &differs, &w->k.e));
        if (differs) {
            fail_msg("%s differs at entry %llu", t, (unsigned long long)w->end.entries);
        }
    }
    sqlite3_finalize(tables);
    sqlite3_close(db);
}

static uint64_t committed_entries(struct world *w, struct sqlite3 *db)
{
    struct log_position at;

    assert_int_equal(node_state_position(db, &at, &w->k.e), 1);
    return at.entries;
}

/* ---- turns ---- */

static void apply(struct world *w, struct replica *replica)
{
    must(w, replica_apply(replica, buf_slice(&w->entry), &w->k.e));
    assert_memory_equal(&replica->position, &w->end, sizeof w->end);
}

static void confirm(struct world *w)
{
    apply(w, &w->replica);
    buf_clear(&w->entry);
    w->confirmed = true;
}

/* Until the confirmation, nobody is told and nobody sees a change. */
static void delay(struct world *w)
{
    unsigned told = kit_order;

    for (uint64_t i = pick(w, 3); i > 0; i--) {
        store_tick(w->k.s);
        assert_false(kit_turn(&w->k));
    }
    assert_int_equal(kit_order, told);
    assert_false(store_take_captured(w->k.s, &(struct project_set){0}));
    assert_int_equal(committed_entries(w, store_db(w->k.s)), w->end.entries - 1);
    assert_int_equal(committed_entries(w, store_reader_db(w->k.reader)), w->end.entries - 1);
}

static void drain(struct world *w)
{
    while (kit_turn(&w->k) || w->entry.len > 0) {
        if (w->entry.len > 0) {
            delay(w);
            confirm(w);
        }
    }
}

static int run(struct world *w, int (*fn)(struct kit_job *, struct store *, struct err *),
               void *arg)
{
    struct kit_job j;

    kit_job_init(&j, STORE_SMALL);
    j.fn = fn;
    j.arg = arg;
    store_submit(w->k.s, &j.job);
    drain(w);
    assert_int_equal(j.told, 1);
    w->k.e = j.err;
    return j.code;
}

static void open_store(struct world *w)
{
    kit_open(&w->k);
    w->k.s->receipts.run_min = 30;
}

static void start(struct world *w, uint64_t seed)
{
    static const atomic_bool never;
    char snapshot[256];

    *w = (struct world){.log = {submit, take_confirmation, is_current, entries_wanted, w},
                        .current = true,
                        .rnd = seed};
    buf_init(&w->entry, QUEUE_ENTRY_BYTES_MAX);
    kit_dir(&w->k);
    kit_dir(&w->standby);
    w->k.options.log = &w->log;
    w->replica.data = w->standby.dir;
    must(w, replica_begin(w->k.dir, &w->k.e));
    snprintf(snapshot, sizeof snapshot, "%s/snapshot", w->standby.dir);
    assert_int_equal(replica_snapshot(w->k.dir, snapshot, &never, &w->end, &w->k.e), 1);
    must(w, replica_install(&w->replica, "snapshot", &w->k.e));
    open_store(w);
    must(w, run(w, kit_make_projects, NULL));
}

static void finish(struct world *w)
{
    require_same_rows(w);
    replica_close(&w->replica);
    kit_end(&w->k);
    kit_remove_dir(&w->standby);
    buf_free(&w->entry);
}

/* ---- random jobs ---- */

#define EXCHANGE_SLOTS                             \
    "UPDATE chosen_columns SET slot = slot + 100;" \
    "UPDATE chosen_columns SET slot = (slot + 1) % (SELECT count(*) FROM chosen_columns)"
#define ADD_COLUMN \
    "INSERT INTO chosen_columns SELECT 1, 'p' || count(*), count(*), 0 FROM chosen_columns"

static int random_change(struct kit_job *j, struct store *s, struct err *e)
{
    static const char *const statements[] = {
        ADD_COLUMN,
        EXCHANGE_SLOTS,
        "DELETE FROM chosen_columns", /* SQLite can do this without visiting the rows */
        "REPLACE INTO meta VALUES('test', (SELECT count(*) FROM events))",
        /* The next two change only sqlite_sequence. */
        "INSERT INTO projects VALUES(NULL, 'x', '', 0); DELETE FROM projects WHERE id > 2",
        "UPDATE sqlite_sequence SET seq = seq + 1",
        "INSERT OR IGNORE INTO delivery_quarantine SELECT id, project, 1, 1 FROM events LIMIT 3",
        "DELETE FROM delivery_quarantine",
    };
    struct world *w = j->arg;
    int64_t ids[20];
    int r = 0;

    for (uint64_t n = pick(w, 4); r == 0 && n > 0; n--) {
        r = db_exec(store_db(s), statements[pick(w, sizeof statements / sizeof *statements)], e);
    }
    for (size_t i = 0; i < 20; i++) {
        ids[i] = 1 + (int64_t)pick(w, (uint64_t)s->next_id);
    }
    r = r != 0 ? r : queue_delivered(s, ids, pick(w, 20), KIT_NOW, e);
    if (r == 0 && pick(w, 3) == 0) {
        r = queue_put_rejected(s, &(struct queue_rejected){.project = 1, .text = SLICE("bad")}, e);
    }
    must(w, r < 0 ? (w->k.e = *e, r) : 0);
    uint64_t ending = pick(w, 16);
    return ending < 3    ? err_set(e, ERR_FORBIDDEN, "undoes the job")
           : ending == 3 ? err_set(e, ERR_NO_MEMORY, "undoes the turn")
                         : 0;
}

static void submit_jobs(struct world *w, struct kit_job jobs[JOBS], size_t count)
{
    for (struct kit_job *j = jobs; j < jobs + count; j++) {
        kit_job_init(j, (enum store_weight)pick(w, STORE_BACKGROUND + 1));
        j->fn = random_change;
        j->arg = w;
        j->count = pick(w, 6);
        for (size_t i = 0; i < j->count; i++) {
            j->ev[i] = kit_event(1 + (int64_t)pick(w, 2), pick(w, UUIDS), "{}");
        }
        store_submit(w->k.s, &j->job);
    }
}

/* The node ends, and comes back as a standby that applies the entry which it could not commit. */
static void fail_commit(struct world *w, const struct kit_job jobs[JOBS], size_t count)
{
    struct replica own = {.data = w->k.dir};
    unsigned told = kit_order;

    w->confirmed = true;
    failing_arm(&(struct failing){.call = FAILING_WRITE,
                                  .file = FAILING_LOG,
                                  .at = 1,
                                  .sticky = true,
                                  .code = pick(w, 2) == 0 ? SQLITE_FULL : SQLITE_IOERR_WRITE});
    kit_turns(&w->k);
    failing_arm(&(struct failing){0});
    for (size_t i = 0; i < count; i++) {
        assert_true(jobs[i].order <= told || jobs[i].code == ERR_STORE_POISONED);
    }
    assert_true(w->k.s->poisoned);
    kit_close(&w->k);
    must(w, replica_open(&own, &w->k.e));
    apply(w, &own);
    replica_close(&own);
    confirm(w);
    w->confirmed = false;
    open_store(w);
}

static void test_a_replica_equals_the_store(void **state)
{
    static struct kit_job jobs[JOBS];
    struct world w;

    (void)state;
    start(&w, kit_seed());
    for (int step = 1; step <= 200; step++) {
        size_t count = 1 + pick(&w, JOBS);

        submit_jobs(&w, jobs, count);
        (void)kit_turn(&w.k);
        if (w.entry.len > 0 && pick(&w, 20) == 0) {
            fail_commit(&w, jobs, count);
        }
        drain(&w);
        for (size_t i = 0; i < count; i++) {
            assert_int_equal(jobs[i].told, 1);
        }
        if (step % 20 == 0) {
            require_same_rows(&w);
            kit_check(&w.k);
            replica_close(&w.replica);
            must(&w, replica_open(&w.replica, &w.k.e));
        }
    }
    assert_true(kit_number(&w.k, "SELECT count(*) FROM receipts") > 0);
    finish(&w);
}

/* ---- single cases ---- */

static void test_rows_exchange_unique_values(void **state)
{
    static char add[] = ADD_COLUMN, exchange[] = EXCHANGE_SLOTS;
    struct world w;

    (void)state;
    start(&w, 1);
    for (int rows = 1; rows <= 4; rows++) {
        must(&w, run(&w, kit_sql_job, add));
        must(&w, run(&w, kit_sql_job, exchange));
        require_same_rows(&w);
    }
    finish(&w);
}

static void test_an_entry_that_does_not_fit_changes_nothing(void **state)
{
    struct kit_job j;
    struct world w;

    (void)state;
    start(&w, 1);
    kit_job_init(&j, STORE_SMALL);
    j.ev[j.count++] = kit_event(1, 1, "{}");
    store_submit(w.k.s, &j.job);
    assert_false(kit_turn(&w.k));
    must(&w, db_exec(w.replica.db, "INSERT INTO receipts_recent VALUES(1, 2, x'00')", &w.k.e));
    assert_int_equal(replica_apply(&w.replica, buf_slice(&w.entry), &w.k.e), ERR_CORRUPT);
    must(&w, db_exec(w.replica.db, "DELETE FROM receipts_recent", &w.k.e));
    require_same_rows(&w);
    drain(&w);
    finish(&w);
}

static void test_an_outage_refuses_requests_and_keeps_background_work(void **state)
{
    struct kit_job j[3];
    struct world w;

    (void)state;
    start(&w, 1);
    for (int i = 0; i < 3; i++) {
        kit_job_init(&j[i], i < 2 ? STORE_SMALL : STORE_BACKGROUND);
        j[i].ev[j[i].count++] = kit_event(1, (uint64_t)i, "{}");
        store_submit(w.k.s, &j[i].job);
        assert_false(kit_turn(&w.k));
        w.current = false;
    }
    assert_true(j[0].told == 0 && j[1].code == ERR_STORE_BUSY && j[2].told == 0);
    w.current = true;
    drain(&w);
    assert_true(j[0].told == 1 && j[2].told == 1);
    assert_int_equal(kit_number(&w.k, "SELECT count(*) FROM events"), 2);
    finish(&w);
}

static void test_an_idle_store_adds_a_wanted_entry(void **state)
{
    struct world w;

    (void)state;
    start(&w, 1);
    w.wanted = w.end.entries + 1;
    for (int i = 0; i < 3; i++) {
        store_tick(w.k.s);
        drain(&w);
        assert_int_equal(w.end.entries, w.wanted);
    }
    w.wanted++;
    store_tick(w.k.s); /* and the store closes before the job has run */
    finish(&w);
}

/* ---- the schema ---- */

/* A session misses a table without a primary key, and a row whose key has a NULL, which STRICT
 * rules out. It fails on generated columns and ignores virtual tables. */
static void test_a_session_can_record_every_table(void **state)
{
    struct world w;

    (void)state;
    start(&w, 1);
    assert_true(kit_number(&w.k, "SELECT count(*) FROM pragma_table_list") > 40);
    assert_int_equal(
        kit_number(&w.k,
                   "SELECT count(*) FROM pragma_table_list t"
                   " WHERE name NOT LIKE 'sqlite%' AND NOT (type = 'table' AND strict AND"
                   " (SELECT max(pk) > 0 AND max(hidden) = 0 FROM pragma_table_xinfo(t.name)))"),
        0);
    finish(&w);
}

static int note_function(void *ctx, int action, const char *unused, const char *name,
                         const char *database, const char *trigger)
{
    static const char *const varying[] = {
        "random",       "randomblob",        "date",     "time",          "datetime",
        "julianday",    "unixepoch",         "strftime", "timediff",      "current_date",
        "current_time", "current_timestamp", "changes",  "total_changes", "last_insert_rowid"};

    (void)unused;
    (void)database;
    (void)trigger;
    for (size_t i = 0; action == SQLITE_FUNCTION && i < sizeof varying / sizeof *varying; i++) {
        *(int *)ctx += sqlite3_stricmp(name, varying[i]) == 0;
    }
    return SQLITE_OK;
}

/* Every node migrates by itself. */
static void test_no_migration_uses_chance_or_the_clock(void **state)
{
    struct sqlite3 *db;
    struct err e;
    int64_t version = 0;
    int uses = 0;

    (void)state;
    assert_int_equal(db_open(":memory:", SQLITE_OPEN_READWRITE, 256, &db, &e), 0);
    sqlite3_set_authorizer(db, note_function, &uses);
    assert_int_equal(schema_open(db, &version, &e), 0);
    assert_int_equal(schema_backfill(db, &e), 0);
    assert_int_equal(uses, 0);
    assert_int_equal(db_exec(db, "UPDATE meta SET value = unixepoch()", &e), 0);
    assert_int_equal(uses, 1);
    sqlite3_close(db);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_replica_equals_the_store),
        cmocka_unit_test(test_rows_exchange_unique_values),
        cmocka_unit_test(test_an_entry_that_does_not_fit_changes_nothing),
        cmocka_unit_test(test_an_outage_refuses_requests_and_keeps_background_work),
        cmocka_unit_test(test_an_idle_store_adds_a_wanted_entry),
        cmocka_unit_test(test_a_session_can_record_every_table),
        cmocka_unit_test(test_no_migration_uses_chance_or_the_clock),
    };
    return failing_register() != SQLITE_OK || cmocka_run_group_tests(tests, NULL, NULL) != 0;
}

/* A reader is set up by its project's first query, and again after a failed test. Nothing about it
 * is stored, so a crash or a replaced ClickHouse needs no recovery. */
#include "events/clickhouse/readers/readers.h"

#include "base/log.h"
#include "base/problem.h"
#include "base/text.h"
#include "base/thread.h"
#include "events/clickhouse/clickhouse_ddl.h"
#include "events/clickhouse/clickhouse_internal.h"
#include "events/clickhouse/database_name.h"
#include "events/clickhouse/foreign_rows.h"
#include "events/clickhouse/shard_views.h"
#include "os/os.h"
#include "store/projects/project_deletion.h"
#include "store/projects/reader_secret.h"
#include "store/sql.h"
#include "json/read.h"

#define RETEST_NS      (UINT64_C(60) * 1000000000)
#define STATEMENT_MS   15000
#define VIEWS_RETRY_MS 30000u
#define SECRET_POLL_MS 20
#define SECRET_POLLS   500
#define LIVE_PROJECTS  " FROM projects WHERE " PROJECT_IS_LIVE("id")

static const struct problem_kind views_outdated = {
    .code = "views_outdated",
    .title = "Queries are refused, because the views in ClickHouse are outdated",
    .remedy = "Grant `clickhouse_user` `DROP VIEW` on them, or drop them and create them again. No "
              "restart is needed."};

static pthread_mutex_t state_lock = PTHREAD_MUTEX_INITIALIZER;
/* Held while a user is created or dropped, so that a late query cannot bring a dropped one back. */
static pthread_mutex_t access_lock = PTHREAD_MUTEX_INITIALIZER;

struct setup {
    struct readers *all;
    struct sqlite3 *db;
    const atomic_bool *cancel;
    struct reader_account account;
    struct reader_state state;
    struct script writer;
    bool reads_sessions,
        reads_visits; /* that table may have been created since the tables were listed */
};

static int store_secret(void *ctx, struct store *s, struct err *e)
{
    (void)ctx;
    return reader_secret_create(store_db(s), e);
}

/* Just after the first start, this waits for the secret's commit. */
static int read_secret(struct setup *s, uint8_t secret[READER_SECRET_BYTES], struct err *e)
{
    int r = reader_secret_read(s->db, secret, e);

    for (int i = 0;
         r == ERR_NOT_READY && i < SECRET_POLLS && (s->cancel == NULL || !atomic_load(s->cancel));
         i++) {
        (void)os_poll(NULL, 0, SECRET_POLL_MS);
        r = reader_secret_read(s->db, secret, e);
    }
    if (r == ERR_NOT_READY) {
        r = e->code = ERR_ENGINE_UNAVAILABLE;
    }
    return r;
}

static int load_account(struct setup *s, const char *project, struct err *e)
{
    uint8_t secret[READER_SECRET_BYTES];
    int r = read_secret(s, secret, e);

    if (r == 0 &&
        (project == NULL || !reader_account_derive(&s->account, slice_of(secret, sizeof secret),
                                                   s->all->writer.database, project))) {
        r = err_set(e, ERR_NO_MEMORY, "out of memory for a reader");
    }
    s->account.sharded = s->all->writer.shards != NULL;
    explicit_bzero(secret, sizeof secret);
    return r;
}

static int find_project(struct setup *s, int64_t *id, struct err *e)
{
    *id = 0;
    int r = sql_numbers(s->db, "SELECT id" LIVE_PROJECTS " AND name = ?1",
                        SQL_ARGS(SQL_TEXT(slice_cstr(s->account.project))), id, e);

    return r == 0 && *id == 0 ? err_set(e, ERR_NOT_FOUND, "the project was deleted") : r;
}

static struct setup new_setup(struct readers *all, const atomic_bool *cancel, unsigned use)
{
    return (struct setup){
        .all = all,
        .cancel = cancel,
        .writer = {
            .target = &all->writer, .cancel = cancel, .use = use, .timeout_ms = STATEMENT_MS}};
}

static bool run_as_writer(struct setup *s, struct slice text, struct buf *output)
{
    struct script *writer = &s->writer;

    script_recover(writer);
    buf_put_slice(&writer->sql, text);
    if (script_send(writer) && output != NULL) {
        script_take_output(writer, output);
    }
    return !writer->failed;
}

/* The details may name hosts, so they go to the log alone. */
static int writer_failed(const struct setup *s, const char *action, struct err *e)
{
    if (s->writer.hold == HOLD_NONE) {
        log_line(LOG_WARN, "readers", "cannot %s: %s", action, s->writer.result.text);
    }
    if (s->writer.result.code == CODE_ACCESS_DENIED ||
        s->writer.result.code == CODE_NO_ACCESS_STORAGE) {
        return err_set(e, ERR_ENGINE_UNAVAILABLE,
                       "ClickHouse does not let clickhouse_user %s (code %d); grant that, or set "
                       "clickhouse_readers to file",
                       action, s->writer.result.code);
    }
    if (s->all->writer.shards != NULL && s->writer.hold == HOLD_NONE) {
        return shards_error(&s->writer.result, e);
    }
    return err_set(e, ERR_ENGINE_UNAVAILABLE, "cannot %s in ClickHouse; see the server's log",
                   action);
}

/* Consumes the script, and stops at its first failure. */
static int change_access(struct setup *s, struct buf *script, struct err *e)
{
    struct slice rest = buf_slice(script), line;
    int r = script->failed ? err_set(e, ERR_NO_MEMORY, "out of memory for a reader") : 0;

    while (r == 0 && statement_next_row(&rest, &line)) {
        bool optional = rest.len == 0 && slice_starts(line, SLICE("GRANT"));

        if (!run_as_writer(s, line, NULL) &&
            !(optional && s->writer.result.code == CODE_ACCESS_DENIED)) {
            r = writer_failed(s, "manage users", e);
        }
    }
    buf_free(script);
    return r;
}

/* profile->server_settings points into *names, and is empty if this fails. */
static bool load_profile(struct setup *s, struct buf *names, struct reader_profile *profile)
{
    bool listed = run_as_writer(s, SLICE("SELECT name FROM system.settings"), names);

    *profile = (struct reader_profile){.limits = s->all->limits, .sharded = s->account.sharded};
    if (listed) {
        profile->server_settings = buf_slice(names);
    }
    return profile->server_settings.len != 0;
}

static int create_user(struct setup *s, struct err *e)
{
    struct buf script = {0}, names = {0};
    struct reader_profile profile;
    int64_t id;
    int r = load_profile(s, &names, &profile) ? 0 : writer_failed(s, "list the settings", e);

    mutex_lock(&access_lock);
    r = r != 0 ? r : find_project(s, &id, e);
    if (r == 0) {
        profile.free_zone = true;
        reader_put_create(&script, &s->account, &profile, s->all->writer.user);
        r = change_access(s, &script, e);
    }
    if (r != 0 && s->writer.result.code == CODE_NOT_IMPLEMENTED) {
        *e = (struct err){0};
        profile.free_zone = false; /* the server has settings_constraints_replace_previous off */
        reader_put_create(&script, &s->account, &profile, s->all->writer.user);
        r = change_access(s, &script, e);
    }
    mutex_unlock(&access_lock);
    buf_free(&names);
    return r;
}

/* CREATE OR REPLACE needs DROP VIEW too. If this is denied, the self-test refuses queries. */
static int drop_outdated_views(struct setup *s, struct err *e)
{
    struct buf rows = {0};
    struct slice row;
    char sql[64], views[DATABASE_NAME_BYTES];
    bool denied = false;
    bool ok = run_as_writer(
        s, SLICE("SELECT concat('DROP VIEW IF EXISTS q.', name) AS drop" OUTDATED_VIEWS), &rows);

    for (struct slice rest = buf_slice(&rows); ok && statement_next_row(&rest, &row);) {
        ok = json_member_text(row, SLICE("drop"), sql, sizeof sql) &&
             (run_as_writer(s, slice_cstr(sql), NULL) ||
              s->writer.result.code == CODE_ACCESS_DENIED);
        denied = denied || s->writer.result.code == CODE_ACCESS_DENIED;
    }
    buf_free(&rows);
    if (denied) {
        database_of_views(s->all->writer.database, views);
        problem_raise(&views_outdated, "", "the views in database %s cannot be replaced", views);
    } else if (ok) {
        problem_clear(&views_outdated, NULL);
    }
    return ok ? 0 : writer_failed(s, "check the views", e);
}

static int update_schema(struct setup *s, struct err *e)
{
    if (s->all->writer.shards != NULL) {
        return shard_views_create(&s->writer) ? 0 : writer_failed(s, "create the views", e);
    }
    if (!run_as_writer(s, SLICE("SELECT 1 WHERE 0"), NULL)) {
        return writer_failed(s, "check the table", e);
    }
    mutex_lock(&access_lock); /* or this could drop a view that another query has just created */
    enum replica_choice replica = script_stay_on_replica(&s->writer);
    int r = drop_outdated_views(s, e);
    script_recover(&s->writer);
    clickhouse_renew_sessions(&s->writer);
    if (r == 0 && !clickhouse_create_missing(&s->writer, false) && s->writer.failed) {
        r = writer_failed(s, "create the views", e);
    }
    s->writer.replica = replica;
    mutex_unlock(&access_lock);
    return r;
}

int readers_step(struct job *job, struct err *e)
{
    struct setup s = new_setup(job->env->readers, job->clickhouse->cancel, job->clickhouse->use);
    uint8_t secret[READER_SECRET_BYTES];

    if (reader_secret_read(job->db, secret, e) != 0 &&
        worker_commit(job->worker, store_secret, NULL, e) != 0) {
        return e->code;
    }
    /* This does not wait for a query, so that the status and `wait` hold from the start. */
    if (s.all->writer.shards == NULL &&
        (update_schema(&s, &(struct err){0}) != 0 || problem_is_listed(views_outdated.code))) {
        job->next_ms = VIEWS_RETRY_MS;
    }
    script_end(&s.writer);
    return 0;
}

/* The marker and the events table, the first two, are checked whether or not they are listed. */
static int list_tables(struct setup *s, struct err *e)
{
    struct buf sql = {0}, row = {0};

    buf_put_cstr(&sql, "SELECT groupBitOr(multiIf(");
    for (size_t i = 0; reader_tables[i].name != NULL; i++) {
        buf_printf(&sql, "name = '%s', %u, ", reader_tables[i].name, 1u << i);
    }
    buf_put_cstr(&sql, "0)) AS tables FROM system.tables WHERE database = '" EVENTS_DATABASE "'");
    bool listed = !sql.failed && run_as_writer(s, buf_slice(&sql), &row);
    s->state.tables[shard_index(s->writer.target)] =
        (uint8_t)(statement_number(buf_slice(&row), "tables") | 3);
    buf_free(&sql);
    buf_free(&row);
    return listed ? 0 : writer_failed(s, "list the tables", e);
}

/* A row policy goes by the project's name, which a later project may have taken. */
static int check_owner(struct setup *s, struct err *e)
{
    const struct foreign_search search = {&s->all->writer, s->db, s->cancel, s->state.project,
                                          s->account.project};
    enum row_owner owner = OWNER_UNKNOWN;
    struct err why = {0};

    if (foreign_rows_owner(&search, &owner, &why) != 0) {
        log_line(LOG_WARN, "readers", "cannot check a restored project: %s", why.text);
        return err_set(e, ERR_ENGINE_UNAVAILABLE,
                       "cannot check this restored project in ClickHouse; see the server's log");
    }
    return owner != OWNER_LATER ? 0
                                : err_set(e, ERR_ENGINE_UNAVAILABLE,
                                          "ClickHouse holds a later project's events under this "
                                          "restored project's ID; see tallyman status");
}

struct shard_test {
    struct setup *s;
    const struct clickhouse_options *shard;
    bool full, threaded;
    pthread_t thread;
    struct clickhouse *reader;
    struct err e;
};

static void *test_shard(void *ctx)
{
    struct shard_test *t = ctx;
    struct setup *s = t->s;
    const struct clickhouse_options options = {.url = t->shard->url,
                                               .database = s->account.database,
                                               .user = s->account.user,
                                               .password = slice_cstr(s->account.password)};
    uint8_t *tables = &s->state.tables[shard_index(t->shard)];
    int r = clickhouse_new(&options, &t->reader, &t->e);

    *tables |= s->reads_sessions ? SESSIONS_BIT : 0;
    *tables |= s->reads_visits ? VISITS_BIT : 0;
    r = r != 0 ? r
               : reader_check_rows(t->reader, s->account.project, tables, t->shard->shard,
                                   s->cancel, &t->e);
    r = r == 0 && t->full ? reader_check_sharing(t->reader, s->cancel, &t->e) : r;
    r = r == 0 && t->full ? reader_check_rights(t->reader, s->cancel, &t->e) : r;
    t->e.code = r;
    return NULL;
}

/* All at once, because each query waits for this. *out is the connection to the first shard. */
static int test_shards(struct setup *s, bool full, struct clickhouse **out, struct err *e)
{
    struct shard_test tests[SHARDS_MAX];
    unsigned count = shard_count(&s->all->writer);
    int r = 0;

    for (unsigned i = count; i-- > 0;) {
        struct shard_test *t = &tests[i];

        *t = (struct shard_test){.s = s, .shard = shard_at(&s->all->writer, i), .full = full};
        t->threaded = i > 0 && thread_start(&t->thread, "reader-test", test_shard, t) == 0;
        if (!t->threaded) {
            (void)test_shard(t);
        }
    }
    for (unsigned i = count; i-- > 0;) {
        struct shard_test *t = &tests[i];

        if (t->threaded) {
            thread_join(t->thread);
        }
        /* A later shard's fault comes first, because it makes the first one's test fail too. */
        if (r == 0 && t->e.code != 0 && count > 1) {
            r = err_set(e, t->e.code, "shard %u: %.240s", i + 1, t->e.text);
        } else if (r == 0 && t->e.code != 0) {
            *e = t->e;
            r = e->code;
        }
        clickhouse_free(i > 0 ? t->reader : NULL);
        *out = t->reader;
    }
    return r;
}

static int test_reader(struct setup *s, struct clickhouse **out, struct err *e)
{
    bool first = s->state.tested_ns == 0;
    bool full = first || os_clock_mono_ns() - s->state.tested_ns > RETEST_NS;
    int r = first ? update_schema(s, e) : 0;

    if (!first && s->account.sharded && !shards_check(&s->writer, &s->writer.result)) {
        r = shards_error(&s->writer.result, e);
    }
    r = r == 0 && full ? check_owner(s, e) : r;
    FOR_EACH_SHARD (&s->writer, r == 0 && first && s->all->managed) {
        r = create_user(s, e);
    }
    FOR_EACH_SHARD (&s->writer, r == 0 && full) {
        r = list_tables(s, e);
    }
    r = r != 0 ? r : test_shards(s, full, out, e);
    if (r == 0 && full) {
        s->state.tested_ns = os_clock_mono_ns();
    } else if (r != 0 && r != ERR_QUERY_LIMIT) {
        s->state.tested_ns = 0;
    }
    return r;
}

static int connect_reader(struct setup *s, int64_t id, struct clickhouse **out, struct err *e)
{
    struct reader_state *known = &s->all->known[id % READERS_REMEMBERED];

    mutex_lock(&state_lock);
    s->state = known->project == id ? *known : (struct reader_state){.project = id};
    mutex_unlock(&state_lock);
    uint64_t tested_ns = s->state.tested_ns;
    int r = test_reader(s, out, e);
    if (s->state.tested_ns != tested_ns) {
        mutex_lock(&state_lock);
        *known = s->state;
        mutex_unlock(&state_lock);
    }
    return r;
}

int reader_open(struct readers *all, const char *project, struct slice sql,
                const atomic_bool *cancel, struct clickhouse **out, struct err *e)
{
    struct setup s = new_setup(all, cancel, 0);
    struct store_reader *store;
    int64_t id = 0;
    int r = store_reader_open(all->writer.data, &store, e);

    *out = NULL;
    if (r != 0) {
        return r;
    }
    s.reads_sessions = text_has(sql, SESSION_PARTS_VIEW);
    s.reads_visits = text_has(sql, VISITS_VIEW);
    s.db = store_reader_db(store);
    r = load_account(&s, project, e);
    r = r != 0 ? r : find_project(&s, &id, e);
    r = r != 0 ? r : connect_reader(&s, id, out, e);
    if (r == 0 && s.account.sharded && (text_has(sql, "person") || text_has(sql, "sessions"))) {
        r = shard_layout_check_persons(s.db, shard_count(&all->writer), e);
    }
    if (r != 0) {
        clickhouse_free(*out);
        *out = NULL;
    }
    script_end(&s.writer);
    store_reader_close(store);
    explicit_bzero(&s.account, sizeof s.account);
    return r;
}

int reader_drop(struct readers *all, struct sqlite3 *db, const char *project,
                const atomic_bool *cancel, struct err *e)
{
    if (all == NULL || !all->managed) {
        return 0;
    }
    struct setup s = new_setup(all, cancel, USE_DELETE);
    s.db = db;
    int r = load_account(&s, project, e);
    FOR_EACH_SHARD (&s.writer, r == 0) {
        struct buf script = {0};

        reader_put_drop(&script, &s.account);
        mutex_lock(&access_lock);
        r = change_access(&s, &script, e);
        mutex_unlock(&access_lock);
    }
    script_end(&s.writer);
    return r;
}

struct listing {
    struct setup setup;
    struct buf accounts; /* an array of struct reader_account */
};

static int add_account(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct listing *l = ctx;
    int r = load_account(&l->setup, (const char *)sqlite3_column_text(row, 0), e);

    buf_put(&l->accounts, &l->setup.account, sizeof l->setup.account);
    return r;
}

static void put_readers(struct listing *l, bool sql, struct buf *out, struct buf *elements)
{
    const struct reader_account *accounts = (const void *)l->accounts.ptr;
    size_t count = l->accounts.len / sizeof *accounts;
    struct reader_profile profile = {0};
    struct buf names = {0};

    (void)script_visit(&l->setup.writer, 0, true); /* the cluster may not be defined yet */
    if (count != 0 && !load_profile(&l->setup, &names, &profile)) {
        log_line(LOG_WARN, "readers", "cannot list the settings: %s", l->setup.writer.result.text);
        buf_printf(out,
                   "%s ClickHouse could not be asked for its settings. This needs "
                   "ClickHouse " READER_SETTINGS_RELEASE " or later%s\n",
                   sql ? "--" : "<!--", sql ? "." : "; an older one will not start with it. -->");
    }
    for (size_t i = 0; sql && i < count; i++) {
        reader_put_create(out, &accounts[i], &profile, l->setup.all->writer.user);
    }
    if (!sql) {
        reader_put_file(elements, accounts, count, &profile);
    }
    buf_free(&names);
}

int readers_print(struct readers *all, struct sqlite3 *db, enum readers_format format,
                  struct buf *out, struct err *e)
{
    struct listing l = {.setup = new_setup(all, NULL, 0)};
    uint8_t secret[READER_SECRET_BYTES];
    struct buf elements = {0};

    l.setup.db = db;
    int r = read_secret(&l.setup, secret, e); /* it could not appear while the list is read */
    if (r == 0 && format != READERS_SQL && all->writer.shards != NULL) {
        r = cluster_entry_put(&elements, &all->writer, slice_of(secret, sizeof secret), e);
    }
    if (r == 0 && format != READERS_CLUSTER) {
        r = sql_each(db, "SELECT name" LIVE_PROJECTS " ORDER BY name", NULL, add_account, &l, e);
    }
    if (r == 0) {
        put_readers(&l, format == READERS_SQL, out, &elements);
    }
    if (elements.len != 0) {
        buf_printf(out, "<clickhouse>\n%.*s</clickhouse>\n", (int)elements.len, elements.ptr);
    } else if (format != READERS_SQL) {
        buf_put_cstr(out, "<clickhouse/>\n");
    }
    if (r == 0 && (l.accounts.failed || elements.failed || out->failed)) {
        r = err_set(e, ERR_NO_MEMORY, "out of memory for the readers");
    }
    explicit_bzero(secret, sizeof secret);
    script_end(&l.setup.writer);
    buf_free(&elements);
    buf_free(&l.accounts);
    return r;
}

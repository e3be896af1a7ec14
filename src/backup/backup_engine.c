/* backup: the embedded engine's data, engine/data.
 *
 * Without a server the engine does not run either, and its directory is copied as it lies. Beside a
 * running one ClickHouse merges and removes parts while they are copied, so it is asked to freeze
 * the table: that makes second names of all its active parts below shadow/, at one moment, which
 * stay until they are unfrozen. Of the rest, which are the definitions of databases and tables, the
 * plain files are copied; parts that are not frozen are not (system tables; merges under way).
 *
 * The freeze comes after tallyman.sqlite was copied. So the parts hold every event whose delivery
 * is recorded there: its insert had been answered before.
 *
 * The engine may not answer, because its library is missing, or it starts late: then nothing keeps
 * it from beginning in the middle of a copy, and its data is left out, which the command says. A
 * backup without it never takes the place of one with it: delivered events would be nowhere else.
 * Links and sockets are not copied; ClickHouse recreates its own. Any other link points to data
 * that the copy would miss, so the engine is then left out too. An engine outlives a killed server
 * for a few seconds: while it answers it is asked as well.
 *
 * Power failure, kill -9: a frozen copy stays below shadow/, and holds disk space as its parts are
 * merged away; the next backup unfreezes it first. One backup at a time does this (a lock on the
 * directory itself, so that nothing is made for it). Answers: all errors. */
#include <errno.h>
#include <fnmatch.h>
#include <stdio.h>
#include <string.h>

#include "backup/backup.h"
#include "backup/backup_cold.h"
#include "base/ensure.h"
#include "events/parts/parts.h"
#include "events/schema/persons_schema.h"
#include "net/net.h"
#include "os/file.h"
#include "os/identity.h"
#include "os/os.h"
#include "term/pause.h"

#define ENGINE_DATA "engine/data"
#define SOCKET      "engine/engine.sock"
#define FROZEN      "tallyman_backup"
#define SHADOW      ENGINE_DATA "/shadow/" FROZEN "/store"
#define DEPTH_MAX   16u
#define TABLE_DEPTH 3u /* store/PREFIX/UUID: the folder of a table */
#define ANSWER_MS   60000u
#define POLL_MS     100u

/* What is copied of a folder. */
enum walk_kind {
    WALK_ALL,
    WALK_PLAIN, /* of tables the plain files alone */
    WALK_PARTS  /* frozen parts: the folders down to the table's are there already */
};

struct folder {
    struct backup *b;
    enum walk_kind kind;
    const char *from, *to; /* below the data directory, below the tree */
    bool store;            /* to is engine/data/store, or below it */
    unsigned depth;        /* 0: engine/data */
    int code;
    struct err *e;
};

/* 1: there is such a folder. What is there and cannot be looked into is not absent. */
static int find_folder(struct backup *b, const char *path, struct err *e)
{
    char full[BACKUP_FULL_MAX];
    int r = backup_join(full, b->data, path, e);
    if (r != 0) {
        return r;
    }
    int fd = os_open(full, O_RDONLY | O_DIRECTORY | O_NOFOLLOW, 0);
    if (fd >= 0) {
        (void)os_close(fd);
        return 1;
    }
    if (fd == -ENOENT) {
        return 0;
    }
    return err_os(e, fd, "open", full);
}

static int copy_file(const struct folder *f, const char *from, const char *to)
{
    struct backup_entry entry;
    bool kept;
    enum backup_kind kind = f->store && f->depth > TABLE_DEPTH ? BACKUP_PART : BACKUP_SMALL;
    int r = backup_copy_from(f->b, from, to, kind, BACKUP_ALL, &entry, &kept, f->e);
    if (r == 0) {
        backup_put(f->b, &entry, kept);
    }
    /* Definitions are written beside and renamed; what vanished was such a temporary. */
    return r == ERR_REFUSED || (r == ERR_NOT_FOUND && f->kind == WALK_PLAIN) ? 0 : r;
}

/* True for what is not part of the data: made anew, or our own frozen copies. */
static bool is_left_out(const struct folder *f, const char *name)
{
    if (f->kind == WALK_PARTS) { /* BACKUP adds these; WALK_PLAIN has copied the originals */
        return f->depth == TABLE_DEPTH && strcmp(name, "mutations") == 0;
    }
    if (strcmp(f->from, ENGINE_DATA "/disks") == 0) {
        return strcmp(name, "cold") == 0;
    }
    return f->depth == 0 && (strcmp(name, "shadow") == 0 || strcmp(name, "tmp") == 0);
}

/* Whether this is the folder of the table of visits, which a restored server builds again. */
static bool holds_visits(const struct folder *f)
{
    static const char *const names[] = {VISITS_TABLE, VISITS_STAGING};

    for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
        struct part table;

        if (parts_find_table(f->b->data, EVENTS_DATABASE, names[i], &table, &(struct err){0}) ==
                0 &&
            table.table_id[0] != '\0' && strstr(f->from, table.table_id) != NULL) {
            return true;
        }
    }
    return false;
}

static int copy_folder(const struct folder *f);

static int see_folder(const struct folder *f, const char *name, const char *from, const char *to)
{
    struct folder below = *f;
    below.from = from;
    below.to = to;
    below.depth = f->depth + 1;
    below.store = f->store || (f->depth == 0 && strcmp(name, "store") == 0);
    if (f->kind == WALK_PLAIN && f->store && f->depth >= TABLE_DEPTH) {
        return 0; /* a part, perhaps one that is being written or removed */
    }
    if (f->store && f->depth == TABLE_DEPTH && holds_visits(f)) {
        return 0;
    }
    return copy_folder(&below);
}

static int see_name(void *ctx, const char *name)
{
    struct folder *f = ctx;
    char from[BACKUP_PATH_MAX];
    char to[BACKUP_PATH_MAX];
    if (is_left_out(f, name)) {
        return 0;
    }
    int n = snprintf(from, sizeof from, "%s/%s", f->from, name);
    int m = snprintf(to, sizeof to, "%s/%s", f->to, name);
    if (n < 0 || (size_t)n >= sizeof from || m < 0 || (size_t)m >= sizeof to) {
        f->code = err_set(f->e, ERR_IO, "a path is too long: %.200s", f->from);
    } else if (find_folder(f->b, from, NULL) == 1) {
        f->code = see_folder(f, name, from, to);
    } else if ((strcmp(name, EVENTS_TABLE ".sql") == 0 || strcmp(name, NEXT_TABLE ".sql") == 0) &&
               backup_is_tiered(f->b)) {
        f->code = backup_cold_definition(f->b, from, f->e);
    } else {
        f->code = copy_file(f, from, to);
    }
    return f->code == 0 ? 0 : 1;
}

static int copy_folder(const struct folder *f)
{
    struct folder here = *f;
    char full[BACKUP_FULL_MAX];
    if (f->depth > DEPTH_MAX) {
        return err_set(f->e, ERR_IO, "%.200s: the engine's directories are nested too deeply",
                       f->from);
    }
    int r = f->kind == WALK_PARTS && f->depth <= TABLE_DEPTH
                ? 0
                : backup_directory_from(f->b, f->from, f->to, f->e);
    if (r == 0) {
        r = backup_join(full, f->b->data, f->from, f->e);
    }
    if (r != 0) {
        return r == ERR_NOT_FOUND && f->kind == WALK_PLAIN ? 0 : r;
    }
    r = os_list(full, see_name, &here);
    if (r == -ENOENT && f->kind == WALK_PARTS && f->depth == 1) {
        return 0; /* an empty table has no parts to freeze */
    }
    if (r == -ENOENT && f->kind == WALK_PLAIN && f->store) {
        return 0; /* a repair or a staging table has been dropped */
    }
    return r < 0 ? err_os(f->e, r, "list", full) : r > 0 ? here.code : 0;
}

static int copy_data(struct backup *b, enum walk_kind kind, struct err *e)
{
    const struct folder data = {
        .b = b, .kind = kind, .from = ENGINE_DATA, .to = ENGINE_DATA, .e = e};
    int r = backup_directory(b, "engine", e);
    return r == 0 ? copy_folder(&data) : r;
}

static int copy_frozen(struct backup *b, struct err *e)
{
    const struct folder parts = {.b = b,
                                 .kind = WALK_PARTS,
                                 .from = SHADOW,
                                 .to = ENGINE_DATA "/store",
                                 .store = true,
                                 .depth = 1,
                                 .e = e};
    return copy_folder(&parts);
}

/* ---- links ---- */

struct link_search {
    struct backup *b;
    const char *folder; /* below the data directory */
    unsigned depth;
};

static bool find_link(struct backup *b, const char *path, unsigned depth);

/* ClickHouse links the names of databases and tables to their folders in store/. */
static bool needs_no_search(const char *path)
{
    return fnmatch(ENGINE_DATA "/data/*/*", path, FNM_PATHNAME) == 0 ||
           (fnmatch(ENGINE_DATA "/metadata/*", path, FNM_PATHNAME) == 0 &&
            fnmatch("*.sql", path, 0) != 0) ||
           strcmp(path, ENGINE_DATA "/shadow") == 0 || strcmp(path, ENGINE_DATA "/tmp") == 0 ||
           strcmp(path, ENGINE_DATA "/disks/cold") == 0;
}

static int search_name(void *ctx, const char *name)
{
    const struct link_search *s = ctx;
    char path[BACKUP_PATH_MAX];
    int n = snprintf(path, sizeof path, "%s/%s", s->folder, name);

    return n > 0 && (size_t)n < sizeof path && !needs_no_search(path) &&
           find_link(s->b, path, s->depth + 1);
}

/* True with the reason in b->engine_error. What cannot be read is left for the copy to report. */
static bool find_link(struct backup *b, const char *path, unsigned depth)
{
    char full[BACKUP_FULL_MAX];
    struct link_search below = {.b = b, .folder = path, .depth = depth};

    if (depth > DEPTH_MAX || backup_join(full, b->data, path, NULL) != 0) {
        return false;
    }
    if (os_is_link(full)) {
        (void)err_set(&b->engine_error, ERR_UNSUPPORTED,
                      "%.120s is a symbolic link; replace it with a bind mount", path);
        return true;
    }
    return os_list(full, search_name, &below) > 0;
}

/* ---- a running engine ---- */

int backup_ask_engine(struct net *n, const char *sql, unsigned timeout_ms, char *out, struct err *e)
{
    char own[ENGINE_RESULT_BYTES], *text = out != NULL ? out : own;
    struct net_answer a;
    const struct net_request req = {.post = true, .body = slice_cstr(sql), .total_ms = timeout_ms};
    int r = net_do(n, &req, &a, e);
    (void)snprintf(text, sizeof own, "%.*s", (int)a.body.len, a.body.len != 0 ? a.body.ptr : "");
    if (r == 0 && a.status != 200) {
        r = err_set(e, ERR_REFUSED, "the engine returned %u: %s", a.status, text);
    }
    net_answer_free(&a);
    return r;
}

/* Only the events must succeed: an older engine has no person tables, and a restored server fills
 * them again from tallyman.sqlite. */
static int alter_tables(struct net *n, const char *action, struct err *e)
{
    static const char *const tables[] = {EVENTS_TABLE, PERSONS_TABLE, PERSON_IDS_TABLE};
    struct err ignored;
    char sql[128];

    for (size_t i = 0; i < sizeof tables / sizeof *tables; i++) {
        (void)snprintf(sql, sizeof sql,
                       "ALTER TABLE " EVENTS_DATABASE ".%s %s WITH NAME '" FROZEN "'", tables[i],
                       action);
        int r = backup_ask_engine(n, sql, ANSWER_MS, NULL, i == 0 ? e : &ignored);
        if (r != 0 && i == 0) {
            return r;
        }
    }
    return 0;
}

/* 0: frozen, to be thawed. Any other result is why it cannot be. */
static int freeze(struct backup *b, struct net *n, struct err *e)
{
    struct err ignored;
    (void)alter_tables(n, "UNFREEZE", &ignored);
    /* An engine becomes tiered before it responds; copy_tiered takes its own snapshot. */
    int r = backup_ask_engine(n, "SELECT 1", ANSWER_MS, NULL, e);
    return r != 0 || backup_is_tiered(b) ? r : alter_tables(n, "FREEZE", e);
}

static void thaw(struct net *n)
{
    struct err ignored; /* what stays the next backup thaws */
    (void)alter_tables(n, "UNFREEZE", &ignored);
}

int backup_open_engine(const char *data, struct net **n, struct err *e)
{
    char path[BACKUP_FULL_MAX];
    const struct net_target target = {.url = "http://engine", .unix_socket = path};
    int r = backup_join(path, data, SOCKET, e);
    return r == 0 ? net_open(n, &target, e) : r;
}

/* True: it is frozen, or somebody answered; false with the reason in b->engine_error. */
static bool freeze_running(struct backup *b, struct net **n)
{
    uint64_t began_ns = os_clock_mono_ns();

    if (backup_open_engine(b->data, n, &b->engine_error) != 0) {
        return false;
    }
    int r = freeze(b, *n, &b->engine_error);
    /* A schedule starts with the server, whose engine responds before it has its tables. */
    while ((r == ERR_CONNECT || (r == ERR_REFUSED && b->options.served)) && b->engine_expected &&
           (os_clock_mono_ns() - began_ns) / 1000000000u < b->target.retry_s) {
        pause_ms(POLL_MS);
        r = freeze(b, *n, &b->engine_error);
    }
    return r == 0;
}

/* A scheduled off-site backup takes this lock every few minutes. */
int backup_lock_engine(const char *data, uint64_t wait_s, int *fd, struct err *e)
{
    uint64_t deadline_ns = os_clock_mono_ns() + wait_s * 1000000000u;

    while ((*fd = os_lock_dir(data, ENGINE_DATA)) == -EWOULDBLOCK) {
        if (os_clock_mono_ns() >= deadline_ns) {
            return err_set(e, ERR_LOCKED,
                           "another backup or a recovery is using the engine's data");
        }
        pause_ms(POLL_MS);
    }
    return *fd < 0 ? err_os(e, *fd, "lock", ENGINE_DATA) : 0;
}

static int copy_tiered(struct backup *b, struct net *n, struct err *e)
{
    struct cold_snapshot snapshot = {0};
    const struct folder parts = {.b = b,
                                 .kind = WALK_PARTS,
                                 .from = snapshot.parts,
                                 .to = snapshot.table,
                                 .store = true,
                                 .depth = TABLE_DEPTH,
                                 .e = e};
    int r = backup_cold_snapshot(b, n, &snapshot, e);

    r = r != 0 ? r : copy_data(b, WALK_PLAIN, e);
    r = r != 0 || snapshot.empty ? r : copy_folder(&parts);
    backup_cold_remove_snapshots(b);
    return r;
}

static int copy_engine(struct backup *b, const char **word, struct err *e)
{
    struct net *n = NULL;
    int r;
    bool running = freeze_running(b, &n);
    if (backup_is_tiered(b)) {
        r = running
                ? copy_tiered(b, n, e)
                : err_set(e, ERR_REFUSED, "a backup with a cold tier needs a running engine; %s",
                          b->live ? "tallyman status says why it is not running"
                                  : "start the server and check tallyman status");
    } else if (running) {
        r = copy_data(b, WALK_PLAIN, e);
        if (r == 0) {
            r = copy_frozen(b, e);
        }
        thaw(n);
    } else if (b->live || b->engine_error.code != ERR_CONNECT) {
        *word = "left_out";
        r = 0;
    } else {
        r = copy_data(b, WALK_ALL, e);
    }
    net_close(n);
    return r;
}

/* An engine directory that is gone is left to backup_lineage.c. */
static int keep_last(const struct backup *b, const char *word, struct err *e)
{
    if (strcmp(b->last.engine, "copied") != 0 || strcmp(word, "left_out") != 0) {
        return 0;
    }
    return err_set(
        e, ERR_REFUSED,
        "the engine's data cannot be copied (%.130s); the last backup includes it and is "
        "unchanged%s",
        b->engine_error.text,
        b->engine_error.code == ERR_UNSUPPORTED
            ? ""
            : ". Retry when the engine is running or the server is stopped, or use another DIR");
}

int backup_engine(struct backup *b, struct err *e)
{
    const char *word = "copied";
    int fd = -1;
    bool linked = find_link(b, ENGINE_DATA, 0);
    int r = linked ? 0 : find_folder(b, ENGINE_DATA, e);
    if (linked) {
        word = "left_out";
    } else if (r == 0) {
        word = "absent";
    } else if (r == 1) {
        r = backup_lock_engine(b->data, b->target.retry_s, &fd, e);
        if (r == 0) {
            r = copy_engine(b, &word, e);
            (void)os_close(fd);
        }
    }
    (void)snprintf(b->about.engine, sizeof b->about.engine, "%s", word);
    return r == 0 ? keep_last(b, word, e) : r;
}

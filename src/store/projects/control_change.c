/* Making projects with their destinations, making and revoking keys; all inside a job's run.
 *
 * Invariants: every project has counters (without them nothing can be queued for it) and at least
 * one valid capture key. A key is stored by the SHA-256 of its text; only public kinds also in
 * clear.
 *
 * If power fails: a project, its destination, its counters and its first key are in one
 * transaction, and so is a change of a destination. Answers: names and settings that break a rule,
 * projects that exist, keys that do not. */
#include <stdlib.h>

#include "base/ensure.h"
#include "os/os.h"
#include "store/destination/settings.h"
#include "store/internal.h"
#include "store/projects/control_memory.h"
#include "store/projects/project_deletion.h"
#include "store/projects/project_id.h"
#include "store/refusals.h"
#include "store/sql.h"
#include "json/read.h"
#include "json/write.h"

#define TOKEN_PREFIX 4u
#define TOKEN_RANDOM 40u /* of 62 letters and digits: 238 bits */
#define ADOPTED_MIN  8u

static_assert(TOKEN_PREFIX + TOKEN_RANDOM <= KEY_TEXT_MAX, "a token fits its field");

/* ---- rules for names ---- */

static bool all_of(struct slice s, const char *allowed)
{
    for (size_t i = 0; i < s.len; i++) {
        if (s.ptr[i] == '\0' || strchr(allowed, s.ptr[i]) == NULL) {
            return false;
        }
    }
    return true;
}

#define LOWER  "abcdefghijklmnopqrstuvwxyz"
#define UPPER  "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
#define DIGITS "0123456789"

static int check_project(struct slice name, struct slice title, struct err *e)
{
    if (name.len == 0 || name.len > PROJECT_NAME_MAX) {
        return err_set(e, ERR_INVALID_PROJECT, "a project id must have 1 to %d characters",
                       PROJECT_NAME_MAX);
    }
    if (!all_of(name, LOWER DIGITS "_-") || name.ptr[0] == '_' || name.ptr[0] == '-') {
        return err_set(e, ERR_INVALID_PROJECT,
                       "a project id may contain only a-z, 0-9, _ and -, and must begin with a "
                       "letter or digit");
    }
    if (title.len > PROJECT_TITLE_MAX) {
        return err_set(e, ERR_INVALID_PROJECT, "a project's name may have at most %d bytes",
                       PROJECT_TITLE_MAX);
    }
    if (!settings_plain_text(title)) {
        return err_set(e, ERR_INVALID_PROJECT,
                       "a project's name must be UTF-8 without control characters");
    }
    return 0;
}

int project_id_check(struct slice id, struct err *e)
{
    return check_project(id, id, e);
}

static int check_destination(const struct artifact_destination *d, struct slice project,
                             struct err *e)
{
    struct artifact_sink to;
    int r = settings_read(d->sink, d->directory, d->settings.len > 0 ? d->settings : SLICE("{}"),
                          &to, e);

    return r == 0 ? settings_check(&to, project, e) : r;
}

bool control_is_key_name(struct slice name)
{
    return name.len != 0 && name.len <= KEY_NAME_MAX && all_of(name, LOWER UPPER DIGITS "_.-");
}

static int check_key(int64_t project, enum key_kind kind, struct slice name, unsigned scopes,
                     struct err *e)
{
    if (kind != KEY_CAPTURE && kind != KEY_SEGMENT && kind != KEY_SERVICE) {
        return err_set(e, ERR_INVALID_KEY, "a key's kind must be capture, segment or service");
    }
    if (!control_is_key_name(name)) {
        return err_set(e, ERR_INVALID_KEY,
                       "a key's name must have 1 to %d characters of A-Z, a-z, 0-9, _, . and -",
                       KEY_NAME_MAX);
    }
    if (kind == KEY_SERVICE && scopes == 0) {
        return err_set(e, ERR_INVALID_KEY, "a service key needs a scope");
    }
    if (kind != KEY_SERVICE && scopes != 0) {
        return err_set(e, ERR_INVALID_KEY, "only service keys have scopes");
    }
    if ((scopes >> SCOPE_COUNT) != 0) {
        return err_set(e, ERR_INVALID_KEY, "an unknown scope");
    }
    if (project == PROJECT_NONE && (scopes == 0 || (scopes & SCOPES_INSTANCE) != scopes)) {
        return err_set(e, ERR_INVALID_KEY,
                       "an instance key takes instance:admin, history:read, history:write, "
                       "history:erase and metrics:read");
    }
    if (project != PROJECT_NONE && (scopes & SCOPE_INSTANCE_ADMIN) != 0) {
        return err_set(e, ERR_INVALID_KEY, "instance:admin needs a key made with --instance");
    }
    return 0;
}

/* ---- tokens ---- */

/* 62 characters without bias: bytes from 248 on are drawn again. */
static int make_token(enum key_kind kind, char text[KEY_TEXT_MAX + 1], struct err *e)
{
    static const char letters[] = DIGITS UPPER LOWER;
    size_t n = TOKEN_PREFIX;

    static_assert(sizeof letters == 63, "ten digits and two alphabets");
    memcpy(text, kind == KEY_SERVICE ? "tms_" : "tmc_", TOKEN_PREFIX);
    while (n < TOKEN_PREFIX + TOKEN_RANDOM) {
        uint8_t random[64];
        int r = os_random(random, sizeof random);
        if (r < 0) {
            return err_os(e, r, "get random bytes", "for a key");
        }
        for (size_t i = 0; i < sizeof random && n < TOKEN_PREFIX + TOKEN_RANDOM; i++) {
            if (random[i] < 62 * 4) {
                text[n++] = letters[random[i] % 62];
            }
        }
    }
    text[n] = '\0';
    return 0;
}

/* ---- statements that are rare and not kept ---- */

static int insert_key(struct store *s, const struct key *k, int64_t *id, struct err *e)
{
    char scopes[SCOPES_TEXT_SIZE];
    uint8_t hash[SHA256_LEN];
    const char *public_text = k->kind != KEY_SERVICE ? k->text : "";

    sha256_once(slice_cstr(k->text), hash);
    int r = sql_run(s->db,
                    "INSERT INTO keys(project, kind, name, hash, text, scopes, created_ms)"
                    " VALUES(?1, ?2, ?3, ?4, nullif(?5, ''), ?6, ?7)",
                    SQL_ARGS(SQL_INT(k->project), SQL_TEXT(slice_cstr(key_kind_name(k->kind))),
                             SQL_TEXT(slice_cstr(k->name)), SQL_BLOB(slice_of(hash, sizeof hash)),
                             SQL_TEXT(slice_cstr(public_text)),
                             SQL_TEXT(slice_cstr(scopes_text(k->scopes, " ", scopes))),
                             SQL_INT(k->created_ms)),
                    e);
    if (r == 0) {
        *id = sqlite3_last_insert_rowid(s->db);
    }
    return r;
}

/* ---- the operations ---- */

/* Validates a new key and fills in its name. */
static int admit_key(struct store *s, struct key *k, struct slice name, struct err *e)
{
    int64_t keys = 0;
    int r = check_key(k->project, k->kind, name, k->scopes, e);

    ensure(s->in_job);
    if (r == 0 && k->project != PROJECT_NONE) {
        r = control_check_project(s, k->project, e);
    }
    if (r == 0) {
        r = sql_numbers(s->db,
                        "SELECT count(*) FROM keys WHERE project = ?1 AND revoked_ms IS NULL",
                        SQL_ARGS(SQL_INT(k->project)), &keys, e);
    }
    if (r == 0 && keys >= KEYS_PER_PROJECT_MAX) {
        r = err_set(e, ERR_INVALID_KEY,
                    "a project may have at most %d keys and grants; revoke one first",
                    KEYS_PER_PROJECT_MAX);
    }
    if (r == 0) {
        memcpy(k->name, name.ptr, name.len);
    }
    return r;
}

int control_create_key(struct store *s, int64_t project, enum key_kind kind, struct slice name,
                       unsigned scopes, int64_t now_ms, int64_t *id, char text[KEY_TEXT_MAX + 1],
                       struct err *e)
{
    struct key k = {.project = project, .kind = kind, .scopes = scopes, .created_ms = now_ms};
    int r = admit_key(s, &k, name, e);

    r = r != 0 ? r : make_token(kind, k.text, e);
    r = r != 0 ? r : insert_key(s, &k, id, e);
    if (r == 0) {
        memcpy(text, k.text, sizeof k.text);
    }
    return r;
}

int control_limit_key(struct store *s, int64_t key, struct slice sources, struct err *e)
{
    ensure(sources.len > 0);
    return sql_run(s->db, "UPDATE keys SET sources = ?2 WHERE id = ?1",
                   SQL_ARGS(SQL_INT(key), SQL_TEXT(sources)), e);
}

static int check_adoptable(struct slice token, struct err *e)
{
    if (token.len < ADOPTED_MIN || token.len > KEY_TEXT_MAX ||
        !all_of(token, DIGITS UPPER LOWER "_.-")) {
        return err_set(e, ERR_INVALID_KEY, "token must be %u to %d characters of A-Z a-z 0-9 _ . -",
                       ADOPTED_MIN, KEY_TEXT_MAX);
    }
    if (slice_starts(token, SLICE("phx_")) || slice_starts(token, SLICE("phs_")) ||
        slice_starts(token, SLICE("tms_"))) {
        return err_set(e, ERR_INVALID_KEY,
                       "this token is a secret; give the public key that your SDKs send");
    }
    return 0;
}

int control_adopt_key(struct store *s, int64_t project, enum key_kind kind, struct slice name,
                      struct slice token, int64_t now_ms, int64_t *id, struct err *e)
{
    struct key k = {.project = project, .kind = kind, .created_ms = now_ms};
    uint8_t hash[SHA256_LEN] = {0};
    const struct sql_arg *by_hash = SQL_ARGS(SQL_BLOB(slice_of(hash, sizeof hash)));
    int64_t used = 0;
    int r = check_adoptable(token, e);

    ensure(kind == KEY_CAPTURE || kind == KEY_SEGMENT);
    r = r != 0 ? r : admit_key(s, &k, name, e);
    if (r != 0) {
        return r;
    }
    memcpy(k.text, token.ptr, token.len);
    sha256_once(token, hash);
    r = sql_run(s->db,
                "DELETE FROM keys WHERE hash = ?1 AND revoked_ms IS NOT NULL"
                " AND kind IN ('capture', 'segment')",
                by_hash, e);
    r = r != 0 ? r : sql_numbers(s->db, "SELECT 1 FROM keys WHERE hash = ?1", by_hash, &used, e);
    if (r == 0 && used != 0) {
        r = err_set(e, ERR_CONFLICT, "a project already has a key with this token");
    }
    return r != 0 ? r : insert_key(s, &k, id, e);
}

static int project_exists(struct store *s, struct slice name, struct err *e)
{
    int64_t live = -1;
    int r = sql_numbers(s->db, "SELECT " PROJECT_IS_LIVE("id") " FROM projects WHERE name = ?1",
                        SQL_ARGS(SQL_TEXT(name)), &live, e);

    if (r != 0 || live < 0) {
        return r;
    }
    return err_set(e, ERR_PROJECT_EXISTS, "project '%.*s' %s", (int)name.len, name.ptr,
                   live != 0 ? "already exists" : "is still being deleted");
}

static int insert_project(struct store *s, struct slice name, struct slice title, int64_t now_ms,
                          int64_t *id, struct err *e)
{
    int r = sql_run(s->db, "INSERT INTO projects(name, title, created_ms) VALUES(?1, ?2, ?3)",
                    SQL_ARGS(SQL_TEXT(name), SQL_TEXT(title), SQL_INT(now_ms)), e);

    if (r != 0) {
        return r;
    }
    *id = sqlite3_last_insert_rowid(s->db);
    return sql_run(s->db, "INSERT INTO project_counters(project) VALUES(?1)",
                   SQL_ARGS(SQL_INT(*id)), e);
}

static int put_destination(struct store *s, int64_t project, const struct artifact_destination *d,
                           struct err *e)
{
    return sql_run(s->db,
                   "INSERT OR REPLACE INTO artifact_projects(project, sink, directory, settings)"
                   " VALUES(?1, ?2, ?3, ?4)",
                   SQL_ARGS(SQL_INT(project), SQL_TEXT(d->sink), SQL_TEXT(d->directory),
                            SQL_TEXT(d->settings.len > 0 ? d->settings : SLICE("{}"))),
                   e);
}

int control_create_project(struct store *s, struct slice name, struct slice title,
                           const struct artifact_destination *artifacts, int64_t now_ms,
                           struct err *e)
{
    char text[KEY_TEXT_MAX + 1];
    int64_t id = 0, key, count;
    int r = check_project(name, title, e);

    ensure(s->in_job);
    if (r == 0 && artifacts != NULL) {
        r = check_destination(artifacts, name, e);
    }
    if (r == 0) {
        r = project_exists(s, name, e);
    }
    if (r == 0) {
        r = db_number(s->db, "SELECT count(*) FROM projects", 0, &count, e);
    }
    if (r == 0 && count >= PROJECTS_MAX) {
        r = err_set(e, ERR_INVALID_PROJECT, "the limit of %d projects is reached", PROJECTS_MAX);
    }
    if (r == 0) {
        r = insert_project(s, name, title, now_ms, &id, e);
    }
    if (r == 0 && artifacts != NULL) {
        r = put_destination(s, id, artifacts, e);
    }
    return r < 0
               ? r
               : control_create_key(s, id, KEY_CAPTURE, SLICE("default"), 0, now_ms, &key, text, e);
}

/* As it is in the table now; a project without a row begins with defaults. */
static int get_destination(struct store *s, int64_t project, struct artifact_sink *to,
                           struct err *e)
{
    struct sqlite3_stmt *st = NULL;
    int r = db_prepare(s->db,
                       "SELECT sink, directory, settings FROM artifact_projects WHERE project = ?1",
                       &st, e);

    memset(to, 0, sizeof *to);
    to->retention_ms = -1;
    if (r == 0) {
        db_bind_int(st, 1, project);
        r = db_step(st, "look up a project's destination", e);
    }
    if (r > 0) {
        r = settings_read(db_column(st, 0), db_column(st, 1), db_column(st, 2), to, e);
    }
    sqlite3_finalize(st);
    return r;
}

#define NAME_OF_ANY_PROJECT "SELECT name FROM projects WHERE id = ?1"

static int select_name(struct store *s, const char *sql, int64_t project,
                       char out[PROJECT_NAME_MAX + 1], struct err *e)
{
    struct sqlite3_stmt *st = NULL;
    int r = db_prepare(s->db, sql, &st, e);

    if (r == 0) {
        db_bind_int(st, 1, project);
        r = db_step(st, "look up a project", e);
        if (r > 0) {
            struct slice name = db_column(st, 0);
            size_t n = name.len < PROJECT_NAME_MAX ? name.len : PROJECT_NAME_MAX;
            memcpy(out, name.ptr, n);
            out[n] = '\0';
            r = 0;
        } else if (r == 0) {
            r = err_set(e, ERR_NOT_FOUND, "there is no such project");
        }
    }
    sqlite3_finalize(st);
    return r;
}

/* The id's project's name; ERR_NOT_FOUND. */
static int project_name(struct store *s, int64_t project, char out[PROJECT_NAME_MAX + 1],
                        struct err *e)
{
    return select_name(s, NAME_OF_ANY_PROJECT " AND " PROJECT_IS_LIVE("id"), project, out, e);
}

int control_check_project(struct store *s, int64_t project, struct err *e)
{
    char name[PROJECT_NAME_MAX + 1];

    return project_name(s, project, name, e);
}

int control_rename_project(struct store *s, int64_t project, struct slice title, struct err *e)
{
    char name[PROJECT_NAME_MAX + 1];
    int r = project_name(s, project, name, e);

    r = r != 0 ? r : check_project(slice_cstr(name), title, e);
    if (r != 0) {
        return r;
    }
    return sql_run(s->db, "UPDATE projects SET title = ?2 WHERE id = ?1",
                   SQL_ARGS(SQL_INT(project), SQL_TEXT(title)), e);
}

int control_set_artifacts(struct store *s, int64_t project, struct slice changes, struct err *e)
{
    struct artifact_sink to;
    struct buf text;
    char name[PROJECT_NAME_MAX + 1];
    int r = select_name(s, NAME_OF_ANY_PROJECT, project, name, e); /* a deletion still uses them */

    ensure(s->in_job);
    if (r == 0) {
        r = get_destination(s, project, &to, e);
    }
    if (r == 0) {
        struct slice value;
        r = settings_apply(&to, changes, e);
        to.retention_retroactive |= json_member(changes, SLICE("retention"), &value);
    }
    if (r == 0 && to.sink[0] == '\0' && to.retention_retroactive) {
        r = err_set(e, ERR_INVALID_PROJECT,
                    "artifacts.sink: it must be set first, because this retention is for files; to "
                    "expire events, use `tallyman event-retention set`");
    }
    if (r == 0) {
        r = settings_check(&to, slice_cstr(name), e);
    }
    if (r < 0) {
        return r;
    }
    buf_init(&text, SETTINGS_TEXT_MAX);
    settings_put(&text, &to);
    if (text.failed) {
        r = err_set(e, ERR_NO_MEMORY, "out of memory for a project's settings");
    } else {
        const struct artifact_destination d = {.sink = slice_cstr(to.sink),
                                               .directory = slice_cstr(to.directory),
                                               .settings = buf_slice(&text)};
        r = put_destination(s, project, &d, e);
    }
    buf_free(&text);
    if (r == 0 && !to.upgrade_closed) {
        refusals_forget(s, REFUSAL_ANONYMOUS_UPLOAD, project);
    }
    return r;
}

/* Every key is held in memory, so the record of revoked ones is bounded. `key` was just revoked and
 * stays, whatever the clock says. Key ids are never used again. */
static int forget_old_keys(struct store *s, int64_t project, int64_t key, struct err *e)
{
    return sql_run(s->db,
                   "DELETE FROM keys WHERE id IN (SELECT id FROM keys WHERE project = ?1"
                   " AND revoked_ms IS NOT NULL AND id <> ?2"
                   " ORDER BY revoked_ms DESC, id DESC LIMIT -1 OFFSET ?3)",
                   SQL_ARGS(SQL_INT(project), SQL_INT(key), SQL_INT(REVOKED_KEYS_KEPT - 1)), e);
}

int control_revoke_key(struct store *s, int64_t project, int64_t key, int64_t now_ms, struct err *e)
{
    int64_t state = 0, others = 0;
    int r =
        sql_numbers(s->db,
                    "SELECT CASE WHEN revoked_ms IS NOT NULL THEN 1 WHEN kind = 'capture' THEN 2"
                    " ELSE 3 END FROM keys WHERE project = ?1 AND id = ?2 AND kind <> 'grant'",
                    SQL_ARGS(SQL_INT(project), SQL_INT(key)), &state, e);

    ensure(s->in_job);
    if (r < 0 || state == 1) {
        return r;
    }
    if (state == 0) {
        return err_set(e, ERR_NOT_FOUND, "no such key");
    }
    r = sql_numbers(s->db,
                    "SELECT count(*) FROM keys WHERE project = ?1 AND id <> ?2"
                    " AND kind = 'capture' AND revoked_ms IS NULL",
                    SQL_ARGS(SQL_INT(project), SQL_INT(key)), &others, e);
    if (r == 0 && state == 2 && others == 0) {
        return err_set(e, ERR_INVALID_KEY,
                       "cannot revoke the last capture key of a project; create another one first");
    }
    if (r == 0) {
        r = sql_run(s->db, "UPDATE keys SET revoked_ms = ?2 WHERE id = ?1",
                    SQL_ARGS(SQL_INT(key), SQL_INT(now_ms > 0 ? now_ms : 1)), e);
    }
    return r != 0 ? r : forget_old_keys(s, project, key, e);
}

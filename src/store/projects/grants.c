/* Adds, removes and lists grants. A removed grant's id is never used again. */
#include "store/projects/grants.h"

#include <stdio.h>

#include "store/destination/settings.h"
#include "store/projects/control_memory.h"
#include "store/reader.h"
#include "store/sql.h"

#define TEXT_SIZE (GRANT_ISSUER_MAX + GRANT_SUBJECT_MAX + 2)

/* An issuer has no spaces, so the text is unambiguous. */
static struct slice identity_text(struct slice issuer, struct slice subject, char out[TEXT_SIZE])
{
    (void)snprintf(out, TEXT_SIZE, "%.*s %.*s", (int)issuer.len, issuer.ptr, (int)subject.len,
                   subject.ptr);
    return slice_cstr(out);
}

void grant_identity(const char *issuer, const char *subject, uint8_t out[SHA256_LEN])
{
    char text[TEXT_SIZE];

    sha256_once(identity_text(slice_cstr(issuer), slice_cstr(subject), text), out);
}

static int check_grant(struct store *s, const struct grant *grant, int64_t *project, struct err *e)
{
    const struct project *found = control_project(store_control(s), grant->project);

    if (!control_is_key_name(grant->name)) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "name must have 1 to %d characters of A-Z, a-z, 0-9, _, . and -",
                       KEY_NAME_MAX);
    }
    if (grant->subject.len == 0 || grant->subject.len > GRANT_SUBJECT_MAX ||
        !settings_plain_text(grant->subject)) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "subject must have 1 to %d bytes and no control characters",
                       GRANT_SUBJECT_MAX);
    }
    *project = found != NULL ? found->id : PROJECT_NONE;
    return grant->project.len == 0 ? 0 : control_check_project(s, *project, e);
}

int grant_add(struct store *s, struct grant *grant, struct err *e)
{
    enum { COUNT, SAME_SUBJECT };
    int64_t project = PROJECT_NONE, existing[2] = {0};
    char space[TEXT_SIZE];
    struct slice text = identity_text(grant->issuer, grant->subject, space);

    if (check_grant(s, grant, &project, e) != 0 ||
        sql_numbers(store_db(s),
                    "SELECT count(*), max(iif(text = ?2, id, 0)) FROM keys"
                    " WHERE project = ?1 AND revoked_ms IS NULL",
                    SQL_ARGS(SQL_INT(project), SQL_TEXT(text)), existing, e) != 0) {
        return e->code;
    }
    if (existing[SAME_SUBJECT] != 0) {
        return err_set(e, ERR_CONFLICT, "this subject already has grant %lld here; remove it first",
                       (long long)existing[SAME_SUBJECT]);
    }
    if (existing[COUNT] >= KEYS_PER_PROJECT_MAX) {
        return err_set(e, ERR_CONFLICT, "a project has at most %d keys and grants",
                       KEYS_PER_PROJECT_MAX);
    }
    int r = sql_run(store_db(s),
                    "INSERT INTO keys(project, kind, name, hash, text, scopes, created_ms)"
                    " VALUES(?1, 'grant', ?2, randomblob(32), ?3, ?4, ?5)",
                    SQL_ARGS(SQL_INT(project), SQL_TEXT(grant->name), SQL_TEXT(text),
                             SQL_TEXT(slice_cstr(grant->scopes)), SQL_INT(grant->created_ms)),
                    e);
    grant->id = sqlite3_last_insert_rowid(store_db(s));
    return r;
}

int grant_remove(struct store *s, int64_t id, struct err *e)
{
    int r = sql_run(store_db(s), "DELETE FROM keys WHERE id = ?1 AND kind = 'grant'",
                    SQL_ARGS(SQL_INT(id)), e);

    return r == 0 && sqlite3_changes64(store_db(s)) == 0
               ? err_set(e, ERR_NOT_FOUND, "there is no such grant")
               : r;
}

struct visitor {
    grant_fn *fn;
    void *ctx;
};

static int visit_row(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    const struct visitor *visitor = ctx;
    const struct grant grant = {.id = sqlite3_column_int64(row, 0),
                                .created_ms = sqlite3_column_int64(row, 1),
                                .name = db_column(row, 2),
                                .issuer = db_column(row, 3),
                                .subject = db_column(row, 4),
                                .project = db_column(row, 5),
                                .scopes = (const char *)sqlite3_column_text(row, 6)};

    if (grant.scopes == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory");
    }
    return visitor->fn(visitor->ctx, &grant) ? 0 : 1;
}

int grant_list(struct store_reader *reader, int64_t after, grant_fn *fn, void *ctx, struct err *e)
{
    return sql_each(reader->db,
                    "SELECT k.id, k.created_ms, k.name, substr(text, 1, instr(text, ' ') - 1),"
                    " substr(text, instr(text, ' ') + 1), p.name, scopes"
                    " FROM keys k LEFT JOIN projects p ON p.id = k.project"
                    " WHERE kind = 'grant' AND k.id > ?1 ORDER BY k.id",
                    SQL_ARGS(SQL_INT(after)), visit_row, &(struct visitor){fn, ctx}, e);
}

/* A patchset has one change for each row, in no order. SQLite retries a change that violates a
 * UNIQUE constraint, but finds no order for rows that have exchanged their values. Such a row is
 * therefore deleted, and inserted with its new values at the end. */
#define SQLITE_ENABLE_SESSION
#include "store/replication/patchset.h"

#include <stdlib.h>

struct postponed {
    struct postponed *next;
    struct sqlite3_stmt *insert;
};

struct application {
    struct sqlite3 *db;
    void (*on_table)(void *ctx, const char *table);
    void *ctx;
    struct postponed *rows;
    int rc; /* of postponing */
};

static int prepare(struct sqlite3 *db, sqlite3_str *text, struct sqlite3_stmt **out)
{
    char *sql = sqlite3_str_finish(text);
    int rc = sql == NULL ? SQLITE_NOMEM : sqlite3_prepare_v2(db, sql, -1, out, NULL);

    sqlite3_free(sql);
    return rc;
}

/* The statement deletes the row that `change` updates, and returns it. */
static int prepare_delete(struct sqlite3 *db, const char *table, sqlite3_changeset_iter *change,
                          struct sqlite3_stmt **out)
{
    sqlite3_str *text = sqlite3_str_new(db);
    struct sqlite3_stmt *names = NULL;
    unsigned char *is_key;
    int columns;

    (void)sqlite3changeset_pk(change, &is_key, &columns);
    sqlite3_str_appendf(text, "SELECT * FROM \"%w\"", table);
    int rc = prepare(db, text, &names);
    if (rc != SQLITE_OK) {
        return rc;
    }
    text = sqlite3_str_new(db);
    sqlite3_str_appendf(text, "DELETE FROM \"%w\" WHERE true", table);
    for (int i = 0; i < columns; i++) {
        if (is_key[i]) {
            sqlite3_str_appendf(text, " AND \"%w\" = ?%d", sqlite3_column_name(names, i), i + 1);
        }
    }
    sqlite3_str_appendall(text, " RETURNING *");
    sqlite3_finalize(names);
    rc = prepare(db, text, out);
    for (int i = 0; rc == SQLITE_OK && i < columns; i++) {
        sqlite3_value *key = NULL;

        if (is_key[i] && (rc = sqlite3changeset_old(change, i, &key)) == SQLITE_OK) {
            rc = sqlite3_bind_value(*out, i + 1, key);
        }
    }
    return rc;
}

/* The statement inserts `row` with the values that `change` gives it. */
static int prepare_insert(struct sqlite3_stmt *row, const char *table,
                          sqlite3_changeset_iter *change, struct sqlite3_stmt **out)
{
    struct sqlite3 *db = sqlite3_db_handle(row);
    sqlite3_str *text = sqlite3_str_new(db);
    int columns = sqlite3_column_count(row);

    sqlite3_str_appendf(text, "INSERT INTO \"%w\" VALUES(", table);
    for (int i = 0; i < columns; i++) {
        sqlite3_str_appendall(text, i + 1 < columns ? "?," : "?)");
    }
    int rc = prepare(db, text, out);
    for (int i = 0; rc == SQLITE_OK && i < columns; i++) {
        sqlite3_value *value = NULL;

        rc = sqlite3changeset_new(change, i, &value);
        if (rc == SQLITE_OK) {
            value = value != NULL ? value : sqlite3_column_value(row, i);
            rc = sqlite3_bind_value(*out, i + 1, value);
        }
    }
    return rc;
}

static int postpone(struct application *a, const char *table, sqlite3_changeset_iter *change)
{
    struct postponed *row = malloc(sizeof *row);
    struct sqlite3_stmt *old = NULL;

    if (row == NULL) {
        return SQLITE_NOMEM;
    }
    *row = (struct postponed){.next = a->rows};
    a->rows = row;
    int rc = prepare_delete(a->db, table, change, &old);
    rc = rc != SQLITE_OK ? rc : sqlite3_step(old);
    rc = rc != SQLITE_ROW ? rc : prepare_insert(old, table, change, &row->insert);
    int finalized = sqlite3_finalize(old);
    return rc != SQLITE_OK ? rc : finalized;
}

static int on_conflict(void *ctx, int conflict, sqlite3_changeset_iter *change)
{
    struct application *a = ctx;
    const char *table;
    int operation;

    (void)sqlite3changeset_op(change, &table, &(int){0}, &operation, NULL);
    if (conflict != SQLITE_CHANGESET_CONSTRAINT || operation != SQLITE_UPDATE) {
        return SQLITE_CHANGESET_ABORT;
    }
    a->rc = postpone(a, table, change);
    return a->rc == SQLITE_OK ? SQLITE_CHANGESET_OMIT : SQLITE_CHANGESET_ABORT;
}

static int accept_table(void *ctx, const char *table)
{
    struct application *a = ctx;

    a->on_table(a->ctx, table);
    return 1;
}

int patchset_apply(struct sqlite3 *db, struct slice patchset,
                   void (*on_table)(void *ctx, const char *table), void *ctx)
{
    struct application a = {.db = db, .on_table = on_table, .ctx = ctx};
    int rc = sqlite3changeset_apply_v2(db, (int)patchset.len, (void *)(uintptr_t)patchset.ptr,
                                       accept_table, on_conflict, &a, NULL, NULL,
                                       SQLITE_CHANGESETAPPLY_NOSAVEPOINT);

    rc = a.rc != SQLITE_OK ? a.rc : rc;
    while (a.rows != NULL) {
        struct postponed *row = a.rows;

        if (rc == SQLITE_OK && (rc = sqlite3_step(row->insert)) == SQLITE_DONE) {
            rc = SQLITE_OK;
        }
        a.rows = row->next;
        sqlite3_finalize(row->insert);
        free(row);
    }
    return rc;
}

/* Versions follow the clock in microseconds and never fall, so they also exceed those that a
 * ClickHouse server holds from before a restore (restored.c). */
#include "store/persons/persons.h"

#include "base/hash.h"
#include "os/os.h"
#include "store/internal.h"
#include "store/persons/person_index.h"

static int no_memory(struct err *e)
{
    return err_set(e, ERR_NO_MEMORY, "out of memory for a person");
}

static int run(struct store *s, enum store_statement statement, const struct sql_arg *args,
               struct err *e)
{
    return sql_each_prepared(s->st[statement], args, NULL, NULL, e);
}

/* ---- reading ---- */

struct uuid person_id_hash(struct slice project, struct slice distinct_id)
{
    uint8_t digest[SHA256_LEN];
    struct sha256 h;
    struct uuid hash;

    sha256_start(&h);
    sha256_add(&h, project.ptr, project.len);
    sha256_add(&h, "", 1);
    sha256_add(&h, distinct_id.ptr, distinct_id.len);
    sha256_end(&h, digest);
    memcpy(hash.byte, digest, sizeof hash.byte);
    return hash;
}

static int read_id(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct person_id *id = ctx;

    (void)e;
    id->version = sqlite3_column_int64(row, 0);
    id->person = sqlite3_column_int64(row, 1);
    id->deleted_us = sqlite3_column_int64(row, 2);
    id->next = sqlite3_column_int64(row, 3);
    id->row = sqlite3_column_int64(row, 4);
    return 1;
}

static int read_person(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct person *p = ctx;

    p->version = sqlite3_column_int64(row, 0);
    p->identified = sqlite3_column_int(row, 1) != 0;
    p->created_ms = sqlite3_column_int64(row, 2);
    p->id_count = sqlite3_column_int64(row, 3);
    p->newest_id = sqlite3_column_int64(row, 4);
    struct slice stored = db_column(row, 5);
    int r = stored.len == 0 ? no_memory(e) : profile_load(&p->profile, stored, e);
    return r != 0 ? r : sql_column_uuid(row, 6, &p->uuid, e);
}

int person_find_id(struct store *s, int64_t project, struct person_id *id, struct err *e)
{
    return sql_each_prepared(s->st[ST_PERSON_ID_FIND],
                             SQL_ARGS(SQL_INT(project), SQL_UUID(&id->hash),
                                      SQL_BLOB(slice_of(id->hash.byte, PERSON_PREFIX_BYTES))),
                             read_id, id, e);
}

int person_load(struct store *s, int64_t project, int64_t row, struct person *out, struct err *e)
{
    *out = (struct person){.row = row, .project = project};
    return row == 0 ? 0
                    : sql_each_prepared(s->st[ST_PERSON_GET], SQL_ARGS(SQL_INT(row)), read_person,
                                        out, e);
}

int person_find(struct store *s, int64_t project, struct person_id *id, struct person *person,
                struct err *e)
{
    int r = person_find_id(s, project, id, e);

    return r != 0 ? r : person_load(s, project, id->person, person, e);
}

int person_each_id(struct store *s, const struct person *p, int64_t offset, int64_t limit,
                   sql_row_fn *fn, void *ctx, struct err *e)
{
    return sql_each(s->db,
                    "WITH RECURSIVE list(n, next, text) AS (SELECT ?3, ?2, '' UNION ALL"
                    " SELECT n - 1, i.next, i.distinct_id FROM list CROSS JOIN person_ids i"
                    " WHERE n > ?4 AND i.id = list.next AND i.person = ?1)"
                    " SELECT text FROM list WHERE n < ?3 ORDER BY n LIMIT ?5",
                    SQL_ARGS(SQL_INT(p->row), SQL_INT(p->newest_id), SQL_INT(p->id_count),
                             SQL_INT(offset), SQL_INT(limit)),
                    fn, ctx, e);
}

/* ---- saving ---- */

/* Gives a row its next version, and removes the mark of the previous one. */
static int next_version(struct store *s, int64_t *version, struct err *e)
{
    int64_t now_us = (int64_t)os_clock_real_ms() * 1000;
    int r = *version == 0 ? 0 : run(s, ST_DIRTY_REMOVE, SQL_ARGS(SQL_INT(*version)), e);

    if (r == 0 && s->person_version == 0) {
        r = sql_numbers(
            s->db,
            "SELECT max(v) FROM (SELECT ?1 v UNION SELECT max(version) FROM identity_dirty"
            " UNION SELECT value FROM meta WHERE name IN ('persons_sent', 'persons_floor'))",
            SQL_ARGS(SQL_INT(*version)), &s->person_version, e);
    }
    if (r != 0) {
        return r;
    }
    *version = s->person_version = s->person_version < now_us ? now_us : s->person_version + 1;
    return 0;
}

static int mark(struct store *s, int64_t version, int64_t project, int64_t person, int64_t id,
                struct err *e)
{
    return run(s, ST_DIRTY_ADD,
               SQL_ARGS(SQL_INT(version), SQL_INT(project), SQL_INT(person), SQL_INT(id)), e);
}

static int save_id(struct store *s, int64_t project, struct person_id *id, struct err *e)
{
    int r = next_version(s, &id->version, e);

    if (r == 0 && id->row != 0) {
        r = run(s, ST_PERSON_ID_SET,
                SQL_ARGS(SQL_INT(id->row), SQL_INT(id->version), SQL_INT(id->person),
                         SQL_INT(id->deleted_us), SQL_INT(id->next), SQL_TEXT(id->text)),
                e);
    } else if (r == 0) {
        r = run(s, ST_PERSON_ID_ADD,
                SQL_ARGS(SQL_INT(project), SQL_UUID(&id->hash), SQL_INT(id->version),
                         SQL_INT(id->person), SQL_INT(id->deleted_us), SQL_INT(id->next),
                         SQL_TEXT(id->text)),
                e);
        id->row = sqlite3_last_insert_rowid(s->db);
        r = r != 0 ? r : person_index_add(s, &id->hash, id->row, e);
    }
    return r != 0 ? r : mark(s, id->version, project, 0, id->row, e);
}

int person_save(struct store *s, struct person *p, struct err *e)
{
    struct buf stored = {0};
    int r = 0;

    if (p->changed || p->profile.changed) {
        r = next_version(s, &p->version, e);
        r = r != 0 ? r : mark(s, p->version, p->project, p->row, 0, e);
    } else if (!p->profile.retimed) {
        return 0;
    }
    profile_write(&p->profile, &stored);
    if (r == 0) {
        r = stored.failed
                ? no_memory(e)
                : run(s, ST_PERSON_SET,
                      SQL_ARGS(SQL_INT(p->row), SQL_INT(p->version), SQL_INT(p->identified),
                               SQL_INT(p->created_ms), SQL_INT(p->id_count), SQL_INT(p->newest_id),
                               SQL_TEXT(buf_slice(&stored))),
                      e);
    }
    p->changed = p->profile.changed = p->profile.retimed = false;
    buf_free(&stored);
    return r;
}

/* ---- changing ---- */

static int check_room(const struct person *p, int64_t added, struct err *e)
{
    if (added > PERSON_MOVED_IDS_MAX || p->id_count + added > PERSON_IDS_MAX) {
        return err_set(e, ERR_CONFLICT,
                       "a merge can move %d distinct ids, and a person can have %d",
                       PERSON_MOVED_IDS_MAX, PERSON_IDS_MAX);
    }
    return 0;
}

int person_add_id(struct store *s, struct person *p, struct person_id *id, struct err *e)
{
    int r = check_room(p, 1, e);

    if (r == 0 && p->row == 0) {
        p->uuid = id->hash;
        r = run(s, ST_PERSON_ADD, SQL_ARGS(SQL_INT(p->project), SQL_UUID(&p->uuid)), e);
        p->row = sqlite3_last_insert_rowid(s->db);
    }
    if (r != 0) {
        return r;
    }
    id->person = p->row;
    id->next = p->newest_id;
    r = save_id(s, p->project, id, e);
    p->newest_id = id->row;
    p->id_count++;
    p->changed = true;
    return r;
}

/* Leaves a tombstone of p. Its ids move to `heir`, or are deleted if that is NULL. */
static int dissolve(struct store *s, struct person *p, struct person *heir, struct err *e)
{
    int64_t now_us = person_live_time((int64_t)os_clock_real_ms());
    int r = 0;

    for (; r == 0 && p->id_count > 0; p->id_count--) {
        struct person_id id = {0};

        r = sql_each_prepared(s->st[ST_PERSON_ID_GET], SQL_ARGS(SQL_INT(p->newest_id)), read_id,
                              &id, e);
        if (r == 0 && id.person != p->row) {
            return err_set(e, ERR_CORRUPT, "%s: a person's list of ids is broken", STORE_FILE);
        }
        p->newest_id = id.next;
        if (r == 0 && heir != NULL) {
            r = person_add_id(s, heir, &id, e);
        } else if (r == 0) {
            id = (struct person_id){.row = id.row,
                                    .version = id.version,
                                    .deleted_us =
                                        id.deleted_us < now_us ? now_us : id.deleted_us + 1};
            r = save_id(s, p->project, &id, e);
        }
    }
    profile_free(&p->profile);
    p->created_ms = 0;
    p->changed = true;
    return r != 0 ? r : person_save(s, p, e);
}

int person_merge(struct store *s, struct person *into, struct person *from,
                 const struct profile_change *change, struct err *e)
{
    int r = check_room(into, from->id_count, e);

    r = r != 0 ? r : profile_merge(&into->profile, &from->profile, change, e);
    if (r != 0) {
        return r;
    }
    into->created_ms = from->created_ms < into->created_ms ? from->created_ms : into->created_ms;
    into->identified = true;
    return dissolve(s, from, into, e);
}

int person_delete(struct store *s, struct person *p, struct err *e)
{
    return dissolve(s, p, NULL, e);
}

int person_adopt_deletion(struct store *s, int64_t project, const struct uuid *hash,
                          int64_t deleted_us, struct err *e)
{
    struct person_id id = {.hash = *hash};
    struct person p = {0};
    int r = person_find(s, project, &id, &p, e);

    if (r == 0 && id.deleted_us < deleted_us) {
        id.deleted_us = deleted_us;
        r = save_id(s, project, &id, e);
        r = r != 0 || p.row == 0 ? r : person_delete(s, &p, e);
    }
    profile_free(&p.profile);
    return r;
}

/* Versions follow the clock in microseconds and never fall, so they also exceed those that a
 * ClickHouse server holds from before a restore (restored.c). */
#include "store/persons/persons.h"

#include <stdlib.h>
#include <sys/param.h>

#include "base/hash.h"
#include "os/os.h"
#include "store/internal.h"
#include "store/persons/person_index.h"
#include "store/persons/person_refusals.h"

enum { ANONYMOUS, IDENTIFIED, DETACHED, ALIAS_ONLY }; /* the column `identified` */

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

    id->version = sqlite3_column_int64(row, 0);
    id->person = sqlite3_column_int64(row, 1);
    id->deleted_us = sqlite3_column_int64(row, 2);
    id->next = sqlite3_column_int64(row, 3);
    id->row = sqlite3_column_int64(row, 4);
    id->first_ms = sqlite3_column_int64(row, 5);
    id->reset = sqlite3_column_int(row, 6) != 0;
    id->claim = (struct person_claim){.time_us = sqlite3_column_int64(row, 7),
                                      .rank = sqlite3_column_int64(row, 8),
                                      .cluster = sqlite3_column_int64(row, 9)};
    id->expires = sqlite3_column_int64(row, 11);
    int r = sql_column_uuid(row, 10, &id->hash, e);
    return r != 0 ? r : 1;
}

static int read_person(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct person *p = ctx;

    p->version = sqlite3_column_int64(row, 0);
    p->alias_only = sqlite3_column_int(row, 1) == ALIAS_ONLY;
    p->identified = p->alias_only || sqlite3_column_int(row, 1) == IDENTIFIED;
    p->detached = sqlite3_column_int(row, 1) == DETACHED;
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

/* Gives a row its next version, and removes the mark of the previous one. A version from before
 * a project's deletion would be taken for a row of the deleted project. */
static int next_version(struct store *s, int64_t *version, struct err *e)
{
    int64_t now_us = (int64_t)os_clock_real_ms() * 1000;
    int r = *version == 0 ? 0 : run(s, ST_DIRTY_REMOVE, SQL_ARGS(SQL_INT(*version)), e);

    if (r == 0 && s->person_version == 0) {
        r = sql_numbers(
            s->db,
            "SELECT max(v) FROM (SELECT ?1 v UNION SELECT max(version) FROM identity_dirty"
            " UNION SELECT max(finished_ms) * 1000 FROM project_deletions"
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

#define ID_COLUMNS(id)                                                                             \
    SQL_INT((id)->version), SQL_INT((id)->person), SQL_INT((id)->deleted_us), SQL_INT((id)->next), \
        SQL_TEXT((id)->text), SQL_INT((id)->first_ms), SQL_INT((id)->reset),                       \
        SQL_INT((id)->claim.time_us), SQL_INT((id)->claim.rank), SQL_INT((id)->claim.cluster)

/* Enough for a change that ClickHouse does not see. */
static int update_id(struct store *s, const struct person_id *id, struct err *e)
{
    return run(s, ST_PERSON_ID_SET, SQL_ARGS(SQL_INT(id->row), ID_COLUMNS(id)), e);
}

/* Without a claim, nothing says on which day a daily ID was in use. The time of the claim counts
 * too, because the clock may be slow during a rebuild. */
static int64_t first_expiry(const struct person_id *id)
{
    return person_id_is_daily(id->text) && id->claim.time_us != 0
               ? link_expiry_after(MAX(id->version, id->claim.time_us))
               : LINK_LASTS;
}

static int save_id(struct store *s, int64_t project, struct person_id *id, struct err *e)
{
    int r = next_version(s, &id->version, e);

    if (r == 0 && id->row != 0) {
        r = update_id(s, id, e);
    } else if (r == 0) {
        r = run(s, ST_PERSON_ID_ADD,
                SQL_ARGS(SQL_INT(project), SQL_UUID(&id->hash), ID_COLUMNS(id),
                         SQL_INT(first_expiry(id))),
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
        r = stored.failed ? no_memory(e)
                          : run(s, ST_PERSON_SET,
                                SQL_ARGS(SQL_INT(p->row), SQL_INT(p->version),
                                         SQL_INT(p->alias_only   ? ALIAS_ONLY
                                                 : p->identified ? IDENTIFIED
                                                 : p->detached   ? DETACHED
                                                                 : ANONYMOUS),
                                         SQL_INT(p->created_ms), SQL_INT(p->id_count),
                                         SQL_INT(p->newest_id), SQL_TEXT(buf_slice(&stored))),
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

static int insert_person(struct store *s, struct person *p, const struct uuid *uuid, struct err *e)
{
    p->uuid = *uuid;
    int r = run(s, ST_PERSON_ADD, SQL_ARGS(SQL_INT(p->project), SQL_UUID(uuid)), e);

    p->row = sqlite3_last_insert_rowid(s->db);
    return r;
}

static void link_id(struct person *p, struct person_id *id)
{
    id->person = p->row;
    id->next = p->newest_id;
    id->reset = false;
    p->id_count++;
    p->changed = true;
}

int person_add_id(struct store *s, struct person *p, struct person_id *id, struct err *e)
{
    int r = check_room(p, 1, e);

    r = r != 0 || p->row != 0 ? r : insert_person(s, p, &id->hash, e);
    if (r != 0) {
        return r;
    }
    link_id(p, id);
    r = save_id(s, p->project, id, e);
    p->newest_id = id->row;
    return r;
}

int person_note_event(struct store *s, struct person *p, struct person_id *id, int64_t event_ms,
                      struct err *e)
{
    if (p->created_ms == 0 || event_ms < p->created_ms) {
        p->created_ms = event_ms;
        p->changed = true;
    }
    if (id->first_ms != 0 && id->first_ms <= event_ms) {
        return 0;
    }
    id->first_ms = event_ms;
    return update_id(s, id, e);
}

static int get_id(struct store *s, const struct person *p, int64_t row, struct person_id *id,
                  struct err *e)
{
    *id = (struct person_id){0};
    int r = sql_each_prepared(s->st[ST_PERSON_ID_GET], SQL_ARGS(SQL_INT(row)), read_id, id, e);

    return r == 0 && id->person != p->row
               ? err_set(e, ERR_CORRUPT, "%s: a person's list of ids is broken", STORE_FILE)
               : r;
}

int person_set_claim(struct store *s, const struct person *p, struct person_id *id,
                     struct person_claim claim, struct err *e)
{
    struct person_id mate = {.next = p->newest_id};
    int64_t cluster = id->claim.cluster;

    claim.cluster = claim.time_us != 0 ? cluster : 0;
    id->claim = claim;
    int r = update_id(s, id, e);
    for (int64_t i = 0; r == 0 && cluster != 0 && i < p->id_count; i++) {
        r = get_id(s, p, mate.next, &mate, e);
        if (r == 0 && mate.claim.cluster == cluster) {
            mate.claim = claim;
            r = update_id(s, &mate, e);
        }
    }
    return r;
}

/* Leaves a tombstone of p. Its ids move to `heir`. If that is NULL, they are deleted or reset. */
static int dissolve(struct store *s, struct person *p, struct person *heir,
                    const struct person_claim *claim, bool reset, struct err *e)
{
    int64_t now_us = person_live_time((int64_t)os_clock_real_ms());
    int64_t cluster = p->id_count > 1 ? p->row : 0;
    int r = 0;

    for (; r == 0 && p->id_count > 0; p->id_count--) {
        struct person_id id;

        r = get_id(s, p, p->newest_id, &id, e);
        p->newest_id = id.next;
        if (claim != NULL) {
            id.claim = *claim;
            id.claim.cluster = cluster;
        }
        if (r == 0 && heir != NULL) {
            r = person_add_id(s, heir, &id, e);
        } else if (r == 0) {
            int64_t later_us = id.deleted_us < now_us ? now_us : id.deleted_us + 1;

            r = reset ? 0 : person_refusals_forget(s, &id.hash, e);
            id = (struct person_id){.row = id.row,
                                    .version = id.version,
                                    .reset = reset,
                                    .deleted_us = reset ? id.deleted_us : later_us};
            r = r != 0 ? r : save_id(s, p->project, &id, e);
        }
    }
    profile_free(&p->profile);
    p->created_ms = 0;
    p->changed = true;
    return r != 0 ? r : person_save(s, p, e);
}

/* 0 is a time that is not known. */
static int64_t earlier_ms(int64_t a, int64_t b)
{
    return a == 0 || (b != 0 && b < a) ? b : a;
}

int person_merge(struct store *s, struct person *into, struct person *from,
                 const struct person_claim *claim, const struct profile_change *change,
                 bool *incomplete, struct err *e)
{
    int r = check_room(into, from->id_count, e);

    r = r != 0 ? r : profile_merge(&into->profile, &from->profile, change, incomplete, e);
    if (r != 0) {
        return r;
    }
    into->created_ms = earlier_ms(into->created_ms, from->created_ms);
    into->alias_only = !person_has_signed_in(into) && !person_has_signed_in(from) &&
                       (into->alias_only || from->alias_only);
    into->identified |= from->identified;
    return dissolve(s, from, into, claim, false, e);
}

struct split {
    const struct person_id *id;
    int64_t cluster;
    struct person_id *ids; /* oldest first */
    int64_t *moved;        /* their rows */
    size_t count, moved_count;
};

static bool is_moved(const struct split *x, const struct person_id *id)
{
    return id->row == x->id->row || (x->cluster != 0 && id->claim.cluster == x->cluster);
}

/* A UUID stays with the id that it came from. */
static int name_persons(struct store *s, const struct split *x, struct person *p,
                        struct person *out, struct err *e)
{
    const struct person_id *heir = NULL;
    bool renamed = false;

    for (size_t i = 0; i < x->count; i++) {
        const struct person_id *id = &x->ids[i];

        if (is_moved(x, id)) {
            renamed |= uuid_cmp(&id->hash, &p->uuid) == 0;
        } else if (heir == NULL || (heir->claim.time_us != 0 && id->claim.time_us == 0)) {
            heir = id;
        }
    }
    if (heir == NULL) {
        return err_set(e, ERR_CONFLICT, "the person has no other distinct id");
    }
    int r = insert_person(s, out, renamed ? &p->uuid : &x->id->hash, e);
    if (r != 0 || !renamed) {
        return r;
    }
    p->uuid = heir->hash;
    return sql_run(s->db, "UPDATE persons SET uuid = ?2 WHERE id = ?1",
                   SQL_ARGS(SQL_INT(p->row), SQL_UUID(&p->uuid)), e);
}

/* Builds both lists of ids, and saves the ids that change. */
static int divide_ids(struct store *s, struct split *x, struct person *p, struct person *out,
                      bool renamed, struct err *e)
{
    int64_t rest_ms = 0;
    int r = 0;

    p->id_count = p->newest_id = 0;
    for (size_t i = 0; r == 0 && i < x->count; i++) {
        struct person_id *id = &x->ids[i];
        struct person *owner = is_moved(x, id) ? out : p;
        bool relinked = id->next != owner->newest_id;

        if (owner == out) {
            x->moved[x->moved_count++] = id->row;
            id->claim = (struct person_claim){0};
            out->created_ms = earlier_ms(out->created_ms, id->first_ms);
        } else {
            rest_ms = earlier_ms(rest_ms, id->first_ms);
        }
        link_id(owner, id);
        owner->newest_id = id->row;
        r = owner == out || renamed ? save_id(s, p->project, id, e)
            : relinked              ? update_id(s, id, e)
                                    : 0;
    }
    if (rest_ms != 0 && out->created_ms == p->created_ms) {
        p->created_ms = rest_ms;
    }
    return r;
}

static int compare_rows(const void *left, const void *right)
{
    const int64_t *a = left, *b = right;

    return (*a > *b) - (*a < *b);
}

int person_split(struct store *s, struct person *p, const struct person_id *id, bool whole,
                 struct person *out, struct err *e)
{
    const struct uuid before = p->uuid;
    struct split x = {.id = id, .cluster = whole ? id->claim.cluster : 0};

    *out = (struct person){.project = p->project};
    if (p->id_count < 1 || p->id_count > PERSON_IDS_MAX) {
        return err_set(e, ERR_CORRUPT, "%s: a person's number of ids is wrong", STORE_FILE);
    }
    x.count = (size_t)p->id_count;
    x.ids = calloc(x.count, sizeof *x.ids);
    x.moved = calloc(x.count, sizeof *x.moved);
    int r = x.ids == NULL || x.moved == NULL ? no_memory(e) : 0;
    for (size_t i = x.count; r == 0 && i-- > 0;) {
        r = get_id(s, p, i + 1 == x.count ? p->newest_id : x.ids[i + 1].next, &x.ids[i], e);
    }
    r = r != 0 ? r : name_persons(s, &x, p, out, e);
    r = r != 0 ? r : divide_ids(s, &x, p, out, uuid_cmp(&before, &p->uuid) != 0, e);
    if (r == 0) {
        qsort(x.moved, x.moved_count, sizeof *x.moved, compare_rows);
        r = profile_split(&p->profile, &out->profile, x.moved, x.moved_count, e);
    }
    free(x.ids);
    free(x.moved);
    return r;
}

int person_delete(struct store *s, struct person *p, struct err *e)
{
    return dissolve(s, p, NULL, NULL, false, e);
}

int person_delete_id(struct store *s, struct person *p, const struct person_id *id, struct err *e)
{
    struct person alone = {0};

    profile_free(&p->profile);
    int r = person_split(s, p, id, false, &alone, e);
    r = r != 0 ? r : person_delete(s, &alone, e);
    profile_free(&alone.profile);
    /* The claims may have been the deleted id's. Without them, the other ids stay together. */
    struct person_id rest = {.next = p->newest_id};
    for (int64_t i = 0; r == 0 && id->claim.time_us == 0 && i < p->id_count; i++) {
        r = get_id(s, p, rest.next, &rest, e);
        rest.claim = (struct person_claim){0};
        r = r != 0 ? r : update_id(s, &rest, e);
    }
    p->changed = true;
    return r != 0 ? r : person_save(s, p, e);
}

int person_reset(struct store *s, struct person *p, struct err *e)
{
    return dissolve(s, p, NULL, NULL, true, e);
}

int person_note_erasure(struct store *s, int64_t project, struct person_id *id, int64_t erased_ms,
                        struct err *e)
{
    id->deleted_us = person_live_time(erased_ms);
    return save_id(s, project, id, e);
}

int person_keep_link(struct store *s, int64_t project, const struct uuid *hash, int64_t day,
                     struct err *e)
{
    struct person_id id = {.hash = *hash};
    int r = person_find_id(s, project, &id, e);

    if (r != 0 || id.row == 0 || id.expires >= MIN(day, LINK_LASTS)) {
        return r;
    }
    r = sql_run(s->db, "UPDATE person_ids SET expires = ?2 WHERE id = ?1",
                SQL_ARGS(SQL_INT(id.row), SQL_INT(LINK_LASTS)), e);
    r = r != 0 ? r : save_id(s, project, &id, e);
    return r != 0 ? r : 1;
}

int person_adopt_deletion(struct store *s, int64_t project, const struct uuid *hash,
                          int64_t deleted_us, struct err *e)
{
    struct person_id id = {.hash = *hash};
    struct person p = {0};
    int r = person_find(s, project, &id, &p, e);

    if (r == 0 && id.deleted_us < deleted_us) {
        id.deleted_us = deleted_us;
        id.reset = false;
        r = save_id(s, project, &id, e);
        r = r != 0 ? r : person_refusals_forget(s, hash, e);
        r = r != 0 || p.row == 0 ? r : person_delete(s, &p, e);
    }
    profile_free(&p.profile);
    return r;
}

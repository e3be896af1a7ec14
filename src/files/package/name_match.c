/* Acceptance is recorded in seconds. Versions of the same second are ordered by the creation of
 * their uploads, and if a purge has removed that time, they match only if they are all equal. */
#include "files/package/name_match.h"

#include "files/package/delivery_reader.h"
#include "files/package/manifest_metadata.h"
#include "store/sql.h"

constexpr int64_t FIRST_SCHEMA_WITH_NAMES = 5;
constexpr size_t TIES_MAX = 16; /* with more versions in one second, the file is sent */

struct version {
    char object_id[UPLOAD_ID_LEN + 1];
    bool matches;
};

struct versions {
    const char *checksum;
    int64_t accepted_at;
    size_t count;
    bool too_many;
    struct version item[TIES_MAX];
};

int name_match_open(struct name_match *m, struct err *e)
{
    int64_t version;
    int r = delivery_reader_begin(m->data, &m->db, &version, e);

    m->newest = nullptr;
    return r != 0 || version < FIRST_SCHEMA_WITH_NAMES
               ? r
               : db_prepare(m->db,
                            "SELECT object_id, checksum, accepted_at FROM artifacts"
                            " WHERE project = ?1 AND filename = ?2 ORDER BY accepted_at DESC",
                            &m->newest, e);
}

void name_match_close(struct name_match *m)
{
    sqlite3_finalize(m->newest);
    sqlite3_close(m->db);
    m->newest = nullptr;
    m->db = nullptr;
}

static int take_version(void *ctx, struct sqlite3_stmt *row, [[maybe_unused]] struct err *e)
{
    struct versions *all = ctx;
    int64_t accepted_at = sqlite3_column_int64(row, 2);

    if (all->count > 0 && accepted_at != all->accepted_at) {
        return 1;
    }
    if (all->count == TIES_MAX) {
        all->too_many = true;
        return 1;
    }
    struct version *v = &all->item[all->count++];
    all->accepted_at = accepted_at;
    delivery_reader_take(v->object_id, sizeof v->object_id, db_column(row, 0));
    v->matches = slice_eq(db_column(row, 1), slice_cstr(all->checksum));
    return 0;
}

/* nullptr if the order is unknown. */
static const struct version *created_last(struct uploads *uploads, const struct versions *all)
{
    const struct version *last = nullptr;
    int64_t last_ms = INT64_MIN;
    struct upload_info info;

    for (const struct version *v = all->item; v < all->item + all->count; v++) {
        if (upload_load(uploads, slice_cstr(v->object_id), &info, &(struct err){}) != 0) {
            return nullptr;
        }
        if (info.created_ms >= last_ms) {
            last = info.created_ms > last_ms ? v : nullptr;
            last_ms = info.created_ms;
        }
    }
    return last;
}

int name_match_find(struct name_match *m, const char *name, const char *checksum,
                    struct slice metadata, char object_id[UPLOAD_ID_LEN + 1], struct err *e)
{
    struct versions all = {.checksum = checksum};
    size_t matching = 0;

    object_id[0] = '\0';
    if (m->newest == nullptr) {
        return 0;
    }
    int r = sql_each_prepared(
        m->newest, SQL_ARGS(SQL_TEXT(slice_cstr(m->project)), SQL_TEXT(slice_cstr(name))),
        take_version, &all, e);
    for (struct version *v = all.item; v < all.item + all.count; v++) {
        v->matches = v->matches && manifest_metadata_equals(m->data, v->object_id, metadata);
        matching += v->matches;
    }
    if (r != 0 || matching == 0 || all.too_many) {
        return r;
    }
    const struct version *newest = all.count > 1 ? created_last(m->uploads, &all) : nullptr;
    if (newest == nullptr && matching == all.count) {
        newest = all.item;
    }
    if (newest != nullptr && newest->matches) {
        memcpy(object_id, newest->object_id, sizeof newest->object_id);
    }
    return 0;
}

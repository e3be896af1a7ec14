/* A package with a plan goes where the plan says. Everything else follows the project's current
 * settings. A copy counts in full until it is complete, because a failed attempt starts over. */
#include "files/ingest/copies.h"

#include <stdlib.h>
#include <string.h>

#include "files/ingest/same_disk.h"
#include "files/package/delivery_listing.h"
#include "files/package/delivery_plan.h"
#include "files/package/delivery_reader.h"
#include "files/package/given_up.h"
#include "os/file.h"
#include "os/os.h"
#include "store/sql.h"

#define COPIES_MAX 2

static const char waiting_sql[] =
    "SELECT bytes, project, artifacts FROM packaging WHERE artifacts > 0";
static const char unbuilt_sql[] = "SELECT size_bytes, project, packager = 'mergewarc'"
                                  " FROM packages WHERE state IN ('building', 'blocked')";
static const char unsent_sql[] =
    "SELECT p.size_bytes, iif(json_valid(p.plan), p.plan ->> 'directory', '')"
    " FROM deliveries d CROSS JOIN packages p USING (package_id)"
    " WHERE d.state IN ('pending', 'sending', 'retry_wait', 'parked') AND d.sink = 'directory'";
/* Packages that are being delivered, or that await the end of a retention. */
#define OUTGOING_SQL                                                                       \
    "SELECT bytes, packages FROM listing_totals WHERE state NOT IN ('verified', 'parked')" \
    " UNION ALL SELECT unpurged_bytes, unpurged FROM counters"

static bool packages_on_data_disk(const char *data)
{
    char path[OS_PATH_BYTES];

    return path_join(path, data, DELIVERY_PACKAGES, NULL) == 0 && same_disk(data, slice_cstr(path));
}

static unsigned number_of_copies(const char *data, bool merges, bool local_destination)
{
    return (merges && packages_on_data_disk(data) ? 1u : 0u) + (local_destination ? 1u : 0u);
}

unsigned copies_needed(const char *data, bool merges, struct slice directory)
{
    return number_of_copies(data, merges, same_disk(data, directory));
}

struct settings {
    char project[UPLOAD_PROJECT_MAX + 1];
    bool merges, local_destination;
    uint64_t target; /* 0 unless the project is known to merge */
};

static struct settings settings_of(const char *data, struct slice project, struct buf *cache)
{
    struct settings s = {0};
    struct artifact_sink sink;

    for (size_t at = 0; at + sizeof s <= cache->len; at += sizeof s) {
        memcpy(&s, cache->ptr + at, sizeof s);
        if (slice_eq(slice_cstr(s.project), project)) {
            return s;
        }
    }
    int r = artifact_sink_read(data, project, &sink, &(struct err){0});
    if (r == 0) {
        s.merges = strcmp(sink.packager, DELIVERY_MERGEWARC) == 0;
        s.local_destination = same_disk(data, slice_cstr(sink.directory));
    } else { /* settings that cannot be read may need both copies */
        s.merges = s.local_destination = r != ERR_NOT_FOUND;
    }
    s.target = r == 0 && s.merges ? sink.package_target : 0;
    delivery_reader_take(s.project, sizeof s.project, project);
    buf_put(cache, &s, sizeof s);
    return s;
}

unsigned copies_of_project(const char *data, struct slice project, struct buf *cache)
{
    struct settings s = settings_of(data, project, cache);

    return number_of_copies(data, s.merges, s.local_destination);
}

static void copies_add(struct room_pending *sum, unsigned copies, uint64_t size)
{
    if (copies > 0) {
        sum->bytes += copies * size + ROOM_OTHER_BYTES;
        sum->inodes += ROOM_INODES;
    }
}

/* An upper bound, so that in doubt a remainder waits. */
static void add_outgoing(struct room_pending *sum, uint64_t size, uint64_t count)
{
    sum->outgoing_bytes += (1 + COPIES_MAX) * size + count * ROOM_OTHER_BYTES;
}

void copies_add_new(struct room_pending *sum, unsigned copies, uint64_t size)
{
    copies_add(sum, copies, size);
    add_outgoing(sum, size, 1);
}

void unindexed_add(struct unindexed *list, const char *id)
{
    if (list->ids.len < COPIES_ID_BYTES_MAX) {
        buf_put(&list->ids, id, COPIES_ID_SIZE);
    }
    list->incomplete = list->incomplete || list->ids.failed || list->ids.len >= COPIES_ID_BYTES_MAX;
}

/* ---- counting ---- */

struct count {
    struct copies_counter *counter;
    struct sqlite3_stmt *is_indexed; /* NULL while there is no index */
    char index_id[sizeof((struct copies_counter *)0)->index_id];
    struct buf settings;
    struct unindexed unindexed;
    struct room_pending sum;
    int result; /* of the last file in a listing */
    struct err *e;
};

static int check_stop(const struct count *c, struct err *e)
{
    return atomic_load(&c->counter->stop) ? err_set(e, ERR_NOT_READY, "the server is stopping") : 0;
}

static int count_waiting(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct count *c = ctx;
    struct settings s = settings_of(c->counter->data, db_column(row, 1), &c->settings);
    unsigned copies = number_of_copies(c->counter->data, true, s.local_destination);
    uint64_t size = (uint64_t)sqlite3_column_int64(row, 0);
    uint64_t files = (uint64_t)sqlite3_column_int64(row, 2);

    copies_add(&c->sum, copies, size);
    if (size >= s.target) { /* any refusal starts a full package */
        add_outgoing(&c->sum, size, files);
    } else {
        c->sum.remainder_bytes += (1 + copies) * size + ROOM_OTHER_BYTES;
        c->sum.remainder_inodes += files * ROOM_INODES;
        if (size >= c->sum.largest_remainder) {
            c->sum.largest_remainder = size;
            c->sum.largest_target = s.target;
            memcpy(c->sum.largest_project, s.project, sizeof s.project);
        }
    }
    return check_stop(c, e);
}

static int count_outgoing(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct count *c = ctx;

    add_outgoing(&c->sum, (uint64_t)sqlite3_column_int64(row, 0),
                 (uint64_t)sqlite3_column_int64(row, 1));
    return check_stop(c, e);
}

static int count_unbuilt(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct count *c = ctx;
    const char *data = c->counter->data;
    struct settings s = settings_of(data, db_column(row, 1), &c->settings);
    bool merged = sqlite3_column_int(row, 2) != 0;

    copies_add(&c->sum, number_of_copies(data, merged, s.local_destination),
               (uint64_t)sqlite3_column_int64(row, 0));
    return check_stop(c, e);
}

static int count_unsent(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct count *c = ctx;

    copies_add(&c->sum, copies_needed(c->counter->data, false, db_column(row, 1)),
               (uint64_t)sqlite3_column_int64(row, 0));
    return check_stop(c, e);
}

static int read_index_id(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct count *c = ctx;

    (void)e;
    delivery_reader_take(c->index_id, sizeof c->index_id, db_column(row, 0));
    return 0;
}

static int count_indexed(struct count *c, struct sqlite3 *db, int64_t version, struct err *e)
{
    int r = db_prepare(db, "SELECT 1 FROM artifacts WHERE object_id = ?1", &c->is_indexed, e);

    r = r != 0 ? r : sql_each(db, "SELECT id FROM feed", NULL, read_index_id, c, e);
    r = r != 0 ? r : sql_each(db, waiting_sql, NULL, count_waiting, c, e);
    r = r != 0 ? r : sql_each(db, LISTING_QUERY(version, OUTGOING_SQL), NULL, count_outgoing, c, e);
    r = r != 0 ? r : sql_each(db, unbuilt_sql, NULL, count_unbuilt, c, e);
    return r != 0 ? r : sql_each(db, unsent_sql, NULL, count_unsent, c, e);
}

/* Skips the same files as deliver_scan.c. */
static int count_if_unindexed(struct count *c, const char *id)
{
    const char *data = c->counter->data;
    struct upload_info info;
    struct receipt receipt;
    struct err why;
    int r = check_stop(c, c->e);

    if (r == 0 && c->is_indexed != NULL) {
        db_bind_text(c->is_indexed, 1, slice_cstr(id));
        r = db_step(c->is_indexed, "find a file", c->e);
        sqlite3_reset(c->is_indexed);
    }
    if (r != 0) {
        return r < 0 ? r : 0;
    }
    r = receipt_load(c->counter->uploads, slice_cstr(id), &receipt, &why);
    r = r != 0 ? r : upload_load(c->counter->uploads, slice_cstr(id), &info, &why);
    if (r == ERR_NOT_FOUND || r == ERR_CORRUPT || (r == 0 && info.adopted[0] != '\0') ||
        given_up_has(data, id)) {
        return 0;
    }
    unindexed_add(&c->unindexed, id); /* also after a read error, for the next count */
    if (r == 0) {
        copies_add_new(&c->sum, copies_of_project(data, slice_cstr(info.project), &c->settings),
                       receipt.size_bytes);
    }
    return 0;
}

static int count_name(void *ctx, const char *name)
{
    struct count *c = ctx;

    c->result = upload_id_ok(slice_cstr(name)) ? count_if_unindexed(c, name) : 0;
    return c->result != 0 ? 1 : 0;
}

static int count_all_uploads(struct count *c)
{
    char path[OS_PATH_BYTES];
    int r = path_join(path, c->counter->data, "uploads", c->e);

    if (r != 0) {
        return r;
    }
    r = os_list(path, count_name, c);
    return r < 0 ? err_os(c->e, r, "list", path) : c->result;
}

static int compare_ids(const void *a, const void *b)
{
    return strcmp(a, b);
}

/* A file that was accepted during a listing of uploads/ can be in the list twice. */
static int count_listed(struct count *c, struct buf *ids)
{
    const char *previous = "";
    int r = 0;

    if (ids->len > 0) {
        qsort(ids->ptr, ids->len / COPIES_ID_SIZE, COPIES_ID_SIZE, compare_ids);
    }
    for (size_t at = 0; r == 0 && at < ids->len; at += COPIES_ID_SIZE) {
        if (strcmp(ids->ptr + at, previous) != 0) {
            r = count_if_unindexed(c, ids->ptr + at);
        }
        previous = ids->ptr + at;
    }
    return r;
}

int copies_count(struct copies_counter *counter, struct room_pending *out, struct err *e)
{
    struct count c = {.counter = counter, .e = e};
    struct sqlite3 *db = NULL;
    int64_t version = 0;
    int r = delivery_reader_begin(counter->data, &db, &version, e);

    if (r == 0 && db != NULL) {
        r = count_indexed(&c, db, version, e);
    }
    if (r == 0 && (counter->unindexed.incomplete || strcmp(c.index_id, counter->index_id) != 0)) {
        r = count_all_uploads(&c);
    } else if (r == 0) {
        r = count_listed(&c, &counter->unindexed.ids);
    }
    sqlite3_finalize(c.is_indexed);
    sqlite3_close(db);
    buf_free(&c.settings);
    if (r != 0) {
        buf_free(&c.unindexed.ids);
        return r;
    }
    buf_free(&counter->unindexed.ids);
    counter->unindexed = c.unindexed;
    memcpy(counter->index_id, c.index_id, sizeof c.index_id);
    *out = c.sum;
    return 0;
}

/* `expires` is part of the table's key, so a row replaces only one with the same value. ClickHouse
 * can hold an ID under another value: after a migration, after a restore that made SQLite forget
 * the ID, and once a link has become lasting. That row gets a tombstone in the same insert as the
 * new one, so no query finds both or neither. */
#include <stdlib.h>

#include "events/persons/link_table.h"
#include "store/persons/link_expiry.h"
#include "json/read.h"
#include "json/writer.h"

constexpr size_t HASHES_PER_STATEMENT = 4000;
constexpr uint64_t OUTPUT_BYTES_MAX = 16 << 20;

static int compare_hashes(const void *left, const void *right)
{
    const struct link_key *a = left, *b = right;

    return uuid_cmp(&a->hash, &b->hash);
}

static void put_tombstone(struct buf *out, struct slice stored, const struct link_key *key)
{
    struct slice project = SLICE("\"\"");
    char hash[UUID_TEXT_LEN];

    (void)json_member(stored, SLICE("project"), &project);
    uuid_text(hash, &key->hash);
    buf_put_char(out, '{');
    jw_raw(out, "project", project);
    jw_text(out, "id_hash", slice_of(hash, sizeof hash));
    jw_uint(out, "expires", (uint64_t)statement_number(stored, "expires"));
    jw_uint(out, "version", (uint64_t)key->version);
    jw_uint(out, "is_deleted", 1);
    buf_put_cstr(out, "}\n");
}

/* `keys` are sorted by hash. If all of them last, the lasting rows need not be read. */
static size_t put_tombstones(struct script *s, const struct link_key *keys, size_t count,
                             struct buf *out)
{
    struct buf hashes = {};
    int last_day = LINK_LASTS - 1;
    size_t added = 0;

    for (size_t i = 0; i < count; i++) {
        buf_put_cstr(&hashes, i != 0 ? "," : "");
        statement_put_uuid(&hashes, &keys[i].hash);
        last_day = keys[i].expires != LINK_LASTS ? LINK_LASTS : last_day;
    }
    s->output_bytes_max = OUTPUT_BYTES_MAX;
    link_table_send(
        s, "{{stored keys}}",
        SQL_VALUES({"hashes", .text = &hashes}, {"last day", .sql = NUMBER_TEXT(last_day)}));
    s->output_bytes_max = 0;
    buf_free(&hashes);
    for (struct slice rows = buf_slice(&s->output), row; statement_next_row(&rows, &row);) {
        struct link_key wanted = {};
        const struct link_key *key =
            statement_uuid(row, "hash", &wanted.hash)
                ? bsearch(&wanted, keys, count, sizeof *keys, compare_hashes)
                : nullptr;

        if (key == nullptr) {
            script_fail(s, "ClickHouse returned an unexpected row");
            break;
        }
        if (statement_number(row, "expires") != key->expires) {
            put_tombstone(out, row, key);
            added++;
        }
    }
    return added;
}

size_t link_rows_put(struct script *s, struct slice rows, const struct buf *keys, struct buf *out)
{
    const struct link_key *key = (const void *)keys->ptr;
    struct buf doubtful = {};
    size_t count = 0;

    for (struct slice row; statement_next_row(&rows, &row); count++, key++) {
        buf_printf(out, "{\"expires\":%u,", key->expires);
        buf_put_slice(out, slice_from(row, 1));
        buf_put_char(out, '\n');
        if (key->may_have_moved) {
            buf_put(&doubtful, key, sizeof *key);
        }
    }
    struct link_key *rest = (void *)doubtful.ptr;
    for (size_t left = doubtful.len / sizeof *rest; left != 0 && !s->failed;) {
        size_t taken = left < HASHES_PER_STATEMENT ? left : HASHES_PER_STATEMENT;

        qsort(rest, taken, sizeof *rest, compare_hashes);
        count += put_tombstones(s, rest, taken, out);
        rest += taken;
        left -= taken;
    }
    if (doubtful.failed || out->failed) {
        script_fail(s, "out of memory for a batch of persons");
    }
    buf_free(&doubtful);
    return count;
}

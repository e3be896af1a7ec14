/* The list of adopted tables. clickhouse_identity.c stores it. */
#include "events/clickhouse/adoption.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/ensure.h"
#include "events/clickhouse/clickhouse.h"
#include "os/file.h"
#include "store/replication/node_state.h"
#include "store/restore/review.h"
#include "store/sql.h"

/* Changes with each deletion, correction, erasure, project deletion and retention; 0 without any.
 * The modulus keeps the sum from overflowing, and the factor keeps a change of retention from
 * cancelling a few revisions.
 *
 * The result is stored as `left_at`, so the formula is part of a format. A collision would adopt
 * again a table that this server has left, and a request made elsewhere would then reach it. */
static int requests_checksum(struct sqlite3 *db, int64_t *checksum, struct err *e)
{
    return sql_numbers(db,
                       "SELECT sum(n % 1000000007)"
                       " FROM (SELECT value AS n FROM meta WHERE name = 'last_revision'"
                       " UNION ALL SELECT until_ms FROM suppressions"
                       " UNION ALL SELECT requested_ms FROM project_deletions"
                       " UNION ALL SELECT undone_ms FROM imports WHERE step > 0"
                       " UNION ALL SELECT project * days * 10007 FROM event_retention)",
                       NULL, checksum, e);
}

int adoption_open(const struct clickhouse_options *target, struct sqlite3 *db, struct err *e)
{
    enum { RESTORED, LOCATION, COLUMNS };
    struct adoption *a = target->adoption;
    const char *data = target->data;
    int64_t requests = 0, found[COLUMNS] = {0};
    int r = requests_checksum(db, &requests, e);

    if (r == 0) {
        r = sql_numbers(
            db, "SELECT " RESTORED_US ", (SELECT value FROM meta WHERE name = 'adopted_location')",
            NULL, found, e);
    }
    /* A backup has no list, so its requests hold at the location where they were made, unless that
     * was the embedded engine. A backup of release 0.4.0 does not name the location. */
    bool restored = found[RESTORED] != 0 && os_is_missing(data, "engine/data") &&
                    (found[LOCATION] == 0 || found[LOCATION] == clickhouse_location_hash(target));

    a->requests = (uint64_t)requests % UINT32_MAX + 1;
    a->takes_first = os_is_missing(data, IDENTITY_FILE) && (requests == 0 || restored);
    a->moved = clickhouse_was_elsewhere(data, target->url, target->database);
    return r;
}

uint64_t adopted_key(struct slice identity, const char *location)
{
    return (uint64_t)crc32c(0, identity.ptr, identity.len) << 32 |
           crc32c(0, location, strlen(location));
}

bool adopted_has(const struct adopted_keys *keys, uint64_t key, uint64_t requests)
{
    for (const struct adopted_key *k = keys->item; k < keys->item + keys->count; k++) {
        if (k->key == key && (k->left_at == 0 || k->left_at == requests)) {
            return true;
        }
    }
    return false;
}

void adopted_remove(struct adopted_keys *keys, uint64_t key)
{
    size_t kept = 0;

    for (size_t i = 0; i < keys->count; i++) {
        if (keys->item[i].key != key) {
            keys->item[kept++] = keys->item[i];
        }
    }
    keys->count = kept;
}

void adopted_add(struct adopted_keys *keys, uint64_t key)
{
    if (!adopted_has(keys, key, 0)) {
        adopted_remove(keys, keys->count == ADOPTED_MAX ? keys->item[0].key : key);
        ensure(keys->count < ADOPTED_MAX);
        keys->item[keys->count++] = (struct adopted_key){.key = key};
    }
}

void adopted_leave_all(struct adopted_keys *keys, uint64_t requests)
{
    ensure(requests != 0); /* which would leave them adopted */
    for (struct adopted_key *k = keys->item; k < keys->item + keys->count; k++) {
        k->left_at = k->left_at != 0 ? k->left_at : requests;
    }
}

void adopted_parse(struct adopted_keys *keys, const char *text)
{
    for (char *end; *text == ' ' && keys->count < ADOPTED_MAX; text = end) {
        uint64_t key = strtoull(text, &end, 16);

        if (*end != ':') {
            return;
        }
        const char *digits = end + 1;
        uint64_t left_at = strtoull(digits, &end, 16);
        if (end == digits || (*end != ' ' && *end != '\n')) {
            return;
        }
        keys->item[keys->count++] = (struct adopted_key){key, left_at};
    }
}

void adopted_put(const struct adopted_keys *keys, struct buf *out)
{
    for (const struct adopted_key *k = keys->item; k < keys->item + keys->count; k++) {
        buf_printf(out, " %" PRIx64 ":%" PRIx64, k->key, k->left_at);
    }
}

/* The list of adopted tables. clickhouse_identity.c stores it. */
#include "events/clickhouse/adoption.h"

#include <inttypes.h>
#include <stdlib.h>

#include "events/clickhouse/clickhouse.h"
#include "os/file.h"
#include "store/replication/node_state.h"
#include "store/restore/review.h"
#include "store/sql.h"

int adoption_open(const struct clickhouse_options *target, struct sqlite3 *db, struct err *e)
{
    enum { REQUESTS, RESTORED, LOCATION, COLUMNS };
    struct adoption *a = target->adoption;
    const char *data = target->data;
    int64_t found[COLUMNS] = {0};
    int r = sql_numbers(db,
                        "SELECT sum(n % 1000000007), " RESTORED_US
                        ", (SELECT value FROM meta WHERE name = 'adopted_location')"
                        " FROM (SELECT value AS n FROM meta WHERE name = 'last_revision'"
                        " UNION ALL SELECT until_ms FROM suppressions"
                        " UNION ALL SELECT requested_ms FROM project_deletions"
                        " UNION ALL SELECT project * days * 10007 FROM event_retention)",
                        NULL, found, e);
    /* A backup of release 0.4.0 does not say where its requests were made. */
    bool restored = found[RESTORED] != 0 && os_is_missing(data, "engine/data") &&
                    (found[LOCATION] == 0 || found[LOCATION] == clickhouse_location_hash(target));

    a->requests = (uint64_t)found[REQUESTS] % UINT32_MAX + 1;
    a->takes_first = os_is_missing(data, IDENTITY_FILE) && (found[REQUESTS] == 0 || restored);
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
        keys->item[keys->count++] = (struct adopted_key){.key = key};
    }
}

void adopted_leave_all(struct adopted_keys *keys, uint64_t requests)
{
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
        keys->item[keys->count++] = (struct adopted_key){key, strtoull(end + 1, &end, 16)};
    }
}

void adopted_put(const struct adopted_keys *keys, struct buf *out)
{
    for (const struct adopted_key *k = keys->item; k < keys->item + keys->count; k++) {
        buf_printf(out, " %" PRIx64 ":%" PRIx64, k->key, k->left_at);
    }
}

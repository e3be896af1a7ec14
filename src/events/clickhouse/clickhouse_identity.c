/* Remembers which table an external ClickHouse URL led to, so that a load balancer or a replaced
 * server cannot spread events over several tables unnoticed.
 *
 * DATA/clickhouse-identity has two lines: the URL, with the database unless it is the default, and
 * the identity of the table. A record for another URL or database does not count, because changing
 * the setting is deliberate. Backups omit the file: a restored instance starts paused, and accepts
 * the table it finds when it is resumed.
 *
 * Each further shard has one more line. A shard's line counts whatever its URL is.
 *
 * The last line lists the adopted tables (adoption.h). Releases up to 0.4.0 and
 * `tallyman clickhouse copy` write no such line, and then the recorded tables are the adopted ones.
 *
 * The file is synced under a temporary name and renamed, so it is never partial. */
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>

#include "base/log.h"
#include "base/text.h"
#include "base/thread.h"
#include "events/clickhouse/clickhouse_internal.h"
#include "os/file.h"
#include "os/os.h"
#include "store/paused.h"
#include "store/replication/node_state.h"
#include "store/shard_layout.h"
#include "json/field.h"

#define LOCATION_BYTES 1100
#define FILE_BYTES_MAX 8192
#define CLAIM_POLLS    100
#define CLAIM_POLL_MS  20

/* Connections on several threads share the temporary name. */
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

static void name_location(const struct clickhouse_options *to, char out[LOCATION_BYTES])
{
    bool named = !database_is_default(to->database);
    (void)snprintf(out, LOCATION_BYTES, "%s%s%s", to->url, named ? " " : "",
                   named ? to->database : "");
}

/* Both strings are empty if there is no record. */
struct record {
    char location[FILE_BYTES_MAX];
    const char *identity;
    bool lists_adopted;
    struct adopted_keys adopted;
};

static int read_record(const char *data, struct record *out, struct err *e)
{
    char path[OS_PATH_BYTES];
    *out = (struct record){.identity = ""};
    (void)snprintf(path, sizeof path, "%s/" IDENTITY_FILE, data);
    int64_t size = os_read_file(path, out->location, sizeof out->location - 1);
    if (size < 0) {
        return size == -ENOENT ? 0 : err_os(e, (int)size, "read", path);
    }
    char *end = strchr(out->location, '\n');
    if (end == NULL) {
        return err_set(e, ERR_CORRUPT, "the file " IDENTITY_FILE " is damaged; " ADOPT_HINT);
    }
    char *list = strstr(end, "\n" ADOPTED_HEADING);
    if (list != NULL) {
        out->lists_adopted = true;
        adopted_parse(&out->adopted, list + sizeof ADOPTED_HEADING);
        list[1] = '\0';
    }
    *end = '\0';
    out->identity = end + 1;
    return 0;
}

/* The identity in the line of this shard, or "". */
static struct slice identity_of(const struct record *record, unsigned shard)
{
    const char *line = record->identity;

    for (; shard > 1 && *line != '\0'; shard--) {
        line += strcspn(line, "\n");
        line += *line == '\n';
    }
    return slice_of(line, strcspn(line, "\n"));
}

int clickhouse_identity_read(const struct clickhouse *c, char out[IDENTITY_MAX], struct err *e)
{
    struct record record;
    char location[LOCATION_BYTES];
    out[0] = '\0';
    if (c->to.data == NULL) {
        return 0;
    }
    int r = read_record(c->to.data, &record, e);
    name_location(&c->to, location);
    if (r == 0 && (c->to.shard != 0 || strcmp(record.location, location) == 0)) {
        struct slice identity = identity_of(&record, c->to.shard);
        (void)snprintf(out, IDENTITY_MAX, "%.*s", (int)identity.len, identity.ptr);
    }
    return r;
}

/* On a first start, shard 1 gets a moment to claim its table, because it cannot be taken away. */
unsigned clickhouse_identity_owner(const struct clickhouse *c, const char *identity)
{
    struct record record = {.identity = ""};

    if (c->to.shard == 0 || c->to.data == NULL || strcmp(identity, IDENTITY_REPLICATED) == 0) {
        return 0;
    }
    for (int polls = 0; read_record(c->to.data, &record, &(struct err){0}) == 0 &&
                        c->to.shard > 1 && identity_of(&record, 1).len == 0 && polls < CLAIM_POLLS;
         polls++) {
        (void)os_poll(NULL, 0, CLAIM_POLL_MS);
    }
    for (unsigned i = 1; i <= SHARDS_MAX; i++) {
        if (i != c->to.shard && slice_eq(identity_of(&record, i), slice_cstr(identity))) {
            return i;
        }
    }
    return 0;
}

/* ---- adoption ---- */

/* Whatever table the next check finds at this location is adopted. */
static uint64_t invitation(const char *location)
{
    return adopted_key(SLICE("any table"), location);
}

/* The tables of an Ordinary database have no UUID. */
static uint64_t key_of(struct slice identity, const char *location)
{
    bool has_uuid = memmem(identity.ptr, identity.len, "table 00000000-", 15) == NULL;

    return adopted_key(identity, has_uuid ? "" : location);
}

static void read_adopted(const struct clickhouse_options *to, struct record *record)
{
    char configured[LOCATION_BYTES];

    if (read_record(to->data, record, &(struct err){0}) != 0) {
        *record = (struct record){.identity = ""};
    }
    for (unsigned i = 0; !record->lists_adopted && i < shard_count(to); i++) {
        struct slice identity = identity_of(record, i + 1);
        const char *location = i == 0 ? record->location : configured;

        name_location(shard_at(to, i), configured);
        /* For all shards at once, because the server may restart before it has reached each. */
        if (to->adoption != NULL && to->adoption->takes_first) {
            adopted_add(&record->adopted, invitation(configured));
        } else if (slice_eq(identity, SLICE(IDENTITY_REPLICATED)) ||
                   (identity.len == 0 && i == 0 && location[0] != '\0')) {
            adopted_add(&record->adopted, invitation(location));
        } else if (identity.len != 0) {
            adopted_add(&record->adopted, key_of(identity, location));
        }
    }
}

/* Replicas can have different UUIDs, but they share their location and their path in Keeper. */
enum { KEY_OWN, KEY_OF_REPLICAS, KEY_PREDECESSOR, KEY_INVITATION, KEYS };

static void find_keys(struct slice description, const char *location, uint64_t keys[KEYS])
{
    char identity[IDENTITY_MAX];
    struct slice engine = json_raw_or_empty(description, "engine_full");

    clickhouse_table_identity(description, "predecessor", identity);
    keys[KEY_PREDECESSOR] = key_of(slice_cstr(identity), location);
    keys[KEY_INVITATION] = invitation(location);
    clickhouse_table_identity(description, "uuid", identity);
    keys[KEY_OWN] = keys[KEY_OF_REPLICAS] = key_of(slice_cstr(identity), location);
    if (strcmp(identity, IDENTITY_REPLICATED) == 0) {
        struct slice uuid = json_raw_or_empty(description, "uuid");

        (void)snprintf(identity, sizeof identity, "table %.*s", (int)uuid.len, uuid.ptr);
        keys[KEY_OWN] = key_of(slice_cstr(identity), location);
        keys[KEY_OF_REPLICAS] = adopted_key(text_take_until(&engine, ','), location);
    }
}

/* True if the table is adopted, or may be. record->adopted then lists it. */
static bool adopt(const struct clickhouse *c, struct slice description, bool created,
                  struct record *record)
{
    const struct adoption *a = c->to.adoption;
    char location[LOCATION_BYTES];
    uint64_t keys[KEYS];
    bool is_first = identity_of(record, c->to.shard).len == 0, in_use = false;
    bool adopted = created || (is_first && statement_number(description, "rows") == 0);

    name_location(&c->to, location);
    find_keys(description, location, keys);
    for (int i = 0; i < KEYS; i++) {
        in_use |= adopted_has(&record->adopted, keys[i], 0);
        adopted |= adopted_has(&record->adopted, keys[i], a->requests);
    }
    if (adopted && !in_use && c->to.shard == 0) {
        adopted_leave_all(&record->adopted, a->requests);
    }
    if (adopted) {
        adopted_remove(&record->adopted, keys[KEY_INVITATION]);
        adopted_add(&record->adopted, keys[KEY_OWN]);
        adopted_add(&record->adopted, keys[KEY_OF_REPLICAS]);
    }
    return adopted;
}

bool clickhouse_would_adopt(const struct clickhouse *c, struct slice description)
{
    struct record record;

    read_adopted(&c->to, &record);
    return adopt(c, description, false, &record);
}

/* ---- writing ---- */

/* Adds the last line to the text, frees it, and replaces the file if that differs. */
static int write_record(const struct clickhouse_options *to, struct buf *text,
                        const struct adopted_keys *adopted, struct err *e)
{
    char old[FILE_BYTES_MAX];
    int64_t size = os_read_in(to->data, IDENTITY_FILE, old, sizeof old);
    int r = 0;

    if (to->adoption != NULL) {
        buf_put_cstr(text, ADOPTED_HEADING);
        adopted_put(adopted, text);
        buf_put_char(text, '\n');
    }
    if (text->failed) {
        r = err_set(e, ERR_NO_MEMORY, "out of memory");
    } else if (size < 0 || !slice_eq(slice_of(old, (size_t)size), buf_slice(text))) {
        r = os_replace_in(to->data, IDENTITY_FILE, buf_slice(text), e);
    }
    buf_free(text);
    return r;
}

static int commit_file(struct clickhouse *c, struct slice description, bool created, struct err *e)
{
    struct record before;
    struct paused paused;
    struct buf text = {0};
    char location[LOCATION_BYTES], identity[IDENTITY_MAX];
    unsigned own = MAX(c->to.shard, 1), lines = own;
    read_adopted(&c->to, &before);
    c->adopted = c->to.adoption != NULL && adopt(c, description, created, &before);
    paused_read(c->to.data, &paused);
    if (c->to.adoption != NULL && !before.lists_adopted && paused_by_restore(&paused)) {
        return 0; /* the operator may still correct the settings */
    }
    name_location(&c->to, location);
    clickhouse_table_identity(description, "uuid", identity);
    for (unsigned i = own; c->to.shard != 0 && i <= SHARDS_MAX; i++) {
        lines = identity_of(&before, i).len != 0 ? i : lines;
    }
    buf_printf(&text, "%s\n", own == 1 ? location : before.location);
    for (unsigned i = 1; i <= lines; i++) {
        buf_put_slice(&text, i == own ? slice_cstr(identity) : identity_of(&before, i));
        buf_put_char(&text, '\n');
    }
    bool moved = own == 1 && before.location[0] != '\0' && strcmp(before.location, location) != 0;
    int r = write_record(&c->to, &text, &before.adopted, e);
    if (r == 0 && moved) {
        log_line(LOG_WARN, "clickhouse",
                 "events now go to \"%.200s\", but earlier ones went to \"%.200s\" and are not "
                 "moved. If this is a mistake, check clickhouse_url and clickhouse_database",
                 location, before.location);
    }
    return r;
}

int clickhouse_identity_commit(struct clickhouse *c, struct slice description, bool created,
                               struct err *e)
{
    mutex_lock(&lock);
    int r = c->to.data != NULL ? commit_file(c, description, created, e) : 0;
    mutex_unlock(&lock);
    return r;
}

bool clickhouse_was_elsewhere(const char *data, const char *url, const char *database)
{
    struct record record;
    char location[LOCATION_BYTES];
    name_location(&(struct clickhouse_options){.url = url, .database = database}, location);
    return read_record(data, &record, &(struct err){0}) == 0 && record.location[0] != '\0' &&
           strcmp(record.location, location) != 0;
}

/* The location stays, because it shows that events went to an external ClickHouse. */
int clickhouse_accept_table(const struct clickhouse_options *target, enum acceptance acceptance,
                            struct err *e)
{
    struct record record;
    struct buf text = {0};
    char location[LOCATION_BYTES];

    mutex_lock(&lock);
    target->adoption->takes_first = false;
    read_adopted(target, &record);
    buf_printf(&text, "%s\n", record.location);
    if (acceptance == ACCEPT_FOR_REMOVALS) {
        buf_put_cstr(&text, record.identity);
        record.adopted.count = 0;
        for (unsigned i = 0; i < shard_count(target); i++) {
            name_location(shard_at(target, i), location);
            adopted_add(&record.adopted, invitation(location));
        }
    }
    int r = write_record(target, &text, &record.adopted, e);
    mutex_unlock(&lock);
    target->adoption->changes++;
    return r;
}

int64_t clickhouse_location_hash(const struct clickhouse_options *target)
{
    char location[LOCATION_BYTES];

    name_location(target, location);
    return (int64_t)crc32c(0, location, strlen(location)) + 1;
}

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
 * The file is synced under a temporary name and renamed, so it is never partial. */
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>

#include "base/log.h"
#include "base/thread.h"
#include "events/clickhouse/clickhouse_internal.h"
#include "os/file.h"
#include "os/os.h"
#include "store/node_state.h"
#include "store/shard_layout.h"

#define LOCATION_BYTES 1100
#define FILE_BYTES_MAX 4096
#define CLAIM_POLLS    100
#define CLAIM_POLL_MS  20

/* Connections on several threads share the temporary name. */
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

static void name_location(const struct clickhouse *c, char out[LOCATION_BYTES])
{
    bool named = !database_is_default(c->to.database);
    (void)snprintf(out, LOCATION_BYTES, "%s%s%s", c->to.url, named ? " " : "",
                   named ? c->to.database : "");
}

/* Both strings are empty if there is no record. */
struct record {
    char location[FILE_BYTES_MAX];
    const char *identity;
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
    name_location(c, location);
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

static int commit_file(const struct clickhouse *c, const char *identity, struct err *e)
{
    struct record before;
    struct buf text = {0};
    char location[LOCATION_BYTES];
    unsigned own = MAX(c->to.shard, 1), lines = own;
    if (c->to.data == NULL) {
        return 0;
    }
    if (read_record(c->to.data, &before, &(struct err){0}) != 0) {
        before = (struct record){.identity = ""};
    }
    name_location(c, location);
    for (unsigned i = own; c->to.shard != 0 && i <= SHARDS_MAX; i++) {
        lines = identity_of(&before, i).len != 0 ? i : lines;
    }
    buf_printf(&text, "%s\n", own == 1 ? location : before.location);
    for (unsigned i = 1; i <= lines; i++) {
        buf_put_slice(&text, i == own ? slice_cstr(identity) : identity_of(&before, i));
        buf_put_char(&text, '\n');
    }
    bool moved = own == 1 && before.location[0] != '\0' && strcmp(before.location, location) != 0;
    int r = text.failed ? err_set(e, ERR_NO_MEMORY, "out of memory")
                        : os_replace_in(c->to.data, IDENTITY_FILE, buf_slice(&text), e);
    buf_free(&text);
    if (r == 0 && moved) {
        log_line(LOG_WARN, "clickhouse",
                 "events now go to \"%.200s\", but earlier ones went to \"%.200s\" and are not "
                 "moved. If this is a mistake, check clickhouse_url and clickhouse_database",
                 location, before.location);
    }
    return r;
}

int clickhouse_identity_commit(const struct clickhouse *c, const char *identity, struct err *e)
{
    mutex_lock(&lock);
    int r = commit_file(c, identity, e);
    mutex_unlock(&lock);
    return r;
}

bool clickhouse_was_elsewhere(const char *data, const char *url, const char *database)
{
    struct record record;
    char location[LOCATION_BYTES];
    name_location(&(struct clickhouse){.to = {.url = url, .database = database}}, location);
    return read_record(data, &record, &(struct err){0}) == 0 && record.location[0] != '\0' &&
           strcmp(record.location, location) != 0;
}

/* The location stays, because it shows that events went to an external ClickHouse. */
int clickhouse_forget_table(const char *data, struct err *e)
{
    struct record record;

    mutex_lock(&lock);
    size_t length = read_record(data, &record, &(struct err){0}) == 0 ? strlen(record.location) : 0;
    record.location[length] = '\n';
    int r = os_replace_in(data, IDENTITY_FILE, slice_of(record.location, length + 1), e);
    mutex_unlock(&lock);
    return r;
}

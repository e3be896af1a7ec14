/* A snapshot is the object that describes one backup: a header line with its own checksum, then
 * backup.json, which has one too. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <zlib.h>

#include "backup/backup.h"
#include "backup/offsite/bucket.h"
#include "os/file.h"
#include "json/field.h"

#define FOLDER       "backups/"
#define DIGITS       10
#define SNAPSHOT_MAX (1u << 30) /* about six million files */
#define HEADER_MAX   256
#define LIST_MAX     (SNAPSHOT_MAX - HEADER_MAX)
#define FORMAT       "{\"format\":\"tallyman/offsite\",\"version\":"

static const char *path_of(uint64_t number, char out[OBJECT_PATH_BYTES])
{
    (void)snprintf(out, OBJECT_PATH_BYTES, FOLDER "%0*" PRIu64, DIGITS, number);
    return out;
}

static int collect_number(void *ctx, const char *name, struct err *e)
{
    struct buf *numbers = ctx;
    uint64_t number = strlen(name) == DIGITS ? backup_number_in(name, "", "") : 0;

    if (number != 0) {
        buf_put(numbers, &number, sizeof number);
    }
    return numbers->failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : 0;
}

static int newest_first(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;

    return (x < y) - (x > y);
}

int snapshot_list(struct bucket *b, struct snapshot_numbers *out, struct err *e)
{
    struct buf numbers = {0};
    int r = bucket_list(b, FOLDER, collect_number, &numbers, e);

    out->items = (void *)numbers.ptr;
    out->count = r == 0 ? numbers.len / sizeof *out->items : 0;
    if (out->count > 1) {
        qsort(out->items, out->count, sizeof *out->items, newest_first);
    }
    return r;
}

static struct slice header_of(const struct snapshot *s, char out[HEADER_MAX])
{
    int n = snprintf(out, HEADER_MAX,
                     FORMAT "1,\"number\":%" PRIu64 ",\"started_ms\":%" PRIu64
                            ",\"verified\":%" PRIu64 ",\"keep_days\":%" PRIu64,
                     s->number, s->started_ms, s->verified, s->keep_days);

    n += snprintf(out + n, HEADER_MAX - (size_t)n, ",\"crc32\":%lu}\n",
                  crc32(0, (const Bytef *)out, (uInt)n));
    return slice_of(out, (size_t)n);
}

size_t snapshot_list_max(void)
{
    const char *for_tests = getenv("TALLYMAN_BACKUP_LIST_BYTES");
    size_t bytes = for_tests != NULL ? strtoull(for_tests, NULL, 10) : 0;

    return bytes > 0 && bytes < LIST_MAX ? bytes : LIST_MAX;
}

int snapshot_build(struct snapshot *s, const char *list_path, struct err *e)
{
    char header[HEADER_MAX];

    buf_put_slice(&s->text, header_of(s, header));
    int r = os_load_file(list_path, snapshot_list_max(), &s->text, e);
    if (r == ERR_BODY_TOO_LARGE) {
        return err_set(e, r,
                       "the list of files is over its limit of %zu bytes: " SNAPSHOT_LIST_REMEDY,
                       snapshot_list_max());
    }
    return r != 0 ? r : snapshot_parse(s, e);
}

int snapshot_parse(struct snapshot *s, struct err *e)
{
    struct slice text = buf_slice(&s->text);
    struct slice start = slice_of(text.ptr, text.len < HEADER_MAX ? text.len : HEADER_MAX);
    char expected[HEADER_MAX], path[OBJECT_PATH_BYTES];

    if (!slice_starts(text, SLICE(FORMAT))) {
        return err_set(e, ERR_CORRUPT, "the object %s is damaged", path_of(s->number, path));
    }
    if (json_u64_or_zero(start, "version") > 1) {
        return err_set(e, ERR_UNSUPPORTED, "backup %" PRIu64 " is from a later version of tallyman",
                       s->number);
    }
    s->started_ms = json_u64_or_zero(start, "started_ms");
    s->verified = json_u64_or_zero(start, "verified");
    s->keep_days = json_u64_or_zero(start, "keep_days");
    struct slice header = header_of(s, expected);
    if (!slice_starts(text, header)) {
        return err_set(e, ERR_CORRUPT, "the object %s is damaged", path_of(s->number, path));
    }
    s->list = slice_from(text, header.len);
    sha256_once(text, s->digest);
    return backup_each_listed(s->list, &s->about, NULL, NULL, e);
}

static int find_latest(struct bucket *b, uint64_t *number, struct err *e)
{
    struct snapshot_numbers all;
    int r = snapshot_list(b, &all, e);

    if (all.count > 0) {
        *number = all.items[0];
    } else if (r == 0) {
        r = err_set(e, ERR_NOT_FOUND, "%.200s has no backup", b->url);
    }
    free(all.items);
    return r;
}

int snapshot_get(struct bucket *b, uint64_t number, struct snapshot *out, struct err *e)
{
    char path[OBJECT_PATH_BYTES];

    *out = (struct snapshot){.number = number};
    int r = number == 0 ? find_latest(b, &out->number, e) : 0;
    if (r != 0) {
        return r;
    }
    r = bucket_get(b, b->clients[0], path_of(out->number, path), SNAPSHOT_MAX, &out->text, e);
    if (r == ERR_NOT_FOUND) {
        return err_set(e, r, "%.200s has no backup %" PRIu64, b->url, out->number);
    }
    if (r == ERR_INVALID_ENCODING) {
        r = e->code = ERR_USAGE;
    }
    return r != 0 ? r : snapshot_parse(out, e);
}

/* A repeated request can meet its own object, so a conflict is settled by reading it. */
int snapshot_commit(struct bucket *b, const struct snapshot *s, struct err *e)
{
    char path[OBJECT_PATH_BYTES];
    struct snapshot found;
    size_t sent = 0;
    int r = bucket_put(b, b->clients[0], path_of(s->number, path), buf_slice(&s->text), &sent, e);

    b->sent_objects++;
    b->sent_bytes += sent;
    if (r != ERR_CONFLICT) {
        return r;
    }
    r = snapshot_get(b, s->number, &found, e);
    if (r == 0 && memcmp(found.digest, s->digest, SHA256_LEN) != 0) {
        r = err_set(e, ERR_REFUSED,
                    "another data directory wrote backup %" PRIu64
                    " to %.100s first; give each server its own prefix",
                    s->number, b->url);
    }
    snapshot_free(&found);
    return r;
}

int snapshot_delete(struct bucket *b, uint64_t number, struct err *e)
{
    char path[OBJECT_PATH_BYTES];

    return bucket_delete(b, b->clients[0], path_of(number, path), e);
}

void snapshot_free(struct snapshot *s)
{
    buf_free(&s->text);
}

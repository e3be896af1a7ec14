/* Completes the cache that lets the engine load its cold parts during an outage. ClickHouse caches
 * a part's small files when it loads or moves the part, but not when a merge or mutation writes it.
 * Those files are downloaded into a spare directory, and put into the cache before a start without
 * the bucket. Pointer files and objects are only read. If ClickHouse's cache layout changes, the
 * files are not found and that start waits for the bucket. */
#include <ctype.h>
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "events/engine/cold.h"
#include "events/engine/files.h"
#include "net/s3.h"
#include "os/file.h"

#define CACHE          "../" COLD_CACHE_DIR
#define ENTRIES        CACHE "/cold"  /* ClickHouse's: KEY[0..3]/KEY/0_SIZE */
#define SPARE          CACHE "/spare" /* PART/KEY, where PART is the key of its checksums.txt */
#define UNFINISHED     SPARE "/new"
#define KEY_LEN        32
#define FILE_BYTES_MAX (16u << 20) /* fits one segment of the cache */

struct object {
    char name[S3_KEY_MAX];
    char key[KEY_LEN + 1];
    uint64_t size;
};

struct refresh {
    const struct cold *cold;
    struct s3 *s3;
    struct buf spare_parts; /* their keys, end to end */
    struct err *e;
};

struct walk {
    struct refresh *refresh;
    const char *dir;
    int depth;
};

struct download {
    struct buf bytes;
    uint64_t size;
};

static uint64_t rotate(uint64_t x, int bits)
{
    return x << bits | x >> (64 - bits);
}

static void sip_rounds(uint64_t v[4], int rounds)
{
    for (int i = 0; i < rounds; i++) {
        v[0] += v[1];
        v[1] = rotate(v[1], 13) ^ v[0];
        v[2] += v[3];
        v[3] = rotate(v[3], 16) ^ v[2];
        v[0] = rotate(v[0], 32) + v[3];
        v[3] = rotate(v[3], 21) ^ v[0];
        v[2] += v[1];
        v[1] = rotate(v[1], 17) ^ v[2];
        v[2] = rotate(v[2], 32);
    }
}

/* ClickHouse's sipHash128: SipHash-2-4 with a zero key, and its state folded to 128 bits. */
static void cache_key(const char *name, char out[KEY_LEN + 1])
{
    uint64_t v[4] = {0x736f6d6570736575, 0x646f72616e646f6d, 0x6c7967656e657261,
                     0x7465646279746573};
    size_t len = strlen(name);

    for (size_t at = 0; at <= len; at += 8) {
        uint64_t word = len - at < 8 ? (uint64_t)len << 56 : 0;
        for (size_t i = 0; i < 8 && at + i < len; i++) {
            word |= (uint64_t)(uint8_t)name[at + i] << (8 * i);
        }
        v[3] ^= word;
        sip_rounds(v, 2);
        v[0] ^= word;
    }
    v[2] ^= 0xff;
    sip_rounds(v, 4);
    (void)snprintf(out, KEY_LEN + 1, "%016" PRIx64 "%016" PRIx64, v[2] ^ v[3], v[0] ^ v[1]);
}

/* A pointer file of one object begins "5\n1\tSIZE\nSIZE\tNAME\n". False for any other file. */
static bool read_pointer(const char *dir, const char *file, struct object *out)
{
    char path[OS_PATH_BYTES], *end = NULL;
    struct buf text = {0};
    struct err ignored = {0};
    bool found =
        path_join(path, dir, file, &ignored) == 0 && os_load_file(path, 4096, &text, &ignored) == 0;

    buf_put_char(&text, '\0');
    found = found && !text.failed && strncmp(text.ptr, "5\n1\t", 4) == 0;
    if (found) {
        out->size = strtoull(text.ptr + 4, &end, 10);
        const char *tab = strchr(end, '\t');
        found = tab != NULL &&
                (size_t)snprintf(out->name, sizeof out->name, "%.*s", (int)strcspn(tab + 1, "\n"),
                                 tab + 1) < sizeof out->name;
    }
    if (found) {
        cache_key(out->name, out->key);
    }
    buf_free(&text);
    return found;
}

static int remove_entry(void *parent, const char *name)
{
    char path[OS_PATH_BYTES];

    if (path_join(path, parent, name, &(struct err){0}) == 0 && os_unlink(path) == -EISDIR &&
        os_list(path, remove_entry, path) == 0) {
        (void)os_rmdir(path);
    }
    return 0;
}

static void remove_tree(const char *path)
{
    char here[] = ".";

    (void)remove_entry(here, path);
}

static bool receive(void *ctx, struct slice bytes)
{
    struct download *d = ctx;

    if (bytes.len > d->size - d->bytes.len) {
        return false;
    }
    buf_put_slice(&d->bytes, bytes);
    return !d->bytes.failed;
}

/* Loading reads neither the columns' data nor the skip indexes. */
static int download_file(void *ctx, const char *name)
{
    const struct walk *part = ctx;
    struct refresh *job = part->refresh;
    const char *extension = strrchr(name, '.');
    struct object object;

    if (extension == NULL || strcmp(extension, ".bin") == 0 || strncmp(name, "skp_idx_", 8) == 0 ||
        !read_pointer(part->dir, name, &object) || object.size == 0 ||
        object.size > FILE_BYTES_MAX) {
        return 0;
    }
    struct download d = {.size = object.size};
    int r = job->s3 != NULL ? 0 : cold_connect(job->cold, &job->s3, job->e);
    r = r != 0 ? r : s3_get(job->s3, object.name, receive, &d, job->e);
    if (r == 0 && d.bytes.len != object.size) {
        r = err_set(job->e, ERR_CORRUPT, "the object %s has the wrong size", object.name);
    }
    r = r != 0 ? r : os_replace_in(UNFINISHED, object.key, buf_slice(&d.bytes), job->e);
    buf_free(&d.bytes);
    return r == 0 ? 0 : 1;
}

static void refresh_part(struct walk *part)
{
    char path[OS_PATH_BYTES];
    struct object checksums;
    struct os_stat st;
    struct err *e = part->refresh->e;

    if (!read_pointer(part->dir, "checksums.txt", &checksums)) {
        return;
    }
    (void)snprintf(path, sizeof path, ENTRIES "/%.3s/%s", checksums.key, checksums.key);
    if (os_stat(path, &st) == 0) {
        return;
    }
    buf_put_cstr(&part->refresh->spare_parts, checksums.key);
    (void)snprintf(path, sizeof path, SPARE "/%s", checksums.key);
    if (e->code != 0 || os_stat(path, &st) == 0) {
        return;
    }
    int r = os_mkdir_exist_ok(SPARE, 0700);
    r = r != 0 ? r : os_mkdir_exist_ok(UNFINISHED, 0700);
    r = r != 0 ? r : os_list(part->dir, download_file, part);
    r = r != 0 ? r : os_rename(UNFINISHED, path);
    remove_tree(UNFINISHED);
    if (r < 0) {
        (void)err_os(e, r, "write", "engine/" COLD_CACHE_DIR);
    }
    /* The part has been removed meanwhile. */
    if (r != 0 && os_stat(part->dir, &st) == -ENOENT) {
        *e = (struct err){0};
    }
}

/* Parts are in UUID[0..3]/UUID/. The names of finished ones begin with their month. */
static int visit(void *ctx, const char *name)
{
    const struct walk *parent = ctx;
    char path[OS_PATH_BYTES];
    struct walk child = {parent->refresh, path, parent->depth + 1};

    if (path_join(path, parent->dir, name, &(struct err){0}) != 0) {
        return 0;
    }
    if (child.depth < 3) {
        (void)os_list(path, visit, &child);
    } else if (isdigit((unsigned char)name[0])) {
        refresh_part(&child);
    }
    return 0;
}

static int prune(void *spare_parts, const char *name)
{
    char spare[] = SPARE;

    return strstr(spare_parts, name) != NULL ? 0 : remove_entry(spare, name);
}

int cold_cache_refresh(const struct cold *c, struct err *e)
{
    struct refresh job = {.cold = c, .e = e};
    struct walk tables = {&job, "../" COLD_TABLES_DIR, 0};

    (void)os_list(tables.dir, visit, &tables);
    buf_put_char(&job.spare_parts, '\0');
    if (!job.spare_parts.failed) {
        (void)os_list(SPARE, prune, job.spare_parts.ptr);
    }
    buf_free(&job.spare_parts);
    s3_close(job.s3);
    return e->code;
}

static int install_file(void *part, const char *key)
{
    char from[OS_PATH_BYTES], to[OS_PATH_BYTES];
    struct os_stat st;

    if (strlen(key) != KEY_LEN || path_join(from, part, key, &(struct err){0}) != 0 ||
        os_stat(from, &st) != 0) {
        return 0;
    }
    (void)snprintf(to, sizeof to, ENTRIES "/%.3s", key);
    (void)os_mkdir_exist_ok(to, 0700);
    (void)snprintf(to, sizeof to, ENTRIES "/%.3s/%s", key, key);
    remove_tree(to);
    (void)os_mkdir_exist_ok(to, 0700);
    (void)snprintf(to, sizeof to, ENTRIES "/%.3s/%s/0_%" PRIu64, key, key, st.size);
    (void)os_rename(from, to);
    return 0;
}

static int install_part(void *spare, const char *name)
{
    char path[OS_PATH_BYTES];

    if (path_join(path, spare, name, &(struct err){0}) == 0) {
        (void)os_list(path, install_file, path);
    }
    return 0;
}

void cold_cache_install(void)
{
    char spare[] = SPARE;

    (void)os_list(spare, install_part, spare);
}

void cold_cache_remove(void)
{
    remove_tree(CACHE);
}

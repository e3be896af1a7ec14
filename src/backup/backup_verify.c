/* backup_verify: checks a stored backup as `restore --verify` would, without writing a copy. */
#include <errno.h>
#include <fnmatch.h>

#include "backup/backup.h"
#include "files/package/proof.h"
#include "os/bulk.h"
#include "os/os.h"

#define CHUNK_BYTES (128u << 10)

bool backup_is_damage(int r, const struct err *e)
{
    /* The last two are a file system's own checksum and structure errors. */
    return r == ERR_CORRUPT || (r == ERR_IO && (e->os_errno == EIO || e->os_errno == EBADMSG ||
                                                e->os_errno == EUCLEAN));
}

bool backup_is_of_part(const char *path)
{
    return fnmatch("engine/data/store/*/*/*/*", path, 0) == 0; /* PREFIX/TABLE/PART/FILE */
}

bool backup_is_dispensable(const char *path)
{
    static const char *const folders[] = {"uploads/", "receipts/", "packages/", PROOF_FOLDER "/"};

    for (size_t i = 0; i < sizeof folders / sizeof *folders; i++) {
        if (slice_starts(slice_cstr(path), slice_cstr(folders[i]))) {
            return true;
        }
    }
    return backup_is_of_part(path);
}

/* 1 if the file has the entry's SHA-256, 0 if not, or a negative errno. */
static int hash_matches(int fd, const struct backup_entry *entry)
{
    char chunk[CHUNK_BYTES];
    uint8_t digest[SHA256_LEN];
    struct sha256 hash;
    struct bulk reader = {0};
    int64_t n = CHUNK_BYTES;
    sha256_start(&hash);
    for (uint64_t at = 0; n == CHUNK_BYTES && at <= entry->size; at += CHUNK_BYTES) {
        n = bulk_read(&reader, fd, chunk, sizeof chunk, at);
        sha256_add(&hash, chunk, n > 0 ? (size_t)n : 0);
    }
    sha256_end(&hash, digest);
    return n < 0 ? (int)n : memcmp(digest, entry->sha256, sizeof digest) == 0;
}

int backup_verify_file(const char *tree, const struct backup_entry *entry, struct err *e)
{
    char path[BACKUP_FULL_MAX];
    int r = backup_join(path, tree, entry->path, e);
    if (r != 0 || entry->directory) { /* object stores drop empty directories */
        return r;
    }
    int fd = os_open(path, O_RDONLY | O_NOFOLLOW, 0);
    if (fd < 0) {
        return fd == -ENOENT ? err_set(e, ERR_CORRUPT, "%.250s is missing", entry->path)
                             : err_os(e, fd, "open", path);
    }
    r = hash_matches(fd, entry);
    (void)os_close(fd);
    if (r == 0) {
        return err_set(e, ERR_CORRUPT, "%.250s does not match its SHA-256", entry->path);
    }
    return r < 0 ? err_os(e, r, "read", path) : 0;
}

struct walk {
    char tree[BACKUP_FULL_MAX];
    struct progress progress;
    uint64_t bytes;
};

static int verify_entry(void *ctx, const struct backup_entry *entry, struct err *e)
{
    struct walk *w = ctx;
    progress_update(&w->progress, w->bytes);
    w->bytes += entry->size;
    return backup_verify_file(w->tree, entry, e);
}

int backup_verify(const char *dir, uint64_t number, struct backup_about *about, struct err *e)
{
    struct walk w = {0};
    int r = backup_each_entry(dir, number, about, NULL, NULL, e);
    if (r == 0) {
        r = backup_join(w.tree, dir, about->tree, e);
    }
    if (r == 0) {
        progress_start(&w.progress, "verify backup", PROGRESS_BYTES, about->bytes);
        r = backup_each_entry(dir, number, about, verify_entry, &w, e);
        progress_end();
    }
    r = backup_is_damage(r, e) ? (e->code = ERR_CORRUPT) : r;
    return r == 0 ? backup_verify_contents(w.tree, about, "verify", e) : r;
}

int backup_verify_contents(const char *data, const struct backup_about *listed, const char *verb,
                           struct err *e)
{
    struct backup_about found = {0};
    struct file_violations files = {.verb = verb};
    bool includes = false;
    struct err lost = {};
    int r = backup_prove(data, &found, listed, &includes, &(struct backup_part_hashes){}, &lost, e);
    if (lost.code != 0 && strcmp(listed->engine, "left_out") == 0) {
        r = 0; /* the parts are checked last */
    }
    if (r == 0 && (!includes || found.events != listed->events)) {
        return err_set(e, ERR_CORRUPT, "the journal does not end at the backup's position");
    }
    r = r != 0 ? r : backup_prove_files(data, false, &files, e);
    if (r == 0 && files.count > 0 && listed->file_violations == 0) {
        r = err_set(e, ERR_CORRUPT, "the copy failed verification: artifacts: %.*s",
                    (int)files.text.len - 1, files.text.len > 0 ? files.text.ptr : "");
    }
    buf_free(&files.text);
    return r;
}

/* A deletion's marker and its receipt never change while the server runs, so each is read once. */
#include "files/package/deleted_contents.h"

#include <errno.h>

#include "base/array.h"
#include "base/hash.h"
#include "base/thread.h"
#include "files/package/deleted_project.h"
#include "files/package/file_deletion.h"
#include "files/package/given_up.h"
#include "os/file.h"
#include "os/os.h"

constexpr size_t DELETIONS_MAX = 1'000'000;

struct deleted_content {
    char object_id[UPLOAD_ID_LEN + 1]; /* first, for compare_ids */
    bool counts;                       /* it is not empty, and was not deleted with its project */
    uint8_t project[16], checksum[BLAKE3_LEN];
    int64_t accepted_at;
};

struct reading {
    struct deleted_contents *all;
    const char *data;
    struct uploads *uploads;
    size_t sorted, capacity;
};

void deleted_contents_init(struct deleted_contents *d)
{
    *d = (struct deleted_contents){};
    mutex_init(&d->lock);
}

void deleted_contents_destroy(struct deleted_contents *d)
{
    free(d->known);
    mutex_destroy(&d->lock);
}

static int compare_ids(const void *a, const void *b)
{
    return strcmp(a, b);
}

static void set_project(struct deleted_content *file, const char *project)
{
    uint8_t digest[SHA256_LEN];

    sha256_once(slice_cstr(project), digest);
    memcpy(file->project, digest, sizeof file->project);
}

static int read_marker(void *ctx, const char *name)
{
    struct reading *r = ctx;
    struct deleted_contents *all = r->all;
    struct file_deletion deletion;
    struct receipt receipt;

    if (!upload_id_ok(slice_cstr(name)) ||
        (r->sorted > 0 && bsearch(name, all->known, r->sorted, sizeof *all->known, compare_ids)) ||
        file_deletion_read(r->data, name, &deletion, &(struct err){}) != 0 ||
        receipt_load(r->uploads, slice_cstr(name), &receipt, &(struct err){}) != 0) {
        return 0;
    }
    if (all->count == DELETIONS_MAX) {
        return 1;
    }
    if (!ARRAY_RESERVE(all->known, all->count, r->capacity, 64)) {
        return -ENOMEM;
    }
    struct deleted_content *file = &all->known[all->count++];
    memcpy(file->object_id, name, sizeof file->object_id);
    set_project(file, deletion.project);
    file->accepted_at = receipt.accepted_at;
    file->counts = hex_decode(file->checksum, slice_cstr(receipt.checksum), BLAKE3_LEN) &&
                   receipt.size_bytes > 0 && !deletion.with_project;
    return 0;
}

static int read_new_markers(struct deleted_contents *d, const char *data, struct uploads *uploads,
                            struct err *e)
{
    struct reading reading = {d, data, uploads, d->count, d->count};
    char folder[OS_PATH_BYTES];
    int r = path_join(folder, data, GIVEN_UP_FOLDER, e);

    if (r != 0) {
        return r;
    }
    r = os_list(folder, read_marker, &reading);
    if (d->count > reading.sorted) {
        qsort(d->known, d->count, sizeof *d->known, compare_ids);
    }
    return r < 0 && r != -ENOENT ? err_os(e, r, "list", GIVEN_UP_FOLDER "/") : 0;
}

int deleted_contents_each(struct deleted_contents *d, const char *data, struct uploads *uploads,
                          const char *project, deleted_content_fn *visit, void *ctx, struct err *e)
{
    char checksum[BLAKE3_HEX_LEN + 1] = {};
    struct deleted_content wanted;
    int64_t cutoff = 0;
    int r = deleted_project_cutoff(data, project, &cutoff, e);

    set_project(&wanted, project);
    mutex_lock(&d->lock);
    r = r != 0 ? r : read_new_markers(d, data, uploads, e);
    for (size_t i = 0; r == 0 && i < d->count; i++) {
        const struct deleted_content *file = &d->known[i];

        if (file->counts && file->accepted_at > cutoff &&
            memcmp(file->project, wanted.project, sizeof wanted.project) == 0) {
            hex_encode(checksum, file->checksum, BLAKE3_LEN);
            visit(ctx, file->object_id, checksum);
        }
    }
    mutex_unlock(&d->lock);
    return r;
}

/* backup_part_files: finds the files of the engine's parts in the last backup by their content.
 *
 * A staging copy needs none of this, because it links the engine's own files. */
#include <stdlib.h>

#include "backup/backup.h"
#include "base/array.h"

int backup_note_part_file(struct backup *b, const struct backup_entry *entry, struct err *e)
{
    if (b->options.staging || !slice_starts(slice_cstr(entry->path), SLICE("engine/data/store/"))) {
        return 0;
    }
    struct backup_part_file file = {.size = entry->size, .path_at = b->part_paths.len};

    memcpy(file.sha256, entry->sha256, sizeof file.sha256);
    buf_put(&b->part_paths, entry->path, strlen(entry->path) + 1);
    if (b->part_paths.failed || !ARRAY_RESERVE(b->part_files, b->part_count, b->part_cap, 256)) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for the list of the last backup");
    }
    b->part_files[b->part_count++] = file;
    return 0;
}

static int by_size(const void *a, const void *b)
{
    const struct backup_part_file *x = a, *y = b;

    return (x->size > y->size) - (x->size < y->size);
}

static int by_content(const void *a, const void *b)
{
    const struct backup_part_file *x = a, *y = b;

    return x->size != y->size ? by_size(a, b) : memcmp(x->sha256, y->sha256, sizeof x->sha256);
}

void backup_sort_part_files(struct backup *b)
{
    if (b->part_count > 1) {
        qsort(b->part_files, b->part_count, sizeof *b->part_files, by_content);
    }
}

const char *backup_find_part_file(const struct backup *b, uint64_t size, const uint8_t *sha256)
{
    struct backup_part_file wanted = {.size = size};

    if (b->part_count == 0) {
        return nullptr;
    }
    if (sha256 != nullptr) {
        memcpy(wanted.sha256, sha256, sizeof wanted.sha256);
    }
    const struct backup_part_file *found =
        bsearch(&wanted, b->part_files, b->part_count, sizeof wanted,
                sha256 != nullptr ? by_content : by_size);
    return found != nullptr ? b->part_paths.ptr + found->path_at : nullptr;
}

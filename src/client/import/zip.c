/* Each member is read twice. Its checksum is verified only at its end, and damaged events could
 * not be taken back by then. */
#include "client/import/zip.h"

#include <errno.h>
#include <stdio.h>
#include <zip.h>

static int64_t read_member(void *file, void *bytes, size_t size)
{
    int64_t n = zip_fread(file, bytes, size);

    return n < 0 ? -EIO : n;
}

/* Returns NULL after setting m->error. */
static zip_file_t *open_verified(zip_t *zip, uint64_t index, struct import_member *m)
{
    zip_file_t *file = zip_fopen_index(zip, index, 0);
    char bytes[16384];
    int64_t n = 0;

    while (file != NULL && (n = zip_fread(file, bytes, sizeof bytes)) > 0) {
        m->size += (uint64_t)n;
    }
    zip_file_t *again = file != NULL && n == 0 ? zip_fopen_index(zip, index, 0) : NULL;
    if (again == NULL) {
        (void)err_set(&m->error, ERR_INVALID_ENCODING, "%.300s is %s: %s", m->name,
                      n < 0 ? "damaged" : "unreadable",
                      n < 0 ? zip_file_strerror(file) : zip_strerror(zip));
    }
    if (file != NULL) {
        (void)zip_fclose(file);
    }
    return again;
}

int import_zip_reopen(const struct import_member *m, struct text_file **text,
                      struct zip_file **file, struct err *e)
{
    *file = zip_fopen_index(m->archive, m->index, 0);
    int r = *file != nullptr ? text_file_open(text, -1, m->name, e)
                             : err_set(e, ERR_IO, "cannot read %.300s again: %s", m->name,
                                       zip_strerror(m->archive));
    if (r == 0) {
        text_file_set_source(*text, read_member, *file);
    }
    return r;
}

void import_zip_close(struct zip_file *file)
{
    if (file != nullptr) {
        (void)zip_fclose(file);
    }
}

static bool is_metadata(const char *name)
{
    const char *base = strrchr(name, '/') + 1;

    return strncmp(base, "._", 2) == 0 || strcmp(base, ".DS_Store") == 0;
}

int import_zip_read(int fd, const char *name, bool (*fn)(void *ctx, const struct import_member *),
                    void *ctx, struct err *e)
{
    char path[2048];
    bool more = true, empty = true;

    (void)snprintf(path, sizeof path, "/proc/self/fd/%d", fd);
    zip_t *zip = zip_open(path, ZIP_RDONLY, NULL);
    if (zip == NULL) {
        return err_set(e, ERR_INVALID_ENCODING,
                       "%.200s is a truncated or unreadable ZIP archive; download it again", name);
    }
    if (zip_name_locate(zip, "[Content_Types].xml", 0) >= 0 ||
        zip_name_locate(zip, "mimetype", 0) >= 0) {
        zip_discard(zip);
        return err_set(e, ERR_UNSUPPORTED, "%.200s is an office document; save it as CSV", name);
    }
    for (uint64_t i = 0; more && i < (uint64_t)zip_get_num_entries(zip, 0); i++) {
        const char *inner = zip_get_name(zip, i, 0);
        struct import_member m = {.name = path, .archive = zip, .index = i};

        (void)snprintf(path, sizeof path, "%.1000s/%.1000s", name, inner != NULL ? inner : "?");
        zip_file_t *file = is_metadata(path) ? NULL : open_verified(zip, i, &m);
        bool is_folder = file != NULL && m.size == 0 && path[strlen(path) - 1] == '/';
        if (file != NULL && text_file_open(&m.text, -1, path, &m.error) == 0) {
            text_file_set_source(m.text, read_member, file);
        }
        empty &= is_folder || is_metadata(path);
        more = is_folder || fn(ctx, &m);
        text_file_close(m.text);
        import_zip_close(file);
    }
    zip_discard(zip);
    return empty ? err_set(e, ERR_UNSUPPORTED, "the archive %.200s has no files", name) : 0;
}

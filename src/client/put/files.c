/* Texts live in one arena, so a file costs a few hundred bytes and nothing is freed singly. */
#include "client/put/files.h"

#include <stdio.h>

#include "base/array.h"
#include "os/os.h"

constexpr size_t FILES_MAX = 10'000'000;

void put_files_free(struct put_files *files)
{
    free(files->item);
    arena_free(&files->texts);
    *files = (struct put_files){};
}

const char *put_files_keep(struct put_files *files, struct slice text)
{
    const char *copy = arena_copy(&files->texts, text);

    files->failed = files->failed || copy == nullptr;
    return copy != nullptr ? copy : "";
}

void put_key(const struct put_target *target, const char *path, const char *name,
             char out[PUT_KEY_SIZE])
{
    const char *const fields[] = {target->server, path, target->project, name, ""};
    uint8_t digest[SHA256_LEN];
    struct sha256 h;

    sha256_start(&h);
    for (size_t i = 0; i < sizeof fields / sizeof *fields; i++) {
        sha256_add(&h, fields[i], strlen(fields[i]) + 1);
    }
    sha256_add(&h, target->metadata, strlen(target->metadata));
    sha256_end(&h, digest);
    hex_encode(out, digest, PUT_KEY_SIZE / 2);
    out[PUT_KEY_SIZE - 1] = '\0';
}

struct put_folder *put_files_folder(struct put_files *files, const struct put_target *target,
                                    struct slice path)
{
    struct put_folder *folder;

    for (folder = files->folders; folder != nullptr; folder = folder->next) {
        if (slice_eq(path, slice_cstr(folder->path))) {
            return folder;
        }
    }
    folder = arena_calloc(&files->texts, 1, sizeof *folder);
    if (folder == nullptr) {
        files->failed = true;
        return nullptr;
    }
    folder->path = put_files_keep(files, path);
    put_key(target, folder->path, "", folder->key);
    folder->next = files->folders;
    files->folders = folder;
    return folder;
}

struct put_file *put_files_add(struct put_files *files, struct put_folder *folder,
                               const char *shown, const char *name)
{
    if (folder == nullptr || files->count == FILES_MAX ||
        !ARRAY_RESERVE(files->item, files->count, files->capacity, 64)) {
        files->failed = true;
        return nullptr;
    }
    struct put_file *file = &files->item[files->count++];
    *file = (struct put_file){.shown = put_files_keep(files, slice_cstr(shown)),
                              .name = put_files_keep(files, slice_cstr(name)),
                              .folder = folder};
    return file;
}

struct put_file *put_files_add_path(struct put_files *files, const struct put_target *target,
                                    const char *path, const char *shown, const char *name)
{
    const size_t whole = strlen(path), own = strlen(name);
    bool ends_in_name = own > 0 && own < whole && path[whole - own - 1] == '/' &&
                        strcmp(path + whole - own, name) == 0;
    const struct slice folder = slice_of(path, ends_in_name ? whole - own : whole);

    return put_files_add(files, put_files_folder(files, target, folder), shown, name);
}

bool put_path_in(const char *folder, const char *name, char out[TUS_PATH_MAX])
{
    const size_t length = strlen(folder);
    bool is_folder = length > 0 && folder[length - 1] == '/';

    return snprintf(out, TUS_PATH_MAX, "%s%s", folder, is_folder ? name : "") < TUS_PATH_MAX;
}

bool put_absolute(const char *name, char out[TUS_PATH_MAX])
{
    const char *slash = strrchr(name, '/');
    const char *last = slash != nullptr ? slash + 1 : name;
    char folder[TUS_PATH_MAX];

    if (strcmp(last, ".") == 0 || strcmp(last, "..") == 0) {
        last += strlen(last);
    }
    (void)snprintf(folder, sizeof folder, "%.*s", (int)(last - name), name);
    char *real = realpath(last > name ? folder : ".", nullptr);
    if (real == nullptr) { /* the folder is gone, so nothing in it is sent */
        last = name;
        real = name[0] == '/' ? nullptr : realpath(".", nullptr);
    }
    bool joins = real != nullptr && last[0] != '\0' && strcmp(real, "/") != 0;
    bool ok = (real != nullptr || name[0] == '/') &&
              snprintf(out, TUS_PATH_MAX, "%s%s%s", real != nullptr ? real : "", joins ? "/" : "",
                       last) < TUS_PATH_MAX;
    free(real);
    return ok;
}

bool put_is_same_file(const char *a, const char *b)
{
    struct os_stat x, y;

    return os_stat(a, &x) == 0 && os_stat(b, &y) == 0 && x.device == y.device && x.inode == y.inode;
}

int put_file_open(const struct put_file *file, struct tus_content *content, struct err *e)
{
    char path[TUS_PATH_MAX];
    const struct tus_source source = {.path = path,
                                      .name = file->shown,
                                      .refuses_links = !file->may_be_link,
                                      .stamp = file->stamp,
                                      .checksum = file->checksum};

    if (!put_path_in(file->folder->path, file->name, path) ||
        strlen(file->name) > TUS_FILENAME_MAX) {
        *content = (struct tus_content){.fd = -1, .name = file->shown};
        return err_set(e, ERR_USAGE, "%.200s: a name or path is too long", file->shown);
    }
    return tus_content_open_source(content, &source, e);
}

void put_file_remember(struct put_files *files, struct put_file *file,
                       const struct tus_content *content)
{
    if (file->checksum == nullptr || strcmp(file->checksum, content->checksum) != 0) {
        file->checksum = put_files_keep(files, slice_cstr(content->checksum));
    }
    if (file->stamp == nullptr || strcmp(file->stamp, content->stamp) != 0) {
        file->stamp = put_files_keep(files, slice_cstr(content->stamp));
    }
    file->size_bytes = content->size;
}

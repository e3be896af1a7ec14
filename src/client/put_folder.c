/* A lock is one byte of the empty file folders.lock, at an offset taken from the folder's key. */
#include "client/put_folder.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "client/tus_job.h"
#include "os/byte_lock.h"
#include "os/os.h"

bool put_folder_length(const char *path, const char *filename, size_t *length)
{
    size_t whole = strlen(path), name = strlen(filename);

    if (name == 0 || name > whole || strcmp(path + whole - name, filename) != 0) {
        return false;
    }
    *length = whole - name;
    return *length == 0 || path[*length - 1] == '/';
}

static void set_key(const struct tus_session *target, struct put_folder *folder)
{
    struct tus_session whole = *target;

    memcpy(whole.file, folder->path, sizeof whole.file);
    whole.filename[0] = '\0';
    put_key(&whole, folder->key);
}

bool put_folder_named(const struct tus_session *target, struct slice path, struct put_folder *out)
{
    char inside[TUS_PATH_MAX];
    struct os_stat st;
    int n = snprintf(inside, sizeof inside, "%.*s%s.", (int)path.len, path.ptr,
                     path.len > 0 ? "/" : "");

    if (n >= TUS_PATH_MAX || os_stat(inside, &st) != 0 || !tus_job_absolute(inside, out->path)) {
        return false;
    }
    size_t length = strlen(out->path);
    if (length > 1 && length + 1 < sizeof out->path) {
        memcpy(out->path + length, "/", sizeof "/");
    }
    set_key(target, out);
    return true;
}

bool put_folder_of(const struct tus_session *file, struct put_folder *out)
{
    size_t length;

    if (!put_folder_length(file->file, file->filename, &length)) {
        return false;
    }
    (void)snprintf(out->path, sizeof out->path, "%.*s", (int)length, file->file);
    set_key(file, out);
    return true;
}

bool put_folders_try_lock(const char *dir, struct slice keys, bool create, int *fd)
{
    char path[TUS_PATH_MAX];

    (void)snprintf(path, sizeof path, "%s/folders.lock", dir);
    *fd = os_open(path, O_WRONLY | (create ? O_CREAT : 0), 0600);
    for (size_t at = 0; *fd >= 0 && at < keys.len; at += PUT_KEY_SIZE) {
        char digits[16] = {}; /* 60 bits */

        memcpy(digits, keys.ptr + at, sizeof digits - 1);
        if (os_byte_lock_try(*fd, strtoll(digits, nullptr, 16)) == -EAGAIN) {
            (void)os_close(*fd);
            *fd = -1;
            return false;
        }
    }
    return true;
}

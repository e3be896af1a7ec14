/* Built from the calls of os.h, so that tests can inject faults. path_absolute, os_copy_to_memory
 * and the two _unhooked functions call the system directly. */
#include "os/file.h"

#include <errno.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "os/os.h"

static int join(char out[OS_PATH_BYTES], const char *dir, const char *name, const char *suffix,
                struct err *e)
{
    int n = snprintf(out, OS_PATH_BYTES, "%s/%s%s", dir, name, suffix);

    if (n < 0 || n >= OS_PATH_BYTES) {
        return err_set(e, ERR_IO, "the path of %.80s in %.80s is too long", name, dir);
    }
    return 0;
}

int path_join(char out[OS_PATH_BYTES], const char *dir, const char *name, struct err *e)
{
    return join(out, dir, name, "", e);
}

int path_absolute(char out[OS_PATH_BYTES], const char *path, struct err *e)
{
    char directory[OS_PATH_BYTES];

    if (path[0] == '/') {
        return path_join(out, "", path + 1, e);
    }
    if (getcwd(directory, sizeof directory) == nullptr) {
        return err_os(e, -errno, "find the working directory for", path);
    }
    return path_join(out, directory, path, e);
}

int64_t os_read_file(const char *path, void *out, size_t size)
{
    int fd = os_open(path, O_RDONLY | O_NONBLOCK, 0); /* a FIFO must not block */

    if (fd < 0) {
        return fd;
    }
    int64_t n = os_pread_full(fd, out, size, 0);
    (void)os_close(fd);
    return n;
}

int64_t os_read_in(const char *dir, const char *name, void *out, size_t size)
{
    char path[OS_PATH_BYTES];

    return path_join(path, dir, name, NULL) != 0 ? -ENAMETOOLONG : os_read_file(path, out, size);
}

int os_load_file(const char *path, size_t bytes_max, struct buf *out, struct err *e)
{
    struct os_stat st = {0};
    int fd = os_open(path, O_RDONLY | O_NONBLOCK, 0);

    if (fd < 0) {
        return err_os(e, fd, "open", path);
    }
    int r = os_fstat(fd, &st);
    if (r < 0) {
        r = err_os(e, r, "read", path);
    } else if (st.size > bytes_max) {
        r = err_set(e, ERR_BODY_TOO_LARGE, "%.200s is larger than %zu bytes", path, bytes_max);
    } else if (!buf_reserve(out, (size_t)st.size)) {
        r = err_set(e, ERR_NO_MEMORY, "%.200s: out of memory", path);
    } else if (st.size != 0) {
        int64_t n = os_pread_full(fd, out->ptr + out->len, (size_t)st.size, 0);

        r = n < 0 ? err_os(e, (int)n, "read", path) : 0;
        out->len += n < 0 ? 0 : (size_t)n;
    }
    (void)os_close(fd);
    return r;
}

static int write_new(const char *path, struct slice bytes, unsigned mode)
{
    int fd = os_open(path, O_WRONLY | O_CREAT | O_EXCL, mode);

    if (fd == -EEXIST) {
        int removed = os_unlink(path);
        fd = removed < 0 ? removed : os_open(path, O_WRONLY | O_CREAT | O_EXCL, mode);
    }
    if (fd < 0) {
        return fd;
    }
    int r = os_pwrite_all(fd, bytes.ptr, bytes.len, 0, NULL);
    r = r != 0 ? r : os_fdatasync(fd);
    int closed = os_close(fd);
    return r != 0 ? r : closed;
}

int os_replace_file(const char *temp, const char *path, const char *dir, struct slice bytes,
                    unsigned mode, struct err *e)
{
    const char *step = "write";
    int r = write_new(temp, bytes, mode);

    if (r == 0) {
        step = "rename";
        r = os_rename(temp, path);
    }
    if (r < 0) {
        (void)os_unlink(temp);
        return err_os(e, r, step, temp);
    }
    r = os_sync_dir(dir);
    return r < 0 ? err_os(e, r, "sync directory", dir) : 0;
}

int os_replace_in(const char *dir, const char *name, struct slice bytes, struct err *e)
{
    char path[OS_PATH_BYTES], temp[OS_PATH_BYTES];
    int r = path_join(path, dir, name, e);

    r = r != 0 ? r : join(temp, dir, name, ".tmp", e);
    return r != 0 ? r : os_replace_file(temp, path, dir, bytes, 0600, e);
}

bool path_is_missing(const char *path)
{
    struct os_stat st;

    return os_stat(path, &st) == -ENOENT;
}

bool os_is_missing(const char *dir, const char *name)
{
    char path[OS_PATH_BYTES];

    return path_join(path, dir, name, NULL) == 0 && path_is_missing(path);
}

int os_remove_in(const char *dir, const char *name, struct err *e)
{
    char path[OS_PATH_BYTES];
    int r = path_join(path, dir, name, e);

    if (r != 0) {
        return r;
    }
    r = os_unlink(path);
    if (r == 0 || r == -ENOENT) {
        r = os_sync_dir(dir);
    }
    return r < 0 ? err_os(e, r, "remove", path) : 0;
}

int os_copy_to_memory(const char *path, uint64_t bytes_max)
{
    struct os_stat st;
    int from = os_open(path, O_RDONLY | O_NONBLOCK, 0);
    int r = from < 0 ? from : os_fstat(from, &st);

    if (r == 0 && (!S_ISREG(st.mode) || st.size > bytes_max)) {
        r = S_ISDIR(st.mode) ? -EISDIR : S_ISREG(st.mode) ? -EFBIG : -EINVAL;
    }
    int to = r != 0 ? -1 : memfd_create("tallyman", MFD_CLOEXEC);
    r = r == 0 && to < 0 ? -errno : r;
    for (uint64_t done = 0; r == 0 && done < st.size;) {
        ssize_t n = sendfile(to, from, NULL, st.size - done);

        r = n > 0 ? 0 : n == 0 ? -EIO : -errno;
        done += n > 0 ? (uint64_t)n : 0;
    }
    if (from >= 0) {
        (void)os_close(from);
    }
    if (r != 0 && to >= 0) {
        (void)os_close(to);
    }
    return r != 0 ? r : to;
}

int os_rename_unhooked(const char *from, const char *to)
{
    return renameat(AT_FDCWD, from, AT_FDCWD, to);
}

int os_fdatasync_unhooked(int fd)
{
    return (int)syscall(SYS_fdatasync, fd);
}

int os_lock_dir(const char *dir, const char *name)
{
    char path[OS_PATH_BYTES];
    int fd = path_join(path, dir, name, NULL) != 0 ? -ENAMETOOLONG
                                                   : os_open(path, O_RDONLY | O_DIRECTORY, 0);
    int r = fd < 0 ? 0 : os_flock(fd, LOCK_EX | LOCK_NB);

    if (r != 0) {
        (void)os_close(fd);
    }
    return r != 0 ? r : fd;
}

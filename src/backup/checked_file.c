/* A file that cannot be read is not damaged: the next attempt may succeed. */
#include "backup/checked_file.h"

#include <errno.h>

#include "base/hash.h"
#include "os/file.h"
#include "os/os.h"

#define FILE_BYTES_MAX (64u << 20)

int checked_file_save(const char *dir, const char *name, struct slice content, struct err *e)
{
    uint8_t digest[SHA256_LEN];
    struct buf file = {.limit = FILE_BYTES_MAX};

    sha256_once(content, digest);
    buf_put_slice(&file, content);
    buf_put(&file, digest, sizeof digest);
    int r = file.failed ? err_set(e, ERR_NO_MEMORY, "out of memory for %s", name)
                        : os_replace_in(dir, name, buf_slice(&file), e);
    buf_free(&file);
    return r;
}

int checked_file_load(const char *dir, const char *name, struct buf *content, struct err *e)
{
    char path[OS_PATH_BYTES];
    uint8_t digest[SHA256_LEN];
    struct os_stat st;
    int r = path_join(path, dir, name, e);

    if (r != 0) {
        return r;
    }
    int64_t n = os_stat(path, &st);
    if (n == 0 && st.size >= SHA256_LEN && st.size <= FILE_BYTES_MAX) {
        if (!buf_reserve(content, st.size)) {
            return err_set(e, ERR_NO_MEMORY, "out of memory for %s", name);
        }
        n = os_read_file(path, content->ptr, st.size);
    }
    if (n < 0 && n != -ENOENT) {
        return err_os(e, (int)n, "read", path);
    }
    if (n >= SHA256_LEN) {
        size_t length = (size_t)n - SHA256_LEN;

        sha256_once(slice_of(content->ptr, length), digest);
        if (memcmp(digest, content->ptr + length, SHA256_LEN) == 0) {
            content->len = length;
            return 0;
        }
    }
    return err_set(e, ERR_NOT_FOUND, "%s is missing or damaged", name);
}

/* Folders are read completely before the first upload, so that the list can be saved. */
#include "client/put_input.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

#include "os/os.h"
#include "term/interrupt.h"
#include "term/output.h"

#define SPOOL_PREFIX "tallyman-stdin-"

void put_input_append(struct buf *files, const char *path, const char *filename)
{
    buf_put(files, path, strlen(path) + 1);
    buf_put(files, filename, strlen(filename) + 1);
}

static bool take_field(struct slice *fields, const char **out)
{
    if (fields->len == 0 || memchr(fields->ptr, '\0', fields->len) == NULL) {
        return false;
    }
    *out = fields->ptr;
    *fields = slice_from(*fields, strlen(*out) + 1);
    return true;
}

bool put_input_next(struct slice *files, const char **path, const char **filename)
{
    return take_field(files, path) && take_field(files, filename);
}

static bool is_same_file(const char *a, const char *b)
{
    struct os_stat x, y;

    return os_stat(a, &x) == 0 && os_stat(b, &y) == 0 && x.device == y.device && x.inode == y.inode;
}

struct walk {
    struct buf *files, *unreadable;
    const char *session_dir;
    char path[TUS_PATH_MAX];
    size_t root_len;
};

static int collect_name(void *ctx, const char *name)
{
    struct buf *names = ctx;

    buf_put(names, name, strlen(name) + 1);
    return names->failed ? -ENOMEM : 0;
}

static int compare_names(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

/* `failure` is 0 or a negative errno. An entry that has just been removed is not missed. */
static void note_unreadable(struct walk *w, int failure)
{
    struct err e = {};

    if (failure != 0 && failure != -ENOENT) {
        (void)err_os(&e, failure, "list", w->path);
        put_input_append(w->unreadable, w->path, e.text);
    }
}

static int walk_folder(struct walk *w);

static int walk_entry(struct walk *w)
{
    struct os_stat st;
    int folder = os_open(w->path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW, 0);

    if (folder >= 0) {
        (void)os_close(folder);
        return is_same_file(w->path, w->session_dir) ? 0 : walk_folder(w);
    }
    if (folder != -ENOTDIR && folder != -ELOOP) {
        return folder;
    }
    if (os_stat(w->path, &st) == 0 && !S_ISREG(st.mode)) {
        output_error("put", "%s: skipped: %s", w->path,
                     S_ISDIR(st.mode) ? "it is a link to a folder" : "it is not a regular file");
    } else {
        put_input_append(w->files, w->path, w->path + w->root_len + 1);
    }
    return 0;
}

/* Returns 0 or a negative errno. The path's size bounds the recursion. */
static int walk_folder(struct walk *w)
{
    struct buf names = {.limit = PUT_LIST_BYTES_MAX}, index = {0};
    size_t len = strlen(w->path), room = sizeof w->path - len, count = 0;
    int r = os_list(w->path, collect_name, &names);
    struct slice rest = buf_slice(&names);

    for (const char *name; take_field(&rest, &name); count++) {
        buf_put(&index, &name, sizeof name);
    }
    const char **sorted = (void *)index.ptr;
    r = index.failed ? -ENOMEM : r;
    if (r == 0 && count > 0) {
        qsort(sorted, count, sizeof *sorted, compare_names);
    }
    for (size_t i = 0; r == 0 && i < count && !w->files->failed; i++) {
        bool fits = (size_t)snprintf(w->path + len, room, "/%s", sorted[i]) < room;

        note_unreadable(w, fits ? walk_entry(w) : -ENAMETOOLONG);
    }
    w->path[len] = '\0';
    buf_free(&index);
    buf_free(&names);
    return r;
}

int put_input_add(struct buf *files, struct buf *unreadable, const char *operand,
                  const char *session_dir, struct err *e)
{
    struct walk w = {.files = files,
                     .unreadable = unreadable,
                     .session_dir = session_dir,
                     .root_len = strlen(operand)};
    const char *slash = strrchr(operand, '/');
    struct os_stat st;

    if (strcmp(operand, "-") == 0) {
        put_input_append(files, operand, "stdin");
    } else if (os_stat(operand, &st) != 0 || !S_ISDIR(st.mode)) {
        put_input_append(files, operand, slash != NULL ? slash + 1 : operand);
    } else {
        while (w.root_len > 1 && operand[w.root_len - 1] == '/') {
            w.root_len--;
        }
        (void)snprintf(w.path, sizeof w.path, "%.*s", (int)w.root_len, operand);
        note_unreadable(&w, walk_folder(&w));
    }
    if (files->failed || unreadable->failed) {
        return err_set(e, ERR_NO_MEMORY, "there are too many files for one command");
    }
    return 0;
}

void put_input_warn_of_same_names(struct slice files, size_t count)
{
    struct {
        const char *name, *path; /* compare_names reads the first field */
    } *all = calloc(count, sizeof *all);

    if (all == NULL) {
        return;
    }
    for (size_t i = 0; i < count; i++) {
        (void)put_input_next(&files, &all[i].path, &all[i].name);
    }
    qsort(all, count, sizeof *all, compare_names);
    for (size_t i = 1; i < count; i++) {
        if (strcmp(all[i - 1].name, all[i].name) == 0 &&
            !is_same_file(all[i - 1].path, all[i].path)) {
            output_error("put",
                         "warning: different files get the same name, such as %s and %s; to keep "
                         "the folders' names, run `tallyman put PARENT`, not `put PARENT/*`",
                         all[i - 1].path, all[i].path);
            break;
        }
    }
    free(all);
}

static int copy_stdin(int fd, const char *path, struct client *c, struct sha256 *hash,
                      struct err *e)
{
    char chunk[65536];

    for (uint64_t size = 0;;) {
        int64_t n = os_poll_in(0, 100) != 0 ? os_read(0, chunk, sizeof chunk) : -EAGAIN;

        if (interrupt_came()) { /* checked first, because Ctrl-C also ends the writer */
            return err_set(e, ERR_REFUSED, "standard input: stopped; nothing was sent");
        }
        if (n == -EAGAIN) {
            continue;
        }
        if (n < 0) {
            return err_os(e, (int)n, "read", "standard input");
        }
        if (tus_check_size(c, "standard input", size + (uint64_t)n, e) != 0) {
            return e->code;
        }
        if (n == 0 && size == 0) { /* as when the pipe's writer has failed */
            return err_set(e, ERR_REFUSED,
                           "standard input is empty, so nothing was sent; check the command that "
                           "writes it, or name a file to upload an empty one");
        }
        int r = n == 0 ? os_fsync(fd) : os_pwrite_all(fd, chunk, (size_t)n, size, NULL);
        if (r != 0 || n == 0) {
            return r == 0 ? 0 : err_os(e, r, "write", path);
        }
        sha256_add(hash, chunk, (size_t)n);
        size += (uint64_t)n;
    }
}

int put_input_spool(const char *dir, struct client *c, const struct tus_session *target,
                    char path[TUS_PATH_MAX], struct err *e)
{
    char temp[TUS_PATH_MAX], name[TUS_SESSION_NAME_LEN + 1], hex[SHA256_HEX_LEN + 1];
    uint8_t digest[SHA256_LEN];
    unsigned long long salt = 0;
    struct sha256 hash;

    (void)os_random(&salt, sizeof salt); /* O_EXCL catches a collision */
    (void)snprintf(temp, sizeof temp, "%s/" SPOOL_PREFIX "%016llx.incomplete", dir, salt);
    int fd = os_open(temp, O_WRONLY | O_CREAT | O_EXCL, 0600);
    if (fd < 0) {
        return err_os(e, fd, "create", temp);
    }
    (void)os_flock(fd, LOCK_EX | LOCK_NB); /* only keeps resume from reporting it */
    tus_session_name(target, name);
    sha256_start(&hash);
    sha256_add(&hash, name, sizeof name);
    int r = copy_stdin(fd, temp, c, &hash, e);
    sha256_end(&hash, digest);
    hex_encode(hex, digest, SHA256_LEN);
    (void)snprintf(path, TUS_PATH_MAX, "%s/" SPOOL_PREFIX "%.32s", dir, hex);
    if (r == 0 && (r = os_rename(temp, path)) != 0) { /* saving the list syncs the directory */
        r = err_os(e, r, "rename", temp);
    }
    if (r != 0) {
        (void)os_unlink(temp);
    }
    (void)os_close(fd); /* it is synced, or has failed */
    return r;
}

bool put_input_is_spool(const char *path)
{
    const char *name = strrchr(path, '/');

    return name != NULL && slice_starts(slice_cstr(name + 1), SLICE(SPOOL_PREFIX));
}

size_t put_input_report_spools(const char *dir)
{
    struct buf names = {.limit = PUT_LIST_BYTES_MAX};
    char path[TUS_PATH_MAX];
    size_t count = 0;

    (void)os_list(dir, collect_name, &names); /* resume has reported an unreadable directory */
    struct slice rest = buf_slice(&names);
    for (const char *name; take_field(&rest, &name);) {
        (void)snprintf(path, sizeof path, "%s/%s", dir, name);
        int fd = put_input_is_spool(path) ? os_open(path, O_RDONLY | O_NONBLOCK, 0) : -1;
        if (fd < 0) {
            continue;
        }
        if (os_flock(fd, LOCK_SH | LOCK_NB) == 0) {
            output_error("resume",
                         "%s: standard input that was not uploaded; put this file or remove it",
                         path);
            count++;
        }
        (void)os_close(fd);
    }
    buf_free(&names);
    return count;
}

void put_input_remove_spool(const char *dir, const char *path)
{
    const char *name = strrchr(path, '/');
    char spool[TUS_PATH_MAX];

    if (put_input_is_spool(path) &&
        snprintf(spool, sizeof spool, "%s%s", dir, name) < TUS_PATH_MAX &&
        is_same_file(spool, path)) {
        (void)os_unlink(spool);
    }
}

/* Folders are read at any depth, without the names that start with a dot. */
#include "client/import/paths.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

#include "base/text.h"
#include "client/import/pipe.h"
#include "os/file.h"
#include "os/os.h"
#include "term/output.h"

static void open_and_read(struct import_files *run, const char *path)
{
    int fd = os_open(path, O_RDONLY, 0);
    struct err e = {0};

    if (fd < 0) {
        (void)(strstr(path, "://") != NULL
                   ? err_set(&e, ERR_UNSUPPORTED,
                             "an export cannot be read from a URL; download it, "
                             "for example with aws s3 sync, and import the folder")
                   : err_os(&e, fd, "open", path));
        import_files_report(run, &e);
        return;
    }
    import_files_read(run, fd, path, false);
    (void)os_close(fd);
}

struct folder {
    const struct folder *parent;
    struct os_stat st;
    struct buf names; /* each with its NUL */
};

static int add_name(void *ctx, const char *name)
{
    struct buf *names = ctx;

    if (name[0] != '.') {
        buf_put(names, name, strlen(name) + 1);
    }
    return names->failed ? -ENOMEM : 0;
}

static int compare_names(const void *a, const void *b)
{
    return slice_cmp(*(const struct slice *)a, *(const struct slice *)b);
}

/* A symbolic link may lead back to a folder that is being read. */
static bool is_being_read(const struct folder *folder, const struct os_stat *st)
{
    while (folder != NULL && (folder->st.device != st->device || folder->st.inode != st->inode)) {
        folder = folder->parent;
    }
    return folder != NULL;
}

/* Names are sorted, because exports name their files by date. The length of a path bounds the
 * recursion. */
static void read_folder(struct import_files *run, const char *path, struct folder *folder)
{
    struct err e = {0};
    int r = os_list(path, add_name, &folder->names);
    struct buf index = {0};

    for (struct slice rest = buf_slice(&folder->names); rest.len > 0;) {
        struct slice name = text_take_until(&rest, '\0');

        buf_put(&index, &name, sizeof name);
    }
    struct slice *names = (void *)index.ptr;
    size_t count = index.len / sizeof *names;
    if (count > 0) {
        qsort(names, count, sizeof *names, compare_names);
    }
    if (r != 0 || index.failed) {
        (void)err_os(&e, r != 0 ? r : -ENOMEM, "list", path);
        import_files_report(run, &e);
    }
    for (size_t i = 0; i < count && !run->stopped; i++) {
        struct folder child = {.parent = folder};
        char child_path[OS_PATH_BYTES];

        if (path_join(child_path, path, names[i].ptr, &e) != 0) {
            import_files_report(run, &e);
        } else if (os_stat(child_path, &child.st) != 0 || S_ISREG(child.st.mode)) {
            open_and_read(run, child_path);
        } else if (!S_ISDIR(child.st.mode)) {
            (void)err_set(&e, ERR_UNSUPPORTED, "%.200s is not a regular file", child_path);
            import_files_report(run, &e);
        } else if (!is_being_read(folder, &child.st)) {
            read_folder(run, child_path, &child);
        }
    }
    buf_free(&index);
    buf_free(&folder->names);
}

static void read_copy(struct import_files *run, const struct import_path *input)
{
    int fd = import_reopen(input->copy);
    struct err e = {};

    if (fd < 0) {
        (void)err_os(&e, fd, "open the copy of", input->name);
        import_files_report(run, &e);
        return;
    }
    import_files_read(run, fd, input->name, true);
    (void)os_close(fd);
}

static void read_path(struct import_files *run, const struct import_path *input)
{
    const char *path = input->name;
    struct folder top = {0};
    uint64_t before = run->files + run->unreadable;

    if (input->copy >= 0) {
        read_copy(run, input);
    } else if (os_stat(path, &top.st) != 0 || !S_ISDIR(top.st.mode)) {
        open_and_read(run, path);
    } else {
        char trimmed[OS_PATH_BYTES];
        size_t len = strlen(path);

        (void)snprintf(trimmed, sizeof trimmed, "%.*s",
                       (int)len - (len > 1 && path[len - 1] == '/'), path);
        read_folder(run, trimmed, &top);
        if (run->files + run->unreadable == before && !run->is_check) {
            output_error(IMPORT_VERB, "the folder %s has no files", path);
            run->unreadable++;
        }
    }
}

int import_path_open(struct import_path *out, const char *operand, struct err *e)
{
    bool is_standard_input = strcmp(operand, "-") == 0;
    struct os_stat st;

    *out = (struct import_path){is_standard_input ? "standard input" : operand, -1};
    if (is_standard_input) {
        return import_pipe_copy(0, out->name, &out->copy, e);
    }
    if (os_stat(operand, &st) != 0 || S_ISREG(st.mode) || S_ISDIR(st.mode)) {
        return 0;
    }
    int fd = os_open(operand, O_RDONLY, 0);
    if (fd < 0) {
        return err_os(e, fd, "open", operand);
    }
    int r = import_pipe_copy(fd, operand, &out->copy, e);
    (void)os_close(fd);
    return r;
}

void import_path_close(struct import_path *path)
{
    if (path->copy >= 0) {
        (void)os_close(path->copy);
    }
}

void import_paths_read(struct import_files *run, const struct import_path *paths, size_t count)
{
    run->logged_ns = os_clock_mono_ns();
    for (size_t i = 0; i < count && !run->stopped; i++) {
        read_path(run, &paths[i]);
    }
}

void import_paths_check(struct import_files *run, const struct import_path *paths, size_t count,
                        bool inspects)
{
    struct import_files check = *run;

    check.is_check = true;
    check.inspects = inspects;
    import_paths_read(&check, paths, count);
    if (import_clocks_conflict(&check.clocks)) {
        import_clocks_report(&check.clocks);
        check.stopped = check.is_misused = true;
    }
    run->stopped = check.stopped;
    run->is_misused = check.is_misused;
}

/* Folders are read at any depth, without the names that start with a dot. */
#include "client/import/paths.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

#include "base/text.h"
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
    import_files_read(run, fd, path);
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

void import_paths_read(struct import_files *run, const char *path)
{
    struct folder top = {0};
    uint64_t before = run->files + run->unreadable;

    run->logged_ns = run->logged_ns != 0 ? run->logged_ns : os_clock_mono_ns();
    if (strcmp(path, "-") == 0) {
        import_files_read(run, 0, "standard input");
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

bool import_paths_is_pipe(const char *path)
{
    struct os_stat st;

    return strcmp(path, "-") == 0 ||
           (os_stat(path, &st) == 0 && !S_ISREG(st.mode) && !S_ISDIR(st.mode));
}

void import_paths_check(struct import_files *run, const char *const *paths, size_t count,
                        bool inspects)
{
    struct import_files check = *run;

    check.is_check = true;
    check.inspects = inspects;
    for (size_t i = 0; i < count && !check.stopped; i++) {
        if (!import_paths_is_pipe(paths[i])) {
            import_paths_read(&check, paths[i]);
        } else if (run->options->id != NULL && count > 1) {
            /* Alone it is safe, because no row without an ID is sent. */
            output_error(IMPORT_VERB,
                         "with --id, a pipe must be the only input; import it separately");
            check.stopped = check.is_misused = true;
        } else if (count > 1) { /* its times may be what the zone is for */
            import_clocks_add(&check.clocks,
                              strcmp(paths[i], "-") == 0 ? "standard input" : paths[i],
                              IMPORT_CLOCK_UNKNOWN, false);
        }
    }
    if (import_clocks_conflict(&check.clocks)) {
        import_clocks_report(&check.clocks);
        check.stopped = check.is_misused = true;
    }
    run->clocks = check.clocks;
    run->stopped = check.stopped;
    run->is_misused = check.is_misused;
}

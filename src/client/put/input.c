/* Folders are read completely before the first upload, so that the list can be saved. */
#include "client/put/input.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

#include "os/links.h"
#include "os/os.h"
#include "term/output.h"

constexpr size_t NAMES_BYTES_MAX = 256 << 20; /* of one folder */

struct walk {
    struct put_input *in;
    struct put_folder *folder;
    char path[TUS_PATH_MAX];
    size_t root_len;
    char root[TUS_PATH_MAX]; /* the folder as the command spells it, without a final slash */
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
    struct put_files *all = &w->in->unreadable;
    struct err e = {};

    if (failure != 0 && failure != -ENOENT) {
        struct put_file *folder = put_files_add(all, w->folder, w->path, "");

        (void)err_os(&e, failure, "list", w->path);
        if (folder != nullptr) {
            folder->text = put_files_keep(all, slice_cstr(e.text));
        }
    }
}

static const char *last_name(const char *operand)
{
    const char *slash = strrchr(operand, '/');

    return slash != nullptr ? slash + 1 : operand;
}

/* The user of rsync begins a pattern with the folder's name, and that of tar with its path. */
static bool is_entry_excluded(const struct walk *w, const char *name, bool is_folder)
{
    const struct put_exclude *exclude = w->in->exclude;

    return put_exclude_matches(exclude, name, is_folder) ||
           put_exclude_matches_below(exclude, last_name(w->root), name, is_folder) ||
           put_exclude_matches_below(exclude, w->root, name, is_folder) ||
           put_exclude_matches_below(exclude, w->folder->path, name, is_folder);
}

static int walk_folder(struct walk *w);

static int walk_entry(struct walk *w)
{
    struct put_input *in = w->in;
    const char *name = w->path + w->root_len + 1;
    const int type = os_file_type(w->path);
    struct os_stat st = {.mode = (unsigned)type};

    if (is_entry_excluded(w, name, type == S_IFDIR)) {
        in->excluded++;
        return 0;
    }
    if (type < 0) {
        return type;
    }
    if (type == S_IFDIR) {
        return put_is_same_file(w->path, in->session_dir) ? 0 : walk_folder(w);
    }
    if (type == S_IFLNK && !in->follows_links) {
        (void)put_files_add(&in->links, w->folder, w->path, name);
        return 0;
    }
    /* A link without a target fails as a file, because it may lead to an unmounted disk. */
    if ((type != S_IFLNK || os_stat(w->path, &st) == 0) && !S_ISREG(st.mode)) {
        output_error("put", "%s: skipped: %s", w->path,
                     S_ISDIR(st.mode) ? "it is a link to a folder" : "it is not a regular file");
        return 0;
    }
    struct put_file *file = put_files_add(in->files, w->folder, w->path, name);
    if (file != nullptr) {
        file->may_be_link = type == S_IFLNK;
    }
    return 0;
}

/* Returns 0 or a negative errno. The path's size bounds the recursion. */
static int walk_folder(struct walk *w)
{
    struct buf names = {.limit = NAMES_BYTES_MAX}, index = {0};
    size_t len = strlen(w->path), room = sizeof w->path - len, count = 0;
    int r = os_list(w->path, collect_name, &names);

    for (size_t at = 0; at < names.len; at += strlen(names.ptr + at) + 1, count++) {
        const char *name = names.ptr + at;

        buf_put(&index, &name, sizeof name);
    }
    const char **sorted = (void *)index.ptr;
    r = index.failed ? -ENOMEM : r;
    if (r == 0 && count > 0) {
        qsort(sorted, count, sizeof *sorted, compare_names);
    }
    for (size_t i = 0; r == 0 && i < count && !w->in->files->failed; i++) {
        bool fits = (size_t)snprintf(w->path + len, room, "/%s", sorted[i]) < room;

        note_unreadable(w, fits ? walk_entry(w) : -ENAMETOOLONG);
    }
    w->path[len] = '\0';
    buf_free(&index);
    buf_free(&names);
    return r;
}

static bool is_folder(const char *operand)
{
    struct os_stat st;

    return strcmp(operand, "-") != 0 && os_stat(operand, &st) == 0 && S_ISDIR(st.mode);
}

/* As in rsync, `put * --exclude NAME` leaves NAME out, but `NAME/` and `.` mean their contents. */
static bool is_excluded(const struct put_input *in, const char *operand)
{
    const char *name = last_name(operand);
    char inner[TUS_PATH_MAX];

    if (name[0] == '\0' || strcmp(name, ".") == 0 || strcmp(name, "..") == 0) {
        return false;
    }
    if (!is_folder(operand)) {
        return put_exclude_matches(in->exclude, name, false) ||
               put_exclude_matches(in->exclude, operand + (operand[0] == '/'), false);
    }
    /* A pattern that begins with a slash is about the folder's contents. */
    (void)snprintf(inner, sizeof inner, "/%s", name);
    return put_exclude_matches(in->exclude, inner, true);
}

static struct put_folder *folder_of(struct put_input *in, const char *operand)
{
    char inside[TUS_PATH_MAX], path[TUS_PATH_MAX + 1] = "";

    (void)snprintf(inside, sizeof inside, "%s/.", operand);
    (void)put_absolute(inside, path); /* if it is cut, its files fail as too long */
    size_t length = strlen(path);
    if (length > 1) {
        path[length++] = '/';
    }
    return put_files_folder(in->files, in->target, slice_of(path, length));
}

void put_input_add_folder(struct put_input *in, const char *operand)
{
    struct put_folder *folder =
        is_folder(operand) && !is_excluded(in, operand) ? folder_of(in, operand) : nullptr;

    if (folder != nullptr) {
        folder->is_whole = true;
    }
}

void put_input_add(struct put_input *in, const char *operand, const char *filename)
{
    char path[TUS_PATH_MAX + 1] = "";

    if (is_excluded(in, operand)) {
        output_error("put", "%s: skipped: it matches --exclude", operand);
    } else if (is_folder(operand)) {
        struct walk w = {.in = in, .folder = folder_of(in, operand), .root_len = strlen(operand)};

        while (w.root_len > 1 && operand[w.root_len - 1] == '/') {
            w.root_len--;
        }
        (void)snprintf(w.path, sizeof w.path, "%.*s", (int)w.root_len, operand);
        memcpy(w.root, w.path, sizeof w.root);
        if (w.folder != nullptr) {
            note_unreadable(&w, walk_folder(&w));
        }
    } else {
        if (!put_absolute(operand, path)) {
            memset(path, 'x', TUS_PATH_MAX); /* so that it fails as too long, and not as another */
        }
        struct put_file *file =
            put_files_add_path(in->files, in->target, path, operand,
                               filename != nullptr ? filename : last_name(operand));
        if (file != nullptr) {
            file->may_be_link = true;
            file->is_forced = !file->folder->is_whole;
        }
    }
    in->files->failed = in->files->failed || in->links.failed || in->unreadable.failed;
}

void put_input_free(struct put_input *in)
{
    put_files_free(&in->links);
    put_files_free(&in->unreadable);
}

void put_input_warn_of_same_names(const struct put_files *files)
{
    struct {
        const char *name, *path; /* compare_names reads the first field */
    } *all = calloc(files->count, sizeof *all);

    if (all == NULL) {
        return;
    }
    for (size_t i = 0; i < files->count; i++) {
        all[i].name = files->item[i].name;
        all[i].path = files->item[i].shown;
    }
    qsort(all, files->count, sizeof *all, compare_names);
    for (size_t i = 1; i < files->count; i++) {
        if (strcmp(all[i - 1].name, all[i].name) == 0 &&
            !put_is_same_file(all[i - 1].path, all[i].path)) {
            output_error("put",
                         "warning: different files get the same name, such as %s and %s; to keep "
                         "the folders' names, run `tallyman put PARENT`, not `put PARENT/*`",
                         all[i - 1].path, all[i].path);
            break;
        }
    }
    free(all);
}

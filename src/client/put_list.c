/* A list is synced before its first upload. Later renames and removals are not: if a power failure
 * undoes one, the session reappears and yields the same receipt. */
#include "client/put_list.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

#include "client/put_records.h"
#include "client/tus_job.h"
#include "os/os.h"
#include "term/output.h"

#define FORMAT_TAG   "tallyman put list 1"
#define VERIFIED_TAG "tallyman put list 2" /* the same format, from put --verified */
#define METADATA_TAG "tallyman put metadata"
#define KEY_LEN      (PUT_KEY_SIZE - 1)

struct list {
    struct tus_kept kept;
    struct buf text;
    struct slice rest;
    struct tus_session file; /* the current entry */
    bool too_long;           /* its name was cut, so it must not be sent */
};

void put_key(const struct tus_session *s, char key[PUT_KEY_SIZE])
{
    struct tus_session any_content = *s;
    char name[TUS_SESSION_NAME_LEN + 1];

    any_content.checksum[0] = '\0';
    tus_session_name(&any_content, name);
    (void)snprintf(key, PUT_KEY_SIZE, "%.*s", KEY_LEN, name);
}

static const char *done_path(const char *dir, const struct tus_session *s, char out[TUS_PATH_MAX])
{
    char key[PUT_KEY_SIZE];

    put_key(s, key);
    (void)snprintf(out, TUS_PATH_MAX, "%s/%s.done", dir, key);
    return out;
}

void put_mark_done(const char *dir, const struct tus_session *s, struct tus_kept *kept)
{
    char path[TUS_PATH_MAX];

    if (kept->fd >= 0) {
        (void)os_rename(kept->path, done_path(dir, s, path));
    }
    tus_session_remove(kept); /* removes nothing after a successful rename */
}

void put_forget(const char *dir, const struct tus_session *s)
{
    char path[TUS_PATH_MAX];

    (void)os_unlink(done_path(dir, s, path));
}

void put_reopen_done(const char *dir, const struct tus_session *s, const char *session_path)
{
    char path[TUS_PATH_MAX];
    struct tus_session done;
    struct err e = {0};

    if (tus_session_peek(done_path(dir, s, path), &done, &e) == 0) {
        (void)(strcmp(done.checksum, s->checksum) == 0 ? os_rename(path, session_path)
                                                       : os_unlink(path));
    }
}

bool put_forget_if_changed(const char *dir, const struct tus_session *s)
{
    char path[TUS_PATH_MAX];
    struct tus_session done;
    struct os_stat file, record;
    struct err e = {0};

    if (tus_session_peek(done_path(dir, s, path), &done, &e) != 0 || os_stat(path, &record) != 0 ||
        os_stat(s->file, &file) != 0) {
        return false;
    }
    /* The record was written after the file was hashed. */
    bool untouched = file.size == done.size_bytes && file.mtime_ms < record.mtime_ms;
    if (untouched || !tus_content_differs(s->file, done.checksum)) {
        return false;
    }
    (void)os_unlink(path);
    return true;
}

int put_list_save(const char *dir, const struct tus_session *target, struct slice files,
                  struct tus_kept *kept, bool *existed, struct err *e)
{
    struct buf text = {.limit = PUT_LIST_BYTES_MAX};
    char path[TUS_PATH_MAX], name[KEY_LEN + sizeof ".list"];
    uint8_t digest[SHA256_LEN];
    struct sha256 hash;
    struct os_stat st;

    if (target->metadata[0] != '\0') {
        put_input_append(&text, METADATA_TAG, target->metadata);
    }
    buf_put(&text, target->verified ? VERIFIED_TAG : FORMAT_TAG, sizeof FORMAT_TAG);
    put_input_append(&text, target->server, target->project);
    for (const char *file, *filename; put_input_next(&files, &file, &filename);) {
        put_input_append(&text, tus_job_absolute(file, path) ? path : file, filename);
    }
    sha256_start(&hash);
    sha256_add(&hash, text.ptr, text.len);
    sha256_end(&hash, digest);
    hex_encode(name, digest, KEY_LEN / 2);
    memcpy(name + KEY_LEN, ".list", sizeof ".list");
    (void)snprintf(path, sizeof path, "%s/%s", dir, name);
    *existed = os_stat(path, &st) == 0;
    int r = text.failed ? err_set(e, ERR_NO_MEMORY, "the list of files is too long to save")
                        : tus_state_write(dir, name, buf_slice(&text), kept, e);
    buf_free(&text);
    return r;
}

/* Reads the fields that precede the files. */
static bool list_read_header(struct list *l)
{
    const char *tag, *metadata = "", *server, *project;

    if (strcmp(l->rest.ptr, METADATA_TAG) == 0 && !put_input_next(&l->rest, &tag, &metadata)) {
        return false;
    }
    l->file.verified = slice_starts(l->rest, slice_of(VERIFIED_TAG, sizeof VERIFIED_TAG));
    if (!l->file.verified && !slice_starts(l->rest, slice_of(FORMAT_TAG, sizeof FORMAT_TAG))) {
        return false;
    }
    l->rest = slice_from(l->rest, sizeof FORMAT_TAG);
    if (!put_input_next(&l->rest, &server, &project)) {
        return false;
    }
    (void)snprintf(l->file.server, sizeof l->file.server, "%s", server);
    (void)snprintf(l->file.project, sizeof l->file.project, "%s", project);
    return snprintf(l->file.metadata, sizeof l->file.metadata, "%s", metadata) <= TUS_METADATA_MAX;
}

/* False if the list is unreadable or damaged. Call list_close in either case. */
static bool list_open(struct list *l, const char *dir, const char *key)
{
    struct os_stat st;

    *l = (struct list){.text.limit = PUT_LIST_BYTES_MAX};
    (void)snprintf(l->kept.path, sizeof l->kept.path, "%s/%s.list", dir, key);
    l->kept.fd = os_open(l->kept.path, O_RDONLY | O_NONBLOCK, 0);
    if (l->kept.fd < 0 || os_fstat(l->kept.fd, &st) != 0 || st.size <= sizeof FORMAT_TAG ||
        !buf_reserve(&l->text, st.size) ||
        os_pread_full(l->kept.fd, l->text.ptr, st.size, 0) != (int64_t)st.size) {
        return false;
    }
    l->rest = slice_of(l->text.ptr, st.size);
    return l->text.ptr[st.size - 1] == '\0' && list_read_header(l);
}

static void list_close(struct list *l)
{
    tus_session_leave(&l->kept);
    buf_free(&l->text);
}

static bool list_next(struct list *l)
{
    const char *file, *filename;

    if (!put_input_next(&l->rest, &file, &filename)) {
        return false;
    }
    (void)snprintf(l->file.file, sizeof l->file.file, "%s", file);
    l->too_long =
        snprintf(l->file.filename, sizeof l->file.filename, "%s", filename) > TUS_FILENAME_MAX;
    return true;
}

static bool is_done(const char *dir, const struct tus_session *file)
{
    char path[TUS_PATH_MAX];
    struct os_stat st;
    struct tus_session done;
    struct err e = {0};

    if (put_input_is_spool(file->file) && os_stat(file->file, &st) == -ENOENT) {
        return true; /* uploaded by another command, or given up */
    }
    done_path(dir, file, path);
    return file->verified ? tus_session_peek(path, &done, &e) == 0 && done.verified
                          : os_stat(path, &st) == 0;
}

struct keys {
    const char *suffix;
    struct buf text; /* PUT_KEY_SIZE bytes each */
};

static int collect_key(void *ctx, const char *name)
{
    struct keys *keys = ctx;

    if (strlen(name) > KEY_LEN && strcmp(name + KEY_LEN, keys->suffix) == 0 &&
        buf_reserve(&keys->text, PUT_KEY_SIZE)) {
        buf_put(&keys->text, name, KEY_LEN);
        buf_put_char(&keys->text, '\0');
    }
    return keys->text.failed ? -ENOMEM : 0;
}

static bool visit_files(const struct list *l, struct buf *files, put_list_fn *visit, void *ctx)
{
    if (files->failed) {
        output_error("resume", "out of memory");
    }
    bool done = !files->failed && (files->len == 0 || visit(ctx, &l->file, buf_slice(files)));

    buf_free(files);
    return done;
}

static bool resume_list(struct list *l, const char *dir, put_list_fn *visit, void *ctx)
{
    const struct slice entries = l->rest;
    struct buf waiting = {.limit = PUT_LIST_BYTES_MAX}, changed = {.limit = PUT_LIST_BYTES_MAX};
    bool complete = true;

    while (list_next(l)) {
        if (l->too_long) {
            output_error("resume", "%.200s: its name is too long", l->file.file);
            complete = false;
        } else if (!is_done(dir, &l->file)) {
            put_input_append(&waiting, l->file.file, l->file.filename);
        }
    }
    complete = visit_files(l, &waiting, visit, ctx) && complete;
    /* Last, because the uploads and waits above can take hours. */
    for (l->rest = entries; list_next(l);) {
        if (put_forget_if_changed(dir, &l->file)) {
            put_input_append(&changed, l->file.file, l->file.filename);
        }
    }
    return visit_files(l, &changed, visit, ctx) && complete;
}

/* A `put` of the same folder may have another list. */
static bool lock_folders(struct list *l, const char *dir, int *lock)
{
    const struct slice entries = l->rest;
    struct put_folder folder;
    struct buf keys = {};

    while (list_next(l)) {
        if (put_folder_of(&l->file, &folder) &&
            (keys.len == 0 || strcmp(keys.ptr + keys.len - PUT_KEY_SIZE, folder.key) != 0)) {
            buf_put(&keys, folder.key, PUT_KEY_SIZE);
        }
    }
    l->rest = entries;
    bool locked = put_folders_try_lock(dir, buf_slice(&keys), false, lock);
    buf_free(&keys);
    return locked;
}

static bool was_removed(const struct list *l)
{
    struct os_stat st;

    return os_fstat(l->kept.fd, &st) == 0 && st.links == 0;
}

bool put_list_resume(const char *dir, put_list_fn *visit, void *ctx)
{
    struct keys lists = {.suffix = ".list"};
    int r = os_list(dir, collect_key, &lists);
    bool ok = r == 0 || r == -ENOENT;
    struct list l;

    if (!ok) {
        output_error("resume", "list %s: %s", dir, strerror(-r));
    }
    for (size_t at = 0; at < lists.text.len; at += PUT_KEY_SIZE) {
        const char *problem = NULL;
        int lock = -1;

        if (!list_open(&l, dir, lists.text.ptr + at)) {
            problem = "cannot read this list of files; repeat the put command or remove the list";
        } else if (os_flock(l.kept.fd, LOCK_EX | LOCK_NB) != 0 || !lock_folders(&l, dir, &lock) ||
                   was_removed(&l)) {
            problem = "another tallyman is working on it";
        } else if (!resume_list(&l, dir, visit, ctx)) {
            problem =
                "is unfinished; resume again, repeat the put command, or remove it to give up";
        }
        if (problem != NULL && l.kept.fd != -ENOENT) {
            output_error("resume", "%s: %s", l.kept.path, problem);
            ok = false;
        }
        if (lock >= 0) {
            (void)os_close(lock);
        }
        list_close(&l);
    }
    buf_free(&lists.text);
    return ok;
}

/* Removes the list if it is finished, and otherwise appends its keys to *needed. */
static size_t clean_list(struct list *l, const char *dir, struct buf *needed)
{
    size_t start = needed->len, pending = 0;
    char key[PUT_KEY_SIZE];

    while (list_next(l)) {
        put_key(&l->file, key);
        buf_put(needed, key, sizeof key);
        if (is_done(dir, &l->file)) {
            put_input_remove_spool(dir, l->file.file); /* if a crash left it */
        } else {
            pending++;
        }
    }
    if (os_flock(l->kept.fd, LOCK_SH | LOCK_NB) != 0) {
        return 0;
    }
    if (pending == 0) {
        tus_session_remove(&l->kept);
        /* The list must not reappear after its KEY.done files are gone. */
        needed->len = os_sync_dir(dir) == 0 ? start : needed->len;
    }
    return pending;
}

static int compare_keys(const void *a, const void *b)
{
    return strcmp(a, b);
}

static bool is_gone(const struct list *l)
{
    struct os_stat st;
    int r = os_stat(l->file.file, &st);

    return r == 0 ? !S_ISREG(st.mode) : r == -ENOENT || r == -ENOTDIR || r == -ELOOP;
}

/* The command that may replace earlier lists. */
struct successor {
    const struct tus_session *target;
    struct slice files;
    bool succeeded;
    struct buf keys; /* of its files, sorted; made when they are first needed */
};

static bool successor_has(struct successor *s, const struct tus_session *file)
{
    char key[PUT_KEY_SIZE];

    if (s->files.len > 0) {
        struct tus_session own = *s->target;

        for (const char *path, *name; put_input_next(&s->files, &path, &name);) {
            (void)tus_job_absolute(path, own.file); /* one that does not fit matches nothing */
            (void)snprintf(own.filename, sizeof own.filename, "%s", name);
            put_key(&own, key);
            buf_put(&s->keys, key, sizeof key);
        }
        if (s->keys.len > 0) {
            qsort(s->keys.ptr, s->keys.len / PUT_KEY_SIZE, PUT_KEY_SIZE, compare_keys);
        }
    }
    put_key(file, key);
    return s->keys.len > 0 && bsearch(key, s->keys.ptr, s->keys.len / PUT_KEY_SIZE, PUT_KEY_SIZE,
                                      compare_keys) != NULL;
}

static void supersede(struct list *l, const char *dir, struct successor *s)
{
    const struct slice entries = l->rest;
    bool takes_over = s->target->verified || !l->file.verified, shared = false;

    if (os_flock(l->kept.fd, LOCK_SH | LOCK_NB) != 0) {
        return;
    }
    while (list_next(l)) {
        bool has = successor_has(s, &l->file), done = is_done(dir, &l->file);

        if (!(has && takes_over) && !(s->succeeded ? done || is_gone(l) : done && is_gone(l))) {
            return;
        }
        shared = shared || has;
    }
    if (!shared) {
        return;
    }
    for (l->rest = entries; list_next(l);) {
        if (!is_done(dir, &l->file) && !successor_has(s, &l->file)) {
            output_error("put", "%s: is gone and was not uploaded; no longer waiting for it",
                         l->file.file);
        }
    }
    tus_session_remove(&l->kept);
    (void)os_sync_dir(dir); /* if the list reappears, resume reports it */
}

void put_list_supersede(const char *dir, const struct tus_session *target, struct slice files,
                        bool succeeded)
{
    struct keys lists = {.suffix = ".list"};
    struct successor successor = {.target = target, .files = files, .succeeded = succeeded};
    struct list l;

    (void)os_list(dir, collect_key, &lists); /* a list that is missed stays */
    for (size_t at = 0; at < lists.text.len; at += PUT_KEY_SIZE) {
        if (list_open(&l, dir, lists.text.ptr + at)) {
            supersede(&l, dir, &successor);
        }
        list_close(&l);
    }
    buf_free(&successor.keys);
    buf_free(&lists.text);
}

/* False if the KEY.done files must stay, because their records could not be written. */
static bool record_done(const char *dir, const struct keys *done)
{
    char path[TUS_PATH_MAX];
    struct put_records records;
    struct tus_session s;
    struct err e = {};

    if (done->text.len == 0 || !put_records_exist(dir)) {
        return true;
    }
    int r = put_records_open(&records, dir, &e);
    if (r == 0) {
        r = put_records_begin(&records, &e);
        for (size_t at = 0; r == 0 && at < done->text.len; at += PUT_KEY_SIZE) {
            (void)snprintf(path, sizeof path, "%s/%s.done", dir, done->text.ptr + at);
            r = tus_session_peek(path, &s, &(struct err){}) == 0 ? put_records_add(&records, &s, &e)
                                                                 : 0;
        }
        r = put_records_end(&records, r, &e);
    }
    put_records_close(&records);
    if (r != 0) {
        output_error("put", "warning: cannot update %s/folders.sqlite: %s", dir, e.text);
    }
    return r == 0 || r == ERR_CORRUPT;
}

void put_list_record(const char *dir)
{
    struct keys done = {.suffix = ".done"};

    (void)os_list(dir, collect_key, &done); /* a KEY.done also keeps its file from being sent */
    (void)record_done(dir, &done);
    buf_free(&done.text);
}

/* Removes the partial uploads of files that changed and were then accepted. */
static void remove_outdated_sessions(const char *dir)
{
    struct keys sessions = {.suffix = ".json"};
    char path[TUS_PATH_MAX];
    struct tus_session s;
    struct tus_kept kept;
    struct err e = {0};

    (void)os_list(dir, collect_key, &sessions); /* what is missed, resume reports */
    for (size_t at = 0; at < sessions.text.len; at += PUT_KEY_SIZE) {
        (void)snprintf(path, sizeof path, "%s/%s.json", dir, sessions.text.ptr + at);
        if (tus_session_peek(path, &s, &e) == 0 && is_done(dir, &s) &&
            tus_session_read(path, &s, &kept, &e) == 0) {
            tus_session_remove(&kept);
        }
    }
    buf_free(&sessions.text);
}

size_t put_list_clean(const char *dir)
{
    struct keys done = {.suffix = ".done"}, lists = {.suffix = ".list"};
    struct buf needed = {0};
    char path[TUS_PATH_MAX];
    size_t pending = 0;
    struct list l;
    /* In this order, the list behind every KEY.done is seen even if another put starts now. */
    bool ok = os_list(dir, collect_key, &done) == 0 && os_list(dir, collect_key, &lists) == 0;

    ok = record_done(dir, &done) && ok;
    remove_outdated_sessions(dir);
    for (size_t at = 0; at < lists.text.len; at += PUT_KEY_SIZE) {
        if (list_open(&l, dir, lists.text.ptr + at)) {
            pending += clean_list(&l, dir, &needed);
        } else if (l.kept.fd != -ENOENT) {
            ok = false;
        }
        list_close(&l);
    }
    if (ok && buf_reserve(&needed, 1)) {
        size_t count = needed.len / PUT_KEY_SIZE;

        qsort(needed.ptr, count, PUT_KEY_SIZE, compare_keys);
        for (size_t at = 0; at < done.text.len; at += PUT_KEY_SIZE) {
            if (bsearch(done.text.ptr + at, needed.ptr, count, PUT_KEY_SIZE, compare_keys) ==
                NULL) {
                (void)snprintf(path, sizeof path, "%s/%s.done", dir, done.text.ptr + at);
                (void)os_unlink(path);
            }
        }
    }
    buf_free(&needed);
    buf_free(&lists.text);
    buf_free(&done.text);
    return pending;
}

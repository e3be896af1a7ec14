/* A later backup's database, and each file of its history that has later events, are copied into a
 * scratch directory and checked against its list. If one of them is unreadable, the backup before
 * it is tried. If none is intact, what is readable of the newest is taken. Decisions never come
 * from several, because a backup may follow a restore that undid an earlier one's. */
#include "backup/carry.h"

#include <errno.h>
#include <fnmatch.h>
#include <inttypes.h>
#include <stdio.h>
#include <sys/param.h>

#include "backup/erased_records.h"
#include "base/timefmt.h"
#include "cluster/membership.h"
#include "files/package/file_deletion.h"
#include "files/package/given_up.h"
#include "history/journal/read.h"
#include "history/journal/scan.h"
#include "history/journal/seal/eraser.h"
#include "history/journal/seal/segment.h"
#include "os/file.h"
#include "os/os.h"
#include "store/verify/verify.h"

#define SCRATCH_DIR "newest-backup"
#define BY_DESIGN \
    "nothing was carried forward: " /* begins UNREVIEWED_FILE after a restore that was complete */

struct carry {
    const char *data;
    struct newest_backup *newest;
    struct restore_result *out;
    struct backup_about about;
    char tree[BACKUP_FULL_MAX], scratch[BACKUP_FULL_MAX];
    char database[BACKUP_FULL_MAX]; /* "" unless it is ready */
    struct buf erased;              /* ids of history events */
    struct buf deleted_files;       /* struct file_deletion */
    uint64_t undo_from_ms;
    struct erased_records lacking; /* of those ids that are later than the restored history */
    bool same_key;
    bool takes_part;  /* an unreadable file does not end the attempt */
    bool second_pass; /* over the history, to find those records */
    struct err fault; /* why this backup is not intact */
};

int carry_reset(const char *data, struct err *e)
{
    static const char *const names[] = {SCRATCH_DIR, "journal", "log", "index", GIVEN_UP_FOLDER};
    char path[BACKUP_FULL_MAX];
    int r = os_is_missing(data, UNREVIEWED_FILE) ? 0 : os_remove_in(data, UNREVIEWED_FILE, e);

    for (size_t i = 0; r == 0 && i < sizeof names / sizeof *names; i++) {
        r = backup_join(path, data, names[i], e);
        r = r != 0 ? r : backup_remove(path, e);
    }
    return r;
}

/* ---- a directory's later backups ---- */

/* The latest list has no number in its name, so it gets a high one until it has been read. */
static constexpr uint64_t UNREADABLE_LATEST = UINT64_MAX - 1;

static void seek_in_directory(struct newest_backup *n, uint64_t below)
{
    struct backup_about about = {.number = UNREADABLE_LATEST};
    struct err why = {};
    bool is_latest = below == UINT64_MAX;
    int r = is_latest ? 0 : backup_find_older(n->dir, below, &n->number, &why);

    if (r == 0 && (is_latest || n->number > n->restored)) {
        r = backup_each_entry(n->dir, is_latest ? 0 : n->number, &about, NULL, NULL, &why);
    }
    if (is_latest) {
        n->number = r == 0 ? about.number : UNREADABLE_LATEST;
    }
    n->number = n->number > n->restored ? n->number : 0;
    n->error = r != 0 ? why : (struct err){};
}

void carry_find_newest(const char *dir, uint64_t restored, struct newest_backup *out)
{
    *out = (struct newest_backup){.restored = restored, .dir = dir, .seek = seek_in_directory};
    if (restored != 0) {
        seek_in_directory(out, UINT64_MAX);
    }
}

/* ---- reading a later backup ---- */

static uint64_t time_of(const struct uuid *id)
{
    uint64_t ms = 0;

    for (size_t i = 0; i < 6; i++) {
        ms = ms << 8 | id->byte[i];
    }
    return ms;
}

static int collect_line(void *ctx, const struct line *l)
{
    struct carry *c = ctx;

    if (!erasure_is_request(l) || uuid_cmp(&l->id, &c->out->about.last_id) <= 0 ||
        time_of(&l->id) >= c->undo_from_ms) {
        return 0;
    }
    if (!buf_reserve(&c->erased, ERASURE_IDS_MAX * sizeof(struct uuid))) {
        return ERR_NO_MEMORY;
    }
    struct erasure_ids set = {(struct uuid *)(void *)(c->erased.ptr + c->erased.len), 0};
    (void)erasure_read_request(l, &set); /* the backup was verified */
    c->erased.len += set.count * sizeof(struct uuid);
    return 0;
}

static struct erasure_ids erased_ids(const struct carry *c)
{
    return (struct erasure_ids){(struct uuid *)(void *)c->erased.ptr,
                                c->erased.len / sizeof(struct uuid)};
}

static int collect_record(void *ctx, const struct line *l)
{
    struct carry *c = ctx;
    const struct erasure_ids all = erased_ids(c);
    size_t at = erasure_find(&all, &l->id);

    if (at < all.count && uuid_cmp(&all.ids[at], &l->id) == 0 &&
        uuid_cmp(&l->id, &c->out->about.last_id) > 0) {
        erased_records_add(&c->lacking, l);
    }
    return 0;
}

static int collect_erasures(struct carry *c, const char *path, uint64_t size, struct err *e)
{
    struct bytes_file *file;
    struct scan_batch batch;
    struct scan s;
    int r = bytes_file_open(path, 0, &file, e);

    if (r != 0) {
        return r;
    }
    scan_start_file(&s, file, file->segment != NULL ? file->segment->plain_bytes : size, NULL,
                    c->about.head);
    s.framing_only = true;
    do {
        r = scan_next(&s, &batch, c->second_pass ? collect_record : collect_line, c, e);
    } while (r == 1);
    scan_stop(&s);
    bytes_file_close(file);
    return r;
}

/* The name of a closed generation gives its first and last id. */
static bool has_later_history(const struct carry *c, const char *path, const char *name)
{
    struct uuid last;

    if (fnmatch("journal/*", path, 0) != 0 && fnmatch("log/*", path, 0) != 0) {
        return false;
    }
    return strcmp(name, "tail.ndjson") == 0 ||
           (strlen(name) > 2 * UUID_TEXT_LEN &&
            uuid7_parse(slice_of(name + UUID_TEXT_LEN + 1, UUID_TEXT_LEN), &last) &&
            uuid_cmp(&last, &c->out->about.last_id) > 0);
}

/* Even if the file was not restored: another backup may hold it, and this server will write the
 * newest one. */
static bool is_later_deletion(const struct carry *c, const struct backup_entry *entry,
                              const char *id)
{
    return fnmatch(GIVEN_UP_FOLDER "/*", entry->path, 0) == 0 && entry->size > 0 &&
           upload_id_ok(slice_cstr(id)) && !file_is_deleted(c->data, id);
}

static int collect_deleted_file(struct carry *c, const char *path, const char *id, struct err *e)
{
    struct file_deletion deletion;
    int r = file_deletion_read_at(path, id, &deletion, e);

    if (r == 0 && !deletion.with_project && deletion.deleted_ms < c->undo_from_ms) {
        buf_put(&c->deleted_files, &deletion, sizeof deletion);
    }
    return c->deleted_files.failed ? err_set(e, ERR_NO_MEMORY, "out of memory for deleted files")
                                   : r;
}

static int read_entry(void *ctx, const struct backup_entry *entry, struct err *e)
{
    struct carry *c = ctx;
    const char *name = strrchr(entry->path, '/');
    bool database = !c->second_pass && strcmp(entry->path, STORE_FILE) == 0;
    char path[BACKUP_FULL_MAX];
    struct err why = {0};

    name = name != NULL ? name + 1 : entry->path;
    bool marker = !c->second_pass && is_later_deletion(c, entry, name);
    bool review = !c->second_pass && strcmp(entry->path, UNREVIEWED_FILE) == 0;
    if (entry->directory ||
        (!database && !marker && !review && !has_later_history(c, entry->path, name))) {
        return 0;
    }
    int r = backup_join(path, c->scratch, name, &why);
    r = r != 0 ? r : restore_check_space(c->data, entry->size, &why);
    r = r != 0 ? r
               : restore_entry(c->newest->dir == NULL ? &c->newest->source : NULL, c->tree, entry,
                               path, &why);
    if (r == 0 && review) {
        return 0; /* it stays for inherit_newest_review */
    }
    if (r == 0 && marker) {
        r = collect_deleted_file(c, path, name, &why);
    } else if (r == 0) {
        r = database ? store_prepare_newer(path, c->undo_from_ms, &why)
                     : collect_erasures(c, path, entry->size, &why);
    }
    if (r != 0) {
        c->fault = why;
        c->fault.code = r;
    }
    if (r != 0 && !c->takes_part) {
        *e = c->fault;
        return r;
    }
    if (r == 0 && database) {
        memcpy(c->database, path, sizeof path);
        return 0;
    }
    return os_remove_in(c->scratch, name, e);
}

static int compare_key(void *ctx, const struct backup_entry *entry, struct err *e)
{
    struct carry *c = ctx;

    (void)e;
    if (strcmp(entry->path, BACKUP_HEAD_KEY) == 0) {
        c->same_key = backup_verify_file(c->data, entry, NULL) == 0;
    }
    return 0;
}

static int each_entry(struct carry *c, backup_entry_fn *fn, struct err *e)
{
    const struct newest_backup *n = c->newest;

    return n->dir != NULL ? backup_each_entry(n->dir, n->number, &c->about, fn, c, e)
                          : backup_each_listed(n->source.list, &c->about, fn, c, e);
}

/* An erasure follows its events, so their records are known only in a second pass. */
static int find_lacking(struct carry *c, struct err *e)
{
    struct erasure_ids all = erased_ids(c);

    if (all.count == 0) {
        return 0;
    }
    erasure_sort(&all);
    c->erased.len = all.count * sizeof *all.ids;
    c->second_pass = uuid_cmp(&all.ids[all.count - 1], &c->out->about.last_id) > 0;
    return c->second_pass ? each_entry(c, read_entry, e) : 0;
}

static int read_newest(struct carry *c, struct err *e)
{
    if (c->newest->error.code != 0) {
        *e = c->newest->error;
        return e->code;
    }
    if (c->out->carries_nothing) {
        return err_set(e, ERR_REFUSED, "the data of a cluster's node must stay as it was");
    }
    int r = each_entry(c, compare_key, e);
    if (r == 0 && !c->same_key) {
        return err_set(e, ERR_REFUSED,
                       "it is of another instance, or " BACKUP_HEAD_KEY " was replaced");
    }
    if (r == 0 && c->newest->dir != NULL) {
        r = backup_join(c->tree, c->newest->dir, c->about.tree, e);
    }
    if (r != 0) {
        return r;
    }
    r = os_mkdir(c->scratch, 0700);
    r = r < 0 ? err_os(e, r, "create", c->scratch) : each_entry(c, read_entry, e);
    return r != 0 ? r : find_lacking(c, e);
}

/* ---- changing the restored directory ---- */

static int append_erasure(struct journal *j, const struct erasure_ids *set, struct err *e)
{
    struct buf text = {0};
    struct journal_event event;
    struct journal_batch batch;
    struct journal_result result;
    int r = erasure_make_batch(set, &text, &event, &batch)
                ? journal_append(j, &batch, &result, e)
                : err_set(e, ERR_NO_MEMORY, "out of memory for an erasure");

    buf_free(&text);
    return r != 0 ? r : journal_commit(j, e);
}

static int erase_in(struct journal *j, struct erasure_ids *all, struct carried *out, struct err *e)
{
    size_t kept = 0;
    int r = 0;

    for (size_t i = 0; r >= 0 && i < all->count; i++) {
        r = journal_has_event(j, &all->ids[i], e);
        all->ids[kept] = all->ids[i];
        kept += r == 1;
    }
    out->payloads = (int64_t)kept;
    for (size_t at = 0; r >= 0 && at < kept; at += ERASURE_IDS_MAX) {
        r = append_erasure(j, &(struct erasure_ids){all->ids + at, MIN(kept - at, ERASURE_IDS_MAX)},
                           e);
    }
    return r < 0 ? r : journal_apply_erasures(j, e);
}

static int erase_payloads(struct carry *c, struct err *e)
{
    struct erasure_ids all = erased_ids(c);
    struct journal *j;
    struct err closing = {0};
    int r = journal_open(c->data, &(struct journal_options){0}, &j, e);

    if (r != 0) {
        return r;
    }
    erasure_sort(&all);
    r = erase_in(j, &all, &c->out->carried, e);
    int closed = journal_close(j, r == 0 ? e : &closing);
    return r != 0 ? r : closed;
}

static int mark_deleted_files(const struct carry *c, struct err *e)
{
    struct file_deletion deletion;
    int r = 0;

    for (size_t at = 0; r == 0 && at < c->deleted_files.len; at += sizeof deletion) {
        memcpy(&deletion, c->deleted_files.ptr + at, sizeof deletion);
        r = file_deletion_commit(c->data, &deletion, e);
        c->out->carried.files++;
    }
    return r;
}

static int mark_unreviewed(const struct carry *c, struct err *e)
{
    char text[sizeof e->text + 100];

    (void)snprintf(text, sizeof text, "%sthe restored backup is of %s; the newest one: %s\n",
                   c->out->carries_nothing ? BY_DESIGN : "", c->out->about.made_at,
                   c->out->unreviewed.text);
    return os_replace_in(c->data, UNREVIEWED_FILE, slice_cstr(text), e);
}

/* Whether the backup was made after an incomplete restore, and before its review. */
static bool inherits_review(const char *data)
{
    char start[sizeof BY_DESIGN] = "";

    return os_read_in(data, UNREVIEWED_FILE, start, sizeof start - 1) != -ENOENT &&
           strcmp(start, BY_DESIGN) != 0;
}

/* A later backup of that kind lacks the decisions that its own restore missed. */
static int inherit_newest_review(const struct carry *c, struct err *e)
{
    char text[sizeof e->text + 100];

    if (c->out->carries_nothing || c->out->inherits_review || !inherits_review(c->scratch)) {
        return 0;
    }
    int64_t size = os_read_in(c->scratch, UNREVIEWED_FILE, text, sizeof text);
    c->out->inherits_review = true;
    return size < 0 ? err_os(e, (int)size, "read", UNREVIEWED_FILE)
                    : os_replace_in(c->data, UNREVIEWED_FILE, slice_of(text, (size_t)size), e);
}

static void ignore_violation(void *ctx, const char *text)
{
    (void)ctx;
    (void)text;
}

static bool has_intact_database(const char *data)
{
    struct store_verify_result result;

    return store_verify(data, ignore_violation, NULL, &result, &(struct err){0}) == 0 &&
           result.violations == 0;
}

static void forget(struct carry *c)
{
    buf_free(&c->erased);
    buf_free(&c->deleted_files);
    erased_records_free(&c->lacking);
    c->database[0] = '\0';
    c->same_key = c->second_pass = false;
}

/* Reads c->newest, and repeats its database's decisions. Sets c->fault unless it is intact. An
 * error is the restored directory's. */
static int attempt(struct carry *c, struct err *e)
{
    struct restore_result *out = c->out;
    struct err why = {};
    int r = backup_remove(c->scratch, e);

    forget(c);
    c->fault = (struct err){};
    if (r == 0 && read_newest(c, &why) != 0) {
        c->fault = why;
        forget(c);
    }
    if (r == 0 && c->database[0] != '\0' && !os_is_missing(c->data, STORE_FILE)) {
        r = store_carry_decisions(c->data, c->database, &out->carried, e);
    }
    if (r == ERR_REFUSED) {
        out->carries_nothing = out->unreviewed.code == 0;
        forget(c);
    }
    /* An incremental backup may hold a damaged database, which must not block the older ones. */
    if (r == ERR_REFUSED || (r == ERR_CORRUPT && has_intact_database(c->data))) {
        c->fault = *e;
        c->database[0] = '\0';
        r = 0;
    }
    return r;
}

/* Leaves the decisions of one backup in *c, and the newest one's fault in `unreviewed`. */
static int choose_backup(struct carry *c, struct err *e)
{
    struct newest_backup *n = c->newest;
    int r = attempt(c, e);

    c->out->unreviewed = c->fault;
    while (r == 0 && c->fault.code != 0 && !c->out->carries_nothing) {
        n->seek(n, n->number);
        c->takes_part = n->number == 0;
        if (c->takes_part) {
            n->seek(n, UINT64_MAX);
            r = n->number != 0 ? attempt(c, e) : 0;
            if (c->fault.code == 0) { /* the failure has passed */
                c->out->unreviewed = c->fault;
            }
            break;
        }
        r = attempt(c, e);
    }
    return r;
}

static void summarize(const struct carry *c)
{
    struct restore_result *out = c->out;
    struct restore_summary *summary = &out->summary;

    out->newest = c->newest->error.code == 0 ? c->newest->number : 0;
    out->newest_is_intact = out->newest != 0 && c->fault.code == 0;
    out->newest_started_ms = c->about.started_ms != 0 ? c->about.started_ms : c->newest->started_ms;
    memcpy(out->newest_made_at, c->about.made_at, sizeof out->newest_made_at);
    summary_read(c->data, c->database[0] != '\0' ? c->database : NULL,
                 c->undo_from_ms < TIMEFMT_MS_END, summary);
    erased_records_put(&c->lacking, &summary->erased);
    if (summary->erased.failed || c->lacking.unlisted > 0) {
        (void)err_set(&summary->error, ERR_NO_MEMORY,
                      "not all of the %" PRIu64 " erased history events that it lacks are listed",
                      c->lacking.count + c->lacking.unlisted);
    }
    if (summary->erased.failed) {
        buf_free(&summary->erased);
    }
}

int carry_forward(const char *data, struct newest_backup *newest, uint64_t undo_from_ms,
                  struct restore_result *out, struct err *e)
{
    struct carry c = {.data = data, .newest = newest, .out = out, .undo_from_ms = undo_from_ms};
    int r = backup_join(c.scratch, data, SCRATCH_DIR, e);

    out->carries_nothing = !os_is_missing(data, MEMBERSHIP_FILE);
    out->inherits_review = !out->carries_nothing && inherits_review(data);
    if (r == 0 && (newest->number != 0 || newest->error.code != 0)) {
        r = choose_backup(&c, e);
    }
    r = r != 0 || c.erased.len == 0 ? r : erase_payloads(&c, e);
    r = r != 0 ? r : mark_deleted_files(&c, e);
    r = r != 0 ? r : inherit_newest_review(&c, e);
    if (r == 0 && out->unreviewed.code != 0 && !out->inherits_review) { /* the older mark stays */
        r = mark_unreviewed(&c, e);
    }
    if (r == 0) {
        summarize(&c);
    }
    forget(&c);
    return r != 0 ? r : backup_remove(c.scratch, e);
}

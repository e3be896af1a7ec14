/* backup: the stores, one after the other, and why in this order.
 *
 * Everything that was acknowledged before the command began is in the backup, of every store.
 * Stores do not wait for one another, so what was acknowledged while it ran may be in it or not,
 * each for itself; but nothing in it may rest on what is not in it. What rests on what:
 *
 *   a row of delivery.sqlite    on plan and manifest in packages/, and on the receipt
 *   a package                   on the receipt
 *   a receipt                   on the bytes and .info in uploads/, and on a project
 *   a partial upload            on its bytes up to the saved offset, and on a project
 *   a captured event's receipt  on the event: queued, in the same database; delivered, in engine/
 *
 * Each is copied before what it rests on, and what it rests on never goes: receipts, packages,
 * accepted bytes and projects stay, and delivered events stay in the engine. Archival, which
 * removes receipts, is locked out during step 2. So:
 *
 *   1 journal                   rests on nothing; its end is the position of the backup
 *   2 delivery.sqlite, packages, receipts with their bytes, partial uploads
 *   3 tallyman.sqlite           one view: an event is in it, or its delivery is recorded
 *   4 engine/                   has every event whose delivery is recorded in 3. What was delivered
 *                               between 3 and 4 is there and in the queue: it is sent again, and
 *                               the same row replaces it
 *
 * With a ClickHouse of yours 4 is that server's backup, taken after this one. head.key is a secret
 * and goes along (mode 0600), so that a restored server signs as before. index/, remnants/, sockets
 * and locks do not.
 *
 * Power failure: backup_dir.c. Answers: all errors. */
#include "backup/backup.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "backup/data_loss.h"
#include "backup/server_reserve.h"
#include "base/ensure.h"
#include "cluster/membership.h"
#include "events/parts/inventory.h"
#include "files/upload/upload.h"
#include "history/journal/cut.h"
#include "history/journal/epoch.h"
#include "history/journal/mark.h"
#include "os/identity.h"
#include "os/os.h"
#include "store/disk_reserve.h"
#include "store/projects/project_deletion.h"
#include "store/store.h"
#include "store/verify/verify_internal.h"
#include "term/output.h"
#include "term/pause.h"
#include "term/version.h"
#include "json/read.h"

#define SERVER_PAUSE_MS 100
#define LOST_END_REMEDY \
    "No backup was made. Run tallyman verify, or pass --replace to back up what is left"

/* ---- the server ---- */

static bool expects_engine(struct slice status)
{
    struct slice engine, state;

    return json_member(status, SLICE("engine"), &engine) &&
           json_member(engine, SLICE("state"), &state) &&
           (slice_eq(state, SLICE("\"running\"")) || slice_eq(state, SLICE("\"restarting\"")));
}

/* The frontier is then where the damage begins, not where the history ends. */
static bool is_history_cut(struct slice status)
{
    struct slice journal, damaged, poisoned;

    return json_member(status, SLICE("journal"), &journal) &&
           json_member(journal, SLICE("damaged"), &damaged) && slice_eq(damaged, SLICE("true")) &&
           json_member(journal, SLICE("poisoned"), &poisoned) && slice_eq(poisoned, SLICE("true"));
}

/* The files that a backup would read are then not those that have the acknowledged data. */
static int check_displaced(struct slice status, const char *store, struct err *e)
{
    struct slice member, value, cause;

    if (json_member(status, slice_cstr(store), &member) &&
        json_member(member, SLICE("displaced"), &value) && slice_eq(value, SLICE("true")) &&
        json_member(member, SLICE("cause"), &value) && json_string_raw(value, &cause)) {
        return err_set(e, ERR_REFUSED, "%.*s", (int)cause.len, cause.ptr);
    }
    return 0;
}

static int ask_frontier(void *ctx, struct uuid *last_id, bool *empty, struct err *e)
{
    struct backup *b = ctx;
    struct client *client = NULL;
    struct client_answer answer = {0};
    struct slice frontier;
    struct slice value;
    struct slice inner;
    const struct client_request req = {.path = "/api/v1/status", .repeatable = true};
    int r = client_open(&client, &b->target, e);
    if (r != 0) {
        return r;
    }
    r = client_do(client, &req, &answer, e);
    if (r == 0 && answer.status != 200) {
        r = client_refusal(client, &answer, e);
    }
    r = r != 0 ? r : check_displaced(buf_slice(&answer.body), "queue", e);
    r = r != 0 ? r : check_displaced(buf_slice(&answer.body), "journal", e);
    b->history_cut = r == 0 && is_history_cut(buf_slice(&answer.body));
    if (b->history_cut && !b->options.replace) {
        r = err_set(e, ERR_CORRUPT, "damage has cut off the history's end. " LOST_END_REMEDY);
    }
    if (r == 0) {
        server_reserve_from_status(b->data, buf_slice(&answer.body));
        b->engine_expected = expects_engine(buf_slice(&answer.body));
        bool ok = json_member(buf_slice(&answer.body), SLICE("frontier"), &frontier) &&
                  json_member(frontier, SLICE("event_id"), &value);
        *empty = ok && json_type_of(value) == JSON_NULL;
        ok = ok && (*empty || (json_string_raw(value, &inner) && uuid7_parse(inner, last_id)));
        r = ok ? 0 : err_set(e, ERR_REFUSED, "the server did not report its journal position");
    }
    client_answer_free(&answer);
    client_close(client);
    return r;
}

int backup_find_server(struct backup *b, struct err *e)
{
    char path[BACKUP_FULL_MAX];
    int r = backup_join(path, b->data, "lock", e);
    b->live = b->options.served;
    if (r != 0 || b->live) {
        return r;
    }
    if (b->data_fd >= 0) {
        (void)os_close(b->data_fd);
    }
    b->data_fd = os_open(path, O_RDWR, 0);
    if (b->data_fd == -EROFS || b->data_fd == -EACCES) {
        b->data_fd = os_open(path, O_RDONLY, 0);
    }
    if (b->data_fd == -ENOENT) {
        return 0; /* no server was ever here: a restored directory, or a copy without its lock */
    }
    if (b->data_fd < 0) {
        return err_os(e, b->data_fd, "open", path);
    }
    r = os_flock(b->data_fd, LOCK_SH | LOCK_NB);
    b->live = r == -EWOULDBLOCK;
    return r < 0 && !b->live ? err_os(e, r, "lock", path) : 0;
}

/* ---- the journal ---- */

static int copy_closed(struct backup *b, struct journal_cut *cut, struct err *e)
{
    char path[LAYOUT_PATH_MAX];
    char last[LAYOUT_PATH_MAX] = "";
    int r = 0;
    for (uint32_t i = cut_count(cut); i > 0 && r == 0; i--) {
        r = cut_path(cut, i - 1, path, e);
        if (r == 0 && strcmp(path, last) != 0) {
            r = backup_take(b, path, BACKUP_GENERATION, BACKUP_ALL, e);
        }
        if (r == ERR_NOT_FOUND) {
            r = cut_again(cut, i - 1, e); /* it was sealed */
            i++;
            continue;
        }
        memcpy(last, path, sizeof last);
    }
    return r;
}

/* The tail up to its last batch, without padding: as if it had been closed cleanly there. */
static int copy_tail(struct backup *b, const struct journal_cut *cut, struct err *e)
{
    struct backup_entry entry;
    const char *path = layout_relative(&cut->layout, cut->layout.tail);
    int r = cut->tail_fd < 0 ? backup_write(b, path, SLICE(""), &entry, e)
                             : backup_copy_open(b, cut->tail_fd, path, cut->tail_bytes, &entry, e);
    if (r == 0) {
        backup_put(b, &entry, false);
    }
    return r;
}

static int copy_cut(struct backup *b, struct journal_cut *cut, struct err *e)
{
    const struct layout *l = &cut->layout;
    const char *const folders[] = {l->journal, l->pending, l->segments};
    struct backup_entry entry;
    int r = 0;
    for (size_t i = 0; i < sizeof folders / sizeof *folders && r == 0; i++) {
        r = backup_directory(b, layout_relative(l, folders[i]), e);
    }
    if (r == 0) {
        r = copy_closed(b, cut, e);
    }
    if (r == 0) {
        r = copy_tail(b, cut, e);
    }
    if (r == 0) {
        r = backup_write(b, layout_relative(l, l->manifest), cut_manifest(cut), &entry, e);
    }
    if (r == 0) {
        backup_put(b, &entry, false);
    }
    return r;
}

int backup_journal(struct backup *b, struct err *e)
{
    struct journal_cut cut;
    uint64_t deadline_ns = os_clock_mono_ns() + b->target.retry_s * NS_PER_S;
    int r = backup_find_server(b, e);
    r = r != 0 ? r : cut_open(b->data, b->live ? ask_frontier : NULL, b, &cut, e);
    /* A server holds the lock before it listens, and after it has stopped listening. */
    while (r == ERR_CONNECT && os_clock_mono_ns() < deadline_ns) {
        pause_ms(SERVER_PAUSE_MS);
        r = backup_find_server(b, e);
        r = r != 0 ? r : cut_open(b->data, b->live ? ask_frontier : NULL, b, &cut, e);
    }
    if (r == 0) {
        /* The server's reserve is known now. A run that cannot fit ends before it hashes data. */
        r = backup_database_fits(b, STORE_FILE, b->options.staging, e);
        r = r != 0 ? r : copy_cut(b, &cut, e);
        cut_close(&cut);
    }
    return r;
}

/* Read before the journal is copied, so that a running server cannot move it past the copy. An
 * unreadable mark is no evidence of a loss. */
static uint64_t marked_events(const char *data)
{
    struct mark mark = {.data = data};
    return mark_load(&mark, &(struct err){0}) == 0 ? mark.saved.events : 0;
}

/* A journal that has lost its end is still valid. */
static int check_history_end(const struct backup *b, uint64_t marked, struct err *e)
{
    if (b->about.events >= marked || b->options.replace) {
        return 0;
    }
    return err_set(e, ERR_CORRUPT,
                   "the journal has only %llu of the %llu events that " MARK_FILE
                   " records. " LOST_END_REMEDY,
                   (unsigned long long)b->about.events, (unsigned long long)marked);
}

/* ---- all of it ---- */

/* Before the server is asked for its position, because its answer vouches for this file. */
static struct os_file_id identify_database(const char *data)
{
    char path[BACKUP_FULL_MAX];
    return backup_join(path, data, STORE_FILE, NULL) == 0 ? os_file_id_of(path, -1)
                                                          : (struct os_file_id){0};
}

static int check_same_database(const char *data, const struct os_file_id *id, struct err *e)
{
    char path[BACKUP_FULL_MAX];
    int r = backup_join(path, data, STORE_FILE, e);
    if (r == 0 && os_is_displaced(path, id)) {
        r = err_set(e, ERR_REFUSED,
                    STORE_FILE " was replaced during the backup; check tallyman status");
    }
    return r;
}

static int copy_key(struct backup *b, struct err *e)
{
    int r = backup_take(b, BACKUP_HEAD_KEY, BACKUP_FRESH, BACKUP_ALL, e);
    if (r == 0) { /* a node's restored directory belongs to the same instance */
        r = backup_take(b, MEMBERSHIP_FILE, BACKUP_FRESH, BACKUP_ALL, e);
    }
    if (r == 0 || r == ERR_NOT_FOUND) {
        r = backup_take(b, EPOCH_FILE, BACKUP_FRESH, BACKUP_ALL, e);
    }
    return r == ERR_NOT_FOUND ? 0 : r;
}

static int copy_other_stores(struct backup *b, struct err *e)
{
    int r = backup_artifacts(b, e);
    if (r == 0) {
        r = backup_database(b, STORE_FILE, e);
    }
    if (r == 0) {
        r = backup_engine(b, e);
    }
    if (r == 0) {
        r = backup_take(b, REPAIRS_FILE, BACKUP_SMALL, BACKUP_ALL, e);
        r = r == ERR_NOT_FOUND ? 0 : r;
    }
    if (r == 0) {
        r = backup_take(b, UNREVIEWED_FILE, BACKUP_SMALL, BACKUP_ALL, e);
        r = r == ERR_NOT_FOUND ? 0 : r;
    }
    return r == 0 ? copy_key(b, e) : r;
}

/* Fails for a file of the last backup that a violation names and the new tree lacks or changed. */
static int check_still_held(void *ctx, const struct backup_entry *entry, struct err *e)
{
    const struct backup *b = ctx;
    const struct buf *text = &b->violations.text;
    const char *slash = strchr(entry->path, '/');
    size_t id_len = slash != NULL ? strcspn(slash + 1, "./") : 0;
    bool named = !entry->directory && id_len >= UPLOAD_ID_LEN && text->len > 0 &&
                 memmem(text->ptr, text->len, slash + 1, id_len) != NULL;
    return named ? backup_verify_file(b->tree, entry, e) : 0;
}

/* The count alone misses a loss that coincides with a repair. */
static bool has_new_loss(struct backup *b)
{
    struct backup_about last;
    return b->violations.count > b->last.file_violations ||
           backup_each_entry(b->dir, b->last.number, &last, check_still_held, b,
                             &(struct err){0}) != 0;
}

/* The last intact backup may have the only good copy of a damaged file. A bucket retains it too, as
 * its latest verified one. */
static int check_files(struct backup *b, uint64_t marked, struct err *e)
{
    if (b->options.replace && (b->history_cut || b->about.events < marked)) {
        backup_add_violation(&b->violations,
                             "the history is cut: this backup holds only the events before that");
    }
    int r = backup_prove_files(b->tree, b->options.quick, &b->violations, e);
    b->about.file_violations = b->violations.count;
    if (b->violations.count > 0) {
        b->about.losses = b->last.losses + has_new_loss(b);
    }
    if (b->violations.count > 0 && !b->options.staging) {
        b->about.last_intact = b->last.file_violations > 0 ? b->last.last_intact : b->last.number;
    }
    return r;
}

/* The backup is committed, so a failure here costs only the note. */
static void note_unfinished_erasures(const struct backup *b)
{
    static const char sql[] =
        "SELECT count(*) FROM user_erasures WHERE finished_ms = 0 AND " PROJECT_IS_LIVE("project");
    char path[BACKUP_FULL_MAX];
    struct sqlite3 *db = NULL;
    struct err ignored = {0};
    int64_t count = 0;

    if (backup_join(path, b->tree, STORE_FILE, NULL) == 0 &&
        verify_open_read_only(path, STORE_FILE, &db, &ignored) == 0 &&
        db_number(db, sql, 0, &count, &ignored) == 0 && count != 0) {
        output_error("backup",
                     "unfinished erasures: %lld. This backup can hold those users' data, even if "
                     "they are hidden; see `tallyman person erasures PROJECT`",
                     (long long)count);
    }
    (void)sqlite3_close(db);
}

static int attempt(struct backup *b, const char *data, const char *dir,
                   const struct client_target *target, const struct backup_options *options,
                   struct err *e)
{
    struct os_file_id database = identify_database(data);
    bool history_continues = false;
    uint64_t marked = marked_events(data);
    *b = (struct backup){
        .data = data, .data_fd = -1, .dir_fd = -1, .target = *target, .options = *options};
    b->list.fd = -1;
    b->about.started_ms = os_clock_real_ms();
    progress_start_silent(&b->progress, "backup", 0, 0);
    disk_reserve_attach(data, 0); /* until a running server reports its own */
    int r = restore_check(data, e);
    r = r != 0 ? r : backup_begin(b, dir, e);
    r = r != 0 || options->replace ? r : data_loss_check_mark(data, e);
    r = r != 0 ? r : backup_remove_surplus(b, e);
    r = r != 0 ? r : backup_make_tree(b, e);
    r = r != 0 ? r : backup_journal(b, e);
    if (r == 0 && options->staging) {
        history_continues = backup_extend_position(b);
        b->overwrites = backup_source_continues(b, history_continues);
    }
    if (r == 0) {
        r = copy_other_stores(b, e);
        r = r != 0 ? r : check_same_database(data, &database, e);
    }
    if (r == 0 && options->quick && history_continues) {
        r = data_loss_check_database(b->tree, e);
    } else if (r == 0) {
        struct err lost = {0};

        r = backup_prove(b->tree, &b->about, &b->last, &history_continues, &b->part_hashes, &lost,
                         e);
        r = backup_add_remedy(r, &lost, e);
        if (lost.code != 0 && b->live) {
            backup_tell_server_of_loss(b);
        }
    }
    if (r == 0) {
        r = check_files(b, marked, e);
    }
    if (r == 0) {
        r = backup_check_engine(b, e);
    }
    if (r == 0) {
        r = backup_check_lineage(b, history_continues, e);
    }
    if (r == 0) {
        r = check_history_end(b, marked, e);
    }
    if (r == 0 && options->staging) {
        r = backup_save_lineage(b, e);
    }
    if (r == 0) {
        timefmt_ms(b->about.made_at, os_clock_real_ms());
        (void)snprintf(b->about.version, sizeof b->about.version, "tallyman %s+%s",
                       version_number(), version_revision());
        r = backup_commit(b, e);
    }
    if (r == 0) {
        backup_remove_mark(b);
        note_unfinished_erasures(b);
    } else {
        backup_give_up(b);
    }
    return r;
}

int backup_run(struct backup *b, const char *data, const char *dir,
               const struct client_target *target, const struct backup_options *options,
               struct err *e)
{
    int r = attempt(b, data, dir, target, options, e);
    uint64_t removed = r == ERR_NO_SPACE ? backup_make_room(b) : 0;
    if (removed > 0) {
        backup_free(b);
        r = attempt(b, data, dir, target, options, e);
        b->removed_early = removed;
    }
    if (r == ERR_NO_SPACE) {
        backup_explain_space(b, e);
    }
    progress_end();
    return r;
}

/* Chooses the backup's parts, copies them into the engine and attaches them there. */
#include "backup/recover.h"

#include <inttypes.h>
#include <stdio.h>
#include <sys/param.h>

#include "backup/recover_database.h"
#include "base/log.h"
#include "events/parts/guard.h"
#include "events/parts/inventory.h"
#include "events/parts/part_check.h"
#include "events/recovery/project_recovery.h"
#include "events/schema/property_schema.h"
#include "net/net.h"
#include "os/os.h"
#include "os/owner.h"
#include "store/disk_reserve.h"
#include "term/pause.h"

#define DROP      "DROP DATABASE IF EXISTS " RECOVERY_DATABASE " SYNC"
#define LOCK_S    60
#define POLL_MS   100
#define POLLS_MAX 600

struct staging {
    uint64_t copied_bytes;
    struct recovery *out;
    const char *data; /* of the engine */
    char tree[BACKUP_FULL_MAX];
    struct part_inventory inventory;
    struct buf found, chosen; /* parts of the backup */
    struct part source;       /* the backup's table */
    struct part target;       /* detached/ of the temporary table */
    bool sorted;              /* the backup's table is in time order */
    bool same_blocks;         /* see inventory_shares_blocks */
};

int recovery_execute(const struct recovery *recovery, const char *sql, struct err *e)
{
    return backup_ask_engine(recovery->engine, sql, ENGINE_SLOW_MS, NULL, e);
}

/* ---- choosing parts ---- */

static int check_key(void *ctx, const struct backup_entry *entry, struct err *e)
{
    const struct staging *s = ctx;
    int r =
        strcmp(entry->path, BACKUP_HEAD_KEY) == 0 ? backup_verify_file(s->out->data, entry, e) : 0;

    return r == ERR_CORRUPT ? err_set(e, ERR_REFUSED, "the backup is of another instance") : r;
}

/* A backup that holds a lost table is ours. Otherwise the signing key must show that. */
static int check_origin(struct staging *s, const char *dir, struct err *e)
{
    if (s->source.table_id[0] == '\0') {
        return err_set(e, ERR_REFUSED, "the backup does not include the engine's data");
    }
    FOR_EACH_PART (loss, &s->inventory.losses) {
        if (strcmp(loss->table_id, s->source.table_id) == 0) {
            return 0;
        }
    }
    return backup_each_entry(dir, s->out->about.number, &s->out->about, check_key, s, e);
}

/* Each is a day, YYYYMMDD, or a month, YYYYMM. */
static bool partitions_overlap(const char *a, const char *b)
{
    return strncmp(a, b, MIN(strlen(a), strlen(b))) == 0;
}

static bool may_hold(const struct staging *s, const struct part *p, const struct part *loss)
{
    if (loss->table != ENGINE_EVENTS) {
        return false;
    }
    if (s->same_blocks && strcmp(p->table_id, loss->table_id) == 0) {
        return part_overlaps(p, loss);
    }
    return loss_is_unknown(loss) || partitions_overlap(p->partition, loss->partition);
}

/* The backup's list names the parts, so that one that has vanished from it is noticed. */
static int list_part(void *ctx, const struct backup_entry *entry, struct err *e)
{
    struct staging *s = ctx;
    struct part p = s->source;
    const char *id = strstr(entry->path, s->source.table_id);

    (void)e;
    if (entry->directory && id != NULL && id[UUID_TEXT_LEN] == '/' &&
        part_parse_name(id + UUID_TEXT_LEN + 1, &p)) {
        parts_add(&s->found, &p);
        s->sorted = strlen(p.partition) == strlen("YYYYMMDD");
    }
    return 0;
}

static int choose_period(struct staging *s, struct err *e)
{
    FOR_EACH_PART (p, &s->found) {
        if (part_compare_time(p, s->out->from_ms) >= 0 &&
            part_compare_time(p, s->out->until_ms - 1) <= 0 && part_is_active(&s->found, p)) {
            parts_add(&s->chosen, p);
        }
    }
    return s->found.failed || s->chosen.failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : 0;
}

static int choose_lost(struct staging *s, struct err *e)
{
    int shared = inventory_shares_blocks(s->data, s->tree, s->out->about.made_at, e);

    s->same_blocks = shared == 1;
    FOR_EACH_PART (p, &s->found) {
        bool wanted = false;

        FOR_EACH_PART (loss, &s->inventory.losses) {
            wanted = wanted || may_hold(s, p, loss);
        }
        if (wanted && part_is_active(&s->found, p)) {
            parts_add(&s->chosen, p);
        }
    }
    FOR_EACH_PART (loss, &s->inventory.losses) {
        if (s->same_blocks && parts_cover(&s->chosen, loss)) {
            buf_printf(&s->out->complete, " %s/%s ", loss->table_id, loss->name);
        }
    }
    if (s->found.failed || s->chosen.failed || s->out->complete.failed) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for the parts");
    }
    return shared < 0 ? shared : 0;
}

/* ---- copying and attaching ---- */

/* The server then inserts the staged rows, which can take as much space again. */
static int check_space(struct staging *s, uint64_t bytes, struct err *e)
{
    struct err why;

    s->copied_bytes += bytes;
    if (disk_reserve_check(s->data, bytes + s->copied_bytes, DISK_FOR_RECOVERY, &why) == 0) {
        return 0;
    }
    return err_set(e, ERR_NO_SPACE, "%.150s. Free some space%s", why.text,
                   s->out->until_ms != 0 ? ", or recover a month at a time with --from and --until"
                                         : "");
}

static int copy_entry(void *ctx, const struct backup_entry *entry, struct err *e)
{
    struct staging *s = ctx;
    char dir[OS_PATH_BYTES], path[OS_PATH_BYTES];
    const char *id = strstr(entry->path, s->source.table_id);
    const char *name = id != NULL && id[UUID_TEXT_LEN] == '/' ? id + UUID_TEXT_LEN + 1 : "";

    FOR_EACH_PART (p, &s->chosen) {
        if (slice_eq(slice_of(name, strcspn(name, "/")), slice_cstr(p->name))) {
            part_path(dir, s->data, &s->target);
            int r = path_join(path, dir, name, e);
            r = r != 0 ? r : check_space(s, entry->size, e);
            return r != 0 ? r : restore_entry(NULL, s->tree, entry, path, e);
        }
    }
    return 0;
}

static int attach(struct staging *s, const struct part *p, struct err *e)
{
    char sql[256];
    struct part copy = s->target;
    struct err why;

    memcpy(copy.name, p->name, sizeof copy.name);
    int r = part_check_files(s->data, &copy, CHECK_CONTENTS, NULL, &why);
    if (r != 0) {
        return err_set(e, r, "part %s in the backup: %.150s", p->name, why.text);
    }
    (void)snprintf(sql, sizeof sql, "ALTER TABLE " STAGED " ATTACH PART '%s'", p->name);
    s->out->parts++;
    return recovery_execute(s->out, sql, e);
}

/* Attaches the parts that were written before block `end` was, and that are not attached yet. */
static int attach_before(struct staging *s, uint64_t end, struct err *e)
{
    int r = 0;

    FOR_EACH_PART (p, &s->chosen) {
        if (r == 0 && p->place == PLACE_LOCAL && p->first < end && p->mutation < end) {
            p->place = PLACE_DETACHED;
            r = attach(s, p, e);
        }
    }
    return r;
}

/* ---- the operator's own deletions and updates ---- */

struct search {
    uint64_t after, next;
};

static int consider_mutation(void *ctx, const char *name)
{
    struct search *search = ctx;
    uint64_t number = backup_number_in(name, "mutation_", ".txt");

    search->next = number > search->after && number < search->next ? number : search->next;
    return 0;
}

/* The file has a line `commands: ` with the escaped text of the statement. */
static void put_commands(struct buf *sql, const char *at)
{
    static const char escapes[] = "nrtbf0", bytes[] = "\n\r\t\b\f";

    for (; *at != '\0' && *at != '\n'; at++) {
        bool escaped = at[0] == '\\' && at[1] != '\0';
        at += escaped;
        const char *special = escaped ? strchr(escapes, *at) : NULL;
        buf_put_char(sql, special != NULL ? bytes[special - escapes] : *at);
    }
}

static int repeat_mutation(struct staging *s, const char *dir, uint64_t number, struct err *e)
{
    char name[48];
    struct buf text = {0}, sql = {0};

    (void)snprintf(name, sizeof name, "mutation_%" PRIu64 ".txt", number);
    int r = part_read_file(dir, name, &text, e);
    const char *commands = r == 0 ? strstr(text.ptr, "\ncommands: ") : NULL;
    commands = commands != NULL ? commands + strlen("\ncommands: ") : "";
    const char *verb = commands + strspn(commands, "(");
    if (strncmp(verb, "DELETE ", 7) == 0 || strncmp(verb, "UPDATE ", 7) == 0) {
        buf_put_cstr(&sql, "ALTER TABLE " STAGED " ");
        put_commands(&sql, commands);
        buf_put_cstr(&sql, " SETTINGS mutations_sync = 1");
        buf_put_char(&sql, '\0');
        r = sql.failed ? err_set(e, ERR_NO_MEMORY, "out of memory")
                       : recovery_execute(s->out, sql.ptr, e);
    }
    buf_free(&text);
    buf_free(&sql);
    return r == ERR_NOT_FOUND ? 0 : r;
}

/* The engine keeps its latest mutations. Each is repeated on the parts that predate it. */
static int replay(struct staging *s, const struct part *table, struct err *e)
{
    char dir[OS_PATH_BYTES];
    struct search search = {0};
    int r = 0;

    part_path(dir, s->data, table);
    while (r == 0 && search.after != UINT64_MAX) {
        search.next = UINT64_MAX;
        (void)os_list(dir, consider_mutation, &search); /* the table may be gone */
        r = attach_before(s, search.next, e);
        if (r == 0 && search.next != UINT64_MAX && s->out->parts != 0) {
            r = repeat_mutation(s, dir, search.next, e);
        }
        search.after = search.next;
    }
    return r;
}

/* A table that has replaced the backup's has its own block numbers, and all its mutations count. */
static int attach_all(struct staging *s, struct err *e)
{
    struct part live;
    int r = replay(s, &s->source, e);

    r = r != 0 ? r : parts_find_table(s->data, EVENTS_DATABASE, EVENTS_TABLE, &live, e);
    return r != 0 || strcmp(live.table_id, s->source.table_id) == 0 ? r : replay(s, &live, e);
}

static int fill_table(struct staging *s, const char *dir, struct err *e)
{
    const char *database = "CREATE DATABASE " RECOVERY_DATABASE " ENGINE = Atomic";
    const char *table = s->sorted ? "CREATE TABLE " STAGED TIME_ORDER_DEFINITION
                                  : "CREATE TABLE " STAGED UUID_ORDER_DEFINITION;
    int r = recovery_execute(s->out, DROP, e);

    r = r != 0 ? r : recovery_execute(s->out, database, e);
    r = r != 0 ? r : recovery_execute(s->out, table, e);
    r = r != 0 ? r : parts_find_table(s->data, RECOVERY_DATABASE, RECOVERY_TABLE, &s->target, e);
    s->target.place = PLACE_DETACHED;
    r = r != 0 ? r : backup_each_entry(dir, s->out->about.number, &s->out->about, copy_entry, s, e);
    if (r != 0 || s->out->until_ms == 0) {
        return r != 0 ? r : attach_all(s, e);
    }
    /* Later deletions are not repeated here, since one of them is the mistake. */
    r = recovery_execute(s->out, "SYSTEM STOP MERGES " STAGED, e);
    return r != 0 ? r : attach_before(s, UINT64_MAX, e);
}

static int read_database(void *ctx, const struct backup_entry *entry, struct err *e)
{
    struct staging *s = ctx;

    if (strcmp(entry->path, STORE_FILE) != 0) {
        return 0;
    }
    int r = backup_verify_file(s->tree, entry, e);
    r = r != 0 ? r : recovery_execute(s->out, "CREATE TABLE " RECOVERY_QUEUED " AS " STAGED, e);
    return r != 0 ? r : recovery_read_database(s->out, s->tree, e);
}

/* The server may have started a moment ago. */
static int wait_for_engine(struct staging *s, struct err *e)
{
    int r = backup_open_engine(s->data, &s->out->engine, e);

    r = r != 0 ? r : recovery_execute(s->out, "SELECT 1", e);
    for (int waits = 0; r == ERR_CONNECT && waits < POLLS_MAX; waits++) {
        pause_ms(POLL_MS);
        r = recovery_execute(s->out, "SELECT 1", e);
    }
    return r == ERR_CONNECT ? err_set(e, r, "the engine is not running; see tallyman status") : r;
}

int recovery_stage(struct recovery *out, const char *dir, uint64_t number, struct err *e)
{
    struct staging s = {.out = out, .data = out->engine_data};
    int backup_lock = backup_lock_shared(dir);

    os_create_files_as_owner_of(out->data);
    int r = backup_each_entry(dir, number, &out->about, NULL, NULL, e);
    r = r != 0 ? r : backup_join(s.tree, dir, out->about.tree, e);
    r = r != 0 ? r : parts_find_table(s.tree, EVENTS_DATABASE, EVENTS_TABLE, &s.source, e);
    r = r != 0 ? r : inventory_load(&s.inventory, out->data, e);
    r = r < 0 ? r : check_origin(&s, dir, e);
    r = r != 0 ? r : backup_each_entry(dir, out->about.number, &out->about, list_part, &s, e);
    if (r == 0) {
        r = out->until_ms == 0 ? choose_lost(&s, e) : choose_period(&s, e);
    }
    r = r != 0 ? r : wait_for_engine(&s, e);
    r = r != 0 ? r : backup_lock_engine(s.data, LOCK_S, &out->lock, e);
    r = r != 0 ? r : fill_table(&s, dir, e);
    if (r == 0 && out->project != NULL) { /* a failure here does not keep the events back */
        out->database_error.code =
            backup_each_entry(dir, out->about.number, &(struct backup_about){0}, read_database, &s,
                              &out->database_error);
    }
    if (backup_lock >= 0) {
        (void)os_close(backup_lock);
    }
    inventory_close(&s.inventory);
    buf_free(&s.found);
    buf_free(&s.chosen);
    return r;
}

void recovery_end(struct recovery *recovery)
{
    struct err e;

    if (recovery->lock >= 0) {
        if (recovery_execute(recovery, DROP, &e) != 0) {
            log_line(LOG_WARN, "backup", "the staged events remain until the next recovery: %s",
                     e.text);
        }
        (void)os_close(recovery->lock);
    }
    net_close(recovery->engine);
    buf_free(&recovery->complete);
    buf_free(&recovery->key_options);
    *recovery = (struct recovery){.lock = -1};
}

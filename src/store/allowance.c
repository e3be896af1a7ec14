/* The projects' counts of the day, and the file that lists the stopped ones. */
#include "store/allowance.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/param.h>

#include "base/array.h"
#include "base/log.h"
#include "os/file.h"
#include "os/os.h"
#include "store/internal.h"
#include "store/projects/project_deletion.h"
#include "store/sql.h"

#define DAY_MS         UINT64_C(86400000)
#define SHARES         10u /* of the kept space; a project may send one a day */
#define STOPPED_FILE   "stopped"
#define FILE_BYTES_MAX (1u << 20)

static constexpr int64_t ACTIVE_MS = 30 * DAY_MS;

/* NULL without memory, and the project then goes uncounted. */
static struct allowance *entry_of(struct allowances *all, int64_t project)
{
    for (size_t i = 0; i < all->count; i++) {
        if (all->list[i].project == project) {
            return &all->list[i];
        }
    }
    if (!ARRAY_RESERVE(all->list, all->count, all->cap, 16)) {
        return NULL;
    }
    all->list[all->count] = (struct allowance){.project = project};
    return &all->list[all->count++];
}

/* The file has a project's number on each line. */
static struct allowances *loaded(struct store *s)
{
    struct allowances *all = &s->account.allowances;
    char path[OS_PATH_BYTES] NOT_ZEROED;
    struct buf text = {0};
    struct err e = {0};

    if (all->loaded) {
        return all;
    }
    all->loaded = true;
    int r = path_join(path, s->data, "reserve/" STOPPED_FILE, &e);
    r = r != 0 ? r : os_load_file(path, FILE_BYTES_MAX, &text, &e);
    if (r != 0 && e.os_errno != ENOENT) {
        log_line(LOG_WARN, "store", "stopped projects get a new daily allowance: %s", e.text);
    } else if (r == 0) {
        buf_put_char(&text, '\0');
        char *at = text.ptr;
        for (int64_t project; !text.failed && (project = strtoll(at, &at, 10)) > 0;) {
            struct allowance *entry = entry_of(all, project);

            if (entry != NULL) {
                entry->stopped = true;
            }
        }
    }
    buf_free(&text);
    return all;
}

/* After a failure, the next tick tries again. */
static void save(struct store *s, struct allowances *all)
{
    char dir[OS_PATH_BYTES];
    struct buf text = {0};

    for (size_t i = 0; i < all->count; i++) {
        if (all->list[i].stopped) {
            buf_printf(&text, "%lld\n", (long long)all->list[i].project);
        }
    }
    all->unsaved = text.failed || path_join(dir, s->data, "reserve", NULL) != 0 ||
                   os_mkdir_exist_ok(dir, 0700) != 0 ||
                   os_replace_in(dir, STOPPED_FILE, buf_slice(&text), &(struct err){0}) != 0;
    buf_free(&text);
}

static struct allowance *today(struct store *s, int64_t project)
{
    struct allowance *entry = entry_of(loaded(s), project);
    uint64_t day = os_clock_real_ms() / DAY_MS;

    if (entry != NULL && entry->day != day) {
        entry->day = day;
        entry->sent_bytes = 0;
    }
    return entry;
}

static bool others_are_active(const struct allowances *all, int64_t project)
{
    return all->active[1] != 0 || (all->active[0] != 0 && all->active[0] != project);
}

void allowance_note_active(struct store *s, int64_t project)
{
    int64_t *active = s->account.allowances.active;

    if (active[0] == 0) {
        active[0] = project;
        disk_reserve_set_has_events(true);
    } else if (active[0] != project) {
        active[1] = project;
    }
}

/* After a failure, the last result stays. */
static void find_active(struct store *s, struct allowances *all)
{
    static const char sql[] =
        "SELECT min(project), nullif(max(project), min(project))"
        " FROM (SELECT project FROM project_counters LEFT JOIN delivery_state USING (project)"
        "  WHERE (pending_events > 0 OR last_success_ms > ?1)"
        "  AND " PROJECT_IS_LIVE("project") " LIMIT 2)";
    int64_t since_ms = (int64_t)os_clock_real_ms() - ACTIVE_MS;

    if (sql_numbers(s->db, sql, SQL_ARGS(SQL_INT(since_ms)), all->active, &(struct err){}) == 0) {
        disk_reserve_set_has_events(all->active[0] != 0);
    }
}

bool allowance_covers(struct store *s, const struct account_project *p, uint64_t bytes)
{
    const struct disk_reserve *disk = &s->account.disk;
    uint64_t queued = (uint64_t)MAX(p->bytes + p->d_bytes, 0);

    /* A full disk refuses everyone, and that is no project's fault. */
    if (s->account.disk_full || disk_reserve_room(disk, queued) >= disk->kept_bytes ||
        !others_are_active(&s->account.allowances, p->id)) {
        return true;
    }
    const struct allowance *entry = today(s, p->id);

    return entry == NULL || (!entry->stopped && entry->sent_bytes + p->public_bytes + bytes <=
                                                    disk->kept_bytes / SHARES);
}

int allowance_refuse(struct store *s, int64_t project, struct err *e)
{
    struct allowance *entry = today(s, project);

    if (entry != NULL && !entry->stopped) {
        entry->stopped = true;
        save(s, &s->account.allowances);
    }
    (void)err_set(e, ERR_STORAGE_LIMIT,
                  "the disk is nearly full, and the rest is kept for projects that send little");
    return refusals_report(s, REFUSAL_ALLOWANCE, project, e);
}

void allowance_charge(struct store *s, int64_t project, uint64_t bytes)
{
    struct allowance *entry = today(s, project);

    if (entry != NULL) {
        entry->sent_bytes += bytes;
    }
}

/* It takes a share more than the kept space, so that the space which merges and checkpoints give
 * back for a moment does not count as freed. */
void allowance_tick(struct store *s)
{
    const struct account *a = &s->account;
    struct allowances *all = loaded(s);
    uint64_t room = disk_reserve_room(&a->disk, (uint64_t)MAX(a->committed.pending_bytes, 0));
    bool freed = room >= a->disk.kept_bytes + a->disk.kept_bytes / SHARES;

    find_active(s, all);
    for (size_t i = 0; i < all->count; i++) {
        if (all->list[i].stopped && (freed || !others_are_active(all, all->list[i].project))) {
            all->list[i].stopped = false;
            all->unsaved = true;
            refusals_forget(s, REFUSAL_ALLOWANCE, all->list[i].project);
        }
    }
    if (all->unsaved) {
        save(s, all);
    }
}

/* deliver_retention: keeps the scheduled purges in line with the projects' settings.
 *
 * The settings are polled, and a project whose rules have changed is rescheduled in batches, one
 * for each iteration of the main loop. Nothing is stored, so a start reschedules every project.
 * A late or failed pass deletes nothing early, because each purge reads the rules itself. */
#include <stddef.h>
#include <string.h>

#include "base/log.h"
#include "files/delivery/deliver_internal.h"
#include "files/package/delivery_reader.h"
#include "files/package/purge_schedule.h"
#include "os/os.h"
#include "store/sql.h"
#include "store/store.h"

#define POLL_MS   2000
#define NAME_SIZE (UPLOAD_PROJECT_MAX + 1)

struct applied {
    char project[NAME_SIZE];
    uint32_t rules;
};

static int add_to_checksum(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    uint32_t *checksum = ctx;

    (void)e;
    for (int i = 0; i < sqlite3_column_count(row); i++) {
        struct slice text = db_column(row, i);
        *checksum = text.len > 0 ? crc32c(*checksum, text.ptr, text.len) : *checksum;
    }
    return 0;
}

/* Starts a pass over all projects, and one over the waiting packages, if any setting has changed or
 * a deletion may have ended a retention. */
static int poll_settings(struct deliver *d, struct err *e)
{
    struct deliver_retention *state = &d->retention;
    struct sqlite3 *store = NULL;
    uint32_t checksum = 0;
    int r = delivery_reader_open(d->options->data, STORE_FILE, &store, e);

    if (r == 0 && store != NULL) {
        r = sql_each(store, "SELECT * FROM artifact_projects ORDER BY project", NULL,
                     add_to_checksum, &checksum, e);
        r = r != 0 ? r
                   : sql_each(store, "SELECT step FROM project_deletions WHERE finished_ms IS NULL",
                              nullptr, add_to_checksum, &checksum, e);
    }
    sqlite3_close(store);
    if (r != 0 || (state->current && checksum == state->settings)) {
        return r;
    }
    state->settings = checksum;
    state->current = true;
    deliver_follow_begin(d);
    d->disks.due_ns = 0;
    return purge_schedule_projects(d->index, &state->queue, e);
}

/* Returns NULL if the project has no entry. */
static char *find_applied(const struct deliver_retention *state, const char *project)
{
    for (size_t at = 0; at < state->applied.len; at += sizeof(struct applied)) {
        if (strcmp(state->applied.ptr + at, project) == 0) {
            return state->applied.ptr + at;
        }
    }
    return NULL;
}

/* One batch of the last project in the queue. Sets *damaged if the index is. */
static int reschedule(struct deliver *d, bool *damaged, struct err *e)
{
    struct deliver_retention *state = &d->retention;
    struct applied now = {0};
    struct retention_rules rules;

    memcpy(now.project, state->queue.ptr + state->queue.len - NAME_SIZE, NAME_SIZE);
    int r = retention_rules_read(&d->sinks, now.project, &rules, e);
    char *before = find_applied(state, now.project);
    now.rules = retention_rules_checksum(&rules);
    if (before == NULL ||
        memcmp(before + offsetof(struct applied, rules), &now.rules, sizeof now.rules) != 0) {
        state->cursor = (struct local_copy_cursor){0};
    } else if (!state->in_project) {
        state->cursor.done = true;
    }
    if (r == 0 && !state->cursor.done) {
        r = purge_schedule_apply(d->index, now.project, &rules, deliver_now_ms(), &state->cursor,
                                 e);
        *damaged = r == ERR_CORRUPT;
    }
    retention_rules_free(&rules);
    now.rules = r == 0 ? now.rules : ~now.rules; /* the next pass repeats a failed project */
    if (before != NULL) {
        memcpy(before, &now, sizeof now);
    } else {
        buf_put(&state->applied, &now, sizeof now);
    }
    if (r == 0 && state->applied.failed) {
        buf_free(&state->applied);
        state->applied = (struct buf){0};
        r = err_set(e, ERR_NO_MEMORY, "out of memory for the projects' retentions");
    }
    state->in_project = r == 0 && !state->cursor.done;
    state->queue.len -= state->in_project ? 0 : NAME_SIZE;
    return r;
}

int deliver_retention_step(struct deliver *d, struct err *e)
{
    struct deliver_retention *state = &d->retention;
    uint64_t now_ns = os_clock_mono_ns();
    struct err why = {0};
    bool damaged = false;

    if (now_ns < state->due_ns) {
        return 0;
    }
    int r = state->queue.len == 0 ? poll_settings(d, &why) : reschedule(d, &damaged, &why);
    if (damaged) {
        return err_set(e, r, "%s", why.text);
    }
    if (r != 0 && now_ns >= state->warn_due_ns) {
        log_line(LOG_WARN, "deliver", "cannot apply the projects' retention yet: %s", why.text);
        state->warn_due_ns = now_ns + DELIVER_BACKOFF_MS * NS_PER_MS;
    }
    state->current = state->current && r == 0;
    state->due_ns = state->queue.len > 0 ? now_ns : now_ns + POLL_MS * NS_PER_MS;
    return 0;
}

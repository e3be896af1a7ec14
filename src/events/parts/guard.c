/* The guard's lifetime and its job. An idle step only looks at the times of four directories. */
#include <errno.h>
#include <stdio.h>

#include "base/log.h"
#include "base/problem.h"
#include "base/thread.h"
#include "events/parts/guard_internal.h"
#include "os/file.h"
#include "os/os.h"
#include "store/sql.h"

#define RETRY_MS        500u
#define SCRUB_STEP_NS   (100 * NS_PER_MS)
#define SCRUB_PERIOD_NS (UINT64_C(24) * 3600 * 1000 * NS_PER_MS)
#define SCRUB_REST      50u /* times as long as the reading took */

static const struct problem_kind lost_events = {
    "engine_events_lost", "Delivered events are missing or damaged", LOSS_REMEDY, true};
static const struct problem_kind damaged_copy = {
    "engine_copy_damaged", "A table that is a copy of other data is damaged",
    "It is filled again automatically while the engine runs and deliveries are not paused.", false};
static const struct problem_kind unchecked = {
    "engine_unchecked", "The engine's data cannot be checked",
    "Check the free space and permissions of the data directory.", false};

/* Static, because a request's thread may outlive delivery. */
static struct guard guard = {.lock = PTHREAD_MUTEX_INITIALIZER};

atomic_bool guard_recovering;

int guard_begin_recovery(struct err *e)
{
    return atomic_exchange(&guard_recovering, true)
               ? err_set(e, ERR_CONFLICT, "the server is still running another recovery")
               : 0;
}

bool guard_is_damage(int code, struct slice message)
{
    /* Failures to open, read, decompress or verify a file. A query's own input can cause some of
     * them, but then the message names no part. */
    static const int codes[] = {
        CODE_READ_AFTER_EOF,    CODE_CANNOT_READ_ALL_DATA, CODE_COMPRESSED_SIZE_TOO_LARGE,
        CODE_CHECKSUM_MISMATCH, CODE_CANNOT_READ_FILE,     CODE_CANNOT_OPEN_FILE,
        CODE_NO_SUCH_FILE,      CODE_NO_FILE_IN_PART,      CODE_BAD_FILE_SIZE_IN_PART,
        CODE_CORRUPTED_DATA,    CODE_CANNOT_DECOMPRESS,    CODE_UNKNOWN_CODEC,
        CODE_STD_EXCEPTION};
    bool in_part = message.len != 0 && (memmem(message.ptr, message.len, "store/", 6) != NULL ||
                                        memmem(message.ptr, message.len, " part ", 6) != NULL);

    for (size_t i = 0; i < sizeof codes / sizeof *codes; i++) {
        if (codes[i] == code) {
            return in_part || (code != CODE_READ_AFTER_EOF && code != CODE_CANNOT_READ_ALL_DATA &&
                               code != CODE_STD_EXCEPTION);
        }
    }
    return false;
}

void guard_suspect(void)
{
    guard.suspected = true;
}

bool guard_has_lost_events(void)
{
    return guard.lost_events;
}

bool guard_take_persons_stale(void)
{
    return atomic_exchange(&guard.persons_stale, false);
}

/* ---- the inventory ---- */

static void report(struct guard *g)
{
    for (int table = 0; table < ENGINE_TABLES; table++) {
        const struct problem_kind *kind = table == ENGINE_EVENTS ? &lost_events : &damaged_copy;
        size_t count = inventory_count_losses(&g->inventory, (enum engine_table)table);
        const struct part *first = parts_begin(&g->inventory.losses);
        char text[LOSS_TEXT_BYTES];

        if (count == 0) {
            problem_clear(kind, engine_table_names[table]);
            continue;
        }
        while ((int)first->table != table) {
            first++;
        }
        loss_describe(first, text);
        problem_raise(kind, engine_table_names[table],
                      count == 1 ? "%s" : "%s; `tallyman verify` lists all %zu parts", text, count);
    }
    g->lost_events = inventory_count_losses(&g->inventory, ENGINE_EVENTS) != 0;
}

/* The inventory must not list a part whose name a power cut could still undo. */
static int sync_tables(const struct part_inventory *v, struct err *e)
{
    bool synced[ENGINE_TABLES][PLACE_DETACHED] = {0};
    char dir[OS_PATH_BYTES];

    FOR_EACH_PART (p, &v->parts) {
        struct part place = *p;

        place.name[0] = '\0';
        part_path(dir, v->data, &place);
        int r = synced[p->table][p->place] ? 0 : os_sync_dir(dir);
        if (r != 0 && r != -ENOENT) {
            return err_os(e, r, "sync", dir);
        }
        synced[p->table][p->place] = true;
    }
    return 0;
}

int guard_commit(struct guard *g, struct err *e)
{
    struct buf text = {0};
    int r = 0;

    report(g);
    inventory_put(&g->inventory, &text);
    if (text.failed) {
        r = err_set(e, ERR_NO_MEMORY, "out of memory for the parts");
    } else if (!slice_eq(buf_slice(&text), buf_slice(&g->saved))) {
        r = sync_tables(&g->inventory, e);
        r = r != 0 ? r : os_replace_in(g->inventory.data, INVENTORY_FILE, buf_slice(&text), e);
    }
    buf_free(r == 0 ? &g->saved : &text);
    g->saved = r == 0 ? text : g->saved;
    return r;
}

static int survey(struct guard *g, bool stopped, struct err *e)
{
    uint64_t now_ms = os_clock_real_ms();
    int r = 0;

    if (!g->loaded) {
        inventory_close(&g->inventory);
        r = inventory_load(&g->inventory, g->inventory.data, e);
        g->loaded = r >= 0;
        buf_clear(&g->saved);
        inventory_put(&g->inventory, &g->saved);
    }
    r = r < 0 ? r : inventory_survey(&g->inventory, stopped, e);
    FOR_EACH_PART (p, &g->inventory.leftovers) {
        if (r == 0) {
            log_line(LOG_INFO, "guard", "removing the broken part %s of %s; no rows are lost",
                     p->name, engine_table_names[p->table]);
            r = part_remove(g->inventory.data, p, e);
        }
    }
    g->surveyed_ms = r == 0 ? now_ms : 0;
    return r;
}

static bool has_changed(const struct guard *g)
{
    char dir[OS_PATH_BYTES];
    bool seen[ENGINE_TABLES] = {0};
    struct os_stat st;
    struct err ignored;

    FOR_EACH_PART (p, &g->inventory.parts) {
        struct part place = *p;

        place.name[0] = '\0';
        part_path(dir, g->inventory.data, &place);
        /* The margin covers coarse file times. */
        if (!seen[p->table] && (os_stat(dir, &st) != 0 || st.mtime_ms + 2000 > g->surveyed_ms)) {
            return true;
        }
        seen[p->table] = true;
    }
    for (int table = 0; table < ENGINE_TABLES; table++) {
        struct part place;

        if (!seen[table] && parts_find_table(g->inventory.data, EVENTS_DATABASE,
                                             engine_table_names[table], &place, &ignored) == 0) {
            part_path(dir, g->inventory.data, &place);
            if (os_stat(dir, &st) == 0 && st.mtime_ms + 2000 > g->surveyed_ms) {
                return true;
            }
        }
    }
    return g->surveyed_ms == 0 || g->surveyed_ms > os_clock_real_ms();
}

/* Without an inventory, as after an upgrade or a restore, the queue shows what to expect. */
static int check_table_exists(struct guard *g, struct store *store, struct err *e)
{
    const char *data = g->inventory.data;
    int64_t delivered = 0;
    struct part table;

    if (!os_is_missing(data, INVENTORY_FILE) || !os_is_missing(data, "clickhouse-identity")) {
        return 0;
    }
    int r = parts_find_table(data, EVENTS_DATABASE, EVENTS_TABLE, &table, e);
    r = r != 0
            ? r
            : db_number(store_db(store), "SELECT count(*) FROM delivery_state", 0, &delivered, e);
    if (r == 0 && delivered != 0 && table.table_id[0] == '\0') {
        inventory_add_unknown_loss(&g->inventory);
    }
    return r;
}

void guard_open(const char *data, struct store *store)
{
    struct guard *g = &guard;
    struct err e = {0};

    g->inventory.data = data;
    int r = survey(g, true, &e);
    r = r != 0 ? r : check_table_exists(g, store, &e);
    r = r != 0 ? r : inventory_review(&g->inventory, NULL, &e);
    r = r != 0 ? r : guard_commit(g, &e);
    if (r != 0) {
        problem_raise(&unchecked, "", "%s", e.text);
    }
}

void guard_retire(const char *data)
{
    struct part_inventory v;
    struct err e = {0};
    int r = inventory_load(&v, data, &e);

    if (r == 1 && inventory_count_losses(&v, ENGINE_EVENTS) == 0) {
        r = os_remove_in(data, INVENTORY_FILE, &e);
    }
    if (r < 0) {
        log_line(LOG_WARN, "guard", "%s", e.text);
    }
    inventory_close(&v);
}

/* ---- reading every part ---- */

static bool precedes(const struct part *a, const struct part *b)
{
    return a->table != b->table ? a->table < b->table : a->first < b->first;
}

static const struct part *next_to_scrub(const struct guard *g)
{
    const struct part *next = NULL;

    FOR_EACH_PART (p, &g->inventory.parts) {
        if (precedes(&g->scrubbed, p) && (next == NULL || precedes(p, next))) {
            next = p;
        }
    }
    return next;
}

/* A pass runs after each start and daily, with rests. One that a failed query asks for runs at full
 * speed and rests afterwards, so that repeating the query cannot keep the disk busy. */
static int scrub(struct guard *g, struct err *e)
{
    uint64_t start_ns = os_clock_mono_ns();
    bool asked =
        !g->urgent && start_ns >= g->next_urgent_ns && atomic_exchange(&g->suspected, false);
    int r = 0;

    if (asked || (!g->scrubbing && start_ns >= g->next_scrub_ns)) {
        g->scrubbed = (struct part){0};
        g->scrubbing = true;
        g->urgent = asked;
        g->next_urgent_ns = asked ? start_ns : g->next_urgent_ns;
    } else if (!g->scrubbing || (!g->urgent && start_ns < g->next_scrub_ns)) {
        return 0;
    }
    while (r == 0 && g->scrubbing && os_clock_mono_ns() - start_ns < SCRUB_STEP_NS) {
        const struct part *p = next_to_scrub(g);

        g->scrubbing = p != NULL;
        r = p != NULL ? inventory_check_part(&g->inventory, p, &g->stopping, e) : 0;
        g->scrubbed = p != NULL && r == 0 ? *p : g->scrubbed;
    }
    uint64_t rest_ns = (os_clock_mono_ns() - start_ns) * SCRUB_REST;
    g->next_urgent_ns += g->urgent ? rest_ns : 0;
    g->next_scrub_ns = start_ns + (g->scrubbing ? rest_ns : SCRUB_PERIOD_NS);
    g->urgent = g->urgent && g->scrubbing;
    return r != 0 ? r : 1;
}

/* Its failures are problems of their own. */
int guard_step(struct job *job, struct err *e)
{
    struct guard *g = &guard;

    if (pthread_mutex_trylock(&g->lock) != 0) {
        return 0;
    }
    bool changed = has_changed(g);
    int r = changed ? survey(g, false, e) : 0;
    r = r != 0 ? r : scrub(g, e);
    if (r == 1 || (r == 0 && changed)) {
        r = guard_commit(g, e);
    }
    if (r == 0) {
        problem_clear(&unchecked, NULL);
    } else if (!g->stopping) {
        g->surveyed_ms = 0;
        report(g);
        problem_raise(&unchecked, "", "%s", e->text);
    }
    if (g->urgent && r == 0) {
        job->next_ms = 0;
    }
    bool repairs =
        parts_count(&g->inventory.losses) > inventory_count_losses(&g->inventory, ENGINE_EVENTS);
    r = repairs && guard_repair_copies(g, job->clickhouse, e) != 0
            ? job_waits(job, RETRY_MS, e->text)
            : 0;
    mutex_unlock(&g->lock);
    return r;
}

static bool note_failure(int code)
{
    bool damage = guard_is_damage(code, SLICE(""));

    if (damage) {
        guard_suspect();
    }
    return damage;
}

/* No erasure could reach a detached part, and after the exchange it would count as a loss. Returns
 * ERR_CORRUPT if a part in use is damaged. */
static int check_next_table(struct guard *g, struct err *e)
{
    struct buf found = {0};
    int r = parts_list(g->inventory.data, ENGINE_NEXT, &found, e);

    FOR_EACH_PART (p, &found) {
        if (r == 0 && p->place == PLACE_DETACHED) {
            r = part_remove(g->inventory.data, p, e);
        }
    }
    FOR_EACH_PART (p, &found) {
        if (r == 0 && part_is_active(&found, p)) {
            r = part_check_files(g->inventory.data, p, CHECK_CONTENTS, &g->stopping, e);
            r = r == ERR_NOT_FOUND ? 0 : r;
        }
    }
    buf_free(&found);
    return r;
}

/* The inventory lists the new table's parts before the old table may be dropped. */
static int watch_exchange(table_exchange_fn *exchange, struct script *s, struct err *e)
{
    struct guard *g = &guard;

    mutex_lock(&g->lock);
    int r = check_next_table(g, e);
    r = r != 0 ? r : survey(g, false, e);
    r = r != 0 ? r : guard_commit(g, e);
    if (r == 0 && g->lost_events) {
        r = err_set(e, ERR_CONFLICT, "the migration waits until the lost events are settled");
    } else if (r == 0) {
        exchange(s);
        r = survey(g, false, e);
        r = r != 0 ? r : guard_commit(g, e);
    }
    mutex_unlock(&g->lock);
    return r;
}

void guard_attach(struct clickhouse_options *target)
{
    guard.target = target;
    guard.stopping = false;
    target->query_table->failed = note_failure;
    target->query_table->watch_exchange = watch_exchange;
    report(&guard);
}

void guard_stop(void)
{
    guard.stopping = true;
}

void guard_close(void)
{
    struct guard *g = &guard;
    struct err e = {0};

    mutex_lock(&g->lock); /* waits for a request to notice the stop */
    if (g->loaded && (survey(g, false, &e) != 0 || guard_commit(g, &e) != 0)) {
        log_line(LOG_WARN, "guard", "%s", e.text);
    }
    inventory_close(&g->inventory);
    buf_free(&g->saved);
    g->loaded = false;
    mutex_unlock(&g->lock);
}

/* ---- requests ---- */

int guard_request(guard_work_fn *work, void *ctx, struct guard_report *out, struct err *e)
{
    struct guard *g = &guard;

    if (g->target == NULL) {
        return err_set(e, ERR_CONFLICT, "this server does not use the embedded engine");
    }
    mutex_lock(&g->lock);
    int r = g->stopping ? err_set(e, ERR_NOT_READY, "the server is stopping") : survey(g, false, e);
    r = r != 0 ? r : inventory_check_all(&g->inventory, false, &g->stopping, e);
    r = r != 0 ? r : guard_commit(g, e);
    r = r != 0 || work == NULL ? r : work(g, ctx, e);
    if (r == 0) {
        *out = (struct guard_report){0, inventory_count_losses(&g->inventory, ENGINE_EVENTS)};
        FOR_EACH_PART (p, &g->inventory.parts) {
            out->parts += p->table == ENGINE_EVENTS;
        }
    }
    mutex_unlock(&g->lock);
    return r;
}

int guard_count_needed_parts(enum engine_table table, int64_t *count, struct err *e)
{
    struct guard *g = &guard;

    mutex_lock(&g->lock);
    int r = survey(g, false, e);
    r = r != 0 ? r : guard_commit(g, e);
    *count = g->lost_events ? INT32_MAX : 0;
    FOR_EACH_PART (p, &g->inventory.parts) {
        *count += p->table == table;
    }
    mutex_unlock(&g->lock);
    return r;
}

int guard_check(struct guard_report *out, struct err *e)
{
    return guard_request(NULL, NULL, out, e);
}

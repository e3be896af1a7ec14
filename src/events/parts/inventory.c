/* Decides which parts are lost, from directory listings and checksums. */
#include "events/parts/inventory.h"

#include <inttypes.h>
#include <stdio.h>

#define UNKNOWN_ID "00000000-0000-0000-0000-000000000000"
/* A listing is not atomic, so one can miss both a merged part and its sources. */
#define LISTINGS_MAX 3

void inventory_close(struct part_inventory *v)
{
    buf_free(&v->parts);
    buf_free(&v->losses);
    buf_free(&v->leftovers);
}

/* ---- losses ---- */

static bool is_lost(const struct part_inventory *v, const struct part *p)
{
    FOR_EACH_PART (loss, &v->losses) {
        if (part_contains(loss, p)) {
            return true;
        }
    }
    return false;
}

static void add_loss(struct part_inventory *v, const struct part *p, enum part_state state)
{
    struct part loss = *p;
    int n = snprintf(loss.name, sizeof loss.name, "%s_%" PRIu64 "_%" PRIu64 "_%" PRIu64,
                     p->partition, p->first, p->last, p->level);

    if (p->mutation != 0 && n > 0 && (size_t)n < sizeof loss.name) {
        (void)snprintf(loss.name + n, sizeof loss.name - (size_t)n, "_%" PRIu64, p->mutation);
    }
    loss.state = state;
    loss.place = PLACE_LOCAL;
    if (!is_lost(v, p)) {
        parts_add(&v->losses, &loss);
    }
}

void inventory_add_unknown_loss(struct part_inventory *v)
{
    const struct part loss = {.table = ENGINE_EVENTS, .table_id = UNKNOWN_ID, .partition = "all"};

    add_loss(v, &loss, PART_MISSING);
}

bool loss_is_unknown(const struct part *loss)
{
    return strcmp(loss->table_id, UNKNOWN_ID) == 0;
}

size_t inventory_count_losses(const struct part_inventory *v, enum engine_table table)
{
    size_t count = 0;

    FOR_EACH_PART (loss, &v->losses) {
        count += loss->table == table;
    }
    return count;
}

void inventory_drop_settled(struct part_inventory *v)
{
    size_t kept = 0;

    FOR_EACH_PART (loss, &v->losses) {
        if (loss->state != PART_SOUND) {
            parts_begin(&v->losses)[kept++] = *loss;
        }
    }
    v->losses.len = kept * sizeof(struct part);
}

void loss_describe(const struct part *loss, char out[LOSS_TEXT_BYTES])
{
    if (loss_is_unknown(loss)) {
        (void)snprintf(out, LOSS_TEXT_BYTES,
                       "events were delivered, but their table is gone or the file " INVENTORY_FILE
                       " is damaged");
    } else {
        (void)snprintf(out, LOSS_TEXT_BYTES, "part %s of %s is %s", loss->name,
                       engine_table_names[loss->table],
                       loss->state == PART_DAMAGED ? "damaged" : "missing");
    }
}

/* ---- the survey ---- */

/* True if a broken part came from a merge or mutation whose sources are all still there. */
static bool is_redundant(const struct part_inventory *v, const struct buf *found,
                         const struct part *p)
{
    struct buf sources = {0};
    int64_t rows = 0;
    /* An insert can have level 1. A part of that name is then a later insert, not its source. */
    bool inserted = p->first == p->last && p->level <= 1 && p->mutation == 0;

    FOR_EACH_PART (other, found) {
        if (other != p && other->place != PLACE_DETACHED && part_contains(p, other) &&
            (!inserted || other->level < p->level)) {
            parts_add(&sources, other);
        }
    }
    FOR_EACH_PART (source, &sources) {
        rows += part_is_active(&sources, source) ? part_rows(v->data, source) : 0;
    }
    bool redundant = !is_lost(v, p) && parts_cover(&sources, p) && rows >= part_rows(v->data, p);
    buf_free(&sources);
    return redundant;
}

/* A starting engine falls back on the sources of such a part, so they count as the active ones.
 * Few parts still have their sources, and judge_active checks the files of the others. */
static int set_aside_redundant(struct part_inventory *v, struct buf *found, struct err *e)
{
    for (size_t i = 0; i < parts_count(found);) {
        struct part *p = &parts_begin(found)[i++];
        bool has_sources = part_is_active(found, p) && is_redundant(v, found, p);
        int r = has_sources ? part_check_files(v->data, p, CHECK_SIZES, NULL, e) : 0;

        if (r == ERR_CORRUPT) {
            parts_add(&v->leftovers, p);
            *p = parts_begin(found)[parts_count(found) - 1];
            found->len -= sizeof *p;
            i = 0;
        } else if (r != 0 && r != ERR_CORRUPT && r != ERR_NOT_FOUND) {
            return r;
        }
    }
    return 0;
}

/* The session table drops and replaces partitions, and notices missing rows by its own count. */
static bool is_missing(const struct part *p, enum engine_table table, const struct buf *found)
{
    return p->table == table && table != ENGINE_SESSIONS && !parts_cover(found, p);
}

static bool covers_inventory(const struct part_inventory *v, enum engine_table table,
                             const struct buf *found)
{
    FOR_EACH_PART (p, &v->parts) {
        if (is_missing(p, table, found)) {
            return false;
        }
    }
    return true;
}

static const struct part *find_same(const struct buf *list, const struct part *p)
{
    FOR_EACH_PART (other, list) {
        if (part_overlaps(other, p) && strcmp(other->name, p->name) == 0) {
            return other;
        }
    }
    return NULL;
}

/* The engine's prefixes. A part without one was detached by an operator. */
static void judge_detached(struct part_inventory *v, const struct buf *found, const struct part *p)
{
    if (strncmp(p->name, "broken", 6) != 0 && strncmp(p->name, "unexpected", 10) != 0) {
        return;
    }
    if (part_rows(v->data, p) == 0 || is_redundant(v, found, p)) {
        parts_add(&v->leftovers, p);
    } else {
        add_loss(v, p, PART_MISSING);
    }
}

static int judge_active(struct part_inventory *v, struct part *p, bool stopped, struct buf *next,
                        struct err *e)
{
    const struct part *known = find_same(&v->parts, p);
    bool seen = known != NULL && !stopped;
    int r = seen ? 0 : part_check_files(v->data, p, CHECK_SIZES, NULL, e);

    if (known == NULL && part_rows(v->data, p) == 0) {
        return 0;
    }
    p->fingerprint =
        known != NULL && (seen || r != 0) ? known->fingerprint : part_fingerprint(v->data, p);
    if (r == ERR_CORRUPT) {
        add_loss(v, p, PART_DAMAGED);
    }
    parts_add(next, p);
    return r == ERR_CORRUPT || r == ERR_NOT_FOUND ? 0 : r;
}

static int survey_table(struct part_inventory *v, enum engine_table table, bool stopped,
                        struct buf *next, struct err *e)
{
    struct buf found = {0};
    int r = 0, listings = 0;

    do {
        buf_clear(&found);
        r = parts_list(v->data, table, &found, e);
    } while (r == 0 && !covers_inventory(v, table, &found) && ++listings < LISTINGS_MAX);
    r = r != 0 || !stopped ? r : set_aside_redundant(v, &found, e);
    FOR_EACH_PART (p, &v->parts) {
        if (r == 0 && is_missing(p, table, &found) && !part_was_migrated(v->data, p)) {
            add_loss(v, p, PART_MISSING);
        }
    }
    FOR_EACH_PART (p, &found) {
        if (r == 0 && p->place == PLACE_DETACHED) {
            judge_detached(v, &found, p);
        } else if (r == 0 && part_is_active(&found, p)) {
            r = judge_active(v, p, stopped, next, e);
        }
    }
    buf_free(&found);
    return r;
}

int inventory_survey(struct part_inventory *v, bool stopped, struct err *e)
{
    struct buf next = {0};
    int r = 0;

    buf_clear(&v->leftovers);
    for (int table = 0; r == 0 && table < ENGINE_TABLES; table++) {
        r = survey_table(v, (enum engine_table)table, stopped, &next, e);
    }
    if (r == 0 && (next.failed || v->losses.failed)) {
        r = err_set(e, ERR_NO_MEMORY, "out of memory for the parts");
    }
    buf_free(r == 0 ? &v->parts : &next);
    v->parts = r == 0 ? next : v->parts;
    return r;
}

/* ---- contents ---- */

int inventory_check_part(struct part_inventory *v, const struct part *p, const atomic_bool *cancel,
                         struct err *e)
{
    int r = part_check_files(v->data, p, CHECK_CONTENTS, cancel, e);

    if (r == ERR_CORRUPT) {
        add_loss(v, p, PART_DAMAGED);
    }
    return r == ERR_CORRUPT || r == ERR_NOT_FOUND ? 0 : r;
}

int inventory_review(struct part_inventory *v, const atomic_bool *cancel, struct err *e)
{
    int r = 0;

    FOR_EACH_PART (loss, &v->losses) {
        const struct part *p = find_same(&v->parts, loss);

        if (r == 0 && p != NULL && p->fingerprint == loss->fingerprint) {
            r = part_check_files(v->data, p, CHECK_CONTENTS, cancel, e);
            /* A new part may have taken the name since the fingerprint was stored. */
            if (r == 0 && part_fingerprint(v->data, p) == loss->fingerprint) {
                loss->state = PART_SOUND;
            }
            r = r == ERR_CORRUPT || r == ERR_NOT_FOUND ? 0 : r;
        }
    }
    inventory_drop_settled(v);
    return r;
}

int inventory_check_all(struct part_inventory *v, bool stopped, const atomic_bool *cancel,
                        struct err *e)
{
    int r = inventory_survey(v, stopped, e);

    r = r != 0 ? r : inventory_review(v, cancel, e);
    FOR_EACH_PART (p, &v->parts) {
        r = r != 0 ? r : inventory_check_part(v, p, cancel, e);
    }
    return r;
}

/* inventory: DATA/engine-parts, the parts that the embedded engine must have and those it has lost.
 * It lies outside engine/, so that it also shows a removed or replaced directory.
 * docs/internals/engine-guard.md explains the design. Everything blocks. */
#ifndef GUARD_INVENTORY_H
#define GUARD_INVENTORY_H

#include <stdatomic.h>

#include "events/parts/parts.h"

#define INVENTORY_FILE "engine-parts"
/* Has a line for each loss of events that was settled, and for each restore. Backups include it. */
#define REPAIRS_FILE     "engine-repairs"
#define REPAIR_ACCEPTED  "accepted"
#define REPAIR_RECOVERED "recovered"

#define LOSS_REMEDY                                                                        \
    "Run `tallyman engine recover BACKUP`. If no backup has the events, `tallyman engine " \
    "accept-loss` gives them up."

struct part_inventory {
    const char *data;
    struct buf parts;     /* active parts that hold rows */
    struct buf losses;    /* missing or damaged parts */
    struct buf leftovers; /* broken parts whose rows are all in other parts */
};
void inventory_close(struct part_inventory *v);

/* ---- inventory_file.c ---- */
/* Returns 1 if there is a file, 0 if not, or an error. A damaged file counts as an unknown loss. */
int inventory_load(struct part_inventory *v, const char *data, struct err *e) MUST_CHECK;
void inventory_parse(struct part_inventory *v, struct slice text);
void inventory_put(const struct part_inventory *v, struct buf *out);
/* Counts the lines of REPAIRS_FILE that end with the word. */
int inventory_count_repairs(const char *data, const char *word, struct err *e) MUST_CHECK;
int inventory_commit_repair(const char *data, const char *word, struct err *e) MUST_CHECK;
/* Records that `data` continues from the backup made at this time, if it has the engine's table. */
int inventory_commit_restore(const char *data, const char *made_at, struct err *e) MUST_CHECK;
/* 1 if a block number means the same rows in `data` as in the backup at `tree`, 0 if a repair has
 * moved rows or a restore has used the numbers again, or an error. */
int inventory_shares_blocks(const char *data, const char *tree, const char *made_at,
                            struct err *e) MUST_CHECK;

/* ---- inventory.c ---- */
/* Compares the inventory with the engine's directories and updates it in memory. Only the file
 * sizes of new parts are checked, or of all parts if the engine is `stopped`. */
int inventory_survey(struct part_inventory *v, bool stopped, struct err *e) MUST_CHECK;
/* Reads one of v->parts in full, and adds it to the losses if it is damaged. */
int inventory_check_part(struct part_inventory *v, const struct part *p, const atomic_bool *cancel,
                         struct err *e) MUST_CHECK;
/* Forgets the losses whose parts have been put back intact. */
int inventory_review(struct part_inventory *v, const atomic_bool *cancel, struct err *e) MUST_CHECK;
/* All three, for every part. */
int inventory_check_all(struct part_inventory *v, bool stopped, const atomic_bool *cancel,
                        struct err *e) MUST_CHECK;

/* Events are gone, but nothing says which parts held them. */
void inventory_add_unknown_loss(struct part_inventory *v);
bool loss_is_unknown(const struct part *loss);
size_t inventory_count_losses(const struct part_inventory *v, enum engine_table table);
/* Removes the losses whose state the caller has set to PART_SOUND. */
void inventory_drop_settled(struct part_inventory *v);
#define LOSS_TEXT_BYTES 220
void loss_describe(const struct part *loss, char out[LOSS_TEXT_BYTES]);

#endif

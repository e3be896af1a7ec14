/* Backs up a table with cold parts as an ordinary local table, so a restore needs no bucket. */
#ifndef BACKUP_BACKUP_COLD_H
#define BACKUP_BACKUP_COLD_H

#include "backup/backup.h"
#include "net/net.h"

struct cold_snapshot {
    char parts[128]; /* holds every part in full; relative to the data directory */
    char table[128]; /* where they belong */
    bool empty;
};

/* Also true if that cannot be determined. */
bool backup_is_tiered(const struct backup *b);
/* Has the engine write all parts, as of one instant, to the local disk. */
int backup_cold_snapshot(struct backup *b, struct net *engine, struct cold_snapshot *out,
                         struct err *e) MUST_CHECK;
void backup_cold_remove_snapshots(const struct backup *b);
/* Copies the table's definition without the storage policy and the TTL. */
int backup_cold_definition(struct backup *b, const char *path, struct err *e) MUST_CHECK;

#endif

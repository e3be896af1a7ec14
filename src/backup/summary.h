/* summary: what an operator must know about a restored tallyman.sqlite. It changes nothing. */
#ifndef BACKUP_SUMMARY_H
#define BACKUP_SUMMARY_H

#include "base/buf.h"
#include "base/err.h"

/* The buffers hold JSON arrays of objects, or nothing. */
struct restore_summary {
    struct buf differences; /* project, setting, restored, newest */
    struct buf paused;      /* what, command */
    struct buf erased;      /* as erased_records_put writes; carry_forward fills it */
    bool compared;          /* with a newer backup */
    struct err error;       /* why the arrays are incomplete */
};

/* `newer` is the path of the newest backup's database in the current schema, or NULL. */
void summary_read(const char *data, const char *newer, bool undoes_deletions,
                  struct restore_summary *out);
void summary_free(struct restore_summary *summary);

#endif

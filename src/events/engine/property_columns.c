/* The comments of the columns name other projects' keys, so they are read on a connection of the
 * owner, which no project's statement reaches. */
#include "events/engine/property_columns.h"

#include "base/thread.h"
#include "events/engine/run.h"

/* The last list of columns, which takes longer than a small query does. */
static struct {
    pthread_mutex_t lock;
    unsigned changing; /* statements that are running */
    uint64_t changes;  /* statements that have begun or ended */
    bool valid;
    struct buf sql, rows;
} last = {.lock = PTHREAD_MUTEX_INITIALIZER};

static void note_change(bool begins)
{
    mutex_lock(&last.lock);
    last.changing = begins ? last.changing + 1 : last.changing - 1;
    last.changes++;
    last.valid = false;
    mutex_unlock(&last.lock);
}

void property_change_begin(void)
{
    note_change(true);
}

void property_change_end(void)
{
    note_change(false);
}

bool property_ask(struct library_conn *c, const struct library_params *params, struct slice sql,
                  struct buf *rows)
{
    struct library_answer a;

    library_run(c, sql, SLICE("TSVRaw"), params, &a);
    bool ok = a.error.len == 0;
    buf_put_slice(rows, a.data);
    library_answer_free(&a);
    return ok && !rows->failed;
}

bool property_ask_owner(void *ctx, struct slice sql, struct buf *rows)
{
    struct library_conn c = {0};

    (void)ctx;
    mutex_lock(&last.lock);
    uint64_t changes = last.changes;
    bool known = last.valid && slice_eq(buf_slice(&last.sql), sql);
    if (known) {
        buf_put_slice(rows, buf_slice(&last.rows));
    }
    mutex_unlock(&last.lock);
    if (known || library_open(&c, run_options, &(struct err){0}) != 0) {
        return known;
    }
    bool ok = property_ask(&c, NULL, sql, rows);
    library_close(&c);
    mutex_lock(&last.lock);
    if (ok && last.changing == 0 && last.changes == changes) {
        buf_free(&last.sql);
        buf_free(&last.rows);
        buf_put_slice(&last.sql, sql);
        buf_put_slice(&last.rows, buf_slice(rows));
        last.valid = !last.sql.failed && !last.rows.failed;
    }
    mutex_unlock(&last.lock);
    return ok;
}

/* backup_parts: the contents of the embedded engine's parts. A restore fills the other tables
 * again, so only events_v2 counts. */
#include "backup/backup.h"
#include "events/clickhouse/guard/inventory.h"

#define PREFIX "engine: "

static int first_loss(struct part_inventory *v, int r, struct err *e)
{
    char text[LOSS_TEXT_BYTES];

    FOR_EACH_PART (loss, &v->losses) {
        if (r == 0 && loss->table == ENGINE_EVENTS) {
            loss_describe(loss, text);
            r = err_set(e, ERR_CORRUPT, PREFIX "%.110s", text);
        }
    }
    inventory_close(v);
    return r;
}

int backup_add_remedy(struct err *e)
{
    const struct err cause = *e;
    const char *loss = strstr(cause.text, PREFIX);

    return loss == NULL ? cause.code
                        : err_set(e, ERR_CORRUPT, "%.120s. No backup was made. " LOSS_REMEDY, loss);
}

int backup_check_engine(const struct backup *b, struct err *e)
{
    struct part_inventory v;

    if (b->options.replace) {
        return 0;
    }
    int r = inventory_load(&v, b->data, e);
    r = r < 0 ? r : inventory_survey(&v, !b->live, e);
    r = r != 0 ? r : inventory_review(&v, NULL, e);
    r = first_loss(&v, r, e);
    return r == ERR_CORRUPT ? backup_add_remedy(e) : r;
}

int backup_prove_parts(const char *tree, struct err *e)
{
    struct part_inventory v = {.data = tree};

    return first_loss(&v, inventory_check_all(&v, true, NULL, e), e);
}

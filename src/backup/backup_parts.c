/* backup_parts: the contents of the embedded engine's parts. A restore fills the other tables
 * again, so only events_v2 counts. */
#include "backup/backup.h"
#include "events/parts/inventory.h"
#include "events/schema/events_schema.h"
#include "store/queue/delivered.h"

#define PREFIX "engine: "

static int first_loss(struct part_inventory *v, int r, struct err *lost, struct err *e)
{
    char text[LOSS_TEXT_BYTES];

    FOR_EACH_PART (loss, &v->losses) {
        if (r == 0 && loss->table == ENGINE_EVENTS) {
            loss_describe(loss, text);
            r = err_set(e, ERR_CORRUPT, PREFIX "%.110s", text);
            *lost = *e;
        }
    }
    inventory_close(v);
    return r;
}

int backup_add_remedy(int r, const struct err *lost, struct err *e)
{
    return lost->code == 0
               ? r
               : err_set(e, ERR_CORRUPT, "%.120s. No backup was made. " LOSS_REMEDY, lost->text);
}

/* The backup has failed already, so a failure here only leaves the loss to the daily check. */
void backup_tell_server_of_loss(const struct backup *b)
{
    const struct client_request request = {
        .path = "/api/v1/engine/check", .post = true, .body = SLICE("{}")};
    struct client_target target = b->target;
    struct client *client = nullptr;
    struct client_answer response = {};
    struct err ignored;

    target.retry_s = 0;
    if (client_open(&client, &target, &ignored) == 0) {
        ignored.code = client_do(client, &request, &response, &ignored);
    }
    client_answer_free(&response);
    client_close(client);
}

/* 1 if the operator has removed the engine or moved to an external ClickHouse, 0, or an error. */
static int has_left_engine(const struct backup *b, struct err *e)
{
    struct part table;
    const char *newest = b->tree[0] != '\0' ? b->tree : b->data;
    int r = parts_find_table(newest, EVENTS_DATABASE, EVENTS_TABLE, &table, e);

    if (r != 0) {
        return r;
    }
    return table.table_id[0] == '\0' ? 1 : backup_exists(b->data, "clickhouse-identity", e);
}

/* --replace does not excuse a loss in a table that is in use. A merge hides the gap, so a restore
 * or a recovery would take such a backup as complete. */
int backup_check_engine(const struct backup *b, struct err *e)
{
    struct part_inventory v;
    struct err lost = {0};
    int r = b->options.replace ? has_left_engine(b, e) : 0;

    if (r != 0) {
        return r < 0 ? r : 0;
    }
    r = inventory_load(&v, b->data, e);
    r = r < 0 ? r : inventory_survey(&v, !b->live, e);
    r = r != 0 ? r : inventory_review(&v, NULL, e);
    r = first_loss(&v, r, &lost, e);
    /* The previous backup of the embedded engine may have the events that the server misses. */
    if (r == 0 && !os_is_missing(b->data, INVENTORY_FILE)) {
        char loss[LOSS_DETAIL_BYTES];

        delivered_read_loss(b->data, loss);
        r = loss[0] != '\0' ? err_set(&lost, ERR_CORRUPT, PREFIX "%.110s", loss) : 0;
    }
    return backup_add_remedy(r, &lost, e);
}

int backup_prove_parts(const char *tree, struct backup_part_hashes *hashes, struct err *lost,
                       struct err *e)
{
    struct part_inventory v = {.data = tree};
    int r = inventory_survey(&v, true, e);

    r = r != 0 ? r : inventory_review(&v, nullptr, e);
    FOR_EACH_PART (p, &v.parts) {
        char dir[OS_PATH_BYTES];

        part_path(dir, tree, p);
        if (r == 0 && !backup_part_matches_hashes(hashes, dir)) {
            r = inventory_check_part(&v, p, nullptr, e);
        }
    }
    return first_loss(&v, r, lost, e);
}

void backup_count_events(const char *tree, bool external, struct backup_about *about)
{
    const struct captured_counts counts = store_count_captured(tree);
    struct backup_held *held = &about->held;
    struct buf parts = {0};

    about->captured = counts.accepted;
    held->elsewhere = counts.any_delivered && (external || strcmp(about->engine, "absent") == 0);
    held->rows = counts.undelivered;
    held->known = parts_list(tree, ENGINE_EVENTS, &parts, &(struct err){0}) == 0;
    FOR_EACH_PART (p, &parts) {
        if (p->place != PLACE_DETACHED && part_is_active(&parts, p)) {
            int64_t rows = part_rows(tree, p);

            held->known = held->known && rows >= 0;
            held->rows += (uint64_t)rows;
        }
    }
    held->known = held->known && (counts.accepted != 0 || held->rows != 0);
    buf_free(&parts);
}

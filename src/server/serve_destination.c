/* Two files show where events last went. The embedded engine keeps its inventory, which a start
 * with an external ClickHouse removes, and an external table's identity is recorded. Backups have
 * neither file, so a restored directory accepts any destination; its deliveries are paused. */
#include "server/serve_destination.h"

#include "events/clickhouse/clickhouse_copy.h"
#include "events/parts/inventory.h"
#include "os/file.h"
#include "store/paused.h"
#include "store/replication/node_state.h"

int engine_holds_events(const char *data, struct err *e)
{
    struct buf parts = {0};
    bool found = false;
    int r = parts_list(data, ENGINE_EVENTS, &parts, e);

    FOR_EACH_PART (part, &parts) {
        found = found || part_rows(data, part) != 0;
    }
    buf_free(&parts);
    return r != 0 ? r : found;
}

/* From a successful final copy until deliveries resume, both places have all delivered events. */
static bool is_copied(const char *data)
{
    struct paused paused;

    paused_read(data, &paused);
    return paused.on && strcmp(paused.reason, PAUSED_AFTER_COPY) == 0;
}

static int check_embedded(const char *data, struct sqlite3 *db, struct err *e)
{
    int64_t delivered = 0;

    if (os_is_missing(data, IDENTITY_FILE) || !os_is_missing(data, INVENTORY_FILE) ||
        is_copied(data)) {
        return 0;
    }
    int r = db_number(db, "SELECT count(*) FROM delivery_state", 0, &delivered, e);
    if (r != 0 || delivered == 0) {
        return r;
    }
    return err_set(e, ERR_USAGE,
                   "earlier events are in an external ClickHouse, but clickhouse_url is not set. "
                   "Its URL is in the file " IDENTITY_FILE
                   " in the data directory. To leave those events there and use the embedded "
                   "engine, delete that file");
}

static int check_external(const struct config *c, struct err *e)
{
    struct part_inventory inventory;
    bool known = !os_is_missing(c->data, IDENTITY_FILE);
    int r = inventory_load(&inventory, c->data, e);
    /* An inventory with a loss outlasts a move. */
    bool moved = known && inventory_count_losses(&inventory, ENGINE_EVENTS) != 0;

    inventory_close(&inventory);
    if (moved || (is_copied(c->data) &&
                  !clickhouse_was_elsewhere(c->data, c->clickhouse_url, c->clickhouse_database))) {
        return 0;
    }
    r = r <= 0 ? r : engine_holds_events(c->data, e);
    if (r <= 0) {
        return r;
    }
    return err_set(
        e, ERR_USAGE,
        "the embedded engine has events that this ClickHouse may lack. Start without "
        "clickhouse_url or clickhouse_shards, and run `tallyman clickhouse copy --final` with the "
        "new settings. To go on without those events, move engine/ out of the data directory");
}

int destination_check(const struct config *c, struct sqlite3 *db, struct err *e)
{
    if (c->clickhouse_url[0] != '\0') {
        return check_external(c, e);
    }
    return c->engine ? check_embedded(c->data, db, e) : 0;
}

/* verify_engine: the delivered events' section of `tallyman verify`. */
#ifndef CLI_VERIFY_ENGINE_H
#define CLI_VERIFY_ENGINE_H

#include "events/parts/inventory.h"
#include "store/queue/delivered.h"

struct engine_report {
    struct part_inventory inventory;
    char missing[LOSS_DETAIL_BYTES]; /* what the server has counted, unless parts are lost */
};

/* Reads every part. Call inventory_close in any case. */
int verify_engine(struct engine_report *report, const char *data, bool live,
                  struct err *e) MUST_CHECK;
void verify_engine_put_json(struct buf *b, const struct engine_report *report);
void verify_engine_print(const struct engine_report *report);

#endif

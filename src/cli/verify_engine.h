/* verify_engine: the embedded engine's section of `tallyman verify`. */
#ifndef CLI_VERIFY_ENGINE_H
#define CLI_VERIFY_ENGINE_H

#include "events/guard/inventory.h"

/* Reads every part. Call inventory_close in any case. */
int verify_engine(struct part_inventory *v, const char *data, bool live, struct err *e) MUST_CHECK;
void verify_engine_put_json(struct buf *b, const struct part_inventory *v);
void verify_engine_print(const struct part_inventory *v);

#endif

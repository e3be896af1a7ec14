/* deliver_lookup: answers the server's questions about what a destination holds (lookup.h).
 *
 * It has threads of its own and never uses the index, so a destination that hangs delays no
 * delivery, and a long scan no answer. */
#ifndef FILES_DELIVERY_DELIVER_LOOKUP_H
#define FILES_DELIVERY_DELIVER_LOOKUP_H

#include "files/delivery/deliver.h"

/* A failure is logged, and deliveries go on. Borrows the options. */
void deliver_lookup_start(const struct deliver_options *options);
/* False if a thread is stuck and was left behind. */
bool deliver_lookup_stop(void);

#endif

/* activity: the last 15 minutes of the main counters, kept in memory for the console's charts. */
#ifndef API_OPERATIONS_ACTIVITY_H
#define API_OPERATIONS_ACTIVITY_H

#include "api/manage.h"

/* Event loop, about once a second: takes a sample if one is due. */
void activity_tick(const struct manage *m);

#endif

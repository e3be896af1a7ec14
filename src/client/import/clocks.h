/* Keeps a --timezone that is meant for one input from shifting another, whose format implies UTC.
 * An export that does have local times gets its zone in a command of its own. */
#ifndef CLIENT_IMPORT_CLOCKS_H
#define CLIENT_IMPORT_CLOCKS_H

#include "client/import/event.h"

/* Start with a zeroed one. */
struct import_clocks {
    struct import_clock_use {
        char file[256]; /* the first with such times, or empty */
        bool in_more_files, shifted;
    } use[IMPORT_CLOCK_UNKNOWN + 1];
};

/* Notes that the zone applies to a time in this file, and whether it changes that time. */
void import_clocks_add(struct import_clocks *c, const char *file, enum import_clock clock,
                       bool shifted);
/* Whether the zone shifts a service's export, and also applies to times of another kind. */
bool import_clocks_conflict(const struct import_clocks *c);
/* Prints which files to import apart. */
void import_clocks_report(const struct import_clocks *c);

#endif

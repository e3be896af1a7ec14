/* Finds what an import would do to its project beyond adding history: count twice what live events
 * have recorded, or send old events to a webhook. Each is reported as a doubt (messages.h).
 * Only new events have such an effect, so an import that is complete can always be repeated. */
#ifndef CLIENT_IMPORT_EFFECTS_H
#define CLIENT_IMPORT_EFFECTS_H

#include "client/import/event.h"
#include "client/import/import.h"
#include "client/import/project.h"

/* Set the first five fields and zero the others. Then `project` may be read from the server. */
struct import_effects {
    const struct import_options *options;
    struct import_messages *messages;
    const struct client *client;   /* as for import_open; NULL without a server */
    uint64_t retry_s;              /* likewise */
    struct client_request dry_run; /* the import's request, with dry_run=true */
    struct import_project project;
    struct import_effect {
        bool is_possible;
        struct import *probe; /* gets the events that would have it; NULL if all count as new */
        struct import_totals probed;
    } overlap, webhook;
    char overlap_file[512]; /* with the line: the first event in a live period */
    uint64_t overlap_line;
    int64_t overlap_start_us; /* of the earliest period that an event is in */
    int64_t earliest_us;      /* of all events, if there are any */
    bool has_events;
    bool overlaps_segment; /* one of the overlapping events is a Segment call */
    bool looks_live;       /* the overlapping events would count as live once they are stored */
    struct buf name;       /* of the current event */
};

void import_effects_add(struct import_effects *fx, const char *file, uint64_t line,
                        const struct import_event *event);
/* Call it once, after the last event. It waits for the server, and reports the effects. */
void import_effects_settle(struct import_effects *fx);
void import_effects_free(struct import_effects *fx);

#endif

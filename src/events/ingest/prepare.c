/* Does all the work on an event's text that the store job and the sink would otherwise do: it finds
 * the columns, picks what persons need, compresses and checksums. */
#include "events/clickhouse/event_parts.h"
#include "events/ingest/internal.h"
#include "events/persons/person_rules.h"
#include "store/queue/event_row.h"

int capture_prepare(struct capture_batch *b, struct capture_event *events, size_t count,
                    struct err *e)
{
    /* Otherwise the texts are pieces of the body, which has been checked. */
    bool rewritten = b->import || b->project->enrich || b->redacted;
    struct event_parts parts = {0};
    bool memory = true;

    b->arena.limit_bytes = 0; /* what follows is bounded by the size of the texts */
    for (struct capture_event *ev = events; memory && ev < events + count; ev++) {
        memory = ev->outcome != CAPTURE_STORED ||
                 (event_parts_locate(&parts, &ev->ev, !rewritten, NULL) == 0 &&
                  person_rules_prepare(&ev->ev, parts.properties, &b->arena, &ev->for_person) &&
                  event_row_pack(&ev->ev, &b->arena));
    }
    event_parts_free(&parts);
    return memory ? 0 : err_set(e, ERR_NO_MEMORY, "out of memory for the events of a request");
}

/* Decides inside an import's job which of its lines are not stored: those of erased users, and in a
 * dry run all of them.
 *
 * An export has no event IDs of this server, so an event's own time says whether it came before an
 * erasure. Its UUID plays no part, and new IDs therefore bring nothing back. */
#include "events/ingest/internal.h"
#include "events/persons/person_rules.h"
#include "store/mutations/suppression.h"
#include "store/queue/receipts.h"

int import_mark_erased(struct capture_batch *b, struct store *s, struct err *e)
{
    struct erased_ids erased;
    int r = erased_ids_open(&erased, store_db(s), b->project->id, b->project->name, e);

    for (size_t i = 0; r == 0 && i < b->count; i++) {
        struct capture_event *ev = &b->event[i];
        bool found = false;

        if (ev->outcome == CAPTURE_STORED) {
            r = erased_ids_cover(&erased, ev->ev.distinct_id, ev->ev.timestamp_us, &found, e);
        }
        ev->outcome = found ? CAPTURE_ERASED : ev->outcome;
    }
    r = r != 0 ? r : import_mark_erased_persons(b, &erased, e);
    erased_ids_close(&erased);
    return r;
}

int import_find_duplicates(struct capture_batch *b, struct store *s, struct err *e)
{
    for (size_t i = 0; i < b->count; i++) {
        struct capture_event *ev = &b->event[i];

        if (ev->outcome != CAPTURE_STORED || ev->receipt.repeat || ev->lost_id != 0) {
            continue;
        }
        int r = receipts_find(s, b->project->id, &ev->ev.uuid, &ev->receipt.event_id, e);
        if (r < 0) {
            return r;
        }
        ev->receipt.repeat = r > 0;
    }
    return 0;
}

/* Inside an import's job: adds what the request has stored to the import's record. */
#include "base/ensure.h"
#include "events/ingest/internal.h"
#include "store/queue/imports.h"

/* Such a row would count as a duplicate now, and be gone a moment later. */
int import_check_undos(struct capture_batch *b, struct store *s, struct err *e)
{
    bool holds = false;
    int r = imports_holds_receipts(store_db(s), b->project->id, &holds, e);

    for (size_t i = 0; r == 0 && holds && i < b->count; i++) {
        const struct capture_event *ev = &b->event[i];
        enum imports_step step = IMPORTS_KEPT;
        int64_t id = 0;

        if (ev->outcome == CAPTURE_STORED && ev->receipt.repeat) {
            r = imports_undone_with(store_db(s), ev->receipt.event_id, &id, &step, e);
        }
        if (id != 0 && step < IMPORTS_UNDONE) {
            return err_set(e, ERR_MUTATION_PENDING,
                           "import %lld has some of these rows, and is still being undone; see "
                           "`tallyman import list`, and import the rows afterwards",
                           (long long)id);
        }
    }
    return r;
}

int import_record(struct capture_batch *b, struct store *s, bool changed_persons, struct err *e)
{
    struct imports_batch stored = {.project = b->project->id,
                                   .received_ms = b->received_ms,
                                   .token = b->record.token,
                                   .name = b->record.name.len > 0 ? b->record.name : SLICE(""),
                                   .source = b->source,
                                   .actor = b->record.actor,
                                   .changed_persons = changed_persons};

    for (size_t i = 0; i < b->count; i++) {
        const struct capture_event *ev = &b->event[i];

        if (ev->outcome == CAPTURE_STORED && !ev->receipt.repeat) {
            stored.first_id = stored.events == 0 ? ev->receipt.event_id : stored.first_id;
            ensure(ev->receipt.event_id == stored.first_id + stored.events);
            stored.events++;
        }
    }
    bool is_new = stored.events > 0 || changed_persons;
    return is_new && stored.token.len > 0 ? imports_record(s, &stored, e) : 0;
}

/* An inclusion proof holds the hashes of everything to the left of its event. The verifier starts
 * from those of the first proof and adds each event. The result equals those of the last proof plus
 * its event only if the events are exactly the tree's leaves between the two. */
#include "history/proofs/log_export.h"

#include <inttypes.h>

#include "json/canon.h"
#include "json/read.h"
#include "json/write.h"

#define EXPORT_TYPE "\"tallyman/export/v1\""

static const char *const proof_fields[] = {[EXPORT_FIRST] = "first_proof",
                                           [EXPORT_LAST] = "last_proof",
                                           [EXPORT_CONSISTENCY] = "consistency_proof"};

void log_export_put_proof(struct buf *out, enum log_export_proof which, struct slice proof)
{
    buf_printf(out, "{\"%s\":", proof_fields[which]);
    json_put_string(out, proof);
    buf_put_cstr(out, ",\"type\":" EXPORT_TYPE "}\n");
}

bool log_export_has_proof(struct slice text, enum log_export_proof which)
{
    struct slice unused;

    return json_member(text, slice_cstr(proof_fields[which]), &unused);
}

static int refuse(struct err *e, const char *why)
{
    return err_set(e, ERR_CORRUPT, "%s", why);
}

static int open_proof(const struct log_export *x, struct slice object, enum log_export_proof which,
                      struct log_proof *out, struct err *e)
{
    struct json_iter it = json_iter_object(object);
    struct slice name, proof, type;

    if (!json_next_member(&it, &name, &proof) || !slice_eq(name, slice_cstr(proof_fields[which])) ||
        !json_next_member(&it, &name, &type) || !slice_eq(name, SLICE("type")) ||
        !slice_eq(type, SLICE(EXPORT_TYPE)) || json_next_member(&it, &name, &type)) {
        return err_set(e, ERR_CORRUPT,
                       "expected an object with only the fields \"%s\" and \"type\":" EXPORT_TYPE,
                       proof_fields[which]);
    }
    enum log_proof_kind kind = which == EXPORT_CONSISTENCY ? PROOF_CONSISTENCY : PROOF_INCLUSION;
    return log_proof_open_field(proof, kind, x->verifier, out, e);
}

/* Without a period, only an end of the export can be a neighbour. take_last_proof excuses the last
 * event. Whoever holds the export could cut off both ends anyway. */
static int account_for_payload(struct log_export *x, const struct log_event *event, struct err *e)
{
    struct log_absent *absent = &x->result->period.absent;
    bool is_neighbour = x->period != nullptr
                            ? !log_period_includes(x->period, event)
                            : x->result->period.events == 0 && event->omits_payload;

    if (event->has_payload && event->is_erasure) {
        (void)log_absent_take_erasure(absent, &event->uuid, event->payload);
    }
    if (event->has_payload || event->was_null || is_neighbour) {
        return 0;
    }
    return log_absent_add(absent, &event->uuid, event->source, e);
}

static int take_event(struct log_export *x, struct slice object, struct err *e)
{
    struct log_proof *p = x->result;
    struct log_event event = {0};
    int r = log_event_open(object, &x->scratch, &event, e);

    if (r != 0) {
        return r;
    }
    if (x->state != EXPORT_EVENTS) {
        return refuse(e, "an event follows the proofs of erasures");
    }
    if (p->period.events == 0) {
        if (!merkle_includes(p->size, p->root, p->position, event.leaf, &p->path)) {
            return refuse(e, "the first proof does not lead from this event to the signed root");
        }
        x->leaves = merkle_prefix_before(p->size, p->position, &p->path);
        p->period.first = event;
    } else if (strcmp(event.id, p->period.last.id) <= 0) {
        return refuse(e, "the event is repeated or out of order");
    } else if (x->leaves.size == p->size) {
        return refuse(e, "the export has more events than its checkpoint covers");
    }
    merkle_prefix_add(&x->leaves, event.leaf);
    if (x->period != NULL) {
        log_period_count(x->period, &event);
    }
    r = account_for_payload(x, &event, e);
    p->period.last = event;
    p->period.events++;
    p->period.absent_payloads += event.has_payload ? 0 : 1;
    return r;
}

/* The erasures after this line are proved under its checkpoint. */
static int take_consistency_proof(struct log_export *x, struct slice object, struct err *e)
{
    struct log_proof *p = x->result, *later = &x->later;

    if (p->period.later_size != 0) {
        return refuse(e, "the export has a second consistency proof");
    }
    int r = open_proof(x, object, EXPORT_CONSISTENCY, later, e);
    if (r != 0) {
        return r;
    }
    if (strcmp(later->origin, p->origin) != 0 || later->position != p->size ||
        later->size <= p->size ||
        !merkle_extends(later->size, later->root, p->size, p->root, &later->path)) {
        return refuse(e, "the later checkpoint does not extend the export's own");
    }
    p->period.later_size = later->size;
    x->state = EXPORT_ERASURES;
    return 0;
}

/* The line is a single proof, as `tallyman proof` prints it. */
static int take_erasure(struct log_export *x, struct slice object, struct err *e)
{
    const struct log_proof *checkpoint = x->result->period.later_size != 0 ? &x->later : x->result;
    struct log_proof proof = {};
    struct log_event event = {};
    int r = log_proof_open(object, x->verifier, &proof, e);

    r = r != 0 ? r : log_event_open(buf_slice(&proof.subject), &x->scratch, &event, e);
    if (r == 0 && !log_proof_same_checkpoint(&proof, checkpoint)) {
        r = refuse(e, "the erasure is proved under another checkpoint than the export's");
    } else if (r == 0 && !(event.is_erasure && event.has_payload)) {
        r = refuse(e, "the proved event is not an erasure with its payload");
    } else if (r == 0) {
        (void)log_absent_take_erasure(&x->result->period.absent, &event.uuid, event.payload);
        x->state = EXPORT_ERASURES;
    }
    log_proof_free(&proof);
    return r;
}

static int check_last_proof(const struct log_export *x, const struct log_proof *last, struct err *e)
{
    const struct log_proof *p = x->result;

    if (!log_proof_same_checkpoint(p, last)) {
        return refuse(e, "the first and last proofs have different checkpoints");
    }
    if (p->period.events == 0) {
        return refuse(e, "the export has no events");
    }
    if (last->position + 1 != x->leaves.size) {
        return err_set(e, ERR_CORRUPT,
                       "events were removed or added: the export has %" PRIu64
                       ", but its proofs are for the indexes %" PRIu64 " to %" PRIu64,
                       p->period.events, p->position, last->position);
    }
    if (!merkle_includes(p->size, p->root, last->position, p->period.last.leaf, &last->path)) {
        return refuse(e, "the last proof does not lead from the last event to the signed root");
    }
    struct merkle_prefix proven = merkle_prefix_before(p->size, last->position, &last->path);
    merkle_prefix_add(&proven, p->period.last.leaf);
    if (!merkle_prefix_equal(&proven, &x->leaves)) {
        return refuse(e, "the events do not lead to the signed root: one of them was replaced");
    }
    return 0;
}

static int take_last_proof(struct log_export *x, struct slice object, struct err *e)
{
    struct log_proof last = {0};
    int r = open_proof(x, object, EXPORT_LAST, &last, e);

    r = r != 0 ? r : check_last_proof(x, &last, e);
    log_proof_free(&last);
    if (r == 0 && x->period == nullptr && x->result->period.last.omits_payload) {
        log_absent_excuse(&x->result->period.absent, &x->result->period.last.uuid);
    }
    if (r == 0) {
        x->result->kind = PROOF_EXPORT;
        x->result->has_payload = x->result->period.absent_payloads == 0;
        x->state = EXPORT_CLOSED;
    }
    return r;
}

/* The canonical form undoes any reformatting, and refuses duplicate fields. */
static int canonicalize(struct log_export *x, struct slice line, struct err *e)
{
    struct canon_error flaw = {0};

    x->canon = x->canon != NULL ? x->canon : canon_new();
    buf_clear(&x->object);
    int r = x->canon != NULL ? canon_json(x->canon, line, &x->object, &flaw) : ERR_NO_MEMORY;
    if (r == ERR_NO_MEMORY) {
        return err_set(e, r, "out of memory for an event");
    }
    if (r != 0) {
        return err_set(e, ERR_CORRUPT, "invalid JSON at byte %" PRIu64 ": %s", flaw.offset,
                       flaw.text);
    }
    return 0;
}

int log_export_take(struct log_export *x, struct slice line, struct err *e)
{
    if (x->state == EXPORT_CLOSED) {
        return refuse(e, "the file continues after the export's last proof");
    }
    int r = canonicalize(x, line, e);
    if (r != 0) {
        return r;
    }
    struct slice object = buf_slice(&x->object);
    if (x->state == EXPORT_EMPTY) {
        x->state = EXPORT_EVENTS;
        return open_proof(x, object, EXPORT_FIRST, x->result, e);
    }
    /* An event's first field in canonical order. This spares searching each event for a proof. */
    bool is_event = slice_starts(object, SLICE("{\"batch_id\":"));
    if (!is_event && log_export_has_proof(object, EXPORT_LAST)) {
        return take_last_proof(x, object, e);
    }
    if (!is_event && log_export_has_proof(object, EXPORT_CONSISTENCY)) {
        return take_consistency_proof(x, object, e);
    }
    if (!is_event && slice_starts(object, SLICE("{\"event\":"))) {
        return take_erasure(x, object, e);
    }
    if (!is_event && log_export_has_proof(object, EXPORT_FIRST)) {
        return refuse(e, "another export begins here, and the one before it is incomplete; write "
                         "each export to its own file");
    }
    return take_event(x, object, e);
}

int log_export_finish(const struct log_export *x, struct err *e)
{
    if (x->state != EXPORT_CLOSED) {
        return refuse(e, "the export is incomplete: it ends without its last proof");
    }
    return 0;
}

void log_export_free(struct log_export *x)
{
    log_proof_free(&x->later);
    canon_free(x->canon);
    buf_free(&x->object);
    buf_free(&x->scratch);
}

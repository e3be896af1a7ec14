/* replay --proof. The first response is read only up to its first event. That event's proof is
 * printed ahead of it, and the proof's checkpoint is the end of the replay. --neighbours reads one
 * event on each side of the period in the same way. */
#include "cli/replay.h"
#include "cli/replay_proof.h"
#include "term/output.h"
#include "json/read.h"

#define VERB "replay"

/* Reads the first event that the options select into *event, which stays empty if there is none. */
static int hold_event(struct replay *p, struct buf *event)
{
    p->held = event;
    int code = replay_all(p);
    p->held = NULL;
    return code;
}

/* The last event before the period. */
static int hold_earlier_neighbour(struct replay *p, struct buf *event)
{
    const struct event_filter period = p->filter;

    p->filter = (struct event_filter){.until = period.since};
    p->has_last = true;
    p->last = 1;
    int code = hold_event(p, event);
    p->has_last = false;
    p->filter = period;
    return code;
}

/* The event after the last printed one, or the history's first. */
static int hold_later_neighbour(struct replay *p, struct buf *event)
{
    const struct event_filter period = p->filter;

    p->filter = (struct event_filter){0};
    p->last_id = p->printed_id;
    p->limit = p->printed + 1;
    p->has_limit = true;
    int code = hold_event(p, event);
    p->filter = period;
    return code;
}

/* Prints the held event. A neighbour belongs to another period, so its payload is left out. */
static void print_held(struct replay *p, struct slice event, bool is_neighbour)
{
    struct json_iter members = json_iter_object(event);
    const char *from = event.ptr;

    for (struct slice name, value; is_neighbour && json_next_member(&members, &name, &value);) {
        if (slice_eq(name, SLICE("payload"))) {
            output_put(slice_of(event.ptr, (size_t)(from - event.ptr)));
            event = slice_from(event, (size_t)(value.ptr + value.len - event.ptr));
            break;
        }
        from = value.ptr + value.len;
    }
    output_put(event);
    output_put(SLICE("\n"));
    p->printed++;
    p->printed_id = p->last_id;
}

/* Prints the events after the first. */
static int continue_export(struct replay *p, const struct log_proof *first)
{
    /* If the user chose both the checkpoint and the end, an end beyond it fails the last proof. */
    bool has_end =
        p->has_limit || p->has_last || p->filter.until != NULL || p->filter.before != NULL;
    uint64_t covered = p->size > 0 && has_end ? UINT64_MAX : first->size - first->position;

    replay_turn_last_into_limit(p);
    p->limit = p->has_limit && p->limit < covered ? p->limit : covered;
    p->has_limit = true;
    return replay_all(p);
}

static int add_later_neighbour(struct replay *p, const struct log_proof *first)
{
    struct buf event = {0};
    bool covered = first->position + p->printed < first->size;
    int code = covered ? hold_later_neighbour(p, &event) : EXIT_DONE;

    if (event.len > 0) {
        print_held(p, buf_slice(&event), true);
    } else if (code == EXIT_DONE) {
        output_error(VERB,
                     "warning: the checkpoint has no event after the period, so `check` cannot "
                     "show that it is complete; %s",
                     p->size > 0 ? "use a larger --size" : "append one, and export it again");
    }
    buf_free(&event);
    return code;
}

enum first_event { FIRST_EARLIER, FIRST_INSIDE, FIRST_LATER };

static int hold_first_event(struct replay *p, struct buf *event, enum first_event *which)
{
    int code = p->neighbours ? hold_earlier_neighbour(p, event) : EXIT_DONE;

    *which = FIRST_EARLIER;
    if (code == EXIT_DONE && event->len == 0) {
        *which = FIRST_INSIDE;
        code = hold_event(p, event);
    }
    if (code == EXIT_DONE && event->len == 0 && p->neighbours) {
        *which = FIRST_LATER;
        code = hold_later_neighbour(p, event);
    }
    return code;
}

int replay_export(struct replay *p)
{
    struct buf first_event = {0};
    struct log_proof first = {0};
    enum first_event which;
    int code = hold_first_event(p, &first_event, &which);

    code = code != EXIT_DONE ? code : replay_proof_check_access(p->client);
    if (code == EXIT_DONE && first_event.len == 0) {
        output_error(VERB, "%s",
                     p->neighbours ? "the history has no events, so there is nothing to prove"
                                   : "the period has no events; --neighbours proves that");
        code = EXIT_FAILED;
    }
    if (code == EXIT_DONE) {
        code = replay_proof_begin(p->client, p->last_id.text, p->size, &first);
    }
    if (code == EXIT_DONE) {
        print_held(p, buf_slice(&first_event), which != FIRST_INSIDE);
        code = which != FIRST_LATER ? continue_export(p, &first) : EXIT_DONE;
    }
    if (code == EXIT_DONE && p->neighbours && which != FIRST_LATER) {
        code = add_later_neighbour(p, &first);
    }
    if (code == EXIT_DONE) {
        code = replay_proof_end(p->client, p->printed_id.text, p->printed, &first);
    }
    buf_free(&first_event);
    return code;
}

/* replay --proof. The first response is read only up to its first event. That event's proof is
 * printed ahead of it, and the proof's checkpoint is the end of the replay. --neighbours reads one
 * event on each side of the period in the same way. Every failure leaves out the last proof. */
#include "cli/replay.h"
#include "cli/replay_proof.h"
#include "history/proofs/log_period.h"
#include "os/os.h"
#include "term/output.h"
#include "json/read.h"

#define VERB "replay"

static bool keep_event(void *ctx, struct slice event)
{
    buf_put_slice(ctx, event);
    return false;
}

/* Reads the first event that the options select into *event, which stays empty if there is none. */
static int hold_event(struct replay *p, struct buf *event)
{
    p->divert = keep_event;
    p->divert_ctx = event;
    int code = replay_all(p);
    p->divert = nullptr;
    if (event->failed) {
        output_error(VERB, "out of memory for an event");
        return EXIT_FAILED;
    }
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
static int print_held(struct replay *p, struct slice event, bool is_neighbour)
{
    struct json_iter members = json_iter_object(event);
    const char *from = event.ptr;
    struct err e = {};

    if (!is_neighbour && replay_note_erasure(p, event, &e) != 0) {
        output_error(VERB, "%s", e.text);
        return EXIT_FAILED;
    }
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
    return EXIT_DONE;
}

/* Takes the first event after the period. */
static int check_closing_time(struct slice event)
{
    char observed_at[TIMEFMT_MS_LEN + 1];
    struct err e = {};

    if (!json_member_text(event, SLICE("observed_at"), observed_at, sizeof observed_at)) {
        output_error(VERB, "the event after the period has no valid observed_at");
        return EXIT_FAILED;
    }
    if (log_period_check_closing_time(observed_at, os_clock_real_ms(), &e) != 0) {
        output_error(VERB, "%s", e.text);
        return EXIT_FAILED;
    }
    return EXIT_DONE;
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

    if (code == EXIT_DONE && event.len == 0) {
        output_error(VERB,
                     "the checkpoint has no event after the period, so `check` cannot show that it "
                     "is complete; %s, or omit --neighbours for an open end",
                     p->size > 0 ? "use a larger --size" : "append one and export it again");
        code = EXIT_FAILED;
    }
    code = code != EXIT_DONE ? code : check_closing_time(buf_slice(&event));
    code = code != EXIT_DONE ? code : print_held(p, buf_slice(&event), true);
    buf_free(&event);
    return code;
}

static int add_erasures(struct replay *p, struct id after, const struct log_proof *first)
{
    struct buf ids = {};
    uint64_t size = first->size;
    int code = replay_find_erasures(p, after, &ids);

    for (size_t at = 0; code == EXIT_DONE && at < ids.len; at += sizeof(struct id)) {
        code = replay_proof_erasure(p->client, ids.ptr + at, first, &size);
    }
    buf_free(&ids);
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
    if (code == EXIT_DONE && which == FIRST_LATER) {
        code = check_closing_time(buf_slice(&first_event));
    }
    if (code == EXIT_DONE) {
        code = replay_proof_begin(p->client, p->last_id.text, p->size, &first);
    }
    code = code != EXIT_DONE ? code : print_held(p, buf_slice(&first_event), which != FIRST_INSIDE);
    if (code == EXIT_DONE && which != FIRST_LATER) {
        code = continue_export(p, &first);
    }
    /* The later neighbour may be an erasure, which is then needed with its payload. */
    const struct id period_end = p->printed_id;
    if (code == EXIT_DONE && p->neighbours && which != FIRST_LATER) {
        code = add_later_neighbour(p, &first);
    }
    code = code != EXIT_DONE ? code : add_erasures(p, period_end, &first);
    if (code == EXIT_DONE) {
        code = replay_proof_end(p->client, p->printed_id.text, p->printed, &first);
    }
    buf_free(&first_event);
    return code;
}

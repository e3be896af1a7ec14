/* Finds the erasures that an export must carry: for each erased payload, the first that names it,
 * unless that is among the export's own events. An export without erased payloads asks for none. */
#include "cli/replay.h"

#include "history/journal/erasure.h"
#include "history/journal/lifecycle.h"
#include "term/output.h"
#include "json/read.h"

#define VERB "replay"

static bool ends_with(struct slice text, struct slice end)
{
    return text.len >= end.len && slice_eq(slice_from(text, text.len - end.len), end);
}

/* This runs for every event, so it reads only the short fields after the payload. Only an erased
 * payload ends with a space. */
static bool is_erased(struct slice event)
{
    const char *comma = event.ptr + event.len;

    while ((comma = memrchr(event.ptr, ',', (size_t)(comma - event.ptr))) != nullptr) {
        if (slice_starts(slice_from(event, (size_t)(comma - event.ptr)),
                         SLICE(",\"record_key\":\""))) {
            return comma > event.ptr && comma[-1] == ' ';
        }
    }
    return false;
}

static bool is_erasure(struct slice event)
{
    return ends_with(
        event, SLICE(",\"source\":\"" LIFECYCLE_SYSTEM "\",\"stream\":\"" ERASURE_STREAM "\"}"));
}

/* The replay has checked the ID. */
static struct uuid current_id(const struct replay *p)
{
    struct uuid id;
    bool is_valid = uuid7_parse(slice_cstr(p->last_id.text), &id);

    ensure(is_valid);
    return id;
}

/* Takes the event that `reader` has just received. Returns whether the export needs it. */
static bool take_erasure(struct log_absent *absent, const struct replay *reader, struct slice event)
{
    const struct uuid id = current_id(reader);
    struct slice payload;

    return json_member(event, SLICE("payload"), &payload) &&
           log_absent_take_erasure(absent, &id, payload);
}

int replay_note_erasure(struct replay *p, struct slice event, struct err *e)
{
    if (is_erased(event)) {
        const struct uuid id = current_id(p);

        return log_absent_add(&p->absent, &id, SLICE("\"\""), e); /* only check names sources */
    }
    if (p->absent.unaccounted > 0 && is_erasure(event)) {
        (void)take_erasure(&p->absent, p, event);
    }
    return 0;
}

struct search {
    struct replay reader;
    struct log_absent *absent;
    struct buf *ids;
};

static bool take_found(void *ctx, struct slice event)
{
    struct search *s = ctx;

    if (is_erasure(event) && take_erasure(s->absent, &s->reader, event)) {
        buf_put(s->ids, &s->reader.last_id, sizeof s->reader.last_id);
    }
    return s->absent->unaccounted > 0;
}

/* An erasure is committed before it is applied, so this later read has all that are needed. */
int replay_find_erasures(struct replay *p, struct id after, struct buf *ids)
{
    if (p->absent.unaccounted == 0) {
        return EXIT_DONE;
    }
    struct search s = {.reader = {.filter = {.source = {.item = {LIFECYCLE_SYSTEM}, .count = 1},
                                             .stream = {.item = {ERASURE_STREAM}, .count = 1}},
                                  .proof = true,
                                  .target = p->target,
                                  .client = p->client,
                                  .partial = {.limit = p->partial.limit},
                                  .last_id = after,
                                  .divert = take_found,
                                  .divert_ctx = &s},
                       .absent = &p->absent,
                       .ids = ids};
    int code = replay_all(&s.reader);

    buf_free(&s.reader.partial);
    if (code == EXIT_DONE && ids->failed) {
        output_error(VERB, "out of memory");
        code = EXIT_FAILED;
    } else if (code == EXIT_DONE && p->absent.unaccounted > 0) {
        char id[UUID_TEXT_LEN + 1];

        log_absent_first_unaccounted(&p->absent, id);
        output_error(VERB,
                     "event %s has no payload, but no erasure names it; run `tallyman verify "
                     "--chain` on the server",
                     id);
        code = EXIT_FAILED;
    }
    return code;
}

/* tallyman replay: the journal's events on standard output, one canonical JSON object a line.
 *
 * Pages are asked for as NDJSON and printed as they come; memory is bounded by one line. A page
 * ends in a record of its own: "page" with the cursor for the next one, or "error". When neither
 * comes, the answer was cut: only whole lines were printed, and the replay continues after the last
 * of them, within --retry. The end is the frontier that the first page saw, so a replay ends also
 * while others append. Events must come in
 * rising order of their ids: a server (or a proxy) that mixes them up is noticed here and not in
 * the view somebody builds from them. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/ensure.h"
#include "base/time_input.h"
#include "base/uuid.h"
#include "cli/replay.h"
#include "cli/verbs.h"
#include "client/client.h"
#include "history/proofs/log_export.h"
#include "net/net.h"
#include "os/os.h"
#include "term/args.h"
#include "term/output.h"
#include "term/pause.h"
#include "term/progress.h"
#include "json/read.h"

#define VERB           "replay"
#define PAGE_EVENTS    100000 /* what servers allow unless configured otherwise */
#define RETRY_PAUSE_MS 500    /* after a response that broke off before any event */

/* Copies an event id member; "" when it is null or absent. false when it is anything else. */
static bool id_member(struct slice object, struct slice name, struct id *out)
{
    struct slice value;
    struct slice inner;
    struct uuid unused;
    out->text[0] = '\0';
    if (!json_member(object, name, &value) || json_type_of(value) == JSON_NULL) {
        return true;
    }
    if (!json_string_raw(value, &inner) || !uuid7_parse(inner, &unused)) {
        return false;
    }
    memcpy(out->text, inner.ptr, UUID_TEXT_LEN);
    out->text[UUID_TEXT_LEN] = '\0';
    return true;
}

static bool stop(struct replay *p, const char *why)
{
    (void)err_set(&p->failure, ERR_REFUSED, "%s: %s", client_where(p->client), why);
    return false;
}

/* The last record of a page. */
static bool take_end(struct replay *p, struct slice line)
{
    struct slice value;
    struct slice type;
    if (!json_member(line, SLICE("type"), &value) || !json_string_raw(value, &type)) {
        return stop(p, "a line of the response is not an event");
    }
    p->ended = true;
    if (slice_eq(type, SLICE("page"))) {
        if (!id_member(line, SLICE("next_after"), &p->next_after) ||
            !id_member(line, SLICE("snapshot_through_event_id"), &p->snapshot)) {
            return stop(p, "the page record holds a malformed event id");
        }
        return true;
    }
    if (!slice_eq(type, SLICE("error"))) {
        return stop(p, "a line of the response is not an event");
    }
    p->damaged = json_member(line, SLICE("damaged"), &value) && json_type_of(value) == JSON_TRUE;
    struct client_answer as_answer = {.status = 500};
    buf_put_slice(&as_answer.body, line);
    int r = client_refusal(p->client, &as_answer, &p->failure);
    client_answer_free(&as_answer);
    ensure(r != 0);
    return false;
}

/* One line of the answer, without its end. */
static bool take_line(struct replay *p, struct slice line)
{
    struct id id;
    while (line.len > 0 && *line.ptr == ' ') { /* sent while the server searched */
        line = slice_from(line, 1);
    }
    if (p->ended) {
        return stop(p, "the response continues after its last record");
    }
    if (!id_member(line, SLICE("event_id"), &id)) {
        return stop(p, "a line of the response holds a malformed event id");
    }
    if (id.text[0] == '\0') {
        return take_end(p, line);
    }
    if (strcmp(id.text, p->last_id.text) <= 0) {
        return stop(p, "the events of the response are not in order");
    }
    bool wanted = !(p->has_limit && p->printed == p->limit) &&
                  (p->end.text[0] == '\0' || strcmp(id.text, p->end.text) <= 0);
    p->last_id = id;
    if (!wanted) {
        return true;
    }
    if (p->divert != nullptr) {
        p->diverted_enough = !p->divert(p->divert_ctx, line);
        return !p->diverted_enough;
    }
    if (p->proof && replay_note_erasure(p, line, &p->failure) != 0) {
        return false;
    }
    output_put(line);
    output_put(SLICE("\n"));
    p->printed_id = id;
    p->printed++;
    if (p->printed % 256 == 0) {
        progress_update(&p->progress, p->printed);
    }
    return true;
}

static bool sink(void *ctx, struct slice bytes)
{
    struct replay *p = ctx;
    /* --after may be an invented position, but an ID that the server sent must still exist. */
    if (p->answer.rolled_back || (p->answer.cursor_unknown && p->cursor_is_real)) {
        return false;
    }
    p->begun = true;
    if (p->end.text[0] == '\0' &&
        uuid7_parse(slice_cstr(p->answer.snapshot_through), &(struct uuid){0})) {
        memcpy(p->end.text, p->answer.snapshot_through, sizeof p->end.text);
    }
    while (bytes.len > 0) {
        const char *lf = memchr(bytes.ptr, '\n', bytes.len);
        size_t n = lf != NULL ? (size_t)(lf - bytes.ptr) : bytes.len;
        struct slice line = slice_of(bytes.ptr, n);
        if (lf == NULL || p->partial.len > 0) {
            buf_put_slice(&p->partial, line);
            if (p->partial.failed) {
                return stop(p, "a response line exceeds this client's size limit");
            }
            line = buf_slice(&p->partial);
        }
        if (lf == NULL) {
            return true;
        }
        if (!take_line(p, line)) {
            return false;
        }
        buf_clear(&p->partial);
        bytes = slice_from(bytes, n + 1);
    }
    return true;
}

static void put_number(struct buf *query, const char *name, uint64_t value)
{
    char text[24];
    int n = snprintf(text, sizeof text, "%llu", (unsigned long long)value);
    ensure(n > 0);
    net_put_query(query, name, slice_of(text, (size_t)n));
}

static void make_query(const struct replay *p, const char *after, uint64_t page_events,
                       struct buf *query)
{
    event_filter_put(&p->filter, after, query);
    if (p->has_last) {
        put_number(query, "last", p->last);
    } else if (page_events > 0) {
        put_number(query, "limit", page_events);
    }
    buf_put_char(query, '\0');
}

/* Where a reader whose answer broke off can go on. */
static void print_broken(const struct replay *p, const char *why)
{
    if (p->last_id.text[0] != '\0' && !p->has_last && !p->damaged && !p->proof) {
        output_error(VERB, "%s; continue with --after %s", why, p->last_id.text);
    } else {
        output_error(VERB, "%s", why);
    }
}

enum page { PAGE_DONE, PAGE_ENOUGH, PAGE_LIMIT_REFUSED, PAGE_BROKE_OFF, PAGE_FAILED };

/* Only time without a new event counts against --retry, so a slow reader of the output uses none.
 * client_do has retried what failed before the body began. */
static enum page broke_off(struct replay *p, const char *after, const char *why)
{
    uint64_t now_ns = os_clock_mono_ns();
    bool advanced = strcmp(p->last_id.text, after) > 0;

    if (advanced || p->stuck_since_ns == 0) {
        p->stuck_since_ns = now_ns;
    }
    if (now_ns - p->stuck_since_ns >= p->target.retry_s * 1000000000) {
        print_broken(p, why);
        return PAGE_FAILED;
    }
    if (advanced) {
        p->stuck_since_ns = 0;
    } else {
        pause_ms(RETRY_PAUSE_MS);
    }
    p->resumed = true;
    return PAGE_BROKE_OFF;
}

static enum page get_page(struct replay *p, const char *after, uint64_t page_events)
{
    struct err e = {0};
    struct buf query;
    enum page out = PAGE_FAILED;
    buf_init(&query, 0);
    make_query(p, after, page_events, &query);
    p->answer = (struct client_answer){0};
    p->ended = p->begun = false;
    p->cursor_is_real = after[0] != '\0' && (p->after == NULL || strcmp(after, p->after) != 0);
    buf_clear(&p->partial);
    if (query.failed) {
        output_error(VERB, "out of memory");
        return PAGE_FAILED;
    }
    const struct client_request req = {.path = "/v1/events",
                                       .query = query.ptr,
                                       .accept = "application/x-ndjson",
                                       .repeatable = true,
                                       .sink = sink,
                                       .sink_ctx = p};
    int r = client_do(p->client, &req, &p->answer, &e);
    if (p->answer.cursor_unknown) {
        output_error(VERB, CLIENT_CURSOR_UNKNOWN, after);
    }
    if (p->diverted_enough) {
        out = PAGE_ENOUGH;
    } else if (r != 0) {
        if (p->failure.code != 0) {
            print_broken(p, p->failure.text);
        } else if (r == ERR_IO && p->begun) {
            out = broke_off(p, after, e.text);
        } else if (r != ERR_REFUSED) {
            print_broken(p, e.text);
        }
    } else if (p->answer.status != 200) {
        if (page_events > 0 && client_answer_is(&p->answer, 400, "invalid_replay_request")) {
            out = PAGE_LIMIT_REFUSED;
        } else {
            r = client_refusal(p->client, &p->answer, &e);
            ensure(r != 0);
            output_error(VERB, "%s", e.text);
        }
    } else if (!p->ended || p->partial.len > 0) {
        out = broke_off(p, after, "the response was truncated");
    } else {
        p->stuck_since_ns = 0;
        out = PAGE_DONE;
    }
    client_answer_free(&p->answer);
    buf_free(&query);
    return out;
}

/* A connection also breaks when the server is restored. If the last event of the first snapshot
 * still exists, so do all before it. */
static int check_end_exists(struct replay *p)
{
    char query[80];
    struct client_answer answer;
    struct err e = {0};
    int code = EXIT_FAILED;

    (void)snprintf(query, sizeof query, "after=%s&until=1970-01-01", p->end.text);
    const struct client_request req = {.path = "/v1/events", .query = query, .repeatable = true};
    if (client_do(p->client, &req, &answer, &e) != 0) {
        output_error(VERB, "%s", e.text);
    } else if (answer.status != 200) {
        client_print_refusal(p->client, &answer);
    } else if (answer.cursor_unknown) {
        output_error(VERB, CLIENT_CURSOR_UNKNOWN, p->end.text);
    } else {
        code = EXIT_DONE;
    }
    client_answer_free(&answer);
    return code;
}

void replay_turn_last_into_limit(struct replay *p)
{
    if (p->has_last) {
        p->limit = p->last;
        p->has_limit = true;
        p->has_last = false;
    }
}

int replay_all(struct replay *p)
{
    struct id after = p->last_id;
    uint64_t page_max = PAGE_EVENTS;

    p->end = (struct id){0};
    p->resumed = p->diverted_enough = false;
    while (!p->has_limit || p->printed < p->limit) {
        uint64_t left = p->has_limit ? p->limit - p->printed : UINT64_MAX;
        enum page got = get_page(p, after.text, left < page_max ? left : page_max);
        if (got == PAGE_LIMIT_REFUSED) {
            page_max = 0; /* a server with a lower maximum: its default is always allowed */
            got = get_page(p, after.text, 0);
        }
        if (got == PAGE_ENOUGH) {
            return EXIT_DONE;
        }
        if (got == PAGE_FAILED || !output_flush()) {
            return EXIT_FAILED;
        }
        if (got == PAGE_BROKE_OFF) {
            if (p->printed > 0) {
                replay_turn_last_into_limit(p);
            } else if (p->has_last) {
                p->end = (struct id){0};
            }
            after = strcmp(p->last_id.text, after.text) > 0 ? p->last_id : after;
            if (p->end.text[0] != '\0' && strcmp(after.text, p->end.text) >= 0) {
                break;
            }
            continue;
        }
        p->end = p->end.text[0] == '\0' ? p->snapshot : p->end;
        bool at_end = p->end.text[0] == '\0' || p->next_after.text[0] == '\0' ||
                      strcmp(p->next_after.text, p->end.text) >= 0;
        if (at_end || p->has_last || (p->has_limit && p->printed == p->limit)) {
            break;
        }
        if (strcmp(p->next_after.text, after.text) <= 0) {
            print_broken(p, "the server's cursor did not advance");
            return EXIT_FAILED;
        }
        after = p->next_after;
    }
    return p->resumed && p->end.text[0] != '\0' ? check_end_exists(p) : EXIT_DONE;
}

/* Checked here, because the request for the earlier neighbour has --since as its end. */
static const char *fault_of_period(const struct replay *p)
{
    struct instant since, until;

    if (!p->proof || p->filter.since == NULL || p->filter.until == NULL) {
        return "--neighbours goes with --proof, --since and --until";
    }
    if (p->after != NULL || p->filter.before != NULL || p->has_limit || p->has_last) {
        return "--neighbours cannot be combined with --after, --before, --limit or --last";
    }
    if (!time_input_parse(slice_cstr(p->filter.since), &since) ||
        !time_input_parse(slice_cstr(p->filter.until), &until)) {
        return "--since and --until must be like " TIME_INPUT_FORMS;
    }
    return instant_is_before(until, since) ? "--since is later than --until" : NULL;
}

static bool check_options(struct replay *p)
{
    struct uuid unused;
    const char *wrong = NULL;
    if (p->after != NULL && !uuid7_parse(slice_cstr(p->after), &unused)) {
        wrong = "--after: must be the id of an event";
    } else if (p->filter.before != NULL && !uuid7_parse(slice_cstr(p->filter.before), &unused)) {
        wrong = "--before: must be the id of an event";
    } else if (p->has_last && (p->has_limit || p->after != NULL)) {
        wrong = "--last cannot be combined with --limit or --after";
    } else if (p->size > 0 && !p->proof) {
        wrong = "--size goes with --proof";
    } else if (p->proof && event_filter_with_gaps(&p->filter) != NULL) {
        output_error(VERB,
                     "--proof cannot be combined with %s, which leaves gaps; select a period with "
                     "--since, --until, --after, --before, --limit or --last",
                     event_filter_with_gaps(&p->filter));
        return false;
    } else if (p->neighbours) {
        wrong = fault_of_period(p);
    }
    if (wrong != NULL) {
        output_error(VERB, "%s", wrong);
    }
    return wrong == NULL;
}

static int run(struct replay *p)
{
    struct err e = {0};
    if (!check_options(p)) {
        return EXIT_USAGE;
    }
    int r = client_open(&p->client, &p->target, &e);
    if (r != 0) {
        output_error(VERB, "%s", e.text);
        return r == ERR_USAGE ? EXIT_USAGE : EXIT_FAILED;
    }
    buf_init(&p->partial, EVENT_LINE_BYTES_MAX);
    progress_start(&p->progress, "replaying", PROGRESS_EVENTS, 0);
    if (p->after != NULL) {
        (void)snprintf(p->last_id.text, sizeof p->last_id.text, "%s", p->after);
    }
    int code = p->proof ? replay_export(p) : replay_all(p);
    progress_end();
    buf_free(&p->partial);
    log_absent_free(&p->absent);
    client_close(p->client);
    return output_close(VERB, code);
}

int verb_replay(int argc, char **argv)
{
    struct replay p = {
        .target = {.verb = VERB, .timeout_s = CLIENT_TIMEOUT_S, .retry_s = CLIENT_RETRY_S}};
    const struct arg_option options[] = {
        EVENT_FILTER_OPTIONS(p.filter),
        OPTION_TEXT("until", &p.filter.until, "TIME",
                    "only events stored before this date or time"),
        OPTION_TEXT("occurred-since", &p.filter.occurred_since, "TIME",
                    "only events that occurred from this date or time on"),
        OPTION_TEXT("occurred-until", &p.filter.occurred_until, "TIME",
                    "only events that occurred before this date or time"),
        OPTION_TEXT("contains", &p.filter.contains, "TEXT",
                    "only events whose payload, as compact JSON, contains this text"),
        OPTION_TEXT("after", &p.after, "ID", "only events after this event ID"),
        OPTION_TEXT("before", &p.filter.before, "ID", "only events before this event ID"),
        OPTION_U64("limit", &p.limit, "N", 1, UINT64_MAX, "stop after N events",
                   .given = &p.has_limit),
        OPTION_U64("last", &p.last, "N", 1, UINT64_MAX, "the last N events, oldest first",
                   .given = &p.has_last),
        OPTION_SWITCH("proof", &p.proof,
                      "add proofs that no event is missing or changed, for `tallyman check`"),
        OPTION_SWITCH("neighbours", &p.neighbours,
                      "with --proof: add the events before and after the period, without payloads"),
        OPTION_U64("size", &p.size, "N", 1, INT64_MAX,
                   "with --proof: use the checkpoint of the first N events instead of the latest"),
        CLIENT_OPTIONS(p.target),
    };
    const struct arg_verb verb = {
        .name = VERB,
        .operands = "",
        .about = "Prints the events committed so far as JSON lines, in journal order.\n"
                 "An event must match each filter, or one value of a repeated filter.\n"
                 "An event occurred at its occurred_at, or when it was stored if it has none.\n",
        ARG_OPTIONS(options)};
    struct args args;
    int code = EXIT_USAGE;
    return args_begin(&verb, argc, argv, &args, &code) ? run(&p) : code;
}

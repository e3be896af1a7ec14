/* Both requests need only the right to import. A server may be unable to run the second. */
#include "client/import/project.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>

#include "base/text.h"
#include "base/timefmt.h"
#include "client/import/messages.h"
#include "events/ingest/times.h"
#include "net/net.h"
#include "term/output.h"
#include "json/field.h"

#define BRIEF_S 15 /* more than the default query_time_ms, so that the server's refusal arrives */

constexpr int64_t US_PER_S = 1000000;
constexpr int64_t DAY_US = 86400 * US_PER_S;
constexpr int64_t MONTH_US = 35 * DAY_US;
/* On either side of 1970, this is beyond the years that the server accepts. */
constexpr int64_t ALL_TIME_US = 340 * 365 * DAY_US;
/* A rare event's last live occurrence can be days before a row. */
constexpr int64_t LOOKS_BACK_US = 7 * DAY_US;
/* A request that exceeds the server's limits is repeated in such pieces. */
constexpr int64_t PIECE_US = 4 * DAY_US;

static void note_failure(struct import_project *p, const char *topic,
                         const struct client_answer *response, const struct err *e)
{
    unsigned status = response->status;

    if (status == 401 || status == 403 || status == 404) {
        p->refusal = *e;
    }
    if (status == 503 && client_answer_is(response, 503, "engine_unavailable")) {
        p->cannot_query = true;
    } else {
        p->failed = true;
    }
    (void)snprintf(p->unchecked, sizeof p->unchecked, "%s (%.300s)", topic, e->text);
}

/* request.path is relative to the project's. Free *response, also after a failure. */
static int fetch(const struct import_project *p, struct client_request request, bool is_brief,
                 struct client_answer *response, struct err *e)
{
    struct client_target target = p->target;
    struct client *client = nullptr;
    char path[512];

    if (is_brief) {
        target.retry_s = 0;
        target.timeout_s = MIN(target.timeout_s, BRIEF_S);
    }
    (void)snprintf(path, sizeof path, "%s%s", p->path, request.path);
    request.path = path;
    request.repeatable = true;
    int r = client_open(&client, &target, e);
    r = r != 0 ? r : client_do(client, &request, response, e);
    if (r == 0 && (response->status != 200 || response->body.len == 0)) {
        r = e->code = client_refusal(client, response, e);
    }
    client_close(client);
    return r;
}

static struct json_iter elements(struct slice object, const char *name)
{
    struct slice array;

    return json_iter_array(json_member(object, slice_cstr(name), &array) ? array : SLICE("[]"));
}

static void add_webhook(struct import_project *p, struct slice row)
{
    struct slice id = json_raw_or_empty(row, "id"), value, text;
    struct import_webhook hook = {};
    char name[200];

    if (!buf_reserve(&p->webhooks, sizeof hook)) {
        return;
    }
    bool named = json_member_text(row, SLICE("name"), name, sizeof name);
    (void)snprintf(hook.label, sizeof hook.label, "%.*s%s%s%s", (int)id.len, id.ptr,
                   named ? " (" : "", named ? name : "", named ? ")" : "");
    for (struct json_iter it = elements(row, "name_hashes");
         json_next_element(&it, &value) && json_string_raw(value, &text);) {
        struct name_hash hash = {};

        (void)snprintf(hash.text, sizeof hash.text, "%.*s", (int)text.len, text.ptr);
        buf_put(&hook.names, &hash, sizeof hash);
    }
    (void)times_parse(json_raw_or_empty(row, "created_at"), &hook.created_us);
    buf_put(&p->webhooks, &hook, sizeof hook);
}

static void read_target(struct import_project *p, struct slice target)
{
    struct json_iter it = elements(target, "webhooks");

    (void)json_member_text(target, SLICE("timezone"), p->timezone, sizeof p->timezone);
    if (times_parse(json_raw_or_empty(target, "created_at"), &p->life.first_us)) {
        p->life.last_us = INT64_MAX;
    }
    for (struct slice row; json_next_element(&it, &row);) {
        add_webhook(p, row);
    }
}

void import_project_read(struct import_project *p)
{
    const struct client_request request = {.path = "/import/target"};
    struct client_answer response = {};
    struct err e = {};
    int r = fetch(p, request, p->only_warns, &response, &e);

    if (r == 0) {
        read_target(p, buf_slice(&response.body));
        r = p->webhooks.failed ? err_set(&e, ERR_NO_MEMORY, "out of memory") : 0;
    }
    if (r != 0) {
        note_failure(p, "webhooks, live events", &response, &e);
    }
    client_answer_free(&response);
}

/* ---- live events ---- */

static int compare_names(const void *a, const void *b)
{
    return memcmp(a, b, sizeof(struct name_hash));
}

static struct import_period *find_period(const struct buf *periods, size_t count,
                                         const struct name_hash *name)
{
    return count == 0
               ? nullptr
               : bsearch(name, periods->ptr, count, sizeof(struct import_period), compare_names);
}

static size_t count_periods(const struct buf *periods)
{
    return periods->len / sizeof(struct import_period);
}

/* Extends each name's period by that of the response. Returns how many it has, or an error. */
static int add_periods(struct buf *periods, struct slice response, struct err *e)
{
    struct json_iter it = elements(response, "events");
    size_t sorted = count_periods(periods);
    int count = 0;

    for (struct slice row, accepted; json_next_element(&it, &row); count++) {
        struct import_period period = {};

        (void)json_member_text(row, SLICE("name_hash"), period.name.text, sizeof period.name.text);
        (void)times_parse(json_raw_or_empty(row, "starts_at"), &period.first_us);
        (void)times_parse(json_raw_or_empty(row, "ends_at"), &period.last_us);
        period.is_accepted =
            json_member(row, SLICE("accepted"), &accepted) && slice_eq(accepted, SLICE("true"));
        struct import_period *known = find_period(periods, sorted, &period.name);
        if (known == nullptr) {
            buf_put(periods, &period, sizeof period);
        } else {
            known->first_us = MIN(known->first_us, period.first_us);
            known->last_us = MAX(known->last_us, period.last_us);
            known->is_accepted |= period.is_accepted;
        }
    }
    if (periods->len > 0) {
        qsort(periods->ptr, count_periods(periods), sizeof(struct import_period), compare_names);
    }
    return periods->failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : count;
}

static void put_time(struct buf *query, const char *name, int64_t us)
{
    char text[TIMEFMT_US_LEN + 1];

    if (llabs(us) < ALL_TIME_US) {
        timefmt_us(text, us);
        net_put_query(query, name, slice_cstr(text));
    }
}

struct search {
    struct import_project *project;
    bool is_optional;
    struct client_answer response; /* the latest */
    struct err e;
};

static int request_periods(struct search *s, struct import_span span)
{
    const struct import_project *p = s->project;
    struct buf query = {};

    client_answer_free(&s->response);
    s->response = (struct client_answer){};
    net_put_query(&query, "source", slice_cstr(p->source));
    put_time(&query, "since", span.since_us);
    put_time(&query, "until", span.until_us);
    buf_put_char(&query, '\0');
    const struct client_request request = {.path = "/import/live-events", .query = query.ptr};
    int r = query.failed ? err_set(&s->e, ERR_NO_MEMORY, "out of memory")
                         : fetch(p, request, p->only_warns || s->is_optional, &s->response, &s->e);
    buf_free(&query);
    return r;
}

static bool asked_too_much(const struct search *s)
{
    return client_answer_is(&s->response, 422, "query_limit");
}

static int read_at_once(struct search *s, struct import_span wanted)
{
    struct import_project *p = s->project;
    int r = request_periods(s, wanted);

    if (r != 0) {
        return r;
    }
    buf_clear(&p->periods);
    p->read = wanted;
    return MIN(add_periods(&p->periods, buf_slice(&s->response.body), &s->e), 0);
}

/* Reads what is missing on either side. Pieces grow over the years that have no events. */
static int read_in_pieces(struct search *s, struct import_span wanted)
{
    struct import_project *p = s->project;
    struct import_span *read = &p->read;

    if (read->since_us == read->until_us) {
        *read = (struct import_span){wanted.until_us, wanted.until_us};
    }
    while (wanted.since_us < read->since_us || read->until_us < wanted.until_us) {
        struct import_span piece = {MAX(read->since_us - p->piece_us, wanted.since_us),
                                    read->since_us};
        if (wanted.since_us >= read->since_us) {
            piece = (struct import_span){read->until_us,
                                         MIN(read->until_us + p->piece_us, wanted.until_us)};
        }
        int64_t length_us = piece.until_us - piece.since_us;
        int r = request_periods(s, piece);
        if (asked_too_much(s) && length_us > PIECE_US) {
            p->piece_us = PIECE_US;
            continue;
        }
        r = r != 0 ? r : add_periods(&p->periods, buf_slice(&s->response.body), &s->e);
        if (r < 0) {
            return r;
        }
        read->since_us = MIN(read->since_us, piece.since_us);
        read->until_us = MAX(read->until_us, piece.until_us);
        p->piece_us = r == 0 ? MAX(4 * length_us, PIECE_US) : PIECE_US;
    }
    return 0;
}

/* Makes the periods serve the rows between these times. One request gives the best answer, because
 * it also finds an accepted overlap between two distant live events. So pieces are only for a
 * project that is too large for it. An optional search that fails keeps what was known. */
static void cover(struct import_project *p, int64_t since_us, int64_t until_us, bool is_optional)
{
    const struct import_span wanted = {MAX(since_us - LOOKS_BACK_US, -ALL_TIME_US),
                                       MIN(until_us + DAY_US, ALL_TIME_US)};
    struct search s = {.project = p, .is_optional = is_optional};
    int r = p->piece_us == 0 ? read_at_once(&s, wanted) : 0;

    if (asked_too_much(&s)) {
        p->piece_us = PIECE_US;
    }
    r = p->piece_us == 0 ? r : read_in_pieces(&s, wanted);
    if (r == 0) {
        p->covered = (struct import_span){since_us, until_us};
    } else if (!is_optional || r == ERR_NO_MEMORY) {
        note_failure(p, "live events", &s.response, &s.e);
    }
    client_answer_free(&s.response);
}

/* Each step covers at least four times as much as the last, so a long file needs few requests. */
static void cover_time(struct import_project *p, int64_t time_us)
{
    int64_t since_us = p->covered.since_us, until_us = p->covered.until_us;
    int64_t step_us = 3 * (until_us - since_us);

    if (step_us == 0) {
        cover(p, time_us - DAY_US, time_us + DAY_US, false);
    } else if (time_us < since_us) {
        cover(p, time_us - step_us, until_us, false);
    } else if (time_us > until_us) {
        cover(p, since_us, time_us + step_us, false);
    }
}

/* Exports often cut times to whole seconds, so the limits are cut too. */
static const struct import_period *find_overlap(const struct import_project *p, struct slice name,
                                                int64_t time_us)
{
    const struct import_period *live = p->life.last_us != 0 ? &p->life : nullptr;

    if (!p->cannot_query) {
        if (p->failed) {
            return nullptr;
        }
        const struct name_hash hash = name_hash_of(name);
        live = find_period(&p->periods, count_periods(&p->periods), &hash);
    }
    bool overlaps = live != nullptr && time_us / US_PER_S >= live->first_us / US_PER_S &&
                    time_us / US_PER_S <= live->last_us / US_PER_S;
    return overlaps && (!live->is_accepted || p->asks_again) ? live : nullptr;
}

/* The import that accepted the overlap can be a month old or more, and the live period's start is
 * at any distance. */
const struct import_period *import_project_overlap(struct import_project *p, struct slice name,
                                                   int64_t time_us)
{
    time_us = MIN(MAX(time_us, -ALL_TIME_US), ALL_TIME_US);
    if (!p->failed && !p->cannot_query) {
        cover_time(p, time_us);
    }
    const struct import_period *live = find_overlap(p, name, time_us);
    while (live != nullptr && !p->cannot_query && p->widenings < 2) {
        if (p->widenings++ == 0) {
            cover(p, p->covered.since_us - MONTH_US, p->covered.until_us, true);
        } else {
            cover(p, -ALL_TIME_US, ALL_TIME_US, true);
        }
        live = find_overlap(p, name, time_us);
    }
    return live;
}

/* ---- the record ---- */

int64_t import_project_finish(const struct import_project *p, const char *token)
{
    struct client_answer response = {};
    struct err e = {};
    char body[100];
    uint64_t id = 0;

    (void)snprintf(body, sizeof body, "{\"import\":\"%s\"}", token);
    const struct client_request request = {
        .path = "/import/finish", .post = true, .body = slice_cstr(body)};
    if (fetch(p, request, false, &response, &e) == 0) {
        (void)text_number(json_raw_or_empty(buf_slice(&response.body), "import_id"), 18, &id);
    } else if (response.status != 404) { /* an older server keeps no records */
        output_error(IMPORT_VERB,
                     "warning: all rows are stored, but the import stays listed as "
                     "unfinished: %s",
                     e.text);
    }
    client_answer_free(&response);
    return (int64_t)id;
}

void import_project_free(struct import_project *p)
{
    struct import_webhook *hooks = (void *)p->webhooks.ptr;

    for (size_t i = 0; i < p->webhooks.len / sizeof *hooks; i++) {
        buf_free(&hooks[i].names);
    }
    buf_free(&p->webhooks);
    buf_free(&p->periods);
}

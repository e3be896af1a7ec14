/* tallyman append: a file of events becomes batches with ids PREFIX@FIRST_INDEX, one request at a
 * time, a receipt each.
 *
 * Running it again with the same file sends the same batches under the same ids, which the server
 * answers with the original receipts; so any interruption (here, there, between) is cured by
 * running it again. A file that has grown: the batch that was the last one, and short, now holds
 * more events than the server has under its id. The conflict says how many those were (E); exactly
 * E are sent again, which must give the original receipt, and the rest goes on under
 * PREFIX@(FIRST+E). If E events do not give the receipt, the content itself has changed, and
 * nothing more is sent. The same holds the other way round when --batch-events was larger before,
 * and for batches that were cut short because a pipe was idle.
 *
 * Every failure is an answer: exit 1, with the lines of the file it is about. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/ensure.h"
#include "cli/verbs.h"
#include "client/batches.h"
#include "client/client.h"
#include "term/args.h"
#include "term/interrupt.h"
#include "term/output.h"
#include "term/progress.h"
#include "json/field.h"

#define VERB "append"
/* Room in a request for ids and member names, however they have to be escaped. */
#define ENVELOPE_MAX  4096
#define BATCH_WAIT_MS 1000
#define LINES_OF      "%.150s:%llu-%llu"

static_assert(BATCHES_CUT_BYTES + ENVELOPE_MAX <= BATCHES_BODY_MAX, "a cut batch fits a request");

struct append {
    const char *source, *prefix;
    uint64_t batch_events;
    bool json;
    struct client_target target;
    struct client *client;
    struct events in;
    struct batches batches;
    struct buf body;
    struct buf line; /* a receipt being printed */
    struct progress progress;
    uint64_t committed_events, duplicate_events, batch_count;
};

enum sent { SENT_RECEIPT, SENT_CONFLICT, SENT_FAILED };

static unsigned long long first_line(const struct append *a)
{
    return (unsigned long long)batches_line(&a->batches, 0);
}

static unsigned long long last_line(const struct append *a, size_t count)
{
    return (unsigned long long)batches_line(&a->batches, count - 1);
}

/* Prints the receipt of the first count events; false when it is none, or not for these. */
static bool print_receipt(struct append *a, size_t count, struct slice receipt)
{
    struct slice status;
    struct slice first;
    struct slice last;
    struct slice digest;
    uint64_t events = 0;
    bool whole = json_field_raw(receipt, "status", &status) &&
                 json_field_raw(receipt, "first_event_id", &first) &&
                 json_field_raw(receipt, "last_event_id", &last) &&
                 json_field_raw(receipt, "batch_digest", &digest) &&
                 json_field_u64(receipt, "events", &events);
    bool committed = whole && slice_eq(status, SLICE("committed"));
    bool duplicate = whole && slice_eq(status, SLICE("duplicate"));
    if ((!committed && !duplicate) || events != count) {
        output_error(VERB, LINES_OF ": the response from %s is not a receipt for these events",
                     a->in.name, first_line(a), last_line(a, count), client_where(a->client));
        return false;
    }
    a->committed_events += committed ? count : 0;
    a->duplicate_events += duplicate ? count : 0;
    a->batch_count++;
    struct buf id;
    buf_init(&id, 0);
    batches_id(&a->batches, a->prefix, &id);
    buf_clear(&a->line);
    if (a->json) {
        buf_printf(&a->line, "{\"status\":\"%.*s\",\"source\":", (int)status.len, status.ptr);
        json_put_string(&a->line, slice_cstr(a->source));
        buf_put_cstr(&a->line, ",\"batch_id\":");
        json_put_string(&a->line, buf_slice(&id));
        buf_printf(&a->line, ",\"events\":%zu,\"first_event_id\":\"", count);
        buf_put_slice(&a->line, first);
        buf_put_cstr(&a->line, "\",\"last_event_id\":\"");
        buf_put_slice(&a->line, last);
        buf_put_cstr(&a->line, "\",\"batch_digest\":\"");
        buf_put_slice(&a->line, digest);
        buf_printf(&a->line, "\",\"first_line\":%llu,\"last_line\":%llu}\n", first_line(a),
                   last_line(a, count));
    } else {
        buf_printf(&a->line, "%.*s %zu events ", (int)status.len, status.ptr, count);
        buf_put_slice(&a->line, buf_slice(&id));
        buf_put_char(&a->line, ' ');
        buf_put_slice(&a->line, first);
        buf_put_cstr(&a->line, "..");
        buf_put_slice(&a->line, last);
        buf_put_char(&a->line, '\n');
    }
    output_put(buf_slice(&a->line));
    bool ok = !a->line.failed && !id.failed;
    buf_free(&id);
    return ok && output_flush(); /* a reader acts on a receipt now, not when the buffer is full */
}

/* The server's list of bad events, each with its line; false when there is no such list in the
 * answer. */
static bool print_bad_events(const struct append *a, size_t count, struct slice body)
{
    struct slice errors;
    struct slice item;
    bool any = false;
    if (!json_member(body, SLICE("errors"), &errors) || json_type_of(errors) != JSON_ARRAY) {
        return false;
    }
    struct json_iter it = json_iter_array(errors);
    while (json_next_element(&it, &item)) {
        struct slice inner;
        uint64_t index = 0;
        if (!json_field_u64(item, "index", &index) || index >= count) {
            continue;
        }
        struct buf message;
        buf_init(&message, 0);
        if (json_field_raw(item, "message", &inner)) {
            json_unescape(inner, &message);
        }
        output_error(VERB, "%.150s:%llu: event %llu: %.*s", a->in.name,
                     (unsigned long long)batches_line(&a->batches, (size_t)index),
                     (unsigned long long)(a->batches.index + index), (int)message.len,
                     message.ptr != NULL ? message.ptr : "");
        buf_free(&message);
        any = true;
    }
    return any;
}

static void print_refusal(const struct append *a, size_t count, const struct client_answer *answer)
{
    struct err e = {0};
    if (client_answer_is(answer, 400, "invalid_events") &&
        print_bad_events(a, count, buf_slice(&answer->body))) {
        output_error(VERB, LINES_OF ": the batch was refused; none of it was stored", a->in.name,
                     first_line(a), last_line(a, count));
        return;
    }
    int r = client_refusal(a->client, answer, &e);
    ensure(r != 0);
    output_error(VERB, LINES_OF ": %s", a->in.name, first_line(a), last_line(a, count), e.text);
}

/* Sends the first count events. SENT_CONFLICT: *original is how many events the server holds under
 * this id, 0 when it does not say. */
static enum sent send_batch(struct append *a, size_t count, uint64_t *original)
{
    struct err e = {0};
    if (batches_body(&a->batches, a->source, a->prefix, count, &a->body, &e) != 0) {
        output_error(VERB, "%s", e.text);
        return SENT_FAILED;
    }
    const struct client_request req = {
        .path = "/v1/events", .post = true, .body = buf_slice(&a->body), .repeatable = true};
    struct client_answer answer;
    enum sent out = SENT_FAILED;
    int r = client_do(a->client, &req, &answer, &e);
    if (r != 0) {
        output_error(
            VERB, LINES_OF ": %s%s", a->in.name, first_line(a), last_line(a, count), e.text,
            r == ERR_IO ? "; this batch may or may not be stored: run the same command again" : "");
    } else if (answer.status == 200) {
        out = print_receipt(a, count, buf_slice(&answer.body)) ? SENT_RECEIPT : SENT_FAILED;
    } else if (client_answer_is(&answer, 409, "batch_id_conflict")) {
        *original = 0;
        (void)json_field_u64(buf_slice(&answer.body), "events", original);
        out = SENT_CONFLICT;
    } else {
        print_refusal(a, count, &answer);
    }
    client_answer_free(&answer);
    return out;
}

static void print_conflict(const struct append *a, size_t count, uint64_t original)
{
    struct buf id;
    buf_init(&id, 0);
    batches_id(&a->batches, a->prefix, &id);
    char holds[40] = "other events";
    if (original > 0) {
        (void)snprintf(holds, sizeof holds, "%llu event%s", (unsigned long long)original,
                       original == 1 ? "" : "s");
    }
    output_error(VERB,
                 LINES_OF ": source \"%.128s\", batch \"%.*s\": the server holds %s under this id, "
                          "which the file no longer matches; a file may grow, not change. Nothing "
                          "more was sent. Use a new --prefix for new input",
                 a->in.name, first_line(a), last_line(a, count), a->source, (int)id.len,
                 id.ptr != NULL ? id.ptr : "", holds);
    buf_free(&id);
}

/* The server holds `original` events under this id, not count: sends exactly those, and sets *count
 * to what was settled. */
static bool settle_conflict(struct append *a, size_t *count, uint64_t original)
{
    struct err e = {0};
    size_t again = 0;
    if (original == 0 || original == *count || original > BATCHES_EVENTS_MAX) {
        print_conflict(a, *count, original);
        return false;
    }
    a->batches.wait_ms = 0;
    if (batches_cut(&a->batches, (size_t)original, BATCHES_BODY_MAX - ENVELOPE_MAX, &again, &e) !=
        0) {
        output_error(VERB, "%s", e.text);
        return false;
    }
    if (again < original && interrupt_came()) {
        return false;
    }
    if (again < original) {
        print_conflict(a, again, original); /* the file ends before the server's batch does */
        return false;
    }
    enum sent sent = send_batch(a, again, &original);
    if (sent == SENT_CONFLICT) {
        print_conflict(a, again, original);
    }
    *count = again;
    return sent == SENT_RECEIPT;
}

static int append_all(struct append *a)
{
    progress_start(&a->progress, "appending", PROGRESS_BYTES, a->in.size_bytes);
    for (;;) {
        struct err e = {0};
        size_t count = 0;
        uint64_t original = 0;
        a->batches.wait_ms = BATCH_WAIT_MS;
        if (batches_cut(&a->batches, (size_t)a->batch_events, BATCHES_CUT_BYTES, &count, &e) != 0) {
            if (a->batches.count > 0) {
                output_error(VERB, "%s; nothing from line %llu on was sent", e.text, first_line(a));
            } else {
                output_error(VERB, "%s", e.text);
            }
            return EXIT_FAILED;
        }
        if (count == 0) {
            return EXIT_DONE;
        }
        enum sent sent = send_batch(a, count, &original);
        if (sent == SENT_FAILED ||
            (sent == SENT_CONFLICT && !settle_conflict(a, &count, original))) {
            return EXIT_FAILED;
        }
        batches_consume(&a->batches, count);
        progress_update(&a->progress, a->in.read_bytes);
    }
}

static int report_signal(const struct append *a)
{
    unsigned long long stored = a->batches.index;

    if (a->batches.count > 0) {
        output_error(
            VERB,
            "stopped by a signal; events stored: %llu; events from line %llu on have no receipt",
            stored, first_line(a));
    } else {
        output_error(VERB, "stopped by a signal; events stored: %llu%s", stored,
                     a->in.scan.depth > 0 ? "; an incomplete event was not sent" : "");
    }
    return EXIT_FAILED;
}

static int run(struct append *a, const char *path)
{
    struct err e = {0};
    int r = client_open(&a->client, &a->target, &e);
    if (r != 0) {
        output_error(VERB, "%s", e.text);
        return r == ERR_USAGE ? EXIT_USAGE : EXIT_FAILED;
    }
    int code = EXIT_FAILED;
    if (events_open(&a->in, path, &e) != 0 ||
        text_file_check_compressed(a->in.fd, a->in.name, &e) != 0) {
        output_error(VERB, "%s", e.text);
    } else {
        batches_init(&a->batches, &a->in);
        a->in.live = a->in.size_bytes == 0;
        if (a->in.live) { /* unlike a file, it cannot be read again */
            interrupt_catch();
        }
        code = append_all(a);
        code = interrupt_came() ? report_signal(a) : code;
        progress_end();
        batches_free(&a->batches);
        if (code == EXIT_DONE && !a->json) {
            output_error(VERB, "%llu events in %llu batches: %llu stored now, %llu already stored",
                         (unsigned long long)(a->committed_events + a->duplicate_events),
                         (unsigned long long)a->batch_count,
                         (unsigned long long)a->committed_events,
                         (unsigned long long)a->duplicate_events);
        }
    }
    events_close(&a->in);
    client_close(a->client);
    buf_free(&a->body);
    buf_free(&a->line);
    return code;
}

/* The rules of spec/history.md section 3 that would otherwise fail every batch. */
static bool check_names(const char *source, const char *prefix)
{
    size_t n = source != NULL ? strspn(source, "abcdefghijklmnopqrstuvwxyz0123456789_.-") : 0;
    if (source == NULL || prefix == NULL) {
        output_error(VERB, "--%s is missing", source == NULL ? "source" : "prefix");
    } else if (n == 0 || n > 128 || source[n] != '\0' || source[0] == '.' || source[0] == '-') {
        output_error(VERB, "--source: must be 1 to 128 characters of a-z 0-9 _ . - and must not "
                           "begin with . or -");
    } else if (prefix[0] == '\0' || strlen(prefix) > BATCHES_PREFIX_MAX ||
               !utf8_valid(slice_cstr(prefix), NULL)) {
        output_error(VERB, "--prefix: must be 1 to %d bytes of UTF-8", BATCHES_PREFIX_MAX);
    } else if (strncmp(prefix, "groundhog/", 10) == 0) {
        output_error(VERB, "--prefix: groundhog/ is reserved");
    } else {
        return true;
    }
    return false;
}

int verb_append(int argc, char **argv)
{
    struct append *a = calloc(1, sizeof *a);
    if (a == NULL) {
        output_error(VERB, "out of memory");
        return EXIT_FAILED;
    }
    a->batch_events = 1000;
    a->target = (struct client_target){
        .verb = VERB, .timeout_s = CLIENT_TIMEOUT_S, .retry_s = CLIENT_RETRY_S};
    const struct arg_option options[] = {
        OPTION_TEXT("source", &a->source, "NAME", "source the events belong to (required)"),
        OPTION_TEXT(
            "prefix", &a->prefix, "TEXT",
            "batch IDs are TEXT@INDEX, where INDEX counts the events before the batch (required)"),
        OPTION_U64("batch-events", &a->batch_events, "N", 1, BATCHES_EVENTS_MAX,
                   "events per batch (default 1000)"),
        CLIENT_OPTIONS(a->target),
        OPTION_SWITCH("json", &a->json, "print receipts as JSON, one per line"),
    };
    const struct arg_verb verb = {
        .name = VERB,
        .operands = "FILE|-",
        .about =
            "Sends the events in FILE (- is standard input): JSON objects or one array of them,\n"
            "in UTF-8 or UTF-16 with a BOM, plain or gzipped. Prints each stored batch's receipt.\n"
            "An occurred_at with an offset, such as +01:00, is converted to UTC.\n"
            "Events from a pipe are sent within about a second, and when a signal arrives.\n"
            "Running it again on the same input is safe, even if the input has grown.\n",
        ARG_OPTIONS(options),
        .operands_min = 1,
        .operands_max = 1};
    struct args args;
    int code = EXIT_USAGE;
    if (args_begin(&verb, argc, argv, &args, &code)) {
        code = check_names(a->source, a->prefix) ? output_close(VERB, run(a, args.operand[0]))
                                                 : EXIT_USAGE;
    }
    free(a);
    return code;
}

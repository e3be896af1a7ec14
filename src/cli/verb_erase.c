/* tallyman erase: erases the payloads of history events and waits until they are gone. */
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/text.h"
#include "cli/api.h"
#include "cli/command.h"
#include "cli/verbs.h"
#include "history/journal/erasure.h"
#include "os/os.h"
#include "os/text_file.h"
#include "term/args.h"
#include "term/output.h"
#include "json/read.h"
#include "json/writer.h"

#define VERB    "erase"
#define POLL_MS 100

#define STREAMS_SHOWN_MAX 50
#define LIST_BYTES_MAX    (512u << 20) /* over 14 million IDs */

struct erase {
    struct client_target target;
    const char *source, *stream, *record_key;
    uint64_t wait_s;
    bool yes;
    struct buf ids;                  /* UUID_TEXT_LEN bytes each */
    char erasure[UUID_TEXT_LEN + 1]; /* the one to wait for; erasures finish in order */
    struct {
        char name[256];
        size_t events;
    } streams[STREAMS_SHOWN_MAX + 1]; /* the last entry counts all further streams */
};

static bool is_id(struct slice text)
{
    return uuid7_parse(text, &(struct uuid){0});
}

static int fail(int code, const char *message)
{
    output_error(VERB, "%s", message);
    return code;
}

static void count_stream(struct erase *x, struct slice name)
{
    size_t i = 0;

    while (i < STREAMS_SHOWN_MAX && x->streams[i].events > 0 &&
           !slice_eq(name, slice_cstr(x->streams[i].name))) {
        i++;
    }
    (void)snprintf(x->streams[i].name, sizeof x->streams[i].name, "%.*s", (int)name.len, name.ptr);
    x->streams[i].events++;
}

static void show_streams(const struct erase *x)
{
    const char *which = x->streams[1].events > 0 ? "events" : "events to erase";

    for (size_t i = 0; i <= STREAMS_SHOWN_MAX && x->streams[i].events > 0; i++) {
        output_error(VERB, "%s in %s: %zu", which,
                     i < STREAMS_SHOWN_MAX ? x->streams[i].name : "further streams",
                     x->streams[i].events);
    }
}

static int find_record(struct erase *x)
{
    struct buf query = {0};
    char after[UUID_TEXT_LEN + 1] = "";
    int code = EXIT_DONE;

    for (bool more = true; more && code == EXIT_DONE;) {
        struct client_answer answer = {0};
        buf_clear(&query);
        api_put_path(&query, "source=", slice_cstr(x->source));
        api_put_path(&query, "&record_key=", slice_cstr(x->record_key));
        if (x->stream != NULL) {
            api_put_path(&query, "&stream=", slice_cstr(x->stream));
        }
        buf_printf(&query, "%s%s%c", after[0] != '\0' ? "&after=" : "", after, '\0');
        const struct client_request req = {
            .path = "/v1/events", .query = query.ptr, .repeatable = true};
        if (query.failed) {
            code = fail(EXIT_FAILED, "out of memory");
        } else if (api_call(&x->target, &req, &answer, &code)) {
            struct slice page = buf_slice(&answer.body);
            struct json_iter events = json_iter_array(api_text(page, "events"));
            for (struct slice event; json_next_element(&events, &event);) {
                buf_put_slice(&x->ids, api_text(event, "event_id"));
                count_stream(x, api_text(event, "stream"));
            }
            more = json_member_text(page, SLICE("next_after"), after, sizeof after) &&
                   slice_cmp(slice_cstr(after), api_text(page, "snapshot_through_event_id")) < 0;
            code = events.bad ? fail(EXIT_FAILED, "the server's response is malformed") : EXIT_DONE;
        }
        client_answer_free(&answer);
    }
    buf_free(&query);
    return code;
}

static bool confirm(size_t count)
{
    if (!output_is_terminal(STDIN_FILENO)) {
        output_error(VERB, "erasing %zu payloads cannot be undone; add --yes to confirm", count);
        return false;
    }
    output_error(VERB, "Erase %zu payloads? This cannot be undone. Type yes to confirm:", count);
    return command_read_yes() || fail(false, "cancelled");
}

static int request(struct erase *x, size_t first, size_t count)
{
    struct client_answer answer = {0};
    struct buf body = {0};
    int code = EXIT_DONE;

    jw_object(&body, NULL);
    jw_array(&body, "event_ids");
    for (size_t i = first; i < first + count; i++) {
        jw_text(&body, NULL, slice_of(x->ids.ptr + i * UUID_TEXT_LEN, UUID_TEXT_LEN));
    }
    jw_end_array(&body);
    jw_end_object(&body);
    const struct client_request req = {
        .path = "/api/v1/erasures", .post = true, .body = buf_slice(&body), .repeatable = true};
    if (body.failed) {
        code = fail(EXIT_FAILED, "out of memory");
    } else if (api_call(&x->target, &req, &answer, &code)) {
        bool valid = json_member_text(buf_slice(&answer.body), SLICE("erasure_event_id"),
                                      x->erasure, sizeof x->erasure) &&
                     is_id(slice_cstr(x->erasure));
        code = valid ? EXIT_DONE : fail(EXIT_FAILED, "the server's response is malformed");
    }
    if (code == EXIT_DONE) {
        output_printf("recorded erasure %s\n", x->erasure);
        (void)output_flush();
    }
    client_answer_free(&answer);
    buf_free(&body);
    return code;
}

static int wait_until_erased(const struct erase *x)
{
    uint64_t deadline = os_clock_mono_ns() + x->wait_s * 1000000000;
    char path[64];
    int code = EXIT_DONE;

    (void)snprintf(path, sizeof path, "/api/v1/erasures/%s", x->erasure);
    const struct client_request req = {.path = path, .repeatable = true};
    for (struct client_answer answer = {0}; api_call(&x->target, &req, &answer, &code);) {
        struct slice error = api_text(buf_slice(&answer.body), "error");
        bool erased = slice_eq(api_text(buf_slice(&answer.body), "state"), SLICE("erased"));
        bool late = !erased && os_clock_mono_ns() >= deadline;
        if (late) {
            output_error(VERB, "the erasure is still pending, and the server will continue%s%.*s",
                         error.len > 0 ? ": " : "", (int)error.len, error.ptr);
        }
        client_answer_free(&answer);
        if (erased || late) {
            return erased ? EXIT_DONE : EXIT_FAILED;
        }
        (void)os_poll(NULL, 0, POLL_MS);
    }
    return code;
}

static int add_id(struct erase *x, struct slice id)
{
    if (!is_id(id)) {
        output_error(VERB, "\"%.*s\" is not an event id: expected a lower-case UUIDv7",
                     id.len < 60 ? (int)id.len : 60, id.ptr);
        return EXIT_USAGE;
    }
    buf_put_slice(&x->ids, id);
    return EXIT_DONE;
}

static int add_listed_ids(struct erase *x)
{
    struct buf text = {0};
    struct err e = {0};
    int r = text_file_load_fd(STDIN_FILENO, "standard input", LIST_BYTES_MAX, &text, &e);
    int code = r == 0 ? EXIT_DONE : fail(EXIT_USAGE, e.text);

    for (struct slice rest = buf_slice(&text); code == EXIT_DONE && rest.len != 0;) {
        struct slice line = slice_trim(text_take_until(&rest, '\n'));

        code = line.len != 0 ? add_id(x, line) : EXIT_DONE;
    }
    buf_free(&text);
    return code;
}

static int compare_ids(const void *a, const void *b)
{
    return memcmp(a, b, UUID_TEXT_LEN);
}

static void drop_repeated_ids(struct buf *ids)
{
    size_t kept = 0;

    if (ids->len > 0) {
        qsort(ids->ptr, ids->len / UUID_TEXT_LEN, UUID_TEXT_LEN, compare_ids);
    }
    for (size_t at = 0; at < ids->len; at += UUID_TEXT_LEN) {
        if (kept == 0 || compare_ids(ids->ptr + kept - UUID_TEXT_LEN, ids->ptr + at) != 0) {
            memmove(ids->ptr + kept, ids->ptr + at, UUID_TEXT_LEN);
            kept += UUID_TEXT_LEN;
        }
    }
    ids->len = kept;
}

static int add_operands(struct erase *x, const struct args *args)
{
    int code = EXIT_DONE;

    for (unsigned i = 0; code == EXIT_DONE && i < args->operand_count; i++) {
        code = strcmp(args->operand[i], "-") == 0 ? add_listed_ids(x)
                                                  : add_id(x, slice_cstr(args->operand[i]));
    }
    drop_repeated_ids(&x->ids);
    return code;
}

static int run(struct erase *x, const struct args *args)
{
    bool by_record = x->source != NULL;

    if (by_record != (x->record_key != NULL) || by_record == (args->operand_count > 0)) {
        return fail(EXIT_USAGE, "give either event ids, or both --source and --record-key");
    }
    if (x->stream != NULL && (!by_record || x->stream[0] == '\0')) {
        return fail(EXIT_USAGE, "--stream needs a name, and goes with --source and --record-key");
    }
    int code = by_record ? find_record(x) : add_operands(x, args);
    size_t count = x->ids.len / UUID_TEXT_LEN;
    if (code == EXIT_DONE && !x->ids.failed && count == 0 && !by_record) {
        return fail(EXIT_DONE, "standard input has no event IDs, so nothing was erased");
    }
    if (code == EXIT_DONE && !x->ids.failed && count == 0 && x->stream != NULL) {
        output_error(VERB, "the record has no events in the stream \"%s\"", x->stream);
        return EXIT_FAILED;
    }
    if (code == EXIT_DONE && (x->ids.failed || count == 0)) {
        code = fail(EXIT_FAILED, x->ids.failed ? "out of memory" : "the record has no events");
    }
    if (code == EXIT_DONE) {
        show_streams(x);
    }
    if (code == EXIT_DONE && x->streams[1].events > 0) {
        return fail(EXIT_USAGE, "nothing is erased, because this record key is in several streams; "
                                "name one with --stream");
    }
    if (code == EXIT_DONE) {
        code = x->yes || confirm(count) ? EXIT_DONE : EXIT_USAGE;
    }
    char latest[sizeof x->erasure] = "";
    for (size_t at = 0; code == EXIT_DONE && at < count; at += ERASURE_IDS_MAX) {
        code = request(x, at, count - at < ERASURE_IDS_MAX ? count - at : ERASURE_IDS_MAX);
        if (strcmp(x->erasure, latest) > 0) { /* a repeated request returns its earlier event */
            memcpy(latest, x->erasure, sizeof latest);
        }
    }
    memcpy(x->erasure, latest, sizeof latest);
    code = code != EXIT_DONE ? code : wait_until_erased(x);
    if (code == EXIT_DONE) {
        output_printf("erased the payloads of %zu events\n", count);
        output_error(VERB, "note: payloads of up to 4 bytes, such as 5000, remain; their hashes "
                           "would reveal them");
    }
    return code;
}

int verb_erase(int argc, char **argv)
{
    struct erase x = {
        .target = {.verb = VERB, .timeout_s = CLIENT_TIMEOUT_S, .retry_s = CLIENT_RETRY_S},
        .wait_s = 3600};
    const struct arg_option options[] = {
        OPTION_TEXT("source", &x.source, "NAME", "with --record-key: the record's source"),
        OPTION_TEXT("stream", &x.stream, "NAME",
                    "with --record-key: the stream, if several have this key"),
        OPTION_TEXT("record-key", &x.record_key, "KEY", "erase all events of this record"),
        OPTION_SECONDS("wait", &x.wait_s, "SECONDS", 0, 86400,
                       "exit with 1 if it is still pending after this long (default 3600)"),
        OPTION_SWITCH("yes", &x.yes, "do not ask to confirm"),
        CLIENT_OPTIONS(x.target),
    };
    const struct arg_verb verb = {
        .name = VERB,
        .operands = "[EVENT_ID...]",
        .about =
            "Permanently erases the payloads of history events, and waits until they are "
            "gone.\nTheir other fields, their hashes and copies in backups remain.\n"
            "So do payloads of up to 4 bytes. - reads IDs from standard input, one on each line.\n",
        ARG_OPTIONS(options),
        .operands_max = ARGS_OPERANDS_MAX};
    struct args args;
    int code = EXIT_USAGE;

    if (!args_begin(&verb, argc, argv, &args, &code)) {
        return code;
    }
    code = run(&x, &args);
    buf_free(&x.ids);
    return output_close(VERB, code);
}

/* The first and last proofs are requested for one checkpoint, so comparing them also notices a
 * restore during the requests between. Signatures and the events' hashes are left to
 * `tallyman check`, which has a key that the auditor trusts. */
#include "cli/replay_proof.h"

#include <inttypes.h>
#include <stdio.h>

#include "history/proofs/log_export.h"
#include "term/output.h"
#include "json/read.h"

#define VERB "replay"

/* Returns false, with a message, if no response arrived. */
static bool get(struct client *client, const struct client_request *req,
                struct client_answer *answer)
{
    struct err e = {0};

    if (client_do(client, req, answer, &e) != 0) {
        output_error(VERB, "%s", e.text);
        return false;
    }
    return true;
}

static int report_refusal(const struct client *client, const struct client_answer *answer)
{
    client_print_refusal(client, answer);
    return EXIT_FAILED;
}

int replay_proof_check_access(struct client *client)
{
    /* No source can be named "*", so only a key without a list of sources may ask for it. The
     * empty period keeps the server from searching. */
    const struct client_request req = {
        .path = "/v1/events", .query = "source=%2A&until=1970-01-01", .repeatable = true};
    struct client_answer answer = {0};
    int code = EXIT_DONE;

    if (!get(client, &req, &answer)) {
        code = EXIT_FAILED;
    } else if (client_answer_is(&answer, 403, "forbidden")) {
        output_error(VERB, "--proof needs a key for all sources, because an export has no gaps; "
                           "this key can prove single events with `tallyman proof`");
        code = EXIT_USAGE;
    } else if (answer.status != 200) {
        code = report_refusal(client, &answer);
    }
    client_answer_free(&answer);
    return code;
}

/* A size of 0 is the latest. The caller frees *answer. */
static bool request_proof(struct client *client, const char *event_id, uint64_t size,
                          const char *accept, struct client_answer *answer)
{
    char path[64];
    char query[32];

    (void)snprintf(path, sizeof path, "/v1/proofs/%s", event_id);
    (void)snprintf(query, sizeof query, "size=%" PRIu64, size);
    const struct client_request req = {
        .path = path, .query = size > 0 ? query : NULL, .accept = accept, .repeatable = true};
    return get(client, &req, answer);
}

/* The caller frees *answer, whose body is the proof's text. */
static int get_proof(struct client *client, const char *event_id, uint64_t size,
                     struct client_answer *answer, struct log_proof *out)
{
    struct err e = {0};

    if (!request_proof(client, event_id, size, "text/plain", answer)) {
        return EXIT_FAILED;
    }
    if (size > 0 && client_answer_is(answer, 404, "not_found")) {
        output_error(VERB,
                     "the checkpoint of the first %" PRIu64 " events does not cover event %s; use "
                     "a later checkpoint or an earlier period",
                     size, event_id);
        return EXIT_FAILED;
    }
    if (answer->status != 200) {
        return report_refusal(client, answer);
    }
    if (log_proof_peek(buf_slice(&answer->body), PROOF_INCLUSION, out, &e) != 0) {
        output_error(VERB, "%s: the proof of event %s is malformed: %s", client_where(client),
                     event_id, e.text);
        return EXIT_FAILED;
    }
    return EXIT_DONE;
}

static int print_proof(enum log_export_proof which, struct slice text)
{
    struct buf line = {0};
    int code = EXIT_DONE;

    log_export_put_proof(&line, which, text);
    if (line.failed) {
        output_error(VERB, "out of memory");
        code = EXIT_FAILED;
    } else {
        output_put(buf_slice(&line));
    }
    buf_free(&line);
    return code;
}

int replay_proof_begin(struct client *client, const char *event_id, uint64_t size,
                       struct log_proof *first)
{
    struct client_answer answer = {0};
    int code = get_proof(client, event_id, size, &answer, first);

    if (code == EXIT_DONE) {
        code = print_proof(EXPORT_FIRST, buf_slice(&answer.body));
    }
    client_answer_free(&answer);
    return code;
}

/* Prints the proof that the latest checkpoint extends the one of *size events, and sets *size. */
static int move_to_latest(struct client *client, uint64_t *size)
{
    char query[32];
    struct client_answer answer = {};
    struct log_proof latest = {};
    struct err e = {};
    int code = EXIT_FAILED;

    (void)snprintf(query, sizeof query, "old=%" PRIu64, *size);
    const struct client_request req = {
        .path = "/v1/consistency", .query = query, .accept = "text/plain", .repeatable = true};
    if (!get(client, &req, &answer)) {
        code = EXIT_FAILED;
    } else if (answer.status != 200) {
        code = report_refusal(client, &answer);
    } else if (log_proof_peek(buf_slice(&answer.body), PROOF_CONSISTENCY, &latest, &e) != 0) {
        output_error(VERB, "%s: the consistency proof is malformed: %s", client_where(client),
                     e.text);
    } else {
        *size = latest.size;
        code = print_proof(EXPORT_CONSISTENCY, buf_slice(&answer.body));
    }
    client_answer_free(&answer);
    return code;
}

static int print_erasure(const struct client *client, const char *event_id,
                         const struct client_answer *answer)
{
    struct slice line = slice_trim(buf_slice(&answer->body));
    struct slice unused;

    if (answer->status != 200) {
        return report_refusal(client, answer);
    }
    if (!json_member(line, SLICE("proof"), &unused)) {
        output_error(VERB, "%s: the proof of event %s is malformed", client_where(client),
                     event_id);
        return EXIT_FAILED;
    }
    output_put(line);
    output_put(SLICE("\n"));
    return EXIT_DONE;
}

int replay_proof_erasure(struct client *client, const char *event_id, const struct log_proof *first,
                         uint64_t *size)
{
    struct client_answer answer = {};
    bool answered = request_proof(client, event_id, *size, "application/json", &answer);

    if (answered && *size == first->size && client_answer_is(&answer, 404, "not_found")) {
        client_answer_free(&answer);
        answered = move_to_latest(client, size) == EXIT_DONE &&
                   request_proof(client, event_id, *size, "application/json", &answer);
    }
    int code = answered ? print_erasure(client, event_id, &answer) : EXIT_FAILED;
    client_answer_free(&answer);
    return code;
}

static int check_ends(const struct log_proof *first, const struct log_proof *last, uint64_t printed)
{
    if (!log_proof_same_checkpoint(first, last)) {
        output_error(VERB, "the server's checkpoint changed during the export, as it does after a "
                           "restore; export the period again");
        return EXIT_FAILED;
    }
    if (first->position + printed != last->position + 1) {
        output_error(VERB,
                     "received %" PRIu64 " events, which does not match the indexes %" PRIu64
                     " and %" PRIu64 " of the first and last; the export will not verify",
                     printed, first->position, last->position);
        return EXIT_FAILED;
    }
    return EXIT_DONE;
}

int replay_proof_end(struct client *client, const char *event_id, uint64_t printed,
                     const struct log_proof *first)
{
    struct client_answer answer = {0};
    struct log_proof last = {0};
    int code = get_proof(client, event_id, first->size, &answer, &last);

    if (code == EXIT_DONE) {
        code = check_ends(first, &last, printed);
    }
    if (code == EXIT_DONE) {
        code = print_proof(EXPORT_LAST, buf_slice(&answer.body));
    }
    client_answer_free(&answer);
    return code;
}

/* tallyman head: asks the server for its signed head (docs/PROTOCOL.md, section 17), checks the
 * signature with the key in it, and prints it: for people, as the JSON to keep elsewhere, or its
 * public key as PEM. It also prints checkpoints and their verifier key. */
#include <inttypes.h>
#include <stdio.h>

#include "cli/api.h"
#include "cli/check.h"
#include "cli/verbs.h"
#include "history/proofs/log_file.h"
#include "history/proofs/signed_head.h"
#include "term/args.h"
#include "term/output.h"

#define VERB "head"

struct wanted {
    bool json, public_key, vkey, checkpoint;
    const char *since;
};

static void print_lines(const struct signed_head *h)
{
    char hex[SHA256_HEX_LEN];
    char id[UUID_TEXT_LEN];

    uuid_text(id, &h->last_id);
    output_printf("last event  %.36s\n", h->empty ? "none" : id);
    output_printf("events      %" PRIu64 "\n", h->events);
    hex_encode(hex, h->head, SHA256_LEN);
    output_printf("chain head  %.64s\n", hex);
    output_printf("signed at   %s\n", h->signed_at);
    signed_head_key_id(h->public_key, hex);
    output_printf("key id      %.64s\n", hex);
    if (h->epoch[0] != '\0') {
        output_printf("epoch       %s\n", h->epoch);
    }
}

static int fetch_checkpoint(const struct client_target *target, const struct note_verifier *v,
                            uint64_t size, const struct log_proof *old)
{
    char query[64];
    struct client_answer answer = {0};
    struct log_proof p = {0};
    struct err e = {0};
    int code = EXIT_DONE;
    bool prove = old != NULL && old->size <= size;
    int n = snprintf(query, sizeof query, "size=%" PRIu64, size);

    if (prove) {
        (void)snprintf(query + n, sizeof query - (size_t)n, "&old=%" PRIu64, old->size);
    }
    const struct client_request req = {
        .path = prove ? "/v1/consistency" : "/v1/checkpoint", .query = query, .repeatable = true};
    if (api_call(target, &req, &answer, &code)) {
        int r = log_proof_open(buf_slice(&answer.body), v, &p, &e);
        r = r != 0 || old == NULL ? r : check_since(VERB, &p, old, &e);
        if (r == 0) {
            output_put(buf_slice(&answer.body));
        }
        code = r == 0 ? EXIT_DONE : check_failure(VERB, r, &e);
    }
    log_proof_free(&p);
    client_answer_free(&answer);
    return code;
}

static int show_checkpoint(const struct client_target *target, const struct signed_head *h,
                           const char *since)
{
    struct note_verifier v = note_verifier_of(h->public_key);
    struct log_proof old = {0};
    struct err e = {0};
    int r = since != NULL ? log_file_load(since, &v, NULL, &old, &e) : 0;
    int code = r != 0 ? check_failure(VERB, r, &e)
                      : fetch_checkpoint(target, &v, h->events, since != NULL ? &old : NULL);

    log_proof_free(&old);
    return code;
}

static int show(const struct client_target *target, const struct client_answer *answer,
                const struct wanted *w)
{
    struct signed_head h;
    struct err e = {0};
    struct buf pem = {0};

    if (signed_head_read(buf_slice(&answer->body), &h, &e) != 0) {
        output_error(VERB, "the response is not a signed head: %s", e.text);
        return EXIT_FAILED;
    }
    if (!signed_head_check(&h, h.public_key)) {
        output_error(VERB, "the head's signature does not match its key");
        return EXIT_FAILED;
    }
    if (w->checkpoint) {
        return show_checkpoint(target, &h, w->since);
    }
    if (w->vkey) {
        struct note_verifier v = note_verifier_of(h.public_key);
        note_put_verifier(&pem, &v);
        buf_put_char(&pem, '\n');
        output_put(buf_slice(&pem));
    } else if (w->public_key) {
        ed25519_put_public_pem(&pem, h.public_key);
        output_put(buf_slice(&pem));
    } else if (w->json) {
        output_put(buf_slice(&answer->body));
        output_put(SLICE("\n"));
    } else {
        print_lines(&h);
    }
    buf_free(&pem);
    return EXIT_DONE;
}

int verb_head(int argc, char **argv)
{
    struct wanted w = {0};
    struct client_target target = {
        .verb = VERB, .timeout_s = CLIENT_TIMEOUT_S, .retry_s = CLIENT_RETRY_S};
    const struct arg_option options[] = {
        OPTION_SWITCH("public-key", &w.public_key,
                      "print only the public key that heads are signed with, as PEM"),
        OPTION_SWITCH("vkey", &w.vkey, "print only the verifier key, for `tallyman check`"),
        OPTION_SWITCH("checkpoint", &w.checkpoint,
                      "print the signed checkpoint of the history's Merkle tree"),
        OPTION_TEXT("since", &w.since, "OLD",
                    "add a proof that it extends the checkpoint in OLD, or exit with 3"),
        CLIENT_OPTIONS(target),
        OPTION_SWITCH("json", &w.json,
                      "print the signed object, to be kept elsewhere for `verify --head`"),
    };
    const struct arg_verb verb = {.name = VERB,
                                  .operands = "",
                                  .about = "Prints the journal's head, signed by the server: last "
                                           "event, count, chain hash and time.\n",
                                  ARG_OPTIONS(options)};
    struct args args;
    int code = EXIT_USAGE;
    if (!args_begin(&verb, argc, argv, &args, &code)) {
        return code;
    }
    if (w.vkey + w.checkpoint + (w.json || w.public_key) > 1 ||
        (w.since != NULL && !w.checkpoint)) {
        output_error(VERB, "choose one of --json, --public-key, --vkey and --checkpoint [--since]");
        return EXIT_USAGE;
    }
    const struct client_request req = {.path = "/v1/head", .repeatable = true};
    struct client_answer answer = {0};
    if (api_call(&target, &req, &answer, &code)) {
        code = show(&target, &answer, &w);
    }
    client_answer_free(&answer);
    return output_close(VERB, code);
}

/* tallyman proof: prints an event with its inclusion proof. */
#include <inttypes.h>
#include <stdio.h>

#include "base/uuid.h"
#include "cli/api.h"
#include "cli/verbs.h"
#include "term/args.h"
#include "term/output.h"

#define VERB "proof"

/* An event may be larger than a response that the client would keep in memory. */
static bool print(void *ctx, struct slice bytes)
{
    (void)ctx;
    output_put(bytes);
    return true;
}

int verb_proof(int argc, char **argv)
{
    uint64_t size = 0;
    struct client_target target = {
        .verb = VERB, .timeout_s = CLIENT_TIMEOUT_S, .retry_s = CLIENT_RETRY_S};
    const struct arg_option options[] = {
        OPTION_U64("size", &size, "N", 1, INT64_MAX,
                   "prove it against the checkpoint of the first N events instead of the latest"),
        CLIENT_OPTIONS(target),
    };
    const struct arg_verb verb = {
        .name = VERB,
        .operands = "EVENT_ID",
        .about = "Prints a history event with a signed proof that it is in the history, as JSON.\n"
                 "`tallyman check` verifies it without a server.\n",
        ARG_OPTIONS(options),
        .operands_min = 1,
        .operands_max = 1};
    struct args args;
    struct uuid id;
    char path[64];
    char query[32];
    int code = EXIT_USAGE;

    if (!args_begin(&verb, argc, argv, &args, &code)) {
        return code;
    }
    if (!uuid7_parse(slice_cstr(args.operand[0]), &id)) {
        output_error(VERB, "\"%.60s\" is not an event id: expected a lower-case UUIDv7",
                     args.operand[0]);
        return EXIT_USAGE;
    }
    (void)snprintf(path, sizeof path, "/v1/proofs/%s", args.operand[0]);
    (void)snprintf(query, sizeof query, "size=%" PRIu64, size);
    const struct client_request req = {
        .path = path, .query = size > 0 ? query : NULL, .repeatable = true, .sink = print};
    struct client_answer answer = {0};
    if (api_call(&target, &req, &answer, &code)) {
        code = EXIT_DONE;
    }
    client_answer_free(&answer);
    return output_close(VERB, code);
}

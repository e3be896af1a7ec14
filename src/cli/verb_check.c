/* tallyman check: verifies a checkpoint, a proof or a signed receipt offline. */
#include <inttypes.h>

#include "base/base64.h"
#include "cli/api.h"
#include "cli/check.h"
#include "cli/verbs.h"
#include "os/text_file.h"
#include "term/args.h"
#include "term/output.h"

#define VERB          "check"
#define VKEY_FILE_MAX 4096

int check_failure(const char *verb, int code, const struct err *e)
{
    output_error(verb, "%s", e->text);
    return code == ERR_CORRUPT ? EXIT_VIOLATION : code == ERR_USAGE ? EXIT_USAGE : EXIT_FAILED;
}

int check_since(const char *verb, const struct log_proof *p, const struct log_proof *old,
                struct err *e)
{
    if (p->kind != PROOF_RECEIPT && old->kind != PROOF_RECEIPT &&
        strcmp(p->origin, old->origin) != 0) {
        output_error(verb,
                     "the origin changed from %s to %s: the server was restored, or joined or left "
                     "a cluster",
                     old->origin, p->origin);
    }
    return log_proof_extends(p, old, e);
}

static int read_key(const char *key_or_path, struct note_verifier *v, struct err *e)
{
    struct buf text = {0};

    if (note_read_verifier(slice_trim(slice_cstr(key_or_path)), v)) {
        return 0;
    }
    bool valid = text_file_load(key_or_path, VKEY_FILE_MAX, &text, e) == 0 &&
                 note_read_verifier(slice_trim(buf_slice(&text)), v);
    buf_free(&text);
    return valid ? 0
                 : err_set(e, ERR_USAGE,
                           "--vkey must be the key that `tallyman head --vkey` prints, or a "
                           "readable file that holds only that key");
}

static void print_result(const struct log_proof *p, const struct log_proof *old)
{
    struct slice subject = buf_slice(&p->subject);
    char root[BASE64_LEN(SHA256_LEN)];

    if (p->kind == PROOF_RECEIPT) {
        api_print(subject, "verified    file receipt\nobject id   {object_id}\n"
                           "size        {size_bytes} bytes\nchecksum    {checksum}\n"
                           "accepted    {accepted_at}\nissuer      {issuer}\n");
        return;
    }
    if (p->kind == PROOF_INCLUSION) {
        api_print(subject, "verified    event {event_id}\nrecord      {source}/{stream} "
                           "{record_key}\nkind        {kind}\nobserved    {observed_at}\n");
        output_printf("payload     %s\nindex       %" PRIu64 "\n",
                      p->has_payload ? "matches its content_hash"
                                     : "absent (erased or withheld), so not verified",
                      p->position);
    } else {
        output_printf("verified    checkpoint\n");
    }
    (void)base64_encode(slice_of(p->root.b, SHA256_LEN), BASE64_STANDARD_PADDED, root);
    output_printf("origin      %s\nevents      %" PRIu64 "\nroot        %.*s\n", p->origin, p->size,
                  (int)sizeof root, root);
    if (old != NULL) {
        output_printf("extends     the checkpoint of %" PRIu64 " events\n", old->size);
    }
}

static int run(const char *path, const char *key, const char *since)
{
    struct note_verifier v;
    struct log_proof p = {0};
    struct log_proof old = {0};
    struct err e = {0};
    int r = read_key(key, &v, &e);

    r = r != 0 ? r : log_proof_load(path, &v, &p, &e);
    if (r == 0 && since != NULL) {
        r = log_proof_load(since, &v, &old, &e);
        r = r != 0 ? r : check_since(VERB, &p, &old, &e);
    } else if (r == 0 && p.kind == PROOF_CONSISTENCY) {
        r = err_set(&e, ERR_USAGE,
                    "a consistency proof needs --since with the checkpoint of %" PRIu64 " events",
                    p.position);
    }
    if (r == 0) {
        print_result(&p, since != NULL ? &old : NULL);
    }
    log_proof_free(&p);
    log_proof_free(&old);
    return r == 0 ? EXIT_DONE : check_failure(VERB, r, &e);
}

int verb_check(int argc, char **argv)
{
    const char *key = NULL;
    const char *since = NULL;
    const struct arg_option options[] = {
        {.name = "vkey",
         .type = ARG_TEXT,
         .target = &key,
         .value = "KEY",
         .help = "the server's verifier key, or a file that holds it"},
        {.name = "since",
         .type = ARG_TEXT,
         .target = &since,
         .value = "OLD",
         .help = "also verify that FILE extends the checkpoint in the file OLD"},
    };
    const struct arg_verb verb = {
        .name = VERB,
        .operands = "FILE",
        .about = "Verifies the output of `proof`, `head --checkpoint` or `receipt --signed`.\n"
                 "It needs no server or data directory. FILE may be - for standard input.\n"
                 "Exits with 3 if the file is malformed or does not verify.\n",
        .options = options,
        .option_count = sizeof options / sizeof *options,
        .operands_min = 1,
        .operands_max = 1};
    struct args args;
    int code = EXIT_USAGE;

    if (!args_begin(&verb, argc, argv, &args, &code)) {
        return code;
    }
    if (key == NULL) {
        output_error(VERB, "needs --vkey KEY; `tallyman head --vkey` prints it");
        return EXIT_USAGE;
    }
    return output_close(VERB, run(args.operand[0], key, since));
}

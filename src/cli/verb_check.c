/* tallyman check: verifies a checkpoint, a proof, an export or a signed receipt offline. */
#include <inttypes.h>

#include "base/base64.h"
#include "base/time_input.h"
#include "cli/api.h"
#include "cli/check.h"
#include "cli/verbs.h"
#include "history/proofs/log_file.h"
#include "os/os.h"
#include "os/text_file.h"
#include "term/args.h"
#include "term/output.h"
#include "json/read.h"

#define VERB          "check"
#define VKEY_FILE_MAX 4096

struct request {
    const char *key, *since, *period_since, *period_until;
    bool require_payload, allow_absent;
};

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

/* Two files cannot show which was signed first, so a smaller FILE may be a mistake or a loss. */
static int check_files(const struct log_proof *p, const struct log_proof *old, struct err *e)
{
    int r = check_since(VERB, p, old, e);

    if (r != 0 && p->kind != PROOF_RECEIPT && old->size > p->size) {
        r = err_set(e, r,
                    "the file covers %" PRIu64 " events, but the one after --since covers %" PRIu64
                    ": either they are swapped, or the history has lost events",
                    p->size, old->size);
    } else if (r == ERR_USAGE && p->kind == PROOF_INCLUSION && p->position < old->size) {
        r = err_set(e, r,
                    "the proof is for %" PRIu64 " events, not for the checkpoint after --since; "
                    "get one with `tallyman proof EVENT_ID --size %" PRIu64 "`",
                    p->size, old->size);
    } else if (r == ERR_USAGE && p->kind == PROOF_INCLUSION) {
        r = err_set(e, r,
                    "the event is newer than the checkpoint after --since; first get a later one "
                    "with `tallyman head --checkpoint --since OLD`");
    } else if (r == ERR_USAGE && p->kind == PROOF_EXPORT &&
               p->position + p->period.events <= old->size) {
        r = err_set(e, r,
                    "the export is signed for %" PRIu64 " events, not for the checkpoint after "
                    "--since; get one with `tallyman replay --proof --size %" PRIu64 "`",
                    p->size, old->size);
    } else if (r == ERR_USAGE && p->kind == PROOF_EXPORT) {
        r = err_set(e, r,
                    "the export ends later than the checkpoint after --since; first get a later "
                    "one with `tallyman head --checkpoint --since OLD`");
    }
    return r;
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

static void print_receipt(struct slice receipt)
{
    struct slice value;
    uint64_t seconds = 0;
    char time[TIMEFMT_MS_LEN + 1];

    api_print(receipt, "verified    file receipt\nobject id   {object_id}\n"
                       "size        {size_bytes} bytes\nchecksum    {checksum}\n");
    if (json_member(receipt, SLICE("accepted_at"), &value) && json_u64(value, &seconds) &&
        seconds < TIMEFMT_MS_END / 1000) {
        timefmt_ms(time, seconds * 1000);
        output_printf("accepted    %.19sZ\n", time);
    }
    api_print(receipt, "issuer      {issuer}\n");
}

/* Says why each absent payload that the report has counted is absent. */
static void print_absent(const struct log_proof *p, const struct log_period *period)
{
    const struct log_absent *absent = &p->period.absent;
    uint64_t count = period != nullptr ? period->absent_payloads : p->period.absent_payloads;
    uint64_t excused = count - absent->erased - absent->unaccounted;

    if (absent->erased > 0) {
        output_printf("erased      %" PRIu64 " of the absent payloads, as the export proves\n",
                      absent->erased);
    }
    if (p->period.later_size != 0) {
        output_printf("erasures    proved under a later, consistent checkpoint of %" PRIu64
                      " events\n",
                      p->period.later_size);
    }
    if (excused > 0) {
        output_printf("not needed  %" PRIu64 " of the absent payloads: %s\n", excused,
                      period != nullptr ? "nulls" : "nulls, or the ends, taken for neighbours");
    }
    if (absent->unaccounted > 0) {
        struct buf sources = {};

        log_absent_put_sources(absent, &sources);
        buf_put_char(&sources, '\0');
        output_printf("not shown   whether %" PRIu64 " of the absent payloads were erased or "
                      "withheld; their sources are %s\n",
                      absent->unaccounted, sources.failed ? "unknown" : sources.ptr);
        buf_free(&sources);
    }
}

static void print_export(const struct log_proof *p, const struct log_period *period)
{
    const struct log_event *first = &p->period.first, *last = &p->period.last;
    uint64_t events = p->period.events, absent = p->period.absent_payloads;

    output_printf("verified    export of %" PRIu64 " %s\n", events,
                  events == 1 ? "event" : "consecutive events");
    output_printf("first       index %" PRIu64 ", observed %s, event %s\n", p->position,
                  first->observed_at, first->id);
    output_printf("last        index %" PRIu64 ", observed %s, event %s\n",
                  p->position + events - 1, last->observed_at, last->id);
    if (period != NULL) {
        events = period->events;
        absent = period->absent_payloads;
        output_printf("period      complete: %" PRIu64 " %s from %s until %s\n", events,
                      events == 1 ? "event" : "events", period->since, period->until);
    }
    output_printf("payloads    %" PRIu64 " verified, %" PRIu64 " absent\n", events - absent,
                  absent);
}

static void print_result(const struct log_proof *p, const struct log_period *period,
                         const struct log_proof *old, const char *key_name)
{
    struct slice subject = buf_slice(&p->subject);
    char root[BASE64_LEN(SHA256_LEN)];

    if (p->kind == PROOF_RECEIPT) {
        print_receipt(subject);
        return;
    }
    if (p->kind == PROOF_INCLUSION) {
        api_print(subject, p->has_payload ? "verified    event {event_id}\n"
                                          : "verified    event {event_id}, without its payload\n");
        api_print(subject, "record      {source}/{stream} {record_key}\nkind        {kind}\n"
                           "observed    {observed_at}\n");
        output_printf("payload     %s\nindex       %" PRIu64 "\n",
                      p->has_payload ? "matches its content_hash"
                                     : "absent (erased or withheld), so not verified",
                      p->position);
    } else if (p->kind == PROOF_EXPORT) {
        print_export(p, period);
    } else {
        output_printf("verified    checkpoint\n");
    }
    (void)base64_encode(slice_of(p->root.b, SHA256_LEN), BASE64_STANDARD_PADDED, root);
    output_printf("origin      %s\nevents      %" PRIu64 "\nroot        %.*s\n", p->origin, p->size,
                  (int)sizeof root, root);
    if (old != NULL) {
        output_printf("extends     the checkpoint of %" PRIu64 " events\n", old->size);
    }
    if (p->kind == PROOF_EXPORT && period == NULL) {
        output_printf("not shown   that the period's two ends are the right ones; "
                      "--period-since and --period-until check that\n");
    }
    if (p->kind == PROOF_EXPORT) {
        print_absent(p, period);
    }
    if (strcmp(p->origin, key_name) != 0) {
        output_printf("not shown   whether events were lost: the origin says that the server was "
                      "restored, lost events or is in a cluster; only --since with an earlier "
                      "checkpoint shows that\n");
    }
}

static int check_absent(const char *path, const struct log_proof *p, struct err *e)
{
    const struct log_absent *absent = &p->period.absent;
    char id[UUID_TEXT_LEN + 1];

    if (absent->unaccounted == 0) {
        return 0;
    }
    log_absent_first_unaccounted(absent, id);
    return err_set(e, ERR_CORRUPT,
                   "%.80s: no erasure in the export accounts for %" PRIu64
                   " absent %s, the first in event %s; ask for a new export, or pass "
                   "--allow-absent for one source's export or one made before 0.12.0",
                   path, absent->unaccounted, absent->unaccounted == 1 ? "payload" : "payloads",
                   id);
}

static int check_payloads(const char *path, const struct log_proof *p,
                          const struct log_period *period, struct err *e)
{
    if (period != NULL ? period->absent_payloads == 0 : p->has_payload) {
        return 0;
    }
    if (p->kind == PROOF_EXPORT) {
        bool at_end = !p->period.first.has_payload || !p->period.last.has_payload;

        return err_set(
            e, ERR_CORRUPT,
            "%.100s: %" PRIu64 " of %" PRIu64 " payloads are absent (erased or withheld)%s", path,
            period != NULL ? period->absent_payloads : p->period.absent_payloads,
            period != NULL ? period->events : p->period.events,
            period == NULL && at_end
                ? "; neighbours do not count if you give --period-since and --period-until"
                : "");
    }
    return err_set(e, ERR_CORRUPT, "%.120s: %s", path,
                   p->kind == PROOF_INCLUSION ? "the payload is absent (erased or withheld)"
                                              : "it is not the proof of an event");
}

static int read_bound(const char *option, const char *text, char out[TIMEFMT_MS_LEN + 1],
                      struct err *e)
{
    struct instant time = {0};

    if (!time_input_parse(slice_cstr(text), &time)) {
        return err_set(e, ERR_USAGE, "--%s: must be like " TIME_INPUT_FORMS, option);
    }
    timefmt_ms(out, time_input_observed_ms(time));
    return 0;
}

static int read_period(const struct request *q, struct log_period *out, struct err *e)
{
    if (q->period_since == NULL || q->period_until == NULL) {
        return err_set(e, ERR_USAGE, "a period needs both --period-since and --period-until");
    }
    int r = read_bound("period-since", q->period_since, out->since, e);

    r = r != 0 ? r : read_bound("period-until", q->period_until, out->until, e);
    if (r == 0 && strcmp(out->since, out->until) > 0) {
        return err_set(e, ERR_USAGE, "--period-since is later than --period-until");
    }
    return r;
}

static int run(const char *path, const struct request *q)
{
    struct note_verifier v;
    struct log_proof p = {0};
    struct log_proof old = {0};
    struct log_period bounds = {0};
    struct log_period *period = q->period_since != NULL || q->period_until != NULL ? &bounds : NULL;
    struct err e = {0};
    int r = period != NULL ? read_period(q, period, &e) : 0;

    r = r != 0 ? r : read_key(q->key, &v, &e);
    r = r != 0 ? r : log_file_load(path, &v, period, &p, &e);
    if (r == 0 && period != NULL) {
        r = p.kind == PROOF_EXPORT
                ? log_period_check(period, &p, os_clock_real_ms(), &e)
                : err_set(&e, ERR_CORRUPT, "%.120s: it is not an export, so it shows no period",
                          path);
    }
    if (r == 0 && q->require_payload) {
        r = check_payloads(path, &p, period, &e);
    } else if (r == 0 && !q->allow_absent) {
        r = check_absent(path, &p, &e);
    }
    if (r == 0 && q->since != NULL) {
        r = log_file_load(q->since, &v, NULL, &old, &e);
        r = r != 0 ? r : check_files(&p, &old, &e);
    } else if (r == 0 && p.kind == PROOF_CONSISTENCY) {
        r = err_set(&e, ERR_USAGE,
                    "a consistency proof needs --since with the checkpoint of %" PRIu64 " events",
                    p.position);
    }
    if (r == 0) {
        print_result(&p, period, q->since != NULL ? &old : NULL, v.name);
    }
    log_proof_free(&p);
    log_proof_free(&old);
    return r == 0 ? EXIT_DONE : check_failure(VERB, r, &e);
}

int verb_check(int argc, char **argv)
{
    struct request q = {0};
    const struct arg_option options[] = {
        OPTION_TEXT("vkey", &q.key, "KEY", "the server's verifier key, or a file that holds it"),
        OPTION_TEXT("since", &q.since, "OLD",
                    "also verify that FILE extends the checkpoint in the file OLD"),
        OPTION_TEXT("period-since", &q.period_since, "TIME",
                    "also verify that an export has every event stored from this time on"),
        OPTION_TEXT("period-until", &q.period_until, "TIME", "and before this time"),
        OPTION_SWITCH("require-payload", &q.require_payload,
                      "exit with 3 unless FILE proves events with all their payloads, none erased"),
        OPTION_SWITCH("allow-absent", &q.allow_absent,
                      "accept an export's absent payloads even if it proves no erasure of them"),
    };
    const struct arg_verb verb = {
        .name = VERB,
        .operands = "FILE",
        .about = "Verifies the output of `proof`, `replay --proof`, `head --checkpoint` or\n"
                 "`receipt --signed`. It needs no server or data directory.\n"
                 "FILE may be - for standard input.\n"
                 "Exits with 3 if the file is malformed or does not verify.\n",
        ARG_OPTIONS(options),
        .operands_min = 1,
        .operands_max = 1};
    struct args args;
    int code = EXIT_USAGE;

    if (!args_begin(&verb, argc, argv, &args, &code)) {
        return code;
    }
    if (q.key == NULL) {
        output_error(VERB, "needs --vkey KEY; `tallyman head --vkey` prints it");
        return EXIT_USAGE;
    }
    if (q.require_payload && q.allow_absent) {
        output_error(VERB, "--allow-absent cannot be combined with --require-payload");
        return EXIT_USAGE;
    }
    return output_close(VERB, run(args.operand[0], &q));
}

/* The conversation with the server about one upload.
 *
 * Create: POST; the answer names the upload. Waited out are 429, 503, what a server or a proxy in
 * trouble says (500, 502, 504, 423), and a lost connection: at worst an empty upload is left, which
 * expires, and nobody has its id. An empty file is created without a length, which its PATCH
 * declares, because the server would otherwise accept it before the client knows its id.
 *
 * Send: PATCH with all that is missing; after anything but a final answer HEAD, and on from the
 * offset that the server gives, which may be less than was sent: only what it says it holds counts.
 *
 *   answer to HEAD          answer to PATCH
 *   200  go on from there   204  receipt in the header, else by GET; or on, if it took less
 *   404, 410                404, 410   a receipt may exist all the same: GET; else it is gone
 *   408 409 423 429 499 500 502 503 504 and no answer: wait, HEAD (500 after all bytes: GET first)
 *   else: failed            422: refused, the bytes are not what was announced; else: failed
 *
 * Waiting: Retry-After as it says, else growing and with chance in it, so that many clients do not
 * come back together. All waits and failed tries since the offset last rose are bounded by retry_s:
 * a line that breaks every minute but moves bytes is never given up.
 *
 * The receipt counts only if it is for this object, size and checksum. Failures are answers. */
#include "client/tus/tus_client.h"

#include <stdio.h>
#include <string.h>

#include "base/base64.h"
#include "base/ensure.h"
#include "client/client_internal.h"
#include "client/tus/tus_client_internal.h"
#include "os/os.h"
#include "term/interrupt.h"
#include "term/output.h"
#include "json/read.h"

#define SIZE_CHECK_BYTES (32u << 20)
#define NOTE_MS          1500 /* longer waits are announced */
#define POLL_FIRST_MS    100
#define POLL_MAX_MS      5000

#define TUS_HEADER "Tus-Resumable: 1.0.0"

enum step { ACCEPTED, AGAIN, AT_ONCE, GONE, REFUSED, FAILED, STOPPED };

/* ---- what an answer means ---- */

/* Traefik can respond with 499 when its own read timeout ends a request. */
static bool worth_waiting(const struct tus_answer *a)
{
    static const unsigned statuses[] = {408, 409, 423, 429, 499, 500, 502, 503, 504};
    const struct slice body = buf_slice(&a->body);
    if (slice_starts(body, SLICE("ERR_NO_ISSUER"))) {
        return false; /* somebody has to change the configuration first */
    }
    for (size_t i = 0; i < sizeof statuses / sizeof *statuses; i++) {
        if (a->status == statuses[i]) {
            return true;
        }
    }
    return a->status == 400 && slice_starts(body, SLICE("ERR_UPLOAD_INTERRUPTED"));
}

/* "SERVER answered 503 to PATCH: ERR_X: text"; and how long it asks to wait. */
static void describe(struct tus_upload *u, const char *method, const struct tus_answer *a)
{
    char line[200];
    struct slice body = buf_slice(&a->body);
    u->lost = false;
    if (a->withheld) {
        u->expires[0] = '\0'; /* the file is accepted */
    }
    u->retry_after_ms = a->has_retry_after ? a->retry_after_ms : UINT64_MAX;
    if (body.len > 0 && body.ptr[0] == '{') { /* the API's errors are JSON, those of tus text */
        const struct client_answer answer = {.status = a->status, .body = a->body};
        int r = client_refusal(u->client, &answer, &u->err);
        ensure(r == ERR_REFUSED);
        return;
    }
    if (a->status / 100 == 3) {
        body = SLICE(CLIENT_REDIRECT_HINT);
    } else if (body.len > 0 && body.ptr[0] == '<') { /* Tallyman sends no HTML error pages */
        body = a->status == 413 ? SLICE("a proxy limits the size of requests; raise its limit for "
                                        "/files (in nginx, client_max_body_size)")
                                : SLICE("an error page from a proxy or another server");
    }
    tus_first_line(body, line, sizeof line);
    (void)err_set(&u->err, ERR_REFUSED, "%.100s returned %u to %s%s%s", client_where(u->client),
                  a->status, method, line[0] != '\0' ? ": " : "", line);
}

/* What is to be done about a try without an answer; u->err says what happened. */
static enum step without_answer(struct tus_upload *u, enum tus_outcome out)
{
    u->lost = true;
    u->retry_after_ms = UINT64_MAX;
    switch (out) {
    case TUS_LOST:
        return AGAIN;
    case TUS_ABSENT: /* a server that restarts comes back; one that was never there is a mistake */
        return u->client->answered ? AGAIN : FAILED;
    case TUS_INTERRUPTED:
        return STOPPED;
    case TUS_BROKEN:
    case TUS_UNREADABLE:
    case TUS_NO_MEMORY:
    case TUS_ANSWERED:
        break;
    }
    return FAILED;
}

static void note_expiry(struct tus_upload *u, const struct tus_answer *a)
{
    if (a->expires[0] != '\0') {
        memcpy(u->expires, a->expires, sizeof u->expires);
    }
}

/* The server holds this many; more than before is progress. */
static void note_offset(struct tus_upload *u, uint64_t offset)
{
    if (offset > u->offset) {
        u->offset = offset;
        u->tries = 0;
        u->failing_since_ns = 0;
    }
}

/* Waits before the next try. AT_ONCE: now; FAILED: it has lasted too long; STOPPED. Time in which
 * bytes moved is no failing: a line that breaks after an hour of sending is tried again. */
static enum step wait_again(struct tus_upload *u, uint64_t started_ns, uint64_t moved_ns)
{
    uint32_t random = 0;
    (void)os_random(&random, sizeof random); /* without: the shortest of the waits */
    if (u->failing_since_ns == 0) {
        u->failing_since_ns = moved_ns > started_ns ? moved_ns : started_ns;
    }
    u->tries++;
    /* Retry-After: 0 says "soon", and is not taken for "as fast as you can". */
    bool soon = u->lost || u->retry_after_ms == 0;
    bool asked = u->retry_after_ms > 0 && u->retry_after_ms != UINT64_MAX;
    uint64_t pause = asked ? u->retry_after_ms : tus_wait_ms(u->tries, soon, random);
    uint64_t spent_ms = (os_clock_mono_ns() - u->failing_since_ns) / 1000000;
    if (spent_ms + pause > u->client->retry_s * 1000) {
        return FAILED;
    }
    if (pause >= NOTE_MS) {
        output_error(u->client->verb, "%s; retrying in %llu s", u->err.text,
                     (unsigned long long)((pause + 500) / 1000));
    }
    if (!interrupt_pause_ms(pause)) {
        (void)err_set(&u->err, ERR_REFUSED, "stopped");
        return STOPPED;
    }
    return AT_ONCE;
}

/* ---- the receipt ---- */

static enum step take_receipt(struct tus_upload *u, struct slice json)
{
    return tus_receipt_take(json, &u->session, &u->receipt, &u->err) == 0 ? ACCEPTED : FAILED;
}

/* From the header of an answer that has one. */
static enum step take_receipt_header(struct tus_upload *u, const struct tus_answer *a)
{
    struct buf json;
    buf_init(&json, TUS_RECEIPT_MAX);
    enum step step = FAILED;
    if (base64_put_decoded(&json, buf_slice(&a->receipt), BASE64_ANY_ALPHABET | BASE64_ZERO_BITS)) {
        step = take_receipt(u, buf_slice(&json));
    } else {
        (void)err_set(&u->err, ERR_REFUSED, "the header Artifact-Receipt cannot be read");
    }
    buf_free(&json);
    return step;
}

/* GET of the upload's resource below `collection`. */
static enum tus_outcome get_resource(struct tus_upload *u, const char *collection,
                                     struct tus_answer *a)
{
    static const char *const headers[] = {"Accept: application/json", NULL};
    struct buf url;
    buf_init(&url, 0);
    buf_put_cstr(&url, u->client->base);
    buf_put_cstr(&url, collection);
    buf_put_cstr(&url, strrchr(u->session.upload_url, '/') + 1); /* escaped already */
    buf_put_char(&url, '\0');
    if (url.failed) {
        (void)err_set(&u->err, ERR_NO_MEMORY, "out of memory");
        *a = (struct tus_answer){0};
        return TUS_NO_MEMORY;
    }
    url.ptr[strcspn(url.ptr, "?")] = '\0'; /* of the upload, not of the receipt */
    const struct tus_request req = {.method = TUS_GET, .url = url.ptr, .headers = headers};
    enum tus_outcome out = tus_exchange(u->client, &req, a, &u->err);
    buf_free(&url);
    return out;
}

/* GET of the receipt. ACCEPTED, AGAIN, REFUSED (410 after a mismatch), STOPPED; FAILED for all
 * other answers: a->status says which. */
static enum step fetch_receipt(struct tus_upload *u, struct tus_answer *a)
{
    enum tus_outcome out = get_resource(u, "/api/v1/receipts/", a);
    if (out != TUS_ANSWERED) {
        return without_answer(u, out);
    }
    if (a->status == 200) {
        return take_receipt(u, buf_slice(&a->body));
    }
    describe(u, "GET of the receipt", a);
    struct slice mismatch;
    if (a->status == 410 && a->body.len > 0 &&
        json_member(buf_slice(&a->body), SLICE("checksum_mismatch"), &mismatch) &&
        json_type_of(mismatch) == JSON_TRUE) {
        return REFUSED;
    }
    return a->status != 409 && worth_waiting(a) ? AGAIN : FAILED;
}

static bool is_archived(const struct tus_answer *a, struct slice *record)
{
    return a->status == 410 && a->body.len > 0 &&
           json_member(buf_slice(&a->body), SLICE("record"), record);
}

/* The upload is unknown. It may be accepted and its bytes released: then the receipt is there. */
static enum step after_gone(struct tus_upload *u, struct tus_answer *receipt)
{
    enum step step = fetch_receipt(u, receipt);
    struct slice record, archived;
    if (is_archived(receipt, &record) && json_member(record, SLICE("receipt"), &archived)) {
        return take_receipt(u, archived);
    }
    bool none = receipt->status == 404 || receipt->status == 409 || receipt->status == 410;
    return step == FAILED && none ? GONE : step;
}

/* ---- sending ---- */

static enum step judge_patch(struct tus_upload *u, const struct tus_answer *a,
                             struct tus_answer *receipt)
{
    note_expiry(u, a);
    if (a->status == 204 || a->status == 200) {
        if (a->receipt.len > 0) {
            return take_receipt_header(u, a);
        }
        if (a->has_offset && a->offset < u->content->size) {
            bool more = a->offset > u->offset;
            note_offset(u, a->offset);
            describe(u, "PATCH, but accepted only part of it", a);
            return more ? AT_ONCE : AGAIN;
        }
        return fetch_receipt(u, receipt);
    }
    describe(u, "PATCH", a);
    if (a->status == 417 && u->no_expect < 2) { /* libcurl retries only some by itself */
        u->no_expect++;
        return AT_ONCE;
    }
    if (a->status == 422) {
        return REFUSED;
    }
    if (a->status == 404 || a->status == 410) {
        return after_gone(u, receipt);
    }
    if (a->status == 500 && a->all_sent) { /* the receipt may have been made before that */
        enum step step = fetch_receipt(u, receipt);
        if (step == ACCEPTED || step == STOPPED) {
            return step;
        }
        describe(u, "PATCH", a);
    }
    return worth_waiting(a) ? AGAIN : FAILED;
}

/* PATCH from offset to the end; with nothing left it asks the server to finish. */
static enum step send_rest(struct tus_upload *u, uint64_t offset, struct tus_answer *a,
                           struct tus_answer *receipt)
{
    char line[64];
    bool no_expect = u->no_expect > 0 || u->content->size < TUS_SMALL_BYTES;
    (void)snprintf(line, sizeof line, "Upload-Offset: %llu", (unsigned long long)offset);
    const char *const headers[] = {TUS_HEADER,
                                   "Content-Type: application/offset+octet-stream",
                                   line,
                                   no_expect ? "Expect:" : NULL,
                                   u->content->size == 0 ? "Upload-Length: 0" : NULL,
                                   NULL};
    const struct tus_request req = {.method = TUS_PATCH,
                                    .url = u->session.upload_url,
                                    .headers = headers,
                                    .content = u->content,
                                    .offset = offset};
    ensure(offset <= u->content->size);
    u->patched = true;
    enum tus_outcome out = tus_exchange(u->client, &req, a, &u->err);
    return out == TUS_ANSWERED ? judge_patch(u, a, receipt) : without_answer(u, out);
}

/* HEAD says that everything is there: the receipt, or a PATCH of nothing that finishes it. */
static enum step finish(struct tus_upload *u, struct tus_answer *a, struct tus_answer *receipt)
{
    enum step step = fetch_receipt(u, receipt);
    if (step != FAILED || receipt->status != 409) {
        return step;
    }
    tus_answer_free(a);
    tus_answer_free(receipt);
    return send_rest(u, u->content->size, a, receipt);
}

/* The receipt still exists, but the file will not be delivered. */
static enum step after_given_up(struct tus_upload *u)
{
    (void)err_set(&u->err, ERR_REFUSED, "%.40s was given up", u->session.object_id);
    return GONE;
}

static enum step judge_head(struct tus_upload *u, struct tus_answer *a, struct tus_answer *receipt)
{
    note_expiry(u, a);
    if (a->status == 404 || a->status == 410) {
        describe(u, "HEAD", a);
        return a->given_up ? after_given_up(u) : after_gone(u, receipt);
    }
    /* The receipt may be withheld. A PATCH waits for it, and its response gives the cause. */
    if (a->status == 503 && u->content->size == 0) {
        tus_answer_free(a);
        return send_rest(u, 0, a, receipt);
    }
    if (a->status != 200) {
        describe(u, "HEAD", a);
        return worth_waiting(a) ? AGAIN : FAILED;
    }
    if (!a->has_offset || (a->has_length ? a->length : 0) != u->content->size ||
        a->offset > u->content->size) {
        (void)err_set(&u->err, ERR_REFUSED, "%.100s holds another upload under this id",
                      client_where(u->client));
        return FAILED;
    }
    if (a->receipt.len > 0) {
        return take_receipt_header(u, a);
    }
    note_offset(u, a->offset);
    if (a->offset == u->content->size) {
        return finish(u, a, receipt);
    }
    uint64_t offset = a->offset;
    tus_answer_free(a);
    return send_rest(u, offset, a, receipt);
}

/* One round: HEAD unless it is new, and PATCH. *a is the last answer to either. */
static enum step one_round(struct tus_upload *u, struct tus_answer *a, struct tus_answer *receipt)
{
    static const char *const headers[] = {TUS_HEADER, NULL};
    const struct tus_request req = {
        .method = TUS_HEAD, .url = u->session.upload_url, .headers = headers};
    if (u->fresh) {
        u->fresh = false;
        return send_rest(u, 0, a, receipt);
    }
    enum tus_outcome out = tus_exchange(u->client, &req, a, &u->err);
    return out == TUS_ANSWERED ? judge_head(u, a, receipt) : without_answer(u, out);
}

/* Returns whether the file's status says that it was deleted. */
static bool note_deletion(struct tus_upload *u, const struct tus_answer *status)
{
    u->deleted = status->status == 200 && status->body.len > 0 &&
                 json_member(buf_slice(&status->body), SLICE("deleted_at"), &(struct slice){0});
    if (u->deleted) {
        (void)err_set(&u->err, ERR_REFUSED, "%.40s was deleted", u->session.object_id);
    }
    return u->deleted;
}

/* A file that is GONE is uploaded again, which would undo a deletion. */
static enum step gone_unless_deleted(struct tus_upload *u)
{
    struct tus_answer status;
    enum tus_outcome out = get_resource(u, "/api/v1/artifacts/", &status);
    enum step step = GONE;

    if (out != TUS_ANSWERED) {
        step = without_answer(u, out);
    } else if (note_deletion(u, &status)) {
        step = FAILED;
    } else if (status.status == 429 || status.status >= 502) { /* a damaged file can give 500 */
        describe(u, "GET of the file's status", &status);
        step = AGAIN;
    }
    tus_answer_free(&status);
    return step;
}

static enum tus_end end_of(enum step step)
{
    switch (step) {
    case ACCEPTED:
        return TUS_ACCEPTED;
    case GONE:
        return TUS_GONE;
    case REFUSED:
        return TUS_REFUSED;
    case STOPPED:
        return TUS_STOPPED;
    case AGAIN:
    case AT_ONCE:
    case FAILED:
        break;
    }
    return TUS_FAILED;
}

enum tus_end tus_send(struct tus_upload *u)
{
    ensure(u->content->size == u->session.size_bytes);
    for (;;) {
        struct tus_answer answer = {0};
        struct tus_answer receipt = {0};
        uint64_t started_ns = os_clock_mono_ns();
        enum step step = one_round(u, &answer, &receipt);
        if (step == GONE && (answer.given_up || receipt.status == 410)) {
            step = gone_unless_deleted(u);
        }
        step = step == AGAIN ? wait_again(u, started_ns, answer.moved_ns) : step;
        tus_answer_free(&answer);
        tus_answer_free(&receipt);
        if (step != AT_ONCE) {
            return end_of(step);
        }
    }
}

/* ---- waiting for the delivery ---- */

/* AT_ONCE: it is still on its way, and u->err says how far it is. */
static enum step judge_delivery(struct tus_upload *u, const struct tus_answer *a)
{
    char state[32] = "pending", error[1024] = "";
    struct slice delivery, hold, cause;

    if (is_archived(a, &delivery)) { /* only verified files are archived */
        return ACCEPTED;
    }
    if (a->status != 200 || a->body.len == 0) {
        describe(u, "GET of the file's status", a);
        return worth_waiting(a) ? AGAIN : FAILED;
    }
    if (!json_member(buf_slice(&a->body), SLICE("delivery"), &delivery)) {
        (void)err_set(&u->err, ERR_REFUSED, "the server sent an invalid file status");
        return FAILED;
    }
    if (note_deletion(u, a)) {
        return FAILED;
    }
    if (json_member(buf_slice(&a->body), SLICE("given_up"), &cause)) {
        return after_given_up(u);
    }
    if (json_type_of(delivery) == JSON_OBJECT) {
        (void)json_member_text(delivery, SLICE("state"), state, sizeof state);
        (void)json_member_text(delivery, SLICE("error"), error, sizeof error);
        if (error[0] == '\0' && json_member(delivery, SLICE("hold"), &hold)) {
            (void)snprintf(error, sizeof error, "it is held because another delivery failed");
            if (json_member(hold, SLICE("error"), &cause)) { /* only for administrators */
                (void)json_member_text(hold, SLICE("error"), error, sizeof error);
            }
        }
    }
    (void)err_set(&u->err, ERR_REFUSED, "accepted as %.40s, but its delivery is %s%s%.200s",
                  u->session.object_id, state, error[0] != '\0' ? ": " : "", error);
    if (strcmp(state, "parked") == 0) {
        return FAILED;
    }
    return strcmp(state, "verified") == 0 ? ACCEPTED : AT_ONCE;
}

enum tus_end tus_await_verified(struct tus_upload *u)
{
    struct err reported = {0};
    const char *reported_why = NULL;
    enum step step = AT_ONCE;

    for (uint64_t pause = POLL_FIRST_MS; step == AT_ONCE;) {
        struct tus_answer a;
        uint64_t started_ns = os_clock_mono_ns();
        enum tus_outcome out = get_resource(u, "/api/v1/artifacts/", &a);
        const char *why = "";

        step = out == TUS_ANSWERED ? judge_delivery(u, &a) : without_answer(u, out);
        if (step == AT_ONCE && out == TUS_ANSWERED &&
            json_member(buf_slice(&a.body), SLICE("deliveries_paused"), &(struct slice){0})) {
            why = ", because deliveries are paused until `tallyman sinks resume`";
        }
        tus_answer_free(&a);
        if (step == AGAIN) {
            step = wait_again(u, started_ns, 0);
        } else if (step == AT_ONCE) {
            u->tries = 0;
            u->failing_since_ns = 0;
            if (pause >= NOTE_MS &&
                (strcmp(reported.text, u->err.text) != 0 || why != reported_why)) {
                output_error(u->client->verb, "%.200s: %s; waiting%s", u->content->name,
                             u->err.text, why);
                reported = u->err;
                reported_why = why;
            }
            step = interrupt_pause_ms(pause) ? AT_ONCE : STOPPED;
            pause = pause * 2 < POLL_MAX_MS ? pause * 2 : POLL_MAX_MS;
        }
    }
    return end_of(step);
}

/* ---- creating ---- */

int tus_check_size(struct client *c, const char *name, uint64_t size, struct err *e)
{
    if (size < SIZE_CHECK_BYTES) {
        return 0;
    }
    if (c->upload_bytes_max == 0) {
        static const char *const headers[] = {NULL};
        char url[TUS_URL_MAX];
        const struct tus_request req = {.method = TUS_OPTIONS, .url = url, .headers = headers};
        struct tus_answer a;
        (void)snprintf(url, sizeof url, "%s/files/", c->base);
        bool stated = tus_exchange(c, &req, &a, e) == TUS_ANSWERED && a.max_size > 0;
        c->upload_bytes_max = stated ? a.max_size : UINT64_MAX;
        tus_answer_free(&a);
    }
    if (size <= c->upload_bytes_max) {
        return 0;
    }
    return err_set(e, ERR_REFUSED,
                   "%.200s: exceeds the server's limit of %llu bytes (upload_bytes_max)", name,
                   (unsigned long long)c->upload_bytes_max);
}

static void put_metadata(struct buf *out, const struct tus_session *s)
{
    buf_put_cstr(out, "Upload-Metadata: project ");
    base64_put(out, slice_cstr(s->project), BASE64_STANDARD_PADDED);
    buf_put_cstr(out, ",checksum ");
    base64_put(out, slice_cstr(s->checksum), BASE64_STANDARD_PADDED);
    if (s->filename[0] != '\0') {
        buf_put_cstr(out, ",filename ");
        base64_put(out, slice_cstr(s->filename), BASE64_STANDARD_PADDED);
    }
    if (s->metadata[0] != '\0') {
        buf_printf(out, ",%s", s->metadata);
    }
    buf_put_char(out, '\0');
}

/* A POST that has not succeeded. */
static enum step judge_refused_post(struct tus_upload *u, const struct tus_answer *a)
{
    describe(u, "POST", a);
    u->rejected = a->status == 400 || a->status == 404 || a->status == 413;
    bool needs_key = slice_starts(buf_slice(&a->body), SLICE("ERR_UNAUTHORIZED:"));
    if (needs_key && u->client->authorization.len == 0) {
        const struct err refusal = u->err;
        (void)err_set(&u->err, ERR_REFUSED, "%.270s; set TALLYMAN_TOKEN or use --token-file",
                      refusal.text);
    } else if (needs_key && !u->client->uploads_need_key) {
        /* TALLYMAN_TOKEN may be meant for another server, so an open one never gets it. */
        u->client->uploads_need_key = true;
        return AT_ONCE;
    }
    u->denied = a->status == 401 || a->status == 403 ||
                slice_starts(buf_slice(&a->body), SLICE("ERR_INVALID_PROJECT:"));
    return worth_waiting(a) ? AGAIN : FAILED;
}

static enum step judge_created(struct tus_upload *u, const char *url, const struct tus_answer *a)
{
    note_expiry(u, a);
    if (a->status != 201) {
        return judge_refused_post(u, a);
    }
    bool good = tus_resolve(url, a->location, u->client->socket_path != NULL, u->session.upload_url,
                            &u->err) == 0;
    return good && tus_object_id(u->session.upload_url, u->session.object_id) ? ACCEPTED : FAILED;
}

static enum step create_once(struct tus_upload *u, const char *url, const char *const *headers,
                             struct tus_answer *a)
{
    const struct tus_request req = {.method = TUS_POST, .url = url, .headers = headers};
    enum tus_outcome out = tus_exchange(u->client, &req, a, &u->err);
    return out == TUS_ANSWERED ? judge_created(u, url, a) : without_answer(u, out);
}

enum tus_end tus_create(struct tus_upload *u)
{
    char length[64];
    struct buf metadata;
    struct buf url;
    enum step step = FAILED;
    buf_init(&metadata, 0);
    buf_init(&url, 0);
    put_metadata(&metadata, &u->session);
    buf_printf(&url, "%s/files/", u->client->base);
    buf_put_char(&url, '\0');
    (void)snprintf(length, sizeof length, "Upload-Length: %llu",
                   (unsigned long long)u->session.size_bytes);
    if (metadata.failed || url.failed) {
        (void)err_set(&u->err, ERR_NO_MEMORY, "out of memory");
    } else {
        const char *const headers[] = {
            TUS_HEADER, u->session.size_bytes > 0 ? length : "Upload-Defer-Length: 1", metadata.ptr,
            NULL};
        do {
            struct tus_answer answer;
            uint64_t started_ns = os_clock_mono_ns();
            step = create_once(u, url.ptr, headers, &answer);
            step = step == AGAIN ? wait_again(u, started_ns, answer.moved_ns) : step;
            tus_answer_free(&answer);
        } while (step == AT_ONCE);
    }
    buf_free(&metadata);
    buf_free(&url);
    u->fresh = step == ACCEPTED;
    u->offset = 0;
    u->tries = 0;
    u->failing_since_ns = 0;
    return end_of(step);
}

/* ---- asking about many uploads ---- */

static enum step ask_once(struct tus_upload *u, const struct tus_request *req, struct tus_answer *a)
{
    enum tus_outcome out = tus_exchange(u->client, req, a, &u->err);
    if (out != TUS_ANSWERED) {
        return without_answer(u, out);
    }
    u->status = a->status;
    if (a->status == 404 || a->status == 405) {
        (void)err_set(&u->err, ERR_REFUSED,
                      "%.100s returned %u to POST /files/receipts; upgrade the server, or send the "
                      "whole folder again with --again",
                      client_where(u->client), a->status);
        return FAILED;
    }
    return a->status == 200 && a->body.len > 0 ? ACCEPTED : judge_refused_post(u, a);
}

enum tus_end tus_ask_receipts(struct tus_upload *u, const char *json, struct buf *response)
{
    static const char *const headers[] = {TUS_HEADER, "Content-Type: application/json",
                                          "Expect:", nullptr};
    char url[TUS_URL_MAX];
    enum step step = AT_ONCE;
    (void)snprintf(url, sizeof url, "%s/files/receipts", u->client->base);
    const struct tus_request req = {
        .method = TUS_POST, .url = url, .headers = headers, .json = json};
    while (step == AT_ONCE) {
        struct tus_answer answer;
        uint64_t started_ns = os_clock_mono_ns();
        step = ask_once(u, &req, &answer);
        step = step == AGAIN ? wait_again(u, started_ns, 0) : step;
        if (step == ACCEPTED) {
            *response = answer.body;
            answer.body = (struct buf){};
        }
        tus_answer_free(&answer);
    }
    return end_of(step);
}

int tus_session_place(struct tus_session *s, const struct client *c, bool moved, struct err *e)
{
    if (tus_same_origin(s->upload_url, c->base)) {
        return 0;
    }
    const char *segment = strrchr(s->upload_url, '/');
    if (!moved || segment == NULL) {
        return err_set(e, ERR_REFUSED, "the session's upload is not on %.100s", client_where(c));
    }
    char url[TUS_URL_MAX];
    int n = snprintf(url, sizeof url, "%s/files%s", c->base, segment);
    if (n >= (int)sizeof url) {
        return err_set(e, ERR_REFUSED, "--url: is too long");
    }
    memcpy(s->upload_url, url, (size_t)n + 1);
    return 0;
}

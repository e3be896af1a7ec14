/* Each batch is first sent by a thread of its own, so that reading, parsing and committing overlap.
 * The caller's thread collects the responses in order and does all retrying and reporting. */
#include "client/import/import.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/hash.h"
#include "base/thread.h"
#include "os/os.h"
#include "term/output.h"
#include "term/pause.h"
#include "json/field.h"

#define BATCHES     4
#define BATCH_LINES 1000
#define BATCH_BYTES (1u << 20)
#define RETRY_MS    200
#define NOTICE_NS   (30 * NS_PER_S)

struct batch {
    struct client *client;
    struct buf text, files; /* files: their names, each with its NUL */
    size_t count;
    struct line {
        size_t file; /* in files */
        uint64_t number;
        size_t start, end; /* in text */
    } line[BATCH_LINES];
    pthread_t thread;
    bool sent, threaded;
    /* The latest attempt, with `size` lines from `first` on. */
    size_t first, size;
    struct client_request request;
    struct client_answer response;
    int result;
    struct err error;
};

struct import {
    uint64_t retry_s;
    struct import_totals *totals;
    struct batch batch[BATCHES];
    size_t filling;
    struct buf query; /* with the token, once the first batch is complete */
    bool connected;   /* the server has responded before, so the address is right */
    uint64_t failing_since_ns, next_notice_ns;
};

static void *attempt(void *ctx)
{
    struct batch *b = ctx;
    size_t start = b->line[b->first].start;

    b->request.body = slice_of(b->text.ptr + start, b->line[b->first + b->size - 1].end - start);
    client_answer_free(&b->response);
    b->result = client_do(b->client, &b->request, &b->response, &b->error);
    return NULL;
}

static void join(struct batch *b)
{
    if (b->threaded) {
        thread_join(b->thread);
        b->threaded = false;
    }
}

static void report_line(struct import *im, const struct batch *b, size_t index, const char *reason)
{
    const struct line *line = &b->line[b->first + index];

    import_messages_invalid(&im->totals->messages, b->files.ptr + line->file, line->number, reason);
    im->totals->invalid++;
}

/* False unless the response accounts for every line. */
static bool count_response(struct import *im, const struct batch *b)
{
    struct slice body = buf_slice(&b->response.body), errors, item;
    uint64_t accepted, duplicates, index, invalid = 0, erased = 0;
    char reason[512];

    if (!json_field_u64(body, "accepted", &accepted) ||
        !json_field_u64(body, "duplicates", &duplicates)) {
        return false;
    }
    (void)json_field_u64(body, "erased", &erased);
    struct json_iter it =
        json_iter_array(json_member(body, SLICE("errors"), &errors) ? errors : SLICE("[]"));
    for (; json_next_element(&it, &item); invalid++) {
        if (!json_field_u64(item, "index", &index) || index >= b->size ||
            !json_member_text(item, SLICE("reason"), reason, sizeof reason)) {
            return false;
        }
        report_line(im, b, index, reason);
    }
    im->totals->imported += accepted;
    im->totals->duplicates += duplicates;
    im->totals->erased += erased;
    return accepted + duplicates + erased + invalid == b->size;
}

/* A full queue is waited for without a time limit. False: give up. */
static bool wait_to_retry(struct import *im, const struct batch *b, unsigned status)
{
    bool full = b->result == 0 && client_answer_is(&b->response, status, "queue_full");
    bool undoing = b->result == 0 && client_answer_is(&b->response, status, "mutation_pending");
    bool temporary = status == 0 ? im->connected : status == 429 || status >= 500 || undoing;
    uint64_t now_ns = os_clock_mono_ns();

    if (im->failing_since_ns == 0) {
        im->failing_since_ns = now_ns;
    }
    if (full) {
        im->failing_since_ns = 0;
    } else if (!temporary || now_ns - im->failing_since_ns >= im->retry_s * NS_PER_S) {
        output_error(IMPORT_VERB, "%s", b->error.text);
        return false;
    }
    if (now_ns >= im->next_notice_ns) {
        im->next_notice_ns = now_ns + NOTICE_NS;
        output_error(IMPORT_VERB, "waiting: %s",
                     full ? "the queue must drain first; see `tallyman status`" : b->error.text);
    }
    pause_ms(RETRY_MS);
    return true;
}

/* Chooses the lines of the next attempt. A refused range is halved, because it may be larger than
 * the server's request limit or its whole queue. */
static bool handle_response(struct import *im, struct batch *b)
{
    unsigned status = b->result == 0 ? b->response.status : 0;

    im->connected |= status != 0;
    if (status == 200 && !count_response(im, b)) {
        output_error(IMPORT_VERB, "%s sent an invalid response", client_where(b->client));
        return false;
    }
    if (status != 0 && status != 200) {
        b->error.code = client_refusal(b->client, &b->response, &b->error);
    }
    if (status == 413 && b->size == 1) {
        report_line(im, b, 0, b->error.text);
    } else if (status != 200) {
        b->size = (b->size + 1) / 2;
        return status == 413 || wait_to_retry(im, b, status);
    }
    im->failing_since_ns = 0;
    b->first += b->size;
    b->size = b->count - b->first < 2 * b->size ? b->count - b->first : 2 * b->size;
    return true;
}

static bool complete(struct import *im, struct batch *b)
{
    join(b);
    while (b->sent) {
        if (!handle_response(im, b)) {
            return false;
        }
        b->sent = b->first < b->count;
        if (b->sent) {
            attempt(b);
        }
    }
    b->count = 0;
    buf_clear(&b->text);
    buf_clear(&b->files);
    return true;
}

/* The options and the first rows identify an import, so a resumed one joins its record. */
static bool make_token(struct import *im, const struct batch *first)
{
    uint8_t hash[SHA256_LEN];
    struct sha256 state;

    sha256_start(&state);
    sha256_add(&state, first->request.query, strlen(first->request.query) + 1);
    sha256_add(&state, first->text.ptr, first->text.len);
    sha256_end(&state, hash);
    for (size_t i = 0; i < IMPORT_TOKEN_CHARS / 2; i++) {
        (void)snprintf(im->totals->token + 2 * i, 3, "%02x", hash[i]);
    }
    buf_printf(&im->query, "%s&import=%s%c", first->request.query, im->totals->token, '\0');
    if (im->query.failed) {
        output_error(IMPORT_VERB, "out of memory");
    }
    return !im->query.failed;
}

/* Sends the batch that was being filled, and frees the oldest one for filling. */
static bool rotate(struct import *im)
{
    struct batch *b = &im->batch[im->filling];

    if (b->count > 0) {
        if (im->query.len == 0 && !make_token(im, b)) {
            return false;
        }
        b->request.query = im->query.ptr;
        b->first = 0;
        b->size = b->count;
        b->sent = true;
        b->threaded = thread_start(&b->thread, "import", attempt, b) == 0;
        if (!b->threaded) {
            attempt(b);
        }
    }
    im->filling = (im->filling + 1) % BATCHES;
    return complete(im, &im->batch[im->filling]);
}

bool import_add(struct import *im, const char *file, uint64_t number, struct slice text)
{
    struct batch *b = &im->batch[im->filling];
    size_t start = b->text.len, name = b->count > 0 ? b->line[b->count - 1].file : 0;

    if (b->count == 0 || strcmp(b->files.ptr + name, file) != 0) {
        name = b->files.len;
        buf_put(&b->files, file, strlen(file) + 1);
    }
    buf_put_slice(&b->text, text);
    buf_put_char(&b->text, '\n');
    if (b->text.failed || b->files.failed) {
        output_error(IMPORT_VERB, "out of memory");
        return false;
    }
    b->line[b->count++] = (struct line){name, number, start, b->text.len};
    return (b->count < BATCH_LINES && b->text.len < BATCH_BYTES) || rotate(im);
}

bool import_finish(struct import *im)
{
    for (size_t i = 0; i < BATCHES; i++) {
        if (!rotate(im)) {
            return false;
        }
    }
    return true;
}

int import_open(struct import **out, const struct client *client, uint64_t retry_s,
                const struct client_request *request, struct import_totals *totals, struct err *e)
{
    struct import *im = *out = calloc(1, sizeof *im);
    int r = 0;

    if (im == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory");
    }
    im->retry_s = retry_s;
    im->totals = totals;
    for (struct batch *b = im->batch; r == 0 && b < im->batch + BATCHES; b++) {
        b->request = *request;
        b->request.post = true;
        r = client_copy(&b->client, client, e);
    }
    return r;
}

void import_close(struct import *im)
{
    for (size_t i = BATCHES; im != NULL && i > 0; i--) {
        struct batch *b = &im->batch[i - 1];

        join(b);
        client_close(b->client);
        client_answer_free(&b->response);
        buf_free(&b->text);
        buf_free(&b->files);
    }
    if (im != nullptr) {
        buf_free(&im->query);
    }
    free(im);
}

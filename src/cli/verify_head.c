/* A head that was kept elsewhere says what the journal was; the journal may only have grown since.
 *
 * The proof: the signature is the key's; a batch of the local journal ends at the head's count,
 * with the head's event id, and the chain over everything up to there is the head's. Chain heads
 * being hashes over all event hashes, nothing before that place was changed, removed or put in
 * between. For each receipt: a batch with its first and last id, its digest and its number of
 * events (and its source and batch_id, where the receipt names them) ends at or before that place.
 *
 * Violations are texts, like those of the other stores. What cannot be read as a head, a key or a
 * receipt is the caller's mistake and no violation: nothing was compared. */
#include "cli/verify_head.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/array.h"
#include "base/ensure.h"
#include "client/events.h"
#include "history/journal/chain.h"
#include "os/text_file.h"
#include "term/output.h"
#include "json/field.h"

#define FILE_BYTES_MAX (UINT64_C(256) << 20)

struct verify_head_receipt {
    struct uuid first_id, last_id;
    uint64_t events;
    uint8_t digest[SHA256_LEN];
    uint8_t key[16];
    bool has_key; /* it names its source and batch_id */
    bool seen;    /* judged already */
};

/* ---- files ---- */

static int read_file(const char *path, struct buf *out, struct err *e)
{
    if (text_file_load(path, FILE_BYTES_MAX, out, e) != 0) {
        e->code = ERR_USAGE;
        return ERR_USAGE;
    }
    /* The parsers get a valid pointer even for an empty file. */
    return buf_reserve(out, 1) ? 0 : err_set(e, ERR_NO_MEMORY, "out of memory");
}

static int load_head(struct verify_head *v, const char *path, struct err *e)
{
    struct buf text = {0};
    struct err why = {0};
    int r = read_file(path, &text, e);

    if (r == 0 && signed_head_read(buf_slice(&text), &v->head, &why) != 0) {
        r = err_set(e, ERR_USAGE, "%.200s is not a signed head: %.100s", path, why.text);
    }
    buf_free(&text);
    return r;
}

static int load_key(struct verify_head *v, const char *path, uint8_t key[ED25519_PUBLIC_LEN],
                    struct err *e)
{
    struct buf text = {0};
    int r;

    v->key_given = path != NULL;
    if (path == NULL) {
        memcpy(key, v->head.public_key, ED25519_PUBLIC_LEN);
        return 0;
    }
    r = read_file(path, &text, e);
    if (r == 0 && !ed25519_public_from_pem(buf_slice(&text), key)) {
        r = err_set(e, ERR_USAGE, "%.200s holds no public Ed25519 key in PEM", path);
    }
    buf_free(&text);
    return r;
}

/* ---- receipts ---- */

static bool read_receipt(struct slice text, struct verify_head_receipt *r)
{
    struct slice value;
    struct slice inner;
    struct slice source;
    struct slice batch_id;

    *r = (struct verify_head_receipt){0};
    if (!uuid7_parse(json_raw_or_empty(text, "first_event_id"), &r->first_id) ||
        !uuid7_parse(json_raw_or_empty(text, "last_event_id"), &r->last_id) ||
        !json_member(text, SLICE("events"), &value) || !json_u64(value, &r->events) ||
        !json_member(text, SLICE("batch_digest"), &value) || !json_string_raw(value, &inner) ||
        !hex_decode(r->digest, inner, SHA256_LEN)) {
        return false;
    }
    r->has_key = json_member(text, SLICE("source"), &source) &&
                 json_member(text, SLICE("batch_id"), &batch_id);
    if (r->has_key) {
        journal_fingerprint(source, batch_id, r->key);
    }
    return true;
}

static int add_receipt(struct verify_head *v, const struct verify_head_receipt *r, struct err *e)
{
    if (!ARRAY_RESERVE(v->receipts, v->receipt_count, v->receipt_cap, 64)) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for receipts");
    }
    v->receipts[v->receipt_count++] = *r;
    return 0;
}

/* Receipts, one a line, as appending answers them or `tallyman append --json` prints them. */
static int load_receipts(struct verify_head *v, const char *path, struct err *e)
{
    struct events in;
    struct slice one;
    uint64_t line = 0;
    int r = events_open(&in, path, e);

    while (r == 0 && (r = events_next(&in, &one, &line, e)) == 1) {
        struct verify_head_receipt receipt;
        if (!read_receipt(one, &receipt)) {
            r = err_set(e, ERR_USAGE, "%.200s: line %" PRIu64 " is not a batch receipt", path,
                        line);
        } else if (v->receipt_count == VERIFY_HEAD_RECEIPTS_MAX) {
            r = err_set(e, ERR_USAGE, "at most %" PRIu64 " receipts are checked at a time",
                        VERIFY_HEAD_RECEIPTS_MAX);
        } else {
            r = add_receipt(v, &receipt, e);
        }
    }
    if (r == 0 && line == 0) {
        r = err_set(e, ERR_USAGE, "%.200s holds no receipt", path);
    }
    events_close(&in);
    if (r == ERR_JSON || (r == ERR_USAGE && v->receipt_count < VERIFY_HEAD_RECEIPTS_MAX)) {
        const struct err cause = *e;
        r = err_set(e, r, "%.260s; save receipts with `tallyman append --json`", cause.text);
    }
    if (r != 0 && r != ERR_NO_MEMORY) {
        r = e->code = ERR_USAGE;
    }
    return r;
}

static int by_first_id(const void *a, const void *b)
{
    return uuid_cmp(&((const struct verify_head_receipt *)a)->first_id,
                    &((const struct verify_head_receipt *)b)->first_id);
}

int verify_head_load(struct verify_head *v, const char *head_file, const char *key_file,
                     const struct arg_texts *receipt_files, struct err *e)
{
    uint8_t key[ED25519_PUBLIC_LEN];
    int r = load_head(v, head_file, e);

    if (r == 0) {
        r = load_key(v, key_file, key, e);
    }
    for (unsigned i = 0; i < receipt_files->count && r == 0; i++) {
        r = load_receipts(v, receipt_files->item[i], e);
    }
    if (r != 0) {
        return r;
    }
    if (v->receipt_count > 1) {
        qsort(v->receipts, v->receipt_count, sizeof *v->receipts, by_first_id);
    }
    v->signature_ok = signed_head_check(&v->head, key);
    v->reached = v->head.events == 0;
    v->same = v->reached && memcmp(v->head.head, chain_genesis, SHA256_LEN) == 0;
    return 0;
}

/* ---- comparing ---- */

__attribute__((format(printf, 2, 3))) static void violate(struct verify_head *v, const char *fmt,
                                                          ...)
{
    char text[320];
    va_list ap;

    va_start(ap, fmt);
    (void)vsnprintf(text, sizeof text, fmt, ap);
    va_end(ap);
    v->violation_count++;
    if (v->json) {
        jw_cstr(&v->violations, NULL, text);
    } else {
        buf_printf(&v->violations, "violation: head: %s\n", text);
    }
}

static void judge_receipt(struct verify_head *v, struct verify_head_receipt *r,
                          const struct verify_batch *b)
{
    char id[UUID_TEXT_LEN];
    const char *what = NULL;

    if (b->events_after > v->head.events) {
        what = "is newer than the head and not covered by it";
    } else if (uuid_cmp(&b->last_id, &r->last_id) != 0 || b->events != r->events) {
        what = "has a different length from the journal's batch";
    } else if (memcmp(b->digest, r->digest, SHA256_LEN) != 0) {
        what = "has a different digest from the journal's batch";
    } else if (r->has_key && memcmp(b->key, r->key, sizeof r->key) != 0) {
        what = "has a different source or batch_id from the journal";
    }
    r->seen = true;
    if (what == NULL) {
        v->found++;
        return;
    }
    uuid_text(id, &r->first_id);
    violate(v, "the receipt of %.36s %s", id, what);
}

void verify_head_batch(void *ctx, const struct verify_batch *b)
{
    struct verify_head *v = ctx;
    uint64_t low = 0;
    uint64_t high = v->receipt_count;

    if (b->events_after == v->head.events) {
        v->reached = true;
        v->same = memcmp(b->head_after, v->head.head, SHA256_LEN) == 0 &&
                  uuid_cmp(&b->last_id, &v->head.last_id) == 0;
    }
    while (low < high) { /* the first receipt of that first id */
        uint64_t middle = low + (high - low) / 2;
        if (uuid_cmp(&v->receipts[middle].first_id, &b->first_id) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    for (; low < v->receipt_count && uuid_cmp(&v->receipts[low].first_id, &b->first_id) == 0;
         low++) {
        judge_receipt(v, &v->receipts[low], b);
    }
}

int verify_head_judge(struct verify_head *v, const struct verify_report *report, struct err *e)
{
    char id[UUID_TEXT_LEN];

    if (!v->signature_ok) {
        violate(v, "the signature does not match the %s",
                v->key_given ? "given key" : "head's key");
    }
    if (!v->reached && !report->ok) {
        violate(v, "the journal is not valid up to the head's event %" PRIu64, v->head.events);
    } else if (!v->reached && report->events_checked < v->head.events) {
        violate(v, "the journal has %" PRIu64 " events, but the head has %" PRIu64,
                report->events_checked, v->head.events);
    } else if (!v->reached) {
        violate(v, "no batch of the journal ends at the head's event %" PRIu64, v->head.events);
    } else if (!v->same) {
        violate(v, "the journal's chain at event %" PRIu64 " does not match the head",
                v->head.events);
    }
    for (uint64_t i = 0; i < v->receipt_count; i++) {
        if (!v->receipts[i].seen) {
            uuid_text(id, &v->receipts[i].first_id);
            violate(v, "the receipt of %.36s matches no batch in the journal", id);
        }
    }
    return v->violations.failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : 0;
}

/* ---- the report ---- */

void verify_head_put_json(struct buf *b, const struct verify_head *v)
{
    char hex[SHA256_HEX_LEN];

    buf_put_cstr(b, v->violation_count == 0 ? ",\"head\":{\"ok\":true" : ",\"head\":{\"ok\":false");
    buf_put_cstr(b, ",\"frontier_event_count\":");
    buf_put_u64(b, v->head.events);
    hex_encode(hex, v->head.head, SHA256_LEN);
    buf_printf(b, ",\"chain_head\":\"%.64s\",\"signed_at\":\"%s\"", hex, v->head.signed_at);
    signed_head_key_id(v->head.public_key, hex);
    buf_printf(b,
               ",\"key_id\":\"%.64s\",\"key_given\":%s,\"receipts\":%" PRIu64
               ",\"receipts_ok\":%" PRIu64 ",\"violations\":[",
               hex, v->key_given ? "true" : "false", v->receipt_count, v->found);
    buf_put_slice(b, buf_slice(&v->violations));
    buf_put_cstr(b, "]}");
}

void verify_head_print(const struct verify_head *v)
{
    char hex[SHA256_HEX_LEN];

    signed_head_key_id(v->head.public_key, hex);
    output_printf("head: %" PRIu64 " events, signed %s by key %.16s...%s; %" PRIu64 " of %" PRIu64
                  " receipts are covered\n",
                  v->head.events, v->head.signed_at, hex,
                  v->key_given ? ""
                               : " (taken from the head: compare its id with a key that you trust)",
                  v->found, v->receipt_count);
    output_put(buf_slice(&v->violations));
}

void verify_head_free(struct verify_head *v)
{
    free(v->receipts);
    v->receipts = NULL;
    buf_free(&v->violations);
}

/* Input is untrusted. Each form is parsed strictly, within the limits of log_proof.h. */
#include "history/proofs/log_proof.h"

#include <inttypes.h>

#include "base/base64.h"
#include "base/text.h"
#include "history/journal/chain.h"
#include "history/journal/erasure.h"
#include "json/canon.h"
#include "json/read.h"

#define INCLUSION_TAG "c2sp.org/tlog-proof@v1\n"
#define STRICT_BASE64 (BASE64_STANDARD_PADDED | BASE64_ZERO_BITS)

static void put_hash(struct buf *out, const struct merkle_hash *hash)
{
    base64_put(out, slice_of(hash->b, SHA256_LEN), STRICT_BASE64);
    buf_put_char(out, '\n');
}

void log_proof_put(struct buf *out, const struct log_proof *p, const struct ed25519_key *key)
{
    if (p->kind != PROOF_CHECKPOINT) {
        buf_printf(out, "%s %" PRIu64 "\n",
                   p->kind == PROOF_INCLUSION ? INCLUSION_TAG "index" : "old", p->position);
        for (unsigned i = 0; i < p->path.count; i++) {
            put_hash(out, &p->path.hashes[i]);
        }
        buf_put_char(out, '\n');
    }
    size_t start = out->len;
    buf_printf(out, "%s\n%" PRIu64 "\n", p->origin, p->size);
    put_hash(out, &p->root);
    note_sign(out, start, key);
}

/* ---- the text forms ---- */

static int refuse(struct err *e, const char *why)
{
    return err_set(e, ERR_CORRUPT, "%s", why);
}

static int no_memory(struct err *e)
{
    return err_set(e, ERR_NO_MEMORY, "out of memory for a proof");
}

bool log_proof_read_number(struct slice text, uint64_t *out)
{
    *out = 0;
    return text_number(text, 19, out) && (text.len == 1 || text.ptr[0] != '0') &&
           *out <= MERKLE_SIZE_MAX;
}

static bool read_hash(struct slice line, struct merkle_hash *out)
{
    size_t len = 0;

    return base64_decode(line, STRICT_BASE64, (char *)out->b, SHA256_LEN, &len) &&
           len == SHA256_LEN;
}

/* Reads the line with the position, the hashes and the empty line. */
static int read_path(struct slice *rest, struct slice label, struct log_proof *p, struct err *e)
{
    struct slice line = text_take_until(rest, '\n');

    if (!slice_starts(line, label) ||
        !log_proof_read_number(slice_from(line, label.len), &p->position)) {
        return err_set(e, ERR_CORRUPT, "expected the line \"%.*sNUMBER\"", (int)label.len,
                       label.ptr);
    }
    while ((line = text_take_until(rest, '\n')).len > 0) {
        if (p->path.count == MERKLE_PATH_MAX) {
            return err_set(e, ERR_CORRUPT, "the proof has more than %d hashes", MERKLE_PATH_MAX);
        }
        if (!read_hash(line, &p->path.hashes[p->path.count++])) {
            return err_set(e, ERR_CORRUPT, "hash %u of the proof is not 32 bytes in base64",
                           p->path.count);
        }
    }
    return 0;
}

static bool is_origin(struct slice line, const char *key_name)
{
    for (size_t i = 0; i < line.len; i++) {
        if (line.ptr[i] <= ' ' || line.ptr[i] > '~') {
            return false;
        }
    }
    return line.len < PROOF_ORIGIN_MAX && slice_starts(line, slice_cstr(key_name));
}

static int read_checkpoint(struct slice text, const char *key_name, struct log_proof *p,
                           struct err *e)
{
    struct slice origin = text_take_until(&text, '\n');

    if (!is_origin(origin, key_name) ||
        !log_proof_read_number(text_take_until(&text, '\n'), &p->size) ||
        !read_hash(text_take_until(&text, '\n'), &p->root) || text.len > 0) {
        return refuse(e, "the signed text is not a checkpoint");
    }
    memcpy(p->origin, origin.ptr, origin.len);
    return 0;
}

static int read_lines(struct slice rest, const struct note_verifier *v, struct log_proof *p,
                      struct err *e)
{
    struct slice text = {0};
    int r = 0;

    if (slice_starts(rest, SLICE(INCLUSION_TAG))) {
        p->kind = PROOF_INCLUSION;
        (void)text_take_until(&rest, '\n');
        r = read_path(&rest, SLICE("index "), p, e);
    } else if (slice_starts(rest, SLICE("old "))) {
        p->kind = PROOF_CONSISTENCY;
        r = read_path(&rest, SLICE("old "), p, e);
    } else if (slice_starts(rest, SLICE(NOTE_RECEIPT_TAG))) {
        p->kind = PROOF_RECEIPT;
    } else if (!slice_starts(rest, SLICE("tallyman/"))) {
        r = refuse(e,
                   "it does not begin like a checkpoint, a proof, an export or a signed receipt");
    }
    r = r != 0 ? r : note_open(rest, v, &text, e);
    if (r != 0 || p->kind != PROOF_RECEIPT) {
        return r != 0 ? r : read_checkpoint(text, v->name, p, e);
    }
    (void)text_take_until(&text, '\n');
    buf_put_slice(&p->subject, slice_trim(text));
    return p->subject.failed ? no_memory(e) : 0;
}

/* Mail and editors add spaces around lines. No line that we sign has any, so they are dropped. */
static int read_text(struct slice input, const struct note_verifier *v, struct log_proof *p,
                     struct err *e)
{
    struct buf lines = {0};

    if (input.len > PROOF_TEXT_MAX) {
        return refuse(e, "it is too large: a proof without its event has at most 64 KiB");
    }
    if (input.len == 0) {
        return refuse(e, "it is empty");
    }
    for (input = slice_trim(input); input.len > 0;) {
        buf_put_slice(&lines, slice_trim(text_take_until(&input, '\n')));
        buf_put_char(&lines, '\n');
    }
    int r = lines.failed ? no_memory(e) : read_lines(buf_slice(&lines), v, p, e);
    buf_free(&lines);
    return r;
}

int log_proof_open_field(struct slice field, enum log_proof_kind kind,
                         const struct note_verifier *v, struct log_proof *out, struct err *e)
{
    struct slice escaped;
    struct buf text = {0};

    *out = (struct log_proof){0};
    if (!json_string_raw(field, &escaped)) {
        return refuse(e, "the proof is not a JSON string");
    }
    json_unescape(escaped, &text);
    int r = text.failed ? no_memory(e) : read_text(buf_slice(&text), v, out, e);
    buf_free(&text);
    if (r == 0 && out->kind != kind) {
        r = refuse(e, kind == PROOF_INCLUSION ? "the proof is not an inclusion proof"
                                              : "the proof is not a consistency proof");
    }
    return r;
}

int log_proof_peek(struct slice text, enum log_proof_kind kind, struct log_proof *out,
                   struct err *e)
{
    bool is_inclusion = kind == PROOF_INCLUSION;

    *out = (struct log_proof){.kind = kind};
    if (is_inclusion && !slice_starts(text, SLICE(INCLUSION_TAG))) {
        return refuse(e, "it is not an inclusion proof");
    }
    text = is_inclusion ? slice_from(text, sizeof INCLUSION_TAG - 1) : text;
    int r = read_path(&text, is_inclusion ? SLICE("index ") : SLICE("old "), out, e);
    if (r != 0) {
        return r;
    }
    const char *gap = memmem(text.ptr, text.len, "\n\n", 2);
    if (gap == NULL) {
        return refuse(e, "there is no signature after an empty line");
    }
    r = read_checkpoint(slice_of(text.ptr, (size_t)(gap - text.ptr)), "tallyman/", out, e);
    if (r == 0 && is_inclusion && out->position >= out->size) {
        r = refuse(e, "the index is outside the checkpoint");
    }
    return r;
}

bool log_proof_same_checkpoint(const struct log_proof *a, const struct log_proof *b)
{
    return strcmp(a->origin, b->origin) == 0 && a->size == b->size &&
           merkle_equal(a->root, b->root);
}

/* ---- an event with its proof ---- */

struct event {
    struct chain_event envelope;
    struct slice event_hash, payload;
};

/* Refuses unknown fields, since no hash would cover them. */
static int read_event(struct slice object, struct event *ev, struct err *e)
{
    const struct {
        const char *name;
        struct slice *value;
        bool unquoted, optional;
    } fields[] = {{"batch_id", &ev->envelope.batch_id, false, false},
                  {"content_hash", &ev->envelope.content_hash, true, false},
                  {"event_hash", &ev->event_hash, true, false},
                  {"event_id", &ev->envelope.event_id, true, false},
                  {"kind", &ev->envelope.kind, false, false},
                  {"observed_at", &ev->envelope.observed_at, true, false},
                  {"occurred_at", &ev->envelope.occurred_at, false, true},
                  {"payload", &ev->payload, false, true},
                  {"record_key", &ev->envelope.record_key, false, false},
                  {"source", &ev->envelope.source, false, false},
                  {"stream", &ev->envelope.stream, false, false}};
    struct json_iter it = json_iter_object(object);
    struct slice name, value;
    bool more = json_next_member(&it, &name, &value);

    for (size_t i = 0; i < sizeof fields / sizeof *fields; i++) { /* both are sorted */
        bool found = more && slice_eq(name, slice_cstr(fields[i].name));
        if (!found && more && slice_cmp(name, slice_cstr(fields[i].name)) < 0) {
            break;
        }
        if (found) {
            *fields[i].value = value;
            found = !fields[i].unquoted || json_string_raw(value, fields[i].value);
            more = json_next_member(&it, &name, &value);
        }
        if (!found && !fields[i].optional) {
            return err_set(e, ERR_CORRUPT, "the event has no valid \"%s\"", fields[i].name);
        }
    }
    return more ? refuse(e, "the event has an unknown field, which no hash covers") : 0;
}

static bool is_hex_of(struct slice hex, const uint8_t hash[SHA256_LEN])
{
    uint8_t given[SHA256_LEN];

    return hex_decode(given, hex, SHA256_LEN) && memcmp(given, hash, SHA256_LEN) == 0;
}

int log_event_open(struct slice object, struct buf *scratch, struct log_event *out, struct err *e)
{
    struct event ev = {0};
    uint8_t hash[SHA256_LEN];
    int r = read_event(object, &ev, e);

    if (r != 0) {
        return r;
    }
    sha256_once(ev.payload, hash);
    *out = (struct log_event){.has_payload = is_hex_of(ev.envelope.content_hash, hash),
                              .omits_payload = ev.payload.len == 0,
                              .is_erasure = erasure_is_request(&(struct line){
                                  .source = ev.envelope.source, .stream = ev.envelope.stream}),
                              .source = ev.envelope.source,
                              .payload = ev.payload};
    if (out->omits_payload) {
        sha256_once(SLICE("null"), hash);
        out->was_null = is_hex_of(ev.envelope.content_hash, hash);
    }
    if (!out->has_payload && ev.payload.len > 0 && json_type_of(ev.payload) != JSON_NULL) {
        return refuse(e, "the payload does not match its content_hash");
    }
    if (!chain_event_hash(&ev.envelope, scratch, hash)) {
        return no_memory(e);
    }
    if (!is_hex_of(ev.event_hash, hash)) {
        return refuse(e, "the event does not match its event_hash");
    }
    if (!uuid7_parse(ev.envelope.event_id, &out->uuid) ||
        !timefmt_valid_occurred_at(ev.envelope.observed_at) ||
        ev.envelope.observed_at.len != TIMEFMT_MS_LEN) {
        return refuse(e, "the event has a malformed \"event_id\" or \"observed_at\"");
    }
    out->leaf = merkle_leaf(hash);
    memcpy(out->id, ev.envelope.event_id.ptr, UUID_TEXT_LEN);
    memcpy(out->observed_at, ev.envelope.observed_at.ptr, TIMEFMT_MS_LEN);
    return 0;
}

static int check_event(struct slice object, struct log_proof *p, struct err *e)
{
    struct log_event event = {0};
    struct buf scratch = {0};
    int r = log_event_open(object, &scratch, &event, e);

    buf_free(&scratch);
    if (r != 0) {
        return r;
    }
    p->has_payload = event.has_payload;
    buf_put_slice(&p->subject, object);
    if (p->subject.failed) {
        return no_memory(e);
    }
    return merkle_includes(p->size, p->root, p->position, event.leaf, &p->path)
               ? 0
               : refuse(e, "the proof does not lead from the event to the signed root");
}

static int read_canonical(struct slice object, const struct note_verifier *v, struct log_proof *p,
                          struct err *e)
{
    struct json_iter it = json_iter_object(object);
    struct slice name, event, proof, value;

    if (json_member(object, SLICE("chain_head"), &value)) {
        return refuse(e, "it is a signed head, which `tallyman verify --head` checks; get a "
                         "checkpoint with `tallyman head --checkpoint`");
    }
    if (json_member(object, SLICE("object_id"), &value)) {
        return refuse(e, "the receipt has no signature; get one with `tallyman receipt --signed`");
    }
    if (json_member(object, SLICE("event_hash"), &value)) {
        return refuse(e, "the event comes without its proof; get both with `tallyman proof`, or "
                         "export a period with `tallyman replay --proof`");
    }
    if (!json_next_member(&it, &name, &event) || !slice_eq(name, SLICE("event")) ||
        !json_next_member(&it, &name, &proof) || !slice_eq(name, SLICE("proof")) ||
        json_next_member(&it, &name, &value)) {
        return refuse(e, "expected a JSON object with only the fields \"event\" and \"proof\"");
    }
    int r = log_proof_open_field(proof, PROOF_INCLUSION, v, p, e);
    return r != 0 ? r : check_event(event, p, e);
}

/* The canonical form undoes any reformatting, and refuses duplicate fields. */
static int read_json(struct slice input, const struct note_verifier *v, struct log_proof *p,
                     struct err *e)
{
    struct canon *canon = canon_new();
    struct canon_error flaw = {0};
    struct buf object = {0};
    int r = canon != NULL ? canon_json(canon, input, &object, &flaw) : ERR_NO_MEMORY;

    if (r == 0) {
        r = read_canonical(buf_slice(&object), v, p, e);
    } else if (r == ERR_NO_MEMORY) {
        r = no_memory(e);
    } else {
        r = err_set(e, ERR_CORRUPT, "invalid JSON at byte %" PRIu64 ": %s", flaw.offset, flaw.text);
    }
    canon_free(canon);
    buf_free(&object);
    return r;
}

int log_proof_open(struct slice input, const struct note_verifier *v, struct log_proof *out,
                   struct err *e)
{
    *out = (struct log_proof){0};
    if (slice_starts(slice_trim(input), SLICE("{"))) {
        return read_json(input, v, out, e);
    }
    int r = read_text(input, v, out, e);
    if (r == 0 && out->kind == PROOF_INCLUSION) {
        r = refuse(e, "the proof comes without its event; use the JSON form that `tallyman proof` "
                      "prints");
    }
    return r;
}

void log_proof_free(struct log_proof *p)
{
    buf_free(&p->subject);
    log_absent_free(&p->period.absent);
}

int log_proof_extends(const struct log_proof *p, const struct log_proof *old, struct err *e)
{
    static const struct merkle_path no_path;
    bool proves = p->kind == PROOF_CONSISTENCY && p->position == old->size;

    if (p->kind == PROOF_RECEIPT || old->kind == PROOF_RECEIPT) {
        return refuse(e, "a signed receipt is not a checkpoint");
    }
    if (old->size > p->size) {
        return err_set(e, ERR_CORRUPT,
                       "the history has %" PRIu64 " events, but the old checkpoint has %" PRIu64,
                       p->size, old->size);
    }
    if (!proves && old->size != 0 && old->size != p->size) {
        return err_set(e, ERR_USAGE,
                       "there is no consistency proof from %" PRIu64
                       " events; get one with `tallyman head --checkpoint --since OLD`",
                       old->size);
    }
    return merkle_extends(p->size, p->root, old->size, old->root, proves ? &p->path : &no_path)
               ? 0
               : refuse(e, "the history does not extend the old checkpoint");
}

/* Signs and verifies notes, and writes and reads their verifier keys. */
#include "base/note.h"

#include "base/base64.h"
#include "base/hash.h"
#include "base/text.h"

#define NAME_PREFIX    "tallyman/"
#define SIGNATURE_MARK "\xe2\x80\x94 " /* an em dash */
#define SIGNATURES_MAX 100
#define TYPE_ED25519   1
#define STRICT_BASE64  (BASE64_STANDARD_PADDED | BASE64_ZERO_BITS)

struct note_verifier note_verifier_of(const uint8_t key[ED25519_PUBLIC_LEN])
{
    struct note_verifier v = {.name = NAME_PREFIX};
    size_t prefix = sizeof NAME_PREFIX - 1;
    uint8_t digest[SHA256_LEN];
    struct sha256 sha;

    memcpy(v.key, key, sizeof v.key);
    sha256_once(slice_of(key, sizeof v.key), digest);
    hex_encode(v.name + prefix, digest, (NOTE_NAME_LEN - prefix) / 2);
    sha256_start(&sha);
    sha256_add(&sha, v.name, NOTE_NAME_LEN);
    sha256_add(&sha, (const uint8_t[]){'\n', TYPE_ED25519}, 2);
    sha256_add(&sha, key, sizeof v.key);
    sha256_end(&sha, digest);
    memcpy(v.id, digest, sizeof v.id);
    return v;
}

void note_put_verifier(struct buf *out, const struct note_verifier *v)
{
    uint8_t typed[1 + ED25519_PUBLIC_LEN] = {TYPE_ED25519};
    char id[2 * NOTE_KEY_ID_LEN];

    memcpy(typed + 1, v->key, sizeof v->key);
    hex_encode(id, v->id, sizeof v->id);
    buf_printf(out, "%s+%.*s+", v->name, (int)sizeof id, id);
    base64_put(out, slice_of(typed, sizeof typed), STRICT_BASE64);
}

/* The name and the id follow from the key, so the text must be exactly what we would write. */
bool note_read_verifier(struct slice text, struct note_verifier *out)
{
    uint8_t typed[1 + ED25519_PUBLIC_LEN];
    size_t len = 0;
    struct buf expected = {0};

    if (text.len < BASE64_LEN(sizeof typed) ||
        !base64_decode(slice_from(text, text.len - BASE64_LEN(sizeof typed)), STRICT_BASE64,
                       (char *)typed, sizeof typed, &len) ||
        len != sizeof typed) {
        return false;
    }
    *out = note_verifier_of(typed + 1);
    note_put_verifier(&expected, out);
    bool same = slice_eq(text, buf_slice(&expected));
    buf_free(&expected);
    return same;
}

void note_sign(struct buf *out, size_t start, const struct ed25519_key *key)
{
    uint8_t public_key[ED25519_PUBLIC_LEN];
    uint8_t signature[NOTE_KEY_ID_LEN + ED25519_SIGNATURE_LEN];

    if (out->failed ||
        !ed25519_sign(key, slice_from(buf_slice(out), start), signature + NOTE_KEY_ID_LEN)) {
        out->failed = true;
        return;
    }
    ed25519_public(key, public_key);
    struct note_verifier v = note_verifier_of(public_key);
    memcpy(signature, v.id, sizeof v.id);
    buf_printf(out, "\n" SIGNATURE_MARK "%s ", v.name);
    base64_put(out, slice_of(signature, sizeof signature), STRICT_BASE64);
    buf_put_char(out, '\n');
}

/* Returns 1 for a valid signature of this key, and 0 for a signature of another key. */
static int check_signature(struct slice line, struct slice text, const struct note_verifier *v,
                           struct err *e)
{
    uint8_t signature[NOTE_KEY_ID_LEN + ED25519_SIGNATURE_LEN];
    struct slice name = slice_from(line, sizeof SIGNATURE_MARK - 1);
    const char *space = memchr(name.ptr, ' ', name.len);
    size_t len = 0;

    if (!slice_starts(line, SLICE(SIGNATURE_MARK)) || space == NULL) {
        return err_set(e, ERR_CORRUPT,
                       "a signature line is malformed: expected an em dash in UTF-8, a key name "
                       "and a signature");
    }
    struct slice encoded = slice_from(name, (size_t)(space - name.ptr) + 1);
    name.len = (size_t)(space - name.ptr);
    if (!base64_valid(encoded, STRICT_BASE64)) {
        return err_set(e, ERR_CORRUPT, "a signature is not valid base64");
    }
    if (!slice_eq(name, slice_cstr(v->name)) ||
        !base64_decode(encoded, STRICT_BASE64, (char *)signature, sizeof signature, &len) ||
        len != sizeof signature || memcmp(signature, v->id, sizeof v->id) != 0) {
        return 0;
    }
    return ed25519_verify(v->key, text, signature + NOTE_KEY_ID_LEN)
               ? 1
               : err_set(e, ERR_CORRUPT, "the signature does not match the signed text");
}

int note_open(struct slice note, const struct note_verifier *v, struct slice *text, struct err *e)
{
    const char *gap = note.len > 0 ? memmem(note.ptr, note.len, "\n\n", 2) : NULL;
    bool found = false;

    if (gap == NULL) {
        return err_set(e, ERR_CORRUPT, "there is no signature after an empty line");
    }
    *text = slice_of(note.ptr, (size_t)(gap - note.ptr) + 1);
    struct slice rest = slice_from(note, text->len + 1);
    for (unsigned count = 0; rest.len > 0; count++) {
        if (count == SIGNATURES_MAX) {
            return err_set(e, ERR_CORRUPT, "there are more than %d signatures", SIGNATURES_MAX);
        }
        int r = check_signature(text_take_until(&rest, '\n'), *text, v, e);
        if (r < 0) {
            return r;
        }
        found = found || r == 1;
    }
    return found ? 0 : err_set(e, ERR_CORRUPT, "it is not signed by the key %s", v->name);
}

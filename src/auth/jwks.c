/* The only file that calls cjose. It is given only the public members of well-formed keys, and only
 * signatures whose algorithm and length fit the key. */
#include "auth/jwks.h"

#include <cjose/cjose.h>
#include <openssl/err.h>
#include <stdlib.h>

#include "base/base64.h"
#include "base/hash.h"
#include "json/field.h"
#include "json/tolerant.h"
#include "json/writer.h"

#define KEYS_MAX      128
#define RSA_BITS_MIN  2048
#define RSA_BYTES_MAX 1024
#define P256_BYTES    32

struct signing_key {
    cjose_jwk_t *jwk;
    char id[JWT_KEY_ID_SIZE];
    char algorithm[sizeof "RS256"]; /* "" if the key names none */
    bool elliptic;
    size_t signature_bytes;
};

struct jwks {
    struct signing_key keys[KEYS_MAX];
    size_t count;
    /* Hashes of verified tokens, by their first byte. A token is checked several times a request,
     * and before every chunk of a follow. */
    uint8_t verified[256][SHA256_LEN];
};

/* Copies a base64url integer of at most bytes_max bytes. Returns its bits, or 0 if it is bad. */
static size_t copy_integer(struct buf *out, struct slice key, const char *name, size_t bytes_max)
{
    char bytes[RSA_BYTES_MAX], text[BASE64_LEN(RSA_BYTES_MAX) + 1];
    size_t size = 0, zeros = 0;

    if (!json_member_text(key, slice_cstr(name), text, sizeof text) ||
        !base64_decode(slice_cstr(text), BASE64_URL, bytes, bytes_max, &size)) {
        return 0;
    }
    jw_text(out, name, slice_of(text, strcspn(text, "=")));
    while (zeros < size * 8 && (bytes[zeros / 8] & (0x80 >> zeros % 8)) == 0) {
        zeros++;
    }
    return size * 8 - zeros;
}

static bool copy_public_members(struct buf *out, struct slice json, struct signing_key *key)
{
    key->elliptic = json_field_is(json, "kty", "EC");
    if (key->elliptic) {
        buf_put_cstr(out, "{\"kty\":\"EC\",\"crv\":\"P-256\"");
        key->signature_bytes = P256_BYTES + P256_BYTES;
        return json_field_is(json, "crv", "P-256") &&
               copy_integer(out, json, "x", P256_BYTES) != 0 &&
               copy_integer(out, json, "y", P256_BYTES) != 0;
    }
    buf_put_cstr(out, "{\"kty\":\"RSA\"");
    size_t bits = copy_integer(out, json, "n", RSA_BYTES_MAX);
    key->signature_bytes = (bits + 7) / 8;
    return json_field_is(json, "kty", "RSA") && bits >= RSA_BITS_MIN &&
           copy_integer(out, json, "e", sizeof(uint64_t)) > 1;
}

static bool import_key(struct slice json, struct signing_key *key)
{
    char text[2 * RSA_BYTES_MAX];
    struct buf public = {.ptr = text, .cap = sizeof text, .limit = sizeof text};
    struct slice value;
    cjose_err error;

    *key = (struct signing_key){0};
    if (!json_member_text(json, SLICE("kid"), key->id, sizeof key->id) ||
        (json_member(json, SLICE("use"), &value) && !json_field_is(json, "use", "sig")) ||
        (json_member(json, SLICE("alg"), &value) &&
         !json_member_text(json, SLICE("alg"), key->algorithm, sizeof key->algorithm)) ||
        !copy_public_members(&public, json, key)) {
        return false;
    }
    jw_end_object(&public);
    key->jwk = cjose_jwk_import(text, public.len, &error);
    ERR_clear_error();
    return key->jwk != NULL;
}

int jwks_parse(struct slice text, struct jwks **out, struct err *e)
{
    struct slice document, keys;

    *out = NULL;
    if (json_tolerant_check(text, &document, e) != 0 ||
        !json_member(document, SLICE("keys"), &keys) || json_type_of(keys) != JSON_ARRAY) {
        return err_set(e, ERR_JSON, "the key set is not a JSON object with an array \"keys\"");
    }
    struct jwks *set = calloc(1, sizeof *set);
    if (set == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory");
    }
    struct json_iter it = json_iter_array(keys);
    for (struct slice key; set->count < KEYS_MAX && json_next_element(&it, &key);) {
        set->count += import_key(key, &set->keys[set->count]);
    }
    *out = set;
    return 0;
}

void jwks_free(struct jwks *set)
{
    for (size_t i = 0; set != NULL && i < set->count; i++) {
        (void)cjose_jwk_release(set->keys[i].jwk);
    }
    free(set);
}

size_t jwks_count(const struct jwks *set)
{
    return set->count;
}

static bool is_signed_by(const struct signing_key *key, const struct jwt *token)
{
    cjose_err error;

    if (key->elliptic != (strcmp(token->algorithm, "ES256") == 0) ||
        (key->algorithm[0] != '\0' && strcmp(key->algorithm, token->algorithm) != 0) ||
        token->signature_bytes != key->signature_bytes) {
        return false;
    }
    cjose_jws_t *jws = cjose_jws_import(token->text.ptr, token->text.len, &error);
    bool valid = jws != NULL && cjose_jws_verify(jws, key->jwk, &error);
    cjose_jws_release(jws);
    ERR_clear_error();
    return valid;
}

enum jwks_verdict jwks_verify(struct jwks *set, const struct jwt *token)
{
    enum jwks_verdict verdict = JWKS_UNKNOWN_KEY;
    uint8_t hash[SHA256_LEN];

    sha256_once(token->text, hash);
    if (memcmp(set->verified[hash[0]], hash, sizeof hash) == 0) {
        return JWKS_VERIFIED;
    }
    for (size_t i = 0; i < set->count; i++) {
        if (strcmp(set->keys[i].id, token->key_id) != 0) {
            continue;
        }
        if (is_signed_by(&set->keys[i], token)) {
            memcpy(set->verified[hash[0]], hash, sizeof hash);
            return JWKS_VERIFIED;
        }
        verdict = JWKS_BAD_SIGNATURE;
    }
    return verdict;
}

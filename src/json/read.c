/* read: walking over JSON text without building anything.
 *
 * Every walker moves a pointer between `at` and `end` and gives slices of the text. Containers are
 * skipped by counting brackets outside of strings, without looking which kind they are: that is
 * right for valid text, cannot leave the slice for any text, and needs no memory however deep the
 * text is. Answers: false or JSON_BAD. Nothing here stops the server or aborts. */
#include "json/read.h"

#include <stdckdint.h>
#include <string.h>

#include "base/ensure.h"
#include "json/scan.h"

enum json_type json_type_of(struct slice v)
{
    const char *end = v.ptr + v.len;
    const char *at = scan_space(v.ptr, end);
    if (at == end) {
        return JSON_BAD;
    }
    switch (*at) {
    case '{':
        return JSON_OBJECT;
    case '[':
        return JSON_ARRAY;
    case '"':
        return JSON_STRING;
    case 't':
        return JSON_TRUE;
    case 'f':
        return JSON_FALSE;
    case 'n':
        return JSON_NULL;
    default:
        return *at == '-' || scan_is_digit(*at) || scan_non_finite(at, end) != at ? JSON_NUMBER
                                                                                  : JSON_BAD;
    }
}

/* From an opening quote to behind the closing one; NULL without one. */
static const char *skip_string(const char *at, const char *end)
{
    at++;
    for (;;) {
        at = scan_quote(at, end);
        if (at == end) {
            return NULL;
        }
        if (*at == '"') {
            return at + 1;
        }
        if (end - at < 2) {
            return NULL;
        }
        at += 2;
    }
}

/* From an opening bracket to behind the closing one; NULL without one. *deepest (may be NULL) is
 * the number of containers on the deepest path. */
static const char *skip_container(const char *at, const char *end, size_t *deepest)
{
    size_t depth = 0;
    size_t most = 0;
    bool quoted = false;
    do {
        at = scan_bracket(at, end, &quoted);
        if (at == end) {
            return NULL;
        }
        char c = *at++;
        if (quoted) {
            at += c == '\\' && at < end;
        } else if (c == '{' || c == '[') {
            depth++;
            most = depth > most ? depth : most;
        } else if (c == '}' || c == ']') {
            depth--;
        }
    } while (depth != 0);
    if (deepest != NULL) {
        *deepest = most;
    }
    return at;
}

static bool ends_scalar(char c)
{
    return c == ',' || c == ']' || c == '}' || c == ':' || c == '"' || c == '[' || c == '{' ||
           ascii_space(c);
}

/* From the first byte of a value to behind it; NULL when there is none. */
static const char *skip_value(const char *at, const char *end)
{
    struct slice rest = {.ptr = at, .len = (size_t)(end - at)};
    switch (at < end && *at == '"' ? JSON_STRING : json_type_of(rest)) {
    case JSON_OBJECT:
    case JSON_ARRAY:
        return skip_container(at, end, NULL);
    case JSON_STRING:
        return skip_string(at, end);
    case JSON_NUMBER:
    case JSON_NULL:
    case JSON_FALSE:
    case JSON_TRUE:
        while (at < end && !ends_scalar(*at)) {
            at++;
        }
        return at;
    case JSON_BAD:
    default:
        return NULL;
    }
}

static struct json_iter iter(struct slice v, bool object)
{
    v = v.len != 0 ? v : SLICE(""); /* an empty buffer has no pointer to add to */
    struct json_iter it = {.end = v.ptr + v.len, .object = object, .first = true};
    it.at = scan_space(v.ptr, it.end);
    if (it.at == it.end || *it.at != (object ? '{' : '[')) {
        it.bad = true;
        it.at = it.end;
        return it;
    }
    it.at++;
    return it;
}

struct json_iter json_iter_object(struct slice v)
{
    return iter(v, true);
}

struct json_iter json_iter_array(struct slice v)
{
    return iter(v, false);
}

static bool stop(struct json_iter *it, bool bad)
{
    it->bad = it->bad || bad;
    it->at = it->end;
    return false;
}

/* Stands on the next member or element; false at the end of the container. Nothing but white space
 * may follow the closing bracket. Afterwards an iterator stands at its end, where it stays. */
static bool advance(struct json_iter *it)
{
    it->at = scan_space(it->at, it->end);
    if (it->at == it->end) {
        return stop(it, true);
    }
    if (*it->at == (it->object ? '}' : ']')) {
        it->ended = true;
        if (it->inside) {
            it->at++;
            return false;
        }
        it->at = scan_space(it->at + 1, it->end);
        return stop(it, it->at != it->end);
    }
    if (!it->first) {
        if (*it->at != ',') {
            return stop(it, true);
        }
        it->at = scan_space(it->at + 1, it->end);
    }
    it->first = false;
    return it->at != it->end || stop(it, true);
}

SCAN_INLINE_CALLS bool json_next_element(struct json_iter *it, struct slice *value)
{
    if (it->bad || it->ended || !advance(it)) {
        return false;
    }
    const char *start = it->at;
    const char *behind = skip_value(start, it->end);
    if (behind == NULL) {
        return stop(it, true);
    }
    it->at = behind;
    *value = (struct slice){.ptr = start, .len = (size_t)(behind - start)};
    return true;
}

SCAN_INLINE_CALLS bool json_next_member(struct json_iter *it, struct slice *name,
                                        struct slice *value)
{
    if (it->bad || it->ended || !advance(it)) {
        return false;
    }
    const char *start = it->at;
    const char *behind = *start == '"' ? skip_string(start, it->end) : NULL;
    if (behind == NULL) {
        return stop(it, true);
    }
    struct slice found = {.ptr = start + 1, .len = (size_t)(behind - start) - 2};
    const char *colon = scan_space(behind, it->end);
    if (colon == it->end || *colon != ':') {
        return stop(it, true);
    }
    start = scan_space(colon + 1, it->end);
    behind = skip_value(start, it->end);
    if (behind == NULL) {
        return stop(it, true);
    }
    it->at = behind;
    *name = found;
    *value = (struct slice){.ptr = start, .len = (size_t)(behind - start)};
    return true;
}

bool json_enter_object(const struct json_iter *it, struct json_iter *object)
{
    struct json_iter look = *it;
    if (it->bad || it->ended || !advance(&look) || *look.at != '{') {
        return false;
    }
    *object = (struct json_iter){
        .at = look.at + 1, .end = look.end, .object = true, .first = true, .inside = true};
    return true;
}

bool json_enter_member(const struct json_iter *it, struct slice name, struct json_iter *object)
{
    struct json_iter look = *it;
    if (it->bad || it->ended || !advance(&look) || (size_t)(look.end - look.at) < name.len + 2 ||
        look.at[0] != '"' || look.at[name.len + 1] != '"' ||
        memcmp(look.at + 1, name.ptr, name.len) != 0) {
        return false;
    }
    const char *colon = scan_space(look.at + name.len + 2, look.end);
    if (colon == look.end || *colon != ':') {
        return false;
    }
    look.at = colon + 1;
    look.first = true;
    return json_enter_object(&look, object);
}

void json_leave(struct json_iter *it, const struct json_iter *object)
{
    ensure(object->inside);
    ensure(object->ended);
    it->at = object->at;
    it->first = false;
}

/* Whether a name, in text that reaches to `end`, is its own unescaped form. */
static bool is_plain(struct slice name, const char *end)
{
    return scan_plain(name.ptr, end) == name.ptr + name.len;
}

/* A hash of the length and the last byte, in which names with a common prefix differ. */
static uint8_t name_hash(struct slice name)
{
    return name.len == 0 ? 0 : (uint8_t)(name.len * 29 + (uint8_t)name.ptr[name.len - 1]);
}

SCAN_INLINE_CALLS void json_find_members(struct json_iter *it, const struct slice *names,
                                         size_t count, struct slice *values)
{
    uint8_t first[UINT8_MAX + 1]; /* by hash: the index of the first name that has it */
    struct json_iter own = *it;   /* can stay in registers */

    ensure(count <= UINT8_MAX);
    memset(first, UINT8_MAX, sizeof first);
    for (size_t i = count; i-- > 0;) {
        first[name_hash(names[i])] = (uint8_t)i;
    }
    for (struct slice name, value; json_next_member(&own, &name, &value);) {
        bool plain = is_plain(name, own.end);

        for (size_t i = plain ? first[name_hash(name)] : 0; i < count; i++) {
            if (plain ? slice_eq(name, names[i]) : json_string_is(name, names[i])) {
                values[i] = value;
                break;
            }
        }
    }
    *it = own;
}

SCAN_INLINE_CALLS bool json_member(struct slice object, struct slice name, struct slice *value)
{
    struct json_iter it = json_iter_object(object);
    struct slice found;
    struct slice v;
    while (json_next_member(&it, &found, &v)) {
        if (is_plain(found, it.end) ? slice_eq(found, name) : json_string_is(found, name)) {
            *value = v;
            return true;
        }
    }
    return false;
}

bool json_u64(struct slice v, uint64_t *out)
{
    const char *end = v.ptr + v.len;
    const char *at = scan_space(v.ptr, end);
    const char *digits = at;
    uint64_t n = 0;
    for (; at < end && scan_is_digit(*at); at++) {
        unsigned digit = (unsigned)(*at - '0');
        if (ckd_mul(&n, n, UINT64_C(10)) || ckd_add(&n, n, (uint64_t)digit)) {
            return false;
        }
    }
    bool leading_zero = at - digits > 1 && *digits == '0';
    if (at == digits || leading_zero || scan_space(at, end) != end) {
        return false;
    }
    *out = n;
    return true;
}

size_t json_depth(struct slice v)
{
    const char *end = v.ptr + v.len;
    const char *at = scan_space(v.ptr, end);
    size_t depth = 0;
    if (at < end && (*at == '{' || *at == '[')) {
        (void)skip_container(at, end, &depth);
    }
    return depth;
}

bool json_member_text(struct slice object, struct slice name, char *out, size_t size)
{
    struct slice value, inner;

    if (!json_member(object, name, &value) || !json_string_raw(value, &inner) ||
        json_string_len(inner) >= size) {
        return false;
    }
    /* In the caller's memory: being out of memory must not look like a damaged file. */
    struct buf text = {.ptr = out, .cap = size, .limit = size};
    json_unescape(inner, &text);
    ensure(text.ptr == out && !text.failed && text.len < size);
    out[text.len] = '\0';
    return memchr(out, '\0', text.len) == NULL;
}

/* Few bodies have a token, so a quick search comes first, and only then is the JSON walked. */
#include "events/ingest/mask.h"

#include "base/hash.h"
#include "base/text.h"

#define VALUE_CHARS_MIN 16

/* How a URL's punctuation is written: plainly, as JSON escapes (Gson writes those), or
 * percent-encoded, in a URL that is itself a parameter. */
static const struct spelling {
    struct slice equals;
    const char *separators[3]; /* as long as `equals`, and accepted besides the plain ones */
} spellings[] = {{{"=", 1}, {NULL}}, {{"\\u003d", 6}, {NULL}}, {{"%3d", 3}, {"%3f", "%26", "%23"}}};

static bool ends_with(struct slice text, const char *ending)
{
    size_t n = strlen(ending);

    return text.len >= n && slice_eq_fold(slice_from(text, text.len - n), slice_of(ending, n));
}

static bool begins_with(const char *at, const char *end, struct slice start)
{
    return (size_t)(end - at) >= start.len && slice_eq_fold(slice_of(at, start.len), start);
}

static bool is_separator(const struct spelling *s, const char *at, const char *end)
{
    for (size_t i = 0; i < 3 && s->separators[i] != NULL; i++) {
        if (begins_with(at, end, slice_cstr(s->separators[i]))) {
            return true;
        }
    }
    return false;
}

/* Whether the text before `equals` ends in the name of a parameter that holds a token. */
static bool follows_token_name(const struct spelling *s, const char *text, const char *equals)
{
    static const char *const endings[] = {"token", "token_hash", "secret", "password", "signature",
                                          "sig",   "key",        "code",   "jwt"};
    const char *name = equals;
    bool listed = false;

    while (name > text && ascii_alnum_or(name[-1], "_.-")) {
        name--;
    }
    if (name == text ||
        (memchr("?&#;", name[-1], 4) == NULL && !begins_with(name - 1, equals, SLICE("\\u0026")) &&
         !is_separator(s, name - 1, equals))) {
        return false;
    }
    for (size_t i = 0; !listed && i < sizeof endings / sizeof *endings; i++) {
        listed = ends_with(slice_of(name, (size_t)(equals - name)), endings[i]);
    }
    return listed;
}

/* Moves *at past a value. True if it is long, and has a digit or both cases outside its escapes. */
static bool pass_value(const struct spelling *s, char **at, const char *end)
{
    bool digit = false, lower = false, upper = false;
    size_t chars = 0;
    char *p = *at;

    for (; p < end && !is_separator(s, p, end); chars++) {
        if (*p == '%' && end - p >= 3 && hex_digit(p[1]) >= 0 && hex_digit(p[2]) >= 0) {
            p += 3;
        } else if (begins_with(p, end, SLICE("\\/"))) {
            p += 2;
        } else if (ascii_alnum_or(*p, "._~%+/-")) {
            digit |= *p >= '0' && *p <= '9';
            lower |= *p >= 'a' && *p <= 'z';
            upper |= *p >= 'A' && *p <= 'Z';
            p++;
        } else {
            break;
        }
    }
    *at = p;
    return chars >= VALUE_CHARS_MIN && (digit || (lower && upper));
}

/* True if the text has a token. */
static bool find_tokens(char *text, const char *end, bool overwrite)
{
    bool found = false;

    for (size_t i = 0; i < sizeof spellings / sizeof *spellings; i++) {
        const struct spelling *s = &spellings[i];

        for (char *at = text; (at = memchr(at, s->equals.ptr[0], (size_t)(end - at))) != NULL;) {
            if (!begins_with(at, end, s->equals) || !follows_token_name(s, text, at)) {
                at++;
                continue;
            }
            char *value = at += s->equals.len;
            bool is_token = pass_value(s, &at, end);

            if (is_token && overwrite) {
                memset(value, '*', (size_t)(at - value));
            }
            found |= is_token;
        }
    }
    return found;
}

/* ---- IDs and names ---- */

/* `quote` opens a string. Returns its closing quote, or `end` if it has none. */
static char *string_end(char *quote, char *end)
{
    char *at = quote + 1;

    while (at < end && *at != '"') {
        at += *at == '\\' && end - at > 1 ? 2 : 1;
    }
    return at;
}

/* As in distinct_id, $insert_id, userId and uuid, but not in `paid`. */
static bool names_ids(struct slice name)
{
    bool camel = name.len > 2 && ends_with(name, "id") && name.ptr[name.len - 2] == 'I';

    return camel || ends_with(name, "_id") || slice_eq(name, SLICE("id")) ||
           slice_eq(name, SLICE("uuid")) || slice_eq(name, SLICE("alias")) ||
           slice_eq(name, SLICE("$group_key")) || slice_eq(name, SLICE("$groups"));
}

/* A Segment page or screen call has its name in `name`. */
static bool names_event(struct slice name)
{
    return slice_eq(name, SLICE("event")) || slice_eq(name, SLICE("name"));
}

/* Members' names are masked too, because those of a heatmap are URLs. */
static void mask_strings(char *at, char *end)
{
    struct slice last = {0}, member = {0}; /* the latest string; the name of the coming value */
    size_t depth = 0;                      /* within an object or array of IDs */

    for (; at < end; at += at < end) {
        if (*at == '"') {
            char *start = at + 1;

            at = string_end(at, end);
            last = slice_of(start, (size_t)(at - start));
            if (depth == 0 && !names_ids(member) && !names_event(member)) {
                (void)find_tokens(start, at, true);
            }
        } else if (*at == '{' || *at == '[') {
            depth += depth > 0 || names_ids(member);
        } else if (*at == '}' || *at == ']') {
            depth -= depth > 0;
        }
        if (at < end && !ascii_space(*at)) {
            member = *at == ':' ? last : (struct slice){0};
        }
    }
}

void mask_tokens(char *text, size_t len)
{
    if (len > 0 && find_tokens(text, text + len, false)) {
        mask_strings(text, text + len);
    }
}

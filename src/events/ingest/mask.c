/* Few bodies have a token, so a quick search comes first, and only then is the JSON walked. */
#include "events/ingest/mask.h"

#include "base/text.h"
#include "events/ingest/secrets.h"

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

/* ---- parameters ---- */

static bool is_encoded_punctuation(const char *at, const char *end)
{
    return begins_with(at, end, SLICE("%3d")) || is_separator(&spellings[2], at, end);
}

/* A hash router puts #/ or #!/ before the parameters that a sign-in appends to the URL. */
static bool ends_in_route_start(const struct spelling *s, struct slice text)
{
    size_t length = text.len;

    text.len -= ends_with(text, "/");
    while (text.len < length && ends_with(text, "\\")) { /* of a slash in JSON */
        text.len--;
    }
    text.len -= ends_with(text, "!");
    return ends_with(text, "#") || (s->separators[0] != nullptr && ends_with(text, "%23"));
}

/* The same, percent-encoded, looks like the beginning of a name. */
static struct slice after_encoded_route_start(struct slice name)
{
    const char *end = name.ptr + name.len;

    name = slice_from(name, begins_with(name.ptr, end, SLICE("%21")) ? 3 : 0);
    return slice_from(name, begins_with(name.ptr, end, SLICE("%2f")) ? 3 : 0);
}

/* The name of the parameter that ends at `equals`, or an empty slice if none does. Forms have names
 * such as user[password], which browsers percent-encode. */
static struct slice name_before(const struct spelling *s, const char *text, const char *equals)
{
    const char *name = equals;

    while (name > text && (ascii_alnum_or(name[-1], "_.-[]") ||
                           (name[-1] == '%' && !is_encoded_punctuation(name - 1, equals)))) {
        name--;
    }
    if (name == text ||
        (memchr("?&#;", name[-1], 4) == NULL && !begins_with(name - 1, equals, SLICE("\\u0026")) &&
         !is_separator(s, name - 1, equals) &&
         !ends_in_route_start(s, slice_of(text, (size_t)(name - text))))) {
        return SLICE("");
    }
    size_t separator_rest = name[-1] == '%' ? 2 : name[-1] == '\\' ? 5 : 0;
    return after_encoded_route_start(
        slice_from(slice_of(name, (size_t)(equals - name)), separator_rest));
}

/* The bytes of the value's next character, or 0 at its end. Only a `whole` value goes on after a
 * character that tokens do not have. */
static size_t value_step(const struct spelling *s, const char *at, const char *end, bool whole)
{
    if (at == end || is_separator(s, at, end) || begins_with(at, end, SLICE("\\u0026"))) {
        return 0;
    }
    if (begins_with(at, end, SLICE("\\/"))) {
        return 2;
    }
    if (!whole) {
        return ascii_alnum_or(*at, "._~%+/-");
    }
    if (begins_with(at, end, SLICE("\\u")) && end - at >= 6 && memchr(at, '"', 6) == NULL) {
        return 6;
    }
    return (unsigned char)*at > ' ' && memchr("&#\"<>\\", *at, 6) == NULL;
}

/* `previous` and `name` are the names of two parameters, as in ?user=ann&pass=sunshine. */
static bool follows_user_name(const struct spelling *s, struct slice previous, struct slice name)
{
    if (previous.len == 0) {
        return false;
    }
    const char *start = previous.ptr + previous.len + s->equals.len, *at = start;
    for (size_t step; (step = value_step(s, at, name.ptr, true)) > 0;) {
        at += step;
    }
    return (size_t)(name.ptr - at) <= strlen("\\u0026") &&
           secret_is_user_name(previous, slice_of(start, (size_t)(at - start)));
}

static bool find_parameters(const struct spelling *s, char *text, const char *end, bool overwrite)
{
    struct slice previous = {};
    bool found = false;

    for (char *at = text; (at = memchr(at, s->equals.ptr[0], (size_t)(end - at))) != NULL;) {
        struct slice name = begins_with(at, end, s->equals) ? name_before(s, text, at) : SLICE("");
        enum secret_kind kind = secret_kind_of(name);

        if (kind == SECRET_PASSWORD_OR_TICKET && follows_user_name(s, previous, name)) {
            kind = SECRET_PASSWORD;
        }
        previous = name.len > 0 ? name : previous;
        if (kind == SECRET_NONE) {
            at++;
            continue;
        }
        char *start = at += s->equals.len;
        for (size_t step; (step = value_step(s, at, end, secret_has_any_characters(kind))) > 0;) {
            at += step;
        }
        bool is_secret = secret_is_value(kind, name, slice_of(start, (size_t)(at - start)));
        if (is_secret && overwrite) {
            memset(start, '*', (size_t)(at - start));
        }
        found |= is_secret;
    }
    return found;
}

/* ---- a password before the host ---- */

/* What follows a URL's scheme. In a URL that is itself a parameter, it is percent-encoded. */
static const struct scheme_end {
    struct slice text;
    bool is_encoded;
} scheme_ends[] = {
    {{"://", 3}, false}, {{":\\/\\/", 5}, false}, {{":%2f%2f", 7}, true}, {{"%3a%2f%2f", 9}, true}};

/* If the text starts with `mark` and two hex digits, sets *c to their byte. */
static bool read_escape(const char *at, const char *end, struct slice mark, uint8_t *c)
{
    if ((size_t)(end - at) < mark.len + 2 || !begins_with(at, end, mark) ||
        hex_digit(at[mark.len]) < 0 || hex_digit(at[mark.len + 1]) < 0) {
        return false;
    }
    *c = (uint8_t)(16 * hex_digit(at[mark.len]) + hex_digit(at[mark.len + 1]));
    return true;
}

/* Moves past one character of a URL's authority and returns it, or returns 0 at its end. */
static uint8_t take_authority_character(char **at, const char *end, bool is_encoded)
{
    uint8_t c = *at < end ? (uint8_t)**at : 0;
    size_t bytes = read_escape(*at, end, SLICE("\\u00"), &c) ? 6 : 1;

    if (is_encoded && c == '&') {
        return 0;
    }
    bytes = is_encoded && read_escape(*at, end, SLICE("%"), &c) ? 3 : bytes;
    if (c <= ' ' || memchr("/?#\"<>\\", c, 7) != nullptr) {
        return 0;
    }
    *at += bytes;
    return c;
}

/* As in ?next=http://localhost:3000&email=ann@example.org, which has no password. */
static bool is_port_before_other_text(char *at, const char *end, bool is_encoded)
{
    size_t digits = 0;
    uint8_t c;

    while ((c = take_authority_character(&at, end, is_encoded)) >= '0' && c <= '9') {
        digits++;
    }
    return digits > 0 && memchr("&,;|)]'+", c, 8) != nullptr;
}

/* The user's name may be an email address, and the password reaches to the last @. */
static bool find_password(char *at, const char *end, bool is_encoded, bool overwrite)
{
    uint8_t c;

    do {
        c = take_authority_character(&at, end, is_encoded);
    } while (ascii_alnum_or((char)c, "._~%+$@-"));
    if (c != ':' || is_port_before_other_text(at, end, is_encoded)) {
        return false;
    }
    char *start = at, *stop = at;
    for (char *from = at; (c = take_authority_character(&at, end, is_encoded)) != 0; from = at) {
        stop = c == '@' ? from : stop;
    }
    if (overwrite) {
        memset(start, '*', (size_t)(stop - start));
    }
    return stop > start;
}

static bool find_passwords(const struct scheme_end *s, char *text, const char *end, bool overwrite)
{
    size_t lead = s->text.ptr[0] == ':'; /* JSON has too many colons to search for one */
    bool found = false;

    for (char *at = text; (at = memchr(at, s->text.ptr[lead], (size_t)(end - at))) != nullptr;
         at++) {
        if ((size_t)(at - text) >= lead && begins_with(at - lead, end, s->text)) {
            found |= find_password(at - lead + s->text.len, end, s->is_encoded, overwrite);
        }
    }
    return found;
}

/* ---- JSON Web Tokens ---- */

static char *pass_base64(char *at, const char *end)
{
    while (at < end && ascii_alnum_or(*at, "_-")) {
        at++;
    }
    return at;
}

static bool starts_url_part(struct slice before)
{
    static const char *const marks[] = {"/", "=", "#", "?", "%2f", "%3d", "%23", "\\u003d"};
    bool found = false;

    for (size_t i = 0; !found && i < sizeof marks / sizeof *marks; i++) {
        found = ends_with(before, marks[i]);
    }
    return found;
}

/* The header and the claims are JSON objects in base64, so both begin with eyJ. */
static bool find_jwts(char *text, const char *end, bool overwrite)
{
    bool found = false;

    for (char *at = text; (at = memchr(at, 'J', (size_t)(end - at))) != NULL;) {
        if (at - text < 2 || at[-2] != 'e' || at[-1] != 'y' ||
            !starts_url_part(slice_of(text, (size_t)(at - 2 - text)))) {
            at++;
            continue;
        }
        char *start = at - 2;
        at = pass_base64(at, end);
        if (!slice_starts(slice_of(at, (size_t)(end - at)), SLICE(".eyJ"))) {
            continue;
        }
        at = pass_base64(at + 1, end);
        at = at < end && *at == '.' ? pass_base64(at + 1, end) : at;
        if (overwrite) {
            memset(start, '*', (size_t)(at - start));
        }
        found = true;
    }
    return found;
}

/* memmem takes several times as long, because most events have no percent sign. */
static bool has_at_sign(const char *text, const char *end)
{
    const char *at = text;

    while ((at = memchr(at, '%', (size_t)(end - at))) != nullptr &&
           !begins_with(at, end, SLICE("%40"))) {
        at++;
    }
    return at != nullptr || memchr(text, '@', (size_t)(end - text)) != nullptr;
}

/* True if the text has a token. */
static bool find_tokens(char *text, const char *end, bool overwrite)
{
    bool found = false;

    for (size_t i = 0; i < sizeof spellings / sizeof *spellings; i++) {
        found |= find_parameters(&spellings[i], text, end, overwrite);
    }
    bool may_have_password = has_at_sign(text, end);
    for (size_t i = 0; may_have_password && i < sizeof scheme_ends / sizeof *scheme_ends; i++) {
        found |= find_passwords(&scheme_ends[i], text, end, overwrite);
    }
    return find_jwts(text, end, overwrite) || found;
}

/* ---- IDs and names ---- */

/* Exports hold objects as JSON text, which is `nested` in a string. There a character may be an
 * escape, and its last byte says what it is. */
static size_t character_bytes(const char *at, const char *end, bool nested)
{
    return nested && *at == '\\' && end - at > 1 ? 2 : 1;
}

/* `at` is in a string. Returns its closing quote, or `end` if it has none. */
static char *string_end(char *at, char *end, bool nested)
{
    for (bool is_escaped = false; at < end;) {
        size_t bytes = character_bytes(at, end, nested);

        if (!is_escaped && at[bytes - 1] == '"') {
            break;
        }
        is_escaped = !is_escaped && at[bytes - 1] == '\\';
        at += bytes;
    }
    return at;
}

/* As in distinct_id, $insert_id, userId and uuid, but not in `paid`. */
static bool names_ids(struct slice name)
{
    bool camel = name.len > 2 && ends_with(name, "id") && name.ptr[name.len - 2] == 'I';

    return camel || ends_with(name, "_id") || slice_eq(name, SLICE("distinct_ids")) ||
           slice_eq(name, SLICE("id")) || slice_eq(name, SLICE("uuid")) ||
           slice_eq(name, SLICE("alias")) || slice_eq(name, SLICE("$group_key")) ||
           slice_eq(name, SLICE("$groups"));
}

/* A Segment page or screen call has its name in `name`. */
static bool names_event(struct slice name)
{
    return slice_eq(name, SLICE("event")) || slice_eq(name, SLICE("name"));
}

/* Members' names are masked too, because those of a heatmap are URLs. */
static void mask_strings(char *at, char *end, bool nested)
{
    struct slice last = {0}, member = {0}; /* the latest string; the name of the coming value */
    size_t depth = 0;                      /* within an object or array of IDs */

    for (; at < end; at += at < end ? character_bytes(at, end, nested) : 0) {
        size_t bytes = character_bytes(at, end, nested);

        if (at[bytes - 1] == '"') {
            char *start = at + bytes;

            at = string_end(start, end, nested);
            last = slice_of(start, (size_t)(at - start));
            bool is_masked = depth == 0 && !names_ids(member) && !names_event(member);
            if (is_masked && !nested && slice_starts(last, SLICE("{\\\"")) &&
                ends_with(last, "}")) {
                mask_strings(start, at, true);
            } else if (is_masked) {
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

bool mask_may_change(struct slice text)
{
    return text.len > 0 && find_tokens((char *)(uintptr_t)text.ptr, text.ptr + text.len, false);
}

void mask_tokens(char *text, size_t len)
{
    if (mask_may_change(slice_of(text, len))) {
        mask_strings(text, text + len, false);
    }
}

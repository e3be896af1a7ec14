/* destination: the rules of the far side for names and metadata.
 *
 * internet_archive: an identifier is [A-Za-z0-9][A-Za-z0-9._-]{4,99}; a remote name is made of
 * [A-Za-z0-9._-] and "/", without empty segments, "." or "..", and is none that the Archive keeps
 * for itself. It keeps IDENTIFIER_meta.xml and its like, names that begin with "_", and history/;
 * here the ending alone is refused, because what an uploader calls a file must not be able to
 * complete it.
 *
 * directory: both are one plain file name that does not begin with a dot: the adapter joins them
 * with "/" and nothing else, and ".tallyman-" is its own.
 *
 * s3: both are such names joined by "/".
 *
 * Metadata goes out as one header a value; "_" of a key travels as "--", so that a key with "--",
 * "-_" or "_-" would arrive as another one.
 *
 * Power failure: nothing is stored here. Answers only. */
#include "store/destination/destination.h"

#include "base/text.h"
#include "store/destination/filename.h"
#include "json/write.h"

static bool is_archive(const char *sink)
{
    return strcmp(sink, DESTINATION_ARCHIVE) == 0;
}

static bool plain(char c)
{
    return ascii_alnum_or(c, "") || c == '.' || c == '_' || c == '-';
}

/* The rule that one file name breaks, or NULL. */
static const char *plain_name(struct slice s)
{
    if (!filename_characters_allowed(s)) {
        return "may contain only A-Z, a-z, 0-9, '.', '_', '-' and printable non-ASCII characters";
    }
    if (s.len == 0 || s.len > DESTINATION_NAME_MAX) {
        return "must have 1 to 200 characters";
    }
    return s.ptr[0] == '.' ? "must not begin with '.'" : NULL;
}

/* S3 also allows '=', as in the partition folders that query engines read. */
static const char *s3_name(struct slice s)
{
    char copy[DESTINATION_NAME_MAX];

    for (size_t i = 0; i < s.len; i++) {
        copy[i] = s.ptr[i];
        if (copy[i] == '=') {
            copy[i] = '_';
        }
    }
    return plain_name(slice_of(copy, s.len));
}

/* The same for a sink other than the Archive. Only S3 allows several names joined by '/'. */
static const char *plain_path(const char *sink, struct slice s)
{
    bool nested = strcmp(sink, DESTINATION_S3) == 0 && s.len <= DESTINATION_NAME_MAX;
    size_t begin = 0;

    for (size_t i = 0; nested && i < s.len; i++) {
        if (s.ptr[i] == '/') {
            const char *rule = i == begin || i + 1 == s.len
                                   ? "must have no empty part between, before or after '/'"
                                   : s3_name(slice_of(s.ptr + begin, i - begin));
            if (rule != NULL) {
                return rule;
            }
            begin = i + 1;
        }
    }
    return nested && s.len > 0 ? s3_name(slice_from(s, begin)) : plain_name(s);
}

static int say(struct err *e, const char *rule)
{
    return rule == NULL ? 0 : err_set(e, ERR_INVALID_PROJECT, "it %s", rule);
}

int destination_identifier(const char *sink, struct slice identifier, struct err *e)
{
    if (!is_archive(sink)) {
        return say(e, plain_path(sink, identifier));
    }
    if (identifier.len < DESTINATION_IDENTIFIER_MIN ||
        identifier.len > DESTINATION_IDENTIFIER_MAX) {
        return err_set(e, ERR_INVALID_PROJECT, "it must have %d to %d characters, not %zu",
                       DESTINATION_IDENTIFIER_MIN, DESTINATION_IDENTIFIER_MAX, identifier.len);
    }
    if (!ascii_alnum_or(identifier.ptr[0], "")) {
        return say(e, "must begin with a letter or a digit");
    }
    for (size_t i = 0; i < identifier.len; i++) {
        if (!plain(identifier.ptr[i])) {
            return say(e, "may contain only A-Z, a-z, 0-9, '.', '_' and '-'");
        }
    }
    return 0;
}

/* ---- remote names ---- */

/* tail in lower case. */
static bool ends_with(struct slice s, const char *tail)
{
    size_t n = strlen(tail);

    return s.len >= n && slice_eq_fold(slice_from(s, s.len - n), slice_cstr(tail));
}

bool destination_reserved(const char *sink, struct slice name)
{
    static const char *const tails[] = {"_meta.xml",        "_files.xml", "_meta.sqlite",
                                        "_archive.torrent", "_dc.xml",    "_reviews.xml",
                                        "_rules.conf"};
    const char *slash = name.len == 0 ? NULL : memchr(name.ptr, '/', name.len);
    struct slice first = slice_of(name.ptr, slash == NULL ? name.len : (size_t)(slash - name.ptr));

    if (!is_archive(sink)) {
        return false;
    }
    if ((name.len > 0 && name.ptr[0] == '_') ||
        (first.len == sizeof "history" - 1 && ends_with(first, "history"))) {
        return true;
    }
    for (size_t i = 0; slash == NULL && i < sizeof tails / sizeof *tails; i++) {
        if (ends_with(name, tails[i])) {
            return true;
        }
    }
    return false;
}

static const char *segment_rule(struct slice s)
{
    if (s.len == 0) {
        return "must have no empty part between, before or after '/'";
    }
    for (size_t i = 0; i < s.len; i++) {
        if (!plain(s.ptr[i])) {
            return "may contain only A-Z, a-z, 0-9, '.', '_', '-' and '/'";
        }
    }
    return slice_eq(s, SLICE(".")) || slice_eq(s, SLICE("..")) ? "must have no part '.' or '..'"
                                                               : NULL;
}

int destination_name(const char *sink, struct slice name, struct err *e)
{
    size_t begin = 0;

    if (!is_archive(sink)) {
        return say(e, plain_path(sink, name));
    }
    for (size_t i = 0; i <= name.len; i++) {
        if (i == name.len || name.ptr[i] == '/') {
            const char *rule = segment_rule(slice_of(name.ptr + begin, i - begin));
            if (rule != NULL) {
                return say(e, rule);
            }
            begin = i + 1;
        }
    }
    if (name.len > DESTINATION_NAME_MAX) {
        return err_set(e, ERR_INVALID_PROJECT, "it may have at most %d bytes, not %zu",
                       DESTINATION_NAME_MAX, name.len);
    }
    return destination_reserved(sink, name) ? say(e, "is a name that the Archive reserves") : 0;
}

/* ---- metadata ---- */

int destination_metadata_key(struct slice key, struct err *e)
{
    if (key.len == 0 || key.len > DESTINATION_KEY_MAX) {
        return err_set(e, ERR_INVALID_PROJECT, "a key must have 1 to %d characters",
                       DESTINATION_KEY_MAX);
    }
    for (size_t i = 0; i < key.len; i++) {
        char c = key.ptr[i];
        bool letter = c >= 'a' && c <= 'z';
        if (!letter && (i == 0 || !plain(c) || (c >= 'A' && c <= 'Z'))) {
            return err_set(
                e, ERR_INVALID_PROJECT,
                "a key may contain only a-z, 0-9, '_', '-' and '.', and must begin with a letter");
        }
        char before = i == 0 ? 'a' : key.ptr[i - 1];
        if ((c == '-' && (before == '-' || before == '_')) || (c == '_' && before == '-')) {
            return err_set(e, ERR_INVALID_PROJECT,
                           "a key with \"--\", \"-_\" or \"_-\" would be renamed by the Archive");
        }
    }
    return slice_starts(key, SLICE("xml"))
               ? err_set(e, ERR_INVALID_PROJECT, "a key must not begin with \"xml\"")
               : 0;
}

int destination_metadata_value(struct slice value, struct err *e)
{
    size_t bad;

    if (value.len == 0) {
        return say(e, "must not be empty");
    }
    if (!utf8_valid(value, &bad)) {
        return say(e, "must be UTF-8");
    }
    for (size_t i = 0; i < value.len; i++) {
        unsigned char c = (unsigned char)value.ptr[i];
        bool c1 = c == 0xc2 && i + 1 < value.len && (unsigned char)value.ptr[i + 1] < 0xa0;
        bool none = c == 0xef && i + 2 < value.len && (unsigned char)value.ptr[i + 1] == 0xbf &&
                    (unsigned char)value.ptr[i + 2] >= 0xbe; /* U+FFFE, U+FFFF */
        if ((c < 0x20 && c != '\n' && c != '\t') || c == 0x7f || c1 || none) {
            return say(e, "must have no control characters except tab and line feed");
        }
    }
    return 0;
}

size_t destination_header_bytes(struct slice key, struct slice value)
{
    size_t n = sizeof "x-archive-meta00-: uri()\r\n" - 1;

    for (size_t i = 0; i < key.len; i++) {
        n += key.ptr[i] == '_' ? 2 : 1;
    }
    for (size_t i = 0; i < value.len; i++) {
        n += plain(value.ptr[i]) ? 1 : 3; /* %XX */
    }
    return n;
}

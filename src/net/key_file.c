/* Parses key files strictly, because a misread key looks like a revoked one. */
#include "net/key_file.h"

#include <errno.h>
#include <stdio.h>

#include "base/text.h"
#include "os/os.h"
#include "os/text_file.h"

#define FILE_BYTES_MAX 16384 /* an ia.ini also holds cookies */
#define OTHERS         077

const struct key_file_format key_file_aws = {"AWS credentials file", "[default]",
                                             "aws_access_key_id", "aws_secret_access_key",
                                             "aws_session_token"};
const struct key_file_format key_file_archive = {"ia.ini", "[s3]", "access", "secret", NULL};

/* Where a file is invalid, if one line is to blame. Without `why`, the error lists the forms. */
struct fault {
    const char *at, *why;
};

/* One word of printable ASCII. */
static bool take_word(struct slice line, char *out, size_t size)
{
    if (line.len == 0 || line.len >= size) {
        return false;
    }
    for (size_t i = 0; i < line.len; i++) {
        if (line.ptr[i] <= ' ' || line.ptr[i] > '~') {
            return false;
        }
    }
    memcpy(out, line.ptr, line.len);
    out[line.len] = '\0';
    return true;
}

/* A colon would end the access key in the header. */
static bool take_key(struct slice line, char out[ARCHIVE_KEY_MAX + 1])
{
    return take_word(line, out, ARCHIVE_KEY_MAX + 1) && strchr(out, ':') == NULL;
}

static struct slice unquoted(struct slice s)
{
    bool quoted =
        s.len >= 2 && (s.ptr[0] == '"' || s.ptr[0] == '\'') && s.ptr[s.len - 1] == s.ptr[0];

    return quoted ? slice_of(s.ptr + 1, s.len - 2) : s;
}

static struct slice uncommented(struct slice s)
{
    for (size_t i = 1; i < s.len; i++) {
        if (s.ptr[i] == '#' && (s.ptr[i - 1] == ' ' || s.ptr[i - 1] == '\t')) {
            return slice_trim(slice_of(s.ptr, i));
        }
    }
    return s;
}

/* Why a shell would read another value, or NULL. */
static const char *env_fault(struct slice value)
{
    bool quoted = unquoted(value).len != value.len;

    for (size_t i = 0; i < value.len; i++) {
        if (!quoted && (value.ptr[i] == '"' || value.ptr[i] == '\'')) {
            return "has an unclosed quote, or text outside its quotes";
        }
        if (value.ptr[i] == '$' && value.ptr[0] != '\'') {
            return "has a variable, which is not expanded; put a literal $ in single quotes";
        }
    }
    return NULL;
}

/* False for an assignment, a comment, CSV or markup. Base64 may end in '='. A secret can be any
 * password, so only the access key shows what kind of file this is. */
static bool is_bare_key(const char *key)
{
    const char *rest = key + strcspn(key, "=,;#|\"'`<{");

    return rest[strspn(rest, "=")] == '\0';
}

static bool parse_two_lines(struct slice text, struct archive_keys *out, struct fault *fault)
{
    fault->at = text.ptr;
    if (!take_key(unquoted(slice_trim(text_take_until(&text, '\n'))), out->access) ||
        !is_bare_key(out->access)) {
        return false;
    }
    fault->at = text.ptr;
    bool ok = take_key(unquoted(slice_trim(text_take_until(&text, '\n'))), out->secret);
    fault->at = ok ? slice_trim(text).ptr : fault->at;
    return ok && slice_trim(text).len == 0;
}

/* Removes the prefix, in either case, and the blanks after it. */
static bool skip(struct slice *line, const char *prefix)
{
    size_t n = strlen(prefix);

    if (line->len < n || !slice_eq_fold(slice_of(line->ptr, n), slice_cstr(prefix))) {
        return false;
    }
    *line = slice_trim(slice_from(*line, n));
    return true;
}

/* Sets *value if the line is "name = value", "name: value" or "export NAME=value". */
static void match_option(struct slice line, const char *name, struct slice *value)
{
    (void)skip(&line, "export ");
    if (name != NULL && skip(&line, name) && (skip(&line, "=") || skip(&line, ":"))) {
        *value = uncommented(line);
    }
}

struct slice key_file_value(struct slice text)
{
    struct slice value = slice_trim(text);

    match_option(value, key_file_aws.access, &value);
    match_option(value, key_file_aws.secret, &value);
    match_option(value, key_file_aws.token, &value);
    return unquoted(value);
}

static bool parse(struct slice text, const struct key_file_format *format, struct archive_keys *out,
                  struct fault *fault)
{
    struct slice section = {0}, access = {0}, secret = {0}, token = {0};

    out->token[0] = '\0';
    for (struct slice rest = text; rest.len > 0;) {
        struct slice line = slice_trim(text_take_until(&rest, '\n'));
        if (line.len > 0 && line.ptr[0] == '[' && line.ptr[line.len - 1] == ']') {
            if (section.len == 0) { /* options outside a section count only if there is none */
                access = secret = token = (struct slice){0};
            }
            section = line;
        } else if (section.len == 0 || slice_eq(section, slice_cstr(format->section))) {
            line = section.len == 0 ? uncommented(line) : line; /* INI values may start with # */
            match_option(line, format->access, &access);
            match_option(line, format->secret, &secret);
            match_option(line, format->token, &token);
        }
    }
    if (section.len == 0 && access.ptr == NULL && secret.ptr == NULL && token.ptr == NULL) {
        return parse_two_lines(text, out, fault);
    }
    const struct slice values[] = {access, secret, token};
    for (size_t i = 0; section.len == 0 && i < sizeof values / sizeof *values; i++) {
        *fault = (struct fault){values[i].ptr, env_fault(values[i])};
        if (fault->why != NULL) {
            return false;
        }
    }
    if (unquoted(token).len != 0 && !take_word(unquoted(token), out->token, sizeof out->token)) {
        *fault = (struct fault){token.ptr, "must hold a session token of at most 4096 characters"};
        return false;
    }
    bool ok = take_key(unquoted(access), out->access) && strpbrk(out->access, "\"'") == NULL;
    fault->at = ok ? secret.ptr : access.ptr;
    return ok && take_key(unquoted(secret), out->secret);
}

bool key_file_parse(struct slice text, const struct key_file_format *format,
                    struct archive_keys *out)
{
    return parse(text, format, out, &(struct fault){0});
}

static int refuse(const char *path, const struct key_file_format *format, const char *text,
                  struct fault fault, struct err *e)
{
    char where[32];
    unsigned line = 1;

    while (fault.at != NULL && text < fault.at) {
        line += *text++ == '\n';
    }
    if (fault.why != NULL) {
        return err_set(e, ERR_USAGE, "line %u of the key file %s %s", line, path, fault.why);
    }
    (void)snprintf(where, sizeof where, "line %u is invalid: ", line);
    return err_set(e, ERR_USAGE,
                   "%sthe key file %s must hold two lines (the access key and the secret), or set "
                   "%s and %s as a .env file or in the %s section of an %s",
                   fault.at != NULL ? where : "", path, format->access, format->secret,
                   format->section, format->name);
}

int key_file_read(const char *path, const struct key_file_format *format, struct archive_keys *out,
                  bool *open_to_others, struct err *e)
{
    char bytes[FILE_BYTES_MAX];
    struct buf text = {.ptr = bytes, .cap = sizeof bytes, .limit = sizeof bytes};
    struct os_stat st = {0};
    struct fault fault = {0};
    int r;
    int fd = os_open(path, O_RDONLY | O_NONBLOCK, 0);

    memset(out, 0, sizeof *out);
    *open_to_others = false;
    if (fd < 0) {
        r = err_os(e, fd, "open the key file", path);
        return fd == -ENOENT ? ERR_NOT_FOUND : r;
    }
    r = os_fstat(fd, &st);
    r = r < 0 ? err_os(e, r, "read the key file", path)
              : text_file_load_fd(fd, path, sizeof bytes, &text, e);
    (void)os_close(fd);
    *open_to_others = (st.mode & OTHERS) != 0;
    if (r == ERR_BODY_TOO_LARGE || (r == 0 && !parse(buf_slice(&text), format, out, &fault))) {
        r = refuse(path, format, bytes, fault, e);
    }
    explicit_bzero(bytes, sizeof bytes);
    return r;
}

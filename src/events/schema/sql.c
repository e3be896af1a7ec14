/* sql: a lexer for ClickHouse's SQL, just wide enough.
 *
 *   '...'  "..."  `...`   a backslash takes the next byte with it; a doubled quote stands for one
 *   $tag$ ... $tag$       a string without escapes; tag is word bytes or nothing
 *   -- ...   # ...  #! ...  to the end of the line      slash-star ... star-slash  not nested
 *
 * Where this lexer and the engine's could differ, the front must not be the one that decides: see
 * gate.c. Answers only: no text makes it fail; unfinished tokens are SQL_BROKEN. */
#include "events/schema/sql.h"

#include "base/text.h"

static bool is_space(char c)
{
    return c == ' ' || (c >= '\t' && c <= '\r') || c == '\0';
}

static bool is_word_byte(char c)
{
    return (c >= '0' && c <= '9') || (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || c == '_' ||
           c == '$' || (unsigned char)c >= 0x80;
}

/* False: a comment without an end. */
static bool skip_space(struct slice *s)
{
    while (s->len != 0) {
        if (is_space(s->ptr[0])) {
            *s = slice_from(*s, 1);
        } else if (slice_starts(*s, SLICE("--")) || s->ptr[0] == '#') {
            (void)text_take_until(s, '\n');
        } else if (slice_starts(*s, SLICE("/*"))) {
            const char *end = s->len > 3 ? memmem(s->ptr + 2, s->len - 2, "*/", 2) : NULL;

            if (end == NULL) {
                return false;
            }
            *s = slice_from(*s, (size_t)(end - s->ptr) + 2);
        } else {
            return true;
        }
    }
    return true;
}

/* Length of the quoted thing at s, 0 when it does not end. */
static size_t quoted_len(struct slice s)
{
    char quote = s.ptr[0];

    for (size_t i = 1; i < s.len; i++) {
        if (s.ptr[i] == '\\') {
            i++;
        } else if (s.ptr[i] == quote) {
            if (i + 1 < s.len && s.ptr[i + 1] == quote) {
                i++;
            } else {
                return i + 1;
            }
        }
    }
    return 0;
}

/* Length of the here-document at s, 0 when there is none (a '$' also begins words). */
static size_t heredoc_len(struct slice s)
{
    size_t tag = 1;
    const char *end;

    while (tag < s.len && s.ptr[tag] != '$' && is_word_byte(s.ptr[tag])) {
        tag++;
    }
    if (tag >= s.len || s.ptr[tag] != '$') {
        return 0;
    }
    tag++;
    end = memmem(s.ptr + tag, s.len - tag, s.ptr, tag);
    return end != NULL ? (size_t)(end - s.ptr) + tag : 0;
}

static struct sql_token take(struct sql_reader *r, enum sql_kind kind, size_t n)
{
    struct sql_token t = {.kind = kind, .text = slice_of(r->rest.ptr, n)};

    r->rest = slice_from(r->rest, n);
    return t;
}

struct sql_token sql_next(struct sql_reader *r)
{
    size_t n = 0;
    char c;

    if (!skip_space(&r->rest)) {
        return (struct sql_token){.kind = SQL_BROKEN, .text = r->rest};
    }
    if (r->rest.len == 0) {
        return (struct sql_token){.kind = SQL_END, .text = r->rest};
    }
    c = r->rest.ptr[0];
    if (c == '\'' || c == '"' || c == '`') {
        n = quoted_len(r->rest);
        if (n == 0) {
            return (struct sql_token){.kind = SQL_BROKEN, .text = r->rest};
        }
        return take(r, c == '\'' ? SQL_STRING : SQL_QUOTED, n);
    }
    if (c == '$') {
        n = heredoc_len(r->rest);
        if (n != 0) {
            return take(r, SQL_STRING, n);
        }
    }
    while (n < r->rest.len && is_word_byte(r->rest.ptr[n])) {
        n++;
    }
    return n != 0 ? take(r, SQL_WORD, n) : take(r, SQL_SIGN, 1);
}

bool sql_is_any(const struct sql_token *t, const char *const *words)
{
    while (*words != NULL && !sql_is_word(t, *words)) {
        words++;
    }
    return *words != NULL;
}

bool sql_is_text(const struct sql_token *t, const char *text)
{
    return slice_eq(t->text, slice_cstr(text));
}

bool sql_is_name(const struct sql_token *t, const char *name)
{
    return t->kind == SQL_QUOTED
               ? slice_eq(slice_of(t->text.ptr + 1, t->text.len - 2), slice_cstr(name))
               : sql_is_text(t, name);
}

bool sql_is_word(const struct sql_token *t, const char *upper)
{
    return t->kind == SQL_WORD && slice_eq_fold(t->text, slice_cstr(upper));
}

bool sql_is_identifier(struct slice text)
{
    for (size_t i = 0; i < text.len; i++) {
        if (!is_word_byte(text.ptr[i]) || text.ptr[i] == '$' ||
            (unsigned char)text.ptr[i] >= 0x80) {
            return false;
        }
    }
    return text.len != 0 && (text.ptr[0] < '0' || text.ptr[0] > '9');
}

static bool is_odd(const struct sql_token *t)
{
    if (t->kind == SQL_BROKEN) {
        return true;
    }
    for (size_t i = 0; t->kind == SQL_QUOTED && i < t->text.len; i++) {
        if ((unsigned char)t->text.ptr[i] < 0x20 || t->text.ptr[i] == '\\') {
            return true;
        }
    }
    return false;
}

static bool is_sign(const struct sql_token *t, char c)
{
    return t->kind == SQL_SIGN && t->text.ptr[0] == c;
}

/* Behind FORMAT name: what the name is separated by belongs to neither. */
static struct slice rows_behind(struct slice rest)
{
    while (rest.len != 0 && (rest.ptr[0] == ' ' || rest.ptr[0] == '\t' || rest.ptr[0] == '\r')) {
        rest = slice_from(rest, 1);
    }
    if (rest.len != 0 && (rest.ptr[0] == ';' || rest.ptr[0] == '\n')) {
        rest = slice_from(rest, 1);
    }
    return rest;
}

/* `format` is not reserved, so it may also be a column or an alias. The clause follows a complete
 * expression, and only SETTINGS can follow it. */
static bool is_format_clause(const struct sql_token *before, const struct sql_token *name,
                             struct sql_reader after)
{
    static const char *const need_operand[] = {"SELECT", "DISTINCT", "AS", "BY", "INTERVAL", NULL};
    static const char *const end_operand[] = {"ASC",        "DESC", "ASCENDING",
                                              "DESCENDING", "END",  NULL};
    struct sql_token next = sql_next(&after);

    return (before->kind != SQL_SIGN || strchr(")]}*;", before->text.ptr[0]) != NULL) &&
           !sql_is_any(before, need_operand) && !sql_is_any(name, end_operand) &&
           (next.kind == SQL_END || is_sign(&next, ';') || sql_is_word(&next, "SETTINGS"));
}

void sql_shape(struct slice sql, struct sql_shape *out)
{
    struct sql_reader r = {.rest = sql};
    struct sql_token t = sql_next(&r);
    bool insert = sql_is_word(&t, "INSERT");
    bool own_rows = false; /* VALUES or SELECT: the rows are in the statement */
    unsigned depth = 0;

    *out = (struct sql_shape){.first = t.kind == SQL_END ? (struct slice){0} : t.text};
    for (struct sql_token last = {0}; t.kind != SQL_END; last = t, t = sql_next(&r)) {
        out->odd_name = out->odd_name || is_odd(&t);
        if (t.kind == SQL_BROKEN) {
            return;
        }
        depth += is_sign(&t, '(') ? 1 : 0;
        depth -= is_sign(&t, ')') && depth != 0 ? 1 : 0;
        if (depth != 0) {
            continue;
        }
        own_rows = own_rows || sql_is_word(&t, "VALUES") || sql_is_word(&t, "SELECT") ||
                   sql_is_word(&t, "WITH");
        if (sql_is_word(&t, "FORMAT")) {
            struct slice before = slice_of(sql.ptr, (size_t)(t.text.ptr - sql.ptr));
            struct sql_reader ahead = r;
            struct sql_token name = sql_next(&ahead);

            if (name.kind == SQL_WORD && (insert || is_format_clause(&last, &name, ahead))) {
                out->format = name.text;
                out->format_at = before.len;
                if (insert && !own_rows) {
                    out->insert_rows = true;
                    out->head = before;
                    out->rows = rows_behind(ahead.rest);
                    return;
                }
            }
        }
    }
}

static bool is_lexed_alike(const char *previous_end, struct sql_token t, struct sql_token next)
{
    struct slice gap = slice_of(previous_end, (size_t)(t.text.ptr - previous_end));
    const char *comment = memmem(gap.ptr, gap.len, "/*", 2);

    if (memchr(gap.ptr, '#', gap.len) != NULL ||
        (comment != NULL &&
         memmem(comment + 1, (size_t)(t.text.ptr - comment - 1), "/*", 2) != NULL)) {
        return false;
    }
    for (size_t i = 0; t.kind == SQL_WORD && i < t.text.len; i++) {
        if ((unsigned char)t.text.ptr[i] >= 0x80) {
            return false;
        }
    }
    return t.kind != SQL_BROKEN && !(is_sign(&t, '/') && is_sign(&next, '/'));
}

bool sql_is_plainly_lexed(struct slice sql)
{
    struct sql_reader r = {sql};

    for (;;) {
        const char *end = r.rest.ptr;
        struct sql_token t = sql_next(&r);
        struct sql_reader ahead = r;
        bool alike = is_lexed_alike(end, t, sql_next(&ahead));

        if (!alike || t.kind == SQL_END) {
            return alike;
        }
    }
}

struct slice sql_trim(struct slice sql)
{
    while (sql.len != 0 && (is_space(sql.ptr[sql.len - 1]) || sql.ptr[sql.len - 1] == ';')) {
        sql.len--;
    }
    return sql;
}

static void put_quoted(struct buf *out, struct slice text, char quote)
{
    buf_put_char(out, quote);
    for (size_t i = 0; i < text.len; i++) {
        if (text.ptr[i] == quote || text.ptr[i] == '\\') {
            buf_put_char(out, '\\');
        }
        buf_put_char(out, text.ptr[i]);
    }
    buf_put_char(out, quote);
}

void sql_put_string(struct buf *out, struct slice text)
{
    put_quoted(out, text, '\'');
}

void sql_put_name(struct buf *out, struct slice text)
{
    put_quoted(out, text, '`');
}

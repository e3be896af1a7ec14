/* This does not parse JavaScript. It relies on the rules at the top of site_script.js, and
 * tests/clients/site_script_links.mjs compares the syntax trees of the source and the result. */
#include "events/ingest/site_script.h"

#include <ctype.h>

#include "base/ensure.h"

__asm__(".pushsection .rodata\n.globl site_script_source\nsite_script_source:\n"
        ".incbin \"src/events/ingest/site_script.js\"\n.byte 0\n.popsection");
extern const char site_script_source[];

/* Variables and functions that are served with the letter at the same position. */
// clang-format off
static const char *const long_names[] = {
    "AD_CLICK", "DAILY", "FILE", "LOCAL", "agent", "agreed", "bare", "calls", "claim", "commands",
    "count", "depth", "early", "failures", "fits", "former", "found", "global", "grace", "hide",
    "isIgnored", "kept", "labels", "landing", "last", "leave", "letter", "listener", "mark",
    "measure", "named", "names", "naming", "old", "original", "outbound", "page", "pair", "reading",
    "record", "response", "restored", "run", "scrolled", "server", "timer", "traversed", "unsent",
    "used", "user", "values", "view"};
// clang-format on
static const char short_names[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
static_assert(sizeof long_names / sizeof *long_names < sizeof short_names);

static bool is_word_byte(char c)
{
    return isalnum((unsigned char)c) || c == '_' || c == '$';
}

/* Appends the word at the start of `code`, and returns its length. A member keeps its name. */
static size_t put_word(struct buf *out, struct slice code)
{
    struct slice word = slice_of(code.ptr, 0), before = buf_slice(out);
    bool is_member =
        before.len > 1 && before.ptr[before.len - 1] == '.' && before.ptr[before.len - 2] != '.';

    while (word.len < code.len && is_word_byte(code.ptr[word.len])) {
        word.len++;
    }
    for (size_t i = 0; !is_member && i < sizeof long_names / sizeof *long_names; i++) {
        if (slice_eq(word, slice_cstr(long_names[i]))) {
            buf_put_char(out, short_names[i]);
            return word.len;
        }
    }
    buf_put_slice(out, word);
    return word.len;
}

/* Appends a piece of a line. It keeps a space only in single quotes or between two words. */
static void put_code(struct buf *out, struct slice code)
{
    bool quoted = false, after_space = true;

    for (size_t i = 0; i < code.len; i++) {
        char c = code.ptr[i];

        if (c == ' ' && !quoted) {
            after_space = true;
            continue;
        }
        if (after_space && out->len != 0 && is_word_byte(out->ptr[out->len - 1]) &&
            is_word_byte(c)) {
            buf_put_char(out, ' ');
        }
        if (is_word_byte(c) && !quoted) {
            i += put_word(out, slice_from(code, i)) - 1;
        } else {
            buf_put_char(out, c);
        }
        after_space = false;
        quoted ^= c == '\'';
    }
    ensure(!quoted);
}

static void put_without_types(struct buf *out, struct slice line)
{
    for (const char *open; (open = memmem(line.ptr, line.len, "/**", 3)) != nullptr;) {
        put_code(out, slice_of(line.ptr, (size_t)(open - line.ptr)));
        line = slice_from(line, (size_t)(open - line.ptr));
        const char *close = memmem(line.ptr, line.len, "*/", 2);

        ensure(close != nullptr);
        line = slice_from(line, (size_t)(close - line.ptr) + 2);
    }
    put_code(out, line);
}

int site_script_put(struct buf *out, struct err *e)
{
    for (const char *rest = site_script_source; *rest != '\0';) {
        size_t length = strcspn(rest, "\n");
        struct slice line = slice_trim(slice_of(rest, length));

        if (!slice_starts(line, SLICE("//"))) {
            put_without_types(out, line);
        }
        rest += length + (rest[length] == '\n');
    }
    return out->failed ? err_set(e, ERR_NO_MEMORY, "out of memory for a script") : 0;
}

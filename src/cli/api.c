/* A call's failure has two exit codes: 2 for a wrong target (URL, token file), 1 for everything
 * that a server or the way to it says. */
#include "cli/api.h"

#include <locale.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <wchar.h>

#include "base/ensure.h"
#include "base/text.h"
#include "net/net.h"
#include "term/output.h"
#include "json/read.h"

#define PADDING_MAX 100

/* The server's address and the status are left out where the mistake is in the command. */
static void print_refusal(const char *verb, const struct client *client,
                          const struct client_answer *answer, struct slice operands)
{
    struct slice body = buf_slice(&answer->body);
    bool not_found = answer->status == 404 && operands.len > 0;
    bool invalid = answer->status == 400 || answer->status == 409;
    char error[64], message[2048];

    if (!(not_found || invalid) || !json_member_text(body, SLICE("error"), error, sizeof error) ||
        !json_member_text(body, SLICE("message"), message, sizeof message)) {
        client_print_refusal(client, answer);
    } else if (not_found) {
        output_error(verb, "%s (%s): %.*s", message, error, (int)operands.len, operands.ptr);
    } else {
        output_error(verb, "%s (%s)", message, error);
    }
}

bool api_call(const struct client_target *target, const struct client_request *req,
              struct client_answer *answer, int *code)
{
    return api_call_about(target, req, SLICE(""), NULL, answer, code);
}

int api_post(const struct client_target *target, const char *path, struct slice body,
             struct buf *response)
{
    const struct client_request req = {
        .path = path, .post = true, .body = body, .repeatable = true};
    struct client_answer answer;
    int code = EXIT_FAILED;

    if (!api_call(target, &req, &answer, &code)) {
        return code;
    }
    if (response != NULL) {
        buf_free(response);
        *response = answer.body;
        answer.body = (struct buf){0};
    }
    client_answer_free(&answer);
    return EXIT_DONE;
}

bool api_call_about(const struct client_target *target, const struct client_request *req,
                    struct slice operands, const char *tolerated, struct client_answer *answer,
                    int *code)
{
    struct err e = {0};
    struct client *client = NULL;
    *answer = (struct client_answer){0};
    int r = client_open(&client, target, &e);
    if (r == 0) {
        r = client_do(client, req, answer, &e);
    }
    /* The 410 of an archived file carries its record, which the command shows. */
    bool archived = answer->status == 410 && api_text(buf_slice(&answer->body), "record").len > 0;
    bool expected = answer->status == 404 && tolerated != NULL &&
                    slice_eq(api_text(buf_slice(&answer->body), tolerated), SLICE("true"));
    if (r == 0 && !archived && !expected && (answer->status < 200 || answer->status > 299)) {
        print_refusal(target->verb, client, answer, operands);
        r = ERR_REFUSED;
    }
    if (r != 0) {
        if (r != ERR_REFUSED) { /* otherwise reported above, or by the sink */
            output_error(target->verb, "%s", e.text);
        }
        *code = r == ERR_USAGE ? EXIT_USAGE : EXIT_FAILED;
        client_answer_free(answer);
    }
    client_close(client);
    return r == 0;
}

void api_put_path(struct buf *out, const char *prefix, struct slice name)
{
    buf_put_cstr(out, prefix);
    net_put_encoded(out, name, false);
}

struct slice api_text(struct slice object, const char *name)
{
    struct slice value;
    struct slice inner;
    if (!json_member(object, slice_cstr(name), &value) || json_type_of(value) == JSON_NULL) {
        return SLICE("");
    }
    return json_string_raw(value, &inner) ? inner : value;
}

void api_put_shown(struct buf *out, struct slice value)
{
    struct slice inner;
    size_t start = out->len;
    if (!json_string_raw(value, &inner)) {
        buf_put_slice(out, value);
    } else {
        json_unescape(inner, out);
    }
    if (out->len > start) {
        output_mask_controls(out->ptr + start, out->len - start);
    }
}

void api_print_member(struct slice object, const char *name)
{
    struct slice value;
    struct buf shown = {0};
    if (json_member(object, slice_cstr(name), &value) && json_type_of(value) != JSON_NULL) {
        api_put_shown(&shown, value);
    }
    output_put(shown.failed ? SLICE("(out of memory)") : buf_slice(&shown));
    buf_free(&shown);
}

void api_print(struct slice object, const char *template)
{
    char name[64];

    for (const char *at = strchr(template, '{'); at != NULL; at = strchr(template, '{')) {
        output_put(slice_of(template, (size_t)(at - template)));
        template = at + 2 + snprintf(name, sizeof name, "%.*s", (int)strcspn(at + 1, "}"), at + 1);
        api_print_member(object, name);
    }
    output_put(slice_cstr(template));
}

void api_print_json(void *ctx, struct slice row)
{
    (void)ctx;
    output_put(row);
    output_put(SLICE("\n"));
}

void table_begin(struct table *t, size_t columns)
{
    *t = (struct table){.columns = columns};
    buf_init(&t->text, 0);
    buf_init(&t->length, 0);
}

void table_cell(struct table *t, struct slice text)
{
    uint32_t len = text.len > UINT32_MAX ? UINT32_MAX : (uint32_t)text.len;
    buf_put(&t->text, text.ptr, len);
    buf_put(&t->length, &len, sizeof len);
}

static void end_cell(struct table *t, size_t start)
{
    uint32_t len = (uint32_t)(t->text.len - start); /* an answer is far smaller than that */
    buf_put(&t->length, &len, sizeof len);
}

void table_cell_value(struct table *t, struct slice value)
{
    size_t start = t->text.len;
    api_put_shown(&t->text, value);
    end_cell(t, start);
}

void table_cell_member(struct table *t, struct slice object, const char *name)
{
    size_t start = t->text.len;
    struct slice value;
    struct slice item;
    if (json_member(object, slice_cstr(name), &value) && json_type_of(value) != JSON_NULL) {
        if (json_type_of(value) == JSON_ARRAY) {
            struct json_iter it = json_iter_array(value);
            while (json_next_element(&it, &item)) {
                if (t->text.len > start) {
                    buf_put_char(&t->text, ',');
                }
                api_put_shown(&t->text, item);
            }
        } else {
            api_put_shown(&t->text, value);
        }
    }
    end_cell(t, start);
}

struct cells {
    const struct table *t;
    size_t at; /* of the next cell's text */
    size_t next;
};

static bool next_cell(struct cells *c, struct slice *text)
{
    uint32_t len = 0;
    if (c->next * sizeof len >= c->t->length.len) {
        return false;
    }
    memcpy(&len, c->t->length.ptr + c->next * sizeof len, sizeof len);
    *text = slice_of(c->t->text.ptr + c->at, len);
    c->at += len;
    c->next++;
    return true;
}

/* The columns that a terminal gives the text, whatever this process's locale is. */
static size_t display_width(struct slice text)
{
    static locale_t utf8;
    size_t chars = text_count_chars(text), width = 0;
    mbstate_t state = {0};

    if (chars == text.len) {
        return chars;
    }
    utf8 = utf8 != NULL ? utf8 : newlocale(LC_CTYPE_MASK, "C.UTF-8", NULL);
    locale_t before = uselocale(utf8);
    for (size_t i = 0; i < text.len; i++) {
        wchar_t c = 0;
        size_t taken = mbrtowc(&c, text.ptr + i, 1, &state);

        if (taken != (size_t)-2) { /* which is an unfinished character */
            int columns = taken == 1 ? wcwidth(c) : 1;
            width += columns >= 0 ? (size_t)columns : 1;
            state = (mbstate_t){0};
        }
    }
    (void)uselocale(before);
    return width;
}

static void print_cell(struct slice text, size_t width, bool last)
{
    size_t have = display_width(text);
    output_put(text);
    if (last) {
        output_put(SLICE("\n"));
    } else {
        output_printf("%*s", (int)(have < width ? width - have : 0) + 2, "");
    }
}

bool table_end(struct table *t)
{
    size_t *own_widths = calloc(t->columns + 1, sizeof *own_widths);
    size_t *width = t->widths != NULL ? t->widths : own_widths;
    struct slice text;
    bool ok = width != NULL && !t->text.failed && !t->length.failed;
    struct cells c = {.t = t};
    while (ok && next_cell(&c, &text)) {
        size_t column = (c.next - 1) % t->columns;
        size_t w = display_width(text);
        w = w > PADDING_MAX ? PADDING_MAX : w;
        width[column] = w > width[column] ? w : width[column];
    }
    c = (struct cells){.t = t};
    while (ok && next_cell(&c, &text)) {
        size_t column = (c.next - 1) % t->columns;
        print_cell(text, width[column], column + 1 == t->columns);
    }
    free(own_widths);
    buf_free(&t->text);
    buf_free(&t->length);
    return ok;
}

/* Validates a call's path, query and body against the operation's input fields.
 *
 * A body is strict I-JSON with no unknown members. In the path and the query, numbers and booleans
 * may be strings. A malformed path value names nothing, so it gives ERR_NOT_FOUND. */
#include <stdio.h>

#include "api/call.h"
#include "base/ensure.h"
#include "base/timefmt.h"
#include "json/canon.h"
#include "json/tolerant.h"

#define JSON_INTEGER_MAX ((UINT64_C(1) << 53) - 1) /* larger numbers may have been rounded */

const struct input *call_input(const struct call *call, const char *name)
{
    for (size_t i = 0;; i++) {
        const struct field *f = operation_input(call->op, i);

        ensure(f != NULL);
        if (strcmp(f->name, name) == 0) {
            return &call->inputs[i];
        }
    }
}

int call_unescape(struct call *call, struct slice value, struct slice *out, struct err *e)
{
    struct slice inner = slice_of(value.ptr + 1, value.len - 2);
    size_t size = json_string_len(inner) + 1;
    struct buf text = {.ptr = arena_calloc(call->arena, 1, size), .cap = size, .limit = size};

    if (text.ptr == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for the request");
    }
    json_unescape(inner, &text);
    *out = buf_slice(&text);
    return 0;
}

static int require(bool valid, const struct field *f, const char *expected, struct err *e)
{
    return valid ? 0 : err_set(e, ERR_INVALID_REQUEST, "%s must be %s", f->name, expected);
}

static int read_number(const struct field *f, bool quoted, struct input *input, struct err *e)
{
    uint64_t max = f->max != 0 ? (uint64_t)f->max : quoted ? INT64_MAX : JSON_INTEGER_MAX;
    uint64_t value = 0;
    char digits[24];
    bool valid = json_u64(input->text, &value) && value >= (uint64_t)f->min && value <= max;

    (void)snprintf(digits, sizeof digits, "%llu", (unsigned long long)value);
    if (!valid || !slice_eq(input->text, slice_cstr(digits))) {
        return err_set(e, ERR_INVALID_REQUEST, "%s must be a number from %lld to %llu", f->name,
                       (long long)f->min, (unsigned long long)max);
    }
    input->number = (int64_t)value;
    return 0;
}

static int read_choice(const struct field *f, struct input *input, struct err *e)
{
    char text[200];
    struct buf list = {.ptr = text, .cap = sizeof text, .limit = sizeof text};

    for (int i = 0; f->choices[i] != NULL; i++) {
        if (slice_eq(input->text, slice_cstr(f->choices[i]))) {
            input->number = i;
            return 0;
        }
        buf_put_cstr(&list, i == 0 ? "" : f->choices[i + 1] != NULL ? ", " : " or ");
        buf_put_cstr(&list, f->choices[i]);
    }
    return err_set(e, f->error != 0 ? f->error : ERR_INVALID_REQUEST, "%s must be %.*s", f->name,
                   (int)list.len, text);
}

static int check_size(const struct field *f, int64_t size, const char *unit, struct err *e)
{
    if (f->max != 0 && size > f->max) {
        return err_set(e, ERR_INVALID_REQUEST, "%s may have at most %lld %s", f->name,
                       (long long)f->max, unit);
    }
    return 0;
}

static int read_array(const struct field *f, bool valid, struct input *input, struct err *e)
{
    struct json_iter it = json_iter_array(input->text);
    bool texts = f->type == FIELD_TEXTS;

    for (struct slice item; valid && json_next_element(&it, &item); input->number++) {
        valid = json_type_of(item) == (texts ? JSON_STRING : JSON_OBJECT);
    }
    int r = require(valid, f, texts ? "an array of strings" : "an array of objects", e);
    return r != 0 ? r : check_size(f, input->number, "elements", e);
}

/* Checks input->text, which came from a JSON value of the given type. */
static int read_value(const struct field *f, enum json_type type, struct input *input,
                      struct err *e)
{
    bool quoted = type == JSON_STRING;
    bool quoted_in_body = quoted && input->given && f->in == IN_BODY;

    switch (f->type) {
    case FIELD_ID:
        return read_number(f, quoted, input, e);
    case FIELD_INT:
        return quoted_in_body ? require(false, f, "a number", e) : read_number(f, quoted, input, e);
    case FIELD_BOOL:
        input->number = slice_eq(input->text, SLICE("true"));
        return require(!quoted_in_body &&
                           (input->number != 0 || slice_eq(input->text, SLICE("false"))),
                       f, "true or false", e);
    case FIELD_TIME:
        return require(timefmt_valid_occurred_at(input->text), f, "like 2026-01-31T12:00:00Z", e);
    case FIELD_OBJECT:
        return require(type == JSON_OBJECT, f, "an object", e);
    case FIELD_TEXTS:
    case FIELD_OBJECTS:
        return read_array(f, type == JSON_ARRAY, input, e);
    case FIELD_NUMBER:
    case FIELD_INTS:
        ensure(false);
    case FIELD_TEXT:
        break;
    }
    if (!quoted) {
        return require(false, f, "a string", e);
    }
    return f->choices != NULL ? read_choice(f, input, e)
                              : check_size(f, (int64_t)input->text.len, "bytes", e);
}

int fields_refuse_name(const struct field *fields, enum field_place in, const char *noun,
                       struct slice name, struct err *e)
{
    char text[240];
    struct buf list = {.ptr = text, .cap = sizeof text, .limit = sizeof text};

    for (const struct field *f = fields; f != NULL && f->name != NULL; f++) {
        if (f->in == in) {
            buf_put_cstr(&list, list.len == 0 ? "; the valid ones are " : ", ");
            buf_put_cstr(&list, f->name);
        }
    }
    return err_set(e, ERR_INVALID_REQUEST, "unknown %s \"%.*s\"%.*s", noun,
                   name.len > 60 ? 60 : (int)name.len, name.ptr, (int)list.len, text);
}

static int read_member(struct call *call, enum field_place in, struct slice name,
                       struct slice value, struct err *e)
{
    static const char *const nouns[] = {"member", "query parameter", "path parameter"};
    const struct field *f = operation_input(call->op, 0);
    enum json_type type = json_type_of(value);
    size_t i = 0;

    while (f != NULL && !(f->in == in && json_string_is(name, slice_cstr(f->name)))) {
        f = operation_input(call->op, ++i);
    }
    if (f == NULL) {
        return fields_refuse_name(call->op->input, in, nouns[in], name, e);
    }
    struct input *input = &call->inputs[i];
    if (input->given) {
        return err_set(e, ERR_INVALID_REQUEST, "%s is given twice", f->name);
    }
    *input = (struct input){.given = true, .null = type == JSON_NULL, .text = value};
    if (type == JSON_STRING && call_unescape(call, value, &input->text, e) != 0) {
        return e->code;
    }
    int r = input->null && f->nullable ? 0 : read_value(f, type, input, e);
    if (r != 0 && in == IN_PATH) {
        r = err_set(e, ERR_NOT_FOUND, "there is no such %.*s", (int)strcspn(f->name, "_"), f->name);
    }
    return r;
}

static int read_object(struct call *call, enum field_place in, struct slice object, struct err *e)
{
    struct json_iter it = json_iter_object(object.len != 0 ? object : SLICE("{}"));
    int r = 0;

    for (struct slice name, value; r == 0 && json_next_member(&it, &name, &value);) {
        r = read_member(call, in, name, value, e);
    }
    if (it.bad) {
        return err_set(e, ERR_INVALID_REQUEST, "the %s must be a JSON object",
                       in == IN_BODY ? "body" : "parameters");
    }
    return r;
}

static int read_body(struct call *call, struct err *e)
{
    struct canon *canon = canon_new();
    struct canon_error flaw = {0};
    struct buf text = {0};
    int r = ERR_NO_MEMORY;

    if (canon != NULL) {
        r = canon_json(canon, call->request.body, &text, &flaw);
        canon_free(canon);
    }
    struct slice body = {r == 0 ? arena_copy(call->arena, buf_slice(&text)) : NULL, text.len};
    buf_free(&text);
    if (r != 0 && r != ERR_NO_MEMORY) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "the body is not acceptable JSON: %s at byte %llu%s%.80s", flaw.text,
                       (unsigned long long)flaw.offset, flaw.path[0] != '\0' ? ", in " : "",
                       flaw.path);
    }
    return body.ptr == NULL ? ERR_NO_MEMORY : read_object(call, IN_BODY, body, e);
}

static int read_verbatim_body(struct call *call, struct err *e)
{
    struct slice body;
    struct err flaw = {0};

    if (json_tolerant_check(call->request.body, &body, &flaw) != 0) {
        return err_set(e, ERR_INVALID_REQUEST, "the body is not acceptable JSON: %s", flaw.text);
    }
    return read_object(call, IN_BODY, body, e);
}

int call_read_inputs(struct call *call, struct err *e)
{
    int r = read_object(call, IN_PATH, call->request.path, e);

    r = r != 0 ? r : read_object(call, IN_QUERY, call->request.query, e);
    if (r == 0 && call->request.body.len != 0) {
        bool verbatim = (call->op->flags & OPERATION_VERBATIM_BODY) != 0;

        r = verbatim ? read_verbatim_body(call, e) : read_body(call, e);
    }
    for (size_t i = 0; r == 0 && operation_input(call->op, i) != NULL; i++) {
        const struct field *f = operation_input(call->op, i);
        struct input *input = &call->inputs[i];

        if (!input->given && f->fallback != NULL) {
            input->text = slice_cstr(f->fallback);
            r = read_value(f, JSON_STRING, input, e);
        } else if (!input->given && !f->optional) {
            r = err_set(e, ERR_INVALID_REQUEST, "%s is missing", f->name);
        }
    }
    return r;
}

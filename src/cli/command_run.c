/* Turns a parsed command into a request, and prints the response. The server validates all values
 * but numbers. */
#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/ensure.h"
#include "base/units.h"
#include "cli/command_form.h"
#include "net/key_file.h"
#include "net/net.h"
#include "os/file.h"
#include "os/text_file.h"
#include "json/tolerant.h"
#include "json/writer.h"

#define FILE_BYTES_MAX   (4u << 20)
#define LIST_COLUMNS_MAX 256

const char **command_value(struct command *c, const char *name)
{
    for (size_t i = 0;; i++) {
        ensure(command_input(c->op, i) != NULL);
        if (strcmp(command_input(c->op, i)->name, name) == 0) {
            return &c->values[i];
        }
    }
}

bool command_has(struct command *c, const char *name)
{
    return *command_value(c, name) != NULL;
}

void command_default(struct command *c, const char *name, const char *value)
{
    if (!command_has(c, name)) {
        *command_value(c, name) = value;
    }
}

bool command_has_members(const struct command *c)
{
    for (size_t i = 0; command_input(c->op, i) != NULL; i++) {
        if (c->values[i] != NULL && command_is_member(c->op, i)) {
            return true;
        }
    }
    return false;
}

const char *command_option_name(const struct field *f, char out[COMMAND_NAME_SIZE])
{
    (void)snprintf(out, COMMAND_NAME_SIZE, "%s%s", f->name, f->secret ? "-file" : "");
    for (char *at = strchr(out, '_'); at != NULL; at = strchr(at, '_')) {
        *at = '-';
    }
    return out;
}

const char *command_upper_name(const struct field *f, char out[COMMAND_NAME_SIZE])
{
    (void)snprintf(out, COMMAND_NAME_SIZE, "%s", f->column != NULL ? f->column : f->name);
    for (char *at = out; *at != '\0'; at++) {
        *at = (char)toupper(*at);
    }
    return out;
}

/* A name such as "[Beta] Signup" also starts with a bracket, so look at what follows it. */
static bool is_json_list(const char *value)
{
    value += strspn(value, " \t\r\n");
    if (*value++ != '[') {
        return false;
    }
    value += strspn(value, " \t\r\n");
    return *value == '"' || *value == ']';
}

/* Splits at commas only, because event and property names can contain spaces. */
static void put_list(struct buf *body, const char *name, const char *value)
{
    jw_array(body, name);
    while (*value != '\0') {
        size_t length = strcspn(value, ",");
        struct slice item = slice_trim(slice_of(value, length));

        if (item.len > 0) {
            jw_text(body, NULL, item);
        }
        value += length + (value[length] == ',');
    }
    jw_end_array(body);
}

/* The server has another working directory. */
static int put_absolute_path(struct buf *body, const char *name, const char *path, struct err *e)
{
    char absolute[OS_PATH_BYTES];
    int r = path_absolute(absolute, path, e);

    if (r == 0) {
        jw_cstr(body, name, absolute);
    }
    return r;
}

static bool read_number(const struct field *f, const char *value, uint64_t *number)
{
    uint64_t ms;

    if (!f->seconds) {
        return args_u64(value, number);
    }
    if (!units_parse_duration(slice_cstr(value), 1000, &ms) || ms % 1000 != 0) {
        return false;
    }
    *number = ms / 1000;
    return true;
}

static int put_member(struct buf *body, const struct field *f, const char *value, struct err *e)
{
    bool nested = f->type == FIELD_OBJECT || f->type == FIELD_OBJECTS;
    struct slice text = slice_cstr(value);
    struct buf file = {0};
    uint64_t number;
    int r = 0;

    if (f->secret || (nested && value[0] == '@')) {
        r = text_file_load(f->secret ? value : value + 1, FILE_BYTES_MAX, &file, e);
        text = file.len > 0 ? buf_slice(&file) : SLICE("");
        while (text.len > 0 && isspace((unsigned char)text.ptr[text.len - 1])) {
            text.len--;
        }
        text = f->secret ? key_file_value(text) : text;
    }
    if (f->nullable && value[0] == '\0') {
        jw_cstr(body, f->name, NULL);
    } else if (nested || f->type == FIELD_BOOL || (f->type == FIELD_TEXTS && is_json_list(value))) {
        struct err why;

        if (r == 0 && json_tolerant_check(text, &text, &why) != 0) {
            r = err_set(e, why.code, "invalid JSON: %s%s", why.text,
                        f->type == FIELD_OBJECT ? "; an object looks like {\"country\":\"DE\"}"
                                                : "");
        }
        jw_raw(body, f->name, text);
    } else if (f->size && units_parse_size(text, &number)) {
        jw_uint(body, f->name, number);
    } else if (f->size) {
        r = err_set(e, ERR_USAGE, "must be a size, such as 500MB or 1GiB");
    } else if (f->path && value[0] != '/') {
        r = put_absolute_path(body, f->name, value, e);
    } else if (f->type == FIELD_INT && read_number(f, value, &number)) {
        jw_uint(body, f->name, number);
    } else if (f->type == FIELD_TEXTS && f->words) {
        jw_words(body, f->name, value);
    } else if (f->type == FIELD_TEXTS) {
        put_list(body, f->name, value);
    } else {
        jw_text(body, f->name, text);
    }
    buf_free(&file);
    return r;
}

/* Writes the object whose members were given as options. */
static int put_member_options(const struct command *c, const struct field *object, struct buf *body)
{
    char name[COMMAND_NAME_SIZE];
    struct err e = {0};

    jw_object(body, object->name);
    for (size_t i = 0; command_input(c->op, i) != NULL; i++) {
        const struct field *f = command_input(c->op, i);

        if (c->values[i] != NULL && command_is_member(c->op, i) &&
            put_member(body, f, c->values[i], &e) != 0) {
            return command_fail(c, EXIT_USAGE, "--%s: %s", command_option_name(f, name), e.text);
        }
    }
    jw_end_object(body);
    return EXIT_DONE;
}

/* A bad number is a usage error, as it is in the commands that need no server. */
static bool is_bad_number(const struct field *f, const char *value)
{
    uint64_t number;

    if (f->type != FIELD_INT || f->in == IN_PATH || f->size || (f->nullable && value[0] == '\0')) {
        return false;
    }
    return !read_number(f, value, &number) || number < (uint64_t)f->min ||
           (f->max != 0 && number > (uint64_t)f->max);
}

/* Fills parts[IN_PATH], parts[IN_QUERY] and parts[IN_BODY]. */
static int build_request(const struct command *c, struct buf parts[3])
{
    const char *path = c->op->path;
    char name[COMMAND_NAME_SIZE];
    struct err e = {0};

    jw_object(&parts[IN_BODY], NULL);
    for (size_t i = 0; operation_input(c->op, i) != NULL; i++) {
        const struct field *f = operation_input(c->op, i);
        int r = 0;

        if (f->member_options && command_has_members(c)) {
            if (c->values[i] != NULL) {
                r = err_set(&e, ERR_USAGE, "cannot be combined with single settings");
            } else if (put_member_options(c, f, &parts[IN_BODY]) != EXIT_DONE) {
                return EXIT_USAGE;
            }
        } else if (c->values[i] == NULL) {
            r = field_is_required(f) ? err_set(&e, ERR_USAGE, "must be given") : 0;
        } else if (is_bad_number(f, c->values[i])) {
            r = err_set(&e, ERR_USAGE, "must be a number from %lld to %lld%s", (long long)f->min,
                        (long long)(f->max != 0 ? f->max : INT64_MAX),
                        f->seconds ? " seconds, or such a time with a unit, as in 30d" : "");
        } else if (f->in == IN_PATH) {
            buf_put(&parts[IN_PATH], path, strcspn(path, "{"));
            api_put_path(&parts[IN_PATH], "", slice_cstr(c->values[i]));
            path += strcspn(path, "}") + 1;
        } else if (f->in == IN_QUERY) {
            net_put_query(&parts[IN_QUERY], f->name, slice_cstr(c->values[i]));
        } else {
            r = put_member(&parts[IN_BODY], f, c->values[i], &e);
        }
        if (r != 0) {
            return command_fail(c, EXIT_USAGE, "--%s: %s", command_option_name(f, name), e.text);
        }
    }
    buf_put(&parts[IN_PATH], path, strlen(path) + 1);
    buf_put_char(&parts[IN_QUERY], '\0');
    jw_end_object(&parts[IN_BODY]);
    bool failed = parts[IN_PATH].failed || parts[IN_QUERY].failed || parts[IN_BODY].failed;
    return failed ? command_fail(c, EXIT_FAILED, "out of memory") : EXIT_DONE;
}

int command_send(struct command *c, struct client_answer *response)
{
    struct client_request req = c->request;
    struct buf parts[3] = {0};
    int code = build_request(c, parts);

    req.method = operation_method_name(c->op);
    req.path = parts[IN_PATH].ptr;
    req.query = parts[IN_QUERY].ptr;
    req.body = buf_slice(&parts[IN_BODY]);
    req.post = operation_has_body(c->op);
    req.repeatable = c->op->effect == EFFECT_READ || (c->op->flags & OPERATION_IDEMPOTENT) != 0;
    *response = (struct client_answer){0};
    if (code == EXIT_DONE) {
        struct buf operands = {0};

        command_put_operands(&operands, c);
        (void)api_call_about(&c->target, &req, buf_slice(&operands), c->tolerated_404, response,
                             &code);
        buf_free(&operands);
    }
    for (size_t i = 0; i < 3; i++) {
        buf_free(&parts[i]);
    }
    return code;
}

static bool print_table(const struct field *columns, struct slice rows, size_t *widths)
{
    struct json_iter it = json_iter_array(rows);
    char name[COMMAND_NAME_SIZE];
    struct table t;

    for (table_begin(&t, 0); columns[t.columns].name != NULL; t.columns++) {
        if (widths == NULL || widths[0] == 0) {
            table_cell(&t, slice_cstr(command_upper_name(&columns[t.columns], name)));
        }
    }
    t.widths = widths;
    for (struct slice row; json_next_element(&it, &row);) {
        for (size_t i = 0; i < t.columns; i++) {
            table_cell_member(&t, row, columns[i].name);
        }
    }
    return table_end(&t) && !it.bad;
}

bool command_print_table(const struct field *columns, struct slice rows)
{
    return print_table(columns, rows, NULL);
}

/* Prints a table for each list and a line for each other field. A page shows only its list. */
static bool print_fields(const struct command *c, struct slice body)
{
    const struct operation *op = c->op;
    bool ok = json_type_of(body) == JSON_OBJECT;

    for (const struct field *f = op->output; ok && f != NULL && f->name != NULL; f++) {
        struct slice value = api_text(body, f->name);

        if (f->type == FIELD_OBJECTS && f->members != NULL && value.len > 0) {
            ok = print_table(f->members, value, f == op->output ? c->widths : NULL);
        } else if (op->cursor == NULL && value.len > 0 && strcmp(f->name, "warning") != 0 &&
                   strcmp(f->name, "next_after") != 0 && strcmp(f->name, "display") != 0) {
            output_printf("%-20s ", f->name);
            api_print_member(body, f->name);
            output_put(SLICE("\n"));
        }
    }
    return ok;
}

int command_print(const struct command *c, struct slice body)
{
    struct slice next = api_text(body, "next_after");
    struct buf warning = {0};
    api_row_fn *print_row = c->json ? api_print_json : c->style->print_row;
    bool ok = true;

    if (c->op->cursor != NULL && print_row != NULL) {
        struct json_iter it = json_iter_array(api_text(body, c->op->output[0].name));

        for (struct slice row; json_next_element(&it, &row);) {
            print_row(c->row_ctx, row);
        }
        ok = !it.bad;
    } else if (c->json) {
        api_print_json(NULL, body);
    } else {
        ok = c->style->print != NULL ? c->style->print(body) : print_fields(c, body);
    }
    if (c->op->cursor == NULL && !c->json && next.len > 0) {
        output_error(c->target.verb, "there are more; continue with --after %.*s", (int)next.len,
                     next.ptr);
    }
    json_unescape(api_text(body, "warning"), &warning);
    if (warning.len > 0) {
        output_error(c->target.verb, "warning: %.*s", (int)warning.len, warning.ptr);
    }
    buf_free(&warning);
    return ok ? EXIT_DONE : command_fail(c, EXIT_FAILED, "the server's response is malformed");
}

int command_run(struct command *c)
{
    char next[COMMAND_NAME_SIZE];
    struct command page = *c;
    size_t widths[LIST_COLUMNS_MAX] = {0};
    char cursor[1024];
    int code = EXIT_DONE;

    if (c->op->cursor != NULL) {
        *command_value(&page, "limit") = "500";
        page.widths = widths;
        (void)snprintf(next, sizeof next, "next_%s", c->op->cursor);
    }
    for (bool more = true; more && output_flush();) {
        struct client_answer response;

        code = command_send(&page, &response);
        struct slice body = response.body.len > 0 ? buf_slice(&response.body) : SLICE("");
        code = code == EXIT_DONE && response.status != 204 ? command_print(&page, body) : code;
        more = code == EXIT_DONE && c->op->cursor != NULL &&
               json_member_text(body, slice_cstr(next), cursor, sizeof cursor) &&
               !slice_eq(api_text(body, "more"), SLICE("false"));
        if (more) {
            *command_value(&page, c->op->cursor) = cursor;
        }
        client_answer_free(&response);
    }
    return code;
}

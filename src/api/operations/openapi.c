/* Describes the operation table as an OpenAPI 3.1 document. openapi_routes.json adds the history
 * and the uploads, which are not in that table. */
#include <ctype.h>

#include "api/call.h"
#include "base/ensure.h"
#include "base/sql_file.h"
#include "json/read.h"

SQL_FILE(openapi_routes, "src/api/operations/openapi_routes.json");

static const struct field error_fields[] = {FIELD(TEXT, "error", "A stable error code"),
                                            FIELD(TEXT, "message", "The cause, for people"),
                                            {0}};

static void put_properties(struct buf *b, const struct field *fields, enum field_place in);

static void put_field_schema(struct buf *b, const char *name, const struct field *f)
{
    static const struct {
        const char *type, *keywords, *maximum;
    } types[] = {
        [FIELD_TEXT] = {"string", "", "maxLength"},
        [FIELD_ID] = {"string", ",\"pattern\":\"^[0-9]+$\"", NULL},
        [FIELD_INT] = {"integer", "", "maximum"},
        [FIELD_BOOL] = {"boolean", "", NULL},
        [FIELD_TIME] = {"string", ",\"format\":\"date-time\"", NULL},
        [FIELD_TEXTS] = {"array", ",\"items\":{\"type\":\"string\"}", "maxItems"},
        [FIELD_OBJECT] = {"object", "", NULL},
        [FIELD_OBJECTS] = {"array", "", "maxItems"},
        [FIELD_NUMBER] = {"number", "", NULL},
        [FIELD_INTS] = {"array", ",\"items\":{\"type\":\"integer\"}", NULL},
    };

    jw_object(b, name);
    buf_printf(b, f->nullable ? "\"type\":[\"%s\",\"null\"]%s" : "\"type\":\"%s\"%s",
               types[f->type].type, types[f->type].keywords);
    jw_cstr(b, "description", f->help);
    if (f->type == FIELD_INT) {
        jw_uint(b, "minimum", (uint64_t)f->min);
    } else if (f->type == FIELD_OBJECT) {
        put_properties(b, f->members, IN_BODY);
    } else if (f->type == FIELD_OBJECTS) {
        fields_put_schema(b, "items", f->members, IN_BODY);
    }
    if (f->max != 0 && types[f->type].maximum != NULL) {
        jw_uint(b, types[f->type].maximum, (uint64_t)f->max);
    }
    if (f->fallback != NULL) {
        bool bare = f->type == FIELD_INT || f->type == FIELD_BOOL;

        (bare ? jw_raw : jw_text)(b, "default", slice_cstr(f->fallback));
    }
    if (f->choices != NULL) {
        jw_array(b, "enum");
        for (size_t i = 0; f->choices[i] != NULL; i++) {
            jw_cstr(b, NULL, f->choices[i]);
        }
        buf_put_cstr(b, f->nullable ? ",null]" : "]");
    }
    buf_put_cstr(b, f->secret ? ",\"writeOnly\":true}" : "}");
}

static void put_properties(struct buf *b, const struct field *fields, enum field_place in)
{
    if (fields == NULL) {
        jw_bool(b, "additionalProperties", true); /* or generators declare an empty object */
        return;
    }
    jw_object(b, "properties");
    for (const struct field *f = fields; f->name != NULL; f++) {
        if (f->in == in) {
            put_field_schema(b, f->name, f);
        }
    }
    jw_end_object(b);
    jw_array(b, "required");
    for (const struct field *f = fields; f->name != NULL; f++) {
        if (f->in == in && field_is_required(f)) {
            jw_cstr(b, NULL, f->name);
        }
    }
    jw_end_array(b);
}

void fields_put_schema(struct buf *b, const char *name, const struct field *fields,
                       enum field_place in)
{
    jw_object(b, name);
    jw_cstr(b, "type", "object");
    put_properties(b, fields, in);
    jw_end_object(b);
}

static void put_content(struct buf *b, const struct field *fields, const char *const *other_types)
{
    jw_object(b, "content");
    jw_object(b, "application/json");
    fields_put_schema(b, "schema", fields, IN_BODY);
    jw_end_object(b);
    for (size_t i = 0; other_types != NULL && other_types[i] != NULL; i++) {
        jw_raw(b, other_types[i], SLICE("{\"schema\":{\"type\":\"string\"}}"));
    }
    jw_end_object(b);
}

static void put_inputs(struct buf *b, const struct operation *op)
{
    bool needs_body = false;

    jw_array(b, "parameters");
    for (size_t i = 0; operation_input(op, i) != NULL; i++) {
        const struct field *f = operation_input(op, i);

        if (f->in == IN_BODY) {
            needs_body = needs_body || field_is_required(f);
            continue;
        }
        jw_object(b, NULL);
        jw_cstr(b, "name", f->name);
        jw_cstr(b, "in", f->in == IN_PATH ? "path" : "query");
        jw_bool(b, "required", field_is_required(f));
        put_field_schema(b, "schema", f);
        jw_end_object(b);
    }
    jw_end_array(b);
    if (operation_takes(op, IN_BODY)) {
        jw_object(b, "requestBody");
        jw_bool(b, "required", needs_body);
        put_content(b, op->input, NULL);
        jw_end_object(b);
    }
}

static void put_operation(struct buf *b, const struct operation *op)
{
    static const char *const accesses[] = {"", "project", "instance", "filtered", "public"};
    static const char *const effects[] = {"", "read", "write", "destructive"};
    const unsigned statuses[] = {op->status, op->other_status, 0};
    char scopes[SCOPES_TEXT_SIZE];
    char method[8] = "";

    for (size_t i = 0; operation_method_name(op)[i] != '\0'; i++) {
        method[i] = (char)tolower(operation_method_name(op)[i]);
    }
    jw_object(b, method);
    jw_cstr(b, "operationId", op->id);
    jw_cstr(b, "summary", op->summary);
    jw_raw(b, "security", op->access == ACCESS_PUBLIC ? SLICE("[]") : SLICE("[{\"bearer\":[]}]"));
    jw_cstr(b, "x-access", accesses[op->access]);
    jw_words(b, "x-scopes", scopes_text(op->scopes, " ", scopes));
    jw_bool(b, "x-hidden", (op->flags & OPERATION_HIDDEN) != 0);
    jw_cstr(b, "x-effect", effects[op->effect]);
    jw_cstr(b, "x-command", op->command);
    put_inputs(b, op);
    jw_object(b, "responses");
    for (const unsigned *status = statuses; *status != 0; status++) {
        buf_printf(b, "\"%u\":{\"description\":\"%s\"", *status,
                   *status == 202 ? "Accepted" : "Done");
        if (*status != 204) {
            put_content(b, op->output, op->media_types);
        }
        buf_put_cstr(b, "},");
    }
    buf_put_cstr(b, "\"default\":{\"$ref\":\"#/components/responses/Error\"}}}");
}

/* Writes all operations of a path, when given the first of them. */
static void put_path(struct buf *b, size_t first)
{
    const char *path = operation_at(first)->path;

    for (size_t i = 0; i < first; i++) {
        if (strcmp(operation_at(i)->path, path) == 0) {
            return;
        }
    }
    jw_object(b, path);
    for (size_t i = first; operation_at(i) != NULL; i++) {
        if (strcmp(operation_at(i)->path, path) == 0) {
            put_operation(b, operation_at(i));
        }
    }
    jw_end_object(b);
}

/* Writes the contents of one of the file's objects. */
static void put_routes(struct buf *b, const char *name)
{
    struct slice object;
    bool found = json_member(slice_cstr(openapi_routes), slice_cstr(name), &object);

    ensure(found);
    buf_put(b, object.ptr + 1, object.len - 2);
}

static int describe(struct call *call, struct err *e)
{
    struct buf *b = call->out;

    (void)e;
    buf_put_cstr(b, "\"openapi\":\"3.1.0\",\"info\":{\"title\":\"Tallyman API\"");
    jw_cstr(b, "version", call->m->version);
    buf_put_cstr(b, "},\"paths\":{");
    put_routes(b, "paths");
    for (size_t i = 0; operation_at(i) != NULL; i++) {
        put_path(b, i);
    }
    buf_put_cstr(b, "},\"components\":{");
    put_routes(b, "components");
    buf_put_cstr(b, ",\"securitySchemes\":{\"bearer\":{\"type\":\"http\",\"scheme\":\"bearer\"}},"
                    "\"responses\":{");
    put_routes(b, "responses");
    buf_put_cstr(b, ",\"Error\":{\"description\":\"Failed\"");
    put_content(b, error_fields, NULL);
    buf_put_cstr(b, "}}}");
    return 0;
}

const struct operation openapi_operations[] = {
    // clang-format off
    {.id = "get-openapi", .summary = "Get the OpenAPI description of this server",
     .method = HTTP_GET, .path = "/api/v1/openapi.json", .status = 200,
     .access = ACCESS_PUBLIC, .effect = EFFECT_READ, .work = describe},
    // clang-format on
    {0}};

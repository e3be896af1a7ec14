/* The table of management operations. */
#include "api/operation.h"

/* operations/NAME.c defines NAME_operations, which ends with {0}. */
// clang-format off
#define RESOURCES(X) \
    X(projects) \
    X(limits) \
    X(event_retention) \
    X(keys) \
    X(grants) \
    X(query) \
    X(discovery) \
    X(arrivals) \
    X(traffic) \
    X(analyses_api) \
    X(saved_queries) \
    X(rejected) \
    X(quarantine) \
    X(events) \
    X(import_check) \
    X(imports) \
    X(erase_user) \
    X(missed_users) \
    X(mutations) \
    X(person_build) \
    X(person_refusals) \
    X(person_search) \
    X(person_sessions) \
    X(persons) \
    X(pipelines) \
    X(webhooks) \
    X(exports) \
    X(artifacts) \
    X(artifact_deletion) \
    X(deliveries) \
    X(parked) \
    X(releases) \
    X(seal) \
    X(erasures) \
    X(sinks) \
    X(wait) \
    X(readers) \
    X(query_table) \
    X(columns) \
    X(engine) \
    X(status) \
    X(project_status) \
    X(activity) \
    X(session) \
    X(openapi)
// clang-format on

#define DECLARE(name) extern const struct operation name##_operations[];
#define LIST(name)    name##_operations,
RESOURCES(DECLARE)
static const struct operation *const resources[] = {RESOURCES(LIST)};

const struct field project_field = PATH_FIELD(TEXT, "id", "The project's id");

const struct operation *operation_at(size_t index)
{
    for (size_t i = 0; i < sizeof resources / sizeof *resources; i++) {
        for (const struct operation *op = resources[i]; op->id != NULL; op++) {
            if (index-- == 0) {
                return op;
            }
        }
    }
    return NULL;
}

const struct operation *operation_find(const char *id)
{
    size_t i = 0;

    while (operation_at(i) != NULL && strcmp(operation_at(i)->id, id) != 0) {
        i++;
    }
    return operation_at(i);
}

const struct field *operation_input(const struct operation *op, size_t index)
{
    if (op->access == ACCESS_PROJECT && index-- == 0) {
        return &project_field;
    }
    return op->input != NULL && op->input[index].name != NULL ? &op->input[index] : NULL;
}

bool operation_takes(const struct operation *op, enum field_place in)
{
    for (size_t i = 0; operation_input(op, i) != NULL; i++) {
        if (operation_input(op, i)->in == in) {
            return true;
        }
    }
    return false;
}

bool operation_has_body(const struct operation *op)
{
    return (op->method & (HTTP_POST | HTTP_PUT | HTTP_PATCH)) != 0;
}

size_t operation_body_limit(const struct operation *op)
{
    return op->body_bytes_max != 0 ? op->body_bytes_max : 64u << 10;
}

const char *operation_method_name(const struct operation *op)
{
    static const char *const names[] = {[HTTP_GET] = "GET",
                                        [HTTP_POST] = "POST",
                                        [HTTP_PUT] = "PUT",
                                        [HTTP_PATCH] = "PATCH",
                                        [HTTP_DELETE] = "DELETE"};

    return names[op->method];
}

bool field_is_required(const struct field *f)
{
    return !f->optional && f->fallback == NULL;
}

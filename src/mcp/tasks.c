/* A task's arguments derive from its operation, so the two cannot drift apart. */
#include "mcp/tasks.h"

#define PROJECT_ARGUMENT "project"

static const struct task tasks[] = {
    {"tallyman_sql", "Query events with SQL",
     "Run one read-only ClickHouse statement. The views are events, person_events (events with "
     "person_id), persons, sessions and groups; DESCRIBE shows their columns. Read a property with "
     "JSONExtractString(properties, 'name'). Times are in UTC.",
     .operation = "query-events", "data"},
    {"tallyman_catalog", "List event names",
     "List a project's recent event names with their counts and properties. Use it to find the "
     "names for a query or an analysis.",
     .operation = "get-catalog"},
    {"tallyman_traffic", "Show a site's traffic",
     "Show visitors, views and sessions over time and for the period before, with the top pages, "
     "referrers, campaigns, countries, devices and events.",
     .operation = "get-traffic"},
    {"tallyman_trend", "Count events over time",
     "Count events and persons for each hour, day, week or month, optionally by a property. "
     "list_persons names them.",
     .operation = "get-trend", "points"},
    {"tallyman_funnel", "Measure a funnel",
     "Count the persons who send a series of events in order, optionally by a property. "
     "Whoever missed a step is open (can still convert), late, other (took the last step anyway or "
     "started again) or dropped. "
     "list_persons names them.",
     .operation = "get-funnel", "steps"},
    {"tallyman_retention", "Measure retention",
     "Group persons by when they first sent an event in the period, and count those who come back. "
     "list_persons names them.",
     .operation = "get-retention", "cohorts"},
    {"tallyman_person", "Find a person",
     "Find persons by id, email or name, with their profiles and ids. For a person's events, "
     "select from person_events by person_id with tallyman_sql. Leave out distinct IDs that begin "
     "with cookieless_, whose events may be someone else's.",
     .operation = "search-persons", "persons"},
    {"tallyman_problems", "List the server's problems",
     "List the conditions that need operator action, each with its cause and remedy.", "get-status",
     "problems", .only_rows = true}};

const struct task *task_at(size_t index)
{
    return index < sizeof tasks / sizeof *tasks ? &tasks[index] : NULL;
}

const struct task *task_find(const char *name)
{
    size_t i = 0;

    while (task_at(i) != NULL && strcmp(task_at(i)->name, name) != 0) {
        i++;
    }
    return task_at(i);
}

/* NULL for an input that is not offered. Results are always JSON. */
static const char *argument_name(const struct field *f)
{
    return f == &project_field ? PROJECT_ARGUMENT : strcmp(f->name, "format") != 0 ? f->name : NULL;
}

void task_arguments(const struct task *t, struct field out[INPUT_FIELDS_MAX + 1])
{
    const struct operation *op = operation_find(t->operation);

    for (size_t i = 0; operation_input(op, i) != NULL; i++) {
        *out = *operation_input(op, i);
        out->name = argument_name(operation_input(op, i));
        out->in = IN_BODY;
        out += out->name != NULL;
    }
    *out = (struct field){0};
}

static const struct field *find_input(const struct operation *op, struct slice argument)
{
    for (size_t i = 0; operation_input(op, i) != NULL; i++) {
        const char *name = argument_name(operation_input(op, i));

        if (name != NULL && json_string_is(argument, slice_cstr(name))) {
            return operation_input(op, i);
        }
    }
    return NULL;
}

/* Models often send null for an argument that they do not need. */
static int sort_arguments(const struct task *t, struct slice arguments, struct buf *parts,
                          struct err *e)
{
    const struct operation *op = operation_find(t->operation);
    struct json_iter it = json_iter_object(arguments);
    struct field offered[INPUT_FIELDS_MAX + 1];
    char project[PROJECT_NAME_MAX + 1];

    for (struct slice name, value; json_next_member(&it, &name, &value);) {
        const struct field *f = find_input(op, name);

        if (json_type_of(value) == JSON_NULL) {
            continue;
        }
        if (f == NULL) {
            task_arguments(t, offered);
            return fields_refuse_name(offered, IN_BODY, "argument", name, e);
        }
        jw_raw(&parts[f->in], f->name, value);
    }
    if (it.bad) {
        return err_set(e, ERR_INVALID_REQUEST, "arguments must be an object");
    }
    if (op->access == ACCESS_PROJECT &&
        !json_member_text(arguments, SLICE(PROJECT_ARGUMENT), project, sizeof project)) {
        return err_set(e, ERR_INVALID_REQUEST,
                       PROJECT_ARGUMENT " must be a project's id; tallyman_operations lists them");
    }
    return 0;
}

int task_read_arguments(const struct task *t, struct slice arguments, struct arena *arena,
                        struct call_request *request, struct err *e)
{
    struct slice *targets[] = {
        [IN_BODY] = &request->body, [IN_QUERY] = &request->query, [IN_PATH] = &request->path};
    enum { PARTS = sizeof targets / sizeof *targets };
    struct buf parts[PARTS] = {{0}};

    for (size_t i = 0; i < PARTS; i++) {
        jw_object(&parts[i], NULL);
    }
    int r = sort_arguments(t, arguments, parts, e);
    for (size_t i = 0; i < PARTS; i++) {
        jw_end_object(&parts[i]);
        targets[i]->ptr = parts[i].failed ? NULL : arena_copy(arena, buf_slice(&parts[i]));
        targets[i]->len = parts[i].len;
        if (r == 0 && targets[i]->ptr == NULL) {
            r = err_set(e, ERR_NO_MEMORY, "out of memory for the request");
        }
        buf_free(&parts[i]);
    }
    return r;
}

void task_shape_result(const struct task *t, struct buf *body)
{
    struct slice whole = buf_slice(body), rows;
    struct buf result = {0};
    uint64_t omitted = 0;

    if (t->rows == NULL || body->failed || (!t->only_rows && whole.len <= TASK_RESULT_BYTES)) {
        return;
    }
    /* With list_persons, a report's own rows are empty. */
    bool lists_persons = json_member(whole, SLICE("persons_total"), &rows);
    if (!json_member(whole, slice_cstr(lists_persons ? "persons" : t->rows), &rows)) {
        return;
    }
    struct slice rest = slice_from(whole, (size_t)(rows.ptr - whole.ptr) + rows.len);
    if (t->only_rows) {
        jw_object(&result, NULL);
        json_put_name(&result, t->rows);
        rest = SLICE("}");
    } else {
        buf_put(&result, whole.ptr, (size_t)(rows.ptr - whole.ptr));
    }
    buf_put_char(&result, '[');
    struct json_iter it = json_iter_array(rows);
    for (struct slice row; json_next_element(&it, &row);) {
        if (omitted != 0 || result.len + row.len + rest.len > TASK_RESULT_BYTES) {
            omitted++;
        } else {
            jw_raw(&result, NULL, row);
        }
    }
    jw_end_array(&result);
    if (omitted != 0) {
        jw_uint(&result, "omitted_rows", omitted);
        jw_cstr(&result, "warning", "the result is incomplete; ask for fewer rows or columns");
    }
    buf_put_slice(&result, rest);
    buf_free(body);
    *body = result;
}

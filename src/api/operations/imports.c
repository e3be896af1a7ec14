/* Lists, finishes and undoes a project's imports. Responses carry no event content. */
#include "store/queue/imports.h"

#include "api/api.h"
#include "base/log.h"
#include "os/os.h"
#include "store/reader.h"
#include "worker/job.h"

#define IMPORTS_PATH PROJECT_PATH "/imports"

static const char *const states[] = {"unfinished", "complete", "undoing", "undone", nullptr};

static const char *state_of(const struct imports_row *row)
{
    if (row->step == IMPORTS_KEPT) {
        return row->finished ? "complete" : "unfinished";
    }
    return row->step == IMPORTS_UNDONE ? "undone" : "undoing";
}

static void put_fields(struct buf *out, const struct imports_row *row)
{
    jw_id(out, "import_id", row->id);
    jw_time(out, "started_at", row->started_ms);
    jw_cstr(out, "state", state_of(row));
    jw_uint(out, "events", (uint64_t)row->events);
    jw_bool(out, "changed_persons", row->changed_persons);
    jw_text(out, "source", row->source);
    jw_text(out, "actor", row->actor);
    jw_text(out, "name", row->name);
}

static bool add_row(void *ctx, const struct imports_row *row)
{
    struct call *call = ctx;

    if (!call_page_add(call, row->id)) {
        return false;
    }
    jw_object(call->out, nullptr);
    put_fields(call->out, row);
    jw_end_object(call->out);
    return true;
}

static int list(struct call *call, struct err *e)
{
    const struct input *before = call_input(call, "before");
    struct store_reader *reader;
    int r = call_reader(call, &reader, e);

    if (r != 0) {
        return r;
    }
    jw_array(call->out, "imports");
    r = imports_list(store_reader_db(reader), call->project,
                     before->given ? before->number - 1 : INT64_MAX, add_row, call, e);
    call_page_end(call);
    return r;
}

static bool put_details(void *ctx, const struct imports_row *row)
{
    struct call *call = ctx;
    enum imports_step *step = call->state;

    if (row->id == call_input(call, "import_id")->number) {
        *step = row->step;
        put_fields(call->out, row);
        if (row->step != IMPORTS_KEPT) {
            jw_time(call->out, "undone_at", row->undone_ms);
            jw_text(call->out, "undone_by", row->undone_by);
        }
        if (row->error.len > 0) {
            jw_text(call->out, "error", row->error);
        }
    }
    return false;
}

static int show(struct call *call, struct err *e)
{
    const enum imports_step *step = call->state;
    int64_t id = call_input(call, "import_id")->number, deleted = 0;
    size_t empty = call->out->len;
    struct store_reader *reader;
    int r = call_reader(call, &reader, e);

    r = r != 0 ? r : imports_list(store_reader_db(reader), call->project, id, put_details, call, e);
    if (r == 0 && call->out->len == empty) {
        return err_set(e, ERR_NOT_FOUND, "the project has no such import");
    }
    if (r == 0 && *step == IMPORTS_KEPT) {
        r = imports_count_deleted(store_reader_db(reader), id, &deleted, e);
        jw_uint(call->out, "deleted_events", (uint64_t)deleted);
    }
    return r;
}

static int finish(struct call *call, struct err *e)
{
    int64_t id = 0;
    int r = imports_finish(call->m->store, call->project, call_input(call, "import")->text, &id, e);

    if (id != 0) {
        jw_id(call->out, "import_id", id);
    }
    return r;
}

static int undo(struct call *call, struct err *e)
{
    return imports_undo(call->m->store, call->project, call_input(call, "import_id")->number,
                        slice_cstr(call->caller->name), (int64_t)os_clock_real_ms(), e);
}

static int report_undo(struct call *call, struct err *)
{
    int64_t id = call_input(call, "import_id")->number;

    log_line(LOG_INFO, "imports", "%s asked to undo import %lld of project %s", call->caller->name,
             (long long)id, call_input(call, "id")->text.ptr);
    job_wake(JOB_DELETIONS);
    jw_id(call->out, "import_id", id);
    return 0;
}

#define IMPORT_FIELDS                                                                \
    FIELD(ID, "import_id", "The import's number", .column = "import"),               \
        FIELD(TIME, "started_at", "When it first stored something"),                 \
        FIELD(TEXT, "state", "An unfinished import is running, or was interrupted",  \
              .choices = states),                                                    \
        FIELD(INT, "events", "The events that it newly accepted"),                   \
        FIELD(BOOL, "changed_persons", "Whether it joined IDs or changed profiles"), \
        FIELD(TEXT, "source", "Its source"), FIELD(TEXT, "actor", "Who began it"),   \
        FIELD(TEXT, "name", "The names of its files")
#define IMPORT_ID_FIELD PATH_FIELD(ID, "import_id", "The import's number, as listed")

static const struct field listed[] = {IMPORT_FIELDS, {}};

const struct operation imports_operations[] = {
    // clang-format off
    {.id = "list-imports", .summary = "List a project's imports",
     .method = HTTP_GET, .path = IMPORTS_PATH, .status = 200, .command = "import list",
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_READ | SCOPE_EVENTS_EDIT,
     .effect = EFFECT_READ,
     .input = FIELDS(LIMIT_FIELD,
                     QUERY_FIELD(ID, "before", "Start before this import", .optional = true)),
     .output = FIELDS(FIELD(OBJECTS, "imports", "Newest first", .members = listed),
                      FIELD(ID, "next_before", "Null on the last page", .nullable = true)),
     .cursor = "before", .work = list},
    {.id = "get-import", .summary = "Show an import, and the progress of its undo",
     .method = HTTP_GET, .path = IMPORTS_PATH "/{import_id}", .status = 200,
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_READ | SCOPE_EVENTS_EDIT,
     .effect = EFFECT_READ, .input = FIELDS(IMPORT_ID_FIELD),
     .output = FIELDS(IMPORT_FIELDS,
         FIELD(INT, "deleted_events", "Until an undo: those of its events that were deleted singly "
               "or erased", .optional = true),
         FIELD(TIME, "undone_at", "When the undo was requested", .optional = true),
         FIELD(TEXT, "undone_by", "Who requested it", .optional = true),
         FIELD(TEXT, "error", "Why the undo waits; the server retries", .optional = true)),
     .state_size = sizeof(enum imports_step), .work = show},
    {.id = "finish-import", .summary = "Mark an import as complete",
     .method = HTTP_POST, .path = PROJECT_PATH "/import/finish", .status = 200,
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_WRITE, .effect = EFFECT_WRITE,
     .flags = OPERATION_IDEMPOTENT | OPERATION_NO_MCP,
     .input = FIELDS(FIELD(TEXT, "import", "The parameter `import` of its requests",
                           .max = IMPORT_TOKEN_BYTES_MAX)),
     .output = FIELDS(FIELD(ID, "import_id", "Absent if nothing new was stored", .optional = true)),
     .write = finish},
    {.id = "undo-import", .summary = "Delete the events that an import added",
     .method = HTTP_POST, .path = IMPORTS_PATH "/{import_id}/undo", .status = 202,
     .command = "import undo",
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_EDIT, .effect = EFFECT_DESTRUCTIVE,
     .flags = OPERATION_IDEMPOTENT, .input = FIELDS(IMPORT_ID_FIELD),
     .output = FIELDS(FIELD(ID, "import_id", "The import's number")),
     .write = undo, .reply = report_undo},
    // clang-format on
    {}};

/* The operations that all kinds of pipeline have. */
#include "api/operations/pipelines.h"

#include "api/operations/sources_input.h"
#include "base/hash.h"
#include "os/os.h"
#include "pipeline/lag.h"
#include "pipeline/source.h"
#include "store/paused.h"

static const char *const kinds[] = {"webhook", "s3", NULL};
static const struct pipeline_handlers *const handlers[] = {&webhook_handlers, &export_handlers};

static const struct pipeline_handlers *handlers_of(const char *kind)
{
    for (size_t i = 0; kinds[i] != NULL; i++) {
        if (strcmp(kinds[i], kind) == 0) {
            return handlers[i];
        }
    }
    return NULL;
}

/* ---- shared phases ---- */

static int check_known(const struct pipeline *p, struct err *e)
{
    if (handlers_of(p->kind) == NULL || source_find(p->source) == NULL) {
        return err_set(e, ERR_CONFLICT, "%s has an unknown kind or source", p->name);
    }
    return 0;
}

static int find(struct call *call, struct err *e)
{
    struct pipeline_call *c = call->state;
    int r = pipeline_find(c->db, call->project, call_input(call, "pipeline_id")->text, call->arena,
                          &c->row, e);

    return r != 0 ? r : check_known(&c->row, e);
}

static int open_reader(struct call *call, struct err *e)
{
    struct store_reader *reader;
    int r = call_reader(call, &reader, e);

    ((struct pipeline_call *)call->state)->db = r == 0 ? store_reader_db(reader) : NULL;
    return r;
}

int pipeline_call_read(struct call *call, struct err *e)
{
    int r = open_reader(call, e);

    return r != 0 ? r : find(call, e);
}

int pipeline_call_edit(struct call *call, struct err *e)
{
    ((struct pipeline_call *)call->state)->db = store_db(call->m->store);
    int r = find(call, e);

    return r != 0 ? r : webhook_check_sources(call, e);
}

int pipeline_call_load_key(struct call *call, struct err *e)
{
    return pipeline_key_load(call->m->pipelines->key_file,
                             &((struct pipeline_call *)call->state)->key, e);
}

int pipeline_call_wake(struct call *call, struct err *e)
{
    (void)e;
    pipelines_changed(call->m->pipelines, ((struct pipeline_call *)call->state)->row.id);
    return 0;
}

int pipeline_call_take_over(struct call *call, struct err *e)
{
    struct pipeline_call *c = call->state;
    unsigned scope = source_find(c->row.source)->scope;
    struct caller reader = *call->caller;

    /* The history belongs to no project, so any grant of an OAuth subject can provide it. */
    if (scope == SCOPE_HISTORY_READ && !caller_has(&reader, scope)) {
        auth_select_grant(call->m->store, &reader, NULL, scope);
    }
    int r = auth_check_scopes(&reader, scope, e);
    c->row.source_key = reader.id != call->caller->id ? reader.id : 0;
    c->row.creator = call->caller->name;
    c->row.grant_key = call->caller->kind == CALLER_SOCKET ? 0 : call->caller->id;
    return r != 0 ? r : pipeline_save(c->db, &c->row, e);
}

int pipeline_call_keep_settings(struct call *call, struct err *e)
{
    struct pipeline *p = &((struct pipeline_call *)call->state)->row;

    p->settings = call->scratch.failed ? NULL : arena_copy(call->arena, buf_slice(&call->scratch));
    return p->settings != NULL ? 0 : err_set(e, ERR_NO_MEMORY, "out of memory for the settings");
}

/* ---- reading ---- */

static const char *unless_empty(const char *text)
{
    return text[0] != '\0' ? text : NULL;
}

static void put_state(struct call *call, const struct pipeline *p,
                      const struct pipeline_progress *progress)
{
    int64_t lag_ms =
        progress->oldest_ms > 0 ? (int64_t)os_clock_real_ms() - progress->oldest_ms : 0;
    struct buf *b = call->out;
    struct paused sinks;

    paused_read(call->m->data, &sinks);
    const char *reason = p->paused[0] != '\0' ? p->paused : sinks.on ? "sinks_paused" : NULL;
    jw_cstr(b, "state",
            reason != NULL          ? "paused"
            : progress->catching_up ? "catching_up"
                                    : "active");
    jw_cstr(b, "reason", reason);
    bool was_paused = strcmp(p->paused, PAUSED_RESTORED) == 0 &&
                      slice_starts(slice_cstr(p->error), SLICE(PAUSED_EARLIER));
    jw_cstr(b, "earlier_reason", was_paused ? p->error + strlen(PAUSED_EARLIER) : NULL);
    /* An earlier release may have stored the advice to resume. */
    bool revoked = strcmp(p->paused, PAUSED_GRANT_REVOKED) == 0;
    jw_cstr(b, "error", revoked ? GRANT_REVOKED_ADVICE : unless_empty(p->error));
    jw_cstr(b, "cursor", unless_empty(p->cursor));
    if (progress->oldest_ms < 0) {
        jw_cstr(b, "lag_seconds", NULL);
    } else {
        jw_uint(b, "lag_seconds", lag_ms > 0 ? (uint64_t)(lag_ms + 999) / 1000 : 0);
    }
    jw_uint(b, "attempts", (uint64_t)p->attempts);
    jw_time(b, "next_attempt_at", reason == NULL ? p->next_attempt_ms : 0);
    jw_time(b, "last_success_at", p->last_success_ms);
}

/* Appends the members of the stored pipeline. */
static int describe(struct call *call, int64_t id, bool thorough, struct err *e)
{
    struct pipeline_call *c = call->state;
    struct pipeline *p = &c->row;
    struct pipeline_progress progress = {.oldest_ms = -1};
    int r = pipeline_load(c->db, id, call->arena, p, e);

    r = r != 0 ? r : check_known(p, e);
    if (r != 0) {
        return r;
    }
    jw_cstr(call->out, "id", p->name);
    jw_cstr(call->out, "name", unless_empty(p->label));
    jw_cstr(call->out, "kind", p->kind);
    jw_cstr(call->out, "source", p->source);
    struct json_iter it = json_iter_object(slice_cstr(p->settings));
    for (struct slice name, value; json_next_member(&it, &name, &value);) {
        buf_printf(call->out, ",\"%.*s\":%.*s", (int)name.len, name.ptr, (int)value.len, value.ptr);
    }
    jw_cstr(call->out, "creator", p->creator);
    if (p->grant_key > 0) {
        jw_id(call->out, "creator_key_id", p->grant_key);
    }
    jw_time(call->out, "created_at", p->created_ms);
    r = handlers_of(p->kind)->describe(call, thorough, e);
    if (thorough) {
        progress = lag_of(call->m->pipelines, c->db, p);
    }
    put_state(call, p, &progress);
    return r;
}

static int get_pipeline(struct call *call, struct err *e)
{
    int r = pipeline_call_read(call, e);

    return r != 0 ? r : describe(call, ((struct pipeline_call *)call->state)->row.id, true, e);
}

static int list_row(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct call *call = ctx;
    int64_t id = sqlite3_column_int64(row, 0);

    if (!call_page_add(call, id)) {
        return 1;
    }
    jw_object(call->out, NULL);
    int r = describe(call, id, true, e);
    jw_end_object(call->out);
    return r;
}

static int list_pipelines(struct call *call, struct err *e)
{
    struct pipeline_call *c = call->state;
    int r = open_reader(call, e);

    jw_array(call->out, "pipelines");
    if (r == 0) {
        r = sql_each(c->db, "SELECT id FROM pipelines WHERE project = ?1 AND id > ?2 ORDER BY id",
                     SQL_ARGS(SQL_INT(call->project), SQL_INT(call_input(call, "after")->number)),
                     list_row, call, e);
    }
    call_page_end(call);
    return r;
}

/* ---- changes ---- */

static int check_inputs(struct call *call, const char *kind, struct err *e)
{
    for (const struct field *f = call->op->input; f->name != NULL; f++) {
        bool fits = f->in != IN_BODY || !call_input(call, f->name)->given ||
                    strcmp(f->name, "kind") == 0 || strcmp(f->name, "name") == 0;

        for (const char *const *name = handlers_of(kind)->inputs; *name != NULL; name++) {
            fits = fits || strcmp(*name, f->name) == 0;
        }
        if (!fits) {
            return err_set(e, ERR_INVALID_REQUEST, "%s does not apply to the kind %s", f->name,
                           kind);
        }
    }
    return 0;
}

static int take_name(struct call *call, struct err *e)
{
    const struct input *name = call_input(call, "name");

    for (size_t i = 0; i < name->text.len; i++) {
        if ((unsigned char)name->text.ptr[i] < ' ' || name->text.ptr[i] == 0x7f) {
            return err_set(e, ERR_INVALID_REQUEST, "name must not contain control characters");
        }
    }
    if (name->given) {
        ((struct pipeline_call *)call->state)->row.label =
            name->null || name->text.len == 0 ? "" : name->text.ptr;
    }
    return 0;
}

/* Runs a kind's handler, saves the row, and responds with it. */
static int apply(struct call *call, operation_fn *handler, struct err *e)
{
    int r = handler(call, e);

    r = r != 0 ? r : pipeline_call_take_over(call, e);
    return r != 0 ? r : describe(call, ((struct pipeline_call *)call->state)->row.id, false, e);
}

static int before_create(struct call *call, struct err *e)
{
    const char *kind = call_input(call, "kind")->text.ptr;
    operation_fn *handler = handlers_of(kind)->before_create;
    int r = check_inputs(call, kind, e);

    r = r != 0 ? r : pipeline_call_load_key(call, e);
    r = r != 0 ? r : open_reader(call, e);
    return r != 0 || handler == NULL ? r : handler(call, e);
}

static int create_pipeline(struct call *call, struct err *e)
{
    struct pipeline_call *c = call->state;
    uint8_t random[10];
    char name[sizeof "pl_" + 2 * sizeof random] = "pl_";
    struct pipeline p = {
        .project = call->project, .name = name, .kind = call_input(call, "kind")->text.ptr};

    if (os_random(random, sizeof random) < 0) {
        return err_set(e, ERR_INTERNAL_ERROR, "no random bytes for an id");
    }
    hex_encode(name + strlen(name), random, sizeof random);
    c->db = store_db(call->m->store);
    int r = pipeline_insert(c->db, &p, e);
    r = r != 0 ? r : pipeline_load(c->db, p.id, call->arena, &c->row, e);
    r = r != 0 ? r : take_name(call, e);
    return r != 0 ? r : apply(call, handlers_of(p.kind)->create, e);
}

static int update_pipeline(struct call *call, struct err *e)
{
    struct pipeline_call *c = call->state;
    int r = pipeline_call_edit(call, e);

    r = r != 0 ? r : check_inputs(call, c->row.kind, e);
    r = r != 0 ? r : take_name(call, e);
    return r != 0 ? r : apply(call, handlers_of(c->row.kind)->update, e);
}

static int pause_pipeline(struct call *call, struct err *e)
{
    struct pipeline_call *c = call->state;
    int r = pipeline_call_edit(call, e);

    if (r == 0 && strcmp(c->row.paused, PAUSED_RESTORED) != 0) {
        c->row.paused = PAUSED_BY_REQUEST;
        r = pipeline_save(c->db, &c->row, e);
    }
    return r != 0 ? r : describe(call, c->row.id, false, e);
}

static int resume_pipeline(struct call *call, struct err *e)
{
    struct pipeline_call *c = call->state;
    int r = pipeline_call_edit(call, e);

    if (r != 0) {
        return r;
    }
    if (strcmp(c->row.paused, PAUSED_RESTORED) == 0 && call_input(call, "reviewed")->number == 0) {
        if (strcmp(c->row.error, PAUSED_EARLIER PAUSED_GRANT_REVOKED) == 0) {
            return err_set(e, ERR_CONFLICT,
                           "this pipeline was restored from a backup, and " GRANT_REVOKED_ADVICE
                           ". If you do, stop the original server, and resume with "
                           "\"reviewed\":true (--reviewed)");
        }
        return err_set(e, ERR_CONFLICT,
                       "this pipeline was restored from a backup; stop the original server, check "
                       "the destination, and resume with \"reviewed\":true (--reviewed)");
    }
    c->row.paused = "";
    return apply(call, handlers_of(c->row.kind)->resume, e);
}

static int delete_pipeline(struct call *call, struct err *e)
{
    struct pipeline_call *c = call->state;
    int r = pipeline_call_edit(call, e);

    return r != 0 ? r : pipeline_delete(c->db, c->row.id, e);
}

static const char *const formats[] = {"parquet", "jsonl", NULL};
static const char *const manifest_names[] = {"manifest.json", "_manifest.json", NULL};
#define EXPORT_FIELD(type, name, ...) FIELD(type, name, "Export: " __VA_ARGS__, .optional = true)
#define EXPORT_FIELDS                                                                              \
    EXPORT_FIELD(TEXT, "endpoint", "the S3 server, as https://HOST[:PORT][/PATH]"),                \
        EXPORT_FIELD(TEXT, "region", "the bucket's region"),                                       \
        EXPORT_FIELD(TEXT, "bucket", "an existing bucket"),                                        \
        EXPORT_FIELD(BOOL, "path_style", "put the bucket in the URL path, not the host name"),     \
        EXPORT_FIELD(TEXT, "prefix", "the folder in the bucket"),                                  \
        EXPORT_FIELD(TEXT, "format", "the files' format, parquet by default", .choices = formats), \
        EXPORT_FIELD(TEXT, "manifest_name", "the manifest's name, manifest.json by default",       \
                     .choices = manifest_names),                                                   \
        EXPORT_FIELD(BOOL, "allow_unconditional_writes", "accept a store without If-None-Match"),  \
        EXPORT_FIELD(TEXT, "every", "the length of a window, 1m to 1d; 1h by default"),            \
        EXPORT_FIELD(TEXT, "start", "a date or UTC time in the first window; now by default")

static const struct field blocked[] = {
    FIELD(TEXT, "lane", "live for new items, replay, or retry for dead letters"),
    FIELD(TEXT, "position", "The item's position; null while a whole batch fails",
          .nullable = true),
    FIELD(TEXT, "item_id", "The id that the receiver saw", .nullable = true),
    FIELD(TEXT, "uuid", "The UUID, if the item is an event", .nullable = true),
    FIELD(TEXT, "error", "The latest failure"),
    FIELD(INT, "attempts", "Failed attempts at this position"),
    FIELD(TIME, "next_attempt_at", "When the lane's backoff ends", .nullable = true),
    {0}};

static const struct field pipeline[] = {
    FIELD(TEXT, "id", "The pipeline's id"),
    FIELD(TEXT, "name", "Its name in lists", .nullable = true),
    FIELD(TEXT, "kind", "The kind of destination"),
    FIELD(TEXT, "source", "events, history or artifacts"),
    FIELD(TEXT, "state", "active, catching_up or paused"),
    FIELD(TEXT, "reason", "Why it is paused", .nullable = true),
    FIELD(TEXT, "earlier_reason", "If restored: why it was paused before that", .nullable = true),
    FIELD(TEXT, "error", "The latest failure, while it holds up delivery", .nullable = true),
    FIELD(TEXT, "cursor", "The position it has reached in its source", .nullable = true),
    FIELD(INT, "lag_seconds", "Age of the oldest unsent data; null in responses to changes",
          .nullable = true),
    FIELD(INT, "attempts", "Consecutive failed attempts"),
    FIELD(TIME, "next_attempt_at", "When the backoff ends", .nullable = true),
    FIELD(TIME, "last_success_at", "When a request last succeeded", .nullable = true),
    FIELD(TEXT, "creator", "The name of the key whose rights it uses"),
    FIELD(ID, "creator_key_id", "That key's id; absent for the Unix socket", .optional = true),
    FIELD(TIME, "created_at", "When it was created"),
    EXPORT_FIELDS,
    EXPORT_FIELD(TEXT, "waiting_for", "what must reach ClickHouse first", .nullable = true),
    FIELD(TEXT, "origin", "Webhook: the URL's scheme, host and port", .optional = true),
    FIELD(TEXTS, "names", "Webhook: the filter; empty for none", .optional = true),
    FIELD(INT, "batch_max", "Webhook: maximum items per request", .optional = true),
    FIELD(TEXTS, "header_names", "Webhook: the names of its own headers", .optional = true),
    FIELD(OBJECTS, "blocked", "Webhook: the requests that are failing", .optional = true,
          .members = blocked),
    FIELD(INT, "delivered", "Webhook: items delivered, including replays", .optional = true),
    FIELD(INT, "dead_letters", "Webhook: items that the receiver refused", .optional = true),
    FIELD(OBJECT, "replay", "Webhook: after and through of a running replay", .optional = true),
    FIELD(TEXT, "secret", "Webhook: the signing secret, shown only at creation", .optional = true),
    FIELD(TEXTS, "sources", "Webhook: the history sources that it is limited to", .optional = true),
    {0}};

#define CHANGEABLE_FIELDS                                                                   \
    FIELD(TEXT, "name", "A name to show in lists", .optional = true, .nullable = true,      \
          .max = 100),                                                                      \
        FIELD(TEXTS, "names",                                                               \
              "Webhook: only these event names, streams or SOURCE/STREAM; [] for all",      \
              .optional = true, .max = 100),                                                \
        FIELD(OBJECT, "headers", "Webhook: request headers, as a JSON object; {} for none", \
              .optional = true, .secret = true),                                            \
        EXPORT_FIELD(TEXT, "access_key_id", "the access key"),                              \
        EXPORT_FIELD(TEXT, "secret_access_key", "its secret", .secret = true),              \
        EXPORT_FIELD(TEXT, "session_token", "the token of temporary keys", .secret = true), \
        FIELD(TEXT, "url", "Webhook: the receiver's URL", .optional = true, .secret = true, \
              .max = 2048),                                                                 \
        FIELD(INT, "batch_max",                                                             \
              "Webhook: maximum items per request; initially 1, without batches",           \
              .optional = true, .min = 1, .max = 1000)

static const char *const sources[] = {"events", "history", "artifacts", NULL};
static const struct field create_input[] = {
    FIELD(TEXT, "kind", "The kind of destination; s3 is a scheduled export", .choices = kinds,
          .fallback = "webhook"),
    FIELD(TEXT, "source", "Webhook: what to send", .choices = sources, .fallback = "events"),
    EXPORT_FIELDS,
    CHANGEABLE_FIELDS,
    SOURCES_INPUT("Webhook: only these history sources; all of the caller's by default"),
    {0}};

const struct operation pipelines_operations[] = {
    // clang-format off
    {.id = "create-pipeline", .summary = "Create a pipeline that sends data to a destination",
     .method = HTTP_POST, .path = PROJECT_PATH "/pipelines", .status = 201,
     .command = "pipeline create", PIPELINE_OPERATION, .effect = EFFECT_WRITE,
     .flags = OPERATION_NO_MCP, .input = create_input, .output = pipeline,
     .work = before_create, .write = create_pipeline},
    {.id = "list-pipelines", .summary = "List a project's pipelines with their state and lag",
     .method = HTTP_GET, .path = PROJECT_PATH "/pipelines", .status = 200,
     .command = "pipeline list", PIPELINE_OPERATION, .effect = EFFECT_READ,
     .input = FIELDS(LIMIT_FIELD,
                     QUERY_FIELD(ID, "after", "next_after of the previous page", .fallback = "0")),
     .output = FIELDS(FIELD(OBJECTS, "pipelines", "Oldest first", .members = pipeline),
                      FIELD(ID, "next_after", "Null on the last page", .nullable = true)),
     .cursor = "after", .work = list_pipelines},
    {.id = "get-pipeline", .summary = "Show a pipeline's settings, state and lag",
     .method = HTTP_GET, .path = PIPELINE_PATH, .status = 200,
     .command = "pipeline show", PIPELINE_OPERATION, .effect = EFFECT_READ,
     .input = FIELDS(PIPELINE_FIELD), .output = pipeline, .work = get_pipeline},
    {.id = "update-pipeline", .summary = "Change a pipeline's settings",
     .method = HTTP_PATCH, .path = PIPELINE_PATH, .status = 200,
     .command = "pipeline update", PIPELINE_OPERATION, .effect = EFFECT_WRITE,
     .flags = OPERATION_NO_MCP | OPERATION_IDEMPOTENT,
     .input = FIELDS(PIPELINE_FIELD, CHANGEABLE_FIELDS), .output = pipeline,
     .work = pipeline_call_load_key, .write = update_pipeline, .reply = pipeline_call_wake},
    {.id = "delete-pipeline", .summary = "Delete a pipeline and drop what it has not sent",
     .method = HTTP_DELETE, .path = PIPELINE_PATH, .status = 204,
     .command = "pipeline delete", PIPELINE_OPERATION, .effect = EFFECT_DESTRUCTIVE,
     .input = FIELDS(PIPELINE_FIELD), .write = delete_pipeline, .reply = pipeline_call_wake},
    {.id = "pause-pipeline", .summary = "Pause a pipeline; it keeps its position",
     .method = HTTP_POST, .path = PIPELINE_PATH "/pause", .status = 200,
     .command = "pipeline pause", PIPELINE_OPERATION, .effect = EFFECT_WRITE,
     .flags = OPERATION_IDEMPOTENT,
     .input = FIELDS(PIPELINE_FIELD), .output = pipeline, .write = pause_pipeline},
    {.id = "resume-pipeline", .summary = "Resume a paused pipeline, or end its backoff",
     .method = HTTP_POST, .path = PIPELINE_PATH "/resume", .status = 200,
     .command = "pipeline resume", PIPELINE_OPERATION, .effect = EFFECT_WRITE,
     .flags = OPERATION_IDEMPOTENT,
     .input = FIELDS(PIPELINE_FIELD,
                     EXPORT_FIELD(BOOL, "adopt", "accept windows that the original published"),
                     FIELD(BOOL, "reviewed", "Required after a restore", .optional = true)),
     .output = pipeline, .write = resume_pipeline, .reply = pipeline_call_wake},
    // clang-format on
    {0}};

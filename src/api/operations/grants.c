/* OAuth grants: add, list and remove. */
#include "store/projects/grants.h"

#include "api/call.h"
#include "auth/oauth.h"
#include "os/os.h"

static void put_grant(struct buf *b, const struct grant *grant)
{
    jw_id(b, "id", grant->id);
    jw_text(b, "name", grant->name);
    jw_text(b, "subject", grant->subject);
    if (grant->project.len != 0) {
        jw_text(b, "project", grant->project);
    } else {
        jw_cstr(b, "project", NULL);
    }
    jw_words(b, "scopes", grant->scopes);
    jw_text(b, "issuer", grant->issuer);
    jw_time(b, "created_at", grant->created_ms);
}

/* Leaves the scopes' names in the call's state. */
static int prepare_grant(struct call *call, struct err *e)
{
    struct json_iter it = json_iter_array(call_input(call, "scopes")->text);
    bool instance = call_input(call, "instance")->number != 0;
    unsigned allowed = instance ? SCOPES_INSTANCE : SCOPES_ALL & ~(unsigned)SCOPES_INSTANCE,
             scopes = 0;

    if (oauth_issuer() == NULL) {
        return err_set(e, ERR_CONFLICT, "grants need a server with the setting oauth_issuer");
    }
    if (instance == (call_input(call, "project")->text.len != 0)) {
        return err_set(e, ERR_INVALID_REQUEST, "give either project or instance");
    }
    bool known = true;
    for (struct slice name; known && json_next_element(&it, &name);) {
        known = json_string_raw(name, &name) && scope_parse(name, &scopes, NULL) == 0;
    }
    if (!known || scopes == 0 || (scopes & ~allowed) != 0) {
        return err_set(e, ERR_INVALID_REQUEST, "%s grant takes one or more of the scopes %s",
                       instance ? "an instance" : "a project",
                       scopes_text(allowed, ", ", call->state));
    }
    (void)scopes_text(scopes, " ", call->state);
    return 0;
}

static int create_grant(struct call *call, struct err *e)
{
    struct grant grant = {.created_ms = (int64_t)os_clock_real_ms(),
                          .name = call_input(call, "name")->text,
                          .issuer = slice_cstr(oauth_issuer()),
                          .subject = call_input(call, "subject")->text,
                          .project = call_input(call, "project")->text,
                          .scopes = call->state};
    int r = grant_add(call->m->store, &grant, e);

    put_grant(call->out, &grant);
    return r;
}

static bool add_row(void *ctx, const struct grant *grant)
{
    struct call *call = ctx;

    if (!call_page_add(call, grant->id)) {
        return false;
    }
    jw_object(call->out, NULL);
    put_grant(call->out, grant);
    jw_end_object(call->out);
    return true;
}

static int list_grants(struct call *call, struct err *e)
{
    struct store_reader *reader = NULL;
    int r = call_reader(call, &reader, e);

    jw_array(call->out, "grants");
    r = r != 0 ? r : grant_list(reader, call_input(call, "after")->number, add_row, call, e);
    call_page_end(call);
    return r;
}

static int delete_grant(struct call *call, struct err *e)
{
    return grant_remove(call->m->store, call_input(call, "grant_id")->number, e);
}

static const struct field grant_fields[] = {
    FIELD(ID, "id", "The grant's id", .column = "GRANT"),
    FIELD(TEXT, "name", "The source of its native events"),
    FIELD(TEXT, "subject", "The sub claim of its access tokens"),
    FIELD(TEXT, "project", "Null for an instance grant", .nullable = true),
    FIELD(TEXTS, "scopes", "The most that a token can do"),
    FIELD(TEXT, "issuer", "The grant applies while this is oauth_issuer"),
    FIELD(TIME, "created_at", "When it was created", .column = "CREATED"),
    {0}};

static const struct field create_input[] = {
    FIELD(TEXT, "name", "Recorded as the source of its native events", .operand = true),
    FIELD(TEXT, "subject", "The sub claim of the user's or client's access tokens"),
    FIELD(TEXT, "project", "The project to grant rights in", .optional = true),
    FIELD(BOOL, "instance", "Grant instance scopes instead", .optional = true),
    FIELD(TEXTS, "scopes", "The rights to grant, such as query:read", .words = true),
    {0}};

const struct operation grants_operations[] = {
    // clang-format off
    {.id = "create-grant", .summary = "Grant rights to a subject of the OAuth issuer",
     .method = HTTP_POST, .path = "/api/v1/grants", .status = 201, .command = "grant add",
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_WRITE,
     .flags = OPERATION_CHANGES_CONTROL | OPERATION_NO_MCP, .state_size = SCOPES_TEXT_SIZE,
     .input = create_input, .output = grant_fields,
     .prepare = prepare_grant, .write = create_grant},
    {.id = "list-grants", .summary = "List the OAuth grants", .command = "grant list",
     .method = HTTP_GET, .path = "/api/v1/grants", .status = 200, .cursor = "after",
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_READ,
     .input = FIELDS(QUERY_FIELD(ID, "after", "The previous page's next_after", .optional = true),
                     LIMIT_FIELD),
     .output = FIELDS(FIELD(OBJECTS, "grants", "Oldest first", .members = grant_fields),
                      FIELD(ID, "next_after", "Null on the last page", .nullable = true)),
     .work = list_grants},
    {.id = "delete-grant", .summary = "Remove an OAuth grant", .command = "grant remove",
     .method = HTTP_DELETE, .path = "/api/v1/grants/{grant_id}", .status = 204,
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_DESTRUCTIVE,
     .flags = OPERATION_CHANGES_CONTROL,
     .input = FIELDS(PATH_FIELD(ID, "grant_id", "The grant's id", .min = 1)),
     .write = delete_grant},
    // clang-format on
    {0}};

/* Keys of a project or of the instance: list, make, revoke.
 *
 * Public keys (capture, segment) are shown whenever they are listed; a service key's text is in the
 * answer that makes it and nowhere else, because the store keeps only its hash. Making and revoking
 * are small jobs of the store, answered after their commit: a revoked key is refused from the
 * moment of that answer. */
#include "api/api.h"

#include "api/operations/sources_input.h"
#include "base/ensure.h"
#include "os/os.h"

struct new_key {
    enum key_kind kind;
    unsigned scopes;
    struct slice sources; /* as in sources.h */
    int64_t id;
    char token[KEY_TEXT_MAX + 1];
};

static void put_key(struct buf *b, const struct key *k, const char *token)
{
    char scopes[SCOPES_TEXT_SIZE];

    jw_id(b, "id", k->id);
    jw_cstr(b, "kind", key_kind_name(k->kind));
    jw_cstr(b, "name", k->name);
    jw_words(b, "scopes", scopes_text(k->scopes, " ", scopes));
    jw_time(b, "created_at", k->created_ms);
    jw_time(b, "revoked_at", k->revoked_ms);
    if (token != NULL) {
        jw_cstr(b, "token", token);
    }
    if (k->sources != NULL) {
        jw_words(b, "sources", k->sources);
    }
}

void manage_put_keys(struct call *call, int64_t after)
{
    const struct control *c = store_control(call->m->store);

    jw_array(call->out, "keys");
    for (size_t i = 0; control_key_at(c, call->project, i) != NULL; i++) {
        const struct key *k = control_key_at(c, call->project, i);

        if (k->kind == KEY_GRANT || k->id <= after) {
            continue;
        }
        if (!call_page_add(call, k->id)) {
            break;
        }
        jw_object(call->out, NULL);
        put_key(call->out, k, k->kind != KEY_SERVICE ? k->text : NULL);
        jw_end_object(call->out);
    }
    call_page_end(call);
}

static int list_keys(struct call *call, struct err *e)
{
    (void)e;
    manage_put_keys(call, call_input(call, "after")->number);
    return 0;
}

/* Only a caller whose own rights reach beyond the project may hand such rights out. */
static int check_grantable(const struct caller *caller, unsigned scopes, struct err *e)
{
    char names[SCOPES_TEXT_SIZE];
    unsigned denied = caller_has(caller, SCOPE_INSTANCE_ADMIN) ? 0 : SCOPES_INSTANCE;

    if ((scopes & denied) != 0) {
        return err_set(e, ERR_FORBIDDEN, "this key cannot grant scopes beyond its project: %s",
                       scopes_text(scopes & denied, ", ", names));
    }
    return 0;
}

static int prepare_sources(struct call *call, struct err *e)
{
    const struct input *sources = call_input(call, "sources");
    struct new_key *key = call->state;

    if (!sources->given) {
        return 0;
    }
    if ((key->scopes & SCOPES_HISTORY) == 0 || (key->scopes & SCOPE_INSTANCE_ADMIN) != 0) {
        return err_set(e, ERR_INVALID_KEY,
                       "sources needs the scope history:read, history:write or history:erase, "
                       "without instance:admin");
    }
    return sources_input_read(call, ERR_INVALID_KEY, &key->sources, e);
}

static int prepare_service_key(struct call *call, struct err *e)
{
    const struct input *scopes = call_input(call, "scopes");
    struct json_iter it = json_iter_array(scopes->given ? scopes->text : SLICE("[]"));
    struct new_key *key = call->state;

    key->kind = KEY_SERVICE;
    key->scopes = call->project == PROJECT_NONE && !scopes->given ? SCOPE_INSTANCE_ADMIN : 0;
    for (struct slice name; json_next_element(&it, &name);) {
        if (call_unescape(call, name, &name, e) != 0 || scope_parse(name, &key->scopes, e) != 0) {
            return e->code;
        }
    }
    if (key->scopes == 0) {
        return err_set(e, ERR_INVALID_KEY, "a service key needs at least one scope");
    }
    int r = check_grantable(call->caller, key->scopes, e);
    return r != 0 ? r : prepare_sources(call, e);
}

static int prepare_key(struct call *call, struct err *e)
{
    struct new_key *key = call->state;

    key->kind = (enum key_kind)call_input(call, "kind")->number;
    if (key->kind != KEY_SERVICE && call_input(call, "scopes")->given) {
        return err_set(e, ERR_INVALID_KEY, "only service keys have scopes");
    }
    /* Tokens are unique in the instance, so adopting one could take another project's events. */
    if (call_input(call, "token")->given && !caller_has(call->caller, SCOPE_INSTANCE_ADMIN)) {
        return err_set(e, ERR_FORBIDDEN, "adopting a token requires the scope instance:admin");
    }
    if (call_input(call, "token")->given && key->kind == KEY_SERVICE) {
        return err_set(e, ERR_INVALID_KEY, "only capture and segment keys can adopt a token");
    }
    if (key->kind != KEY_CAPTURE && !call_input(call, "name")->given) {
        return err_set(e, ERR_INVALID_KEY, "name is missing");
    }
    return key->kind == KEY_SERVICE ? prepare_service_key(call, e) : prepare_sources(call, e);
}

static int create_key(struct call *call, struct err *e)
{
    const struct input *name = call_input(call, "name");
    struct new_key *key = call->state;

    int r = control_create_key(call->m->store, call->project, key->kind,
                               name->given ? name->text : SLICE("default"), key->scopes,
                               (int64_t)os_clock_real_ms(), &key->id, key->token, e);
    if (r == 0 && key->sources.ptr != NULL) {
        r = control_limit_key(call->m->store, key->id, key->sources, e);
    }
    return r;
}

static int create_or_adopt_key(struct call *call, struct err *e)
{
    const struct input *name = call_input(call, "name"), *token = call_input(call, "token");
    struct new_key *key = call->state;

    if (!token->given) {
        return create_key(call, e);
    }
    return control_adopt_key(call->m->store, call->project, key->kind,
                             name->given ? name->text : SLICE("default"), token->text,
                             (int64_t)os_clock_real_ms(), &key->id, e);
}

static int show_new_key(struct call *call, struct err *e)
{
    struct new_key *key = call->state;
    const struct key *made =
        control_key_by_id(store_control(call->m->store), call->project, key->id);

    (void)e;
    ensure(made != NULL);
    put_key(call->out, made, made->kind == KEY_SERVICE ? key->token : made->text);
    explicit_bzero(key->token, sizeof key->token);
    return 0;
}

static int revoke_key(struct call *call, struct err *e)
{
    return control_revoke_key(call->m->store, call->project, call_input(call, "key_id")->number,
                              (int64_t)os_clock_real_ms(), e);
}

static const char *const kinds[] = {"capture", "segment", "service", NULL}; /* as enum key_kind */

#define KEY_FIELDS                                                                               \
    FIELD(ID, "id", "The key's id", .column = "KEY"),                                            \
        FIELD(TEXT, "kind", "What the key is for", .choices = kinds),                            \
        FIELD(TEXT, "name", "The source of its events"),                                         \
        FIELD(TEXTS, "scopes", "The rights of a service key"),                                   \
        FIELD(TIME, "created_at", "When it was created", .column = "CREATED"),                   \
        FIELD(TIME, "revoked_at", "When it was revoked", .nullable = true, .column = "REVOKED"), \
        FIELD(TEXT, "token", "A service key's token is shown only once", .optional = true),      \
        FIELD(TEXTS, "sources", "The history sources that it is limited to", .optional = true)
#define SOURCES_FIELD SOURCES_INPUT("Limit the history scopes to these sources; all by default")

const struct field manage_key_fields[] = {KEY_FIELDS, {0}};
static const struct field list_input[] = {OPTIONAL_PAGE_FIELDS(ID, "keys"), {0}};
static const struct field list_output[] = {
    FIELD(OBJECTS, "keys", "Including revoked keys", .members = manage_key_fields),
    NEXT_AFTER_FIELD(ID),
    {0}};

static const struct field create_input[] = {
    FIELD(TEXT, "kind", "What the key is for", .choices = kinds, .error = ERR_INVALID_KEY),
    FIELD(TEXT, "name", "The key's name, recorded as the source of its events", .optional = true),
    FIELD(TEXTS, "scopes", "The rights of a service key, such as query:read", .optional = true,
          .words = true),
    FIELD(TEXT, "token", "An existing public key to adopt; needs instance:admin", .optional = true),
    SOURCES_FIELD,
    {0}};

static const struct field create_instance_input[] = {
    FIELD(TEXT, "name", "The key's name", .optional = true),
    FIELD(
        TEXTS, "scopes",
        "instance:admin (the default), history:read, history:write, history:erase or metrics:read",
        .optional = true, .words = true),
    SOURCES_FIELD,
    {0}};

static const struct field create_output[] = {KEY_FIELDS, {0}};

static const struct field revoke_input[] = {PATH_FIELD(ID, "key_id", "The key's id", .min = 1),
                                            {0}};

const struct operation keys_operations[] = {
    // clang-format off
    {.id = "create-key", .summary = "Create a key for a project", .command = "key create",
     .method = HTTP_POST, .path = PROJECT_PATH "/keys", .status = 201,
     .access = ACCESS_PROJECT, .scopes = SCOPE_PROJECT_MANAGE, .effect = EFFECT_WRITE,
     .flags = OPERATION_CHANGES_CONTROL | OPERATION_NO_MCP,
     .input = create_input, .output = create_output, .state_size = sizeof(struct new_key),
     .prepare = prepare_key, .write = create_or_adopt_key, .reply = show_new_key},
    {.id = "list-keys", .summary = "List a project's keys", .command = "key list",
     .method = HTTP_GET, .path = PROJECT_PATH "/keys", .status = 200,
     .access = ACCESS_PROJECT, .scopes = SCOPE_PROJECT_MANAGE, .effect = EFFECT_READ,
     .input = list_input, .output = list_output, .reply = list_keys},
    {.id = "revoke-key", .summary = "Revoke a project's key", .command = "key revoke",
     .method = HTTP_DELETE, .path = PROJECT_PATH "/keys/{key_id}", .status = 204,
     .access = ACCESS_PROJECT, .scopes = SCOPE_PROJECT_MANAGE, .effect = EFFECT_DESTRUCTIVE,
     .flags = OPERATION_CHANGES_CONTROL | OPERATION_IDEMPOTENT,
     .input = revoke_input, .write = revoke_key},
    {.id = "create-instance-key", .summary = "Create a key that belongs to no project",
     .method = HTTP_POST, .path = "/api/v1/keys", .status = 201, .command = "key create --instance",
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_WRITE,
     .flags = OPERATION_CHANGES_CONTROL | OPERATION_NO_MCP,
     .input = create_instance_input, .output = create_output, .state_size = sizeof(struct new_key),
     .prepare = prepare_service_key, .write = create_key, .reply = show_new_key},
    {.id = "list-instance-keys", .summary = "List the instance keys",
     .method = HTTP_GET, .path = "/api/v1/keys", .status = 200, .command = "key list --instance",
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_READ,
     .input = list_input, .output = list_output, .reply = list_keys},
    {.id = "revoke-instance-key", .summary = "Revoke an instance key",
     .method = HTTP_DELETE, .path = "/api/v1/keys/{key_id}", .status = 204,
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_DESTRUCTIVE,
     .flags = OPERATION_CHANGES_CONTROL | OPERATION_IDEMPOTENT, .command = "key revoke --instance",
     .input = revoke_input, .write = revoke_key},
    // clang-format on
    {0}};

/* tallyman key: the keys of a project. `create` prints a new key's text: for a service key the only
 * time that it is seen. */
#include <unistd.h>

#include "cli/command.h"
#include "store/projects/control.h"

static int create_key(struct command *c)
{
    const char **kind = command_value(c, "kind"), **name = command_value(c, "name");

    if (*kind == NULL && *command_value(c, "token") != NULL) {
        return command_fail(c, EXIT_USAGE,
                            "--token needs --kind capture for a PostHog key, or --kind segment "
                            "for a write key");
    }
    *kind = *kind != NULL ? *kind : "service";
    *name = *name != NULL || strcmp(*kind, "capture") == 0 ? *name : *kind;
    if (strcmp(*kind, "service") == 0 && *command_value(c, "scopes") == NULL) {
        return command_fail(
            c, EXIT_USAGE,
            "--scopes: a service key needs at least one, such as query:read,events:read");
    }
    return command_run(c);
}

static bool print_new_key(struct slice key)
{
    bool once = slice_eq(api_text(key, "kind"), SLICE("service"));

    api_print(key,
              once ? "key {id}\ntoken (shown only now) {token}\n" : "key {id}\ntoken {token}\n");
    return true;
}

/* Appends the name of the key that the command revokes. Any failure is silent, because it must not
 * hold up the revocation. */
static void put_key_name(struct command *c, struct buf *name)
{
    constexpr uint64_t timeout_s = 5;
    struct client_target target = c->target;
    struct client_answer answer = {};
    struct client *client = nullptr;
    struct buf path = {};
    struct err e = {};

    if (c->op->access == ACCESS_PROJECT) {
        api_put_path(&path, "/api/v1/projects/", slice_cstr(*command_value(c, "id")));
    } else {
        buf_put_cstr(&path, "/api/v1");
    }
    buf_put_cstr(&path, "/keys");
    buf_put_char(&path, '\0');
    target.timeout_s = timeout_s;
    target.retry_s = 0;
    if (!path.failed && client_open(&client, &target, &e) == 0 &&
        client_do(client, &(struct client_request){.path = path.ptr}, &answer, &e) == 0 &&
        answer.status == 200 && answer.body.len > 0) {
        struct json_iter keys = json_iter_array(api_text(buf_slice(&answer.body), "keys"));

        for (struct slice key; json_next_element(&keys, &key);) {
            if (slice_eq(api_text(key, "id"), slice_cstr(*command_value(c, "key_id")))) {
                buf_put_slice(name, api_text(key, "name"));
            }
        }
    }
    client_answer_free(&answer);
    client_close(client);
    buf_free(&path);
}

/* Scripts get no output. The name is read first, since a key can revoke itself. */
static int revoke_key(struct command *c)
{
    struct buf name = {};

    if (output_is_terminal(STDERR_FILENO) && *command_value(c, "key_id") != nullptr &&
        (c->op->access != ACCESS_PROJECT || *command_value(c, "id") != nullptr)) {
        put_key_name(c, &name);
    }
    int code = command_run(c);
    if (code == EXIT_DONE && name.len > 0) {
        output_error(c->target.verb, "key %s (%.*s) is revoked", *command_value(c, "key_id"),
                     (int)name.len, name.ptr);
    }
    buf_free(&name);
    return code;
}

static const struct arg_option revoke_options[] = {
    {"yes", .help = "With --instance, do not ask for confirmation; a project's key is revoked "
                    "without asking"},
    {0}};

#define SCOPE_LINE(symbol, text) "  " text "\n"

const struct command_style key_styles[] = {
    {"create-key", .run = create_key, .print = print_new_key,
     .help = "The default kind is service. Scopes:\n" SCOPES(SCOPE_LINE)},
    {"create-instance-key", .print = print_new_key},
    {"list-keys", .ignores_other_options = true},
    {"revoke-key", .run = revoke_key, .options = revoke_options, .no_confirmation = true,
     .ignores_other_options = true},
    {"revoke-instance-key", .run = revoke_key},
    {0}};

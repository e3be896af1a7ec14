/* tallyman key: the keys of a project. `create` prints a new key's text: for a service key the only
 * time that it is seen. */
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
    {"revoke-key", .options = revoke_options, .no_confirmation = true,
     .ignores_other_options = true},
    {0}};

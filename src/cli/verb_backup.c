/* tallyman backup: a copy of a data directory, beside the server that works on it or without one
 * (backup/backup.h). Prints where it stands and what was copied. */
#include "backup/backup.h"
#include "cli/verbs.h"
#include "config/config.h"
#include "term/args.h"
#include "term/output.h"
#include "json/write.h"

#define VERB    "backup"
#define RETRY_S 30

static const char left_out[] =
    "the engine's data is NOT in this backup, and events that were delivered to the embedded "
    "engine have no other copy (docs/operations/backup.md)";

static void put_member(struct buf *b, const char *name, uint64_t value)
{
    json_put_name(b, name);
    buf_put_u64(b, value);
}

static void print_json(const struct backup *k)
{
    const struct backup_about *a = &k->about;
    struct buf b = {0};
    char hex[SHA256_HEX_LEN];
    char id[UUID_TEXT_LEN];
    hex_encode(hex, a->head, SHA256_LEN);
    uuid_text(id, &a->last_id);
    buf_put_cstr(&b, "{\"backup\":");
    json_put_string(&b, slice_cstr(k->dir));
    put_member(&b, "number", a->number);
    json_put_name(&b, "tree");
    json_put_string(&b, slice_cstr(a->tree));
    json_put_name(&b, "made_at");
    json_put_string(&b, slice_cstr(a->made_at));
    buf_put_cstr(&b, ",\"position\":{\"frontier_event_id\":");
    if (a->empty) {
        buf_put_cstr(&b, "null");
    } else {
        json_put_string(&b, slice_of(id, sizeof id));
    }
    put_member(&b, "frontier_event_count", a->events);
    json_put_name(&b, "chain_head");
    json_put_string(&b, slice_of(hex, sizeof hex));
    buf_put_char(&b, '}');
    put_member(&b, "keep", a->keep > 1 ? a->keep : 1);
    put_member(&b, "files", a->files);
    put_member(&b, "bytes", a->bytes);
    put_member(&b, "copied_files", k->copied_files);
    put_member(&b, "copied_bytes", k->copied_bytes);
    put_member(&b, "kept_files", k->kept_files);
    put_member(&b, "kept_bytes", k->kept_bytes);
    json_put_name(&b, "engine");
    json_put_string(&b, slice_cstr(a->engine));
    buf_put_cstr(&b, "}\n");
    output_put(buf_slice(&b));
    buf_free(&b);
}

static void print_lines(const struct backup *k)
{
    const struct backup_about *a = &k->about;
    char hex[SHA256_HEX_LEN];
    char id[UUID_TEXT_LEN];
    hex_encode(hex, a->head, SHA256_LEN);
    uuid_text(id, &a->last_id);
    output_printf("backup %llu of %s in %s/%s, verified\n", (unsigned long long)a->number, k->data,
                  k->dir, a->tree);
    output_printf("position: %llu events", (unsigned long long)a->events);
    if (!a->empty) {
        output_printf(", the last is %.36s", id);
    }
    output_printf(", chain head %.64s\n", hex);
    output_printf(
        "files: %llu (%llu bytes); %llu (%llu bytes) were copied, the rest were unchanged\n",
        (unsigned long long)a->files, (unsigned long long)a->bytes,
        (unsigned long long)k->copied_files, (unsigned long long)k->copied_bytes);
}

static int run(const char *dir, const struct client_target *target,
               const struct backup_options *how, bool json)
{
    static struct backup b; /* paths: large */
    struct err e = {0};
    const char *data = target->data != NULL ? target->data : config_default_data();
    int code = EXIT_DONE;
    int r = backup_run(&b, data, dir, target, how, &e);
    if (r != 0) {
        output_error(VERB, "%s", e.text);
        code = r == ERR_USAGE ? EXIT_USAGE : r == ERR_CORRUPT ? EXIT_VIOLATION : EXIT_FAILED;
    } else {
        if (json) {
            print_json(&b);
        } else {
            print_lines(&b);
        }
        if (strcmp(b.about.engine, "left_out") == 0) {
            output_error(VERB, "%s: %s", left_out, b.engine_error.text);
            code = EXIT_LEFT_OUT;
        }
    }
    backup_free(&b);
    return code;
}

int verb_backup(int argc, char **argv)
{
    bool json = false;
    struct backup_options how = {0};
    struct client_target target = {.verb = VERB, .timeout_s = CLIENT_TIMEOUT_S, .retry_s = RETRY_S};
    const struct arg_option options[] = {
        CLIENT_OPTION_DATA(target),
        {.name = "token-file",
         .type = ARG_TEXT,
         .target = &target.token_file,
         .value = "FILE",
         .help = "file with the token, if the socket requires it (else TALLYMAN_TOKEN)"},
        {.name = "keep",
         .type = ARG_U64,
         .target = &how.keep,
         .value = "N",
         .min = 1,
         .max = 10000,
         .help = "retain the latest N backups; DIR remembers the number (at first 1)"},
        {.name = "replace",
         .type = ARG_SWITCH,
         .target = &how.replace,
         .help = "back up even if the data directory does not continue the latest backup"},
        {.name = "retry",
         .type = ARG_SECONDS,
         .target = &target.retry_s,
         .value = "SECONDS",
         .max = 86400,
         .help = "wait this long for the server and its engine (default 30)"},
        {.name = "json", .type = ARG_SWITCH, .target = &json, .help = "print one JSON object"},
    };
    const struct arg_verb verb = {
        .name = VERB,
        .operands = "DIR",
        .about =
            "Copies a data directory to DIR and verifies the copy. The server may be running.\n"
            "Later runs copy only what is new. They refuse a data directory that belongs to\n"
            "another instance or has lost data that the latest backup holds.\n"
            "Exit code 3: the copy or the latest backup is damaged.\n"
            "Exit code 4: the backup is complete except for the embedded engine's data.\n",
        .options = options,
        .option_count = sizeof options / sizeof *options,
        .operands_min = 1,
        .operands_max = 1};
    struct args args;
    int code = EXIT_USAGE;
    return args_begin(&verb, argc, argv, &args, &code)
               ? output_close(VERB, run(args.operand[0], &target, &how, json))
               : code;
}

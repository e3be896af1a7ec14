/* The order of precedence, the checks that look at more than one key, and the options of `serve`
 * that are about the configuration itself. Nothing here touches the data directory: --check-config
 * is safe beside a running server. */
#include "config/config.h"

#include <arpa/inet.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/ensure.h"
#include "base/log.h"
#include "cluster/membership.h"
#include "config/config_internal.h"
#include "config/misspelt.h"
#include "config/token.h"
#include "events/clickhouse/database_name.h"
#include "events/engine/cold.h"
#include "http/forwarded.h"
#include "net/address_guard.h"
#include "net/outbound.h"
#include "net/transfer.h"
#include "os/os.h"
#include "term/args.h"
#include "term/output.h"
#include "json/write.h"

const struct config_row config_rows[CONFIG_KEY_COUNT] = {
#define X(sym, field, group, type, def, min, max, flag, env, help) \
    {#field, flag, env, def, help, CONFIG_##type, min, max, CONFIG_GROUP_##group},
    CONFIG_KEYS(X)
#undef X
};

static const char *const group_headings[CONFIG_GROUP_COUNT + 1] = {
#define X(sym, heading) heading,
    CONFIG_GROUPS(X)
#undef X
};

#define SOCKET_PATH_MAX       107 /* sun_path without its NUL */
#define ENGINE_SOCKET_IN_DATA "/engine/engine.sock"

static const char *const origin_names[] = {"default", "file", "env", "flag"};

#define IS_TEXT                                                    0
#define IS_BYTES                                                   0
#define IS_UINT                                                    0
#define IS_MS                                                      0
#define IS_LEVEL                                                   0
#define IS_FLAG                                                    1
#define X(sym, field, group, type, def, min, max, flag, env, help) +IS_##type
enum {
    SWITCH_COUNT = CONFIG_KEYS(X), /* --no-NAME */
    OWN_COUNT = 3,                 /* --config and the like */
    OPTION_COUNT = (int)CONFIG_KEY_COUNT + SWITCH_COUNT + OWN_COUNT
};
#undef X

static_assert(OPTION_COUNT <= ARGS_OPTIONS_MAX, "every key needs a flag");

static int set_named(struct config *c, enum config_key k, const char *text, enum config_origin from,
                     struct err *e)
{
    struct err why = {0};
    int r = config_set(c, k, slice_cstr(text), from, &why);
    if (r != 0) {
        bool flag = from == CONFIG_FROM_FLAG;
        (void)err_set(e, r, "%s%s: %s", flag ? "--" : "",
                      flag ? config_rows[k].flag : config_rows[k].env, why.text);
    }
    return r;
}

static bool is_set_by_file(const struct config *c, enum config_key k)
{
    struct buf value = {0};

    config_put_value(c, k, &value);
    bool empty = slice_eq(buf_slice(&value), SLICE("\"\""));
    buf_free(&value);
    return c->origin[k] == CONFIG_FROM_FILE && !empty;
}

/* An empty variable is often a mistake in a template, and can turn off the token. */
static int set_from_environment(struct config *c, enum config_key k, bool has_flag, struct err *e)
{
    const char *text = getenv(config_rows[k].env);

    if (text == NULL) {
        return 0;
    }
    bool clears_file = text[0] == '\0' && !has_flag && is_set_by_file(c, k);
    int r = set_named(c, k, text, CONFIG_FROM_ENV, e);
    if (r == 0 && clears_file) {
        log_line(LOG_WARN, "config",
                 "%s is empty, and overrides %s in %s; unset it to use the file",
                 config_rows[k].env, config_rows[k].name, c->file);
    }
    return r;
}

/* listen has passed config_set; empty and localhost are no risk. */
static bool listens_beyond_loopback(const char *listen)
{
    char host[INET6_ADDRSTRLEN];
    const char *colon = strrchr(listen, ':');
    bool v6 = listen[0] == '[';
    size_t skip = v6 ? 1 : 0;
    size_t n = colon != NULL ? (size_t)(colon - listen) - 2 * skip : 0;
    if (n == 0) {
        return false;
    }
    ensure(n < sizeof host);
    memcpy(host, listen + skip, n);
    host[n] = '\0';
    struct in_addr a4;
    struct in6_addr a6;
    if (v6) {
        return inet_pton(AF_INET6, host, &a6) == 1 && !IN6_IS_ADDR_LOOPBACK(&a6);
    }
    return inet_pton(AF_INET, host, &a4) == 1 && ntohl(a4.s_addr) >> 24 != 127;
}

static int check_cold(const struct config *c, struct err *e)
{
    struct cold cold = {
        .url = c->cold_url, .region = c->cold_region, .credentials_file = c->cold_credentials_file};

    if (c->cold_url[0] == '\0') {
        return 0;
    }
    if (c->clickhouse_url[0] != '\0') {
        return err_set(e, ERR_USAGE, "cold_url is for the embedded engine, not for clickhouse_url");
    }
    return cold_parse(&cold, e);
}

static int check_clickhouse_names(const struct config *c, struct err *e)
{
    const char *name = c->clickhouse_database, *readers = c->clickhouse_readers;
    if (!database_is_valid(name)) {
        return err_set(e, ERR_USAGE, "clickhouse_database (from %s) " DATABASE_RULE,
                       origin_names[c->origin[CONFIG_CLICKHOUSE_DATABASE]]);
    }
    if (strcmp(readers, "sql") != 0 && strcmp(readers, "file") != 0 &&
        strcmp(readers, "off") != 0) {
        return err_set(e, ERR_USAGE, "clickhouse_readers (from %s) must be sql, file or off",
                       origin_names[c->origin[CONFIG_CLICKHOUSE_READERS]]);
    }
    if (c->clickhouse_url[0] == '\0' &&
        (strcmp(name, "tallyman") != 0 || strcmp(readers, "off") != 0)) {
        return err_set(e, ERR_USAGE,
                       "clickhouse_database and clickhouse_readers need a clickhouse_url");
    }
    return 0;
}

/* A password needs its user. */
static int check_clickhouse(struct config *c, struct err *e)
{
    const char *url = c->clickhouse_url;
    if (check_cold(c, e) != 0 || check_clickhouse_names(c, e) != 0) {
        return e->code;
    }
    if (strcmp(c->query_table, "auto") != 0 && strcmp(c->query_table, "on") != 0 &&
        strcmp(c->query_table, "off") != 0) {
        return err_set(e, ERR_USAGE, "query_table (from %s) must be on, off or auto",
                       origin_names[c->origin[CONFIG_QUERY_TABLE_MODE]]);
    }
    if (url[0] == '\0' &&
        (c->clickhouse_user[0] != '\0' || c->clickhouse_password_file[0] != '\0')) {
        return err_set(e, ERR_USAGE,
                       "clickhouse_user and clickhouse_password_file need a clickhouse_url");
    }
    if (c->clickhouse_password_file[0] != '\0') {
        if (c->clickhouse_user[0] == '\0') {
            return err_set(e, ERR_USAGE, "clickhouse_password_file needs a clickhouse_user");
        }
        return password_from_file("clickhouse_password_file", c->clickhouse_password_file,
                                  &c->clickhouse_password, e);
    }
    return 0;
}

static int check_store(struct config *c, struct err *e)
{
    int r = membership_check_settings(c->store, c->instance, e);
    if (r != 0 || c->store_password_file[0] == '\0') {
        return r;
    }
    if (c->store[0] == '\0') {
        return err_set(e, ERR_USAGE, "store_password_file needs a store");
    }
    return password_from_file("store_password_file", c->store_password_file, &c->store_password, e);
}

static int check_proxies(const struct config *c, struct err *e)
{
    struct http_networks networks;
    struct err why = {0};
    if (c->country_header[0] != '\0' && c->trusted_proxies[0] == '\0') {
        return err_set(e, ERR_USAGE, "country_header needs trusted_proxies");
    }
    if (strpbrk(c->country_header, ": \t") != NULL) {
        return err_set(e, ERR_USAGE, "country_header must be only a name, such as CF-IPCountry");
    }
    return http_networks_parse(c->trusted_proxies, &networks, &why) == 0
               ? 0
               : err_set(e, ERR_USAGE, "trusted_proxies (from %s): %s",
                         origin_names[c->origin[CONFIG_TRUSTED_PROXIES]], why.text);
}

static int check_engine_budget(struct config *c, struct err *e)
{
    if (!c->engine || c->clickhouse_url[0] != '\0') {
        return 0;
    }
    if (c->engine_memory_bytes != 0 && c->engine_memory_bytes < (UINT64_C(1) << 30)) {
        return err_set(e, ERR_USAGE, "engine_memory_bytes must be 0 or at least 1GiB");
    }
    if (c->query_memory_bytes != 0 && c->query_memory_bytes < (UINT64_C(64) << 20)) {
        return err_set(e, ERR_USAGE, "query_memory_bytes must be 0 or at least 64MiB");
    }
    c->engine_budget = (struct budget){.memory_bytes = c->engine_memory_bytes,
                                       .query_bytes = c->query_memory_bytes,
                                       .threads = c->engine_threads};
    return budget_fit(&c->engine_budget, machine_measure(""), e);
}

static int check_together(struct config *c, struct err *e)
{
    if (c->replay_default_limit > c->replay_max_limit) {
        return err_set(e, ERR_USAGE,
                       "replay_default_limit (%llu, from %s) must not be above replay_max_limit "
                       "(%llu, from %s)",
                       (unsigned long long)c->replay_default_limit,
                       origin_names[c->origin[CONFIG_REPLAY_DEFAULT_LIMIT]],
                       (unsigned long long)c->replay_max_limit,
                       origin_names[c->origin[CONFIG_REPLAY_MAX_LIMIT]]);
    }
    if (config_list_shards(c, origin_names, e) != 0) {
        return e->code;
    }
    if (c->engine && c->clickhouse_url[0] == '\0' &&
        strlen(c->data) + strlen(ENGINE_SOCKET_IN_DATA) > SOCKET_PATH_MAX) {
        return err_set(
            e, ERR_USAGE,
            "data (from %s): the engine's socket in it would have a path of more than %d "
            "bytes; choose a shorter one, or engine = off",
            origin_names[c->origin[CONFIG_DATA]], SOCKET_PATH_MAX);
    }
    int r = check_clickhouse(c, e);
    r = r != 0 ? r : check_engine_budget(c, e);
    if (r == 0) {
        r = outbound_check_proxy(c->outbound_proxy, e);
    }
    if (r == 0) {
        r = check_store(c, e);
    }
    if (r == 0) {
        r = check_proxies(c, e);
    }
    if (r == 0) {
        r = guard_parse(c->pipeline_allow, &(struct guard){0}, e);
    }
    if (r != 0) {
        return r;
    }
    if (c->token_file[0] != '\0') {
        return token_from_file(c->token_file, &c->token, e);
    }
    /* A file that cannot be examined is an error, so that the server does not start open. */
    if (c->optional_token_file[0] != '\0' &&
        os_stat(c->optional_token_file, &(struct os_stat){0}) != -ENOENT) {
        return token_from_file(c->optional_token_file, &c->token, e);
    }
    if (c->socket_requires_token) {
        return err_set(e, ERR_USAGE, "socket_requires_token needs a token_file");
    }
    if (listens_beyond_loopback(c->listen)) {
        return err_set(
            e, ERR_USAGE,
            "listen (\"%.60s\", from %s) is not a loopback address; that needs a token_file",
            c->listen, origin_names[c->origin[CONFIG_LISTEN]]);
    }
    return 0;
}

int config_load(struct config *c, const char *const flags[CONFIG_KEY_COUNT], const char *file,
                struct err *e)
{
    *c = (struct config){0};
    buf_init(&c->store_password, TOKEN_MAX);
    buf_init(&c->token, TOKEN_MAX);
    buf_init(&c->clickhouse_password, TOKEN_MAX);
    int r = 0;
    for (unsigned i = 0; r == 0 && i < CONFIG_KEY_COUNT; i++) {
        r = config_set(c, (enum config_key)i, slice_cstr(config_rows[i].fallback),
                       CONFIG_FROM_DEFAULT, e);
        ensure(r == 0 || r == ERR_NO_MEMORY); /* the table's own defaults are in range */
    }
    if (r == 0 && file != NULL) {
        (void)snprintf(c->file, sizeof c->file, "%s", file);
        r = config_read_file(c, file, e);
    }
    for (unsigned i = 0; r == 0 && i < CONFIG_KEY_COUNT; i++) {
        r = set_from_environment(c, (enum config_key)i, flags[i] != NULL, e);
    }
    for (unsigned i = 0; r == 0 && i < CONFIG_KEY_COUNT; i++) {
        r = flags[i] != NULL ? set_named(c, (enum config_key)i, flags[i], CONFIG_FROM_FLAG, e) : 0;
    }
    return r == 0 ? check_together(c, e) : r;
}

size_t config_problems(const struct config *c, const struct problem_kind *out[CONFIG_PROBLEMS_MAX])
{
    static const struct problem_kind public_without_tls = {
        .code = "public_without_tls",
        .title = "public_url does not use HTTPS",
        .remedy = "Serve it through a proxy with TLS, and change `public_url`. Otherwise keys and "
                  "events cross the network unencrypted."};
    static const struct problem_kind public_without_sandbox = {
        .code = "public_without_sandbox",
        .title = "public_url is set, but the sandbox is off",
        .remedy = "Turn `sandbox` on and restart."};

    bool remote = c->public_url[0] != '\0' && !transfer_is_loopback(c->public_url);
    size_t n = 0;

    if (remote && !transfer_is_https(c->public_url)) {
        out[n++] = &public_without_tls;
    }
    if (remote && !c->sandbox) {
        out[n++] = &public_without_sandbox;
    }
    return n;
}

void config_free(struct config *c)
{
    free(c->shard_text);
#define FREE_TEXT(field) free(c->field);
#define FREE_BYTES(field)
#define FREE_UINT(field)
#define FREE_MS(field)
#define FREE_LEVEL(field)
#define FREE_FLAG(field)
#define X(sym, field, group, type, def, min, max, flag, env, help) FREE_##type(field)
    CONFIG_KEYS(X)
#undef X
    token_forget(&c->token);
    token_forget(&c->store_password);
    token_forget(&c->clickhouse_password);
    *c = (struct config){0};
}

void config_print(const struct config *c, struct buf *out)
{
    buf_put_char(out, '{');
    for (unsigned i = 0; i < CONFIG_KEY_COUNT; i++) {
        buf_put_cstr(out, i == 0 ? "\n  " : ",\n  ");
        json_put_string(out, slice_cstr(config_rows[i].name));
        buf_put_cstr(out, ": {\"value\":");
        config_put_value(c, (enum config_key)i, out);
        buf_put_cstr(out, ",\"from\":");
        json_put_string(out, slice_cstr(origin_names[c->origin[i]]));
        buf_put_char(out, '}');
    }
    buf_put_cstr(out, "\n}\n");
}

const char *config_local_data(void)
{
    const char *env = getenv(config_rows[CONFIG_DATA].env);
    return env != NULL && env[0] != '\0' ? env : config_rows[CONFIG_DATA].fallback;
}

struct begin {
    const char *flags[CONFIG_KEY_COUNT];
    bool off[CONFIG_KEY_COUNT]; /* --no-NAME */
    const char *file;
    bool check, print;
    char help[CONFIG_KEY_COUNT][160];
    char off_name[SWITCH_COUNT][40], off_help[SWITCH_COUNT][60];
    struct arg_option options[OPTION_COUNT];
};

/* --no-NAME for every key that is on or off. */
static void fill_switches(struct begin *b)
{
    size_t n = 0;
    for (unsigned i = 0; i < CONFIG_KEY_COUNT; i++) {
        const struct config_row *row = &config_rows[i];
        if (row->type != CONFIG_FLAG) {
            continue;
        }
        ensure(n < SWITCH_COUNT);
        int name = snprintf(b->off_name[n], sizeof b->off_name[n], "no-%s", row->flag);
        int help = snprintf(b->off_help[n], sizeof b->off_help[n], "--%s off", row->flag);
        ensure(name > 0 && (size_t)name < sizeof b->off_name[n]);
        ensure(help > 0 && (size_t)help < sizeof b->off_help[n]);
        b->options[CONFIG_KEY_COUNT + n] = (struct arg_option){.name = b->off_name[n],
                                                               .type = ARG_SWITCH,
                                                               .target = &b->off[i],
                                                               .help = b->off_help[n],
                                                               .group = group_headings[row->group]};
        n++;
    }
    ensure(n == SWITCH_COUNT);
}

static void fill_options(struct begin *b)
{
    static const char *const values[] = {
        [CONFIG_TEXT] = "TEXT", [CONFIG_BYTES] = "SIZE",  [CONFIG_UINT] = "N",
        [CONFIG_MS] = "TIME",   [CONFIG_LEVEL] = "LEVEL", [CONFIG_FLAG] = "on|off",
    };
    *b = (struct begin){0};
    for (unsigned i = 0; i < CONFIG_KEY_COUNT; i++) {
        const struct config_row *row = &config_rows[i];
        int n = row->fallback[0] == '\0' ? snprintf(b->help[i], sizeof b->help[i], "%s", row->help)
                                         : snprintf(b->help[i], sizeof b->help[i],
                                                    "%s (default %s)", row->help, row->fallback);
        ensure(n > 0);
        ensure((size_t)n < sizeof b->help[i]);
        b->options[i] = (struct arg_option){.name = row->flag,
                                            .type = ARG_TEXT,
                                            .target = &b->flags[i],
                                            .value = values[row->type],
                                            .help = b->help[i],
                                            .group = group_headings[row->group]};
    }
    fill_switches(b);
    struct arg_option *own = &b->options[CONFIG_KEY_COUNT + SWITCH_COUNT];
    own[0] = (struct arg_option){.name = "config",
                                 .type = ARG_TEXT,
                                 .target = &b->file,
                                 .value = "FILE",
                                 .help = "read settings from FILE, JSON with comments"};
    own[1] = (struct arg_option){.name = "check-config",
                                 .type = ARG_SWITCH,
                                 .target = &b->check,
                                 .help = "validate the settings and exit with 0 or 2"};
    own[2] = (struct arg_option){.name = "print-config",
                                 .type = ARG_SWITCH,
                                 .target = &b->print,
                                 .help = "print the effective settings as JSON and exit"};
}

/* --no-NAME is --NAME off; both are a mistake. */
static int take_switches(struct begin *b, struct err *e)
{
    for (unsigned i = 0; i < CONFIG_KEY_COUNT; i++) {
        if (b->off[i] && b->flags[i] != NULL) {
            return err_set(e, ERR_USAGE, "--%s and --no-%s are both given", config_rows[i].flag,
                           config_rows[i].flag);
        }
        if (b->off[i]) {
            b->flags[i] = "off";
        }
    }
    return 0;
}

bool config_begin(struct config *c, const char *verb, const char *about, int argc, char **argv,
                  int *exit_code)
{
    struct begin b;
    fill_options(&b);
    const struct arg_verb table = {
        .name = verb,
        .operands = "",
        .about = about,
        .more = "Each --some-key is also some_key in the file and TALLYMAN_SOME_KEY in the "
                "environment.\n"
                "Flags override the environment, which overrides the file.\n"
                "--no-NAME stands for --NAME off.\n",
        .options = b.options,
        .option_count = OPTION_COUNT,
        .groups = group_headings,
    };
    struct args args;
    if (!args_begin(&table, argc, argv, &args, exit_code)) {
        return false;
    }
    struct err e = {0};
    *c = (struct config){0};
    int r = take_switches(&b, &e);
    r = r != 0 ? r : misspelt_check_environment(&e);
    if (r == 0) {
        r = config_load(c, b.flags, b.file, &e);
    }
    if (r != 0) {
        output_error(verb, "%s", e.text);
        config_free(c);
        *exit_code = r == ERR_USAGE ? EXIT_USAGE : EXIT_FAILED;
        return false;
    }
    if (!b.check && !b.print) {
        return true;
    }
    *exit_code = EXIT_DONE;
    const struct problem_kind *problems[CONFIG_PROBLEMS_MAX];
    for (size_t i = 0, n = b.check ? config_problems(c, problems) : 0; i < n; i++) {
        output_error(verb, "warning: %s. %s", problems[i]->title, problems[i]->remedy);
    }
    if (b.print) {
        struct buf text;
        buf_init(&text, 0);
        config_print(c, &text);
        output_put(buf_slice(&text));
        *exit_code = text.failed ? EXIT_FAILED : EXIT_DONE;
        buf_free(&text);
    }
    *exit_code = output_close(verb, *exit_code);
    config_free(c);
    return false;
}

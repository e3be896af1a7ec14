/* tallyman setup: configures an installed server and its TLS proxy for a public address.
 *
 * It checks everything before it writes. The proxy's file comes last, so that an interrupted run
 * cannot expose a server that has no token. */
#include <errno.h>
#include <stdio.h>
#include <unistd.h>

#include "cli/setup_pool.h"
#include "cli/setup_proxy.h"
#include "cli/verbs.h"
#include "config/setup_settings.h"
#include "os/access.h"
#include "os/install.h"
#include "term/args.h"
#include "term/output.h"

struct proxy {
    const char *name; /* also of its Debian package and its systemd unit */
    const char *path;
    int (*plan)(struct setup_section *section, const struct setup_site *site, struct err *e);
};

static const struct proxy proxies[] = {
    {"caddy", "/etc/caddy/Caddyfile", setup_plan_caddy},
    {"nginx", "/etc/nginx/conf.d/tallyman.conf", setup_plan_nginx},
    {"none", NULL, NULL},
};

struct setup {
    const struct proxy *proxy;
    struct setup_site site;
    struct setup_settings settings;
    struct setup_section proxy_file;
    char settings_path[OS_PATH_BYTES];
    bool dry_run;
};

static int choose_proxy(struct setup *s, const char *name, struct err *e)
{
    for (size_t i = 0; i < sizeof proxies / sizeof *proxies; i++) {
        s->proxy = strcmp(name, proxies[i].name) == 0 ? &proxies[i] : s->proxy;
    }
    if (s->proxy == NULL) {
        return err_set(e, ERR_USAGE, "--proxy must be caddy, nginx or none, not \"%.60s\"", name);
    }
    if ((s->site.certificate == NULL) != (s->site.key == NULL)) {
        return err_set(e, ERR_USAGE, "--certificate and --certificate-key go together");
    }
    if (s->proxy->plan == NULL && (s->proxy_file.path != NULL || s->site.certificate != NULL)) {
        return err_set(e, ERR_USAGE, "--proxy none takes no --proxy-config or --certificate");
    }
    s->proxy_file.path = s->proxy_file.path != NULL ? s->proxy_file.path : s->proxy->path;
    return 0;
}

static int find_settings(struct setup *s, const char *given, struct err *e)
{
    if (given == NULL) {
        return config_installed_settings(s->settings_path, sizeof s->settings_path)
                   ? 0
                   : err_set(e, ERR_USAGE,
                             "this program has no installed settings; name a file with --config");
    }
    return path_absolute(s->settings_path, given, e);
}

/* `package` provides the file's directory, or is NULL. */
static int check_writable(const char *path, const char *package, struct err *e)
{
    char directory[OS_PATH_BYTES];
    int r = os_check_writable_directory(os_directory_of(path, directory));

    if (r == -ENOENT && package != NULL) {
        return err_set(e, ERR_REFUSED,
                       "%.150s does not exist. Install the proxy (apt-get install %s), or pass "
                       "--proxy or --proxy-config",
                       directory, package);
    }
    return r == 0 ? 0 : err_os(e, r, "write to", directory);
}

static int check_targets(const struct setup *s, struct err *e)
{
    int r = s->settings.token_missing ? check_writable(s->settings.token_path, NULL, e) : 0;

    if (r == 0 && setup_section_changes(&s->settings.section)) {
        r = check_writable(s->settings_path, NULL, e);
    }
    if (r == 0 && setup_section_changes(&s->proxy_file)) {
        r = check_writable(s->proxy_file.path, s->proxy->name, e);
    }
    return r;
}

static void show(const struct setup_section *section)
{
    if (!setup_section_changes(section)) {
        output_printf("%s is up to date.\n\n", section->path);
        return;
    }
    output_printf("%s %s:\n", section->found ? "Replace setup's section of" : "Add to",
                  section->path);
    output_put(buf_slice(&section->wanted));
    output_printf("\n");
}

static int apply(const struct setup *s, struct err *e)
{
    int r = setup_settings_prepare(&s->settings, e);

    if (r == 0 && setup_section_changes(&s->settings.section)) {
        r = setup_section_write(&s->settings.section, e);
    }
    if (r == 0 && setup_section_changes(&s->proxy_file)) {
        r = setup_section_write(&s->proxy_file, e);
    }
    return r;
}

/* A restart closes the public port, which matters once the proxy serves the site. */
static void print_next_step(const struct setup *s)
{
    output_printf("Done. To apply it, run: sudo systemctl restart tallyman");
    if (s->proxy->plan != NULL) {
        output_printf("%s %s", s->proxy_file.found ? " && sudo systemctl reload" : "",
                      s->proxy->name);
    }
    output_printf("\n");
}

static int run(struct setup *s, struct err *e)
{
    bool has_proxy = s->proxy->plan != NULL;
    int r = setup_settings_plan(&s->settings, s->settings_path, s->site.url, e);

    s->site.upstream = s->settings.upstream;
    s->site.pool_size = setup_pool_size(&s->settings.file);
    r = r != 0 || !has_proxy ? r : s->proxy->plan(&s->proxy_file, &s->site, e);
    r = r != 0 || s->dry_run ? r : check_targets(s, e);
    if (r != 0) {
        return r;
    }
    output_printf(
        s->settings.token_missing
            ? "Create the token %s. Clients of the history and /metrics will need it or a key.\n\n"
            : "Keep the token %s.\n\n",
        s->settings.token_path);
    show(&s->settings.section);
    if (has_proxy) {
        show(&s->proxy_file);
    }
    if (s->dry_run) {
        output_printf("Nothing was written, because of --dry-run.\n");
        return 0;
    }
    r = apply(s, e);
    if (r == 0) {
        print_next_step(s);
    }
    return r;
}

int verb_setup(int argc, char **argv)
{
    struct setup s = {.proxy_file = {.comment = "#"}};
    const char *url = NULL, *proxy = "caddy", *config = NULL;
    const struct arg_option options[] = {
        OPTION_TEXT("public-url", &url, "URL",
                    "the address that clients use: https://HOST or https://HOST:PORT"),
        OPTION_TEXT("proxy", &proxy, "NAME",
                    "caddy (default), nginx, or none to write only the settings"),
        OPTION_TEXT("proxy-config", &s.proxy_file.path, "FILE",
                    "default: /etc/caddy/Caddyfile or /etc/nginx/conf.d/tallyman.conf"),
        OPTION_TEXT("certificate", &s.site.certificate, "FILE",
                    "your own certificate chain; default: Caddy obtains one, nginx uses certbot's"),
        OPTION_TEXT("certificate-key", &s.site.key, "FILE", "its private key"),
        OPTION_TEXT("config", &config, "FILE",
                    "the server's settings file; default: the installed one"),
        OPTION_SWITCH("dry-run", &s.dry_run, "show the changes and write nothing"),
    };
    const struct arg_verb verb = {
        .name = "setup",
        .operands = "",
        .about =
            "Prepares the server for a public address. Creates a token if there is none, and adds\n"
            "one marked section to the settings and one to the proxy's configuration. It keeps\n"
            "the rest of both files, and refuses to replace a section that you have edited.\n",
        ARG_OPTIONS(options)};
    struct args args;
    struct err e = {0};
    int code = EXIT_DONE;

    if (!args_begin(&verb, argc, argv, &args, &code)) {
        return code;
    }
    int r = url != NULL ? setup_site_parse(&s.site, url, &e)
                        : err_set(&e, ERR_USAGE, "--public-url is missing");
    r = r != 0 ? r : choose_proxy(&s, proxy, &e);
    r = r != 0 ? r : find_settings(&s, config, &e);
    r = r != 0 ? r : run(&s, &e);
    if (r != 0) {
        output_error("setup", "%s%s", e.text, e.os_errno == EACCES ? "; run it with sudo" : "");
        code = r == ERR_USAGE ? EXIT_USAGE : EXIT_FAILED;
    }
    setup_settings_free(&s.settings);
    setup_section_free(&s.proxy_file);
    return output_close("setup", code);
}

/* Adds only the settings that the operator has not set, and refuses those that conflict. */
#include "config/setup_settings.h"

#include <arpa/inet.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/hash.h"
#include "config/config_internal.h"
#include "http/conn.h"
#include "http/forwarded.h"
#include "os/install.h"
#include "os/os.h"
#include "json/read.h"
#include "json/write.h"

#define TOKEN_RANDOM_BYTES 32

struct setting {
    const char *name, *value;
    bool own_value_works; /* if the operator has set it outside the section */
};

static bool is_set(const char *text)
{
    return text != NULL && text[0] != '\0';
}

static int find_upstream(struct setup_settings *s, struct err *e)
{
    const char *listen =
        s->file.listen != NULL ? s->file.listen : config_rows[CONFIG_LISTEN].fallback;
    const char *port = strrchr(listen, ':');

    if (port == NULL || strtoul(port + 1, NULL, 10) == 0 ||
        !http_host_is_loopback(slice_cstr(listen))) {
        return err_set(e, ERR_REFUSED,
                       "listen is \"%.60s\" in %.120s. Set it to a loopback address with a fixed "
                       "port, such as 127.0.0.1:8080, so that clients cannot bypass TLS",
                       listen, s->section.path);
    }
    if (slice_starts(slice_cstr(listen), SLICE("localhost:"))) {
        (void)snprintf(s->upstream, sizeof s->upstream, "127.0.0.1%s", port);
    } else {
        (void)snprintf(s->upstream, sizeof s->upstream, "%s", listen);
    }
    return 0;
}

static int find_token(struct setup_settings *s, struct err *e)
{
    const char *path = s->section.path;
    const char *named =
        is_set(s->file.token_file) ? s->file.token_file : s->file.optional_token_file;

    if (is_set(named)) {
        (void)snprintf(s->token_path, sizeof s->token_path, "%s", named);
    } else {
        (void)snprintf(s->token_path, sizeof s->token_path, "%.*s/token",
                       (int)(strrchr(path, '/') - path), path);
    }
    int r = os_stat(s->token_path, &(struct os_stat){0});
    s->token_missing = r == -ENOENT;
    if (r != 0) {
        return s->token_missing ? 0 : err_os(e, r, "examine", s->token_path);
    }
    if (is_set(s->file.data) && !os_owner_can_read(s->file.data, s->token_path)) {
        return err_set(e, ERR_REFUSED,
                       "the owner of %.100s cannot read the token %.100s, so the server would not "
                       "start. Give the file to that user with chown",
                       s->file.data, s->token_path);
    }
    return 0;
}

static bool is_trusted(const char *list, bool ipv6)
{
    struct http_networks networks;
    uint8_t address[16];
    struct err e;

    return list != NULL && http_networks_parse(list, &networks, &e) == 0 &&
           inet_pton(AF_INET6, ipv6 ? "::1" : "::ffff:127.0.0.1", address) == 1 &&
           http_networks_have(&networks, address);
}

/* `own` is the file without the section and without comments. */
static int fill_section(struct setup_settings *s, struct slice own, const char *url, struct err *e)
{
    const struct config *c = &s->file;
    bool ipv6 = s->upstream[0] == '[';
    const struct setting settings[] = {
        {"public_url", url, is_set(c->public_url) && strcmp(c->public_url, url) == 0},
        {"issuer", url, true},
        {"trusted_proxies", ipv6 ? "::1" : "127.0.0.1", is_trusted(c->trusted_proxies, ipv6)},
        {"token_file", s->token_path, is_set(c->token_file)},
    };
    struct buf *out = &s->section.wanted;
    struct json_iter members = json_iter_object(own);
    struct slice name, value;

    for (size_t i = 0; i < sizeof settings / sizeof *settings; i++) {
        const struct setting *want = &settings[i];

        if (!json_member(own, slice_cstr(want->name), &value)) {
            buf_printf(out, "%s  \"%s\": ", out->len > 0 ? ",\n" : "", want->name);
            json_put_string(out, slice_cstr(want->value));
        } else if (!want->own_value_works) {
            return err_set(
                e, ERR_REFUSED,
                "%.100s sets %s to %.*s, but it needs \"%.80s\". Change or remove that line",
                s->section.path, want->name, value.len > 60 ? 60 : (int)value.len, value.ptr,
                want->value);
        }
    }
    if (out->len > 0) {
        buf_put_cstr(out, json_next_member(&members, &name, &value) ? ",\n" : "\n");
    }
    return 0;
}

/* The section holds the object's first fields, so that its commas do not depend on other lines. */
static int plan_section(struct setup_settings *s, const char *url, struct err *e)
{
    struct setup_section *section = &s->section;
    struct buf own = {0};

    buf_put_slice(&own, buf_slice(&section->rest));
    int r = own.failed ? err_set(e, ERR_NO_MEMORY, "out of memory")
                       : config_strip_comments(own.ptr, own.len, e);
    struct slice object = slice_trim(buf_slice(&own));
    size_t first = (size_t)(object.ptr - own.ptr) + 1;
    if (r == 0 && (!slice_starts(object, SLICE("{")) || object.len < 2 ||
                   (section->found &&
                    (section->at < first ||
                     slice_trim(slice_of(own.ptr + first, section->at - first)).len > 0)))) {
        r = err_set(e, ERR_REFUSED, "move setup's section of %.150s back to just after the \"{\"",
                    section->path);
    }
    if (r == 0) {
        section->at = section->found ? section->at : first + (own.ptr[first] == '\n');
        r = fill_section(s, object, url, e);
    }
    buf_free(&own);
    return r;
}

static int set_default(struct config *c, enum config_key key, struct err *e)
{
    return config_set(c, key, slice_cstr(config_rows[key].fallback), CONFIG_FROM_DEFAULT, e);
}

int setup_settings_plan(struct setup_settings *s, const char *path, const char *public_url,
                        struct err *e)
{
    *s = (struct setup_settings){.section = {.path = path, .comment = "  //"}};
    int r = setup_section_read(&s->section, e);

    r = r != 0 ? r : set_default(&s->file, CONFIG_CONNECTIONS_MAX, e);
    r = r != 0 ? r : set_default(&s->file, CONFIG_IDLE_TIMEOUT_MS, e);
    r = r != 0 ? r : config_read_file(&s->file, path, e);
    if (r == 0 && s->file.proxy_authenticates) {
        r = err_set(e, ERR_REFUSED,
                    "%.150s turns on proxy_authenticates, but setup protects the server with a "
                    "token instead. Remove that line",
                    path);
    }
    r = r != 0 ? r : find_upstream(s, e);
    r = r != 0 ? r : find_token(s, e);
    return r != 0 ? r : plan_section(s, public_url, e);
}

static int create_token(const struct setup_settings *s, struct err *e)
{
    uint8_t random[TOKEN_RANDOM_BYTES];
    char text[2 * TOKEN_RANDOM_BYTES + 1];
    int r = os_random(random, sizeof random);

    if (r != 0) {
        return err_os(e, r, "generate", s->token_path);
    }
    hex_encode(text, random, sizeof random);
    text[sizeof text - 1] = '\n';
    r = os_install_file(s->token_path, slice_of(text, sizeof text), 0600,
                        is_set(s->file.data) ? s->file.data : s->section.path, e);
    explicit_bzero(random, sizeof random);
    explicit_bzero(text, sizeof text);
    return r;
}

int setup_settings_prepare(const struct setup_settings *s, struct err *e)
{
    const char *flags[CONFIG_KEY_COUNT] = {
        [CONFIG_TOKEN_FILE] = s->token_path,
        [CONFIG_TRUSTED_PROXIES] = is_set(s->file.trusted_proxies) ? NULL : "127.0.0.1"};
    struct config loaded;
    int r = s->token_missing ? create_token(s, e) : 0;

    if (r == 0) {
        r = config_load(&loaded, flags, s->section.path, e);
        config_free(&loaded);
    }
    return r;
}

void setup_settings_free(struct setup_settings *s)
{
    setup_section_free(&s->section);
    config_free(&s->file);
}

/* examples/caddy.conf, examples/nginx.conf and compose.yaml show this output; tests check them. */
#include "cli/setup_proxy.h"

#include <stdio.h>

#include "base/text.h"
#include "cli/setup_pool.h"
#include "os/os.h"
#include "term/args.h"

#define ALPHANUMERIC "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
#define HOST_BYTES   ALPHANUMERIC ".-"
#define PATH_BYTES   ALPHANUMERIC "./_+@-" /* these need no quoting in either proxy */

#define SCRIPTS_POOL_DIVISOR 8 /* Caddy has a second pool for scripts */

int setup_site_parse(struct setup_site *site, const char *url, struct err *e)
{
    static const char scheme[] = "https://";
    char digits[8] = "443";
    uint64_t port = 0;

    if (strncasecmp(url, scheme, strlen(scheme)) != 0) {
        return err_set(e, ERR_USAGE, "--public-url must begin with https://");
    }
    const char *host = url + strlen(scheme);
    size_t length = strspn(host, HOST_BYTES);
    const char *rest = host + length;
    if (*rest == ':') {
        size_t count = strspn(rest + 1, "0123456789");
        (void)snprintf(digits, sizeof digits, "%.*s", (int)count, rest + 1);
        rest += 1 + count;
    }
    if (length == 0 || length >= sizeof site->host || strchr(".-", host[0]) != NULL ||
        strchr(".-", host[length - 1]) != NULL || memmem(host, length, "..", 2) != NULL ||
        !args_u64(digits, &port) || port == 0 || port > UINT16_MAX || rest[*rest == '/'] != '\0') {
        return err_set(e, ERR_USAGE,
                       "--public-url must be https://HOST or https://HOST:PORT, with an ASCII host "
                       "name and no path");
    }
    for (size_t i = 0; i < length; i++) {
        site->host[i] = (char)ascii_lower(host[i]);
    }
    site->host[length] = '\0';
    site->port = (unsigned)port;
    int n = snprintf(site->url, sizeof site->url, "%s%s", scheme, site->host);
    if (port != 443) {
        (void)snprintf(site->url + n, sizeof site->url - (size_t)n, ":%u", site->port);
    }
    return 0;
}

/* A proxy whose certificate is missing does not start, which would stop its other sites too. */
static int check_certificate(const char *certificate, const char *key, struct err *e)
{
    const char *const paths[] = {certificate, key};

    for (size_t i = 0; i < 2; i++) {
        if (paths[i][0] != '/' || paths[i][strspn(paths[i], PATH_BYTES)] != '\0') {
            return err_set(e, ERR_USAGE,
                           "\"%.150s\" must be an absolute path of letters, digits and ./_+@-",
                           paths[i]);
        }
        int r = os_stat(paths[i], &(struct os_stat){0});
        if (r != 0) {
            return err_set(e, ERR_REFUSED,
                           "%.150s: %s. Obtain a certificate first, or name yours with "
                           "--certificate and --certificate-key",
                           paths[i], strerror(-r));
        }
    }
    return 0;
}

/* Takes the next line from *text, without its comment. */
static struct slice next_line(struct slice *text)
{
    struct slice line = text_take_until(text, '\n');

    return text_take_until(&line, '#');
}

static bool names_host(struct slice line, const char *host)
{
    size_t start = 0;

    for (size_t i = 0; i <= line.len; i++) {
        if (i == line.len || strchr(HOST_BYTES, line.ptr[i]) == NULL) {
            if (slice_eq_fold(slice_of(line.ptr + start, i - start), slice_cstr(host))) {
                return true;
            }
            start = i + 1;
        }
    }
    return false;
}

/* Refuses a file in which one more site would be an error or have no effect. */
static int check_other_sites(const struct setup_section *s, const char *host, bool caddy,
                             struct err *e)
{
    bool first = true;

    for (struct slice text = buf_slice(&s->rest); text.len > 0;) {
        struct slice line = next_line(&text), words = slice_trim(line);

        if (words.len == 0 || slice_starts(words, SLICE("import "))) {
            continue;
        }
        bool address = caddy ? words.ptr == line.ptr : slice_starts(words, SLICE("server_name"));
        if (address && names_host(words, host)) {
            return err_set(e, ERR_REFUSED,
                           "%.120s already has a site for %.100s. Remove it, or keep it and pass "
                           "--proxy none",
                           s->path, host);
        }
        if (caddy && first && strchr("{,", words.ptr[words.len - 1]) == NULL) {
            return err_set(e, ERR_REFUSED,
                           "the site in %.150s has no braces, so Caddy accepts no second one. Put "
                           "its directives between { and }",
                           s->path);
        }
        first = false;
    }
    return 0;
}

/* Ends a reverse_proxy directive, from within its transport. */
static void put_caddy_pool(struct buf *out, unsigned size)
{
    if (size == 0) {
        buf_put_cstr(out, "\t\t\tkeepalive off\n");
    } else {
        buf_printf(out, "\t\t\tkeepalive %ums\n\t\t\tkeepalive_idle_conns_per_host %u\n",
                   SETUP_POOL_IDLE_MS, size);
    }
    buf_put_cstr(out, "\t\t}\n\t}\n");
}

int setup_plan_caddy(struct setup_section *section, const struct setup_site *site, struct err *e)
{
    int r = setup_section_read(section, e);

    r = r != 0 ? r : check_other_sites(section, site->host, true, e);
    buf_printf(&section->wanted, "%s {\n", site->url);
    if (r == 0 && site->certificate != NULL) {
        r = check_certificate(site->certificate, site->key, e);
        buf_printf(&section->wanted, "\ttls %s %s\n", site->certificate, site->key);
    }
    /* Caddy streams both ways and replaces X-Forwarded-* by default. */
    buf_printf(&section->wanted,
               "\t# A page can wait for these scripts, so give up on them quickly.\n"
               "\t@scripts path_regexp ^/(static|array)/.*[.]js$\n"
               "\treverse_proxy @scripts %s {\n"
               "\t\tlb_try_duration 2s\n"
               "\t\theader_up -Forwarded\n"
               "\t\ttransport http {\n"
               "\t\t\tdial_timeout 2s\n"
               "\t\t\tresponse_header_timeout 2s\n",
               site->upstream);
    put_caddy_pool(&section->wanted, site->pool_size / SCRIPTS_POOL_DIVISOR);
    buf_printf(&section->wanted,
               "\t# Caddy can retry only a body that it has read: here, a POST under 1 MB.\n"
               "\t@small {\n"
               "\t\tmethod POST\n"
               "\t\theader_regexp Content-Length ^[0-9]{1,6}$\n"
               "\t}\n"
               "\tvars @small body {http.request.body}\n"
               "\treverse_proxy %s {\n"
               "\t\t# Retry a refused connection while Tallyman restarts.\n"
               "\t\tlb_try_duration 60s\n"
               "\t\t# A client must not name its own address.\n"
               "\t\theader_up -Forwarded\n"
               "\t\t# A CDN's list of addresses tells visitors apart, but decides no limit.\n"
               "\t\theader_up X-Original-Forwarded-For {header.X-Forwarded-For}\n"
               "\t\ttransport http {\n"
               "\t\t\t# Reuse connections, and close idle ones before a stopping Tallyman does.\n",
               site->upstream);
    put_caddy_pool(&section->wanted, site->pool_size);
    buf_put_cstr(&section->wanted, "}\n");
    return r;
}

/* Returns what proxy_pass must name. From 1.29.7 on, nginx gives every `upstream` block a pool, so
 * a site without one has no such block. */
static const char *put_nginx_upstream(struct setup_section *section, const struct setup_site *site,
                                      const char *name)
{
    struct buf *out = &section->wanted;
    unsigned workers = setup_nginx_workers(section->path);

    if (site->pool_size < workers) {
        buf_put_cstr(out, "# connections_max or idle_timeout_ms is too low for keepalive.\n");
        return site->upstream;
    }
    buf_printf(out,
               "upstream %s {\n"
               "    server %s;\n"
               "    # A quarter of connections_max, divided by worker_processes (%u).\n"
               "    keepalive %u;\n"
               "    # Close idle connections before a stopping Tallyman does.\n"
               "    keepalive_timeout %ums;\n"
               "}\n\n",
               name, site->upstream, workers, site->pool_size / workers, SETUP_POOL_IDLE_MS);
    return name;
}

int setup_plan_nginx(struct setup_section *section, const struct setup_site *site, struct err *e)
{
    char certbot[2][SETUP_HOST_SIZE + 40], name[SETUP_HOST_SIZE + 20];

    /* All sites of one nginx share the names of upstreams. */
    (void)snprintf(name, sizeof name, "tallyman_%s_%u", site->host, site->port);
    (void)snprintf(certbot[0], sizeof certbot[0], "/etc/letsencrypt/live/%s/fullchain.pem",
                   site->host);
    (void)snprintf(certbot[1], sizeof certbot[1], "/etc/letsencrypt/live/%s/privkey.pem",
                   site->host);
    const char *certificate = site->certificate != NULL ? site->certificate : certbot[0];
    const char *key = site->certificate != NULL ? site->key : certbot[1];
    int r = setup_section_read(section, e);

    r = r != 0 ? r : check_other_sites(section, site->host, false, e);
    r = r != 0 ? r : check_certificate(certificate, key, e);
    const char *upstream = put_nginx_upstream(section, site, name);
    buf_printf(
        &section->wanted,
        "limit_conn_zone $binary_remote_addr zone=%s_clients:1m;\n"
        "\n"
        "server {\n"
        "    listen %u ssl http2;\n"
        "    listen [::]:%u ssl http2;\n"
        "    server_name %s;\n"
        "    ssl_certificate %s;\n"
        "    ssl_certificate_key %s;\n"
        "    ssl_protocols TLSv1.2 TLSv1.3;\n"
        "\n"
        "    # An open request takes two of worker_connections, so one client must not have them "
        "all.\n"
        "    limit_conn %s_clients 256;\n"
        "\n"
        "    location / {\n"
        "        proxy_pass http://%s;\n"
        "        proxy_http_version 1.1;\n"
        "        proxy_set_header Connection \"\";\n"
        "        proxy_set_header Host $http_host;\n"
        "        proxy_set_header X-Forwarded-Proto $scheme;\n"
        "        proxy_set_header X-Forwarded-Host $http_host;\n"
        "        proxy_set_header X-Forwarded-For $remote_addr;\n"
        "        proxy_set_header Forwarded \"\";  # a client must not name its own address\n"
        "        # A CDN's list of addresses tells visitors apart, but decides no limit.\n"
        "        proxy_set_header X-Original-Forwarded-For $http_x_forwarded_for;\n"
        "        client_max_body_size 0;         # Tallyman enforces its own limits\n"
        "        client_body_buffer_size 4m;     # what HTTP/2 can upload per round trip\n"
        "        proxy_request_buffering off;    # an interrupted upload keeps its progress\n"
        "        proxy_buffering off;            # replay and follow stream their responses\n"
        "        proxy_read_timeout 1h;          # verifying a large file takes time\n"
        "\n"
        "        # A page can wait for these scripts, so give up on them quickly.\n"
        "        location ~ ^/(static|array)/.*[.]js$ {\n"
        "            proxy_pass http://%s;\n"
        "            proxy_connect_timeout 2s;\n"
        "            proxy_read_timeout 2s;\n"
        "        }\n"
        "    }\n"
        "}\n",
        name, site->port, site->port, site->host, certificate, key, name, upstream, upstream);
    return r;
}

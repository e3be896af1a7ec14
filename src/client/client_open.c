/* Where the server is, who asks, and the small pieces around a request. The token lives in one
 * buffer of the client and, while a request runs, in libcurl's header list; both are overwritten.
 * A token from a pipe is also kept until the process exits. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/stat.h>
#include <sys/un.h>

#include "base/ensure.h"
#include "base/thread.h"
#include "client/client_internal.h"
#include "config/config.h"
#include "config/token.h"
#include "os/os.h"
#include "term/version.h"

#define SOCKET_NAME   "tallyman.sock"
#define BEARER_PREFIX "Authorization: Bearer "

/* Only what cannot hide a secret or change where the token goes: scheme, host, port, path. */
static int check_url(const char *url, struct err *e)
{
    const char *rest = NULL;
    if (strncasecmp(url, "http://", 7) == 0) {
        rest = url + 7;
    } else if (strncasecmp(url, "https://", 8) == 0) {
        rest = url + 8;
    } else {
        return err_set(e, ERR_USAGE, "--url: must begin with http:// or https://");
    }
    if (strchr(rest, '@') != NULL) {
        return err_set(e, ERR_USAGE,
                       "--url: must not contain a user name or a secret; use --token-file");
    }
    if (rest[0] == '\0' || rest[0] == '/' || strpbrk(rest, "?# \t\r\n\\") != NULL) {
        return err_set(e, ERR_USAGE, "--url: must be http://HOST:PORT, without a query");
    }
    return 0;
}

static int use_url(struct client *c, const char *url, struct err *e)
{
    int r = check_url(url, e);
    if (r != 0) {
        return r;
    }
    size_t len = strlen(url);
    while (url[len - 1] == '/') {
        len--;
    }
    c->base = strndup(url, len);
    c->where = strndup(url, len);
    return 0;
}

static int use_socket(struct client *c, const char *data, struct err *e)
{
    size_t size = strlen(data) + sizeof "/" SOCKET_NAME;
    size_t max = sizeof((struct sockaddr_un *)NULL)->sun_path;
    if (size > max) {
        return err_set(
            e, ERR_USAGE,
            "--data: %.100s/%s is longer than the %zu bytes a socket's path may have; use a "
            "shorter or relative path, or --url",
            data, SOCKET_NAME, max - 1);
    }
    c->base = strdup("http://localhost");
    c->socket_path = malloc(size);
    c->where = malloc(size);
    if (c->socket_path != NULL && c->where != NULL) {
        (void)snprintf(c->socket_path, size, "%s/%s", data, SOCKET_NAME);
        (void)snprintf(c->where, size, "%s/%s", data, SOCKET_NAME);
    }
    return 0;
}

/* A command opens a client for each request. A regular file is read each time, so that a long
 * command sees a new token. A pipe can be read only once, so its token or error is kept. A process
 * has only one --token-file. */
static int read_token_file(const char *file, struct buf *token, struct err *e)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    static struct {
        bool was_read;
        int result;
        struct buf token;
        struct err error;
    } piped;
    struct os_stat st;

    mutex_lock(&lock);
    if (!piped.was_read && os_stat(file, &st) == 0 && !S_ISREG(st.mode)) {
        piped.result = bearer_from_file(file, &piped.token, &piped.error);
        piped.was_read = true;
    }
    bool is_piped = piped.was_read;
    mutex_unlock(&lock);
    if (!is_piped) {
        return bearer_from_file(file, token, e);
    }
    if (piped.result != 0) {
        return err_set(e, piped.result, "%s", piped.error.text);
    }
    buf_put_slice(token, buf_slice(&piped.token));
    return 0;
}

static int use_token(struct client *c, const char *file, struct err *e)
{
    struct buf token;
    buf_init(&token, BEARER_BYTES_MAX);
    int r = 0;
    const char *env = getenv("TALLYMAN_TOKEN");
    if (file != NULL) {
        r = read_token_file(file, &token, e);
    } else if (env != NULL && env[0] != '\0') {
        if (token_valid(slice_cstr(env), BEARER_BYTES_MAX)) {
            buf_put_cstr(&token, env);
        } else if (c->socket_path == NULL) { /* the socket usually needs no token */
            r = err_set(e, ERR_USAGE,
                        "TALLYMAN_TOKEN: the token must be 1 to %d visible ASCII characters",
                        BEARER_BYTES_MAX);
        }
    }
    if (r == 0 && token.len > 0 && buf_reserve(&c->authorization, token.len + 64)) {
        buf_put_cstr(&c->authorization, BEARER_PREFIX);
        buf_put_slice(&c->authorization, buf_slice(&token));
        buf_put_char(&c->authorization, '\0');
    }
    if (r == 0 && (token.failed || c->authorization.failed)) {
        r = err_set(e, ERR_NO_MEMORY, "out of memory");
    }
    token_forget(&token);
    return r;
}

int client_open(struct client **out, const struct client_target *target, struct err *e)
{
    ensure(target->timeout_s > 0);
    *out = NULL;
    if (target->url != NULL && target->data != NULL) {
        return err_set(e, ERR_USAGE, "--data and --url cannot be combined");
    }
    struct client *c = calloc(1, sizeof *c);
    if (c == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory");
    }
    c->verb = target->verb;
    c->timeout_s = target->timeout_s;
    c->retry_s = target->retry_s;
    (void)snprintf(c->agent, sizeof c->agent, "tallyman/%s", version_number());
    int r = 0;
    if (target->url != NULL) {
        r = use_url(c, target->url, e);
    } else {
        r = use_socket(c, target->data != NULL ? target->data : config_default_data(), e);
    }
    r = r == 0 ? use_token(c, target->token_file, e) : r;
    if (r == 0) {
        c->curl = outbound_new_handle();
    }
    bool whole = c->curl != NULL && c->base != NULL && c->where != NULL &&
                 (target->url != NULL || c->socket_path != NULL);
    if (r == 0 && !whole) {
        r = err_set(e, ERR_NO_MEMORY, "out of memory");
    }
    if (r != 0) {
        client_close(c);
        return r;
    }
    *out = c;
    return 0;
}

int client_copy(struct client **out, const struct client *from, struct err *e)
{
    struct client *c = malloc(sizeof *c);

    if (c == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory");
    }
    *c = *from;
    c->curl = outbound_new_handle();
    c->socket_path = from->socket_path != NULL ? strdup(from->socket_path) : NULL;
    c->base = strdup(from->base);
    c->where = strdup(from->where);
    c->authorization = (struct buf){0};
    buf_put_slice(&c->authorization, buf_slice(&from->authorization));
    if (c->curl == NULL || c->base == NULL || c->where == NULL || c->authorization.failed ||
        (c->socket_path == NULL && from->socket_path != NULL)) {
        client_close(c);
        return err_set(e, ERR_NO_MEMORY, "out of memory");
    }
    *out = c;
    return 0;
}

void client_close(struct client *c)
{
    if (c == NULL) {
        return;
    }
    curl_easy_cleanup(c->curl);
    token_forget(&c->authorization);
    free(c->socket_path);
    free(c->base);
    free(c->where);
    free(c);
}

const char *client_where(const struct client *c)
{
    return c->where;
}

/* Fetches the issuer's metadata and key set. Responses are bounded, and redirects are errors. */
#include "auth/issuer.h"

#include <stdio.h>

#include "auth/key_cache.h"
#include "base/log.h"
#include "base/text.h"
#include "base/thread.h"
#include "net/transfer.h"
#include "os/os.h"
#include "json/read.h"
#include "json/tolerant.h"

#define URL_SIZE           1100
#define DOCUMENT_BYTES_MAX (256u << 10)
#define FETCH_TIMEOUT_MS   10000

static struct {
    const char *url, *jwks_url;
    pthread_t thread;
    atomic_bool stop;
    pthread_mutex_t lock; /* guards cache and failure; no other lock is taken under it */
    pthread_cond_t changed;
    struct key_cache cache;
    struct err failure;
} issuer = {.lock = PTHREAD_MUTEX_INITIALIZER, .changed = PTHREAD_COND_INITIALIZER};

static uint64_t now_ms(void)
{
    return os_clock_mono_ns() / 1000000;
}

/* Replaces *response, which the caller frees. Any status but 200 is ERR_NOT_FOUND. */
static int fetch(const char *url, struct net_answer *response, struct err *e)
{
    const char *query = strchr(url, '?');
    const struct net_request request = {.query = query != NULL ? query + 1 : NULL,
                                        .total_ms = FETCH_TIMEOUT_MS,
                                        .answer_bytes_max = DOCUMENT_BYTES_MAX,
                                        .cancel = &issuer.stop};
    struct net *net = NULL;
    char base[URL_SIZE];

    net_answer_free(response);
    (void)snprintf(base, sizeof base, "%.*s", (int)strcspn(url, "?"), url);
    int r = net_open(&net, &(struct net_target){.url = base}, e);
    if (r == 0) {
        r = net_do(net, &request, response, e);
        net_close(net);
    }
    if (r == 0 && response->status != 200) {
        return err_set(e, ERR_NOT_FOUND, "%.250s returned HTTP %u", base, response->status);
    }
    return r;
}

/* OpenID Connect appends its well-known name to the issuer; RFC 8414 puts it before the path. */
static int fetch_metadata(struct net_answer *response, struct err *e)
{
    struct slice host = text_url_authority(issuer.url);
    int path = (int)(host.ptr + host.len - issuer.url), end = (int)strlen(issuer.url);
    char url[URL_SIZE];
    struct err second;

    end -= end > path && issuer.url[end - 1] == '/';
    (void)snprintf(url, sizeof url, "%.*s/.well-known/openid-configuration", end, issuer.url);
    int r = fetch(url, response, e);
    (void)snprintf(url, sizeof url, "%.*s/.well-known/oauth-authorization-server%.*s", path,
                   issuer.url, end - path, issuer.url + path);
    return r == ERR_NOT_FOUND && fetch(url, response, &second) == 0 ? 0 : r;
}

static int read_metadata(struct slice text, char jwks_url[URL_SIZE], struct err *e)
{
    struct slice metadata;
    char name[URL_SIZE];

    if (json_tolerant_check(text, &metadata, e) != 0 ||
        !json_member_text(metadata, SLICE("issuer"), name, sizeof name) ||
        !json_member_text(metadata, SLICE("jwks_uri"), jwks_url, URL_SIZE)) {
        return err_set(e, ERR_JSON, "the metadata is not JSON with issuer and jwks_uri");
    }
    if (strcmp(name, issuer.url) != 0) {
        return err_set(e, ERR_REFUSED, "oauth_issuer must equal the metadata's issuer, %.200s",
                       name);
    }
    if (!transfer_is_https(jwks_url) &&
        !(transfer_is_loopback(jwks_url) && transfer_is_loopback(issuer.url))) {
        return err_set(e, ERR_REFUSED, "the metadata's jwks_uri is not an https URL");
    }
    /* The sandbox may not allow that port. */
    if (net_url_port(jwks_url) != net_url_port(issuer.url)) {
        return err_set(e, ERR_REFUSED, "jwks_uri has another port; set oauth_jwks_url to %.200s",
                       jwks_url);
    }
    return 0;
}

/* NULL on failure. Logs the outcome if it differs from *previous. */
static struct jwks *fetch_keys(struct err *previous)
{
    struct net_answer response = {0};
    struct jwks *keys = NULL;
    struct err e = {0};
    char url[URL_SIZE];
    int r = 0;

    (void)snprintf(url, sizeof url, "%s", issuer.jwks_url);
    if (url[0] == '\0') {
        r = fetch_metadata(&response, &e);
        r = r != 0 ? r : read_metadata(buf_slice(&response.body), url, &e);
    }
    r = r != 0 ? r : fetch(url, &response, &e);
    r = r != 0 ? r : jwks_parse(buf_slice(&response.body), &keys, &e);
    net_answer_free(&response);
    if (r == 0) {
        (void)snprintf(e.text, sizeof e.text, "the issuer has %zu usable signing keys",
                       jwks_count(keys));
    }
    if (strcmp(e.text, previous->text) != 0 && !atomic_load(&issuer.stop)) {
        log_line(r == 0 && jwks_count(keys) != 0 ? LOG_INFO : LOG_WARN, "oauth", "%s%s",
                 r == 0 ? "" : "cannot fetch the issuer's keys: ", e.text);
    }
    *previous = e;
    return keys;
}

static void *refresh_keys(void *unused)
{
    struct err previous = {0};

    mutex_lock(&issuer.lock);
    while (!atomic_load(&issuer.stop)) {
        uint64_t due_ms = issuer.cache.due_ms;

        if (now_ms() < due_ms) {
            (void)cond_wait_until(&issuer.changed, &issuer.lock, due_ms * 1000000);
            continue;
        }
        mutex_unlock(&issuer.lock);
        struct jwks *keys = fetch_keys(&previous);
        mutex_lock(&issuer.lock);
        issuer.failure = keys != NULL && jwks_count(keys) != 0 ? (struct err){0} : previous;
        key_cache_update(&issuer.cache, keys, now_ms());
    }
    mutex_unlock(&issuer.lock);
    return unused;
}

int issuer_start(const char *url, const char *jwks_url, struct err *e)
{
    issuer.url = url;
    issuer.jwks_url = jwks_url;
    atomic_store(&issuer.stop, false);
    int failed = thread_start(&issuer.thread, "oauth", refresh_keys, NULL);
    return failed != 0 ? err_os(e, failed, "start thread", "oauth") : 0;
}

void issuer_stop(void)
{
    mutex_lock(&issuer.lock);
    atomic_store(&issuer.stop, true);
    cond_signal(&issuer.changed);
    mutex_unlock(&issuer.lock);
    thread_join(issuer.thread);
    jwks_free(issuer.cache.keys);
    issuer.cache = (struct key_cache){0};
    issuer.failure = (struct err){0};
}

void issuer_get_status(struct issuer_status *out)
{
    mutex_lock(&issuer.lock);
    uint64_t now = now_ms();
    *out = (struct issuer_status){.failure = issuer.failure};
    if (now < issuer.cache.expires_ms) {
        out->keys = jwks_count(issuer.cache.keys);
        out->valid_for_ms = issuer.cache.expires_ms - now;
    }
    mutex_unlock(&issuer.lock);
}

int issuer_verify(const struct jwt *token, struct err *e)
{
    mutex_lock(&issuer.lock);
    int r = key_cache_verify(&issuer.cache, token, now_ms(), e);
    if (r == ERR_ISSUER_UNAVAILABLE) {
        cond_signal(&issuer.changed);
    }
    mutex_unlock(&issuer.lock);
    return r;
}

/* Checks the cold tier's bucket with our own client, which names the cause of a failure; the
 * library does not. The result goes to a file that the server turns into a problem. */
#include <stdio.h>

#include "base/backoff.h"
#include "base/log.h"
#include "events/engine/cold.h"
#include "events/engine/files.h"
#include "net/s3.h"
#include "os/file.h"
#include "os/os.h"

#define STALL_MS    10000
#define TICK_MS     1000
#define REFRESH_MS  5000
#define INTERVAL_MS 60000
#define WRITE_EVERY 60 /* checks; each write leaves a version in a versioned bucket */

static bool discard(void *ctx, struct slice bytes)
{
    (void)ctx;
    (void)bytes;
    return true;
}

static int put(struct s3 *s3, const char *key, struct err *e)
{
    const struct s3_body body = s3_body_of(SLICE("Tallyman cold tier. Do not delete.\n"));
    int r = s3_put_new(s3, key, &body, e);

    return r == ERR_CONFLICT ? 0 : r;
}

static int send_requests(const struct cold *c, struct s3 *s3, enum cold_check what, struct err *e)
{
    char marker[S3_KEY_MAX], probe[S3_KEY_MAX];
    int r = 0;

    (void)snprintf(marker, sizeof marker, "%s%s/marker", c->prefix, c->id);
    (void)snprintf(probe, sizeof probe, "%sprobe-%s", c->prefix, c->id);
    if (what == COLD_CHECK_CLAIM) {
        return put(s3, marker, e);
    }
    r = s3_get(s3, marker, discard, NULL, e);
    if (r == ERR_NOT_FOUND && c->state == COLD_IN_USE) {
        return err_set(e, r, "the bucket has no %s; check cold_url", marker);
    }
    if (what == COLD_CHECK_READ || (r != 0 && r != ERR_NOT_FOUND)) {
        return r;
    }
    r = put(s3, probe, e);
    return r != 0 ? r : s3_delete(s3, probe, e);
}

int cold_connect(const struct cold *c, struct s3 **out, struct err *e)
{
    const struct s3_options options = {.location = &c->location,
                                       .access_key = c->keys.access,
                                       .secret_key = c->keys.secret,
                                       .session_token = c->keys.token,
                                       .retry_ms = 1500,
                                       .stall_ms = STALL_MS};

    if (c->keys_error.code != 0) {
        return err_set(e, ERR_FORBIDDEN, "%s", c->keys_error.text);
    }
    return s3_open(out, &options, e);
}

int cold_check(const struct cold *c, enum cold_check what, struct err *e)
{
    struct s3 *s3 = NULL;
    int r = cold_connect(c, &s3, e);

    r = r != 0 ? r : send_requests(c, s3, what, e);
    s3_close(s3);
    return r;
}

void cold_report(const struct cold *c, const struct err *failure)
{
    struct err e = {0};

    if (failure == NULL || failure->code == 0 || c->state == COLD_OFF || c->state == COLD_WAITING) {
        (void)os_unlink("../" COLD_ERROR_FILE);
    } else if (os_replace_in("..", COLD_ERROR_FILE, slice_cstr(failure->text), &e) != 0) {
        log_line(LOG_WARN, "engine", "%s", e.text);
    }
}

/* The sandbox denies reading the file, but not this. */
static bool keys_changed(const struct cold *c)
{
    struct os_stat now;

    return os_stat(c->credentials_file, &now) == 0 && now.size > 0 &&
           (now.inode != c->keys_stat.inode || now.mtime_ms != c->keys_stat.mtime_ms ||
            now.mode != c->keys_stat.mode);
}

const char *cold_watch(const struct cold *c)
{
    uint64_t failures = c->outage.code != 0;

    for (uint64_t round = 1;; round++) {
        uint64_t ms = failures > 0 ? backoff_ms(failures, TICK_MS, INTERVAL_MS) : INTERVAL_MS;
        struct err stale = {0};
        for (uint64_t waited = 0; waited < ms; waited += TICK_MS) {
            (void)os_poll_in(-1, TICK_MS);
            if (keys_changed(c)) {
                return "the cold tier's key file has changed";
            }
            if (failures == 0 && stale.code == 0 && waited % REFRESH_MS == 0 &&
                cold_cache_refresh(c, &stale) != 0) {
                log_line(LOG_WARN, "engine", "cannot update the cold tier's cache: %s", stale.text);
            }
        }
        struct err why = {0};
        bool write = failures > 0 || round % WRITE_EVERY == 0 || c->state != COLD_IN_USE;
        int r = cold_check(c, write ? COLD_CHECK_WRITE : COLD_CHECK_READ, &why);
        if (r == 0 && c->outage.code != 0) {
            return "the cold tier's bucket is available";
        }
        failures = r == 0 ? 0 : failures + 1;
        cold_report(c, r != 0 ? &why : stale.code != 0 ? &stale : &c->setup_error);
    }
}

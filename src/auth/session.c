/* The tables of sign-in codes and sessions. */
#include "auth/session.h"

#include "base/hash.h"
#include "os/os.h"
#include "store/projects/console_sessions.h"

struct entry {
    uint8_t hash[SHA256_LEN];
    uint64_t expires; /* 0 in an unused entry */
    uint64_t expires_max;
    struct caller caller;
};

static struct entry codes[SESSIONS_MAX], sessions[SESSIONS_MAX];
static uint64_t last_id;

static int make_secret(char out[SESSION_SECRET_SIZE], struct err *e)
{
    uint8_t bytes[SESSION_SECRET_SIZE / 2];

    if (os_random(bytes, sizeof bytes) < 0) {
        return err_set(e, ERR_INTERNAL_ERROR, "cannot read random bytes");
    }
    hex_encode(out, bytes, sizeof bytes);
    out[SESSION_SECRET_SIZE - 1] = '\0';
    return 0;
}

static void hash_pair(struct slice cookie, struct slice csrf, uint8_t out[SHA256_LEN])
{
    uint8_t both[2 * SHA256_LEN];

    sha256_once(cookie, both);
    sha256_once(csrf, both + SHA256_LEN);
    sha256_once(slice_of((const char *)both, sizeof both), out);
}

/* In a full table a credential replaces its own entries first, so it cannot sign everyone out. */
static struct entry *allocate(struct entry *table, const struct caller *caller, uint64_t now)
{
    struct entry *oldest = table, *own = NULL;

    for (struct entry *entry = table; entry < table + SESSIONS_MAX; entry++) {
        if (entry->expires <= now) {
            return entry;
        }
        if (entry->expires < oldest->expires) {
            oldest = entry;
        }
        if (entry->caller.kind == caller->kind && entry->caller.id == caller->id &&
            (own == NULL || entry->expires < own->expires)) {
            own = entry;
        }
    }
    return own != NULL ? own : oldest;
}

static struct entry *find(struct entry *table, const uint8_t hash[SHA256_LEN], uint64_t now)
{
    for (struct entry *entry = table; entry < table + SESSIONS_MAX; entry++) {
        if (now < entry->expires && memcmp(entry->hash, hash, SHA256_LEN) == 0) {
            return entry;
        }
    }
    return NULL;
}

int session_create_code(const struct caller *caller, uint64_t now, char code[SESSION_SECRET_SIZE],
                        struct err *e)
{
    if (make_secret(code, e) != 0) {
        return ERR_INTERNAL_ERROR;
    }
    struct entry *entry = allocate(codes, caller, now);
    *entry = (struct entry){.expires = now + SESSION_CODE_SECONDS * NS_PER_S, .caller = *caller};
    sha256_once(slice_cstr(code), entry->hash);
    return 0;
}

bool session_redeem_code(struct slice code, uint64_t now, struct caller *out)
{
    uint8_t hash[SHA256_LEN];

    sha256_once(code, hash);
    struct entry *entry = find(codes, hash, now);
    if (entry == NULL) {
        return false;
    }
    *out = entry->caller;
    entry->expires = 0;
    return true;
}

int session_create(const struct caller *caller, uint64_t now, struct session_secrets *out,
                   struct err *e)
{
    if (make_secret(out->cookie, e) != 0 || make_secret(out->csrf, e) != 0) {
        return ERR_INTERNAL_ERROR;
    }
    struct entry *entry = allocate(sessions, caller, now);
    *entry = (struct entry){.expires = now + SESSION_IDLE_SECONDS * NS_PER_S,
                            .expires_max = now + SESSION_MAX_SECONDS * NS_PER_S,
                            .caller = *caller};
    entry->caller.session = ++last_id;
    hash_pair(slice_cstr(out->cookie), slice_cstr(out->csrf), entry->hash);
    return 0;
}

bool session_find(struct slice cookie, struct slice csrf, uint64_t now, struct caller *out)
{
    uint64_t idle_end = now + SESSION_IDLE_SECONDS * NS_PER_S;
    uint8_t hash[SHA256_LEN];

    hash_pair(cookie, csrf, hash);
    struct entry *entry = find(sessions, hash, now);
    if (entry == NULL) {
        return false;
    }
    entry->expires = idle_end < entry->expires_max ? idle_end : entry->expires_max;
    *out = entry->caller;
    return true;
}

void session_end(uint64_t id)
{
    for (size_t i = 0; i < SESSIONS_MAX; i++) {
        if (sessions[i].caller.session == id) {
            sessions[i] = (struct entry){0};
        }
    }
}

int session_remember(struct store *store, const struct caller *caller, struct session_secrets *out,
                     struct err *e)
{
    struct console_session session = {.project = caller->project, .key = caller->id};

    if (make_secret(out->cookie, e) != 0 || make_secret(out->csrf, e) != 0) {
        return ERR_INTERNAL_ERROR;
    }
    hash_pair(slice_cstr(out->cookie), slice_cstr(out->csrf), session.hash);
    return console_session_add(store_db(store), &session, (int64_t)os_clock_real_ms(), e);
}

int session_find_remembered(struct store *store, struct slice cookie, struct slice csrf,
                            struct caller *out, struct err *e)
{
    struct console_session session = {0};
    struct err cause = {0}; /* it may name files, and the caller is not yet known */

    hash_pair(cookie, csrf, session.hash);
    if (console_session_find(store_db(store), &session, (int64_t)os_clock_real_ms(), &cause) != 0) {
        return err_set(e, ERR_INTERNAL_ERROR, "cannot read the stored console sessions (%s)",
                       err_name(cause.code));
    }
    if (session.id != 0 && auth_service_key_by_id(store, session.project, session.key, out)) {
        out->session = (uint64_t)session.id;
        out->remembered = true;
    }
    return 0;
}

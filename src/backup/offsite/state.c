/* Each destination has its own files, so a copy to a second one does not disturb the first. Their
 * names hash the bucket and prefix, then the endpoint; those of 0.2.0 lack the endpoint. */
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>

#include "backup/offsite/offsite.h"
#include "os/file.h"
#include "os/os.h"
#include "json/field.h"

#define STATE_MAX    1024
#define PLACE_LENGTH (sizeof "remote-" - 1 + 16)

static void name_files(struct offsite_state *s, const struct bucket *b)
{
    char place[S3_KEY_MAX], hex[SHA256_HEX_LEN], endpoint[SHA256_HEX_LEN];
    uint8_t digest[SHA256_LEN];

    (void)snprintf(place, sizeof place, "%s/%s", b->location.bucket, b->prefix);
    sha256_once(slice_cstr(place), digest);
    hex_encode(hex, digest, sizeof digest);
    sha256_once(slice_cstr(b->location.endpoint), digest);
    hex_encode(endpoint, digest, sizeof digest);
    (void)snprintf(s->file, sizeof s->file, "remote-%.16s-%.16s.json", hex, endpoint);
    (void)snprintf(s->names_file, sizeof s->names_file, "remote-%.16s-%.16s.names", hex, endpoint);
    (void)snprintf(s->recent_file, sizeof s->recent_file, "remote-%.16s-%.16s.recent", hex,
                   endpoint);
}

static bool get_digest(struct slice object, const char *name, uint8_t out[SHA256_LEN])
{
    char hex[SHA256_HEX_LEN + 1];

    return json_member_text(object, slice_cstr(name), hex, sizeof hex) &&
           hex_decode(out, slice_cstr(hex), SHA256_LEN);
}

static int load(struct offsite_state *s, const char *dir, const char *file, struct err *e)
{
    char path[BACKUP_FULL_MAX], text[STATE_MAX];
    int r = backup_join(path, dir, file, e);

    if (r != 0) {
        return r;
    }
    int64_t n = os_read_file(path, text, sizeof text);
    if (n < 0) {
        return n == -ENOENT ? 0 : err_os(e, (int)n, "read", path);
    }
    struct slice object = slice_of(text, (size_t)n);
    bool ok = get_digest(object, "last", s->last) && get_digest(object, "next", s->next);
    s->full_ms = ok ? json_u64_or_zero(object, "full_ms") : 0;
    s->number = ok ? json_u64_or_zero(object, "number") : 0;
    s->verified = json_u64_or_zero(object, "verified");
    s->keep_days = json_u64_or_zero(object, "keep_days");
    s->full_runs = json_u64_or_zero(object, "full_runs");
    s->backups = json_u64_or_zero(object, "backups");
    s->reports = json_u64_or_zero(object, "reports");
    s->faults = json_u64_or_zero(object, "faults");
    s->read_all = json_u64_or_zero(object, "read_all");
    return 0;
}

int offsite_state_open(struct offsite_state *s, const char *data, const struct bucket *b,
                       struct err *e)
{
    *s = (struct offsite_state){0};
    name_files(s, b);
    int r = backup_join(s->dir, data, OFFSITE_DIR, e);
    if (r != 0) {
        return r;
    }
    r = os_mkdir_exist_ok(s->dir, 0700);
    r = r != 0 ? r : os_sync_dir(data);
    return r < 0 ? err_os(e, r, "create", s->dir) : load(s, s->dir, s->file, e);
}

int offsite_state_save(const struct offsite_state *s, struct err *e)
{
    char text[STATE_MAX], last[SHA256_HEX_LEN], next[SHA256_HEX_LEN];

    hex_encode(last, s->last, SHA256_LEN);
    hex_encode(next, s->next, SHA256_LEN);
    (void)snprintf(text, sizeof text,
                   "{\"last\":\"%.64s\",\"next\":\"%.64s\",\"full_ms\":%" PRIu64
                   ",\"full_runs\":%" PRIu64 ",\"backups\":%" PRIu64 ",\"reports\":%" PRIu64
                   ",\"faults\":%" PRIu64 ",\"read_all\":%" PRIu64 ",\"number\":%" PRIu64
                   ",\"verified\":%" PRIu64 ",\"keep_days\":%" PRIu64 "}\n",
                   last, next, s->full_ms, s->full_runs, s->backups, s->reports, s->faults,
                   s->read_all, s->number, s->verified, s->keep_days);
    return os_replace_in(s->dir, s->file, slice_cstr(text), e);
}

static enum state_claim claim_of(const struct offsite_state *s, const uint8_t digest[SHA256_LEN])
{
    static const uint8_t never_wrote[SHA256_LEN];

    if (memcmp(digest, s->last, SHA256_LEN) != 0 && memcmp(digest, s->next, SHA256_LEN) != 0) {
        return CLAIM_NONE;
    }
    return memcmp(s->next, never_wrote, SHA256_LEN) == 0 ? CLAIM_RESTORED : CLAIM_WROTE;
}

struct search {
    struct offsite_state *state;
    const uint8_t *digest;
};

static int adopt_sibling(void *ctx, const char *name)
{
    const struct search *search = ctx;
    struct offsite_state *s = search->state, other = {0};

    if (strncmp(name, s->file, PLACE_LENGTH) != 0 || strstr(name, ".json") == NULL ||
        load(&other, s->dir, name, &(struct err){0}) != 0 ||
        claim_of(&other, search->digest) == CLAIM_NONE) {
        return 0;
    }
    memcpy(s->last, other.last, SHA256_LEN);
    memcpy(s->next, other.next, SHA256_LEN);
    s->full_ms = s->backups = 0;
    return 1;
}

enum state_claim offsite_state_claim(struct offsite_state *s, const uint8_t digest[SHA256_LEN])
{
    if (claim_of(s, digest) == CLAIM_NONE) {
        (void)os_list(s->dir, adopt_sibling, &(struct search){s, digest});
    }
    return claim_of(s, digest);
}

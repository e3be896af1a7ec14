/* A record is named by a hash of its target's absolute name. Links are not followed, because they
 * may lead nowhere while a disk is absent. */
#include "store/restore/backup_target.h"

#include <ctype.h>
#include <stdio.h>

#include "base/hash.h"
#include "base/text.h"
#include "base/timefmt.h"
#include "os/file.h"
#include "os/os.h"
#include "json/field.h"

static constexpr size_t RECORD_BYTES_MAX = 16384;
static constexpr size_t KEY_DIGITS = 12;

const char *backup_place_file(enum backup_place place)
{
    return place == BACKUP_LOCAL ? "last-local-backup" : "last-offsite-backup";
}

const char *backup_place_name(enum backup_place place)
{
    return place == BACKUP_LOCAL ? "local" : "offsite";
}

bool backup_place_is_dismissed(const char *data, enum backup_place place)
{
    char path[OS_PATH_BYTES];
    struct os_stat st;

    return path_join(path, data, backup_place_file(place), nullptr) == 0 &&
           os_stat(path, &st) == 0 && st.size == 0;
}

/* ---- names ---- */

static enum backup_place place_of(const char *name)
{
    return slice_starts(slice_cstr(name), SLICE("s3://")) ? BACKUP_OFFSITE : BACKUP_LOCAL;
}

/* Makes a path absolute, and spells a/b, ./a//b, c/../a/b and a/b/ alike. */
static void normalize(const char *target, char out[OS_PATH_BYTES])
{
    char absolute[OS_PATH_BYTES];
    size_t len = 0;

    if (place_of(target) == BACKUP_OFFSITE || path_absolute(absolute, target, nullptr) != 0) {
        (void)snprintf(out, OS_PATH_BYTES, "%s", target);
        return;
    }
    for (struct slice rest = slice_cstr(absolute); rest.len != 0;) {
        struct slice part = text_take_until(&rest, '/');

        if (slice_eq(part, SLICE(".."))) {
            while (len > 0 && out[--len] != '/') {
            }
        } else if (part.len != 0 && !slice_eq(part, SLICE("."))) {
            out[len++] = '/';
            memcpy(out + len, part.ptr, part.len);
            len += part.len;
        }
    }
    out[len] = '\0';
}

/* Such as 2026-03-01, 01.03.2026 and 20260301. */
static bool has_year(struct slice part)
{
    for (size_t at = 0; at < part.len; at++) {
        struct slice rest = slice_from(part, at);
        uint64_t year = 0;

        if ((at == 0 || !isdigit((unsigned char)part.ptr[at - 1])) &&
            text_take_number(&rest, 4, &year) && year >= 2020 && year < 2100) {
            return true;
        }
    }
    return false;
}

/* Names that differ only in a date are one job's, whose failure must end with its next success. */
static void name_file(const char *name, struct backup_target *out)
{
    uint8_t digest[SHA256_LEN];
    char hex[SHA256_HEX_LEN];
    struct sha256 hash;

    sha256_start(&hash);
    for (struct slice rest = slice_cstr(name); rest.len != 0;) {
        struct slice part = text_take_until(&rest, '/');
        bool dated = has_year(part);

        for (size_t i = 0; i < part.len; i++) {
            sha256_add(&hash, dated && isdigit((unsigned char)part.ptr[i]) ? "0" : part.ptr + i, 1);
        }
        sha256_add(&hash, "/", 1);
    }
    sha256_end(&hash, digest);
    hex_encode(hex, digest, sizeof digest);
    (void)snprintf(out->file, sizeof out->file, BACKUP_RECORDS_FOLDER "/%.*s", (int)KEY_DIGITS,
                   hex);
}

/* ---- records ---- */

static uint64_t time_in(struct slice object, const char *name)
{
    uint64_t ms = json_u64_or_zero(object, name);

    return ms < TIMEFMT_MS_END ? ms : 0;
}

static void text_in(struct slice object, const char *name, char *out, size_t size)
{
    if (!json_member_text(object, slice_cstr(name), out, size)) {
        out[0] = '\0';
    }
}

/* Fills the rest of *t from t->file. */
static bool read_record(const char *data, struct backup_target *t)
{
    char text[RECORD_BYTES_MAX];
    int64_t n = os_read_in(data, t->file, text, sizeof text);
    struct slice object = slice_of(text, n > 0 ? (size_t)n : 0), gaps, item;

    if (n <= 0) {
        return false;
    }
    text_in(object, "target", t->name, sizeof t->name);
    text_in(object, "error", t->error, sizeof t->error);
    text_in(object, "warning", t->warning, sizeof t->warning);
    t->place = json_field_is(object, "kind", "offsite") ? BACKUP_OFFSITE : BACKUP_LOCAL;
    t->started_ms = time_in(object, "started_ms");
    t->stale_ms = time_in(object, "stale_ms");
    t->failed_ms = time_in(object, "failed_ms");
    struct json_iter it =
        json_iter_array(json_member(object, SLICE("gaps_ms"), &gaps) ? gaps : SLICE("[]"));
    for (size_t i = 0; i < BACKUP_GAPS_MAX && json_next_element(&it, &item); i++) {
        uint64_t ms = 0;

        t->gaps_ms[i] = json_u64(item, &ms) && ms < TIMEFMT_MS_END ? ms : 0;
    }
    return t->started_ms != 0 || t->error[0] != '\0';
}

void backup_target_load(const char *data, const char *target, struct backup_target *out)
{
    /* A byte that is not UTF-8 is stored as three. */
    constexpr size_t KEPT_BYTES = (sizeof out->name - 1) / 3;
    char name[OS_PATH_BYTES] = "";

    *out = (struct backup_target){};
    normalize(target, name);
    name_file(name, out);
    (void)read_record(data, out);
    out->place = place_of(name);
    size_t len = strlen(name);
    (void)snprintf(out->name, sizeof out->name, "%.*s", (int)KEPT_BYTES,
                   name + (len > KEPT_BYTES ? len - KEPT_BYTES : 0));
}

int backup_target_save(const char *data, const struct backup_target *t, struct err *e)
{
    char folder[OS_PATH_BYTES];
    struct buf b = {};
    int r = path_join(folder, data, BACKUP_RECORDS_FOLDER, e);

    if (r == 0 && path_is_missing(folder)) {
        r = os_mkdir_exist_ok(folder, 0700);
        r = r != 0 ? r : os_sync_dir(data);
        r = r < 0 ? err_os(e, r, "create", folder) : 0;
    }
    jw_object(&b, nullptr);
    jw_cstr(&b, "target", t->name);
    jw_cstr(&b, "kind", backup_place_name(t->place));
    jw_uint(&b, "started_ms", t->started_ms);
    jw_uint(&b, "stale_ms", t->stale_ms);
    jw_array(&b, "gaps_ms");
    for (size_t i = 0; i < BACKUP_GAPS_MAX && t->gaps_ms[i] != 0; i++) {
        jw_uint(&b, nullptr, t->gaps_ms[i]);
    }
    jw_end_array(&b);
    jw_uint(&b, "failed_ms", t->failed_ms);
    jw_cstr(&b, "error", t->error);
    jw_cstr(&b, "warning", t->warning);
    jw_end_object(&b);
    if (r == 0) {
        r = b.failed
                ? err_set(e, ERR_NO_MEMORY, "out of memory")
                : os_replace_in(folder, t->file + sizeof BACKUP_RECORDS_FOLDER, buf_slice(&b), e);
    }
    buf_free(&b);
    return r;
}

struct visit {
    const char *data;
    backup_target_fn *fn;
    void *ctx;
};

static int visit_name(void *ctx, const char *name)
{
    const struct visit *v = ctx;
    struct backup_target t = {};

    if (strlen(name) == KEY_DIGITS) { /* not a temporary file */
        (void)snprintf(t.file, sizeof t.file, BACKUP_RECORDS_FOLDER "/%.*s", (int)KEY_DIGITS, name);
        if (read_record(v->data, &t)) {
            v->fn(v->ctx, &t);
        }
    }
    return 0;
}

void backup_target_each(const char *data, backup_target_fn *fn, void *ctx)
{
    char folder[OS_PATH_BYTES];

    for (enum backup_place place = 0; place < BACKUP_PLACES; place++) {
        struct backup_target t = {};

        (void)snprintf(t.file, sizeof t.file, "%s", backup_place_file(place));
        if (read_record(data, &t)) {
            t.place = place;
            (void)snprintf(t.name, sizeof t.name, "%s", backup_place_name(place));
            fn(ctx, &t);
        }
    }
    if (path_join(folder, data, BACKUP_RECORDS_FOLDER, nullptr) == 0) {
        (void)os_list(folder, visit_name, &(struct visit){data, fn, ctx});
    }
}

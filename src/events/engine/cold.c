/* The cold tier's settings, bucket and disk. Paths are relative to DATA/engine/empty. */
#include "events/engine/cold.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/hash.h"
#include "base/log.h"
#include "base/text.h"
#include "events/engine/files.h"
#include "net/transfer.h"
#include "os/file.h"
#include "os/identity.h"
#include "os/os.h"
#include "os/sync_flags.h"
#include "store/paused.h"

#define DISKS           "../data/disks"
#define POINTERS        DISKS "/cold"
#define HOME_FILE       "cold-home" /* the inode and birth time of COLD_ID_FILE */
#define HOME_BYTES      48
#define CACHE_BYTES     (256ull << 20)
#define ACCESS_KEY      "TALLYMAN_COLD_ACCESS_KEY"
#define SECRET_KEY      "TALLYMAN_COLD_SECRET_KEY"
#define SESSION_TOKEN   "TALLYMAN_COLD_SESSION_TOKEN"
#define NO_KEY          "unreadable" /* an empty key would make the library look elsewhere */
#define PATH_CHARACTERS "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_./"

/* Retries and timeouts are short so that a query fails before it counts as stuck. The first volume
 * must be named `default` for an existing table to accept the policy. The cache holds the files
 * that loading a part reads, so that the engine can start during an outage. */
static const char storage_xml[] =
    "<storage_configuration><disks><bucket>\n"
    "<metadata_path>" POINTERS "/</metadata_path><skip_access_check>1</skip_access_check>\n"
    "<type>s3</type><endpoint>%s/%s/%s%s/</endpoint><region>%s</region>\n"
    "<access_key_id from_env=\"" ACCESS_KEY "\" hide_in_preprocessed=\"true\"/>\n"
    "<secret_access_key from_env=\"" SECRET_KEY "\" hide_in_preprocessed=\"true\"/>\n"
    "<session_token from_env=\"" SESSION_TOKEN "\" hide_in_preprocessed=\"true\"/>\n"
    "<use_environment_credentials>0</use_environment_credentials>\n"
    "<s3_retry_attempts>2</s3_retry_attempts>\n"
    "<s3_max_single_read_retries>1</s3_max_single_read_retries>\n"
    "<connect_timeout_ms>2000</connect_timeout_ms><request_timeout_ms>5000</request_timeout_ms>\n"
    "</bucket><cold><type>cache</type><disk>bucket</disk><path>cold</path>\n"
    "<max_size>%llu</max_size><skip_access_check>1</skip_access_check>\n"
    "</cold></disks><policies><tiered><volumes>\n"
    "<default><disk>default</disk></default>\n"
    "<cold><disk>cold</disk><perform_ttl_move_on_insert>0</perform_ttl_move_on_insert></cold>\n"
    "</volumes><move_factor>0</move_factor></tiered></policies></storage_configuration>\n"
    "<filesystem_caches_path>%s/" COLD_CACHE_DIR "/</filesystem_caches_path>\n"
    "<system_profile>loader</system_profile>\n"
    "<backups><allowed_path>../" COLD_BACKUP_DIR "</allowed_path></backups>\n"
    "<openSSL><client><loadDefaultCAFile>true</loadDefaultCAFile>\n"
    "<verificationMode>strict</verificationMode><extendedVerification>true</extendedVerification>\n"
    "<invalidCertificateHandler><name>RejectCertificateHandler</name></invalidCertificateHandler>\n"
    "</client></openSSL>\n";

static bool copy_text(char *out, size_t size, const char *text, size_t len)
{
    return (size_t)snprintf(out, size, "%.*s", (int)len, text) < size;
}

static bool split_url(struct cold *c)
{
    struct s3_location *at = &c->location;
    struct slice host = text_url_authority(c->url);
    const char *slash = host.ptr + host.len;

    if (*slash != '/' || slash[strspn(slash, PATH_CHARACTERS)] != '\0') {
        return false;
    }
    struct slice path = slice_cstr(slash + 1);
    size_t bucket_len = strcspn(path.ptr, "/");
    path.len -= path.len != 0 && path.ptr[path.len - 1] == '/';
    if (!s3_key_valid(path) || path.len >= sizeof c->prefix) {
        return false;
    }
    if (path.len > bucket_len) {
        (void)snprintf(c->prefix, sizeof c->prefix, "%.*s/", (int)(path.len - bucket_len - 1),
                       path.ptr + bucket_len + 1);
    }
    return copy_text(at->endpoint, sizeof at->endpoint, c->url, (size_t)(slash - c->url)) &&
           copy_text(at->bucket, sizeof at->bucket, path.ptr, bucket_len);
}

int cold_parse(struct cold *c, struct err *e)
{
    struct s3_location *at = &c->location;
    struct err why = {0};

    if (c->region[0] == '\0' || c->credentials_file[0] == '\0') {
        return err_set(e, ERR_USAGE, "cold_url needs cold_region and cold_credentials_file");
    }
    if (!split_url(c) || (strncmp(c->url, "https://", 8) != 0 && !transfer_is_loopback(c->url))) {
        return err_set(e, ERR_USAGE,
                       "cold_url must be https://HOST[:PORT]/BUCKET[/PREFIX], with letters, digits "
                       "and -_./ in the path; http:// only on loopback");
    }
    at->path_style = true;
    if (!copy_text(at->region, sizeof at->region, c->region, strlen(c->region))) {
        return err_set(e, ERR_USAGE, "cold_region is too long");
    }
    return s3_location_check(at, &why) == 0
               ? 0
               : err_set(e, ERR_USAGE, "cold_url or cold_region has an invalid %s", why.text);
}

/* ClickHouse gets the keys through this process's environment, so no file holds a copy. */
void cold_read_keys(struct cold *c)
{
    bool open_to_others = false;

    (void)os_stat(c->credentials_file, &c->keys_stat);
    int r = key_file_read(c->credentials_file, &key_file_aws, &c->keys, &open_to_others,
                          &c->keys_error);

    if (open_to_others) {
        log_line(LOG_WARN, "engine", "other users can read the key file %s (chmod 600)",
                 c->credentials_file);
    }
    if (setenv("AWS_EC2_METADATA_DISABLED", "true", 1) != 0 ||
        setenv(ACCESS_KEY, r == 0 ? c->keys.access : NO_KEY, 1) != 0 ||
        setenv(SECRET_KEY, r == 0 ? c->keys.secret : NO_KEY, 1) != 0 ||
        setenv(SESSION_TOKEN, r == 0 ? c->keys.token : "", 1) != 0) {
        (void)err_set(&c->keys_error, ERR_NO_MEMORY, "out of memory");
    }
}

static bool is_paused(void)
{
    struct os_stat st;

    return os_stat("../../" PAUSED_FILE, &st) != -ENOENT;
}

static int find_state(struct cold *c, struct err *e)
{
    uint8_t random[COLD_ID_LEN / 2] = {0};
    struct os_stat st;
    int64_t n = os_read_file("../" COLD_ID_FILE, c->id, COLD_ID_LEN);

    if (n == -ENOENT && os_stat("../" COLD_TABLES_DIR, &st) != 0) {
        c->state = c->url == NULL ? COLD_OFF : is_paused() ? COLD_WAITING : COLD_NEW;
        int r = c->state == COLD_NEW ? os_random(random, sizeof random) : 0;
        hex_encode(c->id, random, sizeof random);
        return r != 0 ? err_os(e, r, "generate", COLD_ID_FILE) : 0;
    }
    c->state = COLD_IN_USE;
    if (n < 0) {
        return err_os(e, (int)n, "read", "engine/" COLD_ID_FILE);
    }
    return n == COLD_ID_LEN && strspn(c->id, "0123456789abcdef") == COLD_ID_LEN
               ? 0
               : err_set(e, ERR_CORRUPT, "engine/" COLD_ID_FILE " is unreadable or damaged");
}

/* A move deletes the local part without syncing the files that point to its objects. */
static int protect_pointers(struct err *e)
{
    int r = os_mkdir_exist_ok(DISKS, 0700);

    r = r != 0 ? r : os_mkdir_exist_ok(POINTERS, 0700);
    r = r != 0 ? r : os_make_tree_synchronous(POINTERS);
    if (r == -EOPNOTSUPP) {
        return err_set(e, ERR_UNSUPPORTED,
                       "the data directory needs a file system with inherited synchronous writes "
                       "(chattr +SD), such as ext4");
    }
    return r != 0 ? err_os(e, r, "prepare", "engine/data/disks/cold") : files_sync_names(e);
}

static void put_xml_text(struct buf *out, const char *text)
{
    for (; *text != '\0'; text++) {
        if (strchr("<>&", *text) != NULL) {
            buf_printf(out, "&#%d;", *text);
        } else {
            buf_put_char(out, *text);
        }
    }
    buf_put_char(out, '\0');
}

/* ClickHouse does not start with a cache that is larger than the disk. */
static unsigned long long cache_bytes(void)
{
    struct os_disk disk;

    return os_disk("..", &disk) == 0 && disk.bytes < CACHE_BYTES ? disk.bytes : CACHE_BYTES;
}

static int configure(const struct cold *c, const struct budget *budget, struct err *e)
{
    struct buf xml = {0}, directory = {0};
    char *absolute = realpath("..", NULL); /* the cache accepts no relative path */

    if (absolute == NULL) {
        return err_os(e, -errno, "resolve", "the engine's directory");
    }
    put_xml_text(&directory, absolute);
    free(absolute);
    buf_printf(&xml, storage_xml, c->location.endpoint, c->location.bucket, c->prefix, c->id,
               c->location.region, cache_bytes(), directory.failed ? "" : directory.ptr);
    buf_put_char(&xml, '\0');
    int r = xml.failed || directory.failed
                ? err_set(e, ERR_NO_MEMORY, "out of memory for the configuration")
                : files_write_config("..", budget, xml.ptr, e);
    buf_free(&xml);
    buf_free(&directory);
    return r;
}

static bool url_was_verified(const struct cold *c)
{
    struct buf text = {0};
    bool same = os_load_file("../" COLD_URL_FILE, S3_KEY_MAX, &text, &(struct err){0}) == 0 &&
                slice_eq(buf_slice(&text), slice_cstr(c->url));

    buf_free(&text);
    return same;
}

static void remember_url(const struct cold *c)
{
    struct err e = {0};

    if (!url_was_verified(c) && os_replace_in("..", COLD_URL_FILE, slice_cstr(c->url), &e) != 0) {
        log_line(LOG_WARN, "engine", "%s", e.text);
    }
}

static int read_origin(struct os_origin *out, struct err *e)
{
    int r = os_origin_of("../" COLD_ID_FILE, out);

    return r != 0 ? err_os(e, r, "stat", "engine/" COLD_ID_FILE) : 0;
}

static int record_home(struct err *e)
{
    char text[HOME_BYTES];
    struct os_origin origin;
    int r = read_origin(&origin, e);

    (void)snprintf(text, sizeof text, "%" PRIu64 " %" PRIu64 "\n", origin.inode, origin.born_ns);
    return r != 0 ? r : os_replace_in("..", HOME_FILE, slice_cstr(text), e);
}

/* A copy has pointers to the original's objects, and any merge would delete those. The birth time
 * tells apart a copy that got the same inode number on another disk. */
static int check_home(struct err *e)
{
    char text[HOME_BYTES] = "", *rest;
    struct os_origin origin;
    int64_t n = os_read_file("../" HOME_FILE, text, sizeof text - 1);

    if (n < 0) {
        return n == -ENOENT ? record_home(e) : err_os(e, (int)n, "read", "engine/" HOME_FILE);
    }
    uint64_t inode = strtoull(text, &rest, 10), born_ns = strtoull(rest, NULL, 10);
    int r = read_origin(&origin, e);
    if (r != 0 || (inode == origin.inode &&
                   (born_ns == origin.born_ns || born_ns == 0 || origin.born_ns == 0))) {
        return r;
    }
    return err_set(e, ERR_REFUSED,
                   "this is a copy of a data directory, and would delete the original's objects in "
                   "the cold tier. If the original will never run again, remove engine/" HOME_FILE
                   "; otherwise restore a backup instead");
}

static int is_any_name(void *, const char *)
{
    return 1;
}

/* Returns 1 if there is a temporary part at or below this name. */
static int find_temporary_part(void *dir, const char *name)
{
    char path[OS_PATH_BYTES];

    if (slice_starts(slice_cstr(name), SLICE("tmp_"))) {
        return 1;
    }
    if (strchr(name, '_') != nullptr /* a part */ || strcmp(name, "detached") == 0 ||
        path_join(path, dir, name, &(struct err){}) != 0) {
        return 0;
    }
    return os_list(path, strcmp(name, "moving") == 0 ? is_any_name : find_temporary_part, path) > 0;
}

/* An object is written before the pointer file that names it. So if the last engine left a part
 * unfinished, the bucket may have objects that nothing deletes. The library is about to remove
 * that part, and an erasure's report needs to know. */
static int note_leftovers(struct err *e)
{
    char pointers[] = POINTERS;

    if (os_list(pointers, find_temporary_part, pointers) <= 0) {
        return 0;
    }
    log_line(LOG_WARN, "engine",
             "an interrupted move or merge may have left objects in the cold tier's bucket");
    return os_replace_in("..", COLD_LEFTOVERS_FILE, SLICE(""), e);
}

static int prepare_used(struct cold *c, struct err *e)
{
    struct err why = {0};
    int r = check_home(e);

    r = r != 0 ? r : note_leftovers(e);
    if (r != 0) {
        return r;
    }
    r = cold_check(c, COLD_CHECK_WRITE, &why);
    /* Parts must never move to a bucket that does not hold the others. */
    if (r == ERR_NOT_FOUND || (r != 0 && !url_was_verified(c))) {
        return err_set(e, r, "%s", why.text);
    }
    if (r != 0) {
        c->outage = why;
        cold_cache_install();
    } else {
        remember_url(c);
        /* The cache is not synced, and would hide missing objects. Loading fills it again. */
        cold_cache_remove();
    }
    return protect_pointers(e);
}

static bool prepare_new(struct cold *c)
{
    struct err why = {0};

    if (cold_check(c, COLD_CHECK_WRITE, &why) != 0) {
        c->outage = why;
        return false;
    }
    return protect_pointers(&c->setup_error) == 0;
}

int cold_prepare(struct cold *c, const struct budget *budget, struct err *e)
{
    int r = find_state(c, e);

    if (r != 0 || c->state == COLD_OFF || c->state == COLD_WAITING) {
        return r;
    }
    if (c->url == NULL) {
        return err_set(e, ERR_USAGE, "this data directory keeps events in S3; set cold_url again");
    }
    if (c->state == COLD_NEW && !prepare_new(c)) {
        c->state = COLD_POSTPONED;
        return 0;
    }
    r = c->state == COLD_IN_USE ? prepare_used(c, e) : 0;
    return r != 0 ? r : configure(c, budget, e);
}

int cold_claim(struct cold *c, struct err *e)
{
    int r = 0;

    if (c->state == COLD_NEW) {
        r = cold_check(c, COLD_CHECK_CLAIM, e);
        if (r == 0) {
            remember_url(c);
        }
        r = r != 0 ? r : os_remove_in("..", HOME_FILE, e); /* of an earlier ID */
        r = r != 0 ? r : os_replace_in("..", COLD_ID_FILE, slice_cstr(c->id), e);
        r = r != 0 ? r : record_home(e);
        r = r != 0 ? r : files_sync_names(e);
    }
    c->state = r == 0 ? COLD_IN_USE : c->state;
    return r;
}

bool cold_wait_is_over(const struct cold *c)
{
    return c->state == COLD_WAITING && !is_paused();
}

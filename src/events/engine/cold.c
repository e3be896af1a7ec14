/* The cold tier's settings, bucket and disk. Paths are relative to DATA/engine/empty. */
#include "events/engine/cold.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/log.h"
#include "events/engine/files.h"
#include "net/s3.h"
#include "net/transfer.h"
#include "os/os.h"
#include "os/sync_flags.h"
#include "store/paused.h"

#define DISKS           "../data/disks"
#define POINTERS        DISKS "/cold"
#define ACCESS_KEY      "TALLYMAN_COLD_ACCESS_KEY"
#define SECRET_KEY      "TALLYMAN_COLD_SECRET_KEY"
#define STALL_MS        10000
#define PATH_CHARACTERS "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_./"

/* Retries and timeouts are short so that a query fails before it counts as stuck. The first volume
 * must be named `default` for an existing table to accept the policy. */
static const char storage_xml[] =
    "<storage_configuration><disks><cold>\n"
    "<type>s3</type><endpoint>%s/%s/%s%s/</endpoint><region>%s</region>\n"
    "<access_key_id from_env=\"" ACCESS_KEY "\" hide_in_preprocessed=\"true\"/>\n"
    "<secret_access_key from_env=\"" SECRET_KEY "\" hide_in_preprocessed=\"true\"/>\n"
    "<use_environment_credentials>0</use_environment_credentials>\n"
    "<s3_retry_attempts>2</s3_retry_attempts>\n"
    "<s3_max_single_read_retries>1</s3_max_single_read_retries>\n"
    "<connect_timeout_ms>2000</connect_timeout_ms><request_timeout_ms>5000</request_timeout_ms>\n"
    "</cold></disks><policies><tiered><volumes>\n"
    "<default><disk>default</disk></default>\n"
    "<cold><disk>cold</disk><perform_ttl_move_on_insert>0</perform_ttl_move_on_insert></cold>\n"
    "</volumes><move_factor>0</move_factor></tiered></policies></storage_configuration>\n"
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
    const char *scheme_end = strstr(c->url, "://");
    const char *slash = scheme_end == NULL ? NULL : strchr(scheme_end + 3, '/');

    if (slash == NULL || slash[strspn(slash, PATH_CHARACTERS)] != '\0') {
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
    int r = key_file_read(c->credentials_file, &key_file_aws, &c->keys, &open_to_others,
                          &c->keys_error);

    if (open_to_others) {
        log_line(LOG_WARN, "engine", "other users can read the key file %s (chmod 600)",
                 c->credentials_file);
    }
    if (r == 0 && (setenv("AWS_EC2_METADATA_DISABLED", "true", 1) != 0 ||
                   setenv(ACCESS_KEY, c->keys.access, 1) != 0 ||
                   setenv(SECRET_KEY, c->keys.secret, 1) != 0)) {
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
    int fd = os_open("../" COLD_ID_FILE, O_RDONLY, 0);

    if (fd == -ENOENT && os_stat("../" COLD_TABLES_DIR, &st) != 0) {
        c->state = c->url == NULL ? COLD_OFF : is_paused() ? COLD_WAITING : COLD_NEW;
        int r = c->state == COLD_NEW ? os_random(random, sizeof random) : 0;
        hex_encode(c->id, random, sizeof random);
        return r != 0 ? err_os(e, r, "generate", COLD_ID_FILE) : 0;
    }
    c->state = COLD_IN_USE;
    if (fd < 0) {
        return err_os(e, fd, "open", "engine/" COLD_ID_FILE);
    }
    int64_t n = os_pread_full(fd, c->id, COLD_ID_LEN, 0);
    (void)os_close(fd);
    return n == COLD_ID_LEN && strspn(c->id, "0123456789abcdef") == COLD_ID_LEN
               ? 0
               : err_set(e, ERR_CORRUPT, "engine/" COLD_ID_FILE " is unreadable or damaged");
}

static bool discard(void *ctx, struct slice bytes)
{
    (void)ctx;
    (void)bytes;
    return true;
}

/* Reads or creates the object that identifies the right bucket. This also names the cause of an
 * outage, which the library does not return. */
static int request_marker(const struct cold *c, bool create, struct err *e)
{
    const struct s3_options options = {.location = &c->location,
                                       .access_key = c->keys.access,
                                       .secret_key = c->keys.secret,
                                       .stall_ms = STALL_MS};
    const struct s3_body body = s3_body_of(SLICE("Tallyman cold tier. Do not delete.\n"));
    char key[S3_KEY_MAX];
    struct s3 *s3;
    int r = s3_open(&s3, &options, e);

    (void)snprintf(key, sizeof key, "%s%s/marker", c->prefix, c->id);
    if (r == 0) {
        r = create ? s3_put_new(s3, key, &body, e) : s3_get(s3, key, discard, NULL, e);
        s3_close(s3);
    }
    return r == ERR_NOT_FOUND ? err_set(e, r, "the bucket has no %s; check cold_url", key) : r;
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

static int configure(const struct cold *c, const struct budget *budget, struct err *e)
{
    char xml[sizeof storage_xml + sizeof *c];

    (void)snprintf(xml, sizeof xml, storage_xml, c->location.endpoint, c->location.bucket,
                   c->prefix, c->id, c->location.region);
    return files_write_config("..", budget, xml, e);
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
    if (c->keys_error.code != 0) {
        *e = c->keys_error;
        return e->code;
    }
    r = request_marker(c, false, e);
    if (r == 0 || (r == ERR_NOT_FOUND && c->state == COLD_NEW)) {
        r = protect_pointers(e);
    }
    return r != 0 ? r : configure(c, budget, e);
}

int cold_claim(struct cold *c, struct err *e)
{
    int r = 0;

    if (c->state == COLD_NEW) {
        r = request_marker(c, true, e);
        r = r != 0 ? r : files_write("..", COLD_ID_FILE, slice_cstr(c->id), e);
        r = r != 0 ? r : files_sync_names(e);
    }
    c->state = r == 0 ? COLD_IN_USE : c->state;
    return r;
}

void cold_report(const struct cold *c, const struct err *failure)
{
    struct err e = {0};

    if (failure == NULL || c->state == COLD_OFF || c->state == COLD_WAITING) {
        (void)os_unlink("../" COLD_ERROR_FILE);
    } else if (files_write("..", COLD_ERROR_FILE, slice_cstr(failure->text), &e) != 0) {
        log_line(LOG_WARN, "engine", "%s", e.text);
    }
}

bool cold_wait_is_over(const struct cold *c)
{
    return c->state == COLD_WAITING && !is_paused();
}

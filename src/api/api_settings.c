/* Settings of a project's artifacts: given with a new project, or changed later.
 *
 * PATCH /api/v1/projects/P {"artifacts":{...}} changes the members that it names, by one small job
 * of the store, so that two at once are one after the other; the rules are asked of the whole, in
 * the same job (destination/settings.h).
 *
 * Before the job, on a worker, because a dead mount may let it wait for long: a directory that was
 * named must be there and outside the data directory, and a key file must be outside of it too: the
 * server itself, and whoever gets its backups, may read what is in there. The key file is never
 * opened here; only `tallyman deliver` reads it, often as nobody else can. What becomes of either
 * later is for the delivery to meet. */
#include "api/api.h"

#include <errno.h>
#include <stdio.h>
#include <sys/stat.h>

#include "base/ensure.h"
#include "base/log.h"
#include "events/ingest/capture.h"
#include "os/access.h"
#include "os/os.h"
#include "store/destination/destination.h"
#include "store/destination/settings.h"
#include "store/known_disks.h"
#include "store/reader.h"
#include "store/sql.h"

/* ---- where a path is ---- */

#define TREE_PATH_MAX 4096

/* 1: path is `of` or lies in it, through links too; 0; or a negative errno. Goes up by "..", which
 * is what a directory's parents really are. */
static int lies_in(const struct os_stat *of, const char *path)
{
    char up[TREE_PATH_MAX];
    struct os_stat at, parent;
    size_t n = strlen(path);
    int r = os_stat(path, &at);

    ensure(n < sizeof up);
    memcpy(up, path, n);
    while (r == 0) {
        if (at.inode == of->inode && at.device == of->device) {
            return 1;
        }
        if (n + 4 > sizeof up) {
            return -ENAMETOOLONG;
        }
        memcpy(up + n, "/..", 4);
        n += 3;
        r = os_stat(up, &parent);
        if (r == 0 && parent.inode == at.inode && parent.device == at.device) {
            return 0; /* the root */
        }
        at = parent;
    }
    return r;
}

static int check_directory(const char *data, const char *path, struct err *e)
{
    struct os_stat st, home;
    int r;

    if (path[0] != '/') {
        return 0; /* settings_check names the rule, or there is none to check */
    }
    r = os_stat(path, &st);
    if (r == 0 && !S_ISDIR(st.mode)) {
        r = -ENOTDIR;
    }
    if (r != 0) {
        return err_set(e, ERR_INVALID_PROJECT, "artifacts.directory: %.200s: %s%s", path,
                       strerror(-r), r == -ENOENT ? "; create the directory first" : "");
    }
    if (known_disk_is_layer(data, path)) {
        return err_set(e, ERR_INVALID_PROJECT, "artifacts.directory: %.150s " DISK_LAYER_TEXT,
                       path);
    }
    r = os_stat(data, &home);
    if (r != 0) {
        return err_os(e, r, "stat the data directory", data);
    }
    r = lies_in(&home, path);
    if (r < 0) {
        return err_set(e, ERR_INVALID_PROJECT,
                       "artifacts.directory: %.200s: cannot check its parent directories: %s", path,
                       strerror(-r));
    }
    return r == 0 ? 0
                  : err_set(e, ERR_INVALID_PROJECT,
                            "artifacts.directory: %.200s is inside the data directory; choose a "
                            "path outside it",
                            path);
}

/* An inaccessible path is only a warning, because `tallyman deliver` may run as another user. */
static void put_warning(struct call *call, const struct artifact_sink *given)
{
    bool directory = given->directory[0] != '\0';
    const char *path = directory ? given->directory : given->credentials_file;
    char text[TREE_PATH_MAX + 400] = "";
    int r = 0;

    if (path[0] == '/') {
        r = directory ? os_check_writable_directory(path) : os_check_readable(path);
    }
    if (r < 0) {
        (void)snprintf(text, sizeof text,
                       "the server cannot %s %s: %s; files will wait until this is fixed",
                       directory ? "write to" : "read", path, strerror(-r));
    }
    if (call_input(call, "enrich")->number != 0 && call->m->capture != NULL &&
        capture_country_source(call->m->capture) == COUNTRY_NONE) {
        size_t used = strlen(text);

        (void)snprintf(
            text + used, sizeof text - used,
            "%senrichment adds profile values, but no country until the server starts with "
            "the package tzdata, country_header or country_database",
            used > 0 ? "; " : "");
    }
    if (text[0] != '\0') {
        jw_cstr(call->out, "warning", text);
    }
}

/* Each directory that the path names on its way, as far as this process can see; the last of them
 * by its real parents too, for a link to a place inside. */
static int check_credentials(const char *data, const char *path, struct err *e)
{
    char part[TREE_PATH_MAX];
    struct os_stat home, st;
    size_t n = strlen(path);
    bool inside = false, last = true;
    int r;

    if (path[0] != '/') {
        return 0;
    }
    ensure(n < sizeof part);
    r = os_stat(data, &home);
    if (r != 0) {
        return err_os(e, r, "stat the data directory", data);
    }
    memcpy(part, path, n + 1);
    for (char *slash = strrchr(part, '/'); slash != part && !inside; slash = strrchr(part, '/')) {
        *slash = '\0';
        if (os_stat(part, &st) == 0) {
            inside = (st.inode == home.inode && st.device == home.device) ||
                     (last && lies_in(&home, part) == 1);
            last = false;
        }
    }
    return inside ? err_set(e, ERR_INVALID_PROJECT,
                            "artifacts.credentials_file: %.200s is inside the data directory; "
                            "choose a path outside it",
                            path)
                  : 0;
}

/* An S3 endpoint can be any host, so only the instance administrator decides where the keys and
 * files of an S3 project go. */
static int check_s3_rights(struct call *call, const struct artifact_sink *given, struct err *e)
{
    static const char *const guarded[] = {"sink",   "credentials_file", "endpoint",
                                          "region", "bucket",           "path_style"};
    const struct input *artifacts = call_input(call, "artifacts");
    int64_t is_s3 = strcmp(given->sink, DESTINATION_S3) == 0 || given->s3.endpoint[0] != '\0';
    struct store_reader *reader;
    struct slice value;
    bool named = false;

    for (size_t i = 0; artifacts->given && i < sizeof guarded / sizeof *guarded; i++) {
        named = named || json_member(artifacts->text, slice_cstr(guarded[i]), &value);
    }
    if (!named || caller_has(call->caller, SCOPE_INSTANCE_ADMIN)) {
        return 0;
    }
    int r = call_reader(call, &reader, e);
    if (r == 0) {
        r = sql_numbers(reader->db,
                        "SELECT 1 FROM artifact_projects a JOIN projects p ON p.id = a.project"
                        " WHERE p.name = ?1 AND a.sink = '" DESTINATION_S3 "'",
                        SQL_ARGS(SQL_TEXT(call_input(call, "id")->text)), &is_s3, e);
    }
    return r == 0 && is_s3 ? err_set(e, ERR_FORBIDDEN, "an S3 destination needs instance:admin")
                           : r;
}

/* ---- reading, showing, telling ---- */

int manage_settings_check(struct call *call, struct err *e)
{
    const struct input *artifacts = call_input(call, "artifacts");
    struct artifact_sink *given = call->state;

    given->retention_ms = -1;
    int r = artifacts->given ? settings_apply(given, artifacts->text, e) : 0;
    bool names_host_path = given->directory[0] != '\0' || given->credentials_file[0] != '\0';
    if (r == 0 && names_host_path && !caller_has(call->caller, SCOPE_INSTANCE_ADMIN)) {
        r = err_set(e, ERR_FORBIDDEN, "a path on the server's host needs instance:admin");
    }
    r = r != 0 ? r : check_s3_rights(call, given, e);
    r = r != 0 ? r : check_directory(call->m->data, given->directory, e);
    r = r != 0 ? r : check_credentials(call->m->data, given->credentials_file, e);
    if (r == 0 && given->directory[0] == '/') {
        known_disk_name(call->m->data, given->directory);
    }
    if (r == 0) {
        put_warning(call, given);
    }
    return r;
}

void manage_put_artifacts(struct buf *b, const struct artifact_destination *d)
{
    struct artifact_sink to;
    struct err why;

    if (d->sink.len == 0) {
        buf_put_cstr(b, "null");
    } else if (settings_read(d->sink, d->directory, d->settings, &to, &why) == 0) {
        settings_put_all(b, &to);
    } else { /* of a newer program, or damage, of which the log tells */
        buf_put_char(b, '{');
        jw_text(b, "sink", d->sink);
        jw_text(b, "directory", d->directory);
        jw_cstr(b, "unreadable", why.text);
        jw_end_object(b);
    }
}

/* Which members, not what they hold: a line of the log has to stay one. */
void manage_settings_log(const struct call *call, const char *what)
{
    struct json_iter it = json_iter_object(call_input(call, "artifacts")->text);
    struct slice name, value;
    struct buf names = {0};
    char by[40] = "the administrator";

    if (call->caller->kind != CALLER_SOCKET) {
        (void)snprintf(by, sizeof by, "key %lld", (long long)call->caller->id);
    }
    while (json_next_member(&it, &name, &value)) {
        buf_put_cstr(&names, names.len > 0 ? ", " : "");
        buf_put_slice(&names, name); /* known ones: settings_apply has passed */
    }
    log_line(LOG_INFO, "manage", "project %s: artifacts %s by %s: %.*s",
             call_input(call, "id")->text.ptr, what, by, (int)names.len,
             names.len > 0 ? names.ptr : "");
    buf_free(&names);
}

/* Adoption marks the directory first and creates the head last. After an interruption, therefore,
 * neither the directory nor the incomplete instance can be served. */
#include "cluster/membership.h"

#include <errno.h>
#include <stdio.h>

#include "history/journal/epoch.h"
#include "history/journal/verify/verify.h"
#include "os/file.h"
#include "os/os.h"

#define PATH_BYTES      4100
#define UPLOAD_BYTES    (1u << 20)
#define NAME_CHARACTERS "abcdefghijklmnopqrstuvwxyz0123456789-_"

int membership_check_settings(const char *store, const char *instance, struct err *e)
{
    if ((store[0] == '\0') != (instance[0] == '\0')) {
        return err_set(e, ERR_USAGE, "store and instance must be set together");
    }
    if (instance[strspn(instance, NAME_CHARACTERS)] != '\0') {
        return err_set(e, ERR_USAGE, "instance may contain only a-z, 0-9, - and _");
    }
    return store[0] == '\0' ? 0 : pg_check_url(store, e);
}

int membership_check(const char *data, const char *instance, struct err *e)
{
    char path[PATH_BYTES];
    char name[65] = "";
    (void)snprintf(path, sizeof path, "%s/" MEMBERSHIP_FILE, data);
    int fd = os_open(path, O_RDONLY | O_NONBLOCK, 0);
    if (fd < 0) {
        /* Opening the journal reports a directory that cannot be used. */
        bool hidden = fd == -EACCES && os_stat(path, &(struct os_stat){0}) == -EACCES;
        bool absent = fd == -ENOENT || fd == -ENOTDIR || fd == -ENAMETOOLONG;
        return absent || hidden ? 0 : err_os(e, fd, "open", path);
    }
    int64_t size = os_pread_full(fd, name, sizeof name - 1, 0);
    (void)os_close(fd);
    if (size < 0) {
        return err_os(e, (int)size, "read", path);
    }
    name[strspn(name, NAME_CHARACTERS)] = '\0';
    if (instance[0] == '\0' || strcmp(name, instance) != 0) {
        return err_set(e, ERR_REFUSED,
                       "the data directory belongs to instance \"%s\"; pass that --instance and "
                       "its --store, or run `tallyman cluster leave`",
                       name);
    }
    return 1;
}

int membership_join(const char *data, const char *instance, struct err *e)
{
    return os_replace_in(data, MEMBERSHIP_FILE, slice_cstr(instance), e);
}

int membership_leave(const char *data, struct err *e)
{
    char path[PATH_BYTES];
    (void)snprintf(path, sizeof path, "%s/" MEMBERSHIP_FILE, data);
    int r = epoch_renew(data, e);
    if (r != 0) {
        return r;
    }
    r = os_unlink(path);
    r = r != 0 ? r : os_sync_dir(data);
    return r == 0 ? 0 : err_os(e, r, "remove", path);
}

struct adoption {
    struct shared_log *log;
    struct journal_position uploaded;
};

static int name_taken(const struct shared_log *log, struct err *e)
{
    return err_set(e, ERR_REFUSED,
                   "instance \"%s\" already exists with other content; choose another name, or "
                   "join it with `tallyman serve`",
                   log->instance);
}

static int upload(void *ctx, const struct journal_span *span, struct err *e)
{
    struct adoption *a = ctx;
    struct journal_span rest = *span;
    if (span->end.events <= a->uploaded.events) {
        return 0;
    }
    if (!journal_span_continues(&rest, &a->uploaded)) {
        return name_taken(a->log, e);
    }
    a->uploaded = rest.end;
    return shared_log_upload(a->log, &rest, e);
}

static int verify(const char *data, const struct journal_position *end, struct err *e)
{
    struct verify_report report;
    int r = verify_journal(data, NULL, NULL, &report, e);
    if (r != 0) {
        return r;
    }
    if (!report.ok || memcmp(report.head, end->head, SHA256_LEN) != 0) {
        r = err_set(e, ERR_CORRUPT, "the history is damaged; run `tallyman verify --chain`");
    }
    verify_report_free(&report);
    return r;
}

int membership_adopt(const char *data, struct journal *journal, struct shared_log *log,
                     struct err *e)
{
    struct journal_position end = journal_position(journal);
    struct adoption a = {.log = log};
    struct shared_head head = {0};
    int r = pg_connect(&log->pg, e);
    r = r != 0 ? r : shared_log_prepare(log, e);
    r = r != 0 ? r : shared_log_head(log, &head, e);
    if (r == 0 && journal_position_equal(&head.end, &end)) { /* an earlier run finished */
        r = pg_confirm(&log->pg, e);
        return r != 0 ? r : membership_join(data, log->instance, e);
    }
    if (r != ERR_NOT_FOUND) {
        return r == 0 || r == ERR_UNSUPPORTED ? name_taken(log, e) : r;
    }
    r = verify(data, &end, e);
    r = r != 0 ? r : shared_log_uploaded(log, &a.uploaded, e);
    r = r != 0 ? r : membership_join(data, log->instance, e);
    r = r != 0 ? r : journal_export(journal, UPLOAD_BYTES, upload, &a, e);
    if (r == 0 && !journal_position_equal(&a.uploaded, &end)) {
        r = name_taken(log, e);
    }
    return r != 0 ? r : shared_log_create_head(log, &end, e);
}

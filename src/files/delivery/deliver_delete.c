/* Carries out the deletion of a file (package/file_deletion.h), on the main loop.
 *
 * The rows go first, as soon as no worker has the package. The files wait until no backup or verify
 * is reading them. The request goes last, so a crash repeats every step. If the index is unusable,
 * deliver.c removes the bytes first. */
#include "base/log.h"
#include "files/delivery/deliver_internal.h"
#include "files/package/file_deletion.h"
#include "files/package/given_up.h"
#include "os/os.h"

static int remove_rows(struct deliver *d, const char *object_id, struct err *e)
{
    bool indexed = false;
    int r = delivery_index_has(d->index, object_id, &indexed, e);

    if (r != 0 || !indexed) {
        return r;
    }
    d->news = d->choose_now = true;
    return given_up_remove(d->index, d->options->data, object_id, e);
}

/* A ledger that is created after this look-up refuses to release the file. */
static int withdraw_release(struct deliver *d, const char *object_id, struct err *e)
{
    int r = ledger_open(&d->ledger, e);

    return r != 0 || d->ledger.db == NULL ? r : ledger_withdraw(&d->ledger, object_id, e);
}

static int remove_data(struct deliver *d, const struct file_deletion *deletion, uint64_t until_ns,
                       struct err *e)
{
    bool indexed = false;
    int lock, r = ledger_lock(d->options->data, LOCK_EX | LOCK_NB, &lock, e);

    r = r != 0 ? r : delivery_index_has(d->index, deletion->object_id, &indexed, e);
    if (r == 0 && indexed) {
        r = err_set(e, ERR_CONFLICT, "%s is in a merged package that was delivered",
                    deletion->object_id);
    }
    r = r != 0 ? r : file_removal_run(d->options->data, deletion, until_ns, e);
    r = r != 0 ? r : withdraw_release(d, deletion->object_id, e);
    r = r != 0 ? r : delivery_index_empty_wal(d->index, e);
    ledger_unlock(lock);
    return r;
}

static int postpone(const struct deliver *d, const char *object_id, const struct err *why)
{
    char shown[DELIVER_SHOWN_MAX] = "";
    bool failed = why->code != ERR_NOT_READY && why->code != ERR_LOCKED;

    if (failed) {
        deliver_shown(shown, why->text);
    }
    if (file_deletion_set_error(d->options->data, object_id, shown) && failed) {
        log_line(LOG_WARN, "deliver", "%.*s cannot be deleted yet: %s", DELIVER_SHORT_ID, object_id,
                 shown);
    }
    return ERR_NOT_READY;
}

/* The lock keeps the server from committing a marker between the read and the request's removal. */
static int read_or_discard(const char *data, const char *object_id, const char *request_path,
                           struct file_deletion *out, struct err *e)
{
    int lock, r = given_up_lock(data, &lock, e);

    r = r != 0 ? r : file_deletion_read(data, object_id, out, e);
    if (r == ERR_NOT_FOUND) {
        (void)os_unlink(request_path);
    }
    given_up_unlock(lock);
    return r;
}

int deliver_delete(struct deliver *d, const char *object_id, const char *request_path,
                   uint64_t until_ns, struct err *e)
{
    struct file_deletion deletion;
    struct err why = {0};
    int r = read_or_discard(d->options->data, object_id, request_path, &deletion, &why);

    if (r != 0) {
        return r == ERR_NOT_FOUND ? 0 : postpone(d, object_id, &why);
    }
    r = remove_rows(d, object_id, e);
    if (r != 0) {
        (void)postpone(d, object_id, e);
        return r;
    }
    if (remove_data(d, &deletion, until_ns, &why) != 0) {
        return postpone(d, object_id, &why);
    }
    r = os_unlink(request_path);
    if (r < 0) {
        (void)err_os(&why, r, "remove", request_path);
        return postpone(d, object_id, &why);
    }
    log_line(LOG_INFO, "deliver", "%.*s is deleted", DELIVER_SHORT_ID, object_id);
    return 0;
}

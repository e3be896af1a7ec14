/* Frees the space that the local copy holds. Its hard links keep deleted files and parts on the
 * disk, and the run that would replace them needs space and a working bucket.
 *
 * The list stays, and so do the files that the lineage check needs and those that the data
 * directory has lost: the bucket may lack them. The next run takes each missing file from the data
 * directory and verifies it, so a crash may leave any subset of the others. */
#include <errno.h>
#include <stdio.h>

#include "backup/offsite/offsite.h"
#include "files/ledger/ledger.h"
#include "files/package/file_deletion.h"
#include "files/package/proof.h"
#include "os/file.h"
#include "os/os.h"
#include "term/output.h"

struct release {
    const char *data;
    char tree[BACKUP_FULL_MAX];
    const char *folder; /* of the tree, while it is listed */
    struct ledger ledger;
    struct name_set purged; /* IDs of uploads */
    bool proofs_read, any_removed;
    struct err error;
};

/* ---- why the data directory lacks a file ---- */

static struct short_name name_of_upload(const char *id)
{
    uint8_t digest[SHA256_LEN];
    struct short_name name;

    sha256_once(slice_cstr(id), digest);
    memcpy(&name, digest, sizeof name);
    return name;
}

/* A proof that cannot be read frees nothing. */
static int note_purged(void *ctx, const char *name)
{
    static struct proof proof; /* large; a backup has one thread */
    struct release *release = ctx;
    char package[DELIVERY_PACKAGE_LEN + 1];
    struct err ignored;
    int r = 0;

    if (!proof_name(name, package) || proof_read(release->data, package, &proof, &ignored) != 0) {
        return 0;
    }
    for (unsigned i = 0; r >= 0 && i < proof_count(&proof); i++) {
        r = name_set_add(&release->purged, name_of_upload(proof_member(&proof, i)->object_id),
                         &ignored);
    }
    proof_free(&proof);
    return r < 0;
}

static bool was_purged(struct release *release, const char *id)
{
    char path[BACKUP_FULL_MAX];
    struct err ignored;

    if (!release->proofs_read && backup_join(path, release->data, PROOF_FOLDER, NULL) == 0) {
        (void)os_list(path, note_purged, release);
        release->proofs_read = true;
    }
    return name_set_has(&release->purged, name_of_upload(id)) ||
           (ledger_open_read_only(&release->ledger, &ignored) == 0 &&
            ledger_is_archived(&release->ledger, id, &ignored) == 1);
}

/* Whether the data directory has the file, and it is no shorter than the copy. */
static bool has_original(const struct release *release, const char *path)
{
    char full[BACKUP_FULL_MAX];
    struct os_stat copy, original;

    return backup_join(full, release->tree, path, NULL) == 0 && os_stat(full, &copy) == 0 &&
           backup_join(full, release->data, path, NULL) == 0 && os_stat(full, &original) == 0 &&
           original.size >= copy.size;
}

/* Whether this file of uploads/ or receipts/ belongs to an accepted upload, and has left the data
 * directory although nobody deleted or purged it. */
static bool is_lost(struct release *release, const char *path, const char *name)
{
    char id[UPLOAD_ID_LEN + 1], receipt[BACKUP_PATH_MAX];

    (void)snprintf(id, sizeof id, "%.*s", UPLOAD_ID_LEN, name);
    (void)snprintf(receipt, sizeof receipt, "receipts/%s.json", id);
    if (strstr(name, ".state") != NULL || has_original(release, path)) {
        return false;
    }
    bool accepted =
        !os_is_missing(release->tree, receipt) || !os_is_missing(release->data, receipt);
    return accepted && !file_is_deleted(release->data, id) && !was_purged(release, id);
}

/* ---- removal; the callbacks return 1 after a failure ---- */

static int remove_path(struct release *release, const char *path)
{
    char full[BACKUP_FULL_MAX];

    if (backup_join(full, release->tree, path, &release->error) != 0) {
        return 1;
    }
    int r = os_unlink(full);
    if (r == -EISDIR || r == -EPERM) {
        r = backup_remove(full, &release->error);
    } else if (r < 0) {
        r = err_os(&release->error, r, "remove", full);
    }
    release->any_removed |= r == 0;
    return r != 0;
}

static int remove_unless_lost(void *ctx, const char *name)
{
    struct release *release = ctx;
    char path[BACKUP_PATH_MAX];

    (void)snprintf(path, sizeof path, "%s/%s", release->folder, name);
    return is_lost(release, path, name) ? 0 : remove_path(release, path);
}

static int remove_unless_needed(void *ctx, const char *name)
{
    struct release *release = ctx;
    char path[BACKUP_FULL_MAX];

    if (backup_lineage_needs(release->tree, release->data, name)) {
        return 0;
    }
    if (strcmp(name, "uploads") != 0 && strcmp(name, "receipts") != 0) {
        return remove_path(release, name);
    }
    if (backup_join(path, release->tree, name, &release->error) != 0) {
        return 1;
    }
    release->folder = name;
    int r = os_list(path, remove_unless_lost, release);
    (void)os_rmdir(path); /* unless a file stays */
    return r;
}

static int remove_data(struct release *release)
{
    int r = os_list(release->tree, remove_unless_needed, release);

    if (r > 0) {
        return release->error.code;
    }
    /* Some file systems free blocks only at a commit. */
    r = r < 0 ? r : os_sync_dir(release->tree);
    return r < 0 ? err_os(&release->error, r, "empty", release->tree) : 0;
}

static bool release_locked(const char *data, const char *copy_dir)
{
    struct release release = {.data = data, .ledger = {.data = data}};
    struct err *e = &release.error;
    struct backup_about last;
    int r = backup_each_entry(copy_dir, 0, &last, NULL, NULL, e);

    r = r != 0 ? r : backup_prune(copy_dir, &last, e);
    r = r != 0 ? r : backup_join(release.tree, copy_dir, last.tree, e);
    if (r == 0 && backup_lineage_refused(copy_dir, release.tree, data)) {
        r = err_set(e, ERR_REFUSED,
                    "it may hold data that the data directory has lost; "
                    "restore a backup, or pass --replace");
    }
    r = r != 0 ? r : remove_data(&release);
    if (r != 0 && r != ERR_NOT_FOUND) {
        output_error("backup", "cannot free the space of the local copy: %s", e->text);
    }
    ledger_close(&release.ledger);
    name_set_free(&release.purged);
    return release.any_removed;
}

bool offsite_release_copy(const char *data)
{
    char copy_dir[BACKUP_FULL_MAX];
    int lock = os_lock_dir(data, OFFSITE_DIR);

    if (lock < 0) {
        return false;
    }
    bool freed =
        backup_join(copy_dir, data, OFFSITE_COPY_DIR, NULL) == 0 && release_locked(data, copy_dir);
    (void)os_close(lock);
    return freed;
}

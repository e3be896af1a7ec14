/* Frees the space that the local copy holds. Its hard links keep deleted files and parts on the
 * disk, and the run that would replace them needs space itself.
 *
 * The list stays, and so do the files that the lineage check reads. The next run takes each missing
 * file from the data directory and verifies it, so a crash may leave any subset of the others. */
#include <errno.h>

#include "backup/offsite/offsite.h"
#include "os/os.h"
#include "term/output.h"

struct release {
    char tree[BACKUP_FULL_MAX];
    bool any_removed;
    struct err error;
};

static int remove_unless_needed(void *ctx, const char *name)
{
    struct release *release = ctx;
    char path[BACKUP_FULL_MAX];

    if (backup_lineage_reads(name)) {
        return 0;
    }
    if (backup_join(path, release->tree, name, &release->error) != 0) {
        return 1;
    }
    int r = os_unlink(path);
    if (r == -EISDIR || r == -EPERM) {
        r = backup_remove(path, &release->error);
    } else if (r < 0) {
        r = err_os(&release->error, r, "remove", path);
    }
    release->any_removed |= r == 0;
    return r != 0;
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

bool offsite_release_copy(const char *copy_dir)
{
    struct release release = {0};
    struct err *e = &release.error;
    struct backup_about last;
    int r = backup_each_entry(copy_dir, 0, &last, NULL, NULL, e);

    r = r != 0 ? r : backup_prune(copy_dir, &last, e);
    r = r != 0 ? r : backup_join(release.tree, copy_dir, last.tree, e);
    r = r != 0 ? r : remove_data(&release);
    if (r != 0 && r != ERR_NOT_FOUND) {
        output_error("backup", "cannot free the space of the local copy: %s", e->text);
    }
    return release.any_removed;
}

/* Only reads names, and takes no lock. */
#include "cli/data_directory.h"

#include <string.h>

#include "backup/backup.h"
#include "cluster/membership.h"
#include "files/package/delivery.h"
#include "history/journal/layout.h"
#include "os/os.h"
#include "store/paused.h"
#include "store/store.h"

int data_directory_find_journal(const char *data, struct err *e)
{
    struct layout l;
    struct os_stat st;
    int r = restore_check(data, e);
    if (r == 0) {
        r = layout_make(&l, data, e);
    }
    if (r == 0 && os_stat(l.manifest, &st) != 0) {
        r = err_set(e, ERR_NOT_FOUND, "there is no journal in %s", data);
    }
    return r;
}

/* A directory that has lost its journal, or a new cluster node, is still a data directory. */
static int classify_entry(void *ctx, const char *name)
{
    enum directory_content *content = ctx;

    if (strcmp(name, STORE_FILE) == 0 || strcmp(name, DELIVERY_FILE) == 0 ||
        strcmp(name, MEMBERSHIP_FILE) == 0) {
        *content = DIRECTORY_HAS_DATA;
        return 1;
    }
    if (strcmp(name, "lock") != 0 && strcmp(name, PAUSED_FILE) != 0 &&
        strcmp(name, "lost+found") != 0) {
        *content = DIRECTORY_HAS_OTHER_FILES;
    }
    return 0;
}

int data_directory_classify(const char *data, enum directory_content *out, struct err *e)
{
    int r = data_directory_find_journal(data, e);

    *out = DIRECTORY_HAS_DATA;
    if (r != ERR_NOT_FOUND) {
        return r;
    }
    *out = DIRECTORY_IS_EMPTY;
    r = os_list(data, classify_entry, out);
    return r < 0 ? err_os(e, r, "list", data) : 0;
}

/* Depth first. Symbolic links are removed, not followed. */
#include "os/tree.h"

#include <errno.h>
#include <stdio.h>

#include "os/file.h"
#include "os/os.h"

static int remove_entry(void *dir, const char *name)
{
    char path[OS_PATH_BYTES];
    int r = path_join(path, dir, name, NULL) != 0 ? -ENAMETOOLONG : os_unlink(path);

    if (r == -EISDIR) {
        r = os_list(path, remove_entry, path);
        r = r != 0 ? r : os_rmdir(path);
    }
    return r == -ENOENT ? 0 : r;
}

int os_remove_tree(const char *dir, const char *name, struct err *e)
{
    char parent[OS_PATH_BYTES];

    (void)snprintf(parent, sizeof parent, "%s", dir);
    int r = remove_entry(parent, name);
    r = r != 0 ? r : os_sync_dir(dir);
    return r != 0 ? err_os(e, r, "remove", name) : 0;
}

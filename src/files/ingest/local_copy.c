/* An ordinary file is kept whole in uploads/, under its object ID. */
#include "files/ingest/local_copy.h"

#include <stdio.h>

#include "files/package/package_internal.h"
#include "os/os.h"

bool local_copy_exists(const char *data, const char *object_id, uint64_t size_bytes)
{
    char path[PACKAGE_PATH_BYTES];
    struct os_stat st;

    (void)snprintf(path, sizeof path, "%s/uploads/%s", data, object_id);
    return os_stat(path, &st) == 0 && st.size == size_bytes;
}

/* Every remedy for lost or damaged bytes asks for "the original" ones. */
bool local_copy_is_lost(const char *data, const struct delivery_view *view)
{
    return view->state == DELIVERY_PARKED &&
           (strstr(view->way_out, "the original") != nullptr ||
            !local_copy_exists(data, view->object_id, view->size_bytes));
}

/* Requests only append to the list. The cleaner sorts it, outside the lock. */
#include "files/upload/upload_watch.h"

#include "base/array.h"
#include "base/thread.h"
#include "files/upload/upload_internal.h"

void upload_watch_add(struct uploads *us, const char *id)
{
    struct upload_watch *w = &us->watched;

    mutex_lock(&us->lock);
    w->complete = w->complete && w->count < UPLOAD_WATCH_MAX &&
                  ARRAY_RESERVE(w->ids, w->count, w->capacity, 64);
    if (w->complete) {
        memcpy(w->ids[w->count++], id, sizeof *w->ids);
    }
    mutex_unlock(&us->lock);
}

static int compare_ids(const void *a, const void *b)
{
    return strcmp(a, b);
}

struct upload_watch upload_watch_take(struct uploads *us)
{
    size_t distinct = 0;

    mutex_lock(&us->lock);
    struct upload_watch w = us->watched;
    us->watched = (struct upload_watch){.complete = true};
    mutex_unlock(&us->lock);

    if (w.count > 1) {
        qsort(w.ids, w.count, sizeof *w.ids, compare_ids);
    }
    for (size_t i = 0; i < w.count; i++) {
        if (distinct == 0 || strcmp(w.ids[i], w.ids[distinct - 1]) != 0) {
            memmove(w.ids[distinct++], w.ids[i], sizeof *w.ids);
        }
    }
    w.count = distinct;
    return w;
}

/* array: grows an array on the heap by doubling its capacity. */
#ifndef BASE_ARRAY_H
#define BASE_ARRAY_H

#include <stdbool.h>
#include <stdlib.h>
#include <string.h>

/* Makes space for one more item, or in a new array for `first` items. Returns false, and changes
 * nothing, if memory runs out. */
#define ARRAY_RESERVE(items, count, capacity, first) \
    ((count) < (capacity) || array_grow(&(items), sizeof *(items), &(capacity), first))

static inline bool array_grow(void *pointer, size_t item_size, size_t *capacity, size_t first)
{
    size_t wanted = *capacity == 0 ? first : *capacity * 2;
    void *items;

    memcpy(&items, pointer, sizeof items);
    items = realloc(items, wanted * item_size);
    if (items != NULL) {
        memcpy(pointer, &items, sizeof items);
        *capacity = wanted;
    }
    return items != NULL;
}

#endif

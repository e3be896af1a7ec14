/* Reads and writes the cursor of erase-events. */
#include "api/operations/erase_cursor.h"

#include <stdio.h>

#include "events/ingest/identity.h"
#include "json/read.h"

static const char *const phase_names[ERASE_PHASES + 1] = {"rejected", "queued", "corrected",
                                                          "delivered", NULL};

bool erase_cursor_parse(struct slice text, struct erase_cursor *out)
{
    const char *slash = text.len != 0 ? memchr(text.ptr, '/', text.len) : NULL;
    uint64_t index = 0, count = 0;

    if (slash != NULL) {
        size_t digits = (size_t)(slash - text.ptr);
        const char *plus = memchr(text.ptr, '+', digits);
        size_t index_digits = plus != NULL ? (size_t)(plus - text.ptr) : digits;

        if (!json_u64(slice_of(text.ptr, index_digits), &index) || index > INT32_MAX ||
            (plus != NULL && !json_u64(slice_of(plus + 1, digits - index_digits - 1), &count)) ||
            count > INT32_MAX) {
            return false;
        }
        text = slice_from(text, digits + 1);
    }
    const char *colon = text.len != 0 ? memchr(text.ptr, ':', text.len) : NULL;
    struct slice name = colon != NULL ? slice_of(text.ptr, (size_t)(colon - text.ptr)) : text;
    uint64_t after = 0;

    *out = (struct erase_cursor){.id_index = (int64_t)index, .id_count = (int64_t)count};
    while (out->phase < ERASE_PHASES && !slice_eq(name, slice_cstr(phase_names[out->phase]))) {
        out->phase++;
    }
    if (out->phase == ERASE_PHASES || colon == NULL) {
        return out->phase != ERASE_PHASES;
    }
    struct slice position = slice_from(text, name.len + 1);
    if (out->phase == ERASE_DELIVERED) { /* UUID[:NUMBER] */
        if (position.len <= UUID_TEXT_LEN || position.ptr[UUID_TEXT_LEN] != ':') {
            return identity_parse(position, &out->after_uuid);
        }
        if (!identity_parse(slice_of(position.ptr, UUID_TEXT_LEN), &out->after_uuid)) {
            return false;
        }
        position = slice_from(position, UUID_TEXT_LEN + 1);
    }
    bool valid = json_u64(position, &after) && after <= INT64_MAX;
    out->after = valid ? (int64_t)after : 0;
    return valid;
}

const char *erase_cursor_next(const struct erase_cursor *cursor, bool more,
                              char text[ERASE_CURSOR_SIZE])
{
    char position[UUID_TEXT_LEN + 22] = "", index[25] = "";
    const char *phase = phase_names[cursor->phase + !more];

    if (phase == NULL) {
        return NULL;
    }
    if (cursor->id_count != 0) {
        (void)snprintf(index, sizeof index, "%d+%d/", (int)cursor->id_index, (int)cursor->id_count);
    } else if (cursor->id_index != 0) {
        (void)snprintf(index, sizeof index, "%lld/", (long long)cursor->id_index);
    }
    if (cursor->phase == ERASE_DELIVERED) {
        uuid_text(position, &cursor->after_uuid);
        if (cursor->after != 0) {
            (void)snprintf(position + UUID_TEXT_LEN, 22, ":%lld", (long long)cursor->after);
        }
    } else {
        (void)snprintf(position, sizeof position, "%lld", (long long)cursor->after);
    }
    (void)snprintf(text, ERASE_CURSOR_SIZE, "%s%s%s%s", index, phase, more ? ":" : "",
                   more ? position : "");
    return text;
}

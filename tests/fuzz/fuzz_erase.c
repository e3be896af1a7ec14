/* An erase cursor survives being written and read again, and no damage in a refused request hides
 * a user's id that follows it. */
#include "api/operations/erase_cursor.h"
#include "base/buf.h"
#include "base/ensure.h"
#include "store/mutations/erase.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct erase_cursor cursor, again;
    char text[ERASE_CURSOR_SIZE];
    const struct erase_ids ann = {.count = 1, .id = {SLICE("ann")}};
    struct buf body = {0};
    struct err e = {0};

    if (erase_cursor_parse(slice_of(data, size), &cursor)) {
        ensure(cursor.phase < ERASE_PHASES && cursor.after >= 0);
        ensure(erase_cursor_parse(slice_cstr(erase_cursor_next(&cursor, true, text)), &again));
        ensure(again.phase == cursor.phase && again.after == cursor.after);
        ensure(again.id_index == cursor.id_index && again.id_count == cursor.id_count);
        ensure(uuid_cmp(&again.after_uuid, &cursor.after_uuid) == 0);
    }
    ensure(erase_body_names_user(slice_of(data, size), &ann, &e) >= 0);
    buf_put(&body, data, size);
    buf_put_cstr(&body, "\"userId\":\"ann\"");
    ensure(erase_body_names_user(buf_slice(&body), &ann, &e) == 1);
    buf_free(&body);
    return 0;
}

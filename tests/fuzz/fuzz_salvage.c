/* Salvaging any bytes: valid JSON stays as it is, and elsewhere only commas change. The same bytes
 * as a stored event always give `properties` and `context` that are JSON. */
#include <stdlib.h>

#include "base/ensure.h"
#include "events/clickhouse/event_parts.h"
#include "events/ingest/salvage.h"
#include "json/tolerant.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_parts(struct slice text)
{
    static const char *const types[] = {"capture", "identify", "group", "alias", "page"};
    struct event_parts parts = {0};
    struct slice value;
    for (size_t i = 0; i < sizeof types / sizeof *types; i++) {
        struct queue_event ev = {.type = slice_cstr(types[i]), .text = text, .envelope = text};
        ensure(event_parts_read(&parts, &ev, NULL) == 0);
        ensure(json_tolerant_check(parts.properties, &value, NULL) == 0);
        ensure(json_tolerant_check(parts.context, &value, NULL) == 0);
    }
    event_parts_free(&parts);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct slice text = slice_of(data, size);
    struct slice value;
    char key[16];
    if (size == 0) {
        return 0;
    }
    char *copy = malloc(size);
    ensure(copy != NULL);
    memcpy(copy, data, size);
    bool changed = salvage_commas(copy, size);
    ensure(changed == (memcmp(copy, data, size) != 0));
    for (size_t i = 0; i < size; i++) {
        ensure(copy[i] == text.ptr[i] || (text.ptr[i] == ',' && copy[i] == ' '));
    }
    if (json_event_check(text, &value, NULL) == 0) {
        ensure(!changed);
        ensure(salvage_wide_encoding(text) == NULL);
    }
    ensure(salvage_string(text, "token", key, sizeof key).len <= sizeof key);
    check_parts(text);
    free(copy);
    return 0;
}

/* Any text is read within its bounds as zone.tab and tzdata.zi, and gives only country codes that
 * are safe to put into JSON. */
#include "base/ensure.h"
#include "base/text.h"
#include "events/schema/zone_countries.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct slice text = slice_of(data, size);
    struct zone_countries *table;
    char country[COUNTRY_CODE_SIZE];

    ensure(zone_countries_parse(text, text, &table, &(struct err){0}) == 0);
    while (table != NULL && text.len > 0) {
        if (zone_countries_find(table, text_take_until(&text, '\n'), country)) {
            ensure(strspn(country, "ABCDEFGHIJKLMNOPQRSTUVWXYZ") == 2 && country[2] == '\0');
        }
    }
    zone_countries_free(table);
    return 0;
}

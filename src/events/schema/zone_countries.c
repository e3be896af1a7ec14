/* zone.tab has the country of each current name, and tzdata.zi links older names to those. But a
 * link only says that two places keep the same time, as Amsterdam and Brussels do. So links are
 * added last, and the first entry for a name wins. */
#include "events/schema/zone_countries.h"

#include <ctype.h>
#include <stdlib.h>

#include "base/text.h"
#include "os/file.h"
#include "os/tzdata.h"

#define ZONES_MAX      1024              /* tzdata has about 600 names */
#define FILE_BYTES_MAX ((size_t)1 << 20) /* tzdata.zi has about 110 KiB */

struct zone_country {
    char name[ZONE_NAME_BYTES_MAX];
    uint8_t name_bytes;
    char country[COUNTRY_CODE_SIZE]; /* empty for none */
};

struct zone_countries {
    size_t count;
    struct zone_country zone[ZONES_MAX]; /* sorted by name */
};

/* Older names that zone.tab lacks, and whose links lead to the wrong country. */
// clang-format off
static const struct {
    const char *name;
    char country[COUNTRY_CODE_SIZE];
} misleading_links[] = {
    {"Africa/Asmera", "ER"}, {"Africa/Timbuktu", "ML"}, {"America/Coral_Harbour", "CA"},
    {"America/Virgin", "VI"}, {"Antarctica/South_Pole", "AQ"}, {"Atlantic/Jan_Mayen", "SJ"},
    {"Iceland", "IS"}, {"Pacific/Ponape", "FM"}, {"Pacific/Truk", "FM"}, {"Pacific/Yap", "FM"},
    /* These name no place. */
    {"CET", ""}, {"EET", ""}, {"MET", ""}, {"WET", ""}, {"EST", ""}, {"MST", ""}, {"HST", ""},
    {"EST5EDT", ""}, {"CST6CDT", ""}, {"MST7MDT", ""}, {"PST8PDT", ""}};
// clang-format on

/* Whether the table has the name. *at is its position, or where it would be inserted. */
static bool locate(const struct zone_countries *table, struct slice name, size_t *at)
{
    size_t low = 0, high = table->count;

    while (low < high) {
        size_t middle = low + (high - low) / 2;
        const struct zone_country *zone = &table->zone[middle];
        int order = slice_cmp(name, slice_of(zone->name, zone->name_bytes));

        if (order == 0) {
            *at = middle;
            return true;
        }
        if (order < 0) {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    *at = low;
    return false;
}

static void add_if_new(struct zone_countries *table, struct slice name,
                       const char country[COUNTRY_CODE_SIZE])
{
    size_t at;

    if (name.len == 0 || name.len > ZONE_NAME_BYTES_MAX || table->count == ZONES_MAX ||
        locate(table, name, &at)) {
        return;
    }
    struct zone_country *zone = &table->zone[at];
    memmove(zone + 1, zone, (table->count - at) * sizeof *zone);
    table->count++;
    memcpy(zone->name, name.ptr, name.len);
    zone->name_bytes = (uint8_t)name.len;
    memcpy(zone->country, country, sizeof zone->country);
}

/* A row has a country, coordinates, a name and perhaps a comment, separated by tabs. */
static void add_rows(struct zone_countries *table, struct slice text)
{
    while (text.len > 0) {
        struct slice line = slice_trim(text_take_until(&text, '\n'));
        char country[COUNTRY_CODE_SIZE];

        if (country_parse(text_take_until(&line, '\t'), country)) {
            (void)text_take_until(&line, '\t');
            add_if_new(table, text_take_until(&line, '\t'), country);
        }
    }
}

/* A link is the line "L TARGET NAME". */
static void add_links(struct zone_countries *table, struct slice text)
{
    while (text.len > 0) {
        struct slice line = slice_trim(text_take_until(&text, '\n'));
        char country[COUNTRY_CODE_SIZE];

        if (slice_eq(text_take_until(&line, ' '), SLICE("L")) &&
            zone_countries_find(table, text_take_until(&line, ' '), country)) {
            add_if_new(table, line, country);
        }
    }
}

int zone_countries_parse(struct slice zone_tab, struct slice tzdata_zi, struct zone_countries **out,
                         struct err *e)
{
    struct zone_countries *table = calloc(1, sizeof *table);

    *out = NULL;
    if (table == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for the countries of time zones");
    }
    add_rows(table, zone_tab);
    if (table->count == 0) {
        free(table);
        return 0;
    }
    for (size_t i = 0; i < sizeof misleading_links / sizeof *misleading_links; i++) {
        add_if_new(table, slice_cstr(misleading_links[i].name), misleading_links[i].country);
    }
    add_links(table, tzdata_zi);
    *out = table;
    return 0;
}

/* An unreadable file counts as empty, since the server must start without tzdata. */
static struct slice read_tzdata(const char *name, char *space)
{
    int64_t bytes = os_read_in(tzdata_directory(), name, space, FILE_BYTES_MAX);

    return slice_of(space, bytes > 0 ? (size_t)bytes : 0);
}

int zone_countries_load(struct zone_countries **out, struct err *e)
{
    char *space = malloc(2 * FILE_BYTES_MAX);

    if (space == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for reading tzdata");
    }
    int r = zone_countries_parse(read_tzdata("zone.tab", space),
                                 read_tzdata("tzdata.zi", space + FILE_BYTES_MAX), out, e);
    free(space);
    return r;
}

void zone_countries_free(struct zone_countries *table)
{
    free(table);
}

bool zone_countries_find(const struct zone_countries *table, struct slice zone,
                         char out[COUNTRY_CODE_SIZE])
{
    size_t at;

    return locate(table, zone, &at) && country_parse(slice_cstr(table->zone[at].country), out);
}

static bool is_plain_name(const struct zone_country *zone)
{
    for (size_t i = 0; i < zone->name_bytes; i++) {
        if (!isalnum((unsigned char)zone->name[i]) && memchr("/_+-", zone->name[i], 4) == nullptr) {
            return false;
        }
    }
    return true;
}

void zone_countries_list(const struct zone_countries *table, struct buf *names, struct buf *codes)
{
    for (const struct zone_country *zone = table->zone; zone < table->zone + table->count; zone++) {
        if (zone->country[0] != '\0' && is_plain_name(zone)) {
            buf_printf(names, " @%.*s", (int)zone->name_bytes, zone->name);
            buf_printf(codes, " %s", zone->country);
        }
    }
}

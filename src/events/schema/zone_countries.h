/* The country of each time zone, from the system's tzdata. A table never changes once it is built,
 * so any thread may read it. */
#ifndef SCHEMA_ZONE_COUNTRIES_H
#define SCHEMA_ZONE_COUNTRIES_H

#include "base/buf.h"
#include "base/err.h"
#include "events/schema/country_code.h"

#define ZONE_NAME_BYTES_MAX 44 /* the longest name in tzdata has 32 */

struct zone_countries;

/* Reads files, so it blocks. *out is NULL if tzdata is missing or names no country. */
int zone_countries_load(struct zone_countries **out, struct err *e) MUST_CHECK;
/* The same for the contents of zone.tab and tzdata.zi. Malformed lines are skipped. */
int zone_countries_parse(struct slice zone_tab, struct slice tzdata_zi, struct zone_countries **out,
                         struct err *e) MUST_CHECK;
/* Accepts NULL. */
void zone_countries_free(struct zone_countries *table);
/* False if the zone is unknown or, like UTC, belongs to no country. */
bool zone_countries_find(const struct zone_countries *table, struct slice zone,
                         char out[COUNTRY_CODE_SIZE]);
/* Appends " @ZONE" and " CODE" for each zone that has a country. Both are safe in SQL quotes. */
void zone_countries_list(const struct zone_countries *table, struct buf *names, struct buf *codes);

#endif

/* Finds the country of an address in a database in MaxMind's format. */
#ifndef INGEST_COUNTRY_H
#define INGEST_COUNTRY_H

#include "base/err.h"
#include "events/schema/country_code.h"

struct country_database;

/* Copies the file into memory, so that overwriting it cannot harm the running server. */
int country_open(const char *path, struct country_database **out, struct err *e) MUST_CHECK;
/* Accepts NULL. */
void country_close(struct country_database *db);
/* False if db is NULL, the text is not an address, or the database has no country for it. */
bool country_of_address(const struct country_database *db, const char *address,
                        char out[COUNTRY_CODE_SIZE]);

#endif

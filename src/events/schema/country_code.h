/* Country codes, as events, headers, databases and tzdata give them. */
#ifndef SCHEMA_COUNTRY_CODE_H
#define SCHEMA_COUNTRY_CODE_H

#include "base/slice.h"

#define COUNTRY_CODE_SIZE 3

/* Copies a two-letter code in upper case. False for other text and for the codes of "unknown". */
bool country_parse(struct slice text, char out[COUNTRY_CODE_SIZE]);

#endif

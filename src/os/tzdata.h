/* tzdata: the system's time zone database. The functions that read its files block. */
#ifndef OS_TZDATA_H
#define OS_TZDATA_H

#include <stdbool.h>

#include "base/slice.h"

struct tzdata_version {
    char text[16]; /* such as "2026f", so that strcmp orders versions; empty if it is unknown */
};

/* $TZDIR if that is an absolute path, and otherwise the usual place. */
const char *tzdata_directory(void);
struct tzdata_version tzdata_read_version(void);

/* Checks only the syntax, which allows one spelling of each path inside the directory. */
bool tzdata_is_name(struct slice name);
bool tzdata_has_zone(const char *name);
bool tzdata_is_installed(void);
/* The end of an error message about a zone that the system lacks. */
const char *tzdata_advice(void);

#endif

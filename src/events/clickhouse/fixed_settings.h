/* fixed_settings: the ClickHouse settings that results depend on. Every user of an external server
 * inherits the operator's default profile, so requests and readers' profiles override these. */
#ifndef CLICKHOUSE_FIXED_SETTINGS_H
#define CLICKHOUSE_FIXED_SETTINGS_H

#include "base/buf.h"

enum setting_use {
    /* Requests send these without asking the server, so ClickHouse 24.8 must have them. */
    FOR_ROWS = 1,        /* inserts with rows in the body */
    FOR_TABLE_CHECK = 2, /* the other statements that delivery needs */
    FOR_STATEMENTS = 4,  /* all other statements of clickhouse_user */

    FOR_READERS = 8,    /* if the server has the setting */
    FOR_SELF_TEST = 16, /* another value falsifies views or reports, so such a reader is refused */
    FOR_ENGINE = 32,    /* the embedded engine's default differs, so its requests need it too */
};

/* Ends with {0}. */
extern const struct fixed_setting {
    const char *name;
    const char *value; /* as system.settings shows it */
    unsigned uses;
} fixed_settings[];

/* Appends the URL parameters of one kind of request. */
void fixed_settings_put(struct buf *query, enum setting_use use, bool embedded);

#endif

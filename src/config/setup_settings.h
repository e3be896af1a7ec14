/* setup_settings: the settings and the token that a server needs behind a local TLS proxy. */
#ifndef CONFIG_SETUP_SETTINGS_H
#define CONFIG_SETUP_SETTINGS_H

#include "config/config.h"
#include "config/setup_section.h"
#include "os/file.h"

struct setup_settings {
    struct setup_section section;
    struct config file; /* only the keys that the file sets, and the limits on connections */
    char upstream[80];  /* ADDRESS:PORT for the proxy */
    char token_path[OS_PATH_BYTES];
    bool token_missing;
};

/* Reads the settings file at the absolute `path` and works out the changes. Writes nothing.
 * Returns ERR_REFUSED if a setting of the operator's conflicts. */
int setup_settings_plan(struct setup_settings *s, const char *path, const char *public_url,
                        struct err *e) MUST_CHECK;
/* Creates the token if it is missing, then checks the settings as the server does. */
int setup_settings_prepare(const struct setup_settings *s, struct err *e) MUST_CHECK;
void setup_settings_free(struct setup_settings *s);

/* The installed service's settings file. False for a program that is not installed. */
bool config_installed_settings(char *out, size_t size);

#endif

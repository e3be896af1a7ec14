/* Finds the installed service's data directory, so that commands need no flags.
 *
 * The settings file is located relative to the program. A binary in a build directory, and so any
 * test, therefore never reaches a service installed on the same machine. */
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "config/config.h"
#include "config/setup_settings.h"
#include "os/file.h"
#include "os/os.h"

/* PREFIX/bin/tallyman uses PREFIX/etc, except that /usr uses /etc. */
bool config_installed_settings(char *out, size_t size)
{
    static const char suffix[] = "/bin/tallyman";
    char prefix[PATH_MAX];

    if (os_program(prefix, sizeof prefix) != 0 || strlen(prefix) < strlen(suffix)) {
        return false;
    }
    char *end = prefix + strlen(prefix) - strlen(suffix);
    if (strcmp(end, suffix) != 0) {
        return false;
    }
    *end = '\0';
    const char *root = strcmp(prefix, "/usr") == 0 ? "" : prefix;
    return (size_t)snprintf(out, size, "%s/etc/tallyman/tallyman.json", root) < size &&
           !path_is_missing(out);
}

/* ./data still wins, because a command meant for it must never change the service's data. */
static void warn_of_two(const char *local, const struct os_stat *local_stat, const char *installed)
{
    static _Thread_local bool warned;
    struct os_stat st;

    if (!warned && os_stat(installed, &st) == 0 &&
        (st.inode != local_stat->inode || st.device != local_stat->device)) {
        warned = true;
        log_line(LOG_WARN, "config",
                 "using %s, not the installed service's data; for that, pass --data %.200s", local,
                 installed);
    }
}

const char *config_default_data(void)
{
    static _Thread_local char directory[PATH_MAX];
    const char *local = config_local_data();
    const char *env = getenv(config_rows[CONFIG_DATA].env);
    char settings[PATH_MAX];
    struct os_stat st;
    struct err e;

    if ((env != NULL && env[0] != '\0') || !config_installed_settings(settings, sizeof settings)) {
        return local;
    }
    int r = config_read_data_directory(settings, directory, sizeof directory, &e);
    /* After sudo -u the working directory is often unreadable, so any error rules out ./data. */
    if (os_stat(local, &st) == 0) {
        if (r == 0) {
            warn_of_two(local, &st, directory);
        }
        return local;
    }
    if (r != 0) {
        log_line(LOG_WARN, "config", "ignoring the installed settings: %s", e.text);
        return local;
    }
    return path_is_missing(directory) ? local : directory;
}

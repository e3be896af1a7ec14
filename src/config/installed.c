/* Finds the installed service's data directory, so that commands need no flags.
 *
 * The settings file is located relative to the program. A binary in a build directory, and so any
 * test, therefore never reaches a service installed on the same machine. */
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "config/config.h"
#include "os/os.h"

/* A path that cannot be examined is not missing: the command should report why. */
static bool is_missing(const char *path)
{
    struct os_stat st;
    return os_stat(path, &st) == -ENOENT;
}

/* PREFIX/bin/tallyman uses PREFIX/etc, except that /usr uses /etc. */
static bool find_settings(char *out, size_t size)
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
           !is_missing(out);
}

const char *config_default_data(void)
{
    static _Thread_local char directory[PATH_MAX];
    const char *local = config_local_data();
    const char *env = getenv(config_rows[CONFIG_DATA].env);
    char settings[PATH_MAX];
    struct os_stat st;
    struct err e;

    /* After sudo -u the working directory is often unreadable, so any error rules out ./data. */
    if ((env != NULL && env[0] != '\0') || os_stat(local, &st) == 0 ||
        !find_settings(settings, sizeof settings)) {
        return local;
    }
    if (config_read_data_directory(settings, directory, sizeof directory, &e) != 0) {
        log_line(LOG_WARN, "config", "ignoring the installed settings: %s", e.text);
        return local;
    }
    return is_missing(directory) ? local : directory;
}

/* A variable is taken for a setting if it is two edits away, or lacks only the setting's unit. */
#include "config/misspelt.h"

#include <ctype.h>
#include <string.h>
#include <unistd.h>

#include "base/log.h"
#include "config/config.h"
#include "term/suggest.h"

#define PRODUCT "TALLYMAN"
#define PREFIX  PRODUCT "_"

/* Two edits turn DATA into PATH and STORE into STAGE, so names this short allow only one. */
static constexpr size_t SHORT_SETTING_BYTES = sizeof PREFIX "STORE" - 1;

/* Whether it names the service's Unix group, or belongs to a second server, as TALLYMAN2_DATA. */
static bool has_other_meaning(struct slice name)
{
    constexpr size_t after = sizeof PRODUCT - 1;

    return slice_eq(name, SLICE(PREFIX "GROUP")) ||
           (name.len > after && slice_starts(name, SLICE(PRODUCT)) &&
            isdigit((unsigned char)name.ptr[after]));
}

/* A missing unit, and the singular PROXY for PROXIES, count as one edit each. */
static size_t count_edits(struct slice name, struct slice setting)
{
    static const struct {
        const char *ending, *typed;
    } slips[] = {{"_MS", ""}, {"_BYTES", ""}, {"IES", "Y"}};

    for (size_t i = 0; i < sizeof slips / sizeof *slips; i++) {
        struct slice stem = slice_of(setting.ptr, setting.len - strlen(slips[i].ending));

        if (slice_eq(slice_from(setting, stem.len), slice_cstr(slips[i].ending)) &&
            slice_starts(name, stem) &&
            slice_eq(slice_from(name, stem.len), slice_cstr(slips[i].typed))) {
            return 1;
        }
    }
    return suggest_count_edits(name, setting);
}

/* Returns the variable of the nearest setting, or nullptr if none is near. */
static const char *nearest_setting(struct slice name)
{
    char capitals[SUGGEST_NAME_MAX];
    const char *nearest = nullptr;
    size_t fewest = SIZE_MAX;

    if (name.len > sizeof capitals || has_other_meaning(name)) {
        return nullptr;
    }
    if (slice_starts(name, SLICE(PREFIX))) { /* the manual writes settings in lower case */
        for (size_t i = 0; i < name.len; i++) {
            capitals[i] = (char)toupper((unsigned char)name.ptr[i]);
        }
        name = slice_of(capitals, name.len);
    }
    for (size_t i = 0; i < CONFIG_KEY_COUNT; i++) {
        struct slice setting = slice_cstr(config_rows[i].env);
        size_t edits = count_edits(name, setting);

        if (edits < fewest && edits <= (setting.len <= SHORT_SETTING_BYTES ? 1u : 2u)) {
            nearest = config_rows[i].env;
            fewest = edits;
        }
    }
    return nearest;
}

/* Kubernetes and Docker add many variables for each service whose name begins with ours. */
static bool is_worth_a_line(const char *variable)
{
    static const char *const expected[] = {"_PORT_", "_SERVICE_", "_ENV_", "=tcp://",
                                           PREFIX "TOKEN="};

    for (size_t i = 0; i < sizeof expected / sizeof *expected; i++) {
        if (strstr(variable, expected[i]) != nullptr) {
            return false;
        }
    }
    return slice_starts(slice_cstr(variable), SLICE(PREFIX));
}

int misspelt_check_environment(struct err *e)
{
    for (char **variable = environ; *variable != nullptr; variable++) {
        struct slice name = slice_of(*variable, strcspn(*variable, "="));
        const char *setting = nearest_setting(name);

        if (setting != nullptr && !slice_eq(name, slice_cstr(setting))) {
            return err_set(e, ERR_USAGE,
                           "the environment variable %.*s is not a setting; did you mean %s? If it "
                           "has another purpose, rename it or unset it for the server",
                           (int)name.len, name.ptr, setting);
        }
        if (setting == nullptr && is_worth_a_line(*variable)) {
            log_line(LOG_INFO, "config",
                     "%.*s is not a setting; `tallyman serve --help` lists them", (int)name.len,
                     name.ptr);
        }
    }
    return 0;
}

/* Nothing is cached, because the package can be installed or upgraded while the server runs. */
#include "os/tzdata.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/text.h"
#include "os/file.h"

#define NAME_BYTES_MAX 64
#define VERSION_LABEL  "# version "

const char *tzdata_directory(void)
{
    const char *chosen = getenv("TZDIR");

    return chosen != NULL && chosen[0] == '/' ? chosen : "/usr/share/zoneinfo";
}

struct tzdata_version tzdata_read_version(void)
{
    struct tzdata_version version = {0};
    char start[32] = "";

    (void)os_read_in(tzdata_directory(), "tzdata.zi", start, sizeof start - 1);
    struct slice rest = slice_cstr(start), line = text_take_until(&rest, '\n');
    if (slice_starts(line, SLICE(VERSION_LABEL "2"))) { /* a year, and not "unknown" */
        line = slice_from(line, strlen(VERSION_LABEL));
        (void)snprintf(version.text, sizeof version.text, "%.*s", (int)line.len, line.ptr);
    }
    return version;
}

bool tzdata_is_name(struct slice name)
{
    return name.len != 0 && text_is_name(name, NAME_BYTES_MAX, "/_+-") && name.ptr[0] != '/' &&
           name.ptr[name.len - 1] != '/' && memmem(name.ptr, name.len, "//", 2) == NULL;
}

/* The directory also holds tables, which the C library would read as UTC. */
bool tzdata_has_zone(const char *name)
{
    char magic[4] = {0};

    return tzdata_is_name(slice_cstr(name)) &&
           os_read_in(tzdata_directory(), name, magic, sizeof magic) > 0 &&
           memcmp(magic, "TZif", sizeof magic) == 0;
}

bool tzdata_is_installed(void)
{
    return tzdata_has_zone("Europe/Berlin");
}

const char *tzdata_advice(void)
{
    if (!tzdata_is_installed()) {
        return "install the package tzdata";
    }
    if (!tzdata_has_zone("Asia/Calcutta")) {
        return "use a name like Europe/Berlin or UTC, or install the package tzdata-legacy for "
               "older names such as Asia/Calcutta";
    }
    return "use a name like Europe/Berlin or UTC, or upgrade the package tzdata for a new zone";
}

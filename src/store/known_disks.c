/* Each directory has a file in disks/, named by the hash of its path. It holds the name of the
 * file system, and a second line if the data directory was on that too. Backups omit the records,
 * so a restored server takes its directories as it finds them. */
#include "store/known_disks.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "base/hash.h"
#include "os/file.h"
#include "os/identity.h"
#include "os/os.h"

#define FOLDER       "disks"
#define WITH_DATA    "with the data directory\n"
#define RECORD_BYTES (OS_DISK_NAME_BYTES + sizeof WITH_DATA)

struct record {
    char folder[OS_PATH_BYTES];
    char name[SHA256_HEX_LEN + 1];
    char text[RECORD_BYTES + 1]; /* "" if there is none */
};

static bool load(const char *data, const char *dir, struct record *out)
{
    uint8_t digest[SHA256_LEN];

    *out = (struct record){0};
    sha256_once(slice_cstr(dir), digest);
    hex_encode(out->name, digest, sizeof digest);
    if (path_join(out->folder, data, FOLDER, NULL) != 0) {
        return false;
    }
    int64_t n = os_read_in(out->folder, out->name, out->text, RECORD_BYTES);
    return n >= 0 || n == -ENOENT;
}

static bool describe(const char *data, const char *dir, char out[RECORD_BYTES])
{
    char own[OS_DISK_NAME_BYTES], of_data[OS_DISK_NAME_BYTES];

    if (os_disk_name(dir, own) != 0 || os_disk_name(data, of_data) != 0) {
        return false;
    }
    (void)snprintf(out, RECORD_BYTES, "%s\n%s", own, strcmp(own, of_data) == 0 ? WITH_DATA : "");
    return true;
}

/* A directory that has moved together with the data directory has not lost its disk. */
static bool is_same_disk(const char *before, const char *now)
{
    return strncmp(before, now, strcspn(now, "\n") + 1) == 0 ||
           (strstr(before, WITH_DATA) != NULL && strstr(now, WITH_DATA) != NULL);
}

static int stop_listing(void *ctx, const char *name)
{
    (void)ctx;
    (void)name;
    return 1;
}

bool known_disk_is_absent(const char *data, const char *dir)
{
    char nearest[OS_PATH_BYTES], now[RECORD_BYTES];
    struct record before;

    if (!load(data, dir, &before) || before.text[0] == '\0') {
        return false;
    }
    (void)snprintf(nearest, sizeof nearest, "%s", dir);
    for (char *slash; path_is_missing(nearest) && (slash = strrchr(nearest, '/')) != NULL;) {
        slash[slash == nearest] = '\0';
    }
    if (!describe(data, nearest, now) || is_same_disk(before.text, now)) {
        return false;
    }
    int r = os_list(dir, stop_listing, NULL);
    return r == 0 || r == -ENOENT;
}

static void remember(const char *data, const char *dir, bool replace)
{
    char now[RECORD_BYTES];
    struct record before;

    if (load(data, dir, &before) && (replace || before.text[0] == '\0') &&
        describe(data, dir, now) && strcmp(before.text, now) != 0 &&
        os_mkdir_exist_ok(before.folder, 0700) == 0 && os_sync_dir(data) == 0) {
        (void)!os_replace_in(before.folder, before.name, slice_cstr(now), &(struct err){0});
    }
}

void known_disk_remember(const char *data, const char *dir)
{
    remember(data, dir, true);
}

void known_disk_remember_new(const char *data, const char *dir)
{
    remember(data, dir, false);
}

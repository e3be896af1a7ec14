/* Each directory has a file in disks/, named by the hash of its path. It holds the name of the
 * file system, and a second line if the data directory was on that too. The mount point above the
 * directory gets such a file as well, with a line that says so. It speaks for every path below,
 * such as a folder that a script names after the date.
 *
 * Backups omit the records, so a restored server takes its directories as it finds them. */
#include "store/known_disks.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/hash.h"
#include "os/file.h"
#include "os/identity.h"
#include "os/os.h"

#define FOLDER       "disks"
#define WITH_DATA    "with the data directory\n"
#define MOUNT_POINT  "a mount point\n"
#define RECORD_BYTES (OS_DISK_NAME_BYTES + sizeof WITH_DATA + sizeof MOUNT_POINT)

struct record {
    char folder[OS_PATH_BYTES];
    char name[SHA256_HEX_LEN + 1];
    char text[RECORD_BYTES + 1]; /* "" if there is none */
};

struct place {
    char nearest[OS_PATH_BYTES]; /* the directory, or the nearest one above it that exists */
    char real[OS_PATH_BYTES];    /* the directory, without symbolic links */
    char top[OS_PATH_BYTES];     /* where its file system begins */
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

static bool cut_last_name(char *path)
{
    char *slash = strrchr(path, '/');

    if (slash == nullptr || path[1] == '\0') {
        return false;
    }
    slash[slash == path] = '\0';
    return true;
}

static bool locate(const char *dir, struct place *out)
{
    (void)snprintf(out->nearest, sizeof out->nearest, "%s", dir);
    while (path_is_missing(out->nearest) && cut_last_name(out->nearest)) {
    }
    if (realpath(out->nearest, out->top) == nullptr) {
        return false;
    }
    const char *missing = dir + strlen(out->nearest);

    missing += strspn(missing, "/");
    if (*missing == '\0') {
        memcpy(out->real, out->top, sizeof out->real);
    } else if (path_join(out->real, out->top[1] != '\0' ? out->top : "", missing, nullptr) != 0) {
        return false;
    }
    return os_cut_to_mount_point(out->top) == 0;
}

/* The data directory's own mount point is not noted: without it, nothing runs. */
static bool describe(const char *data, const char *dir, bool is_top, char out[RECORD_BYTES])
{
    char own[OS_DISK_NAME_BYTES], of_data[OS_DISK_NAME_BYTES];
    uint64_t space = 0, data_space = 0;

    if (os_disk_name(dir, own) != 0 || os_disk_name(data, of_data) != 0 ||
        (is_top && (os_space_of(dir, &space) != 0 || os_space_of(data, &data_space) != 0))) {
        return false;
    }
    (void)snprintf(out, RECORD_BYTES, "%s\n%s%s", own, strcmp(own, of_data) == 0 ? WITH_DATA : "",
                   space != data_space ? MOUNT_POINT : "");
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

static bool holds_nothing(const char *dir)
{
    int r = os_list(dir, stop_listing, NULL);

    return r == 0 || r == -ENOENT;
}

/* Finds the record of a mount point on the way from the directory up to its present one. */
static bool find_unmounted(const char *data, const struct place *place, struct record *out)
{
    char path[OS_PATH_BYTES];

    memcpy(path, place->real, sizeof path);
    for (bool more = true; more && strlen(path) > strlen(place->top); more = cut_last_name(path)) {
        if (load(data, path, out) && strstr(out->text, MOUNT_POINT) != nullptr) {
            return true;
        }
    }
    return false;
}

enum disk_finding known_disk_check(const char *data, const char *dir)
{
    char now[RECORD_BYTES];
    struct record before;
    struct place place;

    if (!locate(dir, &place)) {
        return DISK_PRESENT;
    }
    if (find_unmounted(data, &place, &before)) {
        return DISK_UNMOUNTED;
    }
    bool is_other = load(data, dir, &before) && before.text[0] != '\0' &&
                    describe(data, place.nearest, false, now) && !is_same_disk(before.text, now);
    return is_other && holds_nothing(dir) ? DISK_OTHER : DISK_PRESENT;
}

bool known_disk_is_layer(const char *data, const char *dir)
{
    struct place place;

    return locate(dir, &place) && os_is_on_overlay(place.nearest) && !os_is_on_overlay(data);
}

static void write_record(const char *data, const struct record *at, const char *text)
{
    if (os_mkdir_exist_ok(at->folder, 0700) == 0 && os_sync_dir(data) == 0) {
        (void)!os_replace_in(at->folder, at->name, slice_cstr(text), &(struct err){0});
    }
}

static void save(const char *data, const char *dir, bool is_top)
{
    char now[RECORD_BYTES];
    struct record before;

    if (load(data, dir, &before) && describe(data, dir, is_top, now) &&
        strcmp(before.text, now) != 0) {
        write_record(data, &before, now);
    }
}

void known_disk_remember(const char *data, const char *dir)
{
    struct record gone;
    struct place place;

    if (!locate(dir, &place)) {
        return;
    }
    while (find_unmounted(data, &place, &gone) &&
           os_remove_in(gone.folder, gone.name, &(struct err){}) == 0) {
    }
    if (strcmp(dir, place.top) != 0) {
        save(data, dir, false);
    }
    if (place.top[1] != '\0' || strcmp(dir, place.top) == 0) {
        save(data, place.top, true);
    }
}

static bool load_settled(const char *data, const char *dir, struct record *out)
{
    char key[sizeof "files in " + OS_PATH_BYTES];
    size_t length = strlen(dir);

    while (length > 1 && dir[length - 1] == '/') { /* the same destination, as in place.h */
        length--;
    }
    (void)snprintf(key, sizeof key, "files in %.*s", (int)length, dir);
    return load(data, key, out);
}

void known_disk_remember_destination(const char *data, const char *dir)
{
    struct record settled, used;

    if (load_settled(data, dir, &settled) && settled.text[0] == '\0' && load(data, dir, &used) &&
        used.text[0] != '\0') {
        write_record(data, &settled, used.text);
    }
    known_disk_remember(data, dir);
}

void known_disk_name(const char *data, const char *dir)
{
    struct record before;

    if (!load(data, dir, &before)) {
        return;
    }
    bool is_new = before.text[0] == '\0', unmounted = known_disk_check(data, dir) == DISK_UNMOUNTED;

    if (is_new && unmounted) {
        save(data, dir, false); /* its files wait until the disk is back, or it is named again */
    } else if (is_new || (unmounted && !holds_nothing(dir))) {
        known_disk_remember_destination(data, dir);
    }
}

enum disk_finding known_disk_sight(const char *data, const char *dir, struct disk_sighting *out)
{
    enum disk_finding finding = known_disk_check(data, dir);
    char now[RECORD_BYTES];
    struct record before;

    static_assert(sizeof out->record >= sizeof now, "it holds a record");
    *out = (struct disk_sighting){};
    if (finding != DISK_PRESENT || known_disk_is_layer(data, dir) ||
        !describe(data, dir, false, now) || !load_settled(data, dir, &before) ||
        strcmp(before.text, now) == 0) {
        return finding;
    }
    if (before.text[0] != '\0' || load(data, dir, &before)) {
        out->replaced = before.text[0] != '\0' && !is_same_disk(before.text, now);
        memcpy(out->record, now, sizeof now);
    }
    return finding;
}

void known_disk_settle(const char *data, const char *dir, const struct disk_sighting *seen)
{
    struct record before;

    if (seen->record[0] != '\0' && load_settled(data, dir, &before)) {
        write_record(data, &before, seen->record);
    }
}

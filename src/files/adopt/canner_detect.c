/* Recognizes Canner's directory without SQLite, which would create files beside the database.
 *
 * Canner sets no application id, and every version of it creates the index below. The
 * schema may still be in the write-ahead log. There is no database if Canner never delivered. */
#include <errno.h>
#include <string.h>

#include "files/adopt/canner.h"
#include "files/package/delivery.h"
#include "os/file.h"
#include "os/os.h"
#include "store/store.h"

#define INDEX_TEXT        "CREATE INDEX deliveries_due_idx"
#define APPLICATION_ID_AT 68
#define PIECE_BYTES       65536

static int open_in(const char *data, const char *name)
{
    char path[OS_PATH_BYTES];
    struct err ignored;

    return path_join(path, data, name, &ignored) == 0 ? os_open(path, O_RDONLY, 0) : -ENAMETOOLONG;
}

static bool lacks_application_id(const char *data)
{
    uint32_t id = 1;
    int fd = open_in(data, DELIVERY_FILE);

    if (fd < 0) {
        return false;
    }
    int64_t got = os_pread_full(fd, &id, sizeof id, APPLICATION_ID_AT);
    (void)os_close(fd); /* read only */
    return got == sizeof id && id == 0;
}

static bool names_index(const char *data, const char *name)
{
    char piece[PIECE_BYTES];
    int64_t got = PIECE_BYTES;
    bool found = false;
    int fd = open_in(data, name);

    if (fd < 0) {
        return false;
    }
    for (uint64_t at = 0; !found && got == PIECE_BYTES; at += PIECE_BYTES - sizeof INDEX_TEXT) {
        got = os_pread_full(fd, piece, sizeof piece, at);
        found = got > 0 && memmem(piece, (size_t)got, INDEX_TEXT, sizeof INDEX_TEXT - 1) != NULL;
    }
    (void)os_close(fd); /* read only */
    return found;
}

bool canner_owns(const char *data)
{
    static const char *const only_ours[] = {STORE_FILE, "journal", "index", "engine", "proofs"};

    if (!os_is_missing(data, DELIVERY_FILE)) {
        return lacks_application_id(data) &&
               (names_index(data, DELIVERY_FILE) || names_index(data, DELIVERY_FILE "-wal"));
    }
    for (size_t i = 0; i < sizeof only_ours / sizeof *only_ours; i++) {
        if (!os_is_missing(data, only_ours[i])) {
            return false;
        }
    }
    return !os_is_missing(data, "uploads") && !os_is_missing(data, "receipts");
}

int canner_refuse(const char *data, struct err *e)
{
    return canner_owns(data) ? err_set(e, ERR_UNSUPPORTED,
                                       "this is a data directory of Canner. Use another one, or "
                                       "stop Canner and run: tallyman adopt --data %.150s",
                                       data)
                             : 0;
}

/* Country lookups with libmaxminddb. They read only memory, so the event loop may call them. */
#include "events/ingest/country.h"

#include <arpa/inet.h>
#include <maxminddb.h>
#include <stdio.h>
#include <stdlib.h>

#include "os/file.h"
#include "os/os.h"

#define DATABASE_BYTES_MAX (UINT64_C(512) << 20)

struct country_database {
    MMDB_s mmdb;
};

int country_open(const char *path, struct country_database **out, struct err *e)
{
    char copy[sizeof "/proc/self/fd/2147483647"];
    int fd = os_copy_to_memory(path, DATABASE_BYTES_MAX);

    if (fd < 0) {
        return err_os(e, fd, "read country_database", path);
    }
    (void)snprintf(copy, sizeof copy, "/proc/self/fd/%d", fd);
    struct country_database *db = malloc(sizeof *db);
    int status = db != NULL ? MMDB_open(copy, MMDB_MODE_MMAP, &db->mmdb) : MMDB_OUT_OF_MEMORY_ERROR;
    (void)os_close(fd);
    if (status != MMDB_SUCCESS) {
        free(db);
        return err_set(e, ERR_USAGE, "country_database %s must be an uncompressed .mmdb file: %s",
                       path, MMDB_strerror(status));
    }
    *out = db;
    return 0;
}

void country_close(struct country_database *db)
{
    if (db != NULL) {
        MMDB_close(&db->mmdb);
        free(db);
    }
}

static bool read_code(MMDB_entry_s *entry, const char *const *path, char out[COUNTRY_CODE_SIZE])
{
    MMDB_entry_data_s data;

    return MMDB_aget_value(entry, &data, path) == MMDB_SUCCESS && data.has_data &&
           data.type == MMDB_DATA_TYPE_UTF8_STRING &&
           country_parse(slice_of(data.utf8_string, data.data_size), out);
}

bool country_of_address(const struct country_database *db, const char *address,
                        char out[COUNTRY_CODE_SIZE])
{
    static const char *const nested[] = {"country", "iso_code", NULL};
    static const char *const flat[] = {"country_code", NULL};
    struct sockaddr_in v4 = {.sin_family = AF_INET};
    struct sockaddr_in6 v6 = {.sin6_family = AF_INET6};
    bool is_v4 = inet_pton(AF_INET, address, &v4.sin_addr) == 1;
    int status;

    if (db == NULL || (!is_v4 && inet_pton(AF_INET6, address, &v6.sin6_addr) != 1)) {
        return false;
    }
    if (!is_v4 && IN6_IS_ADDR_V4MAPPED(&v6.sin6_addr)) {
        memcpy(&v4.sin_addr, v6.sin6_addr.s6_addr + 12, sizeof v4.sin_addr);
        is_v4 = true;
    }
    MMDB_lookup_result_s found = MMDB_lookup_sockaddr(
        &db->mmdb, is_v4 ? (const struct sockaddr *)&v4 : (const struct sockaddr *)&v6, &status);
    return status == MMDB_SUCCESS && found.found_entry &&
           (read_code(&found.entry, nested, out) || read_code(&found.entry, flat, out));
}

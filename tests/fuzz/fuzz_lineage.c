/* The local records of a bucket backup. The input is read as a checked file, and as a lineage
 * record against a database with one project. The summaries are a checked file of a fixed size. */
#include <stdio.h>
#include <stdlib.h>

#include "backup/backup.h"
#include "backup/checked_file.h"
#include "base/ensure.h"
#include "os/file.h"
#include "store/db.h"
#include "store/restore/lineage.h"
#include "store/store.h"

#define RECORD    "record"
#define CACHE_KIB 100
#define SCHEMA                                                                      \
    "CREATE TABLE projects(id INTEGER PRIMARY KEY AUTOINCREMENT, created_ms);"      \
    "CREATE TABLE keys(id INTEGER PRIMARY KEY AUTOINCREMENT, project, revoked_ms);" \
    "CREATE TABLE project_counters AS SELECT 1 AS project, 5 AS receipts;"          \
    "CREATE TABLE meta AS SELECT 'next_event_id' AS name, 6 AS value;"              \
    "INSERT INTO projects VALUES (1, 1000); INSERT INTO keys VALUES (1, 1, NULL)"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static char dir[] = "/tmp/tallyman-fuzz-XXXXXX";
static char database[OS_PATH_BYTES], record[OS_PATH_BYTES];

static void remove_files(void)
{
    ensure(backup_remove(dir, &(struct err){0}) == 0);
}

static void create_files(void)
{
    struct sqlite3 *db;
    struct err e;

    ensure(mkdtemp(dir) != NULL && atexit(remove_files) == 0);
    ensure(path_join(record, dir, RECORD, &e) == 0);
    ensure(path_join(database, dir, STORE_FILE, &e) == 0);
    ensure(db_open(database, SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE, CACHE_KIB, &db, &e) == 0);
    ensure(db_exec(db, SCHEMA, &e) == 0 && sqlite3_close(db) == SQLITE_OK);
}

/* Whether a file of these bytes is accepted. */
static bool loads(struct slice bytes)
{
    struct buf content = {0};
    FILE *file = fopen(record, "wb");

    ensure(file != NULL && fwrite(bytes.ptr, 1, bytes.len, file) == bytes.len && fclose(file) == 0);
    int r = checked_file_load(dir, RECORD, &content, &(struct err){0});
    if (r == 0) {
        ensure(slice_eq(buf_slice(&content), slice_of(bytes.ptr, bytes.len - SHA256_LEN)));
    } else {
        ensure(r == ERR_NOT_FOUND && content.len == 0);
    }
    buf_free(&content);
    return r == 0;
}

static void check_file(struct slice input)
{
    uint8_t digest[SHA256_LEN];
    struct buf file = {0};

    (void)loads(input);
    sha256_once(input, digest);
    buf_put_slice(&file, input);
    buf_put(&file, digest, sizeof digest);
    ensure(loads(buf_slice(&file)));
    file.ptr[file.len / 2] ^= 1;
    ensure(!loads(buf_slice(&file)));
    buf_free(&file);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    bool used;

    if (database[0] == '\0') {
        create_files();
    }
    check_file(slice_of(data, size));
    int r = store_check_lineage(slice_of(data, size), database, &used, &(struct err){0});
    bool whole_rows = size > 0 && size % (3 * sizeof(int64_t)) == 0;
    ensure(whole_rows ? r == 0 || r == ERR_REFUSED || r == ERR_CONFLICT : r == ERR_CORRUPT);
    return 0;
}

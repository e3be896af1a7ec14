/* FREEZE would copy only pointers to objects, which later merges delete. BACKUP copies the content,
 * and without deduplication it writes each part as a complete directory. */
#include "backup/backup_cold.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/log.h"
#include "events/engine/cold.h"
#include "events/schema/events_schema.h"
#include "os/file.h"
#include "os/os.h"
#include "store/disk_reserve.h"

#define SNAPSHOTS      "engine/" COLD_BACKUP_DIR
#define DEFINITION_MAX (1u << 20)

static const char find_table[] =
    "SELECT concat(toString(uuid), ' ', toString(total_bytes)) FROM system.tables"
    " WHERE database = '" EVENTS_DATABASE "' AND name = '" EVENTS_TABLE "'";

bool backup_is_tiered(const struct backup *b)
{
    struct err ignored;

    return backup_exists(b->data, "engine/" COLD_ID_FILE, &ignored) != 0 ||
           backup_exists(b->data, "engine/" COLD_TABLES_DIR, &ignored) != 0;
}

void backup_cold_remove_snapshots(const struct backup *b)
{
    char path[BACKUP_FULL_MAX];
    struct err e = {0};

    if (backup_join(path, b->data, SNAPSHOTS, &e) != 0 || backup_remove(path, &e) != 0) {
        log_line(LOG_WARN, "backup", "%s; the next backup will retry", e.text);
    }
}

int backup_cold_snapshot(struct backup *b, struct net *engine, struct cold_snapshot *out,
                         struct err *e)
{
    /* The engine may still be writing the snapshot of a backup that was killed. */
    uint64_t name = os_clock_mono_ns();
    char response[ENGINE_RESULT_BYTES], sql[256];

    backup_cold_remove_snapshots(b);
    int r = backup_ask_engine(engine, find_table, ENGINE_SLOW_MS, response, e);
    if (r != 0) {
        return r;
    }
    if (strlen(response) <= UUID_TEXT_LEN) {
        return err_set(e, ERR_REFUSED, "the engine has no table " EVENTS_TABLE);
    }
    r = disk_reserve_check(b->data, strtoull(response + UUID_TEXT_LEN, NULL, 10),
                           DISK_FOR_COLD_COPY, e);
    if (r != 0) {
        b->data_disk_full = true;
        return r;
    }
    (void)snprintf(out->table, sizeof out->table, "engine/data/store/%.3s/%.36s", response,
                   response);
    (void)snprintf(out->parts, sizeof out->parts, SNAPSHOTS "/%" PRIu64, name);
    (void)snprintf(sql, sizeof sql,
                   "BACKUP TABLE " EVENTS_DATABASE "." EVENTS_TABLE " TO File('%" PRIu64
                   "/') SETTINGS deduplicate_files = 0",
                   name);
    r = backup_ask_engine(engine, sql, ENGINE_SLOW_MS, response, e);
    if (r != 0) {
        return r;
    }
    if (backup_exists(b->data, out->parts, e) != 1) {
        return err_set(e, ERR_IO, "the engine did not write %s", out->parts);
    }
    (void)snprintf(out->parts, sizeof out->parts,
                   SNAPSHOTS "/%" PRIu64 "/data/" EVENTS_DATABASE "/" EVENTS_TABLE, name);
    r = backup_exists(b->data, out->parts, e);
    out->empty = r == 0;
    return r < 0 ? r : 0;
}

/* Removes `start`, a number if there is one, and `end`. */
static void remove_clause(char *text, const char *start, const char *end)
{
    char *at = strstr(text, start);

    if (at != NULL) {
        const char *rest = at + strlen(start);
        rest += strspn(rest, "0123456789");
        if (strncmp(rest, end, strlen(end)) == 0) {
            rest += strlen(end);
            memmove(at, rest, strlen(rest) + 1);
        }
    }
}

int backup_cold_definition(struct backup *b, const char *path, struct err *e)
{
    char full[BACKUP_FULL_MAX];
    struct backup_entry entry;
    struct buf text = {0};
    int r = backup_join(full, b->data, path, e);

    r = r != 0 ? r : os_load_file(full, DEFINITION_MAX, &text, e);
    buf_put_char(&text, '\0');
    if (r == 0 && text.failed) {
        r = err_set(e, ERR_NO_MEMORY, "out of memory");
    }
    if (r == 0) {
        remove_clause(text.ptr, COLD_TTL_START, COLD_TTL_END "\n");
        remove_clause(text.ptr, ", " COLD_SETTINGS, "");
        r = strstr(text.ptr, "'cold'") != NULL || strstr(text.ptr, "storage_policy") != NULL
                ? err_set(e, ERR_REFUSED,
                          "the cold tier's TTL or settings on " EVENTS_TABLE
                          " were changed; undo that to make a backup")
                : backup_write(b, path, slice_cstr(text.ptr), &entry, e);
    }
    if (r == 0) {
        backup_put(b, &entry, false);
    }
    buf_free(&text);
    return r;
}

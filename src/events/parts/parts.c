/* Reads part names and table definitions without the engine. */
#include "events/parts/parts.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/timefmt.h"
#include "events/schema/persons_schema.h"
#include "os/os.h"
#include "os/tree.h"

#define DIGITS "0123456789"

const char *const engine_table_names[ENGINE_TABLE_NAMES] = {
    EVENTS_TABLE, PERSONS_TABLE, PERSON_IDS_TABLE, SESSIONS_TABLE,
    NEXT_TABLE,   RETIRED_TABLE, SORTED_TABLE,     REPLACED_TABLE};

void parts_add(struct buf *list, const struct part *p)
{
    buf_put(list, p, sizeof *p);
}

/* [PREFIX_]PARTITION_FIRST_LAST_LEVEL[_MUTATION][_tryN], with the extras only in detached/. */
bool part_parse_name(const char *name, struct part *p)
{
    uint64_t *const numbers[] = {&p->first, &p->last, &p->level, &p->mutation};
    const char *at = name;
    size_t count = 0, length = strcspn(at, "_");

    if (p->place == PLACE_DETACHED && at[length] == '_' && strspn(at, DIGITS) != length &&
        strncmp(at, "all_", 4) != 0) {
        at += length + 1;
        length = strcspn(at, "_");
    }
    if (strlen(name) >= sizeof p->name || length == 0 || length >= sizeof p->partition ||
        name[strspn(name, DIGITS "abcdefghijklmnopqrstuvwxyz_-")] != '\0') {
        return false;
    }
    (void)snprintf(p->name, sizeof p->name, "%s", name);
    (void)snprintf(p->partition, sizeof p->partition, "%.*s", (int)length, at);
    p->mutation = 0;
    for (at += length; count < 4 && at[0] == '_' && strspn(at + 1, DIGITS) > 0; count++) {
        *numbers[count] = strtoull(at + 1, NULL, 10);
        at += 1 + strspn(at + 1, DIGITS);
    }
    return count >= 3 && p->first <= p->last &&
           (at[0] == '\0' || (p->place == PLACE_DETACHED && strncmp(at, "_try", 4) == 0));
}

bool part_overlaps(const struct part *a, const struct part *b)
{
    return a->first <= b->last && b->first <= a->last && strcmp(a->partition, b->partition) == 0 &&
           strcmp(a->table_id, b->table_id) == 0;
}

bool part_contains(const struct part *outer, const struct part *inner)
{
    return outer->first <= inner->first && inner->last <= outer->last &&
           part_overlaps(outer, inner);
}

bool parts_cover(const struct buf *list, const struct part *p)
{
    bool first = false, last = false;

    FOR_EACH_PART (other, list) {
        if (other->place != PLACE_DETACHED && part_overlaps(other, p)) {
            first = first || other->first <= p->first;
            last = last || other->last >= p->last;
        }
    }
    return first && last;
}

bool part_is_active(const struct buf *list, const struct part *p)
{
    FOR_EACH_PART (other, list) {
        if (other->place != PLACE_DETACHED && part_contains(other, p) &&
            (other->level > p->level ||
             (other->level == p->level && other->mutation > p->mutation))) {
            return false;
        }
    }
    return p->place != PLACE_DETACHED;
}

/* Reads the UUID from the definition of a database or table. */
static int read_id(const char *dir, const char *name, char id[UUID_TEXT_LEN + 1], struct err *e)
{
    char file[128];
    struct buf text = {0};

    (void)snprintf(file, sizeof file, "%s.sql", name);
    int r = part_read_file(dir, file, &text, e);
    const char *at = r == 0 ? strstr(text.ptr, " UUID '") : NULL;
    at = at != NULL ? at + strlen(" UUID '") : "";
    (void)snprintf(id, UUID_TEXT_LEN + 1, "%.36s",
                   strspn(at, DIGITS "abcdef-") == UUID_TEXT_LEN ? at : "");
    buf_free(&text);
    return r == ERR_NOT_FOUND || r == ERR_CORRUPT ? 0 : r;
}

int parts_find_table(const char *data, const char *database, const char *name, struct part *out,
                     struct err *e)
{
    char dir[OS_PATH_BYTES];

    *out = (struct part){0};
    int r = path_join(dir, data, "engine/data/metadata", e);
    r = r != 0 ? r : read_id(dir, database, out->table_id, e);
    if (r != 0 || out->table_id[0] == '\0') {
        return r;
    }
    part_path(dir, data, out);
    return read_id(dir, name, out->table_id, e);
}

bool part_was_migrated(const char *data, const struct part *p)
{
    char dir[OS_PATH_BYTES], comment[80];
    struct part database = {0};
    bool of_ids = p->table == ENGINE_IDS;
    struct buf text = {0};
    struct err e;

    if ((!of_ids && (p->table != ENGINE_EVENTS || strlen(p->partition) != strlen("YYYYMM"))) ||
        path_join(dir, data, "engine/data/metadata", &e) != 0 ||
        read_id(dir, EVENTS_DATABASE, database.table_id, &e) != 0) {
        return false;
    }
    part_path(dir, data, &database);
    (void)snprintf(comment, sizeof comment, "\nCOMMENT '" REPLACES_COMMENT "%s",
                   of_ids ? p->table_id : "");
    bool replaced = part_read_file(dir, of_ids ? PERSON_IDS_TABLE ".sql" : EVENTS_TABLE ".sql",
                                   &text, &e) == 0 &&
                    strstr(text.ptr, comment) != NULL;
    buf_free(&text);
    return replaced;
}

void part_path(char out[OS_PATH_BYTES], const char *data, const struct part *p)
{
    (void)snprintf(out, OS_PATH_BYTES, "%s/engine/data/%sstore/%.3s/%s/%s%s", data,
                   p->place == PLACE_COLD ? "disks/cold/" : "", p->table_id, p->table_id,
                   p->place == PLACE_DETACHED ? "detached/" : "", p->name);
}

struct listing {
    struct part place;
    struct buf *out;
};

static int add_name(void *ctx, const char *name)
{
    struct listing *l = ctx;
    struct part p = l->place;

    if (part_parse_name(name, &p)) {
        parts_add(l->out, &p);
    }
    return 0;
}

static int compare_parts(const void *left, const void *right)
{
    const struct part *a = left, *b = right;

    return a->first != b->first ? (a->first < b->first ? -1 : 1) : strcmp(a->name, b->name);
}

int parts_list(const char *data, enum engine_table table, struct buf *out, struct err *e)
{
    char dir[OS_PATH_BYTES];
    struct listing l = {.out = out};
    int r = parts_find_table(data, EVENTS_DATABASE, engine_table_names[table], &l.place, e);

    l.place.table = table;
    for (int i = PLACE_LOCAL; r == 0 && l.place.table_id[0] != '\0' && i <= PLACE_DETACHED; i++) {
        l.place.place = (enum part_place)i;
        part_path(dir, data, &l.place);
        r = os_list(dir, add_name, &l);
        r = r < 0 && r != -ENOENT ? err_os(e, r, "list", dir) : 0;
    }
    if (parts_count(out) > 1) {
        qsort(out->ptr, parts_count(out), sizeof(struct part), compare_parts);
    }
    return r == 0 && out->failed ? err_set(e, ERR_NO_MEMORY, "out of memory for the parts") : r;
}

static bool read_own_file(const char *data, const struct part *p, const char *name, struct buf *out)
{
    char dir[OS_PATH_BYTES];
    struct err ignored;

    part_path(dir, data, p);
    return part_read_file(dir, name, out, &ignored) == 0;
}

int64_t part_rows(const char *data, const struct part *p)
{
    struct buf text = {0};
    bool known = p->place != PLACE_COLD && read_own_file(data, p, "count.txt", &text) &&
                 text.len > 0 && text.len < 13 && strspn(text.ptr, DIGITS) == text.len;
    int64_t rows = known ? strtoll(text.ptr, NULL, 10) : -1;

    buf_free(&text);
    return rows;
}

struct size_sum {
    char dir[OS_PATH_BYTES];
    uint64_t bytes;
};

static int add_size(void *ctx, const char *name)
{
    struct size_sum *sum = ctx;
    char path[OS_PATH_BYTES];
    struct os_stat file;

    if (path_join(path, sum->dir, name, &(struct err){}) == 0 && os_stat(path, &file) == 0) {
        sum->bytes += file.size;
    }
    return 0;
}

uint64_t part_bytes(const char *data, const struct part *p)
{
    struct size_sum sum = {};

    part_path(sum.dir, data, p);
    (void)os_list(sum.dir, add_size, &sum);
    return sum.bytes;
}

uint64_t part_fingerprint(const char *data, const struct part *p)
{
    struct buf text = {0};
    struct city128 hash = {0};

    if (read_own_file(data, p, "checksums.txt", &text)) {
        hash = city_hash128(text.ptr, text.len, hash);
    }
    buf_free(&text);
    return hash.low;
}

int part_remove(const char *data, const struct part *p, struct err *e)
{
    char dir[OS_PATH_BYTES];
    struct part place = *p;

    place.name[0] = '\0';
    part_path(dir, data, &place);
    return os_remove_tree(dir, p->name, e);
}

int part_compare_time(const struct part *p, uint64_t ms)
{
    char t[TIMEFMT_MS_LEN + 1], day[sizeof "YYYYMMDD"];

    timefmt_ms(t, ms);
    (void)snprintf(day, sizeof day, "%.4s%.2s%.2s", t, t + 5, t + 8);
    return strncmp(p->partition, day, strlen(p->partition));
}

int part_check_files(const char *data, const struct part *p, enum part_depth depth,
                     const atomic_bool *cancel, struct err *e)
{
    char dir[OS_PATH_BYTES];

    part_path(dir, data, p);
    return p->place == PLACE_COLD ? 0 : part_check(dir, depth, cancel, e);
}

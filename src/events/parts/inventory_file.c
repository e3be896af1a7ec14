/* After a header, the inventory has one line for each part, and ends with a line `end`:
 *
 *     sound|missing|damaged TABLE TABLE_UUID PART FINGERPRINT */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/timefmt.h"
#include "events/parts/inventory.h"
#include "events/parts/part_check.h"
#include "events/schema/events_schema.h"
#include "os/os.h"

#define HEADER  "tallyman engine parts 1\n"
#define TRAILER "end\n"
/* In a line of REPAIRS_FILE, between its own time and that of the backup. */
#define RESTORED "restored from "

static const char *const state_names[] = {"sound", "missing", "damaged"};

static int find_word(const char *word, const char *const *names, int count)
{
    while (--count >= 0 && strcmp(word, names[count]) != 0) {
    }
    return count;
}

static bool parse_line(struct slice text, struct part *p)
{
    char line[256], *rest = line, *words[5], *end;

    (void)snprintf(line, sizeof line, "%.*s", (int)text.len, text.ptr);
    for (size_t i = 0; i < 5; i++) {
        words[i] = strsep(&rest, " ");
        if (words[i] == NULL) {
            return false;
        }
    }
    int state = find_word(words[0], state_names, 3);
    int table = find_word(words[1], engine_table_names, ENGINE_TABLE_NAMES);
    if (state < 0 || table < 0 || strlen(words[2]) != UUID_TEXT_LEN ||
        strspn(words[2], "0123456789abcdef-") != UUID_TEXT_LEN) {
        return false;
    }
    *p = (struct part){.table = (enum engine_table)table,
                       .state = (enum part_state)state,
                       .fingerprint = strtoull(words[4], &end, 16)};
    memcpy(p->table_id, words[2], UUID_TEXT_LEN);
    return rest == NULL && *end == '\0' && part_parse_name(words[3], p);
}

void inventory_parse(struct part_inventory *v, struct slice text)
{
    bool intact = slice_starts(text, SLICE(HEADER));
    struct slice rest = intact ? slice_from(text, strlen(HEADER)) : text;

    while (intact && !slice_eq(rest, SLICE(TRAILER))) {
        const char *end = rest.len != 0 ? memchr(rest.ptr, '\n', rest.len) : NULL;
        struct part p;

        intact = end != NULL && parse_line(slice_of(rest.ptr, (size_t)(end - rest.ptr)), &p);
        if (intact) {
            if (p.table < ENGINE_TABLES) {
                parts_add(p.state == PART_SOUND ? &v->parts : &v->losses, &p);
            }
            rest = slice_from(rest, (size_t)(end - rest.ptr) + 1);
        }
    }
    if (!intact) {
        inventory_add_unknown_loss(v);
    }
}

int inventory_load(struct part_inventory *v, const char *data, struct err *e)
{
    struct buf text = {0};
    int r = part_read_file(data, INVENTORY_FILE, &text, e);

    *v = (struct part_inventory){.data = data};
    if (r == 0 || r == ERR_CORRUPT) {
        inventory_parse(v, buf_slice(&text));
        r = v->parts.failed || v->losses.failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : 1;
    }
    buf_free(&text);
    return r == ERR_NOT_FOUND ? 0 : r;
}

static void put_list(const struct buf *list, struct buf *out)
{
    FOR_EACH_PART (p, list) {
        buf_printf(out, "%s %s %s %s %016" PRIx64 "\n", state_names[p->state],
                   engine_table_names[p->table], p->table_id, p->name, p->fingerprint);
    }
    out->failed = out->failed || list->failed;
}

void inventory_put(const struct part_inventory *v, struct buf *out)
{
    buf_put_cstr(out, HEADER);
    put_list(&v->losses, out);
    put_list(&v->parts, out);
    buf_put_cstr(out, TRAILER);
}

int inventory_count_repairs(const char *data, const char *word, struct err *e)
{
    char ending[32];
    struct buf text = {0};
    int r = part_read_file(data, REPAIRS_FILE, &text, e), count = 0;

    (void)snprintf(ending, sizeof ending, "%s\n", word);
    for (const char *at = r == 0 ? strstr(text.ptr, ending) : NULL; at != NULL; count++) {
        at = strstr(at + 1, ending);
    }
    buf_free(&text);
    return r == 0 || r == ERR_NOT_FOUND ? count : r;
}

int inventory_commit_repair(const char *data, const char *word, struct err *e)
{
    char time[TIMEFMT_MS_LEN + 1];
    struct buf text = {0};
    int r = part_read_file(data, REPAIRS_FILE, &text, e);

    timefmt_ms(time, os_clock_real_ms());
    buf_printf(&text, "%s %s\n", time, word);
    if (r == 0 || r == ERR_NOT_FOUND) {
        r = text.failed ? err_set(e, ERR_NO_MEMORY, "out of memory")
                        : os_replace_in(data, REPAIRS_FILE, buf_slice(&text), e);
    }
    buf_free(&text);
    return r;
}

int inventory_commit_restore(const char *data, const char *made_at, struct err *e)
{
    char words[sizeof RESTORED + TIMEFMT_MS_LEN];
    struct part table;
    int r = parts_find_table(data, EVENTS_DATABASE, EVENTS_TABLE, &table, e);

    (void)snprintf(words, sizeof words, RESTORED "%s", made_at);
    return r != 0 || table.table_id[0] == '\0' ? r : inventory_commit_repair(data, words, e);
}

/* True if each line is a restore of the backup made at this time, or of a later one. */
static bool only_restores_since(const char *lines, const char *made_at)
{
    while (*lines != '\0') {
        const char *end = lines + strcspn(lines, "\n"), *words = strstr(lines, RESTORED);

        if (words == NULL || words > end ||
            strncmp(words + strlen(RESTORED), made_at, TIMEFMT_MS_LEN) < 0) {
            return false;
        }
        lines = end + (*end != '\0');
    }
    return true;
}

int inventory_shares_blocks(const char *data, const char *tree, const char *made_at, struct err *e)
{
    struct buf before = {0}, now = {0};
    int r = part_read_file(tree, REPAIRS_FILE, &before, e);

    r = r != 0 && r != ERR_NOT_FOUND ? r : part_read_file(data, REPAIRS_FILE, &now, e);
    if (r == 0 || r == ERR_NOT_FOUND) {
        r = now.len == 0 ? before.len == 0
                         : (before.len == 0 || slice_starts(buf_slice(&now), buf_slice(&before))) &&
                               only_restores_since(now.ptr + before.len, made_at);
    }
    buf_free(&before);
    buf_free(&now);
    return r;
}

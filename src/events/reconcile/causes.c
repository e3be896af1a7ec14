/* Finds out whether the operator has deleted events. The embedded engine has no system.mutations,
 * so its files are read instead. They also show a dropped partition, as an empty part. */
#include <stdlib.h>
#include <sys/param.h>

#include "events/parts/guard.h"
#include "events/parts/part_check.h"
#include "events/parts/parts.h"
#include "events/reconcile/pass.h"
#include "events/table/removal.h"
#include "os/os.h"

#define MUTATION_FILE "mutation_"

struct search {
    char dir[OS_PATH_BYTES];
    int64_t latest, latest_direct;
};

static int read_mutation(void *ctx, const char *name)
{
    struct search *search = ctx;
    struct buf text = {0};

    if (slice_starts(slice_cstr(name), SLICE(MUTATION_FILE)) &&
        part_read_file(search->dir, name, &text, &(struct err){0}) == 0 &&
        (strstr(text.ptr, "DELETE ") != NULL || strstr(text.ptr, "_row_exists") != NULL ||
         strstr(text.ptr, "MATERIALIZE TTL") != NULL)) {
        int64_t number = strtoll(name + strlen(MUTATION_FILE), NULL, 10);

        search->latest = MAX(search->latest, number);
        if (strstr(text.ptr, OWN_MUTATION_TEXT) == NULL) {
            search->latest_direct = MAX(search->latest_direct, number);
        }
    }
    buf_free(&text);
    return 0;
}

static int read_embedded(const char *data, struct direct_deletions *out, struct err *e)
{
    struct search search = {0};
    struct buf parts = {0};
    struct part table;
    int r = parts_find_table(data, EVENTS_DATABASE, EVENTS_TABLE, &table, e);

    if (r != 0 || table.table_id[0] == '\0') {
        return r;
    }
    part_path(search.dir, data, &table);
    (void)os_list(search.dir, read_mutation, &search); /* a migration may have just dropped it */
    out->latest = search.latest_direct;
    r = search.latest != 0 ? parts_list(data, ENGINE_EVENTS, &parts, e) : 0;
    FOR_EACH_PART (part, &parts) {
        int64_t applied = (int64_t)MAX(part->mutation, part->first);

        if (applied < search.latest && part_is_active(&parts, part)) {
            out->any_running = true;
            out->running |= applied < search.latest_direct;
        }
    }
    buf_free(&parts);
    return r;
}

int causes_read_deletions(struct pass *p, struct direct_deletions *out, struct err *e)
{
    struct script *s = p->s;
    int r = 0;

    *out = (struct direct_deletions){0};
    if (s->target->embedded) {
        return read_embedded(s->target->data, out, e);
    }
    FOR_EACH_SHARD (s, r == 0) {
        r = pass_send(p, "{{direct deletions}}", NULL, e);
        out->latest = MAX(out->latest, script_column(s, "latest"));
        if (r != 0 && script_allow(s, CODE_ACCESS_DENIED)) {
            r = s->replicated ? 0 : pass_send(p, "{{mutated parts}}", NULL, e);
            out->latest += script_column(s, "latest");
        }
        out->running |= script_column(s, "running") != 0;
        out->any_running |= script_column(s, "any_running") != 0;
        out->replicated |= s->replicated;
    }
    return r;
}

int causes_read(struct pass *p, struct causes *out, struct err *e)
{
    struct script *s = p->s;
    struct direct_deletions deletions;

    if (guard_has_lost_events()) {
        return 0;
    }
    int r = causes_read_deletions(p, &deletions, e);
    out->mutation = !p->moved && deletions.latest > p->before.deletion;
    FOR_EACH_SHARD (s, r == 0) {
        r = pass_send(p, "{{TTL}}", NULL, e);
        out->received_before = MAX(out->received_before, script_column(s, "received_before"));
        out->happened_before = MAX(out->happened_before, script_column(s, "happened_before"));
    }
    if (r == 0 && s->target->embedded) {
        r = parts_list(s->target->data, ENGINE_EVENTS, &out->parts, e);
    }
    return r;
}

/* Events that arrive after the drop are in later parts. */
static bool partition_was_dropped(const char *data, const struct buf *parts, int64_t day)
{
    FOR_EACH_PART (part, parts) {
        if (part_compare_time(part, (uint64_t)(day * DELIVERED_DAY_MS)) == 0 &&
            part_is_active(parts, part)) {
            return part_rows(data, part) == 0;
        }
    }
    return false;
}

bool causes_explain(const struct pass *p, const struct causes *causes, int64_t day,
                    int64_t oldest_day, bool lacks_first_event)
{
    return causes->mutation || day < causes->received_before ||
           MAX(oldest_day, 0) < causes->happened_before ||
           (lacks_first_event && partition_was_dropped(p->s->target->data, &causes->parts, day));
}

static int read_what_is_left(struct pass *p, struct err *e)
{
    int64_t compared_id = 0;
    bool is_emptied = false;
    int r = pass_each(p->job->db, "{{last compared ID}}", NULL, pass_copy_numbers, &compared_id, e);

    p->left.known = true;
    p->left.first_day = DELIVERED_DAYS;
    FOR_EACH_SHARD (p->s, r == 0 && !is_emptied) {
        r = pass_send(p, "{{what is left}}",
                      SQL_VALUES({"last compared ID", .sql = NUMBER_TEXT(compared_id)}), e);
        int64_t id = script_column(p->s, "surviving_id");
        is_emptied = id == 0;
        p->left.first_day = MIN(p->left.first_day, script_column(p->s, "first_day"));
        p->left.surviving_id = is_emptied ? 0 : MAX(p->left.surviving_id, id);
    }
    return r;
}

int causes_is_trimmed(struct pass *p, int64_t day, int64_t first_id, struct err *e)
{
    if (p->moved || guard_has_lost_events()) {
        return 0;
    }
    int r = p->left.known ? 0 : read_what_is_left(p, e);
    return r != 0 ? r : day < p->left.first_day && first_id < p->left.surviving_id;
}

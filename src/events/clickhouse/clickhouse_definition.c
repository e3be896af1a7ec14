/* Validates the definition of an external events table, which an operator may have created.
 *
 * Delivery is blocked by anything that would lose or alter events: a missing column, a column of
 * another type or time zone, another engine, or a sorting key under which distinct events replace
 * each other. Missing fsync settings, and keys that would keep a revision from replacing its
 * original, are warnings. */
#include <stdio.h>

#include "events/clickhouse/clickhouse_internal.h"
#include "json/field.h"

#define TYPE_MAX 160

static const struct column {
    const char *name, *type;
} columns[] = {
#define X(name, type) {name, type},
    EVENTS_COLUMNS(X)
#undef X
};

static const char *const fsync_settings[] = {"fsync_after_insert", "fsync_part_directory",
                                             "min_rows_to_fsync_after_merge",
                                             "min_compressed_bytes_to_fsync_after_merge"};

static const char *find(struct slice text, const char *part)
{
    return memmem(text.ptr, text.len, part, strlen(part));
}

static bool has_column(struct slice description, const char *name)
{
    struct slice list;
    struct slice value;
    struct slice text;
    if (!json_member(description, SLICE("columns"), &list)) {
        return false;
    }
    struct json_iter it = json_iter_array(list);
    while (json_next_element(&it, &value)) {
        if (json_string_raw(value, &text) && json_string_is(text, slice_cstr(name))) {
            return true;
        }
    }
    return false;
}

static void remove_all(char *text, const char *part)
{
    size_t size = strlen(part);
    for (char *at = strstr(text, part); at != NULL; at = strstr(at, part)) {
        memmove(at, at + size, strlen(at + size) + 1);
    }
}

/* Reduces a type to what decides its values. A time without a zone is in the server's zone. */
static void normalize_type(const char *type, const char *server_zone, char out[TYPE_MAX])
{
    static const char *const ignored[] = {"LowCardinality(", "Nullable(", ")", " ", "'", "Etc/"};
    bool needs_zone = strstr(type, "DateTime") != NULL && strchr(type, '\'') == NULL;
    (void)snprintf(out, TYPE_MAX, "%.80s%s%.64s", type, needs_zone ? "," : "",
                   needs_zone ? server_zone : "");
    for (size_t i = 0; i < sizeof ignored / sizeof *ignored; i++) {
        remove_all(out, ignored[i]);
    }
}

static bool type_fits(const char *actual, const char *expected, const char *server_zone)
{
    char have[TYPE_MAX];
    char want[TYPE_MAX];
    normalize_type(actual, server_zone, have);
    normalize_type(expected, server_zone, want);
    return strcmp(have, want) == 0 &&
           (strstr(expected, "Nullable") == NULL || strstr(actual, "Nullable") != NULL);
}

static bool check_columns(struct slice description, struct sink_result *r)
{
    char zone[64] = "";
    struct slice types;
    bool has_types = json_member(description, SLICE("types"), &types);
    (void)json_member_text(description, SLICE("zone"), zone, sizeof zone);
    for (size_t i = 0; i < sizeof columns / sizeof *columns; i++) {
        const struct column *column = &columns[i];
        char actual[TYPE_MAX] = "";
        char expected[TYPE_MAX];
        if (!has_column(description, column->name)) {
            clickhouse_block(r, "lacks the column %s", column->name);
            return false;
        }
        (void)snprintf(expected, sizeof expected, "%.*s", (int)strcspn(column->type, " "),
                       column->type); /* without the codec */
        if (has_types &&
            !(json_member_text(types, slice_cstr(column->name), actual, sizeof actual) &&
              type_fits(actual, expected, zone))) {
            clickhouse_block(r, "needs the type %s for the column %s, not %s", expected,
                             column->name, actual);
            return false;
        }
    }
    return true;
}

/* Whether `name` is a whole element of the key, rather than an argument of a function. */
static bool key_has(struct slice key, const char *name)
{
    size_t start = 0;
    int depth = 0;
    for (size_t i = 0; i <= key.len; i++) {
        if (i == key.len || (depth == 0 && (key.ptr[i] == ',' || key.ptr[i] == ' '))) {
            struct slice rest = slice_from(key, i);
            bool begins = start == 0 || (start >= 2 && key.ptr[start - 2] == ',');
            bool ends = rest.len == 0 || rest.ptr[0] == ',' || slice_starts(rest, SLICE(" DESC"));
            if (begins && ends &&
                slice_eq(slice_of(key.ptr + start, i - start), slice_cstr(name))) {
                return true;
            }
            start = i + 1;
        } else {
            depth += (key.ptr[i] == '(') - (key.ptr[i] == ')');
        }
    }
    return false;
}

bool clickhouse_table_sets(struct slice description, const char *setting)
{
    struct slice engine = json_raw_or_empty(description, "engine_full");
    char prefix[80];
    (void)snprintf(prefix, sizeof prefix, " %s = ", setting);
    const char *at = find(engine, prefix);
    if (at == NULL) {
        return false;
    }
    struct slice value = slice_from(engine, (size_t)(at - engine.ptr) + strlen(prefix));
    if (slice_starts(value, SLICE("'"))) {
        value = slice_from(value, 1);
    }
    return slice_starts(value, SLICE("true")) ||
           (value.len != 0 && value.ptr[0] >= '1' && value.ptr[0] <= '9');
}

/* A revision replaces its original only if both have the same key and partition. */
static bool supports_revisions(struct slice description)
{
    for (size_t i = 0; i < sizeof columns / sizeof *columns; i++) {
        const char *name = columns[i].name;
        bool fixed = strcmp(name, "project") == 0 || strcmp(name, "uuid") == 0 ||
                     strcmp(name, "received_at") == 0;
        if (!fixed && (find(json_raw_or_empty(description, "sorting_key"), name) != NULL ||
                       find(json_raw_or_empty(description, "partition_key"), name) != NULL)) {
            return false;
        }
    }
    return find(json_raw_or_empty(description, "engine_full"), "revision") != NULL;
}

static void add_warning(struct slice description, struct sink_result *r)
{
    for (size_t i = 0; i < sizeof fsync_settings / sizeof *fsync_settings; i++) {
        if (!clickhouse_table_sets(description, fsync_settings[i])) {
            (void)snprintf(r->text, sizeof r->text,
                           "warning: " TABLE_NAME
                           " lacks the setting %s: a power failure there may lose delivered rows",
                           fsync_settings[i]);
            return;
        }
    }
    if (!supports_revisions(description)) {
        (void)snprintf(
            r->text, sizeof r->text,
            "warning: corrections and deletions need " TABLE_NAME " to be versioned by "
            "revision, and sorted and partitioned only by project, uuid and received_at");
    }
}

void clickhouse_check_definition(struct slice description, struct sink_result *r)
{
    struct slice key = json_raw_or_empty(description, "sorting_key");
    if (!check_columns(description, r)) {
        return;
    }
    if (find(json_raw_or_empty(description, "engine"), "ReplacingMergeTree") == NULL) {
        clickhouse_block(r, "is not a ReplacingMergeTree");
    } else if (!key_has(key, "uuid") || !key_has(key, "project")) {
        clickhouse_block(r, "needs ORDER BY (project, uuid); its sorting key lacks %s",
                         key_has(key, "uuid") ? "project" : "uuid");
    } else {
        *r = (struct sink_result){.verdict = SINK_DELIVERED};
        add_warning(description, r);
    }
}

bool clickhouse_is_replicated(struct slice description)
{
    struct slice engine = json_raw_or_empty(description, "engine");
    return slice_starts(engine, SLICE("Replicated")) || slice_starts(engine, SLICE("Shared"));
}

void clickhouse_table_identity(struct slice description, const char *uuid, char out[IDENTITY_MAX])
{
    struct slice server = json_raw_or_empty(description, "server");
    struct slice table = json_raw_or_empty(description, uuid);
    if (clickhouse_is_replicated(description)) {
        (void)snprintf(out, IDENTITY_MAX, IDENTITY_REPLICATED);
    } else {
        (void)snprintf(out, IDENTITY_MAX, "server %.*s table %.*s", (int)server.len, server.ptr,
                       (int)table.len, table.ptr);
    }
}

/* files: what libchdb reads before it reads anything else.
 *
 * Without a configuration file libchdb starts with all rights for everybody, and it takes
 * ./config.xml without being asked: so the process works in a directory that is emptied at every
 * start, and names its own file. All paths in the files are relative to that directory, so that no
 * byte of the data directory's name has to be quoted.
 *
 * users.xml is the wall (boot.c proves it at every start): user `default`, as whom every connection
 * comes, may read the views and may take the role `writer`; user `viewer`, as whom each view
 * reads, sees the rows whose project is the connection's log_comment, and nothing else.
 *
 * Power failure: both files are written before they are needed, at each start, by replacing; a torn
 * one is replaced at the next start. Stops: any failed call. */
#include "events/engine/files.h"

#include <errno.h>
#include <fnmatch.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

#include "base/buf.h"
#include "base/log.h"
#include "events/engine/engine_protocol.h"
#include "events/engine/library.h"
#include "events/schema/events_schema.h"
#include "events/schema/views.h"
#include "os/file.h"
#include "os/os.h"

#define PART_BYTES_MAX (UINT64_C(150) << 30) /* ClickHouse's default */

static const char config_xml[] =
    "<clickhouse>\n"
    "<users_config>../users.xml</users_config>\n"
    "<macros><" ENGINE_START_MACRO ">%016llx</" ENGINE_START_MACRO "></macros>\n"
    "%s"
    /* Otherwise every other process in the cgroup would count against the engine's limit. */
    "<memory_worker_use_cgroup>0</memory_worker_use_cgroup>\n"
    "<max_server_memory_usage_to_ram_ratio>0.9</max_server_memory_usage_to_ram_ratio>\n"
    "<max_thread_pool_free_size>4</max_thread_pool_free_size>\n"
    "<background_merges_mutations_concurrency_ratio>1"
    "</background_merges_mutations_concurrency_ratio>\n"
    /* By default, a mutation sleeps for up to a second longer after every few parts. */
    "<background_processing_pool_task_sleep_seconds_when_no_work_random_part>0"
    "</background_processing_pool_task_sleep_seconds_when_no_work_random_part>\n"
    "<background_move_pool_size>1</background_move_pool_size>\n"
    "<background_fetches_pool_size>1</background_fetches_pool_size>\n"
    "<background_common_pool_size>2</background_common_pool_size>\n"
    "<background_schedule_pool_size>4</background_schedule_pool_size>\n"
    "<background_buffer_flush_schedule_pool_size>1</background_buffer_flush_schedule_pool_size>\n"
    "<background_message_broker_schedule_pool_size>1"
    "</background_message_broker_schedule_pool_size>\n"
    "<background_distributed_schedule_pool_size>1</background_distributed_schedule_pool_size>\n"
    "<uncompressed_cache_size>0</uncompressed_cache_size>\n"
    "<merge_tree>\n"
    "<max_bytes_to_merge_at_max_space_in_pool>%llu</max_bytes_to_merge_at_max_space_in_pool>\n"
    "<old_parts_lifetime>%u</old_parts_lifetime>\n"
    /* Each part is merged fewer times, and small parts are not merged into a large one so often. */
    "<merge_selector_base>10</merge_selector_base>\n"
    /* A compact part has a fifth of the files. This keeps every inserted part compact. */
    "<min_bytes_for_wide_part>33554432</min_bytes_for_wide_part>\n"
    /* Merging one column at a time needs far less memory, and so fewer page faults. */
    "<vertical_merge_algorithm_min_rows_to_activate>16384"
    "</vertical_merge_algorithm_min_rows_to_activate>\n"
    "<auto_statistics_types></auto_statistics_types>\n"
    "<cleanup_delay_period>3</cleanup_delay_period>\n"
    "<max_cleanup_delay_period>3</max_cleanup_delay_period>\n"
    "<cleanup_delay_period_random_add>1</cleanup_delay_period_random_add>\n"
    /* Empty parts tell a deletion from a loss (events/parts/parts.h). The server reports broken
     * parts, and needs a running engine to repair them. */
    "<remove_empty_parts>0</remove_empty_parts>\n"
    "<max_suspicious_broken_parts>1000000</max_suspicious_broken_parts>\n"
    "<max_suspicious_broken_parts_bytes>1000000000000000</max_suspicious_broken_parts_bytes>\n"
    "<number_of_free_entries_in_pool_to_execute_mutation>1"
    "</number_of_free_entries_in_pool_to_execute_mutation>\n"
    "<number_of_free_entries_in_pool_to_lower_max_size_of_merge>1"
    "</number_of_free_entries_in_pool_to_lower_max_size_of_merge>\n"
    "<number_of_free_entries_in_pool_to_execute_optimize_entire_partition>1"
    "</number_of_free_entries_in_pool_to_execute_optimize_entire_partition>\n"
    "</merge_tree>\n"
    "%s</clickhouse>\n";

#define USER_HEAD                                             \
    "<password></password><networks><ip>::/0</ip></networks>" \
    "<profile>default</profile><quota>default</quota>"

/* The tables that views read. Each has a column `project`. */
#define VIEWER_TABLES(X) \
    X(EVENTS_TABLE) X(SESSIONS_TABLE) X(VISITS_TABLE) X(PERSONS_TABLE) X(PERSON_IDS_TABLE)

#define GRANT(table)   "<query>GRANT SELECT ON " EVENTS_DATABASE "." table "</query>"
#define FILTER(table)  "<" table "><filter>project = getSetting('log_comment')</filter></" table ">"
#define VIEWER_GRANTS  VIEWER_TABLES(GRANT)
#define VIEWER_FILTERS VIEWER_TABLES(FILTER)

// clang-format off
#define VIEWS(X)                                                                          \
    X("events") X("raw_events") X("persons") X("person_distinct_ids") X("person_events") \
    X("sessions") X("groups")
// clang-format on
#define GRANT_VIEW(view)      "<query>GRANT SELECT ON q." view "</query>"
#define GRANT_REWRITTEN(view) "<query>GRANT SELECT ON " PROPERTY_DATABASE "." view "</query>"
#define VIEW_GRANTS                  \
    VIEWS(GRANT_VIEW)                \
    GRANT_REWRITTEN("events")        \
    GRANT_REWRITTEN("person_events") \
    GRANT_REWRITTEN(TIMELINE_NAME)   \
    GRANT_REWRITTEN(VISITS_VIEW)     \
    GRANT_REWRITTEN(LINKS_VIEW)      \
    GRANT_REWRITTEN(SESSION_PARTS_VIEW) GRANT_REWRITTEN(EVENT_PARTS_VIEW)

static const char users_xml[] =
    "<clickhouse>\n"
    /* Only the loading of parts uses the cold tier's cache, so that queries evict nothing. */
    "<profiles><default><enable_filesystem_cache>0</enable_filesystem_cache></default>\n"
    "<loader><enable_filesystem_cache>1</enable_filesystem_cache></loader></profiles>\n"
    "<quotas><default></default></quotas>\n"
    "<roles><writer><grants><query>GRANT ALL ON *.*</query></grants></writer></roles>\n"
    "<users>\n"
    "<default>" USER_HEAD "<grants>" VIEW_GRANTS "<query>GRANT writer</query></grants>"
    "<databases><system><processes>"
    "<filter>NOT throwIf(getSetting('log_comment') != '')</filter></processes><detached_parts>"
    /* Unlike throwIf, a division by zero also fails if the table is empty. */
    "<filter>intDiv(1, getSetting('log_comment') = '')</filter></detached_parts>"
    "<merges><filter>intDiv(1, getSetting('log_comment') = '')</filter></merges>"
    "</system></databases></default>\n"
    "<viewer>" USER_HEAD "<grants>" VIEW_GRANTS VIEWER_GRANTS "</grants>"
    "<databases><" EVENTS_DATABASE ">" VIEWER_FILTERS "</" EVENTS_DATABASE
    "></databases></viewer>\n"
    "</users>\n"
    "</clickhouse>\n";

static int make_dir(const char *dir, const char *name, struct err *e)
{
    char path[OS_PATH_BYTES];

    if (path_join(path, dir, name, NULL) != 0) {
        return err_set(e, ERR_USAGE, "the data directory's path is too long");
    }
    int r = os_mkdir_exist_ok(path, 0700);
    return r != 0 ? err_os(e, r, "mkdir", path) : 0;
}

/* For files that every start rewrites. On a full disk it reuses the old file's blocks. */
static int write_generated(const char *dir, const char *name, struct slice text, struct err *e)
{
    char path[OS_PATH_BYTES];
    int r = os_replace_in(dir, name, text, e);

    if (r != ERR_NO_SPACE || path_join(path, dir, name, e) != 0) {
        return r;
    }
    int fd = os_open(path, O_WRONLY, 0);
    if (fd < 0) {
        return r;
    }
    bool written = os_pwrite_all(fd, text.ptr, text.len, 0, NULL) == 0 && os_fsync(fd) == 0 &&
                   os_ftruncate(fd, text.len) == 0;
    return os_close(fd) == 0 && written ? 0 : r;
}

/* Files in there are left by the owner's own statements (sqlite() makes the file it is named). */
static int remove_one(void *ctx, const char *name)
{
    char path[OS_PATH_BYTES + 300];

    (void)snprintf(path, sizeof path, "%s/%s", (const char *)ctx, name);
    return os_unlink(path);
}

static int enter_empty(const char *dir, struct err *e)
{
    char path[OS_PATH_BYTES];
    int r = path_join(path, dir, "empty", e);

    if (r != 0) {
        return r;
    }
    r = os_list(path, remove_one, path);
    if (r == -EISDIR) {
        return err_set(e, ERR_REFUSED, "%s must be empty but contains a directory", path);
    }
    if (r == 0) {
        r = os_chdir(path);
    }
    return r != 0 ? err_os(e, r, "chdir", path) : 0;
}

struct walk {
    const char *path;
    unsigned depth;
};

/* A CREATE on a full disk can leave an empty definition, with which ClickHouse does not start.
 * Everything is created again except the events: a new table would hide the old one's parts. */
static int remove_empty_definition(void *ctx, const char *name)
{
    const struct walk *up = ctx;
    char path[OS_PATH_BYTES];
    struct os_stat st;

    if (path_join(path, up->path, name, NULL) != 0) {
        return -ENAMETOOLONG;
    }
    if (up->depth > 0) {
        int r = os_list(path, remove_empty_definition, &(struct walk){path, up->depth - 1});
        return r == -ENOENT || r == -ENOTDIR ? 0 : r;
    }
    bool empty = fnmatch("*.sql", name, 0) == 0 && strcmp(name, EVENTS_DATABASE ".sql") != 0 &&
                 strcmp(name, EVENTS_TABLE ".sql") != 0 && os_stat(path, &st) == 0 && st.size == 0;
    if (empty) {
        log_line(LOG_WARN, "engine", "removing the empty definition %s", name);
    }
    return empty ? os_unlink(path) : 0;
}

/* Databases are defined in data/metadata, and their tables in data/store/PREFIX/DATABASE. */
static int remove_empty_definitions(const char *dir, struct err *e)
{
    int r = remove_empty_definition(&(struct walk){dir, 1}, "data/metadata");

    r = r != 0 ? r : remove_empty_definition(&(struct walk){dir, 3}, "data/store");
    return r != 0 ? err_os(e, r, "check the definitions in", dir) : 0;
}

static uint64_t part_bytes_max(const char *dir)
{
    struct os_disk disk;
    bool known = os_disk(dir, &disk) == 0 && disk.bytes != 0;

    return known && disk.bytes / PARTS_PER_DISK < PART_BYTES_MAX ? disk.bytes / PARTS_PER_DISK
                                                                 : PART_BYTES_MAX;
}

/* part_sync.h is known to work with this version of the library. */
static unsigned replaced_part_seconds(void)
{
    return strcmp(library_version(), LIBRARY_VERSION) == 0 ? 1 : 480;
}

static void put_budget(struct buf *out, const char *dir, const struct budget *b)
{
    const struct {
        const char *name;
        uint64_t value;
    } settings[] = {
        {"max_server_memory_usage", b->memory_bytes},
        {"merges_mutations_memory_usage_soft_limit", b->kept_bytes / 3},
        {"max_temporary_data_on_disk_size", 2 * part_bytes_max(dir)},
        {"mark_cache_size", b->kept_bytes / 16},
        {"index_mark_cache_size", b->kept_bytes / 64},
        {"compiled_expression_cache_size", b->kept_bytes / 64},
        {"max_thread_pool_size", 200 + 16 * b->threads},
        {"background_pool_size", b->merge_threads},
    };

    for (size_t i = 0; i < sizeof settings / sizeof *settings; i++) {
        buf_printf(out, "<%s>%llu</%s>\n", settings[i].name, (unsigned long long)settings[i].value,
                   settings[i].name);
    }
    buf_put_char(out, '\0');
}

int files_write_config(const char *dir, const struct budget *budget, const char *extra,
                       struct err *e)
{
    struct buf text = {0}, limits = {0};
    unsigned long long start;
    int r = os_random(&start, sizeof start);

    if (r != 0) {
        return err_os(e, r, "draw random bytes for", "config.xml");
    }
    put_budget(&limits, dir, budget);
    buf_printf(&text, config_xml, start, limits.failed ? "" : limits.ptr,
               (unsigned long long)part_bytes_max(dir), replaced_part_seconds(), extra);
    text.failed |= limits.failed;
    buf_free(&limits);
    r = text.failed ? err_set(e, ERR_NO_MEMORY, "out of memory for the configuration")
                    : write_generated(dir, "config.xml", buf_slice(&text), e);
    buf_free(&text);
    return r;
}

int files_prepare(const char *dir, const struct budget *budget, struct err *e)
{
    int r = make_dir(dir, "", e);

    if (r == 0) {
        r = make_dir(dir, "data", e);
    }
    if (r == 0) {
        r = make_dir(dir, "empty", e);
    }
    if (r == 0) {
        r = remove_empty_definitions(dir, e);
    }
    if (r == 0) {
        r = files_write_config(dir, budget, "", e);
    }
    if (r == 0) {
        r = write_generated(dir, "users.xml", slice_cstr(users_xml), e);
    }
    return r != 0 ? r : enter_empty(dir, e);
}

/* DIR/data/store/PREFIX/TABLE: parts lie below. */
#define TABLE_DEPTH 3

static int sync_below(void *ctx, const char *name);

static int sync_tree(const char *path, unsigned depth)
{
    struct walk here = {path, depth};
    int r = depth < TABLE_DEPTH ? os_list(path, sync_below, &here) : 0;

    return r != 0 ? r : os_sync_dir(path);
}

static int sync_below(void *ctx, const char *name)
{
    const struct walk *up = ctx;
    char path[OS_PATH_BYTES];
    struct os_stat st;
    int r;

    if (path_join(path, up->path, name, NULL) != 0) {
        return -ENAMETOOLONG;
    }
    r = os_stat(path, &st);
    if (r == -ENOENT) {
        return 0; /* the engine's own threads come and go in there */
    }
    r = r == 0 && S_ISDIR(st.mode) ? sync_tree(path, up->depth + 1) : r;
    return r == -ENOENT ? 0 : r;
}

int files_sync_names(struct err *e)
{
    int r = sync_tree("../data", 0);

    r = r != 0 ? r : os_sync_dir("..");
    r = r != 0 ? r : os_sync_dir("../..");
    return r != 0 ? err_os(e, r, "sync the directories of", "the engine's data") : 0;
}

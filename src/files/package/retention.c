/* A line of NAME.retention is the JSON array [after, through, ms, retroactive, consumers_remove].
 * It covers the files accepted in (after, through], and an ms of 0 keeps them forever. */
#include "files/package/retention.h"

#include <stdio.h>
#include <sys/param.h>

#include "files/package/deleted_project.h"
#include "files/package/delivery_reader.h"
#include "files/upload/upload_internal.h"
#include "os/file.h"
#include "os/os.h"
#include "store/projects/control.h"
#include "store/sql_parts.h"
#include "json/read.h"

#define RECORD_BYTES_MAX (2u << 20) /* a deletion that was stuck can have left just over 1 MiB */
#define SCAN_PACKAGES    2000
#define PREVIEW_NS       UINT64_C(3000000000)

enum { AFTER, THROUGH, MS, RETROACTIVE, CONSUMERS_REMOVE, COLUMNS };

constexpr int64_t ENDED_MS = 1; /* the retention after a deletion; no setting is that short */

static uint32_t destination_checksum(const struct artifact_sink *to)
{
    const char *const texts[] = {to->sink,        to->directory, to->credentials_file,
                                 to->s3.endpoint, to->s3.region, to->s3.bucket};
    uint32_t checksum = to->s3.path_style;

    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++) {
        checksum = crc32c(checksum, texts[i], strlen(texts[i]) + 1);
    }
    return checksum;
}

/* Leaves *out alone if the project has no destination. */
static int read_current(struct artifact_sinks *sinks, const char *project,
                        struct retention_policy *out, struct err *e)
{
    struct artifact_sink settings;
    int r = artifact_sinks_read(sinks, slice_cstr(project), &settings, e);

    if (r == 0) {
        *out = (struct retention_policy){.known = true,
                                         .retroactive = settings.retention_retroactive,
                                         .consumers_remove = settings.consumers_remove,
                                         .ms = settings.retention_ms,
                                         .destination = destination_checksum(&settings)};
    }
    return r == ERR_NOT_FOUND ? 0 : r;
}

/* ---- deleted projects ---- */

static void record_path(char out[OS_PATH_BYTES], const char *data, const char *project)
{
    (void)snprintf(out, OS_PATH_BYTES, "%s/" DELETED_PROJECTS_FOLDER "/%s.retention", data,
                   project);
}

/* Consumes one line of *text. */
static bool parse_line(struct slice *text, int64_t out[COLUMNS])
{
    const char *end = memchr(text->ptr, '\n', text->len);
    struct slice line, value;
    uint64_t number;

    if (end == NULL) {
        return false;
    }
    line = slice_of(text->ptr, (size_t)(end - text->ptr));
    *text = slice_of(end + 1, text->len - line.len - 1);
    struct json_iter it = json_iter_array(line);
    for (int i = 0; i < COLUMNS; i++) {
        if (!json_next_element(&it, &value) || !json_u64(value, &number) || number > INT64_MAX) {
            return false;
        }
        out[i] = (int64_t)number;
    }
    return !json_next_element(&it, &value) && !it.bad;
}

static int read_record(const char *data, const char *project, struct buf *out, struct err *e)
{
    char path[OS_PATH_BYTES];
    int64_t line[COLUMNS];

    *out = (struct buf){0};
    if (strlen(project) > PROJECT_NAME_MAX || strpbrk(project, "./") != NULL) {
        return 0;
    }
    record_path(path, data, project);
    int r = upload_read_file(path, RECORD_BYTES_MAX, out, NULL, e);
    if (r != 0) {
        *out = (struct buf){0};
        return r == ERR_NOT_FOUND ? 0 : r;
    }
    struct slice rest = buf_slice(out);
    bool valid = rest.len > 0;
    while (valid && rest.len > 0) {
        valid = parse_line(&rest, line);
    }
    return valid ? 0
                 : err_set(e, ERR_CORRUPT, DELETED_PROJECTS_FOLDER "/%s.retention is damaged",
                           project);
}

static int read_deleted(const char *data, const char *project, struct retention_rules *out,
                        struct err *e)
{
    int r = deleted_project_cutoff(data, project, &out->cutoff, e);

    return r != 0 ? r : read_record(data, project, &out->deleted, e);
}

int retention_check_record(const char *data, const char *project, struct err *e)
{
    struct buf text;
    int r = read_record(data, project, &text, e);

    buf_free(&text);
    return r;
}

int retention_ended_range(const char *data, const char *project, int64_t *after, int64_t *through,
                          struct err *e)
{
    struct buf text;
    int r = read_record(data, project, &text, e);
    struct slice rest = buf_slice(&text);

    *after = *through = 0;
    for (int64_t line[COLUMNS]; r == 0 && rest.len > 0 && parse_line(&rest, line);) {
        if (line[MS] == ENDED_MS) {
            *after = *through == 0 ? line[AFTER] : MIN(*after, line[AFTER]);
            *through = MAX(*through, line[THROUGH]);
        }
    }
    buf_free(&text);
    return r;
}

/* A line that reached beyond the cutoff would give its policy to a later project's files. Version
 * 0.10.0 and earlier wrote such lines with CUTOFF_STUCK, and an empty one for each retry. */
static void put_line(struct buf *text, const int64_t line[COLUMNS], int64_t cutoff)
{
    int64_t through = MIN(line[THROUGH], cutoff);

    if (line[AFTER] < through) {
        buf_printf(text, "[%lld,%lld,%lld,%d,%d]\n", (long long)line[AFTER], (long long)through,
                   (long long)line[MS], line[RETROACTIVE] != 0, line[CONSUMERS_REMOVE] != 0);
    }
}

int retention_record_deletion(const char *data, const char *project, int64_t cutoff, bool ends,
                              struct err *e)
{
    char folder[OS_PATH_BYTES], temporary[OS_PATH_BYTES], path[OS_PATH_BYTES];
    struct retention_rules rules = {0};
    struct buf text = {0};
    const struct retention_policy *p = &rules.current;
    struct artifact_sinks sinks = ARTIFACT_SINKS_OF(data);
    int r = read_current(&sinks, project, &rules.current, e);

    (void)artifact_sinks_close(&sinks, 0);
    if (r == ERR_CORRUPT) { /* damaged settings do not prevent the deletion */
        rules.current = (struct retention_policy){.known = true};
        r = 0;
    }
    if (ends) {
        rules.current = (struct retention_policy){.known = true,
                                                  .retroactive = true,
                                                  .consumers_remove = p->consumers_remove,
                                                  .ms = ENDED_MS};
    }
    r = r != 0 ? r : read_deleted(data, project, &rules, e);
    struct slice earlier = buf_slice(&rules.deleted);
    for (int64_t line[COLUMNS]; r == 0 && earlier.len > 0 && parse_line(&earlier, line);) {
        put_line(&text, line, cutoff);
    }
    if (r == 0 && p->known) {
        const int64_t line[COLUMNS] = {rules.cutoff, cutoff, MAX(p->ms, 0), p->retroactive,
                                       p->consumers_remove};

        put_line(&text, line, cutoff);
    }
    if (r == 0 && (text.len != 0 || text.failed)) {
        record_path(path, data, project);
        r = text.failed ? err_set(e, ERR_NO_MEMORY, "out of memory for a project's retention") : 0;
        r = r != 0 ? r : path_join(folder, data, DELETED_PROJECTS_FOLDER, e);
        r = r != 0 ? r : path_join(temporary, folder, ".new", e);
        r = r != 0 ? r : upload_commit_file(temporary, path, folder, buf_slice(&text), e);
    }
    buf_free(&text);
    retention_rules_free(&rules);
    return r;
}

/* ---- policies ---- */

int retention_rules_read(struct artifact_sinks *sinks, const char *project,
                         struct retention_rules *out, struct err *e)
{
    /* A deletion writes the record, then the cutoff, and then removes the settings. Reading in the
     * opposite order finds the policy in one place or the other. */
    *out = (struct retention_rules){0};
    int r = read_current(sinks, project, &out->current, e);
    return r != 0 ? r : read_deleted(sinks->data, project, out, e);
}

void retention_rules_free(struct retention_rules *rules)
{
    buf_free(&rules->deleted);
}

uint32_t retention_rules_checksum(const struct retention_rules *rules)
{
    const struct retention_policy *p = &rules->current;
    const int64_t values[] = {rules->cutoff,  (int64_t)rules->deleted.len, p->known,      p->ms,
                              p->retroactive, p->consumers_remove,         p->destination};

    return crc32c(0, values, sizeof values);
}

struct retention_policy retention_policy_of(const struct retention_rules *rules,
                                            int64_t accepted_at)
{
    struct slice rest = buf_slice(&rules->deleted);
    int64_t line[COLUMNS];

    if (accepted_at > rules->cutoff) { /* lines reach beyond a cutoff that was lowered */
        return rules->current;
    }
    while (rest.len > 0 && parse_line(&rest, line)) {
        if (accepted_at > line[AFTER] && accepted_at <= line[THROUGH]) {
            return (struct retention_policy){.known = true,
                                             .retroactive = line[RETROACTIVE] != 0,
                                             .consumers_remove = line[CONSUMERS_REMOVE] != 0,
                                             .ms = line[MS]};
        }
    }
    return (struct retention_policy){0};
}

int retention_policy_read(struct artifact_sinks *sinks, const struct delivery_artifact *file,
                          struct retention_policy *out, struct err *e)
{
    struct retention_rules rules;
    int r = retention_rules_read(sinks, file->project, &rules, e);

    *out = r == 0 ? retention_policy_of(&rules, file->accepted_at) : (struct retention_policy){0};
    retention_rules_free(&rules);
    return r;
}

int64_t retention_effective_ms(const struct retention_policy *policy, int64_t planned_ms)
{
    if (!policy->known) {
        return planned_ms;
    }
    if (policy->ms < 1 || (planned_ms < 0 && !policy->retroactive)) {
        return -1;
    }
    return policy->retroactive || policy->ms > planned_ms ? policy->ms : planned_ms;
}

/* The retention starts once the second of the verification is over. */
int64_t retention_end_ms(int64_t verified_at, int64_t retention_ms)
{
    int64_t end_ms = (verified_at + 1) * 1000;

    if (retention_ms == ENDED_MS) { /* also if the clock was set back since the verification */
        return MIN(end_ms, (int64_t)os_clock_real_ms());
    }
    return retention_ms < 0 || retention_ms > RETENTION_NEVER - end_ms ? RETENTION_NEVER
                                                                       : end_ms + retention_ms;
}

/* ---- local copies ---- */

SQL_FILE(retention_sql, "src/files/package/retention.sql");

static const struct sql_value scan_values[] = {{"mergewarc", .sql = DELIVERY_MERGEWARC}, {0}};
static const struct sql_scope parts = {retention_sql, scan_values, NULL};

enum scan_column {
    SCAN_PACKAGE_ID,
    SCAN_CREATED_AT,
    SCAN_IS_VERIFIED_AND_LOCAL,
    SCAN_ACCEPTED_AT,
    SCAN_VERIFIED_AT,
    SCAN_PLANNED_MS,
    SCAN_PURGE_MS,
    SCAN_PURGE_FAILED,
    SCAN_FILES,
    SCAN_BYTES
};

struct scan {
    struct local_copy_cursor *cursor;
    local_copy_fn *visit;
    void *ctx;
};

static int64_t column_or(struct sqlite3_stmt *row, int column, int64_t fallback)
{
    return sqlite3_column_type(row, column) == SQLITE_NULL ? fallback
                                                           : sqlite3_column_int64(row, column);
}

static int scan_row(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct scan *scan = ctx;
    struct local_copy copy = {.accepted_at = sqlite3_column_int64(row, SCAN_ACCEPTED_AT),
                              .verified_at = sqlite3_column_int64(row, SCAN_VERIFIED_AT),
                              .planned_ms = column_or(row, SCAN_PLANNED_MS, -1),
                              .purge_ms = column_or(row, SCAN_PURGE_MS, RETENTION_NEVER),
                              .failed = sqlite3_column_int(row, SCAN_PURGE_FAILED) != 0,
                              .files = sqlite3_column_int64(row, SCAN_FILES),
                              .bytes = sqlite3_column_int64(row, SCAN_BYTES)};

    delivery_reader_take(copy.package_id, sizeof copy.package_id, db_column(row, SCAN_PACKAGE_ID));
    memcpy(scan->cursor->package_id, copy.package_id, sizeof copy.package_id);
    scan->cursor->created_at = sqlite3_column_int64(row, SCAN_CREATED_AT);
    scan->cursor->done = false;
    if (sqlite3_column_int(row, SCAN_IS_VERIFIED_AND_LOCAL) == 0) {
        return 0;
    }
    return scan->visit(scan->ctx, &copy, e);
}

int local_copies_next(struct sqlite3 *db, const char *project, struct local_copy_cursor *cursor,
                      local_copy_fn *visit, void *ctx, struct err *e)
{
    const struct local_copy_cursor after = *cursor;
    struct scan scan = {cursor, visit, ctx};

    cursor->done = true;
    return sql_parts_each(db, &parts, "{{page of packages}}",
                          SQL_ARGS(NAMED_TEXT(":project", slice_cstr(project)),
                                   NAMED_INT(":after_created_at", after.created_at),
                                   NAMED_TEXT(":after_package_id", slice_cstr(after.package_id)),
                                   NAMED_INT(":limit", SCAN_PACKAGES)),
                          scan_row, &scan, e);
}

struct preview {
    int64_t cutoff, retention_ms, now_ms;
    struct retention_effect *effect;
};

static int count_copy(void *ctx, const struct local_copy *copy, struct err *e)
{
    const struct preview *p = ctx;

    (void)e;
    if (copy->accepted_at <= p->cutoff) {
        return 0;
    }
    if (retention_end_ms(copy->verified_at, p->retention_ms) <= p->now_ms) {
        p->effect->files_now += copy->files;
        p->effect->bytes_now += copy->bytes;
    } else {
        p->effect->files_later += copy->files;
        p->effect->bytes_later += copy->bytes;
    }
    return 0;
}

int retention_preview(const char *data, const char *project, int64_t ms,
                      struct retention_effect *out, struct err *e)
{
    uint64_t deadline_ns = os_clock_mono_ns() + PREVIEW_NS;
    struct preview preview = {
        .retention_ms = ms, .now_ms = (int64_t)os_clock_real_ms(), .effect = out};
    struct local_copy_cursor cursor = {0};
    struct sqlite3 *db = NULL;
    int64_t version = 0;

    *out = (struct retention_effect){.complete = ms < 1};
    if (out->complete) {
        return 0;
    }
    int r = deleted_project_cutoff(data, project, &preview.cutoff, e);
    r = r != 0 ? r : delivery_reader_begin(data, &db, &version, e);
    cursor.done = db == NULL;
    while (r == 0 && !cursor.done && os_clock_mono_ns() < deadline_ns) {
        r = local_copies_next(db, project, &cursor, count_copy, &preview, e);
    }
    sqlite3_close(db);
    out->complete = r == 0 && cursor.done;
    return r;
}

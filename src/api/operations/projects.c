/* Projects: list, create, change, show, delete.
 *
 * A project is made by one small job of the store, in a transaction with its first capture key; the
 * answer leaves after that commit, from the memory copy that control_committed has brought up to
 * date. If the copy could not be read, the project is there all the same, and the answer says so.
 * What it may say of its artifacts: api_settings.c. */
#include "api/api.h"

#include <stdio.h>
#include <sys/stat.h>

#include "api/operations/status.h"
#include "api/reports/analysis.h"
#include "base/ensure.h"
#include "base/log.h"
#include "events/clickhouse/clickhouse.h"
#include "events/clickhouse/shards.h"
#include "events/ingest/capture.h"
#include "events/schema/events_schema.h"
#include "files/delivery/project_files.h"
#include "files/package/backlog.h"
#include "files/package/deleted_project.h"
#include "files/package/retention.h"
#include "os/os.h"
#include "os/tzdata.h"
#include "pipeline/export.h"
#include "store/destination/place.h"
#include "store/destination/settings.h"
#include "store/pipelines/exports.h"
#include "store/projects/cookieless.h"
#include "store/projects/enrichment.h"
#include "store/projects/exclusions.h"
#include "store/projects/page_groups.h"
#include "store/projects/project_deletion.h"
#include "store/projects/time_zone.h"
#include "store/refusals.h"
#include "store/restore/review.h"
#include "worker/job.h"

static const char *const cookieless_days[] = {"utc", "visitor", NULL};
static const char *const country_sources[] = {[COUNTRY_FROM_ADDRESS] = "address",
                                              [COUNTRY_FROM_ZONE] = "timezone",
                                              [COUNTRY_NONE] = "none",
                                              NULL};

/* An adopted key comes first, because visitors' cookies and opt-outs are stored under it. */
static const struct key *capture_key(const struct control *c, int64_t project)
{
    const struct key *oldest = NULL, *k;

    for (size_t i = 0; (k = control_key_at(c, project, i)) != NULL; i++) {
        if (k->kind != KEY_CAPTURE || k->revoked_ms != 0) {
            continue;
        }
        if (!slice_starts(slice_cstr(k->text), SLICE("tmc_"))) {
            return k;
        }
        oldest = oldest != NULL ? oldest : k;
    }
    return oldest;
}

static void put_project(struct call *call, const struct project *p)
{
    const struct key *k = capture_key(store_control(call->m->store), p->id);
    struct buf *b = call->out;

    jw_cstr(b, "id", p->name);
    jw_cstr(b, "name", p->title);
    jw_time(b, "created_at", p->created_ms);
    jw_cstr(b, "capture_token", k != NULL ? k->text : NULL);
    if (p->cookieless) {
        jw_bool(b, "cookieless", true);
        jw_cstr(b, "cookieless_day", cookieless_days[p->cookieless_visitor_day]);
    }
    if (p->enrich) {
        jw_bool(b, "enrich", true);
    }
    if (call->m->capture != NULL) {
        jw_cstr(b, "country_source", country_sources[capture_country_source(call->m->capture)]);
    }
    json_put_name(b, "artifacts");
    manage_put_artifacts(b, &p->artifacts);
    /* They hold profile values, and a report's SQL shows them too. */
    if (p->exclude != NULL &&
        auth_allows(call->m->store, call->caller, p, SCOPE_PROJECT_MANAGE | SCOPE_QUERY_READ)) {
        jw_raw(b, "exclude", slice_cstr(p->exclude));
    }
    if (p->time_zone[0] != '\0') {
        jw_cstr(b, "timezone", p->time_zone);
    }
    if (p->page_groups != NULL) {
        jw_raw(b, "page_groups", slice_cstr(p->page_groups));
    }
}

static int list_projects(struct call *call, struct err *e)
{
    const struct control *c = call->m->store == NULL ? NULL : store_control(call->m->store);
    int64_t after = call_input(call, "after")->number;

    (void)e;
    jw_array(call->out, "projects");
    for (size_t i = 0; c != NULL && control_project_at(c, i) != NULL; i++) {
        const struct project *p = control_project_at(c, i);

        if (p->id > after && auth_allows(call->m->store, call->caller, p, call->op->scopes)) {
            if (!call_page_add(call, p->id)) {
                break;
            }
            jw_object(call->out, NULL);
            put_project(call, p);
            jw_end_object(call->out);
        }
    }
    call_page_end(call);
    return 0;
}

static int save_capture_settings(struct call *call, int64_t project, struct err *e)
{
    const struct input *cookieless = call_input(call, "cookieless");
    const struct input *day = call_input(call, "cookieless_day");
    const struct input *enrich = call_input(call, "enrich");
    int r = 0;

    if (cookieless->given) {
        r = cookieless_set_mode(call->m->store, project, cookieless->number != 0, e);
    }
    if (r == 0 && day->given) {
        r = cookieless_set_day(call->m->store, project, day->number != 0, e);
    }
    if (r == 0 && enrich->given) {
        r = enrichment_set(call->m->store, project, enrich->number != 0, e);
    }
    return r;
}

static int create_project(struct call *call, struct err *e)
{
    const struct artifact_sink *given = call->state;
    const struct input *name = call_input(call, "name");
    struct slice id = call_input(call, "id")->text;

    buf_init(&call->scratch, SETTINGS_TEXT_MAX);
    settings_put(&call->scratch, given);
    if (call->scratch.failed) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for a project's settings");
    }
    const struct artifact_destination to = {.sink = slice_cstr(given->sink),
                                            .directory = slice_cstr(given->directory),
                                            .settings = buf_slice(&call->scratch)};
    int64_t project = PROJECT_NONE;
    int r = control_create_project(call->m->store, id, name->given ? name->text : id,
                                   call_input(call, "artifacts")->given ? &to : NULL,
                                   (int64_t)os_clock_real_ms(), e);
    r = r != 0 ? r
               : sql_numbers(store_db(call->m->store), "SELECT id FROM projects WHERE name = ?1",
                             SQL_ARGS(SQL_TEXT(id)), &project, e);
    return r != 0 ? r : save_capture_settings(call, project, e);
}

/* ClickHouse has its own list of zones, but may not be running. So a misspelled name is found in
 * the system's list, if that is installed. */
int manage_check_time_zone(const struct input *zone, struct err *e)
{
    if (zone->text.len == 0) { /* an empty one removes the setting */
        return 0;
    }
    if (analysis_check_zone(zone->text, e) != 0) {
        return e->code;
    }
    if (tzdata_is_installed() && !tzdata_has_zone(zone->text.ptr)) {
        return err_set(e, ERR_INVALID_REQUEST, "timezone %s is unknown; %s", zone->text.ptr,
                       tzdata_advice());
    }
    return 0;
}

struct update {
    struct artifact_sink given; /* first, for manage_settings_check */
    int64_t project;            /* also one that is being deleted */
    bool moves;                 /* the request gives it another destination */
};

typedef int stored_project_fn(struct call *call, const struct project *p, struct err *e);

struct stored_project_reader {
    struct call *call;
    stored_project_fn *visit;
};

static int visit_deleted_project(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    const struct stored_project_reader *reader = ctx;
    struct project p = {.id = sqlite3_column_int64(row, 0),
                        .created_ms = sqlite3_column_int64(row, 1),
                        .artifacts = {.sink = db_column(row, 2),
                                      .directory = db_column(row, 3),
                                      .settings = db_column(row, 4)}};

    (void)snprintf(p.name, sizeof p.name, "%s", call_input(reader->call, "id")->text.ptr);
    memcpy(p.title, p.name, sizeof p.name);
    return reader->visit(reader->call, &p, e);
}

/* A project that is being deleted is not in memory, and has only its settings for files. Without
 * those, nothing is visited. */
static int visit_project(struct call *call, stored_project_fn *visit, struct err *e)
{
    if (call->project != PROJECT_NONE) {
        return visit(call, call_project(call), e);
    }
    return sql_each(store_db(call->m->store),
                    "SELECT id, created_ms, sink, directory, settings FROM projects"
                    " JOIN artifact_projects ON project = id"
                    " WHERE name = ?1 AND NOT " PROJECT_IS_LIVE("id"),
                    SQL_ARGS(SQL_TEXT(call_input(call, "id")->text)), visit_deleted_project,
                    &(struct stored_project_reader){call, visit}, e);
}

/* Settings that cannot be read or applied are reported by a later phase. */
static int compare_destinations(struct call *call, const struct project *p, struct err *)
{
    const struct artifact_destination *to = &p->artifacts;
    const struct input *artifacts = call_input(call, "artifacts");
    struct update *update = call->state;
    struct artifact_sink stored;

    update->project = p->id;
    if (artifacts->given && to->sink.len > 0 &&
        settings_read(to->sink, to->directory, to->settings, &stored, &(struct err){}) == 0) {
        struct artifact_sink changed = stored;

        update->moves =
            settings_apply(&changed, artifacts->text, &(struct err){}) == 0 &&
            !destination_same_place(DESTINATION_PLACE(&stored), DESTINATION_PLACE(&changed));
    }
    return 0;
}

static bool changes_more_than_files(const struct call *call)
{
    static const char *const names[] = {"name",    "cookieless", "cookieless_day", "enrich",
                                        "exclude", "timezone",   "page_groups"};

    for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
        if (call_input(call, names[i])->given) {
            return true;
        }
    }
    return false;
}

static int find_project_to_update(struct call *call, struct err *e)
{
    const struct update *update = call->state;
    int r = visit_project(call, compare_destinations, e);

    if (r == 0 && update->project == PROJECT_NONE) {
        return err_set(e, ERR_NOT_FOUND, "there is no such project");
    }
    if (r == 0 && call->project == PROJECT_NONE && changes_more_than_files(call)) {
        return err_set(e, ERR_NOT_FOUND,
                       "the project is being deleted; only its settings for files can be changed");
    }
    return r;
}

static void put_destination_effect(struct call *call)
{
    struct backlog_move files;
    struct err why = {};

    if (backlog_count_move(call->m->data, call_input(call, "id")->text.ptr, &files, &why) != 0) {
        log_line(LOG_WARN, "manage", "cannot count the files of a destination: %s", why.text);
    } else if (files.following + files.staying > 0) {
        jw_object(call->out, "destination_effect");
        jw_uint(call->out, "files_following", (uint64_t)files.following);
        jw_uint(call->out, "files_staying", (uint64_t)files.staying);
        jw_end_object(call->out);
    }
}

/* The count is advice. If it fails, the change is still made, and `complete` is false. */
static int check_update(struct call *call, struct err *e)
{
    const struct input *artifacts = call_input(call, "artifacts");
    const struct update *update = call->state;
    const struct artifact_sink *given = &update->given;
    struct retention_effect effect;
    struct slice value;
    struct err why = {0};
    int r = manage_check_time_zone(call_input(call, "timezone"), e);

    r = r != 0 ? r : manage_settings_check(call, e);
    if (r == 0 && update->moves) {
        put_destination_effect(call);
    }
    if (r != 0 || !artifacts->given || !json_member(artifacts->text, SLICE("retention"), &value)) {
        return r;
    }
    if (retention_preview(call->m->data, call_input(call, "id")->text.ptr, given->retention_ms,
                          &effect, &why) != 0) {
        log_line(LOG_WARN, "manage", "cannot count the files that a retention deletes: %s",
                 why.text);
    }
    jw_object(call->out, "retention_effect");
    jw_uint(call->out, "files_now", (uint64_t)effect.files_now);
    jw_uint(call->out, "bytes_now", (uint64_t)effect.bytes_now);
    jw_uint(call->out, "files_later", (uint64_t)effect.files_later);
    jw_uint(call->out, "bytes_later", (uint64_t)effect.bytes_later);
    jw_bool(call->out, "complete", effect.complete);
    jw_end_object(call->out);
    return 0;
}

/* Those that the project has after this request, as a JSON array. */
static struct slice new_page_groups(const struct call *call)
{
    const struct project *project = call_project(call);

    if (call_input(call, "page_groups")->given) {
        return call_input(call, "page_groups")->text;
    }
    return slice_cstr(project != NULL && project->page_groups != NULL ? project->page_groups
                                                                      : "[]");
}

static struct slice stored_exclusions(const struct call *call)
{
    const struct project *project = call_project(call);

    return slice_cstr(project != NULL && project->exclude != NULL ? project->exclude : "{}");
}

static int save_exclusions(struct call *call, struct err *e)
{
    struct slice rules = call_input(call, "exclude")->text, groups = new_page_groups(call);
    struct buf conditions[EXCLUSION_COUNT] = {{0}};
    size_t length = 0;
    int r = rules.len <= EXCLUSIONS_BYTES_MAX
                ? filter_read_exclusions(call, rules, &groups, conditions, e)
                : err_set(e, ERR_INVALID_REQUEST, "exclude can have at most %d bytes",
                          EXCLUSIONS_BYTES_MAX);

    for (size_t i = 0; i < EXCLUSION_COUNT; i++) {
        length += conditions[i].len;
        buf_free(&conditions[i]);
    }
    r = r != 0 ? r : filter_refuse_blank(call, rules, stored_exclusions(call), e);
    if (r != 0 || call_input(call, "dry_run")->number != 0) {
        return r;
    }
    return exclusions_set(call->m->store, call->project, length != 0 ? rules : SLICE(""), e);
}

static int update_project(struct call *call, struct err *e)
{
    const struct input *name = call_input(call, "name");
    const struct input *artifacts = call_input(call, "artifacts");
    const struct input *exclude = call_input(call, "exclude");
    const struct input *zone = call_input(call, "timezone");
    const struct input *groups = call_input(call, "page_groups");
    const struct update *update = call->state;

    if (!artifacts->given && !changes_more_than_files(call)) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "page_groups, timezone, exclude, enrich, cookieless_day, cookieless, name "
                       "or artifacts is missing");
    }
    if (groups->given && (page_groups_check(groups->text, e) != 0 ||
                          filter_refuse_orphans(call, groups->text, e) != 0)) {
        return e->code;
    }
    if (exclude->given && save_exclusions(call, e) != 0) {
        return e->code;
    }
    if (call_input(call, "dry_run")->number != 0) {
        return 0;
    }
    int r = name->given ? control_rename_project(call->m->store, call->project, name->text, e) : 0;
    r = r != 0 ? r : save_capture_settings(call, call->project, e);
    if (r == 0 && zone->given) {
        r = time_zone_set(call->m->store, call->project, zone->text, e);
    }
    if (r == 0 && groups->given) {
        r = page_groups_set(call->m->store, call->project, groups->text, e);
    }
    if (r == 0 && artifacts->given) {
        r = control_set_artifacts(call->m->store, update->project, artifacts->text, e);
    }
    return r;
}

static int put_saved_project(struct call *call, const struct project *p, struct err *)
{
    if (call_input(call, "artifacts")->given) {
        manage_settings_log(call, call->status == 201 ? "made" : "changed");
    }
    put_project(call, p);
    return 0;
}

static int show_created_project(struct call *call, struct err *e)
{
    const struct project *p =
        control_project(store_control(call->m->store), call_input(call, "id")->text);

    ensure(p != NULL);
    return put_saved_project(call, p, e);
}

static int put_unchanged_project(struct call *call, const struct project *p, struct err *)
{
    jw_bool(call->out, "dry_run", true);
    put_project(call, p);
    return 0;
}

static int show_updated_project(struct call *call, struct err *e)
{
    bool dry_run = call_input(call, "dry_run")->number != 0;

    return visit_project(call, dry_run ? put_unchanged_project : put_saved_project, e);
}

static int show_project(struct call *call, struct err *e)
{
    (void)e;
    put_project(call, call_project(call));
    json_put_name(call->out, "delivery");
    manage_put_delivery(call->out, call->state);
    jw_raw(call->out, NULL, buf_slice(&call->scratch));
    manage_put_keys(call, 0);
    return 0;
}

/* ---- deletion ---- */

static bool has_files(const struct call *call, const struct project *p)
{
    return p != NULL && p->artifacts.sink.len > 0 && call->m->uploads != NULL;
}

static int find_project_to_delete(struct call *call, struct err *e)
{
    struct project_deletion *d = call->state;

    if (call->m->store == NULL) {
        return err_set(e, ERR_NOT_FOUND, "there is no such project");
    }
    const struct project *p =
        control_project(store_control(call->m->store), call_input(call, "id")->text);
    if (p != NULL) {
        d->project = p->id;
        d->has_files = has_files(call, p);
    }
    return 0;
}

static int check_files_delivered(struct call *call, struct err *e)
{
    const struct project_deletion *d = call->state;
    int64_t cutoff;

    if (!d->has_files) {
        return 0;
    }
    return deleted_project_check_delivered(call->m->data, call->m->uploads,
                                           call_input(call, "id")->text.ptr, &cutoff, e);
}

/* A NULL decision abandons the exports. */
static int decide(struct call *call, const char *input, const char *decision, struct err *e)
{
    struct project_deletion *d = call->state;
    struct sqlite3 *db = store_db(call->m->store);

    if (call_input(call, input)->number == 0) {
        return 0;
    }
    return decision != NULL ? review_decide(db, d->project, decision, e)
                            : exports_abandon(db, d->project, e);
}

static int delete_project(struct call *call, struct err *e)
{
    struct project_deletion *d = call->state;
    struct slice id = call_input(call, "id")->text;
    int r = 0;

    if (d->project != PROJECT_NONE) {
        log_line(LOG_INFO, "manage", "project %s: deletion requested by %s", id.ptr,
                 call->caller->kind == CALLER_SOCKET ? "the administrator" : call->caller->name);
        r = project_deletion_begin(call->m->store, d->project, e);
    }
    r = r != 0 ? r : project_deletion_find(store_db(call->m->store), id, d, e);
    r = r != 0 ? r : decide(call, "abandon_exports", NULL, e);
    r = r != 0 ? r : decide(call, "abandon_events", REVIEW_ABANDON, e);
    r = r != 0 ? r : decide(call, "discard_kept", DELETION_DISCARD, e);
    r = r != 0 ? r : decide(call, "reviewed", REVIEW_DELETE, e);
    return r == 0 && d->project == 0 ? err_set(e, ERR_NOT_FOUND, "there is no such project") : r;
}

void manage_put_deletion(struct buf *b, const struct project_deletion *d)
{
    jw_cstr(b, "id", d->name);
    jw_cstr(b, "step", d->step);
    if (d->error[0] != '\0') {
        jw_cstr(b, "last_error", d->error);
    }
    if (project_deletion_is_held(d->error)) {
        jw_bool(b, "needs_review", true);
    }
}

static int show_deletion(struct call *call, struct err *e)
{
    const struct project_deletion *d = call->state;
    struct slice name = call_input(call, "id")->text;

    (void)e;
    if (control_project(store_control(call->m->store), name) == NULL) {
        refusals_forget_project(name.ptr);
    }
    if (d->finished) {
        call->status = 204;
    } else {
        job_wake(JOB_DELETIONS);
        manage_put_deletion(call->out, d);
    }
    return 0;
}

static int put_export(void *out, struct sqlite3_stmt *row, struct err *e)
{
    struct export_settings settings;
    char root[EXPORT_ROOT_SIZE];
    const char *name = (const char *)sqlite3_column_text(row, 0);
    const char *json = (const char *)sqlite3_column_text(row, 1);

    if (name == NULL || json == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory");
    }
    int r = export_settings_read(json, &settings, e);
    if (r == 0) {
        export_root(&settings, name, root);
        jw_object(out, NULL);
        jw_cstr(out, "endpoint", settings.location.endpoint);
        jw_cstr(out, "bucket", settings.location.bucket);
        jw_cstr(out, "prefix", root);
        jw_bool(out, "needs_review", sqlite3_column_int(row, 2) != 0);
        if (sqlite3_column_int(row, 3) != 0) {
            jw_bool(out, "unverified", true);
        }
        jw_end_object(out);
    }
    return r;
}

struct preview {
    bool has_files;
    int64_t files_after; /* of a deletion that has determined it, or else -1 */
    struct project_files_left files;
};

static int find_files_to_preview(struct call *call, struct err *e)
{
    struct preview *p = call->state;
    struct slice id = call_input(call, "id")->text;
    struct project_deletion d;

    p->files_after = -1;
    if (call->m->store == nullptr) {
        return 0;
    }
    const struct project *live = control_project(store_control(call->m->store), id);
    if (live != nullptr) {
        p->has_files = has_files(call, live);
        return 0;
    }
    int r = project_deletion_find(store_db(call->m->store), id, &d, e);
    p->has_files = r == 0 && d.has_files && d.files_after >= 0 && call->m->uploads != nullptr;
    p->files_after = strcmp(d.step, DELETION_FIRST_STEP) != 0 ? d.files_after : -1;
    return r;
}

static int count_files_to_preview(struct call *call, struct err *e)
{
    struct preview *p = call->state;
    struct project_files files = {.data = call->m->data,
                                  .project = call_input(call, "id")->text.ptr,
                                  .uploads = call->m->uploads,
                                  .after = p->files_after};

    if (!p->has_files) {
        return 0;
    }
    int r =
        files.after >= 0 ? 0 : deleted_project_cutoff(files.data, files.project, &files.after, e);
    return r != 0 ? r : project_files_preview(&files, &p->files, e);
}

/* Also covers a project whose deletion has begun. */
static int preview_deletion(struct call *call, struct err *e)
{
    const struct clickhouse_options *target = call->m->clickhouse;
    const struct preview *p = call->state;
    int64_t project = 0, restored = 0;

    if (call->m->store == NULL) {
        return err_set(e, ERR_NOT_FOUND, "there is no such project");
    }
    struct sqlite3 *db = store_db(call->m->store);
    int r = sql_numbers(db,
                        "SELECT id FROM projects WHERE name = ?1"
                        " UNION ALL SELECT project FROM project_deletions WHERE name = ?1"
                        " ORDER BY 1 DESC LIMIT 1",
                        SQL_ARGS(SQL_TEXT(call_input(call, "id")->text)), &project, e);
    if (r != 0 || project == 0) {
        return r != 0 ? r : err_set(e, ERR_NOT_FOUND, "there is no such project");
    }
    if (target != NULL && !target->embedded) {
        for (unsigned i = 0; i < shard_count(target); i++) {
            buf_printf(&call->scratch, "%s%s", i != 0 ? "," : "", shard_at(target, i)->url);
        }
        jw_text(call->out, "clickhouse_url", buf_slice(&call->scratch));
        jw_cstr(call->out, "clickhouse_database",
                target->database != NULL ? target->database : EVENTS_DATABASE);
    }
    if (p->has_files) {
        jw_bool(call->out, "keeps_files", true);
        jw_uint(call->out, "files", (uint64_t)p->files.files);
        jw_uint(call->out, "local_files", (uint64_t)p->files.local);
        jw_uint(call->out, "local_bytes", (uint64_t)p->files.local_bytes);
        jw_uint(call->out, "kept_files", (uint64_t)(p->files.kept + p->files.unsent));
        jw_uint(call->out, "given_up_files", (uint64_t)p->files.given_up);
        jw_uint(call->out, "given_up_bytes", (uint64_t)p->files.given_up_bytes);
    }
    jw_array(call->out, "exports");
    r = exports_each_of_project(db, project, put_export, call->out, e);
    jw_end_array(call->out);
    if (r == 0) {
        r = sql_numbers(db, "SELECT " PROJECT_IS_RESTORED("?1"), SQL_ARGS(SQL_INT(project)),
                        &restored, e);
    }
    if (restored != 0) {
        jw_bool(call->out, "restored", true);
    }
    return r;
}

static const struct field export_fields[] = {
    FIELD(TEXT, "endpoint", "The S3 server"),
    FIELD(TEXT, "bucket", "The bucket"),
    FIELD(TEXT, "prefix", "Every object with this prefix is deleted"),
    FIELD(BOOL, "needs_review", "It was restored from a backup and has not been reviewed"),
    FIELD(BOOL, "unverified",
          "Present if its restored keys are untested; if they are rejected, its objects stay",
          .optional = true),
    {0}};

static const struct field preview_output[] = {
    FIELD(TEXT, "clickhouse_url", "The external ClickHouse or shards, if any", .optional = true),
    FIELD(TEXT, "clickhouse_database", "Its database", .optional = true),
    FIELD(BOOL, "keeps_files", "Present if it takes files; they stay at their destination",
          .optional = true),
    FIELD(INT, "files", "Files whose names and metadata are deleted", .optional = true),
    FIELD(INT, "local_files", "Those of them that have a local copy to delete", .optional = true),
    FIELD(INT, "local_bytes", "The size of those copies", .optional = true),
    FIELD(INT, "kept_files", "Those copies that the destination has failed to confirm",
          .optional = true),
    FIELD(INT, "given_up_files", "Undelivered files that were given up; their bytes go unchecked",
          .optional = true),
    FIELD(INT, "given_up_bytes", "The size of those files", .optional = true),
    FIELD(OBJECTS, "exports", "Current and deleted exports", .members = export_fields),
    FIELD(BOOL, "restored", "Present if it came from a backup, which lacks any later exports",
          .optional = true),
    {0}};

static const struct field delete_input[] = {
    PATH_FIELD(TEXT, "id", "The project's id", .column = "project"),
    QUERY_FIELD(BOOL, "abandon_exports", "Leave exported objects in their buckets",
                .optional = true),
    QUERY_FIELD(BOOL, "abandon_events", "Leave events and persons in an external ClickHouse",
                .optional = true),
    QUERY_FIELD(BOOL, "discard_kept", "Also delete local files that the destination may lack",
                .optional = true),
    QUERY_FIELD(BOOL, "reviewed",
                "Also delete data that another server may use, as after a restore",
                .optional = true),
    {0}};

static const struct field delete_output[] = {
    FIELD(TEXT, "id", "The project's id"),
    FIELD(TEXT, "step", "The clean-up step in progress; repeat the request until it returns 204"),
    FIELD(TEXT, "last_error", "Why that step last failed; it is retried", .optional = true),
    FIELD(BOOL, "needs_review", "Present while the step waits for the choice in last_error",
          .optional = true),
    {0}};

#define SETTING(...) FIELD(__VA_ARGS__, .optional = true, .nullable = true)
static const struct field settings[] = {
    SETTING(TEXT, "sink", "The kind of destination: directory, s3 or internet_archive",
            .placeholder = "NAME"),
    SETTING(TEXT, "endpoint", "The S3 server, as https://HOST[:PORT]; needs instance:admin",
            .placeholder = "URL"),
    SETTING(TEXT, "region", "The S3 bucket's region"),
    SETTING(TEXT, "bucket", "An existing S3 bucket"),
    SETTING(BOOL, "path_style", "Put the bucket in the URL path instead of the host name"),
    SETTING(TEXT, "directory", "Deliver to this existing directory on the server's host",
            .path = true),
    SETTING(TEXT, "credentials_file", "A file on the server's host with the S3 or Archive keys",
            .path = true),
    SETTING(TEXT, "identifier",
            "Template for the folder or item, with {{OBJECT_ID}}, {{UPLOAD.KEY}} and others",
            .placeholder = "TEMPLATE"),
    SETTING(TEXT, "remote_name",
            "Template for the file's name at the destination; {{FILENAME}} if unset",
            .placeholder = "TEMPLATE"),
    SETTING(OBJECT, "metadata", "Templates for the item's or object's metadata, by name"),
    SETTING(TEXT, "packager",
            "identity, the default, sends each file alone; mergewarc joins .warc.zst files",
            .placeholder = "NAME"),
    SETTING(INT, "package_target", "mergewarc: the size of a package in bytes", .size = true),
    SETTING(INT, "package_trigger",
            "mergewarc: merge once this many bytes are waiting; at least the target", .size = true),
    SETTING(TEXT, "package_max_wait",
            "mergewarc: also merge once the oldest file has waited this long",
            .placeholder = "TIME"),
    SETTING(TEXT, "retention",
            "How long to keep local copies after verification, such as 30d; forever if unset",
            .placeholder = "TIME"),
    SETTING(BOOL, "consumers_remove", "Delete local copies even if the destination's are gone"),
    SETTING(TEXT, "metadata_retention",
            "Archive released records this long after verification; never if unset",
            .placeholder = "TIME"),
    SETTING(TEXT, "release_grace", "The least time between release and archival; 30d if unset",
            .placeholder = "TIME"),
    SETTING(TEXT, "receipt_after", "When clients get the receipt: accepted (if unset) or verified",
            .placeholder = "STATE"),
    SETTING(BOOL, "require_checksum", "Accept only uploads that declare a checksum; on by default"),
    SETTING(BOOL, "require_key",
            "Accept uploads only with the scope artifacts:write; on by default"),
    {0}};

#define PROJECT_FIELDS                                                                             \
    FIELD(TEXT, "id", "The project's id"), FIELD(TEXT, "name", "The display name"),                \
        FIELD(TIME, "created_at", "When it was created"),                                          \
        FIELD(TEXT, "capture_token", "The public token for SDKs", .nullable = true),               \
        FIELD(BOOL, "cookieless", "Present if cookieless mode is on", .optional = true),           \
        FIELD(TEXT, "cookieless_day", "When cookieless IDs change", .choices = cookieless_days,    \
              .optional = true),                                                                   \
        FIELD(BOOL, "enrich", "Present if enrichment is on", .optional = true),                    \
        FIELD(TEXT, "country_source", "Where the server finds countries",                          \
              .choices = country_sources, .optional = true),                                       \
        FIELD(OBJECT, "artifacts", "File delivery", .members = settings, .nullable = true),        \
        FIELD(OBJECT, "exclude", "What its reports leave out; needs project:manage or query:read", \
              .optional = true),                                                                   \
        FIELD(TEXT, "timezone", "The time zone of its reports, if one was set", .optional = true), \
        FIELD(TEXTS, "page_groups", "The patterns that name pages in its reports",                 \
              .optional = true)

static const struct field project[] = {PROJECT_FIELDS, {0}};
#define WARNING_FIELD \
    FIELD(TEXT, "warning", "Why these settings may not work on this server", .optional = true)
static const struct field saved[] = {PROJECT_FIELDS, WARNING_FIELD, {0}};
static const struct field retention_effect[] = {
    FIELD(INT, "files_now", "Delivered files whose local copy is past the new retention"),
    FIELD(INT, "bytes_now", "The disk space they use"),
    FIELD(INT, "files_later", "Delivered files whose local copy is still within it"),
    FIELD(INT, "bytes_later", "The disk space they use"),
    FIELD(BOOL, "complete", "False if counting failed or stopped after three seconds"),
    {0}};
static const struct field destination_effect[] = {
    FIELD(INT, "files_following", "Files that are not yet sent, and so go to that destination"),
    FIELD(INT, "files_staying", "Files that are sent or verified, and stay where they are"),
    {0}};
static const struct field updated[] = {
    PROJECT_FIELDS,
    WARNING_FIELD,
    FIELD(OBJECT, "retention_effect", "What the given retention deletes",
          .members = retention_effect, .optional = true),
    FIELD(OBJECT, "destination_effect", "What the given destination means for existing files",
          .members = destination_effect, .optional = true),
    FIELD(BOOL, "dry_run", "Present if nothing was changed", .optional = true),
    {0}};
static const struct field show_output[] = {
    PROJECT_FIELDS,
    FIELD(OBJECTS, "keys", "Its keys", .members = manage_key_fields),
    FIELD(ID, "next_after", "Present if not all keys fit an MCP result; continue with list-keys",
          .optional = true),
    DELIVERY_FIELD,
    PROJECT_PROBLEMS_FIELD,
    {0}};

#define CAPTURE_FIELDS                                                             \
    FIELD(BOOL, "cookieless", "Reject cookieless events that can get no daily ID", \
          .optional = true),                                                       \
        FIELD(TEXT, "cookieless_day", "Whose midnight changes that ID",            \
              .choices = cookieless_days, .optional = true),                       \
        FIELD(BOOL, "enrich", "Copy the details of PostHog events into profiles",  \
              .optional = true)

static const struct field create_input[] = {
    FIELD(TEXT, "id", "1 to 63 lower-case letters, digits, _ and -", .operand = true),
    FIELD(TEXT, "name", "The display name; the id by default", .optional = true),
    CAPTURE_FIELDS,
    FIELD(OBJECT, "artifacts", "File delivery settings", .members = settings,
          .member_options = true, .optional = true),
    {0}};

static const struct field update_input[] = {
    FIELD(TEXT, "name", "The new display name", .optional = true),
    CAPTURE_FIELDS,
    FIELD(OBJECT, "artifacts", "Settings to change; null restores a default", .members = settings,
          .member_options = true, .optional = true),
    FIELD(OBJECT, "exclude",
          "Replaces what the reports leave out: filter values for hosts, paths and countries, and "
          "for persons by profile value, as in "
          "{\"hosts\":\"localhost\",\"persons\":{\"staff\":\"true\"}}",
          .optional = true),
    FIELD(TEXT, "timezone", "The default time zone of its reports, such as Europe/Berlin",
          .max = PROJECT_ZONE_MAX, .optional = true),
    FIELD(TEXTS, "page_groups",
          "Replaces the patterns that name pages in reports, as in [\"/orders/:id\",\"/docs/*\"]; "
          "[] removes them",
          .max = PAGE_GROUPS_MAX, .optional = true),
    FIELD(BOOL, "dry_run", "Change nothing, and report the effect of a retention or a destination",
          .optional = true),
    {0}};

const struct operation projects_operations[] = {
    // clang-format off
    {.id = "create-project", .summary = "Create a project and its capture token",
     .method = HTTP_POST, .path = "/api/v1/projects", .status = 201, .command = "project create",
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_WRITE,
     .flags = OPERATION_CHANGES_CONTROL | OPERATION_NO_MCP,
     .input = create_input, .output = saved, .state_size = sizeof(struct artifact_sink),
     .work = manage_settings_check, .write = create_project, .reply = show_created_project},
    {.id = "update-project", .summary = "Change a project's name or settings",
     .command = "project set",
     .method = HTTP_PATCH, .path = PROJECT_PATH, .status = 200,
     .access = ACCESS_PROJECT, .scopes = SCOPE_PROJECT_MANAGE, .effect = EFFECT_WRITE,
     .flags = OPERATION_CHANGES_CONTROL | OPERATION_IDEMPOTENT | OPERATION_DURING_DELETION,
     .input = update_input, .output = updated, .state_size = sizeof(struct update),
     .prepare = find_project_to_update, .work = check_update, .write = update_project,
     .reply = show_updated_project},
    {.id = "list-projects", .summary = "List the projects you can access",
     .method = HTTP_GET, .path = "/api/v1/projects", .status = 200, .command = "project list",
     .access = ACCESS_FILTERED, .scopes = SCOPES_BUT_REPORTS, .effect = EFFECT_READ,
     .input = FIELDS(OPTIONAL_PAGE_FIELDS(ID, "projects")),
     .output = FIELDS(FIELD(OBJECTS, "projects", "Oldest first", .members = project),
                      NEXT_AFTER_FIELD(ID)),
     .reply = list_projects},
    {.id = "get-project", .summary = "Show a project with its keys and delivery progress",
     .method = HTTP_GET, .path = PROJECT_PATH, .status = 200, .command = "project show",
     .access = ACCESS_PROJECT, .scopes = SCOPE_PROJECT_MANAGE, .effect = EFFECT_READ,
     .output = show_output, .state_size = sizeof(struct manage_delivery),
     .prepare = manage_delivery_prepare, .work = manage_read_project_state, .reply = show_project},
    {.id = "preview-project-deletion", .summary = "List what deleting a project would clear",
     .method = HTTP_GET, .path = PROJECT_PATH "/deletion", .status = 200,
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_READ,
     .flags = OPERATION_SLOW_WORK,
     .input = FIELDS(PATH_FIELD(TEXT, "id", "The project's id")), .output = preview_output,
     .state_size = sizeof(struct preview), .prepare = find_files_to_preview,
     .work = count_files_to_preview, .reply = preview_deletion},
    {.id = "delete-project", .summary = "Delete a project with its keys, events and files",
     .method = HTTP_DELETE, .path = PROJECT_PATH, .status = 202, .other_status = 204,
     .command = "project delete",
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_DESTRUCTIVE,
     .flags = OPERATION_CHANGES_CONTROL | OPERATION_IDEMPOTENT | OPERATION_SLOW_WORK,
     .input = delete_input, .output = delete_output, .state_size = sizeof(struct project_deletion),
     .prepare = find_project_to_delete, .work = check_files_delivered, .write = delete_project,
     .reply = show_deletion},
    // clang-format on
    {0}};

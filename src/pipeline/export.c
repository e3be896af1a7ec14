/* Each step takes the oldest unpublished window one commit further:
 *
 *   close     after the window's end, commit the highest event id as its mark
 *   write     once all ids up to the mark are in ClickHouse, upload a file, read it back, commit it
 *   finish    when no rows are left and none are lost (loss_check.h), commit the manifest's bytes
 *   publish   put the manifest unless one exists, read it back, and advance the cursor; or write
 *             the window again, if one of its events was corrected or deleted meanwhile
 *
 * Every upload has a new random name, so a crash before its commit leaves only an unlisted file,
 * which publishing removes. The manifest's bytes never change, so after a lost response they tell
 * our own manifest from another instance's. */
#include <inttypes.h>
#include <stdio.h>
#include <sys/param.h>

#include "base/timefmt.h"
#include "events/clickhouse/reconcile_request.h"
#include "events/delivery/sink.h"
#include "os/os.h"
#include "pipeline/export_internal.h"
#include "json/writer.h"

#define BARRIER_POLL_MS    250
#define QUERY_RETRY_MS     3000
#define WINDOW_WAIT_MAX_MS 3600000
#define CLOCK_STEP_MAX_MS  600000 /* a clock that is set back by less only delays a window */
#define CURSOR_AHEAD       "the cursor is in the future"

static const struct s3_attributes parquet_type = {.content_type = "application/vnd.apache.parquet"},
                                  gzip_type = {.content_type = "application/gzip"},
                                  json_type = {.content_type = "application/json"};

static int send_request(void *run, const struct s3_message *message, struct net_answer *response,
                        struct err *e)
{
    struct relay_request request = export_relay_request(message);

    return pipeline_request(run, &request, response, e);
}

/* Commits the window, and goes on to the next step at once. */
static int commit(struct export_step *x, worker_job_fn *job, struct err *e)
{
    x->run->wait_ms = 0;
    return pipeline_commit(x->run, job, &x->window, e);
}

static int commit_text(struct export_step *x, struct slice *field, const struct buf *text,
                       struct err *e)
{
    if (text->failed) {
        return err_set(e, ERR_NO_MEMORY, "the manifest is too large; export shorter windows");
    }
    *field = buf_slice(text);
    return commit(x, export_run_save, e);
}

/* ---- writing ---- */

static int upload_file(struct export_step *x, const struct export_file *file, struct buf *list,
                       struct err *e)
{
    struct export_run *w = &x->window;
    struct s3_body body = s3_body_of(buf_slice(&file->bytes));
    char key[S3_KEY_MAX], sha256[SHA256_HEX_LEN + 1] = "";
    uint64_t attempt;

    if (os_random(&attempt, sizeof attempt) < 0) {
        return err_set(e, ERR_NOT_READY, "the system gave no random bytes");
    }
    (void)snprintf(key, sizeof key, "%spart-%05" PRId64 "-%016" PRIx64 ".%s", x->folder,
                   w->file_count, attempt, x->bucket.settings.parquet ? "parquet" : "jsonl.gz");
    hex_encode(sha256, body.sha256, SHA256_LEN);
    s3_set_attributes(x->bucket.s3, x->bucket.settings.parquet ? &parquet_type : &gzip_type);
    int r = s3_put_new(x->bucket.s3, key, &body, e);
    /* libcurl repeats a request whose connection closed, and then meets its own object. */
    r = r != 0 && r != ERR_CONFLICT ? r : export_bucket_verify(&x->bucket, key, sha256, e);
    if (r != 0) {
        return r;
    }
    buf_put_slice(list, w->files);
    buf_put_cstr(list, w->file_count > 0 ? ",{" : "{");
    jw_cstr(list, "key", key);
    jw_uint(list, "size", body.size);
    jw_uint(list, "rows", (uint64_t)file->rows);
    jw_cstr(list, "sha256", sha256);
    jw_end_object(list);
    w->file_count++;
    w->rows += file->rows;
    w->bytes += (int64_t)body.size;
    w->last_uuid = slice_cstr(file->cursor);
    pipeline_succeeded(x->run);
    return commit_text(x, &w->files, list, e);
}

static void forget_files(struct export_run *w)
{
    w->rows = w->bytes = w->file_count = 0;
    w->last_uuid = w->files = w->manifest = SLICE("");
}

static int start_again(struct export_step *x, struct err *e)
{
    pipeline_failed(x->run, e->text, 0);
    forget_files(&x->window);
    return commit(x, export_run_save, e);
}

static int write_next(struct export_step *x, struct buf *text, struct err *e)
{
    struct export_file file;
    const char *obstacle;
    int r = export_run_obstacle(x->run->db, x->run->row.project, &x->window, &obstacle, e);

    if (obstacle != NULL && strcmp(obstacle, "queued_events") == 0 && x->run->all->sink != NULL) {
        (void)sink_hurry(x->run->all->sink);
    }
    if (r != 0 || obstacle != NULL) {
        x->run->wait_ms = BARRIER_POLL_MS;
        return r;
    }
    if (x->window.file_count == 0 && x->state->rollbacks != reconcile_rollbacks) {
        x->state->rollbacks = reconcile_rollbacks;
        x->state->counts.end_ms = 0;
    }
    r = export_next_file(x, &file, e);
    r = r != 0 ? r : pipeline_check_current(x->run, e);
    if (r == 0 && x->state->rollbacks != reconcile_rollbacks) {
        /* The rows may be from before a repair, and include deleted events. */
        forget_files(&x->window);
        r = commit(x, export_run_save, e);
    } else if (r == ERR_CHECKSUM_MISMATCH) {
        r = start_again(x, e);
    } else if (r == 0 && file.rows > 0) {
        r = upload_file(x, &file, text, e);
    } else if (r == 0) {
        export_manifest_put(text, x);
        r = commit_text(x, &x->window.manifest, text, e);
    }
    x->window.last_uuid = SLICE(""); /* it may point into the file */
    buf_free(&file.bytes);
    return r;
}

/* ---- publishing ---- */

static int commit_published(struct export_step *x, struct slice manifest, struct err *e)
{
    int r = export_remove_unlisted(x, manifest, e);

    if (r != 0) {
        return r;
    }
    x->window.published_ms = (int64_t)os_clock_real_ms();
    x->state->file_rows = 0;
    pipeline_succeeded(x->run);
    return commit(x, export_run_save, e);
}

static int publish(struct export_step *x, const char *key, struct buf *found, struct err *e)
{
    struct s3_body body = s3_body_of(x->window.manifest);
    struct err put_error = {.text = "the manifest was accepted but cannot be read back"};
    /* A server that ignores the condition would overwrite another writer's manifest. */
    int r = x->bucket.settings.allow_unconditional
                ? s3_get(x->bucket.s3, key, s3_receive_into_buf, found, e)
                : ERR_NOT_FOUND;

    if (r == ERR_NOT_FOUND) {
        s3_set_attributes(x->bucket.s3, &json_type);
        int put = s3_put_new(x->bucket.s3, key, &body, &put_error);
        bool throttled = s3_throttled_ms(x->bucket.s3) != 0;
        r = throttled ? r : s3_get(x->bucket.s3, key, s3_receive_into_buf, found, e);
        if (r == ERR_NOT_FOUND) {
            return err_set(e, put == ERR_NOT_READY ? put : ERR_IO, "%s", put_error.text);
        }
    }
    if (r == 0 && !slice_eq(buf_slice(found), x->window.manifest)) {
        return err_set(
            e, ERR_CONFLICT,
            "another writer published this window; stop it, then resume with --adopt: %s", key);
    }
    return r != 0 ? r : commit_published(x, x->window.manifest, e);
}

static int publish_if_current(struct export_step *x, const char *key, struct buf *found,
                              struct err *e)
{
    bool outdated = false;
    int r = x->window.file_count == 0 ? 0 : export_is_outdated(x, &outdated, e);

    /* An earlier attempt may have published it without our seeing the response. */
    if (r == 0 && outdated) {
        r = s3_get(x->bucket.s3, key, s3_receive_into_buf, found, e);
        buf_clear(found);
        if (r == ERR_NOT_FOUND) {
            forget_files(&x->window);
            return commit(x, export_run_reopen, e);
        }
    }
    return r != 0 ? r : publish(x, key, found, e);
}

static int end_adoption(void *window, struct store *store, struct err *e)
{
    return sql_run(store_db(store), "UPDATE pipelines SET adopting = 0 WHERE id = ?1",
                   SQL_ARGS(SQL_INT(((struct export_run *)window)->pipeline)), e);
}

static int adopt(struct export_step *x, const char *key, struct buf *found, struct err *e)
{
    int r = s3_get(x->bucket.s3, key, s3_receive_into_buf, found, e);

    if (r == ERR_NOT_FOUND) {
        pipeline_succeeded(x->run);
        return commit(x, end_adoption, e);
    }
    r = r != 0 ? r : export_manifest_adopt(x, buf_slice(found), e);
    return r != 0 ? r : commit_published(x, buf_slice(found), e);
}

/* ---- choosing the step ---- */

static int load_window(struct export_step *x, bool *closed, struct err *e)
{
    const struct export_settings *settings = &x->bucket.settings;
    struct export_run *w = &x->window;
    char iso[TIMEFMT_MS_LEN + 1];
    int r = export_run_latest(x->run->db, x->run->row.id, &x->run->arena, w, e);

    *closed = w->pipeline != 0 && w->published_ms == 0;
    if (!*closed) {
        int64_t start_ms = w->pipeline != 0 ? w->end_ms : settings->start_ms;
        *w = (struct export_run){.pipeline = x->run->row.id,
                                 .start_ms = start_ms,
                                 .end_ms = start_ms + settings->every_ms,
                                 .previous_mark = w->mark,
                                 .mark = w->mark,
                                 .marked_ms = w->marked_ms};
    }
    timefmt_ms(iso, (uint64_t)w->start_ms);
    (void)snprintf(x->folder, sizeof x->folder, "%s%.13s%.2s%.2sZ/", x->bucket.root, iso, iso + 14,
                   iso + 17);
    return r;
}

/* A clock that was ahead has published windows that have yet to happen, and a manifest never
 * changes. An export whose `start` is in the future has no cursor. */
static bool report_cursor_ahead(struct export_step *x)
{
    const struct pipeline *p = &x->run->row;
    int64_t excess_ms = x->window.start_ms - (int64_t)os_clock_real_ms() - CLOCK_STEP_MAX_MS;

    if (p->cursor[0] != '\0' && excess_ms > 0) {
        pipeline_set_error(x->run, CURSOR_AHEAD
                           ", so nothing is exported until then. If the clock is right now, create "
                           "a new export that starts before it went wrong, and delete this one");
        x->run->wait_ms = (uint64_t)MIN(excess_ms, WINDOW_WAIT_MAX_MS);
        return true;
    }
    if (slice_starts(slice_cstr(p->error), SLICE(CURSOR_AHEAD))) {
        pipeline_set_error(x->run, "");
    }
    return false;
}

static int advance(struct export_step *x, struct buf *text, struct err *e)
{
    char manifest_key[S3_KEY_MAX];
    int64_t adopting = 0;
    bool closed = false;
    int r = sql_numbers(x->run->db, "SELECT adopting FROM pipelines WHERE id = ?1",
                        SQL_ARGS(SQL_INT(x->run->row.id)), &adopting, e);

    r = r != 0 ? r : load_window(x, &closed, e);
    if (r != 0) {
        return r;
    }
    (void)snprintf(manifest_key, sizeof manifest_key, "%s%s" EXPORT_MANIFEST, x->folder,
                   x->bucket.settings.hidden_manifest ? "_" : "");
    if (adopting != 0) {
        return adopt(x, manifest_key, text, e);
    }
    /* Files from before a restore or a pause may have been removed since. */
    if (closed && x->state->verified_version != x->run->row.version) {
        r = export_verify_uploaded(x, e);
        if (r != 0) {
            return r == ERR_CHECKSUM_MISMATCH ? start_again(x, e) : r;
        }
    }
    x->state->verified_version = x->run->row.version;
    if (closed) {
        return x->window.manifest.len > 0 ? publish_if_current(x, manifest_key, text, e)
                                          : write_next(x, text, e);
    }
    if (report_cursor_ahead(x)) {
        return 0;
    }
    int64_t left_ms = x->window.end_ms - (int64_t)os_clock_real_ms();
    if (left_ms <= 0) {
        return commit(x, export_run_close, e);
    }
    x->run->wait_ms = left_ms < WINDOW_WAIT_MAX_MS ? (uint64_t)left_ms : WINDOW_WAIT_MAX_MS;
    return 0;
}

static int probe_once(struct export_step *x, struct err *e)
{
    if (x->state->probed_version == x->run->row.version) {
        return 0;
    }
    int r = export_bucket_probe(&x->bucket, e);
    if (r == 0) {
        x->state->probed_version = x->run->row.version;
        pipeline_succeeded(x->run);
    }
    return r;
}

static int export_step(struct pipeline_run *run, struct err *e)
{
    struct export_step x = {.run = run, .state = run->state};
    struct buf text = {.limit = EXPORT_MANIFEST_MAX};
    int r = export_bucket_open(&x.bucket, &run->row, run->secrets[0], send_request, run, e);

    r = r != 0 ? r : probe_once(&x, e);
    r = r != 0 ? r : advance(&x, &text, e);
    uint64_t throttled_ms = x.bucket.s3 != NULL ? s3_throttled_ms(x.bucket.s3) : 0;
    s3_close(x.bucket.s3);
    buf_free(&text);
    if (r == 0 || r == ERR_GONE || r == ERR_NOT_READY || atomic_load(run->cancel)) {
        return r;
    }
    if (r == ERR_CONFLICT || r == ERR_UNSUPPORTED) {
        pipeline_pause(run, r == ERR_CONFLICT ? "manifest_conflict" : "unsupported_store", e->text);
    } else if (r == ERR_ENGINE_UNAVAILABLE) {
        pipeline_set_read_error(run, e);
        run->wait_ms = QUERY_RETRY_MS;
    } else {
        pipeline_failed(run, e->text, throttled_ms);
    }
    return 0;
}

const struct pipeline_kind export_kind = {.name = "s3",
                                          .secrets = {EXPORT_CREDENTIALS},
                                          .state_size = sizeof(struct export_state),
                                          .step = export_step};

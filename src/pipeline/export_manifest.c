/* Writes manifests, and checks those found in the bucket, which others may have changed. */
#include <stdio.h>

#include "events/schema/events_schema.h"
#include "os/os.h"
#include "pipeline/export_internal.h"
#include "json/read.h"
#include "json/writer.h"

/* The members that every instance continuing from the same cursor writes alike. */
static void put_identity(struct buf *out, const struct export_step *x)
{
    buf_put_cstr(out, "{\"version\":1");
    jw_cstr(out, "pipeline", x->run->row.name);
    jw_cstr(out, "project", x->run->row.project_name);
    jw_time(out, "window_start", x->window.start_ms);
    jw_time(out, "window_end", x->window.end_ms);
    jw_id(out, "previous_mark", x->window.previous_mark);
}

void export_manifest_put(struct buf *out, const struct export_step *x)
{
    put_identity(out, x);
    jw_id(out, "mark", x->window.mark);
    jw_cstr(out, "format", x->bucket.settings.parquet ? "parquet" : "jsonl");
    jw_words(out, "columns", EVENTS_VIEW_COLUMNS);
    jw_uint(out, "rows", (uint64_t)x->window.rows);
    jw_array(out, "files");
    buf_put_slice(out, x->window.files);
    buf_put_cstr(out, "]}\n");
}

static int refuse(struct err *e, const char *reason)
{
    return err_set(e, ERR_CONFLICT, "the manifest cannot be adopted: %s", reason);
}

/* Reads a number or a decimal string, up to max. */
static bool read_number(struct slice object, const char *name, uint64_t max, int64_t *out)
{
    struct slice value, digits;
    uint64_t number = 0;
    bool ok = json_member(object, slice_cstr(name), &value) &&
              json_u64(json_string_raw(value, &digits) ? digits : value, &number) && number <= max;

    *out = ok ? (int64_t)number : 0;
    return ok;
}

static int adopt_file(struct export_step *x, struct slice file, struct err *e)
{
    char key[S3_KEY_MAX + 1], sha256[SHA256_HEX_LEN + 1];
    struct err why = {0};
    int64_t rows, size;

    if (!json_member_text(file, SLICE("key"), key, sizeof key) || !s3_key_valid(slice_cstr(key)) ||
        !slice_starts(slice_cstr(key), slice_cstr(x->folder)) ||
        !json_member_text(file, SLICE("sha256"), sha256, sizeof sha256) ||
        !read_number(file, "rows", UINT32_MAX, &rows) ||
        !read_number(file, "size", EXPORT_OBJECT_MAX, &size)) {
        return refuse(e, "a file entry is invalid");
    }
    x->window.rows += rows;
    x->window.bytes += size;
    x->window.file_count++;
    int r = export_bucket_verify(&x->bucket, key, sha256, &why);
    if (r != 0) {
        return r == ERR_CHECKSUM_MISMATCH ? refuse(e, why.text) : err_set(e, r, "%s", why.text);
    }
    return 0;
}

int export_manifest_adopt(struct export_step *x, struct slice manifest, struct err *e)
{
    char bytes[512];
    struct buf identity = {.ptr = bytes, .cap = sizeof bytes, .limit = sizeof bytes};
    struct export_run *w = &x->window;
    struct slice list, file;
    int64_t rows;
    int r = 0;

    put_identity(&identity, x);
    if (!slice_starts(manifest, buf_slice(&identity))) {
        return refuse(e, "it does not continue this pipeline's previous window");
    }
    /* The mark raises the event id counter, which never exceeds the time in microseconds. */
    if (!read_number(manifest, "mark", os_clock_real_ms() * 1000, &w->mark) ||
        w->mark < w->previous_mark || !read_number(manifest, "rows", INT64_MAX, &rows) ||
        !json_member(manifest, SLICE("files"), &list)) {
        return refuse(e, "its mark, row count or file list is invalid");
    }
    w->rows = w->bytes = w->file_count = w->marked_ms = 0;
    struct json_iter files = json_iter_array(list);
    while (r == 0 && json_next_element(&files, &file)) {
        r = adopt_file(x, file, e);
    }
    return r == 0 && (files.bad || w->rows != rows) ? refuse(e, "its file list is incomplete") : r;
}

int export_verify_uploaded(const struct export_step *x, struct err *e)
{
    char key[S3_KEY_MAX + 1], sha256[SHA256_HEX_LEN + 1];
    struct buf list = {0};
    struct slice file;

    buf_put_char(&list, '[');
    buf_put_slice(&list, x->window.files);
    buf_put_char(&list, ']');
    if (list.failed) {
        buf_free(&list);
        return err_set(e, ERR_NO_MEMORY, "out of memory for a window's files");
    }
    struct json_iter files = json_iter_array(buf_slice(&list));
    int r = 0;
    while (r == 0 && !files.bad && json_next_element(&files, &file)) {
        files.bad = !json_member_text(file, SLICE("key"), key, sizeof key) ||
                    !s3_key_valid(slice_cstr(key)) ||
                    !json_member_text(file, SLICE("sha256"), sha256, sizeof sha256);
        r = files.bad ? 0 : export_bucket_verify(&x->bucket, key, sha256, e);
    }
    buf_free(&list);
    return files.bad ? err_set(e, ERR_CHECKSUM_MISMATCH, "the window's file list is damaged") : r;
}

struct sweep {
    const struct export_step *x;
    struct slice manifest;
};

/* A file's name is random and needs no escaping, so searching the text is enough. */
static int remove_if_unlisted(void *ctx, const char *key, struct err *e)
{
    const struct sweep *sweep = ctx;
    const char *name = key + strlen(sweep->x->folder);
    bool listed = memmem(sweep->manifest.ptr, sweep->manifest.len, name, strlen(name)) != NULL;

    return listed ? 0 : s3_delete(sweep->x->bucket.s3, key, e);
}

int export_remove_unlisted(const struct export_step *x, struct slice manifest, struct err *e)
{
    char prefix[S3_KEY_MAX];

    (void)snprintf(prefix, sizeof prefix, "%spart-", x->folder);
    return s3_list(x->bucket.s3, prefix, remove_if_unlisted, &(struct sweep){x, manifest}, e);
}

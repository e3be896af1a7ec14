/* The source `artifacts`: one item for each file of a verified package.
 *
 * A position is FEED-NUMBER-MEMBER. A rebuilt delivery.sqlite has another feed id and numbers its
 * packages again, so the live cursor then starts again, and sends every file under the same ids. */
#include <stdio.h>
#include <stdlib.h>

#include "files/package/deleted_project.h"
#include "files/package/delivery_view_internal.h"
#include "files/package/file_deletion.h"
#include "files/package/given_up.h"
#include "files/package/manifest_metadata.h"
#include "os/file.h"
#include "pipeline/source.h"
#include "store/projects/control.h"

#define FEED_LEN      16
#define POSITION_FORM "xxxxxxxxxxxxxxxx-000000000000-00000000"

static int copy_head(void *out, struct sqlite3_stmt *row, struct err *e)
{
    (void)e;
    *(struct position *)out = position_of(db_column(row, 0));
    return 1;
}

/* The head is empty while there is no feed. Close *db in every case. */
static int open_feed(const char *data, struct sqlite3 **db, struct position *head, struct err *e)
{
    int64_t version;
    int r = delivery_reader_begin(data, db, &version, e);

    *head = (struct position){0};
    if (r != 0 || *db == NULL) {
        return r;
    }
    return sql_each(*db, "SELECT printf('%s-%012d-99999999', id, last) FROM feed", NULL, copy_head,
                    head, e);
}

static int read_head(const struct pipelines *all, struct sqlite3 *db, struct position *out,
                     struct err *e)
{
    struct sqlite3 *feed;
    int r = open_feed(all->data, &feed, out, e);

    (void)db;
    sqlite3_close(feed);
    return r;
}

static bool is_position(const char *text)
{
    bool valid = strlen(text) == strlen(POSITION_FORM);

    for (size_t i = 0; valid && text[i] != '\0'; i++) {
        char form = POSITION_FORM[i];

        valid = strchr(form == 'x'   ? "0123456789abcdef"
                       : form == '0' ? "0123456789"
                                     : "-",
                       text[i]) != NULL;
    }
    return valid;
}

static int put_data(struct buf *b, const char *data, const struct delivery_view *v, struct err *e)
{
    buf_put_char(b, '{');
    jw_cstr(b, "object_id", v->object_id);
    jw_cstr(b, "filename", v->filename);
    jw_uint(b, "size_bytes", v->size_bytes);
    buf_printf(b, ",\"checksum\":\"blake3:%s\"", v->checksum);
    jw_time(b, "accepted_at", v->accepted_at * 1000);
    jw_time(b, "verified_at", v->verified_at * 1000);
    jw_cstr(b, "package_id", v->package_id);
    jw_cstr(b, "sink", v->sink);
    jw_cstr(b, "identifier", v->identifier);
    jw_cstr(b, "remote_name", v->file[0].name);
    jw_uint(b, "offset", v->offset);
    int r = manifest_metadata_put(b, data, v->object_id, e);
    jw_end_object(b);
    return r == ERR_CORRUPT ? 0 : r; /* one damaged file must not block the notices after it */
}

static int add_row(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct page *page = ctx;
    struct position position = position_of(db_column(row, VIEW_PLACE));
    struct delivery_view view;

    if ((page->through.text[0] != '\0' && position_compare(&position, &page->through) > 0) ||
        !page_advance(page, position)) {
        return 1;
    }
    if (!slice_eq(db_column(row, VIEW_PROJECT), slice_cstr(page->pipeline->project_name))) {
        return 0;
    }
    int r = delivery_view_take(row, &view, e);
    r = r != 0 ? r : deleted_project_check_file(page->all->data, view.project, view.accepted_at, e);
    if (r == 0 && !file_is_deleted(page->all->data, view.object_id)) {
        page_begin_item(page, "artifact.verified", slice_cstr(view.object_id),
                        view.verified_at * 1000);
        r = put_data(&page->text, page->all->data, &view, e);
        page_end_item(page);
    }
    return r == ERR_NOT_FOUND ? 0 : r;
}

static int read_feed(struct page *page, struct sqlite3 *feed, const struct position *head,
                     struct err *e)
{
    int64_t number = 0, member = 0;
    char *rest;

    if (page->through.text[0] != '\0' && strncmp(page->through.text, head->text, FEED_LEN) != 0) {
        return 0; /* a range of a former feed; the live cursor sends its files again */
    }
    if (strncmp(page->after.text, head->text, FEED_LEN) == 0) {
        number = strtoll(page->after.text + FEED_LEN + 1, &rest, 10);
        member = strtoll(rest + 1, NULL, 10);
    }
    return sql_each(
        feed,
        "SELECT " VIEW_COLUMNS ", printf('%.16s-%012d-%08d', ?1, d.verified_no, m.ordinal)"
        " FROM deliveries d INDEXED BY deliveries_verified"
        " CROSS JOIN packages p ON p.package_id = d.package_id"
        " CROSS JOIN package_members m ON m.package_id = p.package_id"
        " CROSS JOIN artifacts a ON a.object_id = m.object_id"
        " WHERE d.verified_no >= ?2 AND m.ordinal > iif(d.verified_no = ?2, ?3, 0)"
        " ORDER BY d.verified_no, m.ordinal",
        SQL_ARGS(SQL_CSTR(head->text), SQL_INT(number), SQL_INT(member)), add_row, page, e);
}

static int read_page(struct page *page, struct err *e)
{
    struct sqlite3 *feed;
    struct position head;
    int r = open_feed(page->all->data, &feed, &head, e);

    if (r == 0 && head.text[0] != '\0') {
        r = read_feed(page, feed, &head, e);
    } else if (r == 0 && page->through.text[0] != '\0') {
        /* The same feed may return, so the range must not count as sent. */
        r = err_set(e, ERR_NOT_READY, "delivery.sqlite is missing or is being rebuilt");
    }
    sqlite3_close(feed);
    return r;
}

static bool has_deleted_file(const struct page *page)
{
    char id[UPLOAD_ID_LEN + 1];
    struct slice data;

    if (os_is_missing(page->all->data, GIVEN_UP_FOLDER)) {
        return false;
    }
    for (size_t i = 0; i < page->count; i++) {
        const struct item *item = page_item(page, i);

        if (json_member(slice_of(page->text.ptr + item->offset, item->size), SLICE("data"),
                        &data) &&
            json_member_text(data, SLICE("object_id"), id, sizeof id) &&
            file_is_deleted(page->all->data, id)) {
            return true;
        }
    }
    return false;
}

const struct source artifacts_source = {.name = "artifacts",
                                        .scope = SCOPE_ARTIFACTS_READ,
                                        .head = read_head,
                                        .is_position = is_position,
                                        .read = read_page,
                                        .is_stale = has_deleted_file};

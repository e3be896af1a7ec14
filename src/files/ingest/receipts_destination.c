/* receipts_destination: where the accepted files of a POST /files/receipts are now.
 *
 * The index says only what once happened. So a verified file is looked for at the project's current
 * destination, unless it was verified there within the age that the sender allows. Only the
 * project's own files cause a lookup.
 *
 * With consumers_remove, a missing file counts as collected, unless it is unconfirmed (recheck.h).
 * So only a directory is asked then, whose disk may be absent or new. */
#include <stdio.h>

#include "files/ingest/local_copy.h"
#include "files/ingest/receipts.h"
#include "files/package/delivery.h"
#include "files/package/delivery_reader.h"
#include "files/package/recheck.h"
#include "os/os.h"
#include "store/sql.h"
#include "json/field.h"

constexpr unsigned WAITERS_MAX = 8; /* of the threads that also answer HEAD */
constexpr uint64_t RESENDING_NS = 5 * NS_PER_S;

#define IN_DOUBT \
    "the file has been missing there since a restore or a change of disk; send it with "
#define OR_REVIEW ", or if consumers have it, run `tallyman sinks resume --reviewed`"

struct sought {
    struct asked_file *file;
    bool purged;
    uint64_t size_bytes; /* its own, also in a merged package */
};

struct checking {
    struct receipts_question *q;
    const char *data;
    struct artifact_sink settings;
    struct delivery_view view;
    struct lookup lookup;
    /* Each has two files in the lookup: itself and its manifest. */
    struct sought sought[ASKED_FILES_MAX];
};
static_assert(ASKED_FILES_MAX * DELIVERY_FILES_MAX <= LOOKUP_FILES_MAX);

/* For senders that ask only about acceptance, the index is rarely needed. */
static bool has_parked_files(const char *data, const char *project)
{
    struct sqlite3 *db;
    struct err e = {};
    int64_t version, parked = 0;
    int r = delivery_reader_begin(data, &db, &version, &e);

    if (r == 0 && db != nullptr) {
        r = sql_numbers(db, "SELECT 1 FROM listing_totals WHERE project = ?1 AND state = 'parked'",
                        SQL_ARGS(SQL_TEXT(slice_cstr(project))), &parked, &e);
    }
    sqlite3_close(db);
    return r == 0 && parked != 0;
}

static bool is_at_current_destination(const struct checking *c)
{
    const struct artifact_sink *now = &c->settings;
    char location[sizeof c->view.location];

    (void)snprintf(location, sizeof location, "s3://%s at %s", now->s3.bucket, now->s3.endpoint);
    return strcmp(c->view.sink, now->sink) == 0 &&
           strcmp(c->view.location, now->s3.bucket[0] != '\0' ? location : now->directory) == 0;
}

/* Fills in what `seek` needs of a view. False if the record is not this project's. */
static bool view_record(struct slice record, const char *project, struct delivery_view *view)
{
    struct slice delivery, files, entry;

    *view = (struct delivery_view){.known = true, .state = DELIVERY_VERIFIED, .purged_at = 1};
    if (!json_field_is(record, "project", project) ||
        !json_member(record, SLICE("delivery"), &delivery) ||
        !json_member(delivery, SLICE("files"), &files)) {
        return false;
    }
    struct json_iter list = json_iter_array(files);
    for (struct delivery_file *f = view->file; f < view->file + DELIVERY_FILES_MAX; f++) {
        if (!json_next_element(&list, &entry) ||
            !json_member_text(entry, SLICE("name"), f->name, sizeof f->name) ||
            !json_field_u64(entry, "size", &f->size)) {
            return false;
        }
    }
    return json_member_text(delivery, SLICE("identifier"), view->identifier,
                            sizeof view->identifier);
}

/* The view is of a verified file. Its time has whole seconds, and may be from a faster clock. */
static void seek(struct checking *c, struct asked_file *file)
{
    const struct delivery_view *view = &c->view;
    const int64_t ago_ms = (int64_t)os_clock_real_ms() - view->verified_at * 1000;
    bool is_recent = ago_ms >= 0 && (uint64_t)ago_ms <= c->q->max_age_ms;
    bool is_excused = c->settings.consumers_remove && c->settings.directory[0] == '\0';

    if (!view->unconfirmed && (is_excused || (is_recent && is_at_current_destination(c)))) {
        file->destination = "present";
        return;
    }
    const char *identifier = arena_copy(&c->q->texts, slice_cstr(view->identifier));
    const size_t at = c->lookup.count / DELIVERY_FILES_MAX;
    for (size_t i = 0; i < DELIVERY_FILES_MAX; i++) {
        const char *name = arena_copy(&c->q->texts, slice_cstr(view->file[i].name));

        if (identifier == nullptr || name == nullptr) {
            c->q->answer.failed = true;
            return;
        }
        c->lookup.files[c->lookup.count + i] =
            (struct lookup_file){.identifier = identifier,
                                 .name = name,
                                 .size_bytes = view->file[i].size,
                                 .verified_ago_ms = ago_ms > 1000 ? (uint64_t)ago_ms - 1000 : 0,
                                 .result = LOOKUP_UNCHECKED};
    }
    c->lookup.count += DELIVERY_FILES_MAX;
    c->sought[at].file = file;
    c->sought[at].purged = view->purged_at != 0;
    c->sought[at].size_bytes = view->size_bytes;
}

static int check_file(struct checking *c, struct delivery_look *look, struct asked_file *file,
                      struct err *e)
{
    const char *project = c->q->named.project;
    struct delivery_view *view = &c->view;
    bool is_own;

    if (file->record.len > 0) {
        is_own = view_record(file->record, project, view);
    } else {
        int r = delivery_look_at(look, slice_cstr(file->id), view, e);
        if (r != 0) {
            return r;
        }
        is_own = !view->known || strcmp(view->project, project) == 0;
    }
    if (!is_own || (view->known && local_copy_is_lost(c->data, view))) {
        file->state = ASKED_ABSENT;
    } else if (c->q->checks_destination && view->known && view->state == DELIVERY_VERIFIED) {
        seek(c, file);
    } else if (c->q->checks_destination) {
        file->destination = "pending";
    }
    return 0;
}

static void resend(struct checking *c, struct asked_file *file, uint64_t until_ns)
{
    struct err e = {};
    int r = recheck_resend_waits(c->data, file->id) ? 0
            : os_clock_mono_ns() < until_ns         ? recheck_request_resend(c->data, file->id, &e)
                                                    : ERR_OVERLOADED;

    file->destination = r == 0 ? "pending" : r == ERR_OVERLOADED ? "unchecked" : "unknown";
    file->message = r == 0 ? "the file is missing there, and is sent again from the server's copy"
                           : "the file is missing there, and the server cannot send it again yet";
}

/* `look` began after the lookup, so it has the marks of any new disk that was not reported. */
static int judge_missing(struct checking *c, struct delivery_look *look,
                         const struct sought *sought, bool on_new_disk, uint64_t until_ns,
                         struct err *e)
{
    struct asked_file *file = sought->file;
    const bool has_copy =
        !sought->purged && local_copy_exists(c->data, file->id, sought->size_bytes);

    if (!c->settings.consumers_remove && has_copy) {
        resend(c, file, until_ns);
        return 0;
    }
    if (!c->settings.consumers_remove) {
        file->state = ASKED_ABSENT;
        return 0;
    }
    int r = delivery_look_at(look, slice_cstr(file->id), &c->view, e);
    if (r == 0 && !on_new_disk && !(c->view.known && c->view.unconfirmed)) {
        file->destination = "present";
    } else if (r == 0) { /* only the operator knows if the consumers have it */
        file->destination = "unknown";
        file->message = has_copy ? IN_DOUBT "`tallyman park retry --all --kept`" OR_REVIEW
                                 : IN_DOUBT "`tallyman put --again`" OR_REVIEW;
    }
    return r;
}

static int look_up(struct checking *c, struct err *e)
{
    struct artifact *a = c->q->op.a;
    struct delivery_look *look = nullptr;

    (void)err_set(&c->lookup.why, ERR_NOT_READY, "other senders are being answered first");
    if (atomic_fetch_add(&a->lookup_waiters, 1) < WAITERS_MAX) {
        lookup_ask(c->data, a->uploads, &c->lookup);
    }
    atomic_fetch_sub(&a->lookup_waiters, 1);
    const uint64_t until_ns = os_clock_mono_ns() + RESENDING_NS;
    int r = c->settings.consumers_remove ? delivery_look_open(c->data, &look, e) : 0;
    for (size_t i = 0; r == 0 && i < c->lookup.count / DELIVERY_FILES_MAX; i++) {
        const struct lookup_file *pair = &c->lookup.files[i * DELIVERY_FILES_MAX];
        /* A restore finds a file only through its manifest. */
        const enum lookup_result result = pair[pair[0].result == LOOKUP_PRESENT].result;
        struct asked_file *file = c->sought[i].file;

        if (result == LOOKUP_PRESENT) {
            file->destination = "present";
        } else if (result == LOOKUP_MISSING || result == LOOKUP_NEW_DISK) {
            r = judge_missing(c, look, &c->sought[i], result == LOOKUP_NEW_DISK, until_ns, e);
        } else {
            file->destination = result == LOOKUP_UNCHECKED ? "unchecked" : "unknown";
            file->message = c->lookup.why.text;
        }
    }
    delivery_look_close(look);
    return r;
}

int receipts_check_deliveries(struct receipts_question *q, struct err *e)
{
    const char *data = q->op.a->options.data;
    struct delivery_look *look = nullptr;

    if (!q->checks_destination && !has_parked_files(data, q->named.project)) {
        return 0;
    }
    struct checking *c = arena_calloc(&q->texts, 1, sizeof *c);
    struct lookup_file *files = arena_calloc(&q->texts, LOOKUP_FILES_MAX, sizeof *files);
    if (c == nullptr || files == nullptr) {
        return err_set(e, ERR_NO_MEMORY, "out of memory");
    }
    c->q = q;
    c->data = data;
    c->lookup = (struct lookup){.max_age_ms = q->max_age_ms, .files = files};
    memcpy(c->lookup.project, q->named.project, sizeof c->lookup.project);
    int r = artifact_sink_read(data, slice_cstr(q->named.project), &c->settings, e);
    r = r != 0 ? r : delivery_look_open(data, &look, e);
    for (struct asked_file *file = q->files; r == 0 && file < q->files + q->count; file++) {
        r = file->state == ASKED_ACCEPTED ? check_file(c, look, file, e) : 0;
    }
    delivery_look_close(look);
    return r == 0 && c->lookup.count > 0 ? look_up(c, e) : r;
}

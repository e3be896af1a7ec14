/* create: POST on /files (tus creation and creation-with-upload; artifacts.md 4.2).
 *
 * The loop checks everything that the head says, in the contract's order; then a thread makes the
 * upload and takes the body, if one comes along. A body of the whole length needs no sync of its
 * own for the creation: nobody hears of the id before the receipt is synced. If it is not accepted
 * then, the upload is removed, for nobody can ever ask for it; of any other creation the id is
 * synced before the body is read, and Location is told also when the body breaks.
 *
 * Power failure: an upload that was made and not told goes when its time is over (cleaner.c). */
#include <stdio.h>

#include "auth/caller.h"
#include "auth/oauth.h"
#include "base/ensure.h"
#include "base/log.h"
#include "base/metrics.h"
#include "base/problem.h"
#include "files/ingest/internal.h"
#include "files/ingest/refused.h"
#include "os/os.h"
#include "store/refusals.h"

/* Console sessions do not count, because this route allows every origin. */
static int authorize(const struct artifact *a, struct http_request *req, const struct project *p,
                     struct caller *caller, struct err *e)
{
    struct slice token;
    int r = auth_bearer_caller(a->store, req, caller, e);

    if (r == ERR_UNAUTHORIZED && !oauth_token_of(req, &token)) {
        r = err_set(e, r,
                    "uploads to this project need a valid service key with the scope "
                    "artifacts:write, unless the project is set to --no-require-key");
    }
    auth_select_grant(a->store, caller, p, SCOPE_ARTIFACTS_WRITE);
    return r != 0 ? r : auth_check_project(caller, p, SCOPE_ARTIFACTS_WRITE, e);
}

static int check_key(const struct artifact *a, struct http_request *req, const struct project *p,
                     struct err *e)
{
    struct caller caller;
    int r = authorize(a, req, p, &caller, e);

    if (r == ERR_INSUFFICIENT_SCOPE) {
        oauth_add_scope_challenge(req, &caller, SCOPE_ARTIFACTS_WRITE);
    }
    oauth_add_error_headers(req, r);
    return r;
}

/* Clients send parts without metadata. Such a part is allowed if the client could create a whole
 * upload in some project. */
static int check_any_project(const struct artifact *a, struct http_request *req, struct err *e)
{
    const struct project *p, *refused = NULL;
    struct caller caller;
    int r = 0;

    for (size_t i = 0; (p = control_project_at(a->control, i)) != NULL; i++) {
        if (p->artifacts.sink.len > 0 && p->artifacts.key_optional) {
            return 0;
        }
    }
    for (size_t i = 0; r != ERR_UNAUTHORIZED && (p = control_project_at(a->control, i)) != NULL;
         i++) {
        if (p->artifacts.sink.len > 0) {
            r = authorize(a, req, p, &caller, e);
            if (r == 0) {
                return 0;
            }
            refused = p;
        }
    }
    return refused != NULL
               ? check_key(a, req, refused, e)
               : err_set(e, ERR_INVALID_PROJECT, "no project has a destination for files");
}

int artifact_check_project(const struct artifact *a, struct http_request *req,
                           const struct metadata *m, bool is_part, struct err *e)
{
    bool any = is_part && !m->has_project;
    int r = any ? 0 : metadata_project(m, e);
    if (r != 0) {
        return r;
    }
    if (a->control == NULL) {
        return err_set(e, ERR_STORE_BUSY,
                       "the server has not loaded its projects yet; retry later");
    }
    if (any) {
        return check_any_project(a, req, e);
    }
    const struct project *p = control_project(a->control, slice_cstr(m->project));
    if (p == NULL) {
        return err_set(e, ERR_INVALID_PROJECT, "there is no such project");
    }
    if (!control_takes_artifacts(a->control, p->id)) {
        return err_set(e, ERR_INVALID_PROJECT,
                       "this project has no destination for files; see tallyman project set");
    }
    struct slice token;
    r = p->artifacts.key_optional ? 0 : check_key(a, req, p, e);
    if (r == ERR_UNAUTHORIZED && p->artifacts.upgrade_closed && !http_bearer(req, &token)) {
        const struct err why = {.text = "a client sent no key, and got 401"};
        (void)refusals_report(a->store, REFUSAL_ANONYMOUS_UPLOAD, p->id, &why);
    }
    return r;
}

/* Without a key the status is 403, because a client responds to 401 with any key that it has. */
int artifact_check_key(const struct artifact *a, struct http_request *req, const char *project,
                       struct err *e)
{
    const struct project *p = control_project(a->control, slice_cstr(project));
    struct slice token;

    if (!p->artifacts.key_optional) {
        return 0;
    }
    if (!http_on_unix_socket(req) && !http_bearer(req, &token)) {
        return err_set(e, ERR_FORBIDDEN,
                       "asking by name needs a key with the scope artifacts:write, although "
                       "uploads to this project do not");
    }
    return check_key(a, req, p, e);
}

static bool needs_checksum(const struct artifact *a, const struct metadata *m)
{
    const struct project *p = control_project(a->control, slice_cstr(m->project));
    return p == NULL || control_requires_checksum(a->control, p->id);
}

static const struct problem_kind loopback_issuer = {
    .code = "loopback_issuer",
    .title = "Receipts for uploads through a proxy name a loopback address",
    .remedy = "Set `public_url` or `issuer` and restart. Existing receipts do not change."};

struct creation {
    struct metadata metadata;
    struct tus_creation size;
    struct checksum sum;
    bool is_part;
    bool project_in_url;
    struct upload_parts parts;
};

/* The parameter `project` stands in for metadata that names none. The query is otherwise the
 * client's own, so anything that is not a possible project name is ignored. */
static bool take_project_from_url(struct http_request *req, struct metadata *m)
{
    struct http_pairs pairs = {http_query(req)};
    struct slice name, value;
    struct err e = {0};

    while (!m->has_project && http_next_pair(&pairs, http_arena(req), &name, &value) == 1) {
        if (slice_eq(name, SLICE("project")) && value.len < sizeof m->project) {
            (void)snprintf(m->project, sizeof m->project, "%.*s", (int)value.len, value.ptr);
            m->has_project = true;
            if (strlen(m->project) == value.len && metadata_project(m, &e) == 0) {
                return true;
            }
            m->has_project = false;
            m->project[0] = '\0';
        }
    }
    return false;
}

void artifact_count_refusal(const struct artifact *a, struct http_request *req,
                            const struct tus_head *h, const char *reason)
{
    struct metadata m = {};

    if (metadata_parse(h->metadata, &m, &(struct err){}) != 0 && m.project[0] == '\0') {
        m.has_project = false;
    }
    (void)take_project_from_url(req, &m);
    const struct project *p =
        a->control != NULL ? control_project(a->control, slice_cstr(m.project)) : NULL;
    if (p != NULL) {
        refused_uploads_add(p->id, req, reason);
    }
}

/* All that can be refused before there is an upload. */
static int check(const struct artifact *a, struct http_request *req, const struct tus_head *h,
                 struct creation *c, struct err *e)
{
    struct metadata *m = &c->metadata;
    int r = tus_concat(h, &c->is_part, &c->parts, e);
    if (r == 0 && c->parts.count == 0) {
        r = tus_creation_size(h, a->options.upload_bytes_max, &c->size, e);
    }
    if (r == 0) {
        r = metadata_parse(h->metadata, m, e);
    }
    if (r == 0) {
        c->project_in_url = take_project_from_url(req, m);
        r = artifact_check_project(a, req, m, c->is_part, e);
    }
    if (c->is_part && c->project_in_url) {
        m->project[0] = '\0'; /* the final request's metadata may still name another project */
    }
    if (r == 0 && !c->is_part && (m->has_checksum || needs_checksum(a, m))) {
        r = metadata_checksum(m, e);
    }
    if (r == 0) {
        r = tus_creation_body(h, &c->size, e);
    }
    if (r == 0) {
        r = tus_checksum(h, &c->sum, e);
    }
    if (r == 0 && a->options.issuer[0] == '\0') {
        r = err_set(e, ERR_NO_ISSUER, "this server has no issuer for its receipts: set `issuer`");
    }
    if (r == 0 && a->options.loopback_issuer && http_was_forwarded(req)) {
        problem_raise(&loopback_issuer, "", "the issuer is %s", a->options.issuer);
    }
    return r;
}

/* ---- on the thread ---- */

/* Nobody knows its id and nobody will. */
static void forget(struct op *op, uint64_t stored_bytes, int end)
{
    struct registry *g = &op->a->registry;
    struct holder h = {.writer = false};
    struct err e = {0};
    room_forget(&op->a->room, op->info.id);
    if (end == ERR_NOT_READY) {
        return; /* no time now: it expires */
    }
    if (stored_bytes > UPLOAD_STEP_BYTES) {
        cleaner_later(op->a, op->info.id, true);
        return;
    }
    memcpy(h.id, op->info.id, sizeof h.id);
    if (registry_try(g, &h) != 0) {
        return; /* the cleaner has it, and may accept it now */
    }
    int r = upload_remove(op->a->uploads, slice_of(op->info.id, UPLOAD_ID_LEN), &e);
    if (r != 0) {
        log_line(LOG_WARN, "artifact", "upload %.8s: not removed: %s", op->info.id, e.text);
    }
    registry_leave(g, &h);
}

static void take_body(struct op *op, struct http_body *body)
{
    struct upload *u = NULL;
    struct err e = {0};
    uint64_t stored_bytes = 0;
    int end = 0;
    int r = upload_open_new(op->a->uploads, &op->info, &u, &e);
    if (r == 0) {
        registry_opened(&op->a->registry, &op->holder, &op->info, 0);
        end = artifact_receive(op, u, body);
        stored_bytes = u->written;
        if (op->location) {
            op_promise_end(op, u);
        }
        upload_close(u); /* it may cut the file: never beside a successor */
    } else {
        outcome_broken(&op->out, op->info.id, &e, "the upload could not be opened");
    }
    registry_leave(&op->a->registry, &op->holder);
    op->location = op->location || op->out.accepted;
    if (!op->location) {
        op->out.has_offset = false;
        op->out.expires_ms = 0;
        forget(op, stored_bytes, end);
    }
}

int op_reserve(struct op *op, const struct upload_info *info, uint64_t bytes, struct err *e)
{
    struct artifact *a = op->a;
    struct room_owner owner = {.project = info->project, .address = op->address};
    if (!info->is_part) {
        owner.copies = copies_needed(a->options.data, op->merges, op->directory);
    }
    pending_wait(&a->pending);
    int r = room_take(&a->room, &owner, bytes, &op->promise, e);
    space_reserved(a, bytes);
    return r;
}

static void create_work(void *ctx, struct http_body *body)
{
    struct op *op = ctx;
    struct err e = {0};
    bool deferred = op->info.size == UPLOAD_SIZE_DEFERRED;
    bool whole =
        !deferred && !op->info.is_part && (op->body_bytes == op->info.size || op->info.size == 0);
    op->holder.body = body;
    op->holder.address = op->address;
    op->holder.writer = op->body_bytes != 0 || whole;
    if (op->holder.writer && registry_enter(&op->a->registry, &op->holder) != 0) {
        outcome_fail(&op->out, ERR_UPLOADS_BUSY, "too many uploads are in progress; retry later");
        op->out.retry_after_s = 1;
        return;
    }
    int r = op_reserve(op, &op->info, op->reserved_to, &e);
    if (r != 0) {
        outcome_no_room(&op->out, "new", &e);
        registry_leave(&op->a->registry, &op->holder);
        return;
    }
    r = upload_create(op->a->uploads, &op->info, !whole, &e);
    if (r == 0 && op->holder.writer) {
        registry_name(&op->a->registry, &op->holder, op->info.id);
    }
    if (r != 0) {
        outcome_broken(&op->out, "new", &e, "the upload could not be created");
    } else if (artifact_is_abandoned(op->a, op->project)) {
        if (upload_remove(op->a->uploads, slice_cstr(op->info.id), &e) != 0) {
            cleaner_later(op->a, op->info.id, true);
        }
        r = ERR_INVALID_PROJECT;
        outcome_fail(&op->out, r, "there is no such project");
    } else {
        room_name(&op->a->room, op->promise, op->info.id);
        metric_add(METRIC_ARTIFACT_CREATED, 1);
        op->location = !whole;
        op->out.expires_ms = expires_from(op->a, (int64_t)os_clock_real_ms());
    }
    if (r == 0 && op->holder.writer) {
        take_body(op, body);
    } else if (r == 0) {
        room_leave(&op->a->room, op->promise, op->reserved_to);
        op->promise = NULL;
    }
    op_promise_end(op, NULL);
    registry_leave(&op->a->registry, &op->holder);
}

/* ---- on the loop ---- */

/* What stands before the path: public_url, else what a believed proxy says, else nothing. */
static struct slice location_base(const struct artifact *a, const struct http_request *req,
                                  char origin[HTTP_ORIGIN_MAX])
{
    const char *url = a->options.public_url;
    if (url[0] == '\0' && http_peer_is(req, &a->options.proxies) &&
        http_forwarded_origin(req, origin)) {
        url = origin;
    }
    return slice_cstr(url);
}

static void create_done(void *ctx, struct http_request *req)
{
    struct op *op = ctx;
    if (op->location) {
        char origin[HTTP_ORIGIN_MAX];
        struct slice s = location_base(op->a, req, origin);
        struct buf b = {0};
        while (s.len > 0 && s.ptr[s.len - 1] == '/') {
            s.len--;
        }
        buf_put_slice(&b, s);
        buf_put_cstr(&b, "/files/");
        buf_put_cstr(&b, op->info.id);
        if (b.failed) {
            outcome_fail(&op->out, ERR_INTERNAL_ERROR, "out of memory for the response");
        } else {
            http_add_header(req, "Location", buf_slice(&b));
        }
        buf_free(&b);
    }
    if (op->project != PROJECT_NONE && outcome_is_refusal(&op->out)) {
        refused_uploads_add(op->project, req, op->out.text);
    }
    answer_tus(req, &op->out, 201);
}

/* The request's thread cannot read the loop's projects. False: out of memory. */
static bool copy_destination(struct op *op, struct http_request *req,
                             const struct artifact_destination *to)
{
    static const char merging[] = "\"packager\":\"mergewarc\"";
    char *directory = arena_calloc(http_arena(req), 1, to->directory.len + 1);
    if (directory != NULL && to->directory.len > 0) {
        memcpy(directory, to->directory.ptr, to->directory.len);
        op->directory = slice_of(directory, to->directory.len);
    }
    /* The JSON is canonical, and may be damaged, so it is searched rather than parsed. */
    op->merges = to->settings.len > 0 &&
                 memmem(to->settings.ptr, to->settings.len, merging, sizeof merging - 1) != NULL;
    return directory != NULL;
}

void artifact_create(struct artifact *a, struct http_request *req, const struct tus_head *h)
{
    struct creation c = {0};
    struct err e = {0};
    if (check(a, req, h, &c, &e) != 0) {
        /* `put` sends its key only once the server has asked for one. */
        if (e.code != ERR_UNAUTHORIZED ||
            !http_header(req, "tallyman-has-key", &(struct slice){}, NULL)) {
            artifact_count_refusal(a, req, h, e.text);
        }
        answer_refuse(req, &e);
        return;
    }
    struct op *op = op_new(a, req, NULL);
    if (op == NULL) {
        return;
    }
    const struct metadata *m = &c.metadata;
    const struct project *p = control_project(a->control, slice_cstr(m->project));
    if (p != NULL && !copy_destination(op, req, &p->artifacts)) {
        http_answer_error(req, ERR_OVERLOADED, "out of memory for the request", (struct slice){0});
        return;
    }
    op->body_bytes = c.size.body_bytes;
    op->sum = c.sum;
    op->project = p != NULL ? p->id : PROJECT_NONE;
    op->has_info = true;
    op->info.is_part = c.is_part;
    op->info.parts = c.parts;
    op->project_in_url = c.project_in_url;
    op->info.withhold_receipt = p != NULL && !c.is_part && p->artifacts.withhold_receipt;
    op->info.size = c.size.deferred ? UPLOAD_SIZE_DEFERRED : c.size.length;
    op->awaits_receipt = op->info.size == 0 || c.parts.count > 0; /* no PATCH can follow */
    op->reserved_to = !c.size.deferred               ? c.size.length
                      : op->body_bytes != UINT64_MAX ? op->body_bytes
                                                     : 0;
    op->info.created_ms = (int64_t)os_clock_real_ms();
    (void)snprintf(op->info.project, sizeof op->info.project, "%s", m->project);
    (void)snprintf(op->info.checksum, sizeof op->info.checksum, "%s", c.is_part ? "" : m->checksum);
    (void)snprintf(op->info.filename, sizeof op->info.filename, "%s", m->filename);
    ensure(h->metadata.len <= UPLOAD_METADATA_MAX);
    memcpy(op->info.metadata, h->metadata.ptr, h->metadata.len);
    (void)op_start(op, req, c.parts.count > 0 ? concat_work : create_work, create_done);
}

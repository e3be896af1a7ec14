/* The responses that viewers share: when two requests are identical, and the recent responses.
 *
 * They are kept only in memory, and only time or the lack of space removes one. A change of the
 * project's settings needs no notice, because it changes the prepared report. Event loop only. */
#include <stdlib.h>

#include "api/query/api_query.h"
#include "base/ensure.h"
#include "os/os.h"

#define KEPT_BYTES_MAX (16u << 20)

struct shared_response {
    struct shared_response *older;
    struct report_identity identity;
    uint64_t made_ns;
    size_t len;
    char text[];
};

static void add_number(struct sha256 *hash, int64_t number)
{
    sha256_add(hash, &number, sizeof number);
}

static void add_text(struct sha256 *hash, struct slice text)
{
    add_number(hash, (int64_t)text.len);
    if (text.len != 0) {
        sha256_add(hash, text.ptr, text.len);
    }
}

static void add_report(struct sha256 *hash, const struct query_report *report)
{
    add_text(hash, report->kept_parts);
    add_text(hash, report->kept_events);
    add_text(hash, report->period);
    add_text(hash, report->on_events);
    add_text(hash, report->on_parts); /* its variants give the same result */
    add_text(hash, slice_cstr(report->zone));
    add_number(hash, report->since_s);
    add_number(hash, report->until_s);
}

struct report_identity manage_shared_identify(const struct call *call,
                                              const struct query_request *request)
{
    struct report_identity identity;
    struct sha256 hash;

    sha256_start(&hash);
    add_number(&hash, call->caller->id);
    add_number(&hash, call->caller->scopes); /* access tokens of one grant can differ in them */
    add_number(&hash, call->project);
    add_text(&hash, slice_cstr(call->op->id));
    for (size_t i = 0; operation_input(call->op, i) != NULL; i++) {
        if (&call->inputs[i] != request->max_age) {
            add_number(&hash, call->inputs[i].given);
            add_text(&hash, call->inputs[i].text);
        }
    }
    add_report(&hash, request->report);
    sha256_end(&hash, identity.hash);
    return identity;
}

static bool is_within(const struct shared_response *response, int64_t seconds)
{
    return os_clock_mono_ns() - response->made_ns < (uint64_t)seconds * NS_PER_S;
}

bool manage_shared_find(const struct manage *m, const struct report_identity *identity,
                        int64_t max_age_s, struct slice *text)
{
    for (const struct shared_response *r = m->shared; r != NULL; r = r->older) {
        if (report_identity_eq(&r->identity, identity)) {
            *text = slice_of(r->text, r->len);
            return is_within(r, max_age_s);
        }
    }
    return false;
}

/* Frees the responses that are too old, or beyond the memory limit, or have this identity. */
static void drop(struct shared_response **link, size_t bytes_max,
                 const struct report_identity *replaced)
{
    size_t bytes = 0;

    while (*link != NULL) {
        struct shared_response *r = *link;
        bool stale = !is_within(r, SHARED_SECONDS_MAX) ||
                     (replaced != NULL && report_identity_eq(&r->identity, replaced));

        bytes += stale ? 0 : sizeof *r + r->len;
        if (stale || bytes > bytes_max) {
            *link = r->older;
            free(r);
        } else {
            link = &r->older;
        }
    }
}

void manage_shared_keep(struct manage *m, const struct report_identity *identity, struct slice text)
{
    size_t bytes = sizeof(struct shared_response) + text.len;
    struct shared_response *r = m->stopping ? NULL : malloc(bytes);

    ensure(text.len <= SHARED_BYTES_MAX);
    if (r != NULL) {
        drop(&m->shared, KEPT_BYTES_MAX - bytes, identity);
        *r = (struct shared_response){m->shared, *identity, os_clock_mono_ns(), text.len};
        memcpy(r->text, text.ptr, text.len);
        m->shared = r;
    }
}

void manage_shared_expire(struct manage *m)
{
    drop(&m->shared, m->stopping ? 0 : KEPT_BYTES_MAX, NULL);
}

/* The key may have been revoked since the request arrived. The dispatcher checks the project. */
static int send_shared(struct call *call, struct err *e)
{
    if (!auth_is_current(call->m->store, call->caller)) {
        return err_set(e, ERR_UNAUTHORIZED, "the credential was revoked");
    }
    buf_free(call->out);
    *call->out = call->scratch;
    call->scratch = (struct buf){0};
    return 0;
}

void manage_shared_respond(struct call *call, struct slice text)
{
    static const struct operation sending = {.reply = send_shared};

    ensure(call->op->work == NULL && call->op->write == NULL);
    call->op = &sending;
    buf_free(&call->scratch);
    buf_put_slice(&call->scratch, text);
    call_resume(call, 0, &(struct err){0});
}

int manage_shared_make(struct manage_query *q, struct buf *text, struct err *e)
{
    struct call *call = q->call;

    if (call_project(call) == NULL) {
        return err_set(e, ERR_NOT_FOUND, "there is no such project");
    }
    buf_free(&call->scratch);
    call->scratch = q->body;
    q->body = (struct buf){0};
    int r = call->op->reply(call, e);
    *text = *call->out;
    *call->out = (struct buf){0};
    return r == 0 && text->failed ? err_set(e, ERR_NO_MEMORY, "out of memory for the response") : r;
}

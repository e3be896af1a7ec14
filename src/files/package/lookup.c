/* Both files are JSON. A temporary name begins with a dot. */
#include "files/package/lookup.h"

#include <errno.h>
#include <stdio.h>

#include "base/hash.h"
#include "files/upload/upload_internal.h"
#include "os/file.h"
#include "os/os.h"
#include "json/field.h"

#define ASK_PREFIX "ask-"

constexpr size_t TEXT_BYTES_MAX = 8 << 20;
constexpr uint64_t LEFTOVER_MS = 60'000;
constexpr int POLL_MS_MAX = 50;

struct paths {
    char folder[OS_PATH_BYTES], question[OS_PATH_BYTES], answer[OS_PATH_BYTES], temp[OS_PATH_BYTES];
};

static int make_paths(const char *data, const struct lookup_question *q, struct paths *p,
                      struct err *e)
{
    char name[sizeof ASK_PREFIX + sizeof *q];
    int r = path_join(p->folder, data, LOOKUPS_FOLDER, e);

    (void)snprintf(name, sizeof name, ASK_PREFIX "%s-%s", q->nonce, q->project);
    r = r != 0 ? r : path_join(p->question, p->folder, name, e);
    (void)snprintf(name, sizeof name, "answer-%s", q->nonce);
    r = r != 0 ? r : path_join(p->answer, p->folder, name, e);
    (void)snprintf(name, sizeof name, ".%s", q->nonce);
    return r != 0 ? r : path_join(p->temp, p->folder, name, e);
}

/* Frees the text. */
static int publish(const char *temp, const char *path, struct buf *text, struct err *e)
{
    int fd = text->failed ? -ENOMEM : os_open(temp, O_WRONLY | O_CREAT | O_EXCL, 0640);
    int r = fd < 0 ? fd : os_pwrite_all(fd, text->ptr, text->len, 0, nullptr);

    if (fd >= 0) {
        (void)os_close(fd);
    }
    r = r != 0 ? r : os_rename(temp, path);
    if (r != 0) {
        (void)os_unlink(temp);
    }
    buf_free(text);
    return r != 0 ? err_os(e, r, "write to", LOOKUPS_FOLDER "/") : 0;
}

/* ---- the server ---- */

static int put_question(const struct paths *p, const struct lookup *lookup, struct err *e)
{
    struct buf text = {};

    jw_object(&text, nullptr);
    jw_uint(&text, "max_age_ms", lookup->max_age_ms);
    jw_uint(&text, "asked_ms", os_clock_mono_ns() / NS_PER_MS);
    jw_array(&text, "files");
    for (const struct lookup_file *f = lookup->files; f < lookup->files + lookup->count; f++) {
        jw_object(&text, nullptr);
        jw_cstr(&text, "identifier", f->identifier);
        jw_cstr(&text, "name", f->name);
        jw_uint(&text, "size", f->size_bytes);
        jw_uint(&text, "verified_ago_ms", f->verified_ago_ms);
        jw_end_object(&text);
    }
    jw_end_array(&text);
    jw_end_object(&text);
    (void)os_mkdir_exist_ok(p->folder, UPLOAD_DIR_MODE); /* the write reports a failure */
    return publish(p->temp, p->question, &text, e);
}

static void take_answer(const struct paths *p, struct lookup *lookup)
{
    struct buf text = {};
    struct slice results;

    if (os_load_file(p->answer, TEXT_BYTES_MAX, &text, &(struct err){}) == 0 && text.len > 0 &&
        json_field_raw(buf_slice(&text), "results", &results) && results.len == lookup->count) {
        for (size_t i = 0; i < lookup->count; i++) {
            lookup->files[i].result = (enum lookup_result)results.ptr[i];
        }
        (void)json_member_text(buf_slice(&text), SLICE("why"), lookup->why.text,
                               sizeof lookup->why.text);
    }
    buf_free(&text);
    (void)os_unlink(p->answer);
}

void lookup_ask(const char *data, const struct uploads *uploads, struct lookup *lookup)
{
    const uint64_t begun_ns = os_clock_mono_ns();
    struct lookup_question q = {};
    uint8_t nonce[LOOKUP_NONCE_LEN / 2] = {};
    struct paths p;

    (void)os_random(nonce, sizeof nonce); /* O_EXCL catches a collision */
    hex_encode(q.nonce, nonce, sizeof nonce);
    memcpy(q.project, lookup->project, sizeof q.project);
    bool asked =
        make_paths(data, &q, &p, &lookup->why) == 0 && put_question(&p, lookup, &lookup->why) == 0;
    for (size_t i = 0; i < lookup->count; i++) {
        lookup->files[i].result = asked ? LOOKUP_UNCHECKED : LOOKUP_FAILED;
    }
    if (!asked) {
        return;
    }
    (void)err_set(&lookup->why, ERR_NOT_READY,
                  "the delivery process has not answered; it is off, or the destination hangs");
    for (uint64_t waited_ms = 0; waited_ms < 2 * LOOKUP_WORK_MS && !uploads_stopping(uploads);
         waited_ms = (os_clock_mono_ns() - begun_ns) / NS_PER_MS) {
        uint64_t pause_ms = 1 + waited_ms / 8;

        (void)os_poll_in(-1, pause_ms < POLL_MS_MAX ? (int)pause_ms : POLL_MS_MAX);
        if (!path_is_missing(p.answer)) {
            take_answer(&p, lookup);
            return;
        }
    }
    (void)os_unlink(p.question);
}

/* ---- the delivery process ---- */

struct scan {
    char folder[OS_PATH_BYTES];
    void (*visit)(const struct lookup_question *question);
};

static int visit_entry(void *ctx, const char *name)
{
    constexpr size_t project_at = sizeof ASK_PREFIX + LOOKUP_NONCE_LEN;
    const struct scan *scan = ctx;
    struct lookup_question q = {};
    char path[OS_PATH_BYTES];
    struct os_stat st;

    if (slice_starts(slice_cstr(name), SLICE(ASK_PREFIX)) && strlen(name) > project_at &&
        snprintf(q.project, sizeof q.project, "%s", name + project_at) <= UPLOAD_PROJECT_MAX) {
        memcpy(q.nonce, name + strlen(ASK_PREFIX), LOOKUP_NONCE_LEN);
        scan->visit(&q);
    } else if (path_join(path, scan->folder, name, &(struct err){}) == 0 &&
               os_stat(path, &st) == 0 && st.mtime_ms + LEFTOVER_MS < os_clock_real_ms()) {
        (void)os_unlink(path);
    }
    return 0;
}

void lookup_each_question(const char *data, void (*visit)(const struct lookup_question *question))
{
    struct scan scan = {.visit = visit};

    if (path_join(scan.folder, data, LOOKUPS_FOLDER, &(struct err){}) == 0) {
        (void)os_list(scan.folder, visit_entry, &scan); /* the sender is told that nobody answers */
    }
}

static const char *copy_member(struct slice object, struct slice member, struct arena *arena)
{
    char text[UPLOAD_FILENAME_MAX + 1];

    return json_member_text(object, member, text, sizeof text) && text[0] != '\0'
               ? arena_copy(arena, slice_cstr(text))
               : nullptr;
}

static bool parse_question(struct slice text, struct arena *arena, struct lookup *out)
{
    struct slice files, element;

    out->files = arena_calloc(arena, LOOKUP_FILES_MAX, sizeof *out->files);
    if (out->files == nullptr || !json_field_u64(text, "max_age_ms", &out->max_age_ms) ||
        !json_member(text, SLICE("files"), &files)) {
        return false;
    }
    /* The time in the queue counts, unless the two processes have different clocks. */
    const uint64_t queued_ms = os_clock_mono_ns() / NS_PER_MS - json_u64_or_zero(text, "asked_ms");
    out->max_age_ms += queued_ms < 2 * LOOKUP_WORK_MS ? queued_ms : 0;
    struct json_iter list = json_iter_array(files);
    while (out->count < LOOKUP_FILES_MAX && json_next_element(&list, &element)) {
        struct lookup_file *f = &out->files[out->count++];

        *f = (struct lookup_file){.identifier = copy_member(element, SLICE("identifier"), arena),
                                  .name = copy_member(element, SLICE("name"), arena),
                                  .size_bytes = json_u64_or_zero(element, "size"),
                                  .verified_ago_ms = json_u64_or_zero(element, "verified_ago_ms"),
                                  .result = LOOKUP_UNCHECKED};
        if (f->identifier == nullptr || f->name == nullptr) {
            return false;
        }
    }
    return !list.bad;
}

int lookup_take(const char *data, const struct lookup_question *question, struct arena *arena,
                struct lookup *out, struct err *e)
{
    struct buf text = {};
    struct paths p;
    int r = make_paths(data, question, &p, e);

    *out = (struct lookup){};
    if (r != 0) {
        return r;
    }
    memcpy(out->project, question->project, sizeof out->project);
    r = os_load_file(p.question, TEXT_BYTES_MAX, &text, e);
    (void)os_unlink(p.question);
    if (r == 0 && (text.len == 0 || !parse_question(buf_slice(&text), arena, out))) {
        r = err_set(e, ERR_CORRUPT, "a question in " LOOKUPS_FOLDER "/ cannot be read");
    }
    buf_free(&text);
    return r;
}

int lookup_answer(const char *data, const struct lookup_question *question,
                  const struct lookup *lookup, struct err *e)
{
    char results[LOOKUP_FILES_MAX + 1] = {};
    struct buf text = {};
    struct paths p;
    int r = make_paths(data, question, &p, e);

    if (r != 0) {
        return r;
    }
    for (size_t i = 0; i < lookup->count; i++) {
        results[i] = (char)lookup->files[i].result;
    }
    jw_object(&text, nullptr);
    jw_cstr(&text, "results", results);
    jw_cstr(&text, "why", lookup->why.text);
    jw_end_object(&text);
    return publish(p.temp, p.answer, &text, e);
}

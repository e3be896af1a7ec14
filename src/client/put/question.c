/* A receipt counts only if it has the file's checksum and size. */
#include "client/put/question.h"

#include <stdio.h>

#include "base/thread.h"
#include "client/client_internal.h"
#include "client/tus/tus_client_internal.h"
#include "os/os.h"
#include "term/interrupt.h"
#include "term/output.h"
#include "json/field.h"

constexpr uint64_t AGAIN_MS = 500;
constexpr uint64_t NOTE_MS = 3000;

/* As the server stores it. */
static void put_name(struct buf *json, const char *name)
{
    char text[TUS_FILENAME_MAX + 1];
    const size_t length = (size_t)snprintf(text, sizeof text, "%s", name);

    for (size_t at = 0, bad = 0; !utf8_valid(slice_of(text + at, length - at), &bad);
         at += bad + 1) {
        text[at + bad] = '_';
    }
    jw_cstr(json, "name", text);
}

static void write_question(const struct put_job *j, struct put_question *q)
{
    struct buf *json = &q->json;

    buf_clear(json);
    jw_object(json, nullptr);
    jw_cstr(json, "project", j->target.project);
    if (j->verified) {
        jw_uint(json, "destination_max_age_ms", (os_clock_mono_ns() - j->begun_ns) / NS_PER_MS);
    }
    if (q->by_name) {
        jw_cstr(json, "metadata", j->target.metadata);
        jw_bool(json, "find_deleted", !q->files[0]->folder->is_known);
    }
    jw_array(json, q->by_name ? "files" : "object_ids");
    for (size_t i = 0; i < q->count; i++) {
        if (q->by_name) {
            jw_object(json, nullptr);
            put_name(json, q->files[i]->name);
            jw_cstr(json, "checksum", q->files[i]->checksum);
            jw_end_object(json);
        } else {
            jw_cstr(json, nullptr, q->files[i]->object_id);
        }
    }
    jw_end_array(json);
    jw_end_object(json);
    buf_put_char(json, '\0');
}

static void *send_question(void *ctx)
{
    struct put_question *q = ctx;
    struct tus_upload request = {.client = q->client};

    (void)tus_ask_receipts(&request, q->json.ptr, &q->response); /* else it is asked again */
    return nullptr;
}

void put_question_start(const struct put_job *j, struct put_question *q)
{
    if (q->count == 0 || !j->client->answered || j->cannot_confirm || interrupt_came() ||
        (q->client == nullptr && client_copy(&q->client, j->client, &(struct err){}) != 0)) {
        return;
    }
    q->client->retry_s = 0;
    write_question(j, q);
    q->running = !q->json.failed && thread_start(&q->thread, "put", send_question, q) == 0;
}

static void ask(struct put_job *j, struct put_question *q)
{
    const char *verb = j->options->server.verb;
    struct tus_upload request = {.client = j->client, .err.text = "out of memory"};

    write_question(j, q);
    enum tus_end end =
        q->json.failed ? TUS_FAILED : tus_ask_receipts(&request, q->json.ptr, &q->response);
    /* A project that needs no key for uploads gets only one that was named for this server. */
    if (q->by_name && request.status == 403 && j->options->server.token_file != nullptr &&
        !j->client->uploads_need_key) {
        j->client->uploads_need_key = true;
        end = tus_ask_receipts(&request, q->json.ptr, &q->response);
    }
    if (end != TUS_FAILED) {
        return;
    }
    if (!q->by_name) {
        output_error(verb, "cannot check the files that were sent before: %s", request.err.text);
        j->cannot_confirm = j->resumable = true;
        j->denied = request.denied;
    } else if (request.status >= 429) { /* the uploads report any other cause that matters */
        output_error(verb, "cannot ask which files the server has, so they are sent: %s",
                     request.err.text);
    }
    j->cannot_match = j->cannot_match || q->by_name;
}

/* Files that fail for the same reason share its text. */
static void set_unknown(struct put_job *j, struct put_file *file, const char *what,
                        struct slice answer)
{
    char message[300] = "its response is invalid", text[400];

    (void)json_member_text(answer, SLICE("message"), message, sizeof message);
    (void)snprintf(text, sizeof text, "%s: %s", what, message);
    if (j->last_unknown == nullptr || strcmp(j->last_unknown, text) != 0) {
        j->last_unknown = put_files_keep(&j->files, slice_cstr(text));
    }
    file->text = j->last_unknown;
    file->verdict = PUT_UNKNOWN;
}

static bool take_receipt(struct put_job *j, struct put_file *file, struct slice answer)
{
    struct tus_session expected;
    struct buf receipt = {};
    struct slice json;

    (void)snprintf(expected.object_id, sizeof expected.object_id, "%s", file->object_id);
    (void)snprintf(expected.checksum, sizeof expected.checksum, "%s", file->checksum);
    expected.size_bytes = file->size_bytes;
    bool valid = json_member(answer, SLICE("receipt"), &json) &&
                 tus_receipt_take(json, &expected, &receipt, &(struct err){}) == 0;
    if (valid &&
        (file->text == nullptr || !slice_eq(slice_cstr(file->text), buf_slice(&receipt)))) {
        file->text = put_files_keep(&j->files, buf_slice(&receipt));
    }
    buf_free(&receipt);
    return valid;
}

/* With receipt_after = verified, this also happens while a file is delivered again. */
static bool is_withheld(struct slice answer)
{
    struct slice value;

    return json_member(answer, SLICE("withheld"), &value) && json_type_of(value) == JSON_TRUE;
}

/* False if the server has yet to look for it at the destination. */
static bool judge(struct put_job *j, bool by_name, struct put_file *file, struct slice answer)
{
    const struct slice destination = json_raw_or_empty(answer, "destination");

    if (by_name && file->verdict == PUT_DELETED &&
        (!json_field_is(answer, "state", "accepted") ||
         slice_eq(destination, SLICE("unchecked")))) {
        return true;
    }
    if (json_field_is(answer, "state", "absent")) {
        file->was_lost = file->was_lost || (!by_name && !file->is_fresh);
        file->verdict = by_name || file->is_forced ? PUT_SEND : PUT_UNASKED;
        file->has_upload = false;
        return true;
    }
    if (by_name) {
        file->object_id = put_files_keep(&j->files, json_raw_or_empty(answer, "object_id"));
    }
    if (json_field_is(answer, "state", "deleted")) {
        file->verdict = PUT_DELETED;
        file->was_deleted = !by_name && !file->is_forced;
    } else if (j->verified && is_withheld(answer)) {
        file->is_fresh = false; /* so that it is asked about again, which yields its receipt */
        file->verdict = PUT_PENDING;
        return true;
    } else if (!take_receipt(j, file, answer)) {
        set_unknown(j, file, "the server cannot confirm it", answer);
        return true;
    } else if (!j->verified || slice_eq(destination, SLICE("present"))) {
        file->verdict = PUT_STORED;
    } else if (slice_eq(destination, SLICE("pending"))) {
        const bool is_missing = json_member(answer, SLICE("message"), &(struct slice){});

        file->was_lost = file->was_lost || (is_missing && !file->was_sent);
        file->is_fresh = file->is_fresh && !is_missing; /* its status is of the lost delivery */
        file->verdict = PUT_PENDING;
    } else if (destination.len == 0 && file->is_fresh) {
        file->verdict = PUT_PENDING; /* an earlier release, whose status is enough for this file */
    } else {
        set_unknown(j, file, "cannot check the destination",
                    destination.len > 0 ? answer : SLICE("{\"message\":\"upgrade the server\"}"));
    }
    if (slice_eq(destination, SLICE("unchecked"))) {
        return false;
    }
    if (by_name) {
        put_state_save_record(j->state, file, j->verified ? ROW_UNVERIFIED : ROW_ACCEPTED);
        file->is_unfinished = j->verified;
    }
    return true;
}

/* Leaves the files that have to be asked about again. */
static void judge_all(struct put_job *j, struct put_question *q)
{
    struct slice list = SLICE("[]"), answer;
    size_t left = 0;

    (void)json_member(buf_slice(&q->response), SLICE("files"), &list);
    struct json_iter answers = json_iter_array(list);
    for (size_t i = 0; i < q->count; i++) {
        answer = json_next_element(&answers, &answer) ? answer : SLICE("{}");
        q->files[i]->judged_ns = os_clock_mono_ns();
        if (!judge(j, q->by_name, q->files[i], answer)) {
            q->files[left++] = q->files[i];
        }
    }
    q->count = left;
    j->resumable = true;
    buf_free(&q->response);
}

void put_question_finish(struct put_job *j, struct put_question *q)
{
    uint64_t progress_ns = os_clock_mono_ns(), noted_ns = 0;

    if (q->running) {
        thread_join(q->thread);
        q->running = false;
    }
    while (q->count > 0) {
        const size_t asked = q->count;

        if (q->response.len == 0 && !interrupt_came() &&
            !(q->by_name ? j->cannot_match : j->cannot_confirm)) {
            ask(j, q);
        }
        if (q->response.len == 0) {
            break;
        }
        judge_all(j, q);
        const uint64_t now_ns = os_clock_mono_ns();
        progress_ns = q->count < asked ? now_ns : progress_ns;
        if (q->count == asked && (j->cannot_confirm || (now_ns - progress_ns) / NS_PER_S >=
                                                           j->options->server.retry_s)) {
            j->cannot_confirm = true;
            break;
        }
        if (q->count > 0 && noted_ns < progress_ns && now_ns - progress_ns > NOTE_MS * NS_PER_MS) {
            output_error(j->options->server.verb, "%s; waiting", j->last_unknown);
            noted_ns = now_ns;
        }
        (void)interrupt_pause_ms(q->count > 0 ? AGAIN_MS : 0);
    }
    for (size_t i = 0; i < q->count; i++) {
        struct put_file *file = q->files[i];
        /* A status is enough only if it cannot be that of an old delivery. */
        bool has_status = file->verdict == PUT_PENDING && file->is_fresh &&
                          os_clock_mono_ns() - file->judged_ns <= PUT_PRESENT_AGE_NS;

        if (file->verdict != PUT_UNKNOWN && file->verdict != PUT_DELETED && !has_status) {
            file->verdict = q->by_name ? PUT_SEND : PUT_UNTRIED;
        }
    }
    q->count = 0;
}

void put_question_free(struct put_question *q)
{
    client_close(q->client);
    buf_free(&q->json);
    buf_free(&q->response);
}

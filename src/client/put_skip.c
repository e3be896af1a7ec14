/* Files are examined in batches, so that the records and the server are each asked once for many.
 * Only the receipts are kept in memory. */
#include "client/put_skip.h"

#include <stdio.h>
#include <stdlib.h>

#include "client/put_records.h"
#include "client/tus_client_internal.h"
#include "os/os.h"
#include "term/interrupt.h"
#include "term/output.h"
#include "json/field.h"
#include "json/read.h"

constexpr size_t BATCH_MAX = 1000; /* the server's limit */
constexpr uint64_t LOCK_POLL_MS = 100;

enum verdict : uint8_t {
    SEND,
    UNCHANGED, /* the server has yet to be asked */
    STORED,    /* the text is its receipt */
    DELETED,   /* on the server, which has no receipt for it */
    UNKNOWN,   /* the text says why the server cannot tell */
    UNTRIED    /* the command was stopped, or could not ask the server */
};

struct skipped_file {
    const char *path;
    size_t text_at;
    uint32_t position; /* of the next file to send */
    enum verdict verdict;
};

struct candidate {
    const char *path, *name;
    char folder_key[PUT_KEY_SIZE];
    struct put_record record;
    bool restamped;
    enum verdict verdict;
    size_t text_at;
};

struct choosing {
    struct put_skip *skip;
    struct tus_job *job;
    struct client *client;
    struct tus_session target;
    struct put_records records;
    struct slice spelled; /* the last file's folder, as the command spells it */
    struct put_folder folder;
    bool is_remembered; /* that folder is one of the command's */
    bool server_failed;
    uint32_t sent;
    size_t count;
    struct candidate batch[BATCH_MAX];
};

static int compare_keys(const void *a, const void *b)
{
    return strcmp(a, b);
}

void put_skip_begin(struct put_skip *s, const struct tus_job *j, const struct client *c,
                    const char *const *operands, size_t count)
{
    struct tus_session target;
    struct put_folder folder;

    *s = (struct put_skip){.lock = -1, .begun_ms = os_clock_real_ms()};
    if (j->dir.len == 0 || !tus_job_target(j, c, &target)) {
        return;
    }
    for (size_t i = 0; i < count; i++) {
        if (operands[i][0] != '\0' && strcmp(operands[i], "-") != 0 &&
            put_folder_named(&target, slice_cstr(operands[i]), &folder)) {
            buf_put(&s->folders, folder.path, strlen(folder.path) + 1);
            buf_put(&s->keys, folder.key, PUT_KEY_SIZE);
        }
    }
    if (s->keys.len == 0) {
        return;
    }
    qsort(s->keys.ptr, s->keys.len / PUT_KEY_SIZE, PUT_KEY_SIZE, compare_keys);
    for (bool first = true; !put_folders_try_lock(j->dir.ptr, buf_slice(&s->keys), true, &s->lock);
         first = false) {
        if (first) {
            output_error(j->target.verb, "waiting for another command that sends the same folder");
        }
        (void)interrupt_pause_ms(LOCK_POLL_MS);
    }
}

void put_skip_free(struct put_skip *s)
{
    if (s->lock >= 0) {
        (void)os_close(s->lock);
    }
    buf_free(&s->folders);
    buf_free(&s->keys);
    buf_free(&s->files);
    buf_free(&s->texts);
}

/* ---- choosing ---- */

static int keep_folders(struct choosing *c, struct err *e)
{
    const struct buf *folders = &c->skip->folders;
    struct put_folder folder;
    int r = put_records_begin(&c->records, e);

    for (size_t at = 0; r == 0 && at < folders->len; at += strlen(folders->ptr + at) + 1) {
        if (put_folder_named(&c->target, slice_cstr(folders->ptr + at), &folder)) {
            r = put_records_keep_folder(&c->records, &folder, e);
        }
    }
    return put_records_end(&c->records, r != 0 ? r : put_records_expire(&c->records, e), e);
}

static bool is_in_a_folder(struct choosing *c, const struct candidate *file)
{
    const struct buf *keys = &c->skip->keys;
    size_t length;

    if (!put_folder_length(file->path, file->name, &length)) {
        return false;
    }
    if (c->spelled.ptr == nullptr || !slice_eq(c->spelled, slice_of(file->path, length))) {
        c->spelled = slice_of(file->path, length);
        c->is_remembered = put_folder_named(&c->target, c->spelled, &c->folder) &&
                           bsearch(c->folder.key, keys->ptr, keys->len / PUT_KEY_SIZE, PUT_KEY_SIZE,
                                   compare_keys) != nullptr;
    }
    return c->is_remembered;
}

static int find_records(struct choosing *c, struct err *e)
{
    int r = put_records_begin(&c->records, e);

    for (struct candidate *file = c->batch; r == 0 && file < c->batch + c->count; file++) {
        if (is_in_a_folder(c, file)) {
            memcpy(file->folder_key, c->folder.key, PUT_KEY_SIZE);
            r = put_records_find(&c->records, file->folder_key, file->name, &file->record, e);
        }
    }
    return put_records_end(&c->records, r, e);
}

/* After --verified the user deletes the file, so its times are not trusted then. */
static enum verdict compare_with_record(const struct choosing *c, struct candidate *file)
{
    struct put_record *record = &file->record;
    struct os_file_stamp now;
    struct tus_content content;

    if (record->object_id[0] == '\0' || os_file_stamp(file->path, &now) != 0 ||
        now.size != record->size_bytes) {
        return SEND;
    }
    if (!c->job->verified && os_file_stamps_match(now.text, record->stamp)) {
        return UNCHANGED;
    }
    if (interrupt_came()) {
        return UNTRIED;
    }
    bool same = tus_content_open(&content, file->path, &(struct err){}) == 0 &&
                strcmp(content.checksum, record->checksum) == 0;
    tus_content_close(&content);
    if (!same) {
        return interrupt_came() ? UNTRIED : SEND;
    }
    file->restamped = strcmp(record->stamp, content.stamp) != 0;
    memcpy(record->stamp, content.stamp, sizeof record->stamp);
    return UNCHANGED;
}

/* A failure only means that the next command reads these files again. */
static void save_stamps(struct choosing *c)
{
    struct err e = {};
    int r = put_records_begin(&c->records, &e);

    for (struct candidate *file = c->batch; r == 0 && file < c->batch + c->count; file++) {
        if (file->restamped) {
            r = put_records_restamp(&c->records, file->folder_key, file->name, file->record.stamp,
                                    &e);
        }
    }
    [[maybe_unused]] int ignored = put_records_end(&c->records, r, &e);
}

static size_t keep_text(struct put_skip *s, struct slice text)
{
    size_t at = s->texts.len;

    buf_put_slice(&s->texts, text);
    buf_put_char(&s->texts, '\0');
    return at;
}

/* `answer` is the server's for this file. */
static enum verdict judge(struct choosing *c, struct candidate *file, struct slice answer)
{
    struct tus_session *s = &c->target;
    struct buf receipt = {};
    struct slice json;
    struct err e = {};
    char message[200] = "its response is invalid";

    if (json_field_is(answer, "state", "absent")) {
        if (tus_job_absolute(file->path, s->file)) {
            (void)snprintf(s->filename, sizeof s->filename, "%s", file->name);
            put_forget(c->job->dir.ptr, s);
        }
        return SEND;
    }
    memcpy(s->object_id, file->record.object_id, sizeof s->object_id);
    memcpy(s->checksum, file->record.checksum, sizeof s->checksum);
    s->size_bytes = file->record.size_bytes;
    if (json_member(answer, SLICE("receipt"), &json)) {
        int r = tus_receipt_take(json, s, &receipt, &e);

        file->text_at = keep_text(c->skip, r == 0 ? buf_slice(&receipt) : slice_cstr(e.text));
        buf_free(&receipt);
        return r == 0 ? STORED : UNKNOWN;
    }
    if (json_field_is(answer, "state", "deleted")) {
        return DELETED;
    }
    (void)json_member_text(answer, SLICE("message"), message, sizeof message);
    (void)err_set(&e, ERR_REFUSED, "the server cannot confirm %.40s: %s", s->object_id, message);
    file->text_at = keep_text(c->skip, slice_cstr(e.text));
    return UNKNOWN;
}

static void ask_server(struct choosing *c)
{
    struct tus_upload question = {.client = c->client, .session = c->target};
    const char *ids[BATCH_MAX];
    struct buf response = {};
    struct slice list = {}, answer;
    size_t count = 0;

    for (struct candidate *file = c->batch; file < c->batch + c->count; file++) {
        if (file->verdict == UNCHANGED) {
            ids[count++] = file->record.object_id;
        }
    }
    if (count > 0 && !c->server_failed && !interrupt_came() &&
        tus_ask_receipts(&question, ids, count, &response) == TUS_FAILED) {
        output_error(c->job->target.verb, "cannot check the files that were sent before: %s",
                     question.err.text);
        c->server_failed = true;
        c->job->denied = question.denied;
    }
    if (response.len > 0) {
        (void)json_member(buf_slice(&response), SLICE("files"), &list);
    }
    struct json_iter answers = json_iter_array(list.len > 0 ? list : SLICE("[]"));
    for (struct candidate *file = c->batch; file < c->batch + c->count; file++) {
        if (file->verdict != UNCHANGED) {
            continue;
        }
        if (response.len > 0) {
            file->verdict =
                judge(c, file, json_next_element(&answers, &answer) ? answer : SLICE("{}"));
        } else {
            file->verdict = UNTRIED;
        }
    }
    buf_free(&response);
}

static int choose_batch(struct choosing *c, struct buf *to_send, struct err *e)
{
    int r = find_records(c, e);

    if (r != 0) {
        return r;
    }
    for (struct candidate *file = c->batch; file < c->batch + c->count; file++) {
        file->verdict = compare_with_record(c, file);
    }
    save_stamps(c);
    ask_server(c);
    for (struct candidate *file = c->batch; file < c->batch + c->count; file++) {
        const struct skipped_file skipped = {file->path, file->text_at, c->sent, file->verdict};

        if (file->verdict == SEND) {
            put_input_append(to_send, file->path, file->name);
            c->sent++;
        } else {
            buf_put(&c->skip->files, &skipped, sizeof skipped);
        }
    }
    return 0;
}

static int choose_all(struct choosing *c, struct slice files, struct buf *to_send, struct err *e)
{
    const char *dir = c->job->dir.ptr, *verb = c->job->target.verb;
    struct err why = {};
    int r = put_records_create(&c->records, dir, &why);
    bool readable = r == 0;

    if (!readable && put_records_exist(dir)) {
        return err_set(e, r, "cannot read %.100s/folders.sqlite, so nothing was sent: %.150s", dir,
                       why.text);
    }
    if (!readable || keep_folders(c, &why) != 0) {
        output_error(verb, "warning: %s; a repeat may send these files again", why.text);
    }
    if (!readable) {
        buf_put_slice(to_send, files);
        return 0;
    }
    put_list_record(dir); /* what an interrupted command has sent */
    while (r == 0 && files.len > 0) {
        const char *path, *name;

        for (c->count = 0; c->count < BATCH_MAX && put_input_next(&files, &path, &name);) {
            c->batch[c->count++] = (struct candidate){.path = path, .name = name};
        }
        r = choose_batch(c, to_send, e);
    }
    return r;
}

int put_skip_choose(struct put_skip *s, struct tus_job *j, struct client *c, struct slice files,
                    struct buf *to_send, struct err *e)
{
    struct choosing *choosing = s->keys.len > 0 ? calloc(1, sizeof *choosing) : nullptr;
    int r = 0;

    if (choosing != nullptr) {
        choosing->skip = s;
        choosing->job = j;
        choosing->client = c;
        (void)tus_job_target(j, c, &choosing->target); /* it fitted in put_skip_begin */
        r = choose_all(choosing, files, to_send, e);
        put_records_close(&choosing->records);
    } else {
        buf_put_slice(to_send, files);
    }
    if (r == 0 && ((s->keys.len > 0 && choosing == nullptr) || s->keys.failed ||
                   s->folders.failed || s->files.failed || s->texts.failed || to_send->failed)) {
        r = err_set(e, ERR_NO_MEMORY, "there are too many files for one command");
    }
    free(choosing);
    return r;
}

/* ---- reporting ---- */

static struct skipped_file *file_at(const struct put_skip *s, size_t index)
{
    return index < s->files.len / sizeof(struct skipped_file)
               ? (struct skipped_file *)(void *)s->files.ptr + index
               : nullptr;
}

static bool report(const struct put_skip *s, struct tus_job *j, struct client *c,
                   const struct skipped_file *file)
{
    struct err e = {};

    if (file->verdict == UNTRIED || (j->verified && interrupt_came())) {
        tus_job_skip(j, file->path);
        return false;
    }
    if (file->verdict == UNKNOWN || (file->verdict == DELETED && j->verified)) {
        (void)err_set(&e, ERR_REFUSED, "%.200s: %s", file->path,
                      file->verdict == DELETED ? "was deleted on the server"
                                               : s->texts.ptr + file->text_at);
        tus_job_fail(j, file->path, TUS_CODE_FAILED, &e);
        return false;
    }
    if (file->verdict == DELETED) {
        output_error(j->target.verb, "%.200s: was deleted on the server, and has no receipt",
                     file->path);
        return tus_job_report_stored(j, c, file->path, SLICE("null"));
    }
    return tus_job_report_stored(j, c, file->path, slice_cstr(s->texts.ptr + file->text_at));
}

void put_skip_report(struct put_skip *s, struct tus_job *j, struct client *c, size_t position)
{
    for (struct skipped_file *file;
         (file = file_at(s, s->reported)) != nullptr && file->position <= position; s->reported++) {
        if (report(s, j, c, file)) {
            s->stored++;
        } else {
            file->verdict = UNTRIED;
        }
    }
}

void put_skip_recheck(struct put_skip *s, const struct tus_job *j)
{
    const struct skipped_file *file;

    for (size_t i = 0; (file = file_at(s, i)) != nullptr; i++) {
        char checksum[TUS_CHECKSUM_LEN + 1];
        struct os_stat st;

        if (file->verdict == STORED && os_stat(file->path, &st) == 0 &&
            st.mtime_ms >= s->begun_ms &&
            json_member_text(slice_cstr(s->texts.ptr + file->text_at), SLICE("checksum"), checksum,
                             sizeof checksum) &&
            tus_content_differs(file->path, checksum)) {
            tus_job_report_change(j, file->path);
            s->stored--;
        }
    }
}

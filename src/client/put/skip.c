/* Files are examined in batches, so that the records and the server are each asked once for many.
 * The server works on some batches while the next is read. */
#include "client/put/skip.h"

#include <stdlib.h>

#include "client/put/question.h"
#include "os/os.h"
#include "term/interrupt.h"

constexpr size_t QUESTIONS_AT_ONCE = 4;
constexpr uint64_t PENDING_AGE_NS = NS_PER_S; /* one question then spares a request for each file */
constexpr uint64_t READ_AHEAD_BYTES = 64 << 20;
constexpr size_t NAMES_BYTES_MAX = 100'000; /* as JSON; the server takes 256 KiB */

/* ---- by records ---- */

/* A file that is gone has not changed. */
static bool differs_from_stamp(const struct put_file *file, const char *stamp)
{
    char path[TUS_PATH_MAX];
    struct os_file_stamp now;

    return put_path_in(file->folder->path, file->name, path) && os_file_stamp(path, &now) == 0 &&
           !os_file_stamps_match(now.text, stamp);
}

static void take_row(struct put_job *j, struct put_file *file, const struct put_row *row)
{
    bool is_running = row->command != 0 && !put_state_lock_command(j->state, row->command);
    bool is_accepted = row->state >= ROW_UNVERIFIED && row->object_id[0] != '\0';
    bool continues = row->command != 0 && row->is_forced && !is_running;

    file->is_unrecorded = is_running;
    file->is_forced = file->is_forced || j->again || (continues && row->state == ROW_WANTED);
    file->is_unfinished =
        !is_running && row->command != 0 && (file->is_forced || row->state != ROW_ACCEPTED);
    file->verdict = file->is_forced ? PUT_SEND : PUT_UNASKED;
    file->checksum = file->stamp = nullptr;
    if (is_running && (row->state == ROW_UPLOADING || row->state == ROW_UNVERIFIED)) {
        file->verdict = PUT_BUSY;
    } else if (row->state == ROW_UPLOADING && row->upload_url[0] != '\0') {
        file->verdict = PUT_SEND;
        file->has_upload = true;
    } else if (!is_accepted || j->again || (file->is_forced && !continues)) {
        return;
    } else if (file->is_forced && !j->verified) {
        file->has_upload = true; /* its upload yields the receipt, and needs no key */
        file->was_touched = differs_from_stamp(file, row->stamp);
    } else {
        file->verdict = PUT_UNCHANGED;
        file->object_id = put_files_keep(&j->files, slice_cstr(row->object_id));
        file->checksum = put_files_keep(&j->files, slice_cstr(row->checksum));
        file->size_bytes = row->size_bytes;
        if (row->may_be_link == file->may_be_link) { /* else the row is written again */
            file->stamp = put_files_keep(&j->files, slice_cstr(row->stamp));
        }
    }
}

static int find_rows(struct put_job *j, struct put_file *first, const struct put_file *end,
                     struct err *e)
{
    struct put_row row;
    int r = put_state_begin(j->state, false, e);

    for (struct put_file *file = first; r == 0 && file < end; file++) {
        r = put_state_find(j->state, file, &row, e);
        take_row(j, file, &row);
    }
    return put_state_end(j->state, r, e);
}

/* After --verified the user deletes the file, so its times are not trusted then. */
static enum put_verdict compare_with_record(struct put_job *j, struct put_file *file)
{
    const enum put_verdict changed = file->is_forced ? PUT_SEND : PUT_UNASKED;
    const char *recorded = file->stamp != nullptr ? file->stamp : "";
    char path[TUS_PATH_MAX];
    struct os_file_stamp now;
    struct tus_content content;
    struct err e = {};

    if (!j->verified && put_path_in(file->folder->path, file->name, path) &&
        os_file_stamp(path, &now) == 0 && os_file_stamps_match(now.text, recorded)) {
        return PUT_UNCHANGED;
    }
    file->stamp = nullptr;
    if (put_path_in(file->folder->path, file->name, path) && os_file_stamp(path, &now) == 0 &&
        now.size != file->size_bytes) {
        return changed;
    }
    if (interrupt_came()) {
        return PUT_UNTRIED;
    }
    int r = put_file_open(file, &content, &e);
    tus_content_close(&content);
    if (r != 0) { /* the record must stay, because it may be that of a deleted file */
        file->text = put_files_keep(&j->files, slice_cstr(e.text));
        return interrupt_came() ? PUT_UNTRIED : file->is_forced ? PUT_SEND : PUT_UNREAD;
    }
    bool same = strcmp(content.checksum, file->checksum) == 0;
    file->stamp = recorded;
    put_file_remember(&j->files, file, &content);
    if (same && file->stamp != recorded && !file->is_unfinished) {
        put_state_save_record(j->state, file, ROW_ACCEPTED);
    }
    return same ? PUT_UNCHANGED : changed;
}

int put_skip_by_records(struct put_job *j, struct err *e)
{
    struct put_question *questions = calloc(QUESTIONS_AT_ONCE, sizeof *questions);
    struct put_file *file = j->files.item, *all_end = file + j->files.count;
    size_t turn = 0;
    int r = 0;

    if (questions == nullptr) {
        return err_set(e, ERR_NO_MEMORY, "out of memory");
    }
    while (r == 0 && file < all_end) {
        struct put_question *q = &questions[turn++ % QUESTIONS_AT_ONCE];
        const struct put_file *end =
            (size_t)(all_end - file) > PUT_QUESTION_MAX ? file + PUT_QUESTION_MAX : all_end;

        put_question_finish(j, q);
        for (r = find_rows(j, file, end, e); r == 0 && file < end; file++) {
            if (file->verdict == PUT_UNCHANGED) {
                file->verdict = compare_with_record(j, file);
            }
            if (file->verdict == PUT_UNCHANGED) {
                q->files[q->count++] = file;
            }
        }
        put_question_start(j, q);
        if (!q->running) { /* the first shows whether the server is there, and wants a key */
            put_question_finish(j, q);
        }
    }
    for (size_t i = 0; i < QUESTIONS_AT_ONCE; i++) {
        put_question_finish(j, &questions[(turn + i) % QUESTIONS_AT_ONCE]);
        put_question_free(&questions[(turn + i) % QUESTIONS_AT_ONCE]);
    }
    free(questions);
    return r;
}

/* ---- by names ---- */

/* A file that is too large or cannot be read is left to its upload, which reports that. */
static bool hash_file(struct put_job *j, struct put_file *file)
{
    char path[TUS_PATH_MAX];
    struct tus_content content;
    struct os_stat st;
    struct err e = {};

    if (j->cannot_match || j->denied || interrupt_came() ||
        !put_path_in(file->folder->path, file->name, path) || os_stat(path, &st) != 0 ||
        tus_check_size(j->client, file->shown, st.size, &e) != 0) {
        return false;
    }
    int r = put_file_open(file, &content, &e);
    tus_content_close(&content);
    if (r == 0) {
        put_file_remember(&j->files, file, &content);
    }
    return r == 0;
}

static size_t json_bytes_at_most(const char *name)
{
    size_t bytes = 0;

    for (; *name != '\0'; name++) {
        bytes += (unsigned char)*name < ' ' || *name == '"' || *name == '\\' ? 6 : 1;
    }
    return bytes;
}

bool put_skip_needs_name(const struct put_file *file)
{
    return file->verdict == PUT_UNASKED || (file->verdict == PUT_DELETED && file->was_deleted);
}

void put_skip_by_names(struct put_job *j, struct put_file *first)
{
    const struct put_file *end = j->files.item + j->files.count;
    struct put_question q = {.by_name = true};
    uint64_t read_bytes = 0;
    size_t name_bytes = 0;

    for (struct put_file *file = first;
         file < end && file->folder->is_known == first->folder->is_known &&
         q.count < PUT_QUESTION_MAX && read_bytes < READ_AHEAD_BYTES &&
         name_bytes < NAMES_BYTES_MAX;
         file++) {
        if (file->verdict == PUT_UNASKED && !hash_file(j, file)) {
            file->verdict = PUT_SEND;
        } else if (put_skip_needs_name(file)) {
            file->was_deleted = false;
            q.files[q.count++] = file;
            read_bytes += file->size_bytes;
            name_bytes += json_bytes_at_most(file->name);
        }
    }
    put_question_finish(j, &q);
    put_question_free(&q);
}

/* ---- while waiting for deliveries ---- */

bool put_skip_is_outdated(const struct put_file *file)
{
    const uint64_t age_ns = os_clock_mono_ns() - file->judged_ns;

    return file->verdict == PUT_UNCHANGED ||
           (file->verdict == PUT_PENDING && age_ns > PENDING_AGE_NS) ||
           (file->verdict == PUT_STORED && age_ns > PUT_PRESENT_AGE_NS);
}

void put_skip_ask_again(struct put_job *j, struct put_file *first)
{
    const struct put_file *end = j->files.item + j->files.count;
    struct put_question q = {.count = 1, .files = {first}};

    for (struct put_file *file = first + 1; file < end && q.count < PUT_QUESTION_MAX; file++) {
        if (file->verdict == PUT_PENDING || put_skip_is_outdated(file)) {
            q.files[q.count++] = file;
        }
    }
    put_question_finish(j, &q);
    put_question_free(&q);
}

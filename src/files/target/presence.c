/* A bucket is listed only where a key is not covered yet. A page begins at the end of the listing
 * before it, which leaves no gaps, or just before the key if that keeps falling short. So there are
 * at most about twice as many requests as files, or as the bucket has pages. The Archive lists an
 * item at once.
 *
 * A file is missing only if the destination has said so. Every error is LOOKUP_FAILED. */
#include "files/target/presence.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

#include "base/text.h"
#include "base/thread.h"
#include "files/target/internet_archive_internal.h"
#include "net/s3.h"
#include "os/os.h"
#include "store/destination/destination.h"
#include "store/known_disks.h"
#include "json/field.h"

#define AFTER_ALL "\xff" /* no key has this byte */

constexpr size_t KEY_SIZE = 2 * (size_t)UPLOAD_FILENAME_MAX + 2;
constexpr uint64_t SIZE_NOT_LISTED = UINT64_MAX;
constexpr size_t S3_THREADS = 8;
constexpr uint64_t S3_RETRY_MS = 2000;
constexpr uint64_t S3_STALL_MS = 8000;

struct wanted {
    char *key; /* IDENTIFIER/NAME */
    struct lookup_file *file;
};

struct search {
    const struct artifact_job *job;
    struct listings *listings;
    struct lookup *lookup;
    uint64_t begun_ms;
    struct wanted wanted[LOOKUP_FILES_MAX]; /* in key order */
};

static uint64_t now_ms(void)
{
    return os_clock_mono_ns() / NS_PER_MS;
}

static bool has_time(const struct search *s)
{
    return now_ms() - s->begun_ms < LOOKUP_WORK_MS && !s->job->stopping(s->job->ctx);
}

static bool may_request(const struct search *s)
{
    return has_time(s) && listings_allow_request(s->listings);
}

static uint64_t time_before(const struct search *s, uint64_t age_ms)
{
    return age_ms < s->begun_ms ? s->begun_ms - age_ms : 0;
}

/* False if it takes another request. */
static bool find_listed(const struct search *s, const struct wanted *w)
{
    const uint64_t age_ms = s->lookup->max_age_ms, verified_ms = w->file->verified_ago_ms;

    w->file->result =
        listings_find(s->listings, w->key, w->file->size_bytes, time_before(s, age_ms),
                      time_before(s, verified_ms < age_ms ? verified_ms : age_ms));
    return w->file->result != LOOKUP_UNCHECKED;
}

static void fail_unchecked(struct lookup *lookup, const char *why)
{
    for (size_t i = 0; i < lookup->count; i++) {
        if (lookup->files[i].result == LOOKUP_UNCHECKED) {
            lookup->files[i].result = LOOKUP_FAILED;
        }
    }
    (void)err_set(&lookup->why, ERR_IO, "%s", why);
}

/* ---- a directory ---- */

static bool directory_is_there(const struct artifact_job *job)
{
    struct os_stat st;

    return os_stat(job->place, &st) == 0 && S_ISDIR(st.mode) &&
           known_disk_check(job->data, job->place) == DISK_PRESENT;
}

static bool is_on_new_disk(const struct artifact_job *job)
{
    struct disk_sighting disk;

    return known_disk_sight(job->data, job->place, &disk) == DISK_PRESENT && disk.replaced;
}

static void check_directory(struct search *s)
{
    char path[KEY_SIZE + 4096];
    struct os_stat st;
    bool there = directory_is_there(s->job), missing = false;

    for (size_t i = 0; there && i < s->lookup->count && has_time(s); i++) {
        struct lookup_file *f = s->wanted[i].file;

        (void)snprintf(path, sizeof path, "%s/%s", s->job->place, s->wanted[i].key);
        int r = os_stat(path, &st);
        if (r != 0 && r != -ENOENT && r != -ENOTDIR) {
            f->result = LOOKUP_FAILED;
            (void)err_os(&s->lookup->why, r, "stat", "a file at the destination");
        } else if (r == 0 && S_ISREG(st.mode) && st.size == f->size_bytes) {
            f->result = LOOKUP_PRESENT;
        } else {
            f->result = LOOKUP_MISSING;
            missing = true;
        }
    }
    if (!there || (missing && !directory_is_there(s->job))) { /* its disk may have gone meanwhile */
        for (size_t i = 0; i < s->lookup->count; i++) {
            s->lookup->files[i].result = LOOKUP_UNCHECKED;
        }
        fail_unchecked(s->lookup, "its directory does not exist, or is on another disk and empty; "
                                  "mount the disk, or create the directory and any file in it");
    } else if (missing && is_on_new_disk(s->job)) {
        for (struct lookup_file *f = s->lookup->files; f < s->lookup->files + s->lookup->count;
             f++) {
            f->result = f->result == LOOKUP_MISSING ? LOOKUP_NEW_DISK : f->result;
        }
    }
}

/* ---- a bucket ---- */

struct bucket_reader {
    const struct search *search;
    const struct s3_options *options;
    const char *prefix; /* of all keys; a policy may allow listing only below one */
    const struct wanted *first, *end;
    bool cannot_list;
    int credit; /* of going on from an earlier listing, by how often that has reached the key */
    struct s3 *s3;
    pthread_t thread;
    bool running;
    int result;
    struct err why;
};

struct page {
    struct listing listing;
    char last[KEY_SIZE];
    bool advanced;
};

static int add_object(void *ctx, const char *key, uint64_t size_bytes, struct err *e)
{
    struct page *page = ctx;

    if (strcmp(key, page->last) <= 0) {
        return err_set(e, ERR_UNSUPPORTED, "the keys are not in order");
    }
    (void)snprintf(page->last, sizeof page->last, "%s", key);
    page->advanced = true;
    listing_add_key(&page->listing, key, size_bytes);
    return 0;
}

/* Lists one page, and moves `after` to its end. */
static int list_page(struct bucket_reader *b, char after[KEY_SIZE])
{
    struct page page = {.listing.begun_ms = now_ms()};
    bool more = false;

    memcpy(page.last, after, KEY_SIZE);
    int r = s3_list_page(b->s3, b->prefix, after, add_object, &page, &more, &b->why);
    if (r == ERR_FORBIDDEN || r == ERR_UNSUPPORTED || (r == 0 && more && !page.advanced)) {
        b->cannot_list = true;
        r = 0;
    } else if (r == 0) {
        if (!more) {
            (void)snprintf(page.last, sizeof page.last, "%s" AFTER_ALL, b->prefix);
        }
        r = listings_add(b->search->listings, &page.listing, after, page.last)
                ? 0
                : err_set(&b->why, ERR_NO_MEMORY, "out of memory");
        memcpy(after, page.last, KEY_SIZE);
    }
    buf_free(&page.listing.hashes);
    return r;
}

static int ask_for_object(struct bucket_reader *b, const struct wanted *w)
{
    struct s3_object object;
    int r = s3_head(b->s3, w->key, &object, &b->why);

    if (r == 0 || r == ERR_NOT_FOUND) {
        w->file->result =
            r == 0 && object.size == w->file->size_bytes ? LOOKUP_PRESENT : LOOKUP_MISSING;
    }
    return r == ERR_NOT_FOUND ? 0 : r;
}

static int open_bucket(struct bucket_reader *b)
{
    return b->s3 != nullptr ? 0 : s3_open(&b->s3, b->options, &b->why);
}

static int continue_listing(struct bucket_reader *b, const struct wanted *w)
{
    const struct search *s = b->search;
    char after[KEY_SIZE];

    listings_end_before(s->listings, w->key, time_before(s, s->lookup->max_age_ms), after,
                        sizeof after);
    if (after[0] == '\0' || !slice_starts(slice_cstr(after), slice_cstr(b->prefix)) ||
        strstr(after, AFTER_ALL) != nullptr || !may_request(s)) {
        return 0;
    }
    int r = open_bucket(b);
    r = r != 0 ? r : list_page(b, after);
    b->credit += find_listed(s, w) ? 1 : -1;
    return r;
}

static int find_object(struct bucket_reader *b, const struct wanted *w)
{
    const struct slice before = text_shorten(slice_cstr(w->key), strlen(w->key) - 1);
    char after[KEY_SIZE];
    int r = b->credit >= 0 && !b->cannot_list && w->file->result == LOOKUP_UNCHECKED &&
                    !find_listed(b->search, w)
                ? continue_listing(b, w)
                : 0;

    (void)snprintf(after, sizeof after, "%.*s", (int)before.len, w->key);
    while (r == 0 && w->file->result == LOOKUP_UNCHECKED && !find_listed(b->search, w) &&
           strcmp(after, w->key) < 0 && may_request(b->search)) {
        r = open_bucket(b);
        r = r != 0 ? r : b->cannot_list ? ask_for_object(b, w) : list_page(b, after);
    }
    return r;
}

static void *read_bucket(void *ctx)
{
    struct bucket_reader *b = ctx;

    for (const struct wanted *w = b->first; b->result == 0 && w < b->end; w++) {
        b->result = find_object(b, w);
    }
    s3_close(b->s3);
    b->s3 = nullptr;
    return nullptr;
}

/* The first key goes alone, because one page is often the whole bucket. */
static void read_in_parallel(struct search *s, struct bucket_reader *first)
{
    struct bucket_reader readers[S3_THREADS];
    const size_t count = s->lookup->count;

    first->first = s->wanted;
    first->end = s->wanted + 1;
    (void)read_bucket(first);
    for (size_t i = 0; i < S3_THREADS; i++) {
        struct bucket_reader *b = &readers[i];

        *b = *first;
        b->first = s->wanted + count * i / S3_THREADS;
        b->end = s->wanted + count * (i + 1) / S3_THREADS;
        while (b->first < b->end &&
               (b->first->file->result != LOOKUP_UNCHECKED || find_listed(s, b->first))) {
            b->first++;
        }
        b->running = b->first < b->end && thread_start(&b->thread, "lookup", read_bucket, b) == 0;
    }
    for (struct bucket_reader *b = readers; b < readers + S3_THREADS; b++) {
        if (b->running) {
            thread_join(b->thread);
        } else {
            (void)read_bucket(b);
        }
        if (b->result != 0) {
            first->result = b->result;
            first->why = b->why;
        }
    }
}

static void check_bucket(struct search *s)
{
    const char *lowest = s->wanted[0].key, *highest = s->wanted[s->lookup->count - 1].key;
    char prefix[KEY_SIZE] = {};
    struct archive_keys keys;
    const struct s3_options options = {.location = s->job->s3,
                                       .access_key = keys.access,
                                       .secret_key = keys.secret,
                                       .session_token = keys.token,
                                       .retry_ms = S3_RETRY_MS,
                                       .stall_ms = S3_STALL_MS,
                                       .stopping = s->job->stopping,
                                       .ctx = s->job->ctx};
    struct bucket_reader reader = {.search = s, .options = &options, .prefix = prefix};

    for (size_t i = 0; lowest[i] != '\0' && lowest[i] == highest[i]; i++) {
        if (lowest[i] == '/') {
            memcpy(prefix, lowest, i + 1);
        }
    }
    reader.result =
        key_file_read(s->job->credentials_file, &key_file_aws, &keys, &(bool){}, &reader.why);
    if (reader.result == 0) {
        read_in_parallel(s, &reader);
    }
    explicit_bzero(&keys, sizeof keys);
    if (reader.result != 0 && !s->job->stopping(s->job->ctx)) {
        fail_unchecked(s->lookup, reader.why.text);
    }
}

/* ---- the Internet Archive ---- */

static void add_item_files(struct slice item, const char *identifier, struct listing *listing)
{
    char name[UPLOAD_FILENAME_MAX + 1], key[KEY_SIZE];
    struct slice files = SLICE("[]"), entry;

    (void)json_member(item, SLICE("files"), &files);
    for (struct json_iter list = json_iter_array(files); json_next_element(&list, &entry);) {
        uint64_t size_bytes;

        if (!json_field_u64(entry, "size", &size_bytes) &&
            !text_number(json_raw_or_empty(entry, "size"), 19, &size_bytes)) {
            size_bytes = SIZE_NOT_LISTED;
        }
        if (json_member_text(entry, SLICE("name"), name, sizeof name)) {
            (void)snprintf(key, sizeof key, "%s/%s", identifier, name);
            listing_add_key(listing, key, size_bytes);
        }
    }
}

static bool list_item(struct search *s, const char *identifier, struct artifact_verdict *verdict)
{
    char after[KEY_SIZE], last[KEY_SIZE];
    struct listing listing = {.begun_ms = now_ms()};
    struct artifact_job job = *s->job;
    struct buf item = {};
    struct archive a = {.job = &job, .out = verdict, .listing = &item};

    job.identifier = identifier;
    if (!archive_look(&a)) {
        return false;
    }
    add_item_files(buf_slice(&item), identifier, &listing);
    buf_free(&item);
    (void)snprintf(after, sizeof after, "%s/", identifier);
    (void)snprintf(last, sizeof last, "%s/" AFTER_ALL, identifier);
    return listings_add(s->listings, &listing, after, last) ||
           archive_say(&a, ARTIFACT_RETRY, ARTIFACT_FAR_END, 0, "", "out of memory");
}

static void check_archive(struct search *s)
{
    struct artifact_verdict verdict = {};
    const char *failed = "";

    for (const struct wanted *w = s->wanted; w < s->wanted + s->lookup->count; w++) {
        struct lookup_file *f = w->file;

        if (destination_identifier(DESTINATION_ARCHIVE, slice_cstr(f->identifier),
                                   &(struct err){}) != 0) {
            f->result = LOOKUP_MISSING; /* it was delivered to another sink */
        } else if (strcmp(f->identifier, failed) == 0) {
            f->result = LOOKUP_FAILED;
        } else if (!find_listed(s, w) && may_request(s) && !list_item(s, f->identifier, &verdict)) {
            if (verdict.outcome != ARTIFACT_PARKED) {
                fail_unchecked(s->lookup, verdict.text);
                return;
            }
            (void)err_set(&s->lookup->why, ERR_IO, "%s", verdict.text); /* only of this item */
            failed = f->identifier;
            f->result = LOOKUP_FAILED;
        } else if (find_listed(s, w) && f->result == LOOKUP_MISSING &&
                   listings_find(s->listings, w->key, SIZE_NOT_LISTED, 0, 0) == LOOKUP_PRESENT) {
            (void)err_set(&s->lookup->why, ERR_IO, "the Archive lists the file without its size");
            f->result = LOOKUP_FAILED;
        }
    }
}

/* ---- any sink ---- */

static int compare_keys(const void *a, const void *b)
{
    return strcmp(((const struct wanted *)a)->key, ((const struct wanted *)b)->key);
}

static bool make_keys(struct search *s, struct arena *arena)
{
    char key[KEY_SIZE];

    for (size_t i = 0; i < s->lookup->count; i++) {
        struct lookup_file *f = &s->lookup->files[i];

        (void)snprintf(key, sizeof key, "%s/%s", f->identifier, f->name);
        s->wanted[i] = (struct wanted){arena_copy(arena, slice_cstr(key)), f};
        if (s->wanted[i].key == nullptr) {
            return false;
        }
    }
    qsort(s->wanted, s->lookup->count, sizeof *s->wanted, compare_keys);
    return true;
}

void presence_check(const char *sink, const struct artifact_job *job, struct listings *listings,
                    struct lookup *lookup)
{
    struct search s = {.job = job, .listings = listings, .lookup = lookup, .begun_ms = now_ms()};
    struct arena arena = {};

    if (lookup->count == 0) {
        return;
    }
    (void)err_set(&lookup->why, ERR_NOT_READY, "the server is still looking at the destination");
    if (!make_keys(&s, &arena)) {
        fail_unchecked(lookup, "out of memory");
    } else if (strcmp(sink, DESTINATION_S3) == 0) {
        check_bucket(&s);
    } else if (strcmp(sink, DESTINATION_ARCHIVE) == 0) {
        check_archive(&s);
    } else if (strcmp(sink, DESTINATION_DIRECTORY) == 0) {
        check_directory(&s);
    } else {
        fail_unchecked(lookup, "this version does not support its sink");
    }
    arena_free(&arena);
}

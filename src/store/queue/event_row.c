/* The checksum is checked before a text is expanded, and expanding is safe for any bytes. */
#include "store/queue/event_row.h"

#include <endian.h>
#include <lz4.h>
#include <pthread.h>

#include "base/hash.h"
#include "store/queue/event_dictionary.h"

/* Smaller rows already share a page, and larger ones fill theirs. */
#define COMPRESSED_MIN 512
#define COMPRESSED_MAX 16384 /* part of the file format */

#define DICTIONARY_BYTES ((int)sizeof event_dictionary - 1)
#define TEXTS            12

enum column {
    COLUMN_ID,
    COLUMN_PROJECT,
    COLUMN_UUID,
    COLUMN_RECEIVED_MS,
    COLUMN_TIMESTAMP_US,
    COLUMN_TIMESTAMP_SENT_US,
    COLUMN_SENT_AT_MS,
    COLUMN_FIRST_TEXT,
    COLUMN_ENVELOPE = COLUMN_FIRST_TEXT + TEXTS - 2,
    COLUMN_TEXT,
    COLUMN_TEXT_BYTES,
    COLUMN_CHECKSUM,
    COLUMN_LAYOUT,
    COLUMN_COUNT
};

struct stored {
    int64_t id;
    int64_t text_bytes; /* 0: ev.text is not compressed */
    struct queue_event ev;
};

static struct slice *text_of(struct queue_event *ev, int i)
{
    struct slice *const texts[TEXTS] = {&ev->time_note,       &ev->type,         &ev->event,
                                        &ev->distinct_id,     &ev->anonymous_id, &ev->session_id,
                                        &ev->source,          &ev->message_id,   &ev->library,
                                        &ev->library_version, &ev->envelope,     &ev->text};

    return texts[i];
}

/* The part of the checksum that does not depend on the event's id. */
static uint32_t checksum_texts(struct queue_event *ev)
{
    uint32_t crc = crc32c(0, ev->uuid.byte, sizeof ev->uuid.byte);

    for (int i = 0; i < TEXTS; i++) {
        const struct slice *text = text_of(ev, i);

        crc = text->len == 0 ? crc : crc32c(crc, text->ptr, text->len);
    }
    return crc;
}

static uint32_t checksum(struct stored *row, uint32_t of_texts)
{
    struct queue_event *ev = &row->ev;
    const int64_t numbers[] = {row->id,
                               ev->project,
                               ev->received_ms,
                               ev->timestamp_us,
                               ev->has_timestamp_sent,
                               ev->has_timestamp_sent ? ev->timestamp_sent_us : 0,
                               ev->has_sent_at,
                               ev->has_sent_at ? ev->sent_at_ms : 0,
                               row->text_bytes};
    enum { NUMBERS = sizeof numbers / sizeof *numbers };
    uint64_t words[NUMBERS + TEXTS + 1];

    for (int i = 0; i < NUMBERS; i++) {
        words[i] = htole64((uint64_t)numbers[i]);
    }
    for (int i = 0; i < TEXTS; i++) {
        words[NUMBERS + i] = htole64(text_of(ev, i)->len);
    }
    words[NUMBERS + TEXTS] = htole64((uint64_t)ev->layout);
    return crc32c(of_texts, words, sizeof words - (ev->layout == 0 ? sizeof *words : 0));
}

/* ---- writing ---- */

static LZ4_stream_t primed; /* has the dictionary loaded; each event starts from a copy */

static void prime(void)
{
    (void)LZ4_initStream(&primed, sizeof primed);
    (void)LZ4_loadDict(&primed, event_dictionary, DICTIONARY_BYTES);
}

/* Empty unless compression saves an eighth. */
static struct slice compress_text(struct slice text, char memory[COMPRESSED_MAX])
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;

    if (text.len < COMPRESSED_MIN || text.len > COMPRESSED_MAX) {
        return SLICE("");
    }
    pthread_once(&once, prime);
    LZ4_stream_t stream = primed;
    int size = (int)text.len;
    int len = LZ4_compress_fast_continue(&stream, text.ptr, memory, size, COMPRESSED_MAX, 1);
    return len > 0 && len <= size - size / 8 ? slice_of(memory, (size_t)len) : SLICE("");
}

static void pack(struct queue_event *ev, char memory[COMPRESSED_MAX])
{
    struct queue_event stored = *ev;

    ev->packed.block = compress_text(ev->text, memory);
    if (ev->packed.block.len != 0) {
        stored.text = ev->packed.block;
    }
    ev->packed.crc = checksum_texts(&stored);
    ev->packed.done = true;
}

bool event_row_pack(struct queue_event *ev, struct arena *arena)
{
    char memory[COMPRESSED_MAX] NOT_ZEROED;

    pack(ev, memory);
    if (ev->packed.block.len != 0) {
        ev->packed.block.ptr = arena_copy(arena, ev->packed.block);
        ev->packed.done = ev->packed.block.ptr != NULL;
    }
    return ev->packed.done;
}

static void bind_optional(struct sqlite3_stmt *st, enum column column, bool present, int64_t value)
{
    if (present) {
        db_bind_int(st, (int)column + 1, value);
    } else {
        sqlite3_bind_null(st, (int)column + 1);
    }
}

int event_row_insert(struct sqlite3_stmt *st, int64_t id, const struct queue_event *ev,
                     struct err *e)
{
    struct stored row = {.id = id, .ev = *ev};
    char memory[COMPRESSED_MAX] NOT_ZEROED;

    if (!ev->packed.done) {
        pack(&row.ev, memory);
    }
    if (row.ev.packed.block.len != 0) {
        row.text_bytes = (int64_t)ev->text.len;
        row.ev.text = row.ev.packed.block;
    }
    db_bind_int(st, COLUMN_ID + 1, id);
    db_bind_int(st, COLUMN_PROJECT + 1, ev->project);
    db_bind_blob(st, COLUMN_UUID + 1, slice_of(ev->uuid.byte, sizeof ev->uuid.byte));
    db_bind_int(st, COLUMN_RECEIVED_MS + 1, ev->received_ms);
    db_bind_int(st, COLUMN_TIMESTAMP_US + 1, ev->timestamp_us);
    bind_optional(st, COLUMN_TIMESTAMP_SENT_US, ev->has_timestamp_sent, ev->timestamp_sent_us);
    bind_optional(st, COLUMN_SENT_AT_MS, ev->has_sent_at, ev->sent_at_ms);
    for (int i = COLUMN_FIRST_TEXT; i < COLUMN_ENVELOPE; i++) {
        db_bind_text(st, i + 1, *text_of(&row.ev, i - COLUMN_FIRST_TEXT));
    }
    db_bind_blob(st, COLUMN_ENVELOPE + 1, ev->envelope);
    db_bind_blob(st, COLUMN_TEXT + 1, row.ev.text);
    bind_optional(st, COLUMN_TEXT_BYTES, row.text_bytes != 0, row.text_bytes);
    db_bind_int(st, COLUMN_CHECKSUM + 1, checksum(&row, row.ev.packed.crc));
    bind_optional(st, COLUMN_LAYOUT, ev->layout != 0, ev->layout);
    return db_run(st, "store an event", e);
}

/* ---- reading ---- */

static struct slice bytes_of(struct sqlite3_value *value)
{
    const void *p = sqlite3_value_blob(value);

    return p == NULL ? SLICE("") : slice_of(p, (size_t)sqlite3_value_bytes(value));
}

static bool is_null(struct sqlite3_value *value)
{
    return sqlite3_value_type(value) == SQLITE_NULL;
}

/* Returns false if the row is damaged. The texts point into the values. */
static bool parse(struct sqlite3_value **value, struct stored *row)
{
    struct slice uuid = bytes_of(value[COLUMN_UUID]);

    *row = (struct stored){
        .id = sqlite3_value_int64(value[COLUMN_ID]),
        .text_bytes = sqlite3_value_int64(value[COLUMN_TEXT_BYTES]),
        .ev = {.project = sqlite3_value_int64(value[COLUMN_PROJECT]),
               .received_ms = sqlite3_value_int64(value[COLUMN_RECEIVED_MS]),
               .timestamp_us = sqlite3_value_int64(value[COLUMN_TIMESTAMP_US]),
               .has_timestamp_sent = !is_null(value[COLUMN_TIMESTAMP_SENT_US]),
               .has_sent_at = !is_null(value[COLUMN_SENT_AT_MS]),
               .timestamp_sent_us = sqlite3_value_int64(value[COLUMN_TIMESTAMP_SENT_US]),
               .sent_at_ms = sqlite3_value_int64(value[COLUMN_SENT_AT_MS]),
               .layout = sqlite3_value_int64(value[COLUMN_LAYOUT])}};
    if (uuid.len != sizeof row->ev.uuid.byte || row->text_bytes < 0 ||
        row->text_bytes > COMPRESSED_MAX) {
        return false;
    }
    memcpy(row->ev.uuid.byte, uuid.ptr, uuid.len);
    for (int i = 0; i < TEXTS; i++) {
        *text_of(&row->ev, i) = bytes_of(value[COLUMN_FIRST_TEXT + i]);
    }
    if (is_null(value[COLUMN_CHECKSUM])) {
        row->ev.layout = 0;          /* nothing vouches for it */
        return row->text_bytes == 0; /* rows from before checksums were never compressed */
    }
    uint32_t expected = checksum(row, checksum_texts(&row->ev));
    return sqlite3_value_int64(value[COLUMN_CHECKSUM]) == expected;
}

/* `size` is at most COMPRESSED_MAX. */
static bool expand(struct slice block, char *out, int64_t size)
{
    return block.len <= COMPRESSED_MAX &&
           LZ4_decompress_safe_usingDict(block.ptr, out, (int)block.len, (int)size,
                                         event_dictionary, DICTIONARY_BYTES) == size;
}

int event_row_read(struct sqlite3_stmt *row, struct arena *arena, struct queue_event *out,
                   struct err *e)
{
    struct sqlite3_value *value[COLUMN_COUNT];
    struct stored stored;
    size_t size = 0;

    for (int i = 0; i < COLUMN_COUNT; i++) {
        value[i] = sqlite3_column_value(row, i);
    }
    if (!parse(value, &stored)) {
        return EVENT_ROW_DAMAGED;
    }
    struct slice block = stored.ev.text;
    if (stored.text_bytes != 0) {
        stored.ev.text.len = (size_t)stored.text_bytes;
    }
    for (int i = 0; i < TEXTS; i++) {
        size += text_of(&stored.ev, i)->len + 1;
    }
    char *at = arena_alloc(arena, size);
    if (at == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for a queued event");
    }
    for (int i = 0; i < TEXTS; i++) {
        struct slice *text = text_of(&stored.ev, i);

        if (text != &stored.ev.text || stored.text_bytes == 0) {
            memcpy(at, text->ptr, text->len);
        } else if (!expand(block, at, stored.text_bytes)) {
            return EVENT_ROW_DAMAGED;
        }
        text->ptr = at;
        at += text->len;
        *at++ = '\0';
    }
    *out = stored.ev;
    return 0;
}

/* ---- SQL functions ---- */

static void sql_is_damaged(struct sqlite3_context *context, int count, struct sqlite3_value **value)
{
    struct stored row;
    char text[COMPRESSED_MAX] NOT_ZEROED;

    (void)count;
    sqlite3_result_int(context,
                       !parse(value, &row) ||
                           (row.text_bytes != 0 && !expand(row.ev.text, text, row.text_bytes)));
}

static void sql_text(struct sqlite3_context *context, int count, struct sqlite3_value **value)
{
    int64_t size = sqlite3_value_int64(value[1]);
    char text[COMPRESSED_MAX] NOT_ZEROED;

    (void)count;
    if (size == 0) {
        sqlite3_result_value(context, value[0]);
    } else if (size > 0 && size <= COMPRESSED_MAX && expand(bytes_of(value[0]), text, size)) {
        sqlite3_result_blob(context, text, (int)size, SQLITE_TRANSIENT);
    }
}

int event_row_add_functions(struct sqlite3 *db)
{
    const int flags = SQLITE_UTF8 | SQLITE_DETERMINISTIC | SQLITE_DIRECTONLY;
    int rc = sqlite3_create_function(db, "event_is_damaged", COLUMN_COUNT, flags, NULL,
                                     sql_is_damaged, NULL, NULL);

    return rc != SQLITE_OK
               ? rc
               : sqlite3_create_function(db, "event_text", 2, flags, NULL, sql_text, NULL, NULL);
}

/* Every statement is one transaction whose first parameter is the instance. Each write is safe to
 * repeat, and to run late, because its condition then no longer holds. */
#include "cluster/shared_log.h"

#include <zstd.h>

#include "cluster/shared_log_sql.h"
#include "history/journal/scan.h"
#include "store/replication/node_state.h"

#define FORMAT          1
#define FORMAT_ERASED   2 /* entries may hold blanks */
#define FORMAT_CAPTURE  3 /* the same, and the queue has a log */
#define ENTRY_BYTES_MAX (2 * SCAN_BATCH_BYTES_MAX)
#define BODY_KEEP_BYTES (8u << 20)

#define OURS " WHERE instance = $1 AND substr(owner, 1, 16) = $2 AND halted IS NULL"

static const char schema[] =
    "DO $$ BEGIN IF to_regclass('tm_head') IS NULL THEN"
    " CREATE TABLE tm_head (instance text PRIMARY KEY, format bigint NOT NULL,"
    "  key_id text NOT NULL, owner bytea, events bigint NOT NULL, hash bytea NOT NULL,"
    "  confirmed bigint NOT NULL, beat bigint NOT NULL DEFAULT 0, halted text)"
    "  WITH (fillfactor = 20);"
    " CREATE TABLE tm_entry (instance text, events bigint, hash bytea NOT NULL,"
    "  body bytea NOT NULL, PRIMARY KEY (instance, events));"
    " ALTER TABLE tm_entry ALTER body SET STORAGE EXTERNAL;"
    " END IF; END $$";

int shared_log_run(struct shared_log *log, const char *sql, const struct slice *parameters,
                   struct err *e)
{
    int count = 0;
    while (count < PG_PARAMETERS_MAX && parameters[count].ptr != NULL) {
        count++;
    }
    return pg_run(&log->pg, sql, parameters, count, e);
}

/* Takes the result of a write and returns it once a replica has the write. */
static int confirm(struct shared_log *log, int rows, struct err *e)
{
    int r = rows > 0 ? pg_confirm(&log->pg, e) : 0;
    return r != 0 ? r : rows;
}

/* Reads the first two columns. */
static struct journal_position position_in(const struct shared_log *log, int row)
{
    struct journal_position position = {.events = pg_number(&log->pg, row, 0)};
    struct slice hash = pg_bytes(&log->pg, row, 1);
    memcpy(position.head, hash.ptr, hash.len == SHA256_LEN ? SHA256_LEN : 0);
    return position;
}

static bool reserve_body(struct shared_log *log, size_t bytes)
{
    if (log->body.cap > BODY_KEEP_BYTES) {
        buf_free(&log->body);
    }
    buf_clear(&log->body);
    return buf_reserve(&log->body, bytes);
}

int shared_log_compress(struct shared_log *log, struct slice plain, struct err *e)
{
    if (log->compressor == NULL) {
        log->compressor = ZSTD_createCCtx();
    }
    if (log->compressor != NULL && reserve_body(log, ZSTD_compressBound(plain.len))) {
        (void)ZSTD_CCtx_setParameter(log->compressor, ZSTD_c_compressionLevel, 1);
        (void)ZSTD_CCtx_setParameter(log->compressor, ZSTD_c_checksumFlag, 1);
        size_t size =
            ZSTD_compress2(log->compressor, log->body.ptr, log->body.cap, plain.ptr, plain.len);
        if (!ZSTD_isError(size)) {
            log->body.len = size;
            return 0;
        }
    }
    return err_set(e, ERR_NO_MEMORY, "out of memory for a log entry");
}

int shared_log_decompress(struct shared_log *log, struct slice frame, struct err *e)
{
    size_t size_max = log->is_queue ? QUEUE_ENTRY_BYTES_MAX : ENTRY_BYTES_MAX;
    unsigned long long size = ZSTD_getFrameContentSize(frame.ptr, frame.len);
    bool plausible = size > 0 && size <= size_max;
    if (plausible && !reserve_body(log, size)) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for a log entry");
    }
    if (!plausible || ZSTD_decompress(log->body.ptr, size, frame.ptr, frame.len) != size) {
        return ERR_CORRUPT;
    }
    log->body.len = size;
    return 0;
}

static int read_entry(struct shared_log *log, int row, struct journal_span *span, struct err *e)
{
    int r = shared_log_decompress(log, pg_bytes(&log->pg, row, 2), e);
    span->end = position_in(log, row);
    if (r == ERR_CORRUPT) {
        return err_set(e, ERR_CORRUPT, "the row of tm_entry with events = %llu is damaged%s",
                       (unsigned long long)span->end.events, log->is_queue ? SNAPSHOT_REMEDY : "");
    }
    span->lines = buf_slice(&log->body);
    return r;
}

struct shared_log shared_log_like(const struct shared_log *log)
{
    struct shared_log like = {
        .pg = {.url = log->pg.url, .password = log->pg.password, .timeout_ms = PG_TIMEOUT_MS_MAX},
        .instance = log->instance,
        .is_queue = log->is_queue};
    memcpy(like.key_id, log->key_id, sizeof like.key_id);
    return like;
}

void shared_log_close(struct shared_log *log)
{
    pg_close(&log->pg);
    buf_free(&log->body);
    (void)ZSTD_freeCCtx(log->compressor);
    log->compressor = NULL;
}

int shared_log_head(struct shared_log *log, struct shared_head *head, struct err *e)
{
    struct pg *pg = &log->pg;
    int r = pg_run(pg, "SELECT WHERE to_regclass('tm_head') IS NOT NULL", NULL, 0, e);
    if (r > 0) {
        r = RUN(log, e,
                "SELECT events, hash, confirmed, beat, owner IS NULL, substr(owner, 1, 16) = $2,"
                " format, key_id, halted, substr(owner, 17) FROM tm_head WHERE instance = $1",
                BYTES(log->owner));
    }
    if (r <= 0) {
        return r < 0
                   ? r
                   : err_set(
                         e, ERR_NOT_FOUND,
                         "PostgreSQL has no instance \"%s\"; `tallyman cluster adopt` creates one",
                         log->instance);
    }
    *head = (struct shared_head){.end = position_in(log, 0),
                                 .confirmed = pg_number(pg, 0, 2),
                                 .beat = pg_number(pg, 0, 3),
                                 .takeover_ms = pg_number(pg, 0, 9),
                                 .vacant = pg_number(pg, 0, 4) != 0,
                                 .ours = pg_number(pg, 0, 5) != 0,
                                 .capture = pg_number(pg, 0, 6) == FORMAT_CAPTURE};
    if (pg_number(pg, 0, 6) < FORMAT || pg_number(pg, 0, 6) > FORMAT_CAPTURE) {
        return err_set(e, ERR_UNSUPPORTED,
                       "instance \"%s\" has format %llu, but this version needs format %d to %d",
                       log->instance, (unsigned long long)pg_number(pg, 0, 6), FORMAT,
                       FORMAT_CAPTURE);
    }
    if (!slice_eq(pg_bytes(pg, 0, 7), BYTES(log->key_id))) {
        return err_set(e, ERR_UNSUPPORTED,
                       "head.key is not the key of instance \"%s\"; copy it from another node",
                       log->instance);
    }
    if (pg_bytes(pg, 0, 8).len > 0) {
        return err_set(e, ERR_CORRUPT,
                       "instance \"%s\" is halted: %.130s. Adopt the most complete data directory "
                       "under a new name",
                       log->instance, pg_bytes(pg, 0, 8).ptr);
    }
    return 0;
}

int shared_log_read(struct shared_log *log, uint64_t first, uint64_t last, journal_span_fn *fn,
                    void *ctx, struct err *e)
{
    int rows = RUN(log, e,
                   "SELECT events, hash, body FROM (SELECT *, sum(octet_length(body))"
                   "  OVER (ORDER BY events) - octet_length(body) AS bytes_before"
                   "  FROM (SELECT * FROM tm_entry WHERE instance = $1 AND events >= $2"
                   "   ORDER BY events LIMIT 256) page) sized"
                   " WHERE bytes_before = 0 OR (bytes_before < 2000000 AND events <= $3)"
                   " ORDER BY events",
                   BIGINT(first), BIGINT(last));
    for (int row = 0; row < rows; row++) {
        struct journal_span span;
        int r = read_entry(log, row, &span, e);
        r = r != 0 ? r : fn(ctx, &span, e);
        if (r != 0) {
            return r;
        }
    }
    return rows;
}

int shared_log_claim(struct shared_log *log, uint64_t beat, uint64_t takeover_ms, struct err *e)
{
    int rows = RUN(log, e,
                   "UPDATE tm_head SET owner = $2::bytea || int8send($4), beat = beat + 1"
                   " WHERE instance = $1 AND beat = $3 AND halted IS NULL RETURNING 1",
                   BYTES(log->owner), BIGINT(beat), BIGINT(takeover_ms));
    return confirm(log, rows, e);
}

int shared_log_append(struct shared_log *log, const struct journal_position *from,
                      const struct journal_span *span, struct err *e)
{
    int r = shared_log_compress(log, span->lines, e);
    if (r == 0) {
        r = RUN(log, e,
                "WITH head AS (UPDATE tm_head"
                " SET events = $5, hash = $6, confirmed = $3, beat = beat + 1" OURS
                " AND events = $3 AND hash = $4 RETURNING instance, events, hash)"
                " INSERT INTO tm_entry SELECT *, $7::bytea FROM head RETURNING 1",
                BYTES(log->owner), BIGINT(from->events), BYTES(from->head),
                BIGINT(span->end.events), BYTES(span->end.head), buf_slice(&log->body));
    }
    return confirm(log, r, e);
}

int shared_log_beat(struct shared_log *log, uint64_t confirmed, struct journal_position *end,
                    struct err *e)
{
    int rows =
        RUN(log, e,
            "UPDATE tm_head SET beat = beat + 1,"
            " confirmed = greatest(confirmed, least(events, $3))" OURS " RETURNING events, hash",
            BYTES(log->owner), BIGINT(confirmed));
    if (rows > 0) {
        *end = position_in(log, 0);
    }
    return confirm(log, rows, e);
}

static bool describe_row(const struct journal_span *span, struct shared_row *row)
{
    *row = (struct shared_row){.first = span->end.events + 1, .last = span->end.events};
    for (struct slice rest = span->lines; rest.len > 0; row->first--) {
        const char *lf = memchr(rest.ptr, '\n', rest.len);
        struct line l;
        if (lf == NULL || !line_parse_head(slice_of(rest.ptr, (size_t)(lf - rest.ptr)), &l)) {
            return false;
        }
        row->first_id = row->first > row->last ? l.id : row->first_id;
        row->last_id = l.id;
        rest = slice_from(rest, (size_t)(lf - rest.ptr) + 1);
    }
    return true;
}

static int require_row(int rows, struct err *e)
{
    if (rows == 0) {
        return err_set(e, ERR_CONFLICT, "this node is no longer active, or an entry has changed");
    }
    return rows < 0 ? rows : 0;
}

/* The old body is part of the condition, so a late statement cannot undo a newer erasure. */
int shared_log_erase(struct shared_log *log, uint64_t event, const struct erasure_ids *set,
                     struct shared_row *row, struct err *e)
{
    struct journal_span span = {0};
    uint8_t old[SHA256_LEN];
    int r = RUN(log, e,
                "SELECT events, hash, body FROM tm_entry WHERE instance = $1 AND events >= $2"
                " ORDER BY events LIMIT 1",
                BIGINT(event));
    r = require_row(r, e);
    r = r != 0 ? r : read_entry(log, 0, &span, e);
    if (r != 0) {
        return r;
    }
    sha256_once(pg_bytes(&log->pg, 0, 2), old);
    struct buf lines = log->body;
    log->body = (struct buf){0};
    lines.len = span.lines.len;
    bool valid = describe_row(&span, row) && row->first <= event && row->first > 0;
    int64_t blanked = valid ? erasure_blank_lines(set, &lines) : -1;
    if (blanked < 0) {
        r = err_set(e, ERR_CORRUPT, "the row of tm_entry with events = %llu is damaged",
                    (unsigned long long)span.end.events);
    } else if (blanked > 0 && (r = shared_log_compress(log, buf_slice(&lines), e)) == 0) {
        r = RUN(log, e,
                "WITH head AS (UPDATE tm_head SET format = greatest(format, $3)" OURS
                " RETURNING 1)"
                " UPDATE tm_entry SET body = $6 FROM head"
                " WHERE instance = $1 AND events = $4 AND sha256(body) = $5 RETURNING 1",
                BYTES(log->owner), BIGINT(FORMAT_ERASED), BIGINT(row->last), BYTES(old),
                buf_slice(&log->body));
        r = require_row(r, e);
    }
    buf_free(&lines);
    return r;
}

int shared_log_confirm_erasure(struct shared_log *log, struct err *e)
{
    int rows = RUN(log, e, "UPDATE tm_head SET format = greatest(format, $3)" OURS " RETURNING 1",
                   BYTES(log->owner), BIGINT(FORMAT_ERASED));
    return require_row(confirm(log, rows, e), e);
}

/* An offer is a shared advisory lock whose key is the instance and PostgreSQL's current second. So
 * it needs no table and no write, and that of a suspended or unreachable node expires. */
#define OFFER_CLASS  "hashtext('tallyman offer ' || $1::text)"
#define OFFER_SECOND "floor(extract(epoch FROM now()))::bigint"

int shared_log_offer(struct shared_log *log, struct err *e)
{
    int r = RUN(log, e,
                "SELECT pg_advisory_unlock_all(),"
                " pg_try_advisory_lock_shared((" OFFER_CLASS "::bigint << 32) | " OFFER_SECOND ")",
                {0});
    return r < 0 ? r : 0;
}

int shared_log_has_offer(struct shared_log *log, struct err *e)
{
    return RUN(log, e,
               "SELECT 1 FROM pg_locks JOIN pg_database d ON d.oid = database"
               " WHERE datname = current_database() AND locktype = 'advisory'"
               " AND pid <> pg_backend_pid() AND classid = " OFFER_CLASS "::oid"
               " AND objid::bigint >= " OFFER_SECOND " - 2 LIMIT 1",
               {0});
}

void shared_log_release(struct shared_log *log)
{
    struct err ignored;
    (void)RUN(log, &ignored, "UPDATE tm_head SET owner = NULL, beat = beat + 1" OURS,
              BYTES(log->owner));
}

int shared_log_halt(struct shared_log *log, const char *reason, struct err *e)
{
    return RUN(log, e, "UPDATE tm_head SET halted = $2 WHERE instance = $1 AND halted IS NULL",
               slice_cstr(reason));
}

int shared_log_prepare(struct shared_log *log, struct err *e)
{
    int r = pg_run(&log->pg, schema, NULL, 0, e);
    if (r == 0) {
        r = RUN(log, e, "SELECT pg_advisory_lock(hashtext('tallyman'), hashtext($1))", {0});
    }
    return r < 0 ? r : 0;
}

int shared_log_upload(struct shared_log *log, const struct journal_span *span, struct err *e)
{
    int r = shared_log_compress(log, span->lines, e);
    return r != 0 ? r
                  : RUN(log, e, "INSERT INTO tm_entry VALUES ($1, $2, $3, $4)",
                        BIGINT(span->end.events), BYTES(span->end.head), buf_slice(&log->body));
}

int shared_log_uploaded(struct shared_log *log, struct journal_position *end, struct err *e)
{
    int rows = RUN(log, e,
                   "SELECT events, hash FROM tm_entry WHERE instance = $1"
                   " ORDER BY events DESC LIMIT 1",
                   {0});
    end->events = 0;
    memcpy(end->head, chain_genesis, SHA256_LEN);
    if (rows > 0) {
        *end = position_in(log, 0);
    }
    return rows < 0 ? rows : 0;
}

int shared_log_create_head(struct shared_log *log, const struct journal_position *end,
                           struct err *e)
{
    int r = pg_confirm(&log->pg, e);
    if (r == 0) {
        r = RUN(log, e,
                "INSERT INTO tm_head (instance, format, key_id, events, hash, confirmed)"
                " VALUES ($1, $2, $3, $4, $5, $4)",
                BIGINT(FORMAT), BYTES(log->key_id), BIGINT(end->events), BYTES(end->head));
    }
    return r != 0 ? r : pg_confirm(&log->pg, e);
}

int shared_log_add_queue(struct shared_log *log, const char *queue,
                         const struct journal_position *start, struct err *e)
{
    int r = RUN(log, e,
                "WITH history AS (UPDATE tm_head SET format = $2, owner = NULL, beat = beat + 1"
                " WHERE instance = $1 RETURNING key_id)"
                " INSERT INTO tm_head (instance, format, key_id, events, hash, confirmed)"
                " SELECT $3::text, $2, key_id, 0, $4::bytea, 0 FROM history",
                BIGINT(FORMAT_CAPTURE), slice_cstr(queue), BYTES(start->head));
    return r != 0 ? r : pg_confirm(&log->pg, e);
}

/* Parts and proofs get their names only when they are whole and synced, so an unreadable one is
 * damage, not the result of a crash. */
#include "files/ledger/part.h"

#include <stdio.h>
#include <sys/stat.h>
#include <zstd.h>

#include "base/timefmt.h"
#include "files/package/package_internal.h"
#include "files/upload/upload_internal.h"
#include "os/os.h"
#include "json/read.h"
#include "json/tolerant.h"
#include "json/writer.h"

#define FRAME_TARGET (64u << 10)
#define FRAME_MAX    (256u << 10)
#define PART_MAX     (64u << 20)

const char *ledger_path(char out[LEDGER_PATH_SIZE], const char *data, const char *chain,
                        const char *name)
{
    (void)snprintf(out, LEDGER_PATH_SIZE, "%s/" LEDGER_FOLDER "%s%s%s%s", data,
                   chain[0] != '\0' ? "/" : "", chain, name[0] != '\0' ? "/" : "", name);
    return out;
}

bool ledger_is_chain(const char *data, const char *name)
{
    char path[LEDGER_PATH_SIZE];
    struct os_stat st;

    return os_stat(ledger_path(path, data, name, ""), &st) != 0 || S_ISDIR(st.mode);
}

int ledger_sync_chain(const char *data, const char *chain, struct err *e)
{
    char path[LEDGER_PATH_SIZE];
    int r = os_sync_dir(ledger_path(path, data, chain, ""));

    return r != 0 ? err_os(e, r, "sync", path) : 0;
}

int ledger_write_file(const char *data, const char *chain, const char *name,
                      const struct buf *bytes, struct err *e)
{
    char root[LEDGER_PATH_SIZE], folder[LEDGER_PATH_SIZE], temp[LEDGER_PATH_SIZE],
        path[LEDGER_PATH_SIZE];

    if (bytes->failed) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for the ledger");
    }
    (void)ledger_path(folder, data, chain, "");
    int r = os_mkdir_exist_ok(ledger_path(root, data, "", ""), UPLOAD_DIR_MODE);
    r = r != 0 ? r : os_sync_dir(data);
    r = r != 0 ? r : os_mkdir_exist_ok(folder, UPLOAD_DIR_MODE);
    r = r != 0 ? r : os_sync_dir(root);
    if (r != 0) {
        return err_os(e, r, "create", folder);
    }
    return upload_commit_file(ledger_path(temp, data, chain, ".new"),
                              ledger_path(path, data, chain, name), folder, buf_slice(bytes), e);
}

/* ---- frames ---- */

/* The length up to and including the first line feed at or after `from`. */
static size_t line_end(struct slice text, size_t from)
{
    const char *end = from < text.len ? memchr(text.ptr + from, '\n', text.len - from) : NULL;

    return end != NULL ? (size_t)(end - text.ptr) + 1 : text.len;
}

void ledger_compress(struct slice lines, struct buf *out)
{
    ZSTD_CCtx *zstd = ZSTD_createCCtx();
    bool ok = zstd != NULL && !ZSTD_isError(ZSTD_CCtx_setParameter(zstd, ZSTD_c_checksumFlag, 1));

    while (ok && lines.len > 0) {
        size_t len = line_end(lines, FRAME_TARGET), bound = ZSTD_compressBound(len);

        ok = buf_reserve(out, bound);
        size_t size = ok ? ZSTD_compress2(zstd, out->ptr + out->len, bound, lines.ptr, len) : 0;
        ok = ok && !ZSTD_isError(size);
        out->len += ok ? size : 0;
        lines = slice_from(lines, len);
    }
    out->failed = out->failed || !ok;
    ZSTD_freeCCtx(zstd);
}

/* Decompresses the first frame and gives its compressed size. */
static int decompress(struct slice frames, struct buf *lines, size_t *size, struct err *e)
{
    buf_clear(lines);
    if (!buf_reserve(lines, FRAME_MAX)) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for the ledger");
    }
    *size = ZSTD_findFrameCompressedSize(frames.ptr, frames.len);
    size_t len =
        ZSTD_isError(*size) ? *size : ZSTD_decompress(lines->ptr, FRAME_MAX, frames.ptr, *size);
    if (ZSTD_isError(len)) {
        return err_set(e, ERR_CORRUPT, "the ledger part is damaged: %s", ZSTD_getErrorName(len));
    }
    lines->len = len;
    return 0;
}

/* ---- parsing ---- */

static bool has_member(struct slice object, const char *name, const char *json)
{
    struct slice value;

    return json_member(object, slice_cstr(name), &value) && slice_eq(value, slice_cstr(json));
}

static bool read_hex(struct slice object, const char *name, char *out, size_t len)
{
    return json_member_text(object, slice_cstr(name), out, len + 1) && strlen(out) == len &&
           hex_is(slice_of(out, len));
}

static bool read_number(struct slice object, const char *name, uint64_t limit, int64_t *out)
{
    struct slice value;
    uint64_t number = 0;
    bool valid =
        json_member(object, slice_cstr(name), &value) && json_u64(value, &number) && number < limit;

    *out = valid ? (int64_t)number : 0;
    return valid;
}

static int each_line(struct slice lines, struct ledger_record *record, ledger_record_fn *fn,
                     void *ctx, struct err *e)
{
    int r = 0;

    for (size_t len = 0; r == 0 && lines.len > 0; lines = slice_from(lines, len)) {
        len = line_end(lines, 0);
        bool valid = json_tolerant_check(slice_of(lines.ptr, len), &record->json, e) == 0;
        if (valid && has_member(record->json, "type", "\"ledger\"")) {
            continue;
        }
        valid = valid && read_hex(record->json, "object_id", record->object_id, UPLOAD_ID_LEN) &&
                read_hex(record->json, "package_id", record->package_id, DELIVERY_PACKAGE_LEN);
        r = valid ? fn(ctx, record, e)
                  : err_set(e, ERR_CORRUPT, "the ledger part has an invalid record");
    }
    return r;
}

int ledger_each_record(struct slice frames, ledger_record_fn *fn, void *ctx, struct err *e)
{
    struct buf lines = {0};
    int r = 0;

    for (size_t at = 0, size = 0; r == 0 && at < frames.len; at += size) {
        r = decompress(slice_from(frames, at), &lines, &size, e);
        if (r == 0) {
            struct ledger_record record = {.frame_offset = (int64_t)at,
                                           .frame_size = (int64_t)size};

            r = each_line(buf_slice(&lines), &record, fn, ctx, e);
        }
    }
    buf_free(&lines);
    return r;
}

static int parse_header(struct slice lines, struct ledger_part *part, struct err *e)
{
    struct slice header = slice_of(lines.ptr, line_end(lines, 0));
    char time[TIMEFMT_MS_LEN + 1];

    part->previous[0] = '\0';
    if (!has_member(header, "type", "\"ledger\"") || !has_member(header, "version", "1") ||
        !read_number(header, "sequence", INT32_MAX, &part->sequence) ||
        !read_number(header, "created_ms", TIMEFMT_MS_END, &part->created_ms) ||
        !read_number(header, "records", INT32_MAX, &part->records) ||
        !(has_member(header, "previous", "null") ||
          json_member_text(header, SLICE("previous"), part->previous, sizeof part->previous))) {
        return err_set(e, ERR_CORRUPT, "the ledger part has an invalid header");
    }
    timefmt_ms(time, (uint64_t)part->created_ms);
    (void)snprintf(part->name, sizeof part->name, "ledger-%.7s-%04lld.jsonl.zst", time,
                   (long long)part->sequence);
    return 0;
}

static int count_record(void *count, const struct ledger_record *record, struct err *e)
{
    (void)record;
    (void)e;
    ++*(int64_t *)count;
    return 0;
}

int ledger_part_parse(struct ledger_part *part, struct err *e)
{
    struct slice bytes = buf_slice(&part->bytes);
    struct buf lines = {0};
    int64_t records = 0;
    size_t size;
    int r = decompress(bytes, &lines, &size, e);

    r = r != 0 ? r : parse_header(buf_slice(&lines), part, e);
    buf_free(&lines);
    r = r != 0 ? r : ledger_each_record(bytes, count_record, &records, e);
    if (r != 0 || records != part->records) {
        return r != 0 ? r : err_set(e, ERR_CORRUPT, "the ledger part is incomplete");
    }
    package_digests_of(bytes, &part->digests);
    (void)snprintf(part->checksum, sizeof part->checksum, "blake3:%s", part->digests.blake3);
    return 0;
}

int ledger_part_read(const char *path, struct ledger_part *part, struct err *e)
{
    int r = upload_read_file(path, PART_MAX, &part->bytes, NULL, e);

    r = r != 0 ? r : ledger_part_parse(part, e);
    if (r == ERR_CORRUPT) {
        struct err why = *e;

        return err_set(e, r, "%.64s: %.200s", strrchr(path, '/') + 1, why.text);
    }
    return r;
}

/* ---- proofs ---- */

void ledger_put_storage(struct buf *b, const struct delivery_place *to)
{
    jw_object(b, "storage");
    if (to->directory[0] != '\0') {
        jw_cstr(b, "directory", to->directory);
    } else if (to->s3.bucket[0] != '\0') {
        settings_put_s3(b, &to->s3);
    }
    jw_end_object(b);
}

static const char *proof_file(char out[LEDGER_NAME_SIZE], int64_t sequence)
{
    (void)snprintf(out, LEDGER_NAME_SIZE, "%04lld" LEDGER_PROOF_TAIL, (long long)sequence);
    return out;
}

int ledger_proof_write(const char *data, const char *chain, const struct ledger_part *part,
                       const struct delivery_plan *plan, struct err *e)
{
    char name[LEDGER_NAME_SIZE];
    struct buf b = {0};

    buf_put_char(&b, '{');
    jw_cstr(&b, "part", part->name);
    jw_cstr(&b, "checksum", part->checksum);
    jw_uint(&b, "size_bytes", part->bytes.len);
    jw_uint(&b, "records", (uint64_t)part->records);
    jw_time(&b, "archived_at", (int64_t)os_clock_real_ms());
    jw_cstr(&b, "sink", plan->to.sink);
    jw_cstr(&b, "identifier", plan->identifier);
    jw_cstr(&b, "remote_name", plan->file[0].name);
    ledger_put_storage(&b, &plan->to);
    buf_put_cstr(&b, "}\n");
    int r = ledger_write_file(data, chain, proof_file(name, part->sequence), &b, e);
    buf_free(&b);
    return r;
}

int ledger_proof_read(const char *data, const char *chain, int64_t sequence, struct buf *proof,
                      struct err *e)
{
    char name[LEDGER_NAME_SIZE], path[LEDGER_PATH_SIZE];
    struct slice value;
    int r = upload_read_file(ledger_path(path, data, chain, proof_file(name, sequence)),
                             DELIVERY_TEXT_MAX, proof, NULL, e);

    if (r == ERR_NOT_FOUND) {
        return err_set(e, r, "%s is missing", name);
    }
    if (r == 0 && json_tolerant_check(buf_slice(proof), &value, e) != 0) {
        return err_set(e, ERR_CORRUPT, "%s is not valid JSON", name);
    }
    return r;
}

int ledger_part_read_proven(const char *data, const char *chain, struct slice proof,
                            struct ledger_part *part, struct err *e)
{
    char name[LEDGER_NAME_SIZE], checksum[LEDGER_CHECKSUM_SIZE], path[LEDGER_PATH_SIZE];

    if (!json_member_text(proof, SLICE("part"), name, sizeof name) || strchr(name, '/') != NULL ||
        !json_member_text(proof, SLICE("checksum"), checksum, sizeof checksum)) {
        return err_set(e, ERR_CORRUPT, "the proof does not name a ledger part");
    }
    int r = ledger_part_read(ledger_path(path, data, chain, name), part, e);
    bool pending = r == ERR_NOT_FOUND;
    if (pending) {
        r = ledger_part_read(ledger_path(path, data, chain, LEDGER_PENDING), part, e);
    }
    if (r == ERR_NOT_FOUND || (r == 0 && strcmp(checksum, part->checksum) != 0)) {
        return err_set(e, ERR_CORRUPT, "%s %s", name,
                       pending ? "is missing" : "does not match its proof");
    }
    return r != 0 ? r : pending;
}

/* Step 1 of archival.h. A record is made from the receipt and the proof that it will replace. A
 * package is never split between parts. */
#include "files/ledger/archival.h"
#include "files/ledger/eligible.h"
#include "files/package/delivery_reader.h"
#include "files/package/file_deletion.h"
#include "os/os.h"
#include "store/pipelines/pipelines.h"
#include "json/writer.h"

#define PART_RECORDS    10000
#define PART_TEXT_BYTES (32u << 20)

struct selection {
    struct ledger *ledger;
    const struct archival_request *request;
    struct eligibility eligibility;
    bool count_only;
    int64_t records;
    struct buf lines;
    struct err skipped; /* the last package with a damaged receipt or proof */
};

static void put_delivery(struct buf *b, const struct proof *proof, uint64_t offset)
{
    const struct delivery_plan *plan = &proof->plan;

    jw_object(b, "delivery");
    jw_cstr(b, "sink", plan->to.sink);
    jw_cstr(b, "identifier", plan->identifier);
    jw_uint(b, "offset", offset);
    jw_array(b, "files");
    for (unsigned i = 0; i < DELIVERY_FILES_MAX; i++) {
        jw_object(b, NULL);
        jw_cstr(b, "name", plan->file[i].name);
        jw_uint(b, "size", plan->file[i].size);
        jw_cstr(b, "md5", plan->file[i].digests.md5);
        jw_cstr(b, "sha1", plan->file[i].digests.sha1);
        jw_end_object(b);
    }
    jw_end_array(b);
    jw_time(b, "sent_at", proof->sent_at * 1000);
    jw_time(b, "verified_at", proof->verified_at * 1000);
    jw_end_object(b);
}

static int put_record(struct selection *s, const struct proof *proof,
                      const struct delivery_artifact *file, uint64_t offset, struct err *e)
{
    struct buf *b = &s->lines;
    struct ledger_entry entry;
    struct receipt receipt;
    int r = receipt_load(s->request->uploads, slice_cstr(file->object_id), &receipt, e);

    r = r != 0 ? r : ledger_find(s->ledger, file->object_id, &entry, e);
    if (r != 0) {
        return r;
    }
    if (strcmp(receipt.checksum, file->checksum) != 0 || receipt.size_bytes != file->size_bytes) {
        return err_set(e, ERR_CORRUPT, "its receipt contradicts its proof");
    }
    for (size_t i = 0; i < receipt.json_len; i++) {
        if (receipt.json[i] == '\n') {
            receipt.json[i] = ' '; /* a receipt that was restored by hand may span lines */
        }
    }
    buf_put_cstr(b, "{\"type\":\"record\"");
    jw_cstr(b, "object_id", file->object_id);
    jw_cstr(b, "package_id", proof->plan.package_id);
    jw_cstr(b, "project", file->project);
    jw_cstr(b, "filename", file->filename[0] != '\0' ? file->filename : NULL);
    jw_raw(b, "receipt", slice_of(receipt.json, receipt.json_len));
    put_delivery(b, proof, offset);
    jw_time(b, "purged_at", s->eligibility.purged_at * 1000);
    jw_time(b, "released_at", entry.released_ms);
    ledger_put_storage(b, &proof->plan.to);
    buf_put_cstr(b, "}\n");
    return b->failed ? err_set(e, ERR_NO_MEMORY, "out of memory for the ledger") : 0;
}

static int put_package(struct selection *s, const char *package_id, struct err *e)
{
    struct proof proof;
    uint64_t offset = 0;
    int r = proof_read(s->ledger->data, package_id, &proof, e);

    if (r != 0) {
        return r;
    }
    for (unsigned i = 0; r == 0 && i < proof_count(&proof); i++) {
        r = put_record(s, &proof, proof_member(&proof, i), offset, e);
        offset += proof_member(&proof, i)->size_bytes;
    }
    proof_free(&proof);
    return r;
}

static int add_package(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct selection *s = ctx;
    char id[DELIVERY_PACKAGE_LEN + 1], object_id[UPLOAD_ID_LEN + 1];
    int64_t files = sqlite3_column_int64(row, 1);
    size_t before = s->lines.len;

    delivery_reader_take(id, sizeof id, db_column(row, 0));
    int r = eligibility_check(&s->eligibility, id, files, e);
    if (r <= 0 || s->eligibility.verified_at * 1000 > s->request->verified_by_ms) {
        return r < 0 ? r : 0;
    }
    delivery_reader_take(object_id, sizeof object_id, db_column(row, 2));
    if (file_is_deleted(s->ledger->data, object_id)) { /* it is alone in its package */
        return 0;
    }
    r = s->count_only ? 0 : put_package(s, id, e);
    if (r == ERR_NOT_FOUND || r == ERR_CORRUPT) {
        (void)err_set(&s->skipped, ERR_CORRUPT,
                      "package %.8s has a missing or damaged receipt or proof; run tallyman verify",
                      id);
        s->lines.len = before;
        return 0;
    }
    s->records += files;
    return r != 0 ? r : s->records >= PART_RECORDS || s->lines.len >= PART_TEXT_BYTES;
}

static int select_records(struct selection *s, bool count_only, struct err *e)
{
    s->count_only = count_only;
    s->records = 0;
    return sql_each(s->ledger->db,
                    "SELECT package_id, count(*), min(object_id) FROM releases WHERE chain = ?1"
                    " AND released_ms <= ?2 AND length(package_id) = 64 GROUP BY package_id",
                    SQL_ARGS(SQL_CSTR(s->request->chain), SQL_INT(s->request->released_by_ms)),
                    add_package, s, e);
}

static int write_part(const struct selection *s, const struct archival_head *head, int64_t now_ms,
                      struct err *e)
{
    struct buf header = {0}, bytes = {0};

    buf_put_cstr(&header, "{\"type\":\"ledger\",\"version\":1");
    jw_cstr(&header, "project", s->request->project);
    jw_uint(&header, "sequence", (uint64_t)head->sequence + 1);
    jw_cstr(&header, "previous", head->sequence > 0 ? head->checksum : NULL);
    jw_uint(&header, "created_ms", (uint64_t)now_ms);
    jw_uint(&header, "records", (uint64_t)s->records);
    buf_put_cstr(&header, "}\n");
    bytes.failed = header.failed;
    ledger_compress(buf_slice(&header), &bytes);
    ledger_compress(buf_slice(&s->lines), &bytes);
    int r = ledger_write_file(s->ledger->data, s->request->chain, LEDGER_PENDING, &bytes, e);
    buf_free(&header);
    buf_free(&bytes);
    return r;
}

static int write_pending(struct ledger *l, const struct archival_request *request,
                         const struct archival_head *head, struct err *e)
{
    struct selection s = {.ledger = l, .request = request};
    int64_t now_ms = (int64_t)os_clock_real_ms();
    bool early = now_ms >= head->created_ms && now_ms - head->created_ms < request->interval_ms;
    int r = eligibility_open(&s.eligibility, l->data, request->chain, e);

    r = r != 0 ? r : select_records(&s, early, e);
    if (r == 0 && early && s.records >= PART_RECORDS) {
        r = select_records(&s, false, e);
    }
    if (r == 0 && s.lines.len > 0) {
        r = write_part(&s, head, now_ms, e);
    } else if (r == 0 && s.skipped.code != 0) {
        *e = s.skipped;
        r = e->code;
    }
    eligibility_close(&s.eligibility);
    buf_free(&s.lines);
    return r;
}

int archival_prepare(struct ledger *l, const struct archival_request *request,
                     struct ledger_part *part, struct err *e)
{
    char path[LEDGER_PATH_SIZE];
    struct archival_head head;
    int r = archival_read_head(l, request->chain, &head, e);

    (void)ledger_path(path, l->data, request->chain, LEDGER_PENDING);
    r = r != 0 ? r : ledger_part_read(path, part, e);
    if (r == ERR_NOT_FOUND) {
        r = write_pending(l, request, &head, e);
        r = r != 0 ? r : ledger_part_read(path, part, e);
    }
    if (r == 0 && strcmp(part->previous, head.checksum) != 0) {
        return err_set(e, ERR_CORRUPT, LEDGER_PENDING " does not continue the ledger");
    }
    /* Its writer may have been killed before this sync, and a part must not change once sent. */
    return r != 0 ? r : ledger_sync_chain(l->data, request->chain, e);
}

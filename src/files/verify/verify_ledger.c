/* The ledger: every part matches its proof and continues the previous one, and ledger.sqlite
 * locates exactly the records that it calls archived. The caller holds ledger_lock. */
#include <stdio.h>
#include <stdlib.h>

#include "files/package/delivery_reader.h"
#include "files/verify/verify_parts.h"
#include "store/verify/verify_internal.h"
#include "json/read.h"

/* ---- the files ---- */

static int check_previous(const struct artifact_run *a, const struct ledger_part *part,
                          struct err *e)
{
    char checksum[LEDGER_CHECKSUM_SIZE] = "";
    struct buf proof = {0};
    int r = part->sequence > 1 ? ledger_proof_read(a->data, a->chain, part->sequence - 1, &proof, e)
                               : 0;
    bool known = proof.len == 0 ||
                 json_member_text(buf_slice(&proof), SLICE("checksum"), checksum, sizeof checksum);

    buf_free(&proof);
    if (r == 0 && (!known || strcmp(checksum, part->previous) != 0)) {
        return err_set(e, ERR_CORRUPT, "%s does not continue the previous part", part->name);
    }
    return r;
}

static int check_file(struct artifact_run *a, const char *name)
{
    char path[LEDGER_PATH_SIZE], *tail;
    int64_t sequence = strtoll(name, &tail, 10);
    struct ledger_part part = {0};
    struct buf proof = {0};
    struct err e = {0};
    int r = 0;

    if (strcmp(tail, LEDGER_PROOF_TAIL) == 0) {
        r = ledger_proof_read(a->data, a->chain, sequence, &proof, &e);
        r = r != 0 ? r : ledger_part_read_proven(a->data, a->chain, buf_slice(&proof), &part, &e);
        r = r < 0 ? r : check_previous(a, &part, &e);
        a->out->ledger_parts++;
        a->out->ledger_records += (uint64_t)part.records;
    } else if (strcmp(name, LEDGER_PENDING) == 0) {
        r = ledger_part_read(ledger_path(path, a->data, a->chain, name), &part, &e);
        r = r != 0 ? r : check_previous(a, &part, &e);
    } else if (slice_starts(slice_cstr(name), SLICE("ledger-"))) {
        r = ledger_proof_read(a->data, a->chain, strtoll(strrchr(name, '-') + 1, NULL, 10), &proof,
                              &e);
    } else {
        artifact_remnant(a, ledger_path(path, "", a->chain, "") + 1, name);
    }
    buf_free(&part.bytes);
    buf_free(&proof);
    if (r == ERR_CORRUPT || r == ERR_NOT_FOUND) {
        artifact_tell(a, ARTIFACT_KIND_LEDGER, LEDGER_FOLDER "/%s: %s", a->chain, e.text);
        return 0;
    }
    return r != 0 ? err_set(a->e, r, "%s", e.text) : 0;
}

static int check_chain(struct artifact_run *a, const char *name)
{
    char path[LEDGER_PATH_SIZE];

    if (!ledger_is_chain(a->data, name)) {
        artifact_remnant(a, LEDGER_FOLDER, name);
        return 0;
    }
    a->chain = name;
    return artifact_list(a, ledger_path(path, a->data, name, ""), check_file);
}

/* ---- the database ---- */

struct index_check {
    struct verify_run *run;
    struct ledger ledger;
    int64_t part, located;
};

static int check_record(void *ctx, const struct ledger_record *record, struct err *e)
{
    struct index_check *c = ctx;
    const struct artifact_run *a = c->run->check_ctx;
    struct ledger_entry entry;
    struct receipt receipt;
    int r = ledger_find(&c->ledger, record->object_id, &entry, e);

    c->located += entry.part == c->part && entry.frame_offset == record->frame_offset &&
                  entry.frame_size == record->frame_size;
    if (r == 0 && entry.state != LEDGER_ARCHIVED &&
        artifact_read_receipt(&a->us, record->object_id, &receipt, e) == ERR_NOT_FOUND) {
        verify_tell(c->run, VERIFY_KIND_DELIVERY,
                    "%s has no receipt and is not indexed as archived", record->object_id);
    }
    return r;
}

static int check_indexed_part(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct index_check *c = ctx;
    char chain[LEDGER_CHAIN_SIZE];
    struct ledger_part part = {0};

    c->part = sqlite3_column_int64(row, 0);
    delivery_reader_take(chain, sizeof chain, db_column(row, 1));
    int r = ledger_part_read_proven(c->ledger.data, chain, db_column(row, 2), &part, e);
    if (r == ERR_CORRUPT) {
        verify_tell(c->run, VERIFY_KIND_DELIVERY, "%s: %s", chain, e->text);
        r = 0;
    } else if (r >= 0) {
        r = ledger_each_record(buf_slice(&part.bytes), check_record, c, e);
    }
    buf_free(&part.bytes);
    return r;
}

static int check_database(struct verify_run *v)
{
    const struct artifact_run *a = v->check_ctx;
    struct index_check c = {.run = v, .ledger = {a->data, v->db}};
    int64_t archived = 0;
    bool known;
    int r = verify_head(v, LEDGER_APPLICATION_ID, 1, LEDGER_SCHEMA, &known);

    if (r != 0 || !known) {
        return r;
    }
    r = verify_schema(v, ledger_make_schema);
    r = r != 0 ? r : verify_integrity(v);
    if (r != 0 || v->told.len > 0) {
        return r;
    }
    r = sql_each(v->db, "SELECT id, chain, proof FROM parts", NULL, check_indexed_part, &c, v->e);
    r = r != 0 ? r : db_number(v->db, "SELECT count(*) FROM archived", 0, &archived, v->e);
    if (r == 0 && archived != c.located) {
        verify_tell(v, VERIFY_KIND_DELIVERY, "%lld archived records were not found in their parts",
                    (long long)(archived - c.located));
    }
    return r == ERR_STORE_BUSY ? VERIFY_AGAIN : r;
}

static void report(void *a, const char *text)
{
    artifact_tell(a, ARTIFACT_KIND_LEDGER, LEDGER_FILE ": %s", text);
}

int artifact_check_ledger(struct artifact_run *a)
{
    struct store_verify_result result;
    char path[LEDGER_PATH_SIZE];
    struct os_stat st;
    int r = artifact_list(a, ledger_path(path, a->data, "", ""), check_chain);

    (void)snprintf(path, sizeof path, "%s/" LEDGER_FILE, a->data);
    r = r != 0 ? r : artifact_stat(a, path, &st);
    if (r > 0) {
        r = verify_database(a->data, LEDGER_FILE, check_database, a, report, a, &result, a->e);
    }
    if (r == ERR_CORRUPT) {
        report(a, a->e->text);
        return 0;
    }
    return r;
}

int artifact_is_archived(struct artifact_run *a, const char *id)
{
    int r = ledger_open_read_only(&a->ledger, a->e);

    r = r != 0 ? r : ledger_is_archived(&a->ledger, id, a->e);
    return r == ERR_CORRUPT ? 0 : r; /* artifact_check_ledger reports it */
}

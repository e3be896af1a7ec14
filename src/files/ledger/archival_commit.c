/* Step 4 of archival.h, in one transaction. A package without its proof file was archived before,
 * which is how a lost ledger.sqlite is rebuilt. */
#include <errno.h>
#include <stdio.h>

#include "files/ledger/archival.h"
#include "files/ledger/eligible.h"
#include "files/package/delivery_reader.h"
#include "files/package/file_deletion.h"
#include "os/os.h"
#include "store/pipelines/pipelines.h"

struct commit {
    struct ledger *ledger;
    const char *chain;
    struct ledger_part part;
    int64_t part_id;
    struct eligibility eligibility;
    char package_id[DELIVERY_PACKAGE_LEN + 1]; /* of the previous record */
    int archive;                               /* the decision for that package */
};

static int copy_head(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct archival_head *out = ctx;

    (void)e;
    out->sequence = sqlite3_column_int64(row, 0);
    out->created_ms = sqlite3_column_int64(row, 1);
    delivery_reader_take(out->checksum, sizeof out->checksum, db_column(row, 2));
    return 1;
}

int archival_read_head(struct ledger *l, const char *chain, struct archival_head *out,
                       struct err *e)
{
    *out = (struct archival_head){0};
    return sql_each(l->db,
                    "SELECT sequence, created_ms, checksum FROM parts WHERE chain = ?1"
                    " ORDER BY sequence DESC LIMIT 1",
                    SQL_ARGS(SQL_CSTR(chain)), copy_head, out, e);
}

/* 1, 0 or an error. A release made again after the part was written starts a new grace period. */
static int should_archive(struct commit *c, struct err *e)
{
    char path[LEDGER_PATH_SIZE];
    int64_t released = 0;
    struct os_stat st;

    (void)snprintf(path, sizeof path, "%s/" PROOF_FOLDER "/%s" PROOF_TAIL, c->ledger->data,
                   c->package_id);
    int r = os_stat(path, &st);
    if (r != 0) {
        return r == -ENOENT ? 1 : err_os(e, r, "stat", path);
    }
    r = sql_numbers(
        c->ledger->db,
        "SELECT count(*) FROM releases WHERE chain = ?1 AND package_id = ?2"
        " AND released_ms < ?3",
        SQL_ARGS(SQL_CSTR(c->chain), SQL_CSTR(c->package_id), SQL_INT(c->part.created_ms)),
        &released, e);
    return r != 0 ? r : eligibility_check(&c->eligibility, c->package_id, released, e);
}

static int commit_record(void *ctx, const struct ledger_record *record, struct err *e)
{
    struct commit *c = ctx;

    if (file_is_deleted(c->ledger->data, record->object_id)) {
        return 0; /* it has no proof either, but keeps its receipt */
    }
    if (strcmp(c->package_id, record->package_id) != 0) {
        memcpy(c->package_id, record->package_id, sizeof c->package_id);
        c->archive = should_archive(c, e);
    }
    if (c->archive <= 0) {
        return c->archive;
    }
    int r = sql_run(c->ledger->db, "REPLACE INTO archived VALUES(?1, ?2, ?3, ?4)",
                    SQL_ARGS(SQL_CSTR(record->object_id), SQL_INT(c->part_id),
                             SQL_INT(record->frame_offset), SQL_INT(record->frame_size)),
                    e);
    r = r != 0 ? r
               : sql_run(c->ledger->db, "REPLACE INTO removals VALUES(?1, ?2)",
                         SQL_ARGS(SQL_CSTR(record->package_id), SQL_CSTR(record->object_id)), e);
    return r != 0 ? r : ledger_withdraw(c->ledger, record->object_id, e);
}

static int commit_part(struct commit *c, struct slice proof, struct err *e)
{
    const struct ledger_part *part = &c->part;
    int r = eligibility_open(&c->eligibility, c->ledger->data, c->chain, e);

    r = r != 0 ? r : ledger_begin(c->ledger, e);
    r = r != 0 ? r
               : sql_run(c->ledger->db, "INSERT INTO parts VALUES(NULL, ?1, ?2, ?3, ?4, ?5, ?6)",
                         SQL_ARGS(SQL_CSTR(c->chain), SQL_INT(part->sequence), SQL_CSTR(part->name),
                                  SQL_CSTR(part->checksum), SQL_INT(part->created_ms),
                                  SQL_TEXT(proof)),
                         e);
    c->part_id = sqlite3_last_insert_rowid(c->ledger->db);
    r = r != 0 ? r : ledger_each_record(buf_slice(&part->bytes), commit_record, c, e);
    eligibility_close(&c->eligibility);
    return ledger_end(c->ledger, r, e);
}

/* The proof is synced first, in case its writer was killed before doing so. */
static int rename_pending(const struct commit *c, struct err *e)
{
    char from[LEDGER_PATH_SIZE], to[LEDGER_PATH_SIZE];
    int r = ledger_sync_chain(c->ledger->data, c->chain, e);

    if (r != 0) {
        return r;
    }
    r = os_rename(ledger_path(from, c->ledger->data, c->chain, LEDGER_PENDING),
                  ledger_path(to, c->ledger->data, c->chain, c->part.name));
    return r != 0 ? err_os(e, r, "rename", from) : 0;
}

int archival_commit(struct ledger *l, const char *chain, struct err *e)
{
    struct commit c = {.ledger = l, .chain = chain};
    struct archival_head head;
    struct buf proof = {0};
    int r = archival_read_head(l, chain, &head, e);

    r = r != 0 ? r : ledger_proof_read(l->data, chain, head.sequence + 1, &proof, e);
    if (r == ERR_NOT_FOUND) {
        return 0;
    }
    r = r != 0 ? r : ledger_part_read_proven(l->data, chain, buf_slice(&proof), &c.part, e);
    if (r >= 0 && strcmp(c.part.previous, head.checksum) != 0) {
        r = err_set(e, ERR_CORRUPT, "%s does not continue the ledger", c.part.name);
    }
    r = r == 1 ? rename_pending(&c, e) : r;
    r = r != 0 ? r : ledger_sync_chain(l->data, chain, e);
    r = r != 0 ? r : commit_part(&c, buf_slice(&proof), e);
    buf_free(&c.part.bytes);
    buf_free(&proof);
    return r != 0 ? r : 1;
}

/* bucket: reads and writes the objects below the prefix of an off-site backup.
 *
 *   blocks/NAME         up to BLOCK_BYTES of a file, from a multiple of that offset
 *   files/NAME          the SHA-256 of each block of a file that has several
 *   backups/NNNNNNNNNN  a header line and backup.json; writing it is the commit
 *   damaged/NNNNNNNNNN  a reader found that backup damaged
 *
 * Blocks and indexes are named after the SHA-256 of their block or file, which backup.json lists.
 * No object is overwritten. Everything blocks, and one thread calls it. */
#ifndef OFFSITE_BUCKET_H
#define OFFSITE_BUCKET_H

#include "backup/backup_list.h"
#include "backup/offsite/name_set.h"
#include "backup/offsite/object.h"
#include "net/key_file.h"
#include "net/s3.h"

#define BLOCK_BYTES       (256u << 10)
#define INDEX_BYTES_MAX   (1u << 30) /* enough for a file of 8 TiB */
#define BUCKET_CLIENTS    4
#define BATCH_TRANSFERS   32
#define BUCKET_PREFIX_MAX 800
#define OBJECT_PATH_BYTES 80

/* As given on the command line. */
struct offsite_target {
    const char *url; /* s3://BUCKET[/PREFIX] */
    const char *endpoint, *region, *credentials_file;
    const char *key_file; /* NULL: no encryption */
    bool path_style;
    uint64_t retry_s;
};

enum object_kind { OBJECT_BLOCK, OBJECT_INDEX };

struct object_id {
    enum object_kind kind;
    uint8_t name[SHA256_LEN];
};

enum transfer_kind {
    TRANSFER_GET,
    TRANSFER_PUT,
    TRANSFER_REPAIR, /* reads it back, and replaces it unless it equals `plain` */
    TRANSFER_DELETE
};

struct block_transfer {
    enum transfer_kind kind;
    struct object_id id;
    struct buf plain;
    size_t sent_bytes; /* 0 if the bucket had it */
    struct err error;
};

struct bucket {
    const char *url;
    struct s3_location location;
    char prefix[BUCKET_PREFIX_MAX + 2]; /* empty, or with a final slash */
    struct archive_keys credentials;
    struct object_keys keys;
    struct s3 *clients[BUCKET_CLIENTS];
    struct block_transfer batch[BATCH_TRANSFERS];
    unsigned batch_count;
    uint64_t sent_objects, sent_bytes, repaired_objects;
};

/* Checks the options without reading a file or sending a request. ERR_USAGE. */
int bucket_check(const struct offsite_target *target, struct err *e) MUST_CHECK;
int bucket_open(struct bucket **out, const struct offsite_target *target, struct err *e) MUST_CHECK;
void bucket_close(struct bucket *b);

/* ---- single objects, by their path below the prefix ---- */
/* ERR_CONFLICT if it exists. A store without conditional writes may rewrite a block or index. */
int bucket_put(const struct bucket *b, struct s3 *client, const char *path, struct slice plain,
               size_t *sent_bytes, struct err *e) MUST_CHECK;
/* ERR_NOT_FOUND, or an error of object_decode. */
int bucket_get(const struct bucket *b, struct s3 *client, const char *path, size_t plain_max,
               struct buf *plain, struct err *e) MUST_CHECK;
int bucket_delete(const struct bucket *b, struct s3 *client, const char *path,
                  struct err *e) MUST_CHECK;
/* Calls fn with the rest of each key in the folder, which ends with a slash. */
int bucket_list(struct bucket *b, const char *folder, s3_key_fn *fn, void *ctx,
                struct err *e) MUST_CHECK;

/* ---- blocks.c: blocks and indexes ---- */
uint64_t blocks_in(uint64_t file_bytes);
struct object_id object_id_of(const struct bucket *b, enum object_kind kind,
                              const uint8_t digest[SHA256_LEN]);
struct short_name object_short_name(const struct object_id *id);
void object_path(const struct object_id *id, char out[OBJECT_PATH_BYTES]);
/* Keys of any other form are skipped, so they are never deleted. */
typedef int object_fn(void *ctx, const struct object_id *id, struct err *e);
int blocks_list(struct bucket *b, object_fn *fn, void *ctx, struct err *e) MUST_CHECK;
/* Replaces `out` with the SHA-256 of each block of a file. ERR_CORRUPT: its index is bad. */
int blocks_of_file(struct bucket *b, const struct backup_entry *file, struct buf *out,
                   struct err *e) MUST_CHECK;
/* Adds a transfer to the batch, which must have room. */
struct block_transfer *blocks_add(struct bucket *b, enum transfer_kind kind,
                                  const struct object_id *id);
/* Runs the batch on all clients and empties it; results stay in b->batch until the next addition.
 * Returns the first error. A GET of a missing or damaged object gives ERR_CORRUPT. */
int blocks_run(struct bucket *b, struct err *e) MUST_CHECK;

/* ---- snapshot.c: the objects in backups/ ---- */
struct snapshot {
    uint64_t number;
    uint64_t started_ms;
    uint64_t verified; /* the number of the latest backup that was verified in full */
    uint64_t keep_days;
    struct buf text;            /* the whole object */
    struct slice list;          /* its backup.json */
    struct backup_about about;  /* from that list */
    uint8_t digest[SHA256_LEN]; /* of `text` */
};

struct snapshot_numbers {
    uint64_t *items; /* newest first; the caller frees it */
    size_t count;
};

int snapshot_list(struct bucket *b, struct snapshot_numbers *out, struct err *e) MUST_CHECK;
/* The largest backup.json that snapshot_build accepts. */
size_t snapshot_list_max(void);
#define SNAPSHOT_LIST_REMEDY "archive file records in the ledger (docs/guides/ledger.md)"
/* Fills the text, list and digest from the other fields and the file backup.json. */
int snapshot_build(struct snapshot *s, const char *list_path, struct err *e) MUST_CHECK;
/* Fills the other fields from the number and the text. ERR_CORRUPT, ERR_UNSUPPORTED. */
int snapshot_parse(struct snapshot *s, struct err *e) MUST_CHECK;
/* Number 0 is the latest. ERR_NOT_FOUND, ERR_CORRUPT. Call snapshot_free in any case. */
int snapshot_get(struct bucket *b, uint64_t number, struct snapshot *out, struct err *e) MUST_CHECK;
/* ERR_REFUSED if another writer took the number. */
int snapshot_commit(struct bucket *b, const struct snapshot *s, struct err *e) MUST_CHECK;
int snapshot_delete(struct bucket *b, uint64_t number, struct err *e) MUST_CHECK;
void snapshot_free(struct snapshot *s);

#endif

/* What the files of the export pipeline share. */
#ifndef PIPELINE_EXPORT_INTERNAL_H
#define PIPELINE_EXPORT_INTERNAL_H

#include "events/clickhouse/statement.h"
#include "net/s3.h"
#include "pipeline/export.h"
#include "store/pipelines/exports.h"

#define EXPORT_OBJECT_MAX   (256u << 20) /* leaves room for heavily escaped JSON */
#define EXPORT_MANIFEST_MAX (16u << 20)

struct export_bucket {
    struct export_settings settings;
    char root[EXPORT_ROOT_SIZE]; /* "PREFIX/PIPELINE/" */
    struct s3 *s3;
};

#define EXPORT_COUNTED_MAX 128

/* The events of consecutive windows with one mark, counted before a check for losses. A window that
 * yields as many rows needs no check of its own, so the windows of a backlog share one. */
struct export_counts {
    int64_t start_ms, end_ms; /* end_ms is 0 until the check has passed */
    int64_t mark;
    int64_t events[EXPORT_COUNTED_MAX];
};

/* Kept between steps, but not across a restart. */
struct export_state {
    int64_t probed_version, verified_version;
    int64_t file_rows;  /* the most rows to try for the next file; 0: the default */
    unsigned rollbacks; /* reconcile_rollbacks before the window's first file was read */
    struct export_counts counts;
};

/* One step of one pipeline. */
struct export_step {
    struct pipeline_run *run;
    struct export_state *state;
    struct export_bucket bucket;
    struct export_run window;
    char folder[EXPORT_ROOT_SIZE + 20]; /* the root and "WINDOW/" */
};

struct export_file {
    struct buf bytes;
    int64_t rows;                    /* 0: the window has no more */
    char cursor[2 * POSITION_BYTES]; /* for window.last_uuid */
};

/* ---- export_bucket.c ---- */
/* The credentials are borrowed. The caller closes out->s3. */
int export_bucket_open(struct export_bucket *out, const struct pipeline *row,
                       struct slice credentials, s3_transport_fn *transport, void *ctx,
                       struct err *e) MUST_CHECK;
struct relay_request export_relay_request(const struct s3_message *message);
/* Tries every permission an export needs. ERR_UNSUPPORTED: conditional writes are ignored. */
int export_bucket_probe(const struct export_bucket *bucket, struct err *e) MUST_CHECK;
/* Downloads an object. ERR_CHECKSUM_MISMATCH: it is absent or has another hash. */
int export_bucket_verify(const struct export_bucket *bucket, const char *key, const char *sha256,
                         struct err *e) MUST_CHECK;

/* ---- export_rows.c ---- */
/* Encodes and validates the rows after window.last_uuid that fit one file. The caller frees
 * out->bytes. ERR_ENGINE_UNAVAILABLE: a query failed, or its result may be incomplete.
 * ERR_CHECKSUM_MISMATCH: the earlier files lack rows. */
int export_next_file(struct export_step *x, struct export_file *out, struct err *e) MUST_CHECK;
/* Whether ClickHouse has applied a mutation to the window that its files may lack. */
int export_is_outdated(struct export_step *x, bool *outdated, struct err *e) MUST_CHECK;

/* ---- export_manifest.c ---- */
void export_manifest_put(struct buf *out, const struct export_step *x);
/* Takes the window's mark and totals from another instance's manifest, once its files verify.
 * ERR_CONFLICT: it cannot be adopted. */
int export_manifest_adopt(struct export_step *x, struct slice manifest, struct err *e) MUST_CHECK;
/* Verifies the files that an unpublished window has uploaded. ERR_CHECKSUM_MISMATCH. */
int export_verify_uploaded(const struct export_step *x, struct err *e) MUST_CHECK;
/* Deletes the window's data files that the published manifest does not list. */
int export_remove_unlisted(const struct export_step *x, struct slice manifest,
                           struct err *e) MUST_CHECK;

#endif

/* offsite: backups in an S3 bucket. A run makes an ordinary backup in DATA/offsite/copy, uploads
 * the blocks that the bucket lacks, and commits by writing a snapshot (bucket.h).
 *
 * A full run verifies the whole copy, compares it with a listing of the bucket and deletes unused
 * blocks. The runs in between trust what the last one found, unless health.c finds damage, which
 * makes a run full and has it read back every object. */
#ifndef OFFSITE_OFFSITE_H
#define OFFSITE_OFFSITE_H

#include "backup/backup.h"
#include "backup/offsite/bucket.h"

#define OFFSITE_DIR      "offsite"
#define OFFSITE_COPY_DIR OFFSITE_DIR "/copy"

struct offsite_options {
    uint64_t verify_every_s; /* between full runs */
    uint64_t keep_days;      /* used if keep_days_given; else that of the latest backup */
    bool keep_days_given, replace;
    bool scheduled; /* one of the runs of --every */
};

/* What is wrong with a bucket although a backup was made. The values are stored. */
enum offsite_fault { FAULT_DAMAGED = 1, FAULT_VANISHED = 2, FAULT_UNDELETED = 4 };

struct offsite_result {
    struct backup_about about;
    uint64_t started_ms, keep_days;
    uint64_t previous_ms; /* when the bucket's backup before this one started, or 0 */
    uint64_t sent_objects, sent_bytes, repaired_objects;
    uint64_t faults; /* found since the last full run began */
    bool full, versioned;
    bool list_half_full;    /* of snapshot_list_max */
    struct err prune_error; /* the backup is committed regardless */
};

/* What the status calls a bucket. Two providers may have one of the same name. */
#define OFFSITE_NAME_BYTES 2048
void offsite_name(const struct offsite_target *target, char out[OFFSITE_NAME_BYTES]);

/* The errors of backup_run and of the S3 client. After a failure, earlier backups are intact. */
int offsite_backup(const struct offsite_target *to, const char *data,
                   const struct client_target *server, const struct offsite_options *options,
                   struct offsite_result *out, struct err *e) MUST_CHECK;

/* ---- download.c; a number of 0 selects the latest backup ---- */
int offsite_restore(const struct offsite_target *from, uint64_t number, const char *data,
                    const struct restore_options *options, struct restore_result *out,
                    struct err *e) MUST_CHECK;
/* Downloads a backup and checks the SHA-256 of every file, without writing anything. */
int offsite_verify(struct bucket *b, uint64_t number, struct backup_about *about,
                   struct err *e) MUST_CHECK;
/* A backup directory in DATA/offsite that holds only the engine's files and, if requested,
 * tallyman.sqlite, for recovery_stage. */
struct offsite_fetch {
    char dir[BACKUP_FULL_MAX];
    uint64_t number; /* in the bucket */
    int lock;
};
/* Call offsite_fetch_end in any case, which removes the directory. */
int offsite_fetch_engine(struct offsite_fetch *out, const struct offsite_target *from,
                         uint64_t number, const char *data, bool with_database,
                         struct err *e) MUST_CHECK;
void offsite_fetch_end(struct offsite_fetch *f);
/* Removes what an interrupted recovery left, which may hold events that were erased since. */
void offsite_fetch_sweep(const char *data);

/* ---- state.c: what a data directory knows about one endpoint, bucket and prefix ---- */
#define STATE_NAME_BYTES 48
struct offsite_state {
    char dir[BACKUP_FULL_MAX];
    char file[STATE_NAME_BYTES], names_file[STATE_NAME_BYTES], recent_file[STATE_NAME_BYTES];
    /* Digests of the snapshot that it last wrote or was restored from, and of one that it was about
     * to write. The bucket's latest must be one of them. */
    uint8_t last[SHA256_LEN], next[SHA256_LEN];
    uint64_t number, verified, keep_days; /* of the one that it last wrote, or 0 */
    uint64_t full_ms;   /* when the last full run started; 0: the next run must be one */
    uint64_t full_runs; /* selects the objects to read back */
    uint64_t backups;   /* that the bucket had after the last run, or a lower bound */
    uint64_t reports;   /* of damage, that it had then */
    uint64_t faults;
    uint64_t read_all; /* not 0 until a full run has read back every object */
};
/* Creates DATA/offsite. A missing or malformed file gives an empty state. */
int offsite_state_open(struct offsite_state *s, const char *data, const struct bucket *b,
                       struct err *e) MUST_CHECK;
int offsite_state_save(const struct offsite_state *s, struct err *e) MUST_CHECK;
enum state_claim { CLAIM_NONE, CLAIM_RESTORED, CLAIM_WROTE };
/* How this directory knows the snapshot. The states of other endpoints count too, because the
 * bucket may have been moved; *s then starts afresh. */
enum state_claim offsite_state_claim(struct offsite_state *s, const uint8_t digest[SHA256_LEN]);

/* ---- release.c ---- */
/* Removes the data of the local copy, unless a run holds the lock or was refused. Returns whether
 * it removed any. */
bool offsite_release_copy(const char *data);

/* ---- health.c ---- */
/* Adds to *faults, and sets state->read_all after damage. `latest` may be NULL. */
int offsite_check_health(struct bucket *b, const struct snapshot *latest,
                         struct offsite_state *state, uint64_t *faults, struct err *e) MUST_CHECK;
int offsite_count_backups(struct bucket *b, uint64_t *count, struct err *e) MUST_CHECK;
/* Makes the next run, on whichever machine, read back every object. */
void offsite_report_damage(struct bucket *b, uint64_t number);

/* ---- upload.c ---- */
struct offsite_upload {
    struct bucket *bucket;
    const char *tree;
    bool full, read_all;
    uint64_t full_runs;
    const struct name_set *expected; /* in a full run: a missing one counts as damaged */
    /* Objects that are in the bucket and that the backups since the last full run use. With each
     * index it has that file's blocks. Invalid after a failure. */
    struct name_set *used;
};
int offsite_upload(const struct offsite_upload *u, struct slice list, struct err *e) MUST_CHECK;

/* ---- prune.c ---- */
/* Deletes the snapshot, if any, that `latest` has pushed out of the most recent ones. It downloads
 * none, and uses the local summaries if they were saved after the snapshot `previous`. */
int offsite_expire(struct bucket *b, const struct offsite_state *state,
                   const struct snapshot *latest, const uint8_t previous[SHA256_LEN],
                   struct err *e) MUST_CHECK;
/* Deletes all expired snapshots, then the objects that no other uses, and renews the summaries.
 * `used` has the objects of `latest`, and receives the rest. */
int offsite_prune(struct bucket *b, const struct offsite_state *state,
                  const struct snapshot *latest, struct name_set *used, struct err *e) MUST_CHECK;

#endif

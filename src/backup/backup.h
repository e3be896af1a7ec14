/* backup: a copy of a whole data directory, at a position, beside the server that works on it
 * (docs/OPERATING.md, section 5; FORMAT.md, "A backup"), and the way back.
 *
 *   BACKUP/backup.json    what is in it and where it stands; that it is there is the commit
 *   BACKUP/tree-NNNNNN/   a data directory; what did not change since the last one is a second name
 *                         of the same file
 *   BACKUP/backup-NNNNNN.json   the list of an older backup that is retained
 *   BACKUP/lock           one backup at a time
 *
 * Everything blocks; one thread. */
#ifndef BACKUP_BACKUP_H
#define BACKUP_BACKUP_H

#include "backup/backup_list.h"
#include "backup/summary.h"
#include "client/client.h"
#include "events/parts/city_hash.h"
#include "os/late_sync.h"
#include "store/restore/carried.h"
#include "store/restore/restored.h"
#include "term/progress.h"

#define BACKUP_ROOT_MAX 4096
#define BACKUP_FULL_MAX (BACKUP_ROOT_MAX + BACKUP_PATH_MAX + 64)
#define BACKUP_KEEP     7 /* the default of --keep; see backup_retention.c */
#define BACKUP_LOCK     "lock"
#define BACKUP_HEAD_KEY "head.key"
#define RESTORE_MARKER  "restoring" /* in a data directory: a restore that has not ended */

#define BACKUP_ENGINE_HINT                                   \
    "Retry when the engine runs, or stop the server first. " \
    "Remove engine/ only after a move to an external ClickHouse"

/* One file of the last backup: what may be kept of it. */
struct backup_known {
    uint8_t name[16]; /* first half of the SHA-256 of its path */
    uint64_t size;
    uint8_t sha256[SHA256_LEN];
};

/* One file of a part in the last backup. Any mutation renames every part, so it is known by its
 * content too. */
struct backup_part_file {
    uint64_t size;
    uint8_t sha256[SHA256_LEN];
    size_t path_at; /* in part_paths */
};

/* See backup_part_hashes.c. Start with {}, and free `file`. */
struct backup_part_hashes {
    struct backup_part_hash *file;
    size_t count, cap;
    bool sorted;
};

struct backup_options {
    uint64_t keep; /* backups to retain; 0: as many as the previous run retained */
    bool replace;  /* commit even if the source does not continue the previous backup */
    bool staging;  /* the copy lies in the data directory, and shares its immutable files */
    bool served;   /* a server must run: a backup of a stopped one would keep it from starting */
    bool quick;    /* trust the previous copy, and verify only the history appended since */
};

/* Damage to uploads and their records, which does not prevent a backup of everything else. */
struct file_violations {
    uint64_t count;
    struct buf text;  /* one line each, up to a limit */
    const char *verb; /* the command that prints them; NULL for backup */
};

struct backup {
    struct backup_options options;
    struct backup_about last; /* the previous backup; number 0 if there is none */
    const char *data;
    bool live;   /* a server works on it */
    int data_fd; /* its lock, held shared while none does; -1 */
    struct client_target target;
    char dir[BACKUP_ROOT_MAX];
    int dir_fd; /* its lock */
    char tree[BACKUP_ROOT_MAX + BACKUP_TREE_MAX + 1];
    char old_tree[BACKUP_ROOT_MAX + BACKUP_TREE_MAX + 1]; /* "": there is no last backup */
    struct backup_known *known;                           /* sorted by name */
    size_t known_count, known_cap;
    struct backup_part_file *part_files; /* sorted by size, then by SHA-256 */
    size_t part_count, part_cap;
    struct buf part_paths; /* with their NULs */
    struct backup_part_hashes part_hashes;
    struct backup_writer list;
    struct backup_about about;
    struct late_sync small_files; /* of the tree */
    struct buf directories;       /* of the tree: paths with their NULs, to be synced */
    char *piece;                  /* two mebibytes: for a file, and for what it is compared with */
    struct progress progress;
    bool overwrites;     /* it takes over the databases of the previous staging copy */
    bool refused;        /* by the lineage check */
    bool data_disk_full; /* the space that is lacking is not the backup directory's */
    bool made_dir;       /* `dir` did not exist */
    bool named;          /* the list may name the new tree: it stays, whatever fails */
    uint64_t moved;      /* bytes, for progress */
    uint64_t copied_files, copied_bytes, kept_files, kept_bytes;
    struct file_violations violations;
    bool history_cut;        /* as the running server reports it */
    bool engine_expected;    /* the server runs an engine, which may still be starting */
    struct err engine_error; /* why the engine's data was left out */
    struct err surplus_kept; /* why no older backup was removed to make room */
    struct err prune_error;  /* why expired backups remain after the commit */
    uint64_t removed_early;  /* backups that went to make room */
    bool list_lost;          /* backup.json is damaged or missing, so `last` is an older backup */
    uint64_t unlisted;       /* the number of the tree that it described, or 0 */
    bool measuring;          /* backup_measure runs: nothing is written */
    uint64_t measured_bytes;
    char damaged_copy[160]; /* below `dir`: the first file that differs from its list, or "" */
};

/* Makes a backup of data in dir. 0: it is committed, and *b says what is in it; backup_free it in
 * any case. ERR_USAGE: dir cannot be used for it. ERR_LOCKED: another one is being made there.
 * ERR_CORRUPT: the copy is damaged (e->text). ERR_REFUSED: it would be without
 * the engine's data, and the last one, which it would replace, is with it; or it does not continue
 * the last one. ERR_CONNECT, ERR_IO, ERR_NO_SPACE, ERR_NO_MEMORY. After a failure the last backup
 * is as good as before, except that a staging copy may have lost its databases. */
int backup_run(struct backup *b, const char *data, const char *dir,
               const struct client_target *target, const struct backup_options *options,
               struct err *e) MUST_CHECK;
void backup_free(struct backup *b);

/* ---- backup_copy.c: files, one by one ---- */
enum backup_kind {
    BACKUP_FRESH, /* copied each time */
    BACKUP_SMALL, /* read, and kept when the last backup has the same */
    /* The rest are never changed in place, so a staging copy links them. */
    BACKUP_FIXED, /* its name says its content: kept by name and size when the last one is sound */
    BACKUP_GENERATION, /* the same, but the caller has not verified it */
    BACKUP_PART        /* as BACKUP_SMALL, but also kept from under another name */
};
/* Copies DATA/path, or its first `limit` bytes, into the tree, synced. Fills *out, for backup_put;
 * *kept: it is the last backup's file. ERR_NOT_FOUND: there is no such file. ERR_NOT_READY: it is
 * shorter than limit. ERR_REFUSED: a link or a socket. */
#define BACKUP_ALL UINT64_MAX
int backup_copy(struct backup *b, const char *path, enum backup_kind kind, uint64_t limit,
                struct backup_entry *out, bool *kept, struct err *e) MUST_CHECK;
/* Whether the last backup has a file of this name and size. */
bool backup_knows(const struct backup *b, const char *path, uint64_t size);
/* As backup_copy, of DATA/from. */
int backup_copy_from(struct backup *b, const char *from, const char *path, enum backup_kind kind,
                     uint64_t limit, struct backup_entry *out, bool *kept,
                     struct err *e) MUST_CHECK;
/* The same for the first bytes of an open file, always copied, with mode 0600. */
int backup_copy_open(struct backup *b, int fd, const char *path, uint64_t size,
                     struct backup_entry *out, struct err *e) MUST_CHECK;
/* Writes bytes as a new file of the tree, synced. */
int backup_write(struct backup *b, const char *path, struct slice bytes, struct backup_entry *out,
                 struct err *e) MUST_CHECK;
/* Hashes a file that is in the tree already, for backup_put. */
int backup_hash(struct backup *b, const char *path, struct backup_entry *out,
                struct err *e) MUST_CHECK;
/* It belongs to the backup. */
void backup_put(struct backup *b, const struct backup_entry *entry, bool kept);
/* Both. */
int backup_take(struct backup *b, const char *path, enum backup_kind kind, uint64_t limit,
                struct err *e) MUST_CHECK;
/* Makes the directory in the tree, with the mode that it has. ERR_NOT_FOUND. */
int backup_directory(struct backup *b, const char *path, struct err *e) MUST_CHECK;
/* The same, with the mode of DATA/from. */
int backup_directory_from(struct backup *b, const char *from, const char *path,
                          struct err *e) MUST_CHECK;
/* Removes a file of the tree that was not put. */
void backup_drop(struct backup *b, const char *path);
/* Removes everything below a path, and itself; what is not there is no failure. */
int backup_remove(const char *path, struct err *e) MUST_CHECK;
/* ROOT/path into out. ERR_IO: too long. */
int backup_join(char out[BACKUP_FULL_MAX], const char *root, const char *path,
                struct err *e) MUST_CHECK;
/* 1 if ROOT/path exists, 0 if not, or an error. */
int backup_exists(const char *root, const char *path, struct err *e) MUST_CHECK;
/* ERR_NO_SPACE if a copy of this size would take disk space that capture needs. */
int backup_check_space(const struct backup *b, uint64_t bytes, struct err *e) MUST_CHECK;
/* Counts a file or directory that a copy would write, while `measuring`. */
void backup_count_space(struct backup *b, uint64_t bytes);
void backup_moved(struct backup *b, uint64_t bytes);

/* Sets `live`, or holds the data directory's lock so that no server starts. */
int backup_find_server(struct backup *b, struct err *e) MUST_CHECK;

/* ---- the stores, in the order of backup.c ---- */
int backup_journal(struct backup *b, struct err *e) MUST_CHECK;
int backup_database(struct backup *b, const char *name, struct err *e) MUST_CHECK;
uint64_t backup_database_bytes_max(const struct backup *b, const char *name);
/* ERR_NO_SPACE unless its copy fits, if `overwrites` in the place of the previous one. */
int backup_database_fits(const struct backup *b, const char *name, bool overwrites,
                         struct err *e) MUST_CHECK;
int backup_artifacts(struct backup *b, struct err *e) MUST_CHECK;
/* The name of a database or folder that backup_artifacts copies. nullptr follows the last. */
const char *backup_artifact_store(size_t i, bool *is_database);
int backup_engine(struct backup *b, struct err *e) MUST_CHECK;
/* Of a data directory: a connection to its engine, and the lock on the engine's data, which lasts
 * until *fd is closed. */
struct net;
int backup_open_engine(const char *data, struct net **n, struct err *e) MUST_CHECK;
int backup_lock_engine(const char *data, uint64_t wait_s, int *fd, struct err *e) MUST_CHECK;
/* Runs a statement. `out` may be NULL, or gets the start of the result. */
#define ENGINE_RESULT_BYTES 200
#define ENGINE_SLOW_MS      (24u * 3600 * 1000)
int backup_ask_engine(struct net *n, const char *sql, unsigned timeout_ms, char *out,
                      struct err *e) MUST_CHECK;

/* ---- backup_part_files.c ---- */
/* Notes an entry of the last list, if it is a file of the engine's tables. Sort after the last. */
int backup_note_part_file(struct backup *b, const struct backup_entry *entry,
                          struct err *e) MUST_CHECK;
void backup_sort_part_files(struct backup *b);
/* The path of such a file in the last backup, or nullptr. Without `sha256`, any of that size. */
const char *backup_find_part_file(const struct backup *b, uint64_t size, const uint8_t *sha256);

/* ---- backup_part_hashes.c ---- */
/* `path` is the file's full path, and begins with the tree's. */
void backup_note_part_hash(struct backup_part_hashes *hashes, const char *path, uint64_t size,
                           struct city128 hash);
/* Whether every file in the part's checksums.txt was noted with that size and checksum. */
bool backup_part_matches_hashes(struct backup_part_hashes *hashes, const char *dir);

/* ---- backup_parts.c: each returns ERR_CORRUPT if delivered events are missing or damaged ---- */
/* Of the data directory, by its inventory and the sizes of files. */
int backup_check_engine(const struct backup *b, struct err *e) MUST_CHECK;
/* Sets `captured` and `held` from a copy. `external`: its server used an external ClickHouse. */
void backup_count_events(const char *tree, bool external, struct backup_about *about);
/* Of a copy, by the checksums of every part. It reads those that do not match `hashes`. If events
 * are lost, *lost gets the error too. */
int backup_prove_parts(const char *tree, struct backup_part_hashes *hashes, struct err *lost,
                       struct err *e) MUST_CHECK;
/* Has the running server check its parts, so that its status lists what the copy's proof found. */
void backup_tell_server_of_loss(const struct backup *b);
/* Returns r unless *lost is set. Then *e says what to do about that loss in the data directory. */
int backup_add_remedy(int r, const struct err *lost, struct err *e) MUST_CHECK;

/* ---- backup_prove.c ---- */
/* What `tallyman verify` checks but for files, of a directory nobody works on; fills the position.
 * *includes is true if the history passes through the position of `earlier`. ERR_CORRUPT: the first
 * violation. For `hashes` and *lost, see backup_prove_parts. */
int backup_prove(const char *data, struct backup_about *about, const struct backup_about *earlier,
                 bool *includes, struct backup_part_hashes *hashes, struct err *lost,
                 struct err *e) MUST_CHECK;

/* Checks the files, and adds what it finds to *found. */
int backup_prove_files(const char *data, bool sizes_only, struct file_violations *found,
                       struct err *e) MUST_CHECK;
/* Prints and counts a violation, unless the id before its colon has one already. */
void backup_add_violation(struct file_violations *found, const char *text);

/* ---- backup_extend.c ---- */
/* Fills the position of the new copy. False if its history cannot be shown to continue the previous
 * one; backup_prove then finds the reason. */
bool backup_extend_position(struct backup *b);
/* Whether the data directory's history has the previous backup's last event, at the same position.
 * It reads no file of that backup, which may be damaged. */
bool backup_history_reaches_last(const struct backup *b);
/* Compares only sizes, so the padding of a running server's tail can hide a small loss. */
bool backup_history_is_shorter(const char *data, const char *tree);

/* ---- backup_lineage.c ---- */
/* ERR_REFUSED if the new tree has lost something that the previous backup holds. */
int backup_check_lineage(struct backup *b, bool history_continues, struct err *e) MUST_CHECK;
/* The same check of the data directory itself, before anything is copied. */
int backup_check_source(struct backup *b, struct err *e) MUST_CHECK;
/* The same, before a staging copy is overwritten. It is also
 * false in doubt, and if that copy has no record. The finished copy is checked in either case. */
bool backup_source_continues(struct backup *b, bool history_continues);
/* After the commit: ends a refusal that --replace has overruled. */
void backup_remove_mark(const struct backup *b);
/* Writes the record of a new staging copy. A database that has no schema yet gets none. */
int backup_save_lineage(const struct backup *b, struct err *e) MUST_CHECK;
/* Whether a run was refused since the staging copy in `dir` was made, or `data` fails the check
 * now. That check omits receipts, and compares only the length of the history. */
bool backup_lineage_refused(const char *dir, const char *tree, const char *data);
/* Whether a file at the top of a staging copy must stay: the check reads it, or it is a database
 * that the one in `data` does not continue. */
bool backup_lineage_needs(const char *tree, const char *data, const char *name);

/* ---- backup_verify.c: each returns ERR_CORRUPT for the first violation ---- */
/* Whether this failure to read a backup's file means that it is lost, as on a bad sector. */
bool backup_is_damage(int r, const struct err *e);
/* Whether the file is in one of the engine's parts. A server finds a part that lacks a file. */
bool backup_is_of_part(const char *path);
/* Whether a backup can do without this file: it is of a part, an upload or an upload's record. */
bool backup_is_dispensable(const char *path);
/* Verifies the files and contents of a backup (number 0: the latest) and fills *about. */
int backup_verify(const char *dir, uint64_t number, struct backup_about *about,
                  struct err *e) MUST_CHECK;
int backup_verify_file(const char *tree, const struct backup_entry *entry,
                       struct err *e) MUST_CHECK;
/* Runs backup_prove and requires the history to end at the listed position. Files and parts may be
 * lost only if `listed` says so. */
int backup_verify_contents(const char *data, const struct backup_about *listed, const char *verb,
                           struct err *e) MUST_CHECK;

/* ---- backup_set.c ---- */
/* The number between prefix and suffix, or 0 if the name has another form. */
uint64_t backup_number_in(const char *name, const char *prefix, const char *suffix);
/* Reads the list of a backup (number 0: the latest) into *about, then calls fn, unless it is NULL,
 * for each entry until it fails. ERR_NOT_FOUND: there is no such backup. */
typedef int backup_entry_fn(void *ctx, const struct backup_entry *entry, struct err *e);
int backup_each_entry(const char *dir, uint64_t number, struct backup_about *about,
                      backup_entry_fn *fn, void *ctx, struct err *e) MUST_CHECK;
/* The same for a list in memory. */
int backup_each_listed(struct slice list, struct backup_about *about, backup_entry_fn *fn,
                       void *ctx, struct err *e) MUST_CHECK;
/* Reads a list as backup_each_entry does. False if it lacks `path` or cannot be read. */
bool backup_find_entry(const char *dir, uint64_t number, const char *path,
                       struct backup_about *about, struct backup_entry *out);
/* The newest retained backup with a number under `below`, or 0. */
int backup_find_older(const char *dir, uint64_t below, uint64_t *number, struct err *e) MUST_CHECK;
/* Keeps new backups out of dir until the returned descriptor is closed. Fails with a negative
 * errno, -EWOULDBLOCK if one is being made. */
int backup_lock_shared(const char *dir);
/* Saves the previous list under its number if it is to be retained. The caller syncs b->dir. */
int backup_retain_last(struct backup *b, struct err *e) MUST_CHECK;
/* Removes an older backup. */
int backup_remove_older(const char *dir, uint64_t number, struct err *e) MUST_CHECK;
/* Removes the backups that `latest` does not retain, and the trees of interrupted runs. It goes on
 * after a failure. */
int backup_prune(const char *dir, const struct backup_about *latest, struct err *e) MUST_CHECK;

/* ---- backup_retention.c ---- */
struct backup_member {
    uint64_t number;
    bool complete, last_of_day;
    bool pinned; /* it stays even if room is short */
    bool expired;
    bool chosen; /* by the caller, for removal */
};
struct backup_set {
    struct backup_member *members; /* the latest first; free it, also after a failure */
    size_t count, capacity;
};
/* Lists `latest` and the backups before it, and judges them by latest->keep. */
int backup_set_read(const char *dir, const struct backup_about *latest, struct backup_set *out,
                    struct err *e) MUST_CHECK;
/* The next backup to go when room is short, or nullptr if all are pinned or chosen. */
struct backup_member *backup_set_least_needed(const struct backup_set *set);
bool backup_is_complete(const struct backup_about *about);
/* Whether the list of `latest` names this backup as one to retain. */
bool backup_is_pinned(const struct backup_about *latest, uint64_t number);
/* Pins a backup for a week, because the new one may not continue it. */
void backup_retain_replaced(struct backup *b, uint64_t number);
/* Whether `older` may hold a file that the next backup reports as lost or damaged. */
bool backup_precedes_loss(const struct backup_about *older, const struct backup_about *next);

/* ---- backup_lost_list.c ---- */
/* Sets `list_lost`, `unlisted` and the new number. *readable is the newest backup that has a list,
 * or 0. */
int backup_survey_lost_list(struct backup *b, uint64_t *readable, struct err *e) MUST_CHECK;
/* ERR_REFUSED if `newer` has lost something that the unlisted tree holds. */
int backup_compare_unlisted(const struct backup *b, const char *newer, bool *count_fell,
                            struct err *e) MUST_CHECK;

/* ---- backup_surplus.c ---- */
/* If `keep` was lowered, removes the backups beyond it, unless the source has lost data. */
int backup_remove_surplus(struct backup *b, struct err *e) MUST_CHECK;
/* After a run that lacked space: under the default number, removes as few backups as let the new
 * one fit, with the same care. Returns how many it removed. */
uint64_t backup_make_room(struct backup *b);
uint64_t backup_count(const char *dir, uint64_t latest);
/* Adds to ERR_NO_SPACE in *e how removing older backups would make room. */
void backup_explain_space(const struct backup *b, struct err *e);

/* ---- backup_space.c ---- */
/* After a run that lacked space: the bytes that must be freed in `dir` for it to fit. */
int backup_measure(struct backup *b, uint64_t *missing_bytes, struct err *e) MUST_CHECK;
/* The bytes that removing backups gives back. Start with {}, add backups, and free `shared`. */
struct backup_freed {
    uint64_t bytes;
    struct buf shared; /* the files seen so far that have several names */
};
int backup_add_freed(const struct backup *b, uint64_t number, struct backup_freed *freed,
                     struct err *e) MUST_CHECK;

/* ---- backup_dir.c: the place ---- */
/* Makes or checks dir, takes its lock, reads the last backup, and removes leftovers. */
int backup_begin(struct backup *b, const char *dir, struct err *e) MUST_CHECK;
/* Makes the new tree and begins its list. */
int backup_make_tree(struct backup *b, struct err *e) MUST_CHECK;
/* After the commit: records in the data directory which disk the backup is on. */
void backup_remember_disk(const struct backup *b);
/* Syncs everything, and then commits the list; expired backups go. */
int backup_commit(struct backup *b, struct err *e) MUST_CHECK;
/* After a failure: gives the space of the new tree back, unless it may be named. */
void backup_give_up(struct backup *b);

/* ---- restore.c ---- */
struct restore_options {
    bool verify;
    /* Erasures and deletions from this time on are not carried forward. TIMEFMT_MS_END: all are. */
    uint64_t undo_from_ms;
};
struct restore_result {
    struct backup_about about;
    uint64_t files, bytes;
    int64_t pending_mutations;
    uint64_t damaged;          /* uploads and their records that were not restored */
    uint64_t damaged_of_parts; /* files of the engine's parts, likewise */
    struct buf damaged_paths;  /* the first of both, with their NULs; the caller frees it */
    struct backup_entry fatal; /* the damaged file that ended the restore; its path may be "" */
    uint64_t newest; /* the later backup at the same place that decisions were taken from, or 0 */
    bool newest_is_intact;
    uint64_t newest_started_ms;
    char newest_made_at[TIMEFMT_MS_LEN + 1];
    struct carried carried;
    struct restore_summary summary; /* the caller frees it, also after a failure */
    int64_t files_to_check;         /* at directory destinations */
    struct err unreviewed; /* why some of its decisions may not have been carried forward */
    bool inherits_review;  /* it is a backup of an incomplete restore that nobody had reviewed */
    bool carries_nothing;  /* by design: it is a cluster's node, or they are another database's */
};
/* Makes `data` of a backup (number 0: the latest), paused. ERR_USAGE: data exists, or lies in the
 * backup, or the backup is from after undo_from_ms. ERR_NOT_FOUND, ERR_CORRUPT: no whole, unchanged
 * backup, apart from uploads and parts; e->text names the file, and `data` is missing or empty
 * again if it was so before. After another failure the restore may be repeated; until it has ended
 * no server takes the directory. */
int restore_run(const char *dir, uint64_t number, const char *data,
                const struct restore_options *options, struct restore_result *out,
                struct err *e) MUST_CHECK;
/* ERR_NO_SPACE if `bytes` more in `data` would take a running server's disk reserve. */
int restore_check_space(const char *data, uint64_t bytes, struct err *e) MUST_CHECK;
/* A backup that is not a directory. */
struct restore_source {
    const char *name;  /* for the status */
    struct slice list; /* backup.json */
    /* Returns the next bytes of a file, valid until the next call. Files are read in order,
     * and the rest of a damaged one is skipped. */
    int (*read)(void *ctx, const struct backup_entry *file, uint64_t at, struct slice *out,
                struct err *e);
    /* Adds its own durable files before the restore is committed. */
    int (*finish)(void *ctx, const char *data, struct err *e);
    void *ctx;
};
struct newest_backup;
int restore_run_from(const struct restore_source *source, struct newest_backup *newest,
                     const char *data, const struct restore_options *options,
                     struct restore_result *out, struct err *e) MUST_CHECK;
/* Copies one file or directory of a backup to `path`, and checks its SHA-256. It reads `tree` if
 * `source` is NULL. */
int restore_entry(const struct restore_source *source, const char *tree,
                  const struct backup_entry *entry, const char *path, struct err *e) MUST_CHECK;
/* ERR_REFUSED when an interrupted restore left this directory, or as data_loss_check_rescued. */
int restore_check(const char *data, struct err *e) MUST_CHECK;

#endif

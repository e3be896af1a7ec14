/* disk_reserve: the space and inodes that capture and delivery leave free, so that a full disk can
 * still be cleaned up.
 *
 * Part of the reserve is allocated to files in DATA/reserve, where other programs cannot take it.
 * Those files hold no data. There is one reserve for the process, and any thread may call these
 * functions. Until disk_reserve_open or disk_reserve_attach there is no reserve, and room is
 * unlimited. */
#ifndef STORE_DISK_RESERVE_H
#define STORE_DISK_RESERVE_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"

struct disk_reserve {
    uint64_t free_bytes, free_inodes; /* the latter is UINT64_MAX if inodes are not counted */
    uint64_t bytes, inodes;           /* delivery to the engine stops below these */
    uint64_t margin_bytes;            /* capture stops this much earlier */
    uint64_t held_bytes;              /* allocated to its files, and so not free */
    uint64_t kept_bytes;              /* the last room above capture's floor: see allowance.h */
    bool has_engine;                  /* queued events are delivered to this disk */
    bool has_events;                  /* some project is active: see allowance.h */
    bool reached;                     /* free space or inodes are below the reserve */
    bool near;                        /* or they soon may be */
};

/* Names the data directory (borrowed) and the disk_reserve_bytes setting, and releases the files if
 * the disk is full, because starting needs space. */
void disk_reserve_open(const char *data, uint64_t setting);
/* For a process other than the server, which never changes the files. `reported` is the server's
 * disk_reserve_capture_floor, or 0 to assume the automatic reserve. */
void disk_reserve_attach(const char *data, uint64_t reported);
/* For such a process that keeps running: disk_reserve_check first calls `refresh`, at most every
 * ten seconds, to attach again. */
void disk_reserve_set_refresh(void (*refresh)(void));
/* Allocates the files if there is room. Call it about once a second, with the directory locked. */
void disk_reserve_tick(void);
/* Call before work that must succeed on a full disk. Removes the files if space is short. */
void disk_reserve_release(void);

void disk_reserve_read(struct disk_reserve *out);
/* The space above capture's floor, once `queued_bytes` of events are delivered. */
uint64_t disk_reserve_room(const struct disk_reserve *r, uint64_t queued_bytes);
/* The free space at which capture stops. */
uint64_t disk_reserve_capture_floor(void);
/* The free space that uploads leave. It is a margin higher, so that capture continues. On a server
 * with events it also includes the kept space, so that no project meets its allowance. */
uint64_t disk_reserve_upload_floor(const struct disk_reserve *r);
/* The inodes that everything but capture leaves. */
uint64_t disk_reserve_inode_floor(const struct disk_reserve *r);
/* The free space that other work leaves: capture's floor, a margin, and what is reserved for files.
 * That work may use the kept space, because the server needs it done. */
uint64_t disk_reserve_bulk_floor(void);
bool disk_reserve_below_bulk_floor(void);
/* ERR_NO_SPACE if `dir` is on the data's file system, and writing `bytes` there would leave less
 * than that, or too few inodes. `job` is the subject of the message, such as "the backup". */
int disk_reserve_check(const char *dir, uint64_t bytes, const char *job, struct err *e) MUST_CHECK;
/* For a backup to a directory: the same, but it also leaves the kept space, as uploads do. */
int disk_reserve_check_backup(const char *dir, uint64_t bytes, struct err *e) MUST_CHECK;
/* The free space that such a backup leaves in `dir`: 0 unless it is on the data's file system. */
uint64_t disk_reserve_backup_floor(const char *dir);
/* For the copies that file delivery writes, which may use what is reserved for files: checks as
 * above, and allocates `bytes` to `fd`, a new file in `dir`. Does nothing on other file systems. */
int disk_reserve_allocate_copy(const char *dir, int fd, uint64_t bytes, const char *job,
                               struct err *e) MUST_CHECK;

/* What the upload API tells other work. Other processes read it from DATA/reserve/files. */
struct file_reserve {
    uint64_t bytes;       /* for uploads in progress, and copies that delivery has yet to write */
    int64_t refused_at;   /* when uploads last lacked space, in Unix seconds; 0: never */
    uint64_t flush_bytes; /* a remainder of this size must be merged now to make room; 0: none */
};
struct file_reserve disk_reserve_files(void);
void disk_reserve_set_files(struct file_reserve files);
/* Other processes read this from the same file. */
void disk_reserve_set_has_events(bool has_events);
/* Updates that file if it differs, in whole MiB and without a sync. For one server thread. */
void disk_reserve_publish_files(void);

/* Whether writers must leave the embedded engine alone. */
bool disk_reserve_reached(void);
/* The size of the engine's largest table, which bounds what a deletion rewrites at a time. */
void disk_reserve_set_table_bytes(uint64_t bytes);

/* The largest WAL that can be checkpointed within the reserve of the file system that holds `path`,
 * or UINT64_MAX if its size is unknown. */
uint64_t disk_reserve_wal_bytes_max(const char *path);

#endif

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

/* What takes space on the data's disk. The table in disk_reserve.c says who stops before whom. */
enum disk_work : unsigned char {
    DISK_FOR_CAPTURE,
    DISK_FOR_PACKAGE,
    DISK_FOR_DELIVERY,
    DISK_FOR_MAINTENANCE, /* of the engine's tables */
    DISK_FOR_SNAPSHOT,
    DISK_FOR_STAGING, /* the local copy of a backup to a bucket */
    DISK_FOR_COLD_COPY,
    DISK_FOR_DOWNLOAD,
    DISK_FOR_RECOVERY,
    DISK_FOR_RESTORE,
    DISK_FOR_UPLOAD,
    DISK_FOR_BACKUP, /* to a directory */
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
/* The free space that this work leaves. */
uint64_t disk_reserve_floor(const struct disk_reserve *r, enum disk_work work);
/* The same in `dir`, now: 0 unless it is on the data's file system. */
uint64_t disk_reserve_floor_in(const char *dir, enum disk_work work);
/* The inodes that everything but capture leaves. */
uint64_t disk_reserve_inode_floor(const struct disk_reserve *r);
/* Whether maintenance and the work that shares its floor must stop. */
bool disk_reserve_below_bulk_floor(void);
/* ERR_NO_SPACE if `dir` is on the data's file system, and writing `bytes` there would leave less
 * than the work's floor, or too few inodes. */
int disk_reserve_check(const char *dir, uint64_t bytes, enum disk_work work,
                       struct err *e) MUST_CHECK;
/* For the copies that file delivery writes: checks as above, and allocates `bytes` to `fd`, a new
 * file in `dir`. Does nothing on other file systems. */
int disk_reserve_allocate_copy(const char *dir, int fd, uint64_t bytes, enum disk_work work,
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

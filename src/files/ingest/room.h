/* room: what is promised of the disk to uploads that are under way (internal to ingest/tus).
 *
 * An upload that was created is promised the room for its missing bytes, so that what began can
 * end; one that does not fit beside all others is told "later" before a byte of it is sent. It is
 * an account, nothing is allocated: declared minus what the file has blocks for. No project and no
 * client may be promised more than its share of what there is (except its largest upload), or have
 * more than that of the promises, so that nobody takes all of it with a few requests. Who brings no
 * byte for ROOM_IDLE_MS loses the promise, and gets it again with the next one, if there is room.
 *
 * A promise includes the copies that delivery will write to the data disk (copies.h). Once the file
 * is accepted they count as `pending`, which every new promise leaves free.
 *
 * In memory: after a restart the cleaner's first round promises anew what still fits. Threads: any;
 * one lock, held while the file system is asked, so that two cannot be promised the same room; the
 * loop never takes it. Memory: at most ROOM_PROMISES_MAX promises, some 400 bytes each. */
#ifndef INGEST_TUS_ROOM_H
#define INGEST_TUS_ROOM_H

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/queue.h>

#include "base/err.h"
#include "files/upload/upload.h"

#define ROOM_IDLE_MS      300000
#define ROOM_PROMISES_MAX 65536
#define ROOM_BUCKETS      4096
/* What an upload needs beside its bytes: its description, state and receipt, plan and manifest. */
#define ROOM_OTHER_BYTES UINT64_C(32768)
#define ROOM_INODES      8
/* How long the status lists a refusal. */
#define ROOM_REFUSAL_LISTED_NS (UINT64_C(600) * 1000000000)

struct room_promise;
struct room_share;
TAILQ_HEAD(room_list, room_promise);
LIST_HEAD(room_chain, room_promise);
LIST_HEAD(room_shares, room_share);

/* The space of accepted files. A remainder is a project's files that wait for a merge and are too
 * few to fill a package. */
struct room_pending {
    uint64_t bytes, inodes;                       /* what their copies still need */
    uint64_t remainder_bytes, remainder_inodes;   /* what remainders hold, with their copies */
    uint64_t largest_remainder;                   /* the size of its files */
    char largest_project[UPLOAD_PROJECT_MAX + 1]; /* whose it is */
    uint64_t largest_target;                      /* that project's package_target */
    uint64_t outgoing_bytes; /* the most that deliveries and retentions will free by themselves */
};

struct room {
    pthread_mutex_t lock;
    const char *data;                          /* the file system that is asked; borrowed */
    uint64_t min_free_bytes;                   /* 0: the default */
    unsigned project_percent, address_percent; /* shares */
    uint64_t idle_ms;                          /* ROOM_IDLE_MS */
    uint64_t promised;                         /* of all */
    struct room_pending pending;
    int64_t refused_at;    /* see struct file_reserve */
    uint64_t flush_bytes;  /* likewise */
    uint64_t wanted_bytes; /* by the smallest refused upload that does not fit yet; 0: none */
    uint64_t wanted_ms;    /* when it last asked; it is forgotten after idle_ms */
    unsigned count;
    struct room_list idle; /* nobody is on them; the one that is idle longest is the first */
    struct room_chain chain[ROOM_BUCKETS]; /* of those that have an id */
    struct room_shares shares[ROOM_BUCKETS];
};

/* For whom; an empty address: a client on this machine, or of before a restart. It has no share. */
struct room_owner {
    const char *project;
    const char *address;
    unsigned copies; /* of the whole file, which delivery will write to the data disk */
    uint64_t stored; /* bytes that the upload has already */
};

void room_init(struct room *r, const char *data, uint64_t min_free_bytes, unsigned project_percent,
               unsigned address_percent);
void room_destroy(struct room *r);
uint64_t room_promised(struct room *r);
unsigned room_count(struct room *r);
void room_set_pending(struct room *r, struct room_pending pending);
/* False if the upload has no promise. */
bool room_copies_of(struct room *r, const char *id, unsigned *copies);
/* Tells other processes what is reserved. `refused`: space_check has refused an upload. */
void room_publish(struct room *r, bool refused);

/* The space that is to stay free on a file system of this size. */
uint64_t room_least(uint64_t min_free_bytes, uint64_t disk_bytes);
/* The same for the data disk, where uploads also leave the space that capture needs. */
uint64_t room_floor(uint64_t min_free_bytes, uint64_t disk_bytes);
/* The inodes that are to stay free on it. */
uint64_t room_least_inodes(uint64_t inodes);

/* ERR_MAX_SIZE_EXCEEDED if an upload that needs `bytes` in all would not fit on the empty disk.
 * Never on ZFS, whose size changes with the rest of its pool. */
int room_check_capacity(const struct room *r, uint64_t bytes, struct err *e) MUST_CHECK;
/* Promises `bytes` to an upload that has no id yet; whoever holds *out tells how it goes on.
 * ERR_LOW_SPACE: e->text says what is short. ERR_MAX_SIZE_EXCEEDED: it can never fit.
 * ERR_IO: the file system cannot be asked. */
int room_take(struct room *r, const struct room_owner *owner, uint64_t bytes,
              struct room_promise **out, struct err *e) MUST_CHECK;
/* The same for a known upload, which may have its promise still. It has been within its shares
 * once: only the room counts, and how many promises the address has. */
int room_take_again(struct room *r, const char *id, const struct room_owner *owner, uint64_t bytes,
                    struct room_promise **out, struct err *e) MUST_CHECK;
/* The same for one that nobody is on, after a restart; one that has a promise keeps it. */
void room_restore(struct room *r, const char *id, const struct room_owner *owner, uint64_t bytes);
/* For an upload that was created without a length and has stored `stored` bytes: reserves `bytes`
 * more, in place of what p had. The shares apply as if it were created now with the sum of both.
 * Errors as of room_take; p is then unchanged. */
int room_extend(struct room *r, struct room_promise *p, uint64_t stored, uint64_t bytes,
                struct err *e) MUST_CHECK;
/* It has its id; before the holder leaves. */
void room_name(struct room *r, struct room_promise *p, const char *id);
/* So much is missing now. */
void room_set(struct room *r, struct room_promise *p, uint64_t bytes);
/* The holder goes; the promise stays for idle_ms. NULL is fine. */
void room_leave(struct room *r, struct room_promise *p, uint64_t bytes);
/* The upload has ended. NULL is fine. */
void room_drop(struct room *r, struct room_promise *p);
/* The same for whoever does not hold it; there may be none. */
void room_forget(struct room *r, const char *id);

#endif

/* room: the accounts of promised space (artifacts.md, decisions; cases T23).
 *
 * Never too much: all promises together are at most what is free above the bound. The accounts are
 * read before the file system is asked, and both under the lock: bytes that are written meanwhile
 * are still promised and not free any more, which errs on the safe side. Who writes what was never
 * promised (the other doors, other programs) can still fill the disk; then the write tells, and
 * what was synced stays.
 *
 * Shares are of what could be promised if nothing were: a project, a client address. They bind
 * creations only: an upload that goes on has had its share, and must be able to end. The number of
 * promises is shared in the same parts, for each costs memory and inodes, however little it is of;
 * there an address is bound by its part whatever it does: with many small uploads, made one after
 * another and then gone on with all at once, it would have all of them.
 *
 * Expiry is looked at by whoever wants room, from the idle end of the list; nobody waits for it.
 * ERR_ codes are answers. A lock that fails is a bug. */
#include "files/ingest/room.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/ensure.h"
#include "base/metrics.h"
#include "base/problem.h"
#include "base/thread.h"
#include "os/file.h"
#include "os/os.h"
#include "store/disk_reserve.h"

#define DEFAULT_BYTES  (UINT64_C(10) << 30)
#define DEFAULT_PART   20 /* of the file system: 5 % */
#define DEFAULT_INODES 10000
#define NAME_MAX_      (UPLOAD_PROJECT_MAX + 2)
#define ZFS_MAGIC      0x2FC12FC1

static const struct problem_kind remainder_blocks = {
    .code = "uploads_no_space",
    .title = "Files that wait for a merge hold the space that an upload needs",
    .remedy = "Free space, or lower the project's `package_target` and trigger below the waiting "
              "bytes with `tallyman project set PROJECT --package-target SIZE --package-trigger "
              "SIZE`. The space returns when the packages are delivered and their retention ends. "
              "This stays listed for ten minutes, so change nothing once uploads are accepted."};

/* What one project, or one address, is promised. */
struct room_share {
    LIST_ENTRY(room_share) link;
    char name[NAME_MAX_]; /* its kind, then its name */
    unsigned users;
    uint64_t promised;
    const struct room_promise *largest; /* NULL after it ends, until another one changes */
};

struct room_promise {
    TAILQ_ENTRY(room_promise) idle_link; /* while nobody is on it */
    LIST_ENTRY(room_promise) link;       /* while it has an id */
    char id[UPLOAD_ID_LEN + 1];
    bool held;
    bool forgotten; /* its holder frees it */
    uint64_t since_ms;
    uint64_t bytes;
    unsigned copies;
    uint64_t copy_bytes;         /* the part of `bytes` that is for them */
    struct room_share *share[2]; /* NULL: none */
};

void room_init(struct room *r, const char *data, uint64_t min_free_bytes, unsigned project_percent,
               unsigned address_percent)
{
    memset(r, 0, sizeof *r);
    ensure(project_percent >= 1 && project_percent <= 100);
    ensure(address_percent >= 1 && address_percent <= 100);
    r->data = data;
    r->min_free_bytes = min_free_bytes;
    r->project_percent = project_percent;
    r->address_percent = address_percent;
    r->idle_ms = ROOM_IDLE_MS;
    r->refused_at = disk_reserve_files().refused_at;
    TAILQ_INIT(&r->idle);
    mutex_init(&r->lock);
}

uint64_t room_least(uint64_t min_free_bytes, uint64_t disk_bytes)
{
    uint64_t part = disk_bytes / DEFAULT_PART;
    return min_free_bytes != 0 ? min_free_bytes : part < DEFAULT_BYTES ? part : DEFAULT_BYTES;
}

static uint64_t greater(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

uint64_t room_floor(uint64_t min_free_bytes, uint64_t disk_bytes)
{
    struct disk_reserve reserve;
    disk_reserve_read(&reserve);
    return greater(room_least(min_free_bytes, disk_bytes),
                   disk_reserve_floor(&reserve, DISK_FOR_UPLOAD));
}

uint64_t room_least_inodes(uint64_t inodes)
{
    uint64_t part = inodes / DEFAULT_PART;
    return part < DEFAULT_INODES ? part : DEFAULT_INODES;
}

/* ---- under the lock ---- */

static size_t bucket_of(const char *name)
{
    uint64_t h = UINT64_C(14695981039346656037);
    for (; *name != '\0'; name++) {
        h = (h ^ (unsigned char)*name) * UINT64_C(1099511628211);
    }
    return (size_t)(h % ROOM_BUCKETS);
}

static uint64_t largest_bytes(const struct room_share *s)
{
    return s != NULL && s->largest != NULL ? s->largest->bytes : 0;
}

static void update_reserve(const struct room *r)
{
    disk_reserve_set_files((struct file_reserve){.bytes = r->promised + r->pending.bytes,
                                                 .refused_at = r->refused_at,
                                                 .flush_bytes = r->flush_bytes});
}

static void note_refusal(struct room *r, uint64_t bytes)
{
    r->refused_at = (int64_t)(os_clock_real_ms() / 1000);
    if (r->wanted_bytes == 0 || bytes <= r->wanted_bytes) {
        r->wanted_bytes = bytes;
        r->wanted_ms = os_clock_mono_ns() / NS_PER_MS;
    }
    update_reserve(r);
}

static uint64_t excess(uint64_t a, uint64_t b)
{
    return a > b ? a - b : 0;
}

/* What uploads in progress must leave free. */
static uint64_t kept_bytes(const struct room *r, const struct os_disk *disk)
{
    return room_floor(r->min_free_bytes, disk->bytes) + r->pending.bytes;
}

static uint64_t missing_inodes(const struct room *r, const struct os_disk *disk, uint64_t uploads)
{
    struct disk_reserve reserve;
    disk_reserve_read(&reserve);
    uint64_t needed = greater(room_least_inodes(disk->inodes), disk_reserve_inode_floor(&reserve)) +
                      r->pending.inodes + uploads * ROOM_INODES;
    return disk->inodes > 0 ? excess(needed, disk->free_inodes) : 0;
}

/* Only in the status: the refused client may belong to another project. */
static void report_remainder(const struct room_pending *files)
{
    char detail[sizeof((struct problem){0}).detail];

    (void)snprintf(
        detail, sizeof detail, "%llu bytes of files wait to fill its package_target of %llu bytes",
        (unsigned long long)files->largest_remainder, (unsigned long long)files->largest_target);
    problem_raise_until(&remainder_blocks, files->largest_project, detail,
                        os_clock_mono_ns() + ROOM_REFUSAL_LISTED_NS);
}

/* An undersized package can be permanent, so one is requested only if remainders keep a refused
 * upload out and nothing else will make room. Other uploads' reservations are left out, because
 * those uploads may yet fill the package. */
static void decide_flush(struct room *r)
{
    const struct room_pending *files = &r->pending;
    struct os_disk disk;

    r->flush_bytes = 0;
    if (r->wanted_bytes == 0 || os_disk(r->data, &disk) != 0) {
        return;
    }
    uint64_t bytes = excess(kept_bytes(r, &disk) + r->wanted_bytes, disk.free_bytes);
    uint64_t inodes = missing_inodes(r, &disk, 1);
    bool blocked = bytes <= files->remainder_bytes && inodes <= files->remainder_inodes;
    bool may_clear = files->outgoing_bytes > 0 && files->outgoing_bytes >= bytes;
    bool client_left = os_clock_mono_ns() / NS_PER_MS - r->wanted_ms >= r->idle_ms;

    if ((bytes == 0 && inodes == 0) || client_left) {
        r->wanted_bytes = 0;
    } else if (blocked) {
        report_remainder(files);
        r->flush_bytes = may_clear ? 0 : files->largest_remainder;
    }
}

/* Capped far above any disk's size, so that sums cannot overflow. */
static uint64_t bytes_of_copies(unsigned copies, uint64_t size)
{
    return copies * (size < UINT64_MAX / 8 ? size : UINT64_MAX / 8);
}

static void set_bytes(struct room *r, struct room_promise *p, uint64_t bytes)
{
    ensure(r->promised >= p->bytes);
    r->promised += bytes - p->bytes;
    for (size_t i = 0; i < 2; i++) {
        struct room_share *s = p->share[i];
        if (s == NULL) {
            continue;
        }
        s->promised += bytes - p->bytes;
        if (bytes > largest_bytes(s)) {
            s->largest = p;
        } else if (bytes == 0 && s->largest == p) {
            s->largest = NULL;
        }
    }
    p->bytes = bytes;
    metric_set(METRIC_ARTIFACT_RESERVED, r->promised);
    update_reserve(r);
}

static void share_leave(struct room_share *s)
{
    if (s != NULL && --s->users == 0) {
        LIST_REMOVE(s, link);
        free(s);
    }
}

static void end(struct room *r, struct room_promise *p)
{
    set_bytes(r, p, 0);
    share_leave(p->share[0]);
    share_leave(p->share[1]);
    if (p->id[0] != '\0') {
        LIST_REMOVE(p, link);
    }
    if (!p->held) {
        TAILQ_REMOVE(&r->idle, p, idle_link);
    }
    r->count--;
    free(p);
}

static void expire(struct room *r)
{
    uint64_t now_ms = os_clock_mono_ns() / 1000000;
    struct room_promise *p;
    while ((p = TAILQ_FIRST(&r->idle)) != NULL && now_ms - p->since_ms >= r->idle_ms) {
        end(r, p);
    }
}

static struct room_promise *find(struct room *r, const char *id)
{
    struct room_promise *p;
    LIST_FOREACH(p, &r->chain[bucket_of(id)], link)
    {
        if (strcmp(p->id, id) == 0) {
            return p;
        }
    }
    return NULL;
}

static void hold(struct room *r, struct room_promise *p)
{
    ensure(!p->held);
    TAILQ_REMOVE(&r->idle, p, idle_link);
    p->held = true;
}

static void set_id(struct room *r, struct room_promise *p, const char *id)
{
    memcpy(p->id, id, sizeof p->id);
    LIST_INSERT_HEAD(&r->chain[bucket_of(id)], p, link);
}

/* The share of this name, made where it is missing; NULL: no memory. */
static struct room_share *share_join(struct room *r, char kind, const char *name)
{
    char full[NAME_MAX_];
    struct room_share *s;
    int n = snprintf(full, sizeof full, "%c%s", kind, name);
    ensure(n > 0 && (size_t)n < sizeof full);
    size_t bucket = bucket_of(full);
    LIST_FOREACH(s, &r->shares[bucket], link)
    {
        if (strcmp(s->name, full) == 0) {
            s->users++;
            return s;
        }
    }
    s = calloc(1, sizeof *s);
    if (s != NULL) {
        memcpy(s->name, full, sizeof full);
        s->users = 1;
        LIST_INSERT_HEAD(&r->shares[bucket], s, link);
    }
    return s;
}

/* A promise of nothing, held; NULL: no memory. */
static struct room_promise *make(struct room *r, const struct room_owner *owner)
{
    struct room_promise *p = calloc(1, sizeof *p);
    if (p == NULL) {
        return NULL;
    }
    p->held = true;
    p->share[0] = share_join(r, 'p', owner->project);
    p->share[1] = owner->address[0] != '\0' ? share_join(r, 'a', owner->address) : NULL;
    r->count++;
    if (p->share[0] == NULL || (owner->address[0] != '\0' && p->share[1] == NULL)) {
        end(r, p);
        return NULL;
    }
    return p;
}

static int short_of(struct err *e, const char *what)
{
    return err_set(e, ERR_LOW_SPACE, "%s", what);
}

/* The largest upload is exempt, and the others get a share of the space that it leaves. */
static bool within(const struct room_share *s, uint64_t bytes, uint64_t all, unsigned percent)
{
    uint64_t exempt = bytes > largest_bytes(s) ? bytes : largest_bytes(s);
    return s == NULL || percent == 100 ||
           s->promised + bytes - exempt <= (all - exempt) / 100 * percent;
}

/* Whether s, which counts the newcomer, has no more than its part of the number of promises. */
static bool few(const struct room_share *s, unsigned percent)
{
    return s == NULL || s->users <= (uint64_t)ROOM_PROMISES_MAX * percent / 100;
}

/* The shares of the number; the bytes are admit's. */
static int admit_one_more(const struct room *r, const struct room_promise *p, bool shares,
                          struct err *e)
{
    if (r->count > ROOM_PROMISES_MAX) {
        return short_of(e, "too many uploads are in progress");
    }
    if (shares && !few(p->share[0], r->project_percent)) {
        return short_of(e, "too many uploads of this project are in progress");
    }
    if (!few(p->share[1], r->address_percent)) {
        return short_of(e, "too many uploads of this client are in progress");
    }
    return 0;
}

static int read_disk(const struct room *r, struct os_disk *disk, struct err *e)
{
    int result = os_disk(r->data, disk);
    if (result < 0) {
        (void)err_os(e, result, "statfs", r->data);
        return e->code = ERR_IO;
    }
    return 0;
}

/* What even an empty server occupies. A compressing file system stores less than these sizes. */
static uint64_t preallocated_bytes(const struct room *r, const struct os_disk *disk)
{
    static const char *const names[] = {"journal/tail.ndjson", "journal/tail.next"};
    struct disk_reserve reserve;
    char path[OS_PATH_BYTES];
    struct os_stat data, file;

    if (os_stat(r->data, &data) != 0) {
        return 0;
    }
    disk_reserve_read(&reserve);
    uint64_t sum = reserve.held_bytes;
    uint64_t used = excess(disk->bytes, disk->free_bytes + disk->root_bytes);
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        if (path_join(path, r->data, names[i], NULL) == 0 && os_stat(path, &file) == 0 &&
            file.device == data.device) {
            sum += file.size;
        }
    }
    return sum < used ? sum : used;
}

static int check_capacity(const struct room *r, const struct os_disk *disk, uint64_t bytes,
                          struct err *e)
{
    if (disk->kind == ZFS_MAGIC) { /* snapshots and other datasets shrink its size for a while */
        return 0;
    }
    uint64_t capacity = excess(disk->bytes - preallocated_bytes(r, disk),
                               disk->root_bytes + room_floor(r->min_free_bytes, disk->bytes));
    if (bytes <= capacity || capacity == 0) { /* a server that admits nothing has no size limit */
        return 0;
    }
    return err_set(e, ERR_MAX_SIZE_EXCEEDED,
                   "the upload can never fit: it needs %llu bytes with its copies, and the data "
                   "disk has at most %llu above min_free_bytes and the space kept for events",
                   (unsigned long long)bytes, (unsigned long long)capacity);
}

/* Whether p, which has nothing yet, can be promised so much. Without `shares`, the upload was
 * admitted at this size before, and is never refused for good. */
static int admit(struct room *r, const struct room_promise *p, uint64_t stored, uint64_t bytes,
                 bool shares, struct err *e)
{
    struct os_disk disk;
    int result = read_disk(r, &disk, e);
    if (result != 0) {
        return result;
    }
    uint64_t all = excess(disk.free_bytes, kept_bytes(r, &disk));
    if (bytes > all || r->promised > all - bytes) {
        if (shares && check_capacity(r, &disk, stored + bytes, e) != 0) {
            return e->code;
        }
        note_refusal(r, bytes);
        return err_set(
            e, ERR_LOW_SPACE,
            "this server has too little free space: the upload needs %llu bytes%s, %llu "
            "are free above min_free_bytes, the space kept for events and %llu for undelivered "
            "files, and other uploads reserve %llu",
            (unsigned long long)bytes, p->copies > 0 ? " with its delivery" : "",
            (unsigned long long)all, (unsigned long long)r->pending.bytes,
            (unsigned long long)r->promised);
    }
    if (missing_inodes(r, &disk, r->count) > 0) {
        note_refusal(r, bytes);
        return short_of(e, "this server's file system is running out of inodes");
    }
    if (bytes >= r->wanted_bytes) {
        r->wanted_bytes = 0;
    }
    if (shares && !within(p->share[0], stored + bytes, stored + all, r->project_percent)) {
        return short_of(e, "this project's uploads have used their share of the free space "
                           "(upload_share_project)");
    }
    if (shares && !within(p->share[1], stored + bytes, stored + all, r->address_percent)) {
        return short_of(
            e,
            "this client's uploads have used their share of the free space (upload_share_address)");
    }
    return 0;
}

/* ---- */

static int take(struct room *r, const char *id, const struct room_owner *owner, uint64_t bytes,
                struct room_promise **out, struct err *e)
{
    struct room_promise *p = make(r, owner);
    if (p == NULL) {
        return short_of(e, "out of memory for one more upload");
    }
    p->copies = owner->copies;
    p->copy_bytes = bytes_of_copies(p->copies, owner->stored + bytes);
    uint64_t want = bytes + p->copy_bytes + ROOM_OTHER_BYTES;
    int result = admit_one_more(r, p, id == NULL, e);
    if (result == 0) {
        result = admit(r, p, 0, want, id == NULL, e);
    }
    if (result != 0) {
        end(r, p);
        return result;
    }
    set_bytes(r, p, want);
    if (id != NULL) {
        set_id(r, p, id);
    }
    *out = p;
    return 0;
}

int room_check_capacity(const struct room *r, uint64_t bytes, struct err *e)
{
    struct os_disk disk;
    int result = read_disk(r, &disk, e);
    return result != 0 ? result : check_capacity(r, &disk, bytes, e);
}

int room_take(struct room *r, const struct room_owner *owner, uint64_t bytes,
              struct room_promise **out, struct err *e)
{
    *out = NULL;
    mutex_lock(&r->lock);
    expire(r);
    int result = take(r, NULL, owner, bytes, out, e);
    mutex_unlock(&r->lock);
    return result;
}

int room_take_again(struct room *r, const char *id, const struct room_owner *owner, uint64_t bytes,
                    struct room_promise **out, struct err *e)
{
    int result = 0;
    mutex_lock(&r->lock);
    expire(r);
    *out = find(r, id);
    if (*out != NULL) {
        hold(r, *out);
    } else {
        result = take(r, id, owner, bytes, out, e);
    }
    mutex_unlock(&r->lock);
    return result;
}

int room_extend(struct room *r, struct room_promise *p, uint64_t stored, uint64_t bytes,
                struct err *e)
{
    uint64_t copy_bytes = bytes_of_copies(p->copies, stored + bytes);
    uint64_t want = bytes + copy_bytes + ROOM_OTHER_BYTES;
    mutex_lock(&r->lock);
    ensure(p->held);
    expire(r);
    uint64_t before = p->bytes;
    set_bytes(r, p, 0);
    int result = admit(r, p, stored, want, true, e);
    set_bytes(r, p, result == 0 ? want : before);
    p->copy_bytes = result == 0 ? copy_bytes : p->copy_bytes;
    mutex_unlock(&r->lock);
    return result;
}

static void leave(struct room *r, struct room_promise *p)
{
    p->held = false;
    p->since_ms = os_clock_mono_ns() / 1000000;
    TAILQ_INSERT_TAIL(&r->idle, p, idle_link);
}

void room_restore(struct room *r, const char *id, const struct room_owner *owner, uint64_t bytes)
{
    struct room_promise *p = NULL;
    struct err e = {0};
    mutex_lock(&r->lock);
    /* What does not fit any more has to ask again. */
    if (find(r, id) == NULL && take(r, id, owner, bytes, &p, &e) == 0) {
        leave(r, p);
    }
    mutex_unlock(&r->lock);
}

void room_name(struct room *r, struct room_promise *p, const char *id)
{
    mutex_lock(&r->lock);
    ensure(p->held && p->id[0] == '\0');
    /* The first round may have come upon its files: they are promised once. */
    struct room_promise *seen = find(r, id);
    if (seen != NULL && !seen->held) {
        end(r, seen);
    }
    set_id(r, p, id);
    mutex_unlock(&r->lock);
}

void room_set(struct room *r, struct room_promise *p, uint64_t bytes)
{
    mutex_lock(&r->lock);
    ensure(p->held);
    set_bytes(r, p, bytes + p->copy_bytes + ROOM_OTHER_BYTES);
    mutex_unlock(&r->lock);
}

void room_leave(struct room *r, struct room_promise *p, uint64_t bytes)
{
    if (p == NULL) {
        return;
    }
    mutex_lock(&r->lock);
    ensure(p->held && p->id[0] != '\0');
    leave(r, p);
    set_bytes(r, p, bytes + p->copy_bytes + ROOM_OTHER_BYTES);
    if (p->forgotten) {
        end(r, p);
    }
    mutex_unlock(&r->lock);
}

void room_drop(struct room *r, struct room_promise *p)
{
    if (p != NULL) {
        mutex_lock(&r->lock);
        ensure(p->held);
        end(r, p);
        mutex_unlock(&r->lock);
    }
}

void room_forget(struct room *r, const char *id)
{
    mutex_lock(&r->lock);
    struct room_promise *p = find(r, id);
    if (p != NULL && p->held) {
        p->forgotten = true;
    } else if (p != NULL) {
        end(r, p);
    }
    mutex_unlock(&r->lock);
}

/* ---- */

uint64_t room_promised(struct room *r)
{
    mutex_lock(&r->lock);
    expire(r);
    uint64_t bytes = r->promised;
    mutex_unlock(&r->lock);
    return bytes;
}

unsigned room_count(struct room *r)
{
    mutex_lock(&r->lock);
    expire(r);
    unsigned count = r->count;
    mutex_unlock(&r->lock);
    return count;
}

void room_set_pending(struct room *r, struct room_pending pending)
{
    mutex_lock(&r->lock);
    r->pending = pending;
    update_reserve(r);
    mutex_unlock(&r->lock);
}

bool room_copies_of(struct room *r, const char *id, unsigned *copies)
{
    mutex_lock(&r->lock);
    const struct room_promise *p = find(r, id);
    *copies = p != NULL ? p->copies : 0;
    mutex_unlock(&r->lock);
    return p != NULL;
}

void room_publish(struct room *r, bool refused)
{
    mutex_lock(&r->lock);
    expire(r);
    if (refused) {
        note_refusal(r, ROOM_OTHER_BYTES); /* its size is not known */
    }
    decide_flush(r);
    update_reserve(r);
    mutex_unlock(&r->lock);
    disk_reserve_publish_files();
}

void room_destroy(struct room *r)
{
    for (size_t i = 0; i < ROOM_BUCKETS; i++) {
        while (!LIST_EMPTY(&r->chain[i])) {
            end(r, LIST_FIRST(&r->chain[i]));
        }
    }
    /* With them their shares have gone. */
    ensure(r->count == 0 && r->promised == 0);
    disk_reserve_publish_files(); /* for backups of the stopped server */
    mutex_destroy(&r->lock);
}

/* The reserve has two shares. The working share is for logs, inserts in flight and the engine's
 * start. The recovery share is for a deletion, which rewrites the engine's parts one at a time.
 *
 * As much of the recovery share as possible is held in files. What they hold is subtracted from
 * the space that must stay free, so releasing them never gives capture any room. */
#include "store/disk_reserve.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/log.h"
#include "base/thread.h"
#include "os/file.h"
#include "os/identity.h"
#include "os/os.h"

#define MIB               (UINT64_C(1) << 20)
#define WORKING_BYTES_MAX (256 * MIB)
#define COMMIT_BYTES_MAX  (32 * MIB)
#define HELD_BYTES_MAX    (1024 * MIB)
#define KEPT_BYTES_MAX    (10240 * MIB)
#define FREE_INODES_MAX   4096u
#define HELD_INODES_MAX   512u
#define PLENTY_OF_INODES  1000000u /* with more than this free, none are held */
#define REFILL_DELAY_NS   UINT64_C(30000000000)
#define REFRESH_NS        (10 * NS_PER_S)
#define SPACE_FILE        "space"
#define FILES_FILE        "files"
#define FILES_TEXT_SIZE   66 /* four numbers of fixed width, so that it is overwritten in place */

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct {
    const char *data;
    char dir[OS_PATH_BYTES], space[OS_PATH_BYTES];
    uint64_t setting, table_bytes;
    uint64_t held_bytes, held_inodes;
    uint64_t refill_ns;
    bool has_engine, has_events;
    bool attached;                          /* another process owns the files */
    uint64_t reported_floor, reported_held; /* its capture floor, and what the files held then */
    void (*refresh)(void);
    uint64_t refresh_ns;
    struct file_reserve files;
} state;

struct shares {
    struct os_disk disk;
    uint64_t working, recovery;
    uint64_t working_inodes, recovery_inodes;
};

static uint64_t least(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

static uint64_t space_file_bytes(void)
{
    struct os_stat st;

    return os_stat(state.space, &st) == 0 ? st.size : 0;
}

static void inode_path(char out[OS_PATH_BYTES + 32], uint64_t number)
{
    (void)snprintf(out, OS_PATH_BYTES + 32, "%s/inode-%u", state.dir, (unsigned)number);
}

/* The files are created in order, so the last one stands for all. */
static bool inodes_are_held(uint64_t count)
{
    char path[OS_PATH_BYTES + 32];
    struct os_stat st;

    inode_path(path, count - 1);
    return os_stat(path, &st) == 0;
}

/* What the server notes in FILES_FILE for other processes. */
struct published {
    struct file_reserve files;
    bool has_events;
};

/* A missing or damaged file reserves nothing until the server writes it again. */
static struct published read_published(void)
{
    char text[FILES_TEXT_SIZE] = "";
    char *end = text;
    struct published note = {};

    if (state.data != NULL && os_read_in(state.dir, FILES_FILE, text, sizeof text - 1) > 0) {
        note.files.bytes = least(strtoull(text, &end, 10), INT64_MAX);
        note.files.refused_at = strtoll(end, &end, 10);
        note.files.flush_bytes = strtoull(end, &end, 10); /* 0.7.0 wrote none */
        note.has_events = strtoull(end, &end, 10) != 0;   /* 0.11.0 wrote none */
    }
    return *end == '\n' ? note : (struct published){};
}

/* False if there is no reserve, or if the file system does not report its size. */
static bool measure(struct shares *s)
{
    if (state.data == NULL || os_disk(state.data, &s->disk) != 0 || s->disk.bytes == 0) {
        return false;
    }
    uint64_t size = s->disk.bytes;

    s->working = least(size / 16, WORKING_BYTES_MAX);
    s->recovery = least(size / 32, COMMIT_BYTES_MAX) +
                  least(size / 16, state.table_bytes + state.table_bytes / 4);
    if (state.setting != 0) {
        s->working = least(s->working, state.setting / 2);
        s->recovery = state.setting - s->working;
    }
    if (state.reported_floor != 0) {
        s->working = least(s->working, state.reported_floor / 3 * 2);
        s->recovery = state.reported_floor + state.reported_held - s->working - s->working / 2;
    }
    s->working_inodes = least(s->disk.inodes / 16, FREE_INODES_MAX);
    s->recovery_inodes = least(s->disk.inodes / 16, HELD_INODES_MAX);
    if (state.attached) {
        state.has_events = read_published().has_events;
        state.held_bytes = space_file_bytes();
        state.held_inodes = inodes_are_held(s->recovery_inodes) ? s->recovery_inodes : 0;
    }
    if (s->disk.inodes == 0) {
        s->disk.free_inodes = UINT64_MAX;
    }
    return true;
}

static struct disk_reserve levels(const struct shares *s)
{
    struct disk_reserve r = {.free_bytes = s->disk.free_bytes,
                             .free_inodes = s->disk.free_inodes,
                             .bytes =
                                 s->working + s->recovery - least(s->recovery, state.held_bytes),
                             .inodes = s->working_inodes + s->recovery_inodes -
                                       least(s->recovery_inodes, state.held_inodes),
                             .margin_bytes = s->working / 2,
                             .held_bytes = state.held_bytes,
                             .kept_bytes = least(s->disk.bytes / 10, KEPT_BYTES_MAX),
                             .has_engine = state.has_engine,
                             .has_events = state.has_events};

    r.reached = r.free_bytes < r.bytes || r.free_inodes < r.inodes;
    r.near = r.free_bytes / 3 < s->working + s->recovery ||
             r.free_inodes / 3 < s->working_inodes + s->recovery_inodes;
    return r;
}

void disk_reserve_read(struct disk_reserve *out)
{
    struct shares s;

    mutex_lock(&lock);
    *out = measure(&s) ? levels(&s)
                       : (struct disk_reserve){.free_bytes = UINT64_MAX, .free_inodes = UINT64_MAX};
    mutex_unlock(&lock);
}

uint64_t disk_reserve_room(const struct disk_reserve *r, uint64_t queued_bytes)
{
    uint64_t taken = disk_reserve_floor(r, DISK_FOR_CAPTURE) + (r->has_engine ? queued_bytes : 0);

    return r->free_bytes - least(r->free_bytes, taken);
}

uint64_t disk_reserve_capture_floor(void)
{
    struct disk_reserve r;

    disk_reserve_read(&r);
    return disk_reserve_floor(&r, DISK_FOR_CAPTURE);
}

/* ---- the space for files ---- */

struct file_reserve disk_reserve_files(void)
{
    mutex_lock(&lock);
    struct file_reserve files = state.attached ? read_published().files : state.files;
    mutex_unlock(&lock);
    return files;
}

void disk_reserve_set_files(struct file_reserve files)
{
    mutex_lock(&lock);
    if (state.data != NULL) {
        state.files = files;
    }
    mutex_unlock(&lock);
}

void disk_reserve_set_has_events(bool has_events)
{
    mutex_lock(&lock);
    state.has_events = has_events;
    mutex_unlock(&lock);
}

void disk_reserve_publish_files(void)
{
    const struct published old = read_published();
    struct file_reserve files = disk_reserve_files();
    char path[OS_PATH_BYTES], text[FILES_TEXT_SIZE];

    mutex_lock(&lock);
    bool has_events = state.data != NULL && state.has_events;
    mutex_unlock(&lock);
    files.bytes -= files.bytes % MIB;
    if ((files.bytes == old.files.bytes && files.refused_at == old.files.refused_at &&
         files.flush_bytes == old.files.flush_bytes && has_events == old.has_events) ||
        path_join(path, state.dir, FILES_FILE, NULL) != 0 ||
        os_mkdir_exist_ok(state.dir, 0700) != 0) {
        return;
    }
    (void)snprintf(text, sizeof text, "%20llu %20lld %20llu %d\n", (unsigned long long)files.bytes,
                   (long long)files.refused_at, (unsigned long long)files.flush_bytes, has_events);
    int fd = os_open(path, O_WRONLY | O_CREAT | O_NOFOLLOW, 0600);
    if (fd >= 0) { /* after a failure, the next call tries again */
        (void)os_pwrite_all(fd, text, sizeof text - 1, 0, NULL);
        (void)os_close(fd);
    }
}

/* ---- the floors ---- */

/* What each kind of work leaves free above the reserve, lowest first. */
static const struct {
    const char *name; /* the subject of a message */
    unsigned half_margins;
    bool leaves_files; /* what is reserved for them */
    bool leaves_kept;  /* on a server with events, so that no project meets its allowance */
} floors[] = {
    [DISK_FOR_CAPTURE] = {"capture", .half_margins = 2},
    /* Below uploads, so that a growing index or log cannot block the last accepted file. */
    [DISK_FOR_PACKAGE] = {"the package", .half_margins = 3},
    [DISK_FOR_DELIVERY] = {"the delivery", .half_margins = 3},
    /* These may use the kept space, because the server needs them done. */
    [DISK_FOR_MAINTENANCE] = {"a merge", .half_margins = 4, .leaves_files = true},
    [DISK_FOR_SNAPSHOT] = {"a snapshot", .half_margins = 4, .leaves_files = true},
    [DISK_FOR_STAGING] = {"the backup", .half_margins = 4, .leaves_files = true},
    [DISK_FOR_COLD_COPY] = {"the backup's temporary copy of all events", .half_margins = 4,
                            .leaves_files = true},
    [DISK_FOR_DOWNLOAD] = {"downloading the backup's events", .half_margins = 4,
                           .leaves_files = true},
    [DISK_FOR_RECOVERY] = {"the recovery", .half_margins = 4, .leaves_files = true},
    [DISK_FOR_RESTORE] = {"a restore beside the running server", .half_margins = 4,
                          .leaves_files = true},
    /* The upload API counts what is reserved for files itself. */
    [DISK_FOR_UPLOAD] = {"an upload", .half_margins = 4, .leaves_kept = true},
    [DISK_FOR_BACKUP] = {"the backup", .half_margins = 4, .leaves_files = true,
                         .leaves_kept = true},
};

uint64_t disk_reserve_floor(const struct disk_reserve *r, enum disk_work work)
{
    /* A stopped project goes on only at a tenth more than the kept space. */
    uint64_t kept = r->has_events ? r->kept_bytes + r->kept_bytes / 10 : 0;

    return r->bytes + floors[work].half_margins * r->margin_bytes / 2 +
           (floors[work].leaves_files ? disk_reserve_files().bytes : 0) +
           (floors[work].leaves_kept ? kept : 0);
}

uint64_t disk_reserve_inode_floor(const struct disk_reserve *r)
{
    return r->inodes + r->inodes / 4;
}

bool disk_reserve_below_bulk_floor(void)
{
    struct disk_reserve r;

    disk_reserve_read(&r);
    return r.reached || r.free_bytes < disk_reserve_floor(&r, DISK_FOR_MAINTENANCE);
}

void disk_reserve_set_refresh(void (*refresh)(void))
{
    mutex_lock(&lock);
    state.refresh = refresh;
    mutex_unlock(&lock);
}

/* Other threads wait for the new figure. The callback takes `lock` itself. */
static void refresh_if_due(void)
{
    static pthread_mutex_t refresh_lock = PTHREAD_MUTEX_INITIALIZER;

    mutex_lock(&refresh_lock);
    if (state.refresh != NULL && os_clock_mono_ns() >= state.refresh_ns) {
        state.refresh();
        state.refresh_ns = os_clock_mono_ns() + REFRESH_NS;
    }
    mutex_unlock(&refresh_lock);
}

static bool is_on_data_disk(const char *dir)
{
    uint64_t data = 0, other = 0;

    mutex_lock(&lock);
    bool known = state.data != NULL && os_space_of(state.data, &data) == 0;
    mutex_unlock(&lock);
    return known && os_space_of(dir, &other) == 0 && data == other; /* `dir` may hang */
}

static int check_floor(enum disk_work work, uint64_t bytes, struct err *e)
{
    const char *job = floors[work].name;
    struct disk_reserve r;

    refresh_if_due();
    disk_reserve_read(&r);
    uint64_t floor = disk_reserve_floor(&r, work), inodes = disk_reserve_inode_floor(&r);
    bool fits = r.free_bytes >= floor && r.free_bytes - floor >= bytes;

    if (fits && r.free_inodes >= inodes) {
        return 0;
    }
    if (fits) {
        return err_set(e, ERR_NO_SPACE,
                       "%s needs more inodes on the data disk, where %llu must stay free for "
                       "capture",
                       job, (unsigned long long)inodes);
    }
    return err_set(e, ERR_NO_SPACE,
                   "%s needs at least %llu MiB more free space on the data disk, where %llu MiB "
                   "must stay free for capture%s",
                   job, (unsigned long long)((floor + bytes - r.free_bytes + MIB - 1) / MIB),
                   (unsigned long long)((floor + MIB - 1) / MIB),
                   floors[work].leaves_files && disk_reserve_files().bytes > 0
                       ? " and undelivered files"
                       : "");
}

int disk_reserve_check(const char *dir, uint64_t bytes, enum disk_work work, struct err *e)
{
    return is_on_data_disk(dir) ? check_floor(work, bytes, e) : 0;
}

uint64_t disk_reserve_floor_in(const char *dir, enum disk_work work)
{
    struct disk_reserve r;

    disk_reserve_read(&r);
    return is_on_data_disk(dir) ? disk_reserve_floor(&r, work) : 0;
}

int disk_reserve_allocate_copy(const char *dir, int fd, uint64_t bytes, enum disk_work work,
                               struct err *e)
{
    /* Two copies must not both be granted the same free space. */
    static pthread_mutex_t allocation_lock = PTHREAD_MUTEX_INITIALIZER;

    if (!is_on_data_disk(dir)) {
        return 0;
    }
    mutex_lock(&allocation_lock);
    int r = check_floor(work, bytes, e);
    if (r == 0) {
        (void)os_reserve(fd, 0, bytes); /* if this fails, the writes report any lack of space */
    }
    mutex_unlock(&allocation_lock);
    return r;
}

bool disk_reserve_reached(void)
{
    struct disk_reserve r;

    disk_reserve_read(&r);
    return r.reached;
}

void disk_reserve_set_table_bytes(uint64_t bytes)
{
    mutex_lock(&lock);
    state.has_engine = true;
    state.table_bytes = least(bytes, UINT64_MAX / 2);
    mutex_unlock(&lock);
}

uint64_t disk_reserve_wal_bytes_max(const char *path)
{
    struct os_disk disk;

    if (os_disk(path, &disk) != 0 || disk.bytes == 0) {
        return UINT64_MAX;
    }
    return disk.bytes / 32 > MIB ? disk.bytes / 32 : MIB;
}

/* ---- the files ---- */

static bool hold_bytes(uint64_t bytes)
{
    int fd = os_open(state.space, O_WRONLY | O_CREAT | O_NOFOLLOW, 0600);

    if (fd < 0) {
        return false;
    }
    /* The file may be left from an earlier run, with another size. */
    bool held =
        (state.held_bytes != 0 || os_ftruncate(fd, 0) == 0) && os_reserve(fd, 0, bytes) == 0;

    (void)os_close(fd);
    state.held_bytes = held ? bytes : state.held_bytes;
    return held;
}

static bool hold_inodes(uint64_t count)
{
    char path[OS_PATH_BYTES + 32];

    for (; state.held_inodes < count; state.held_inodes++) {
        inode_path(path, state.held_inodes);
        int fd = os_open(path, O_WRONLY | O_CREAT | O_NOFOLLOW, 0600);
        if (fd < 0) {
            return false;
        }
        (void)os_close(fd);
    }
    return true;
}

static void refill(const struct shares *s)
{
    uint64_t bytes = least(s->recovery, HELD_BYTES_MAX);
    uint64_t inodes = s->disk.free_inodes < PLENTY_OF_INODES ? s->recovery_inodes : 0;

    if (bytes <= state.held_bytes && inodes <= state.held_inodes) {
        return;
    }
    /* Without the files, as where fallocate is not supported, the whole reserve stays free. */
    if (os_mkdir_exist_ok(state.dir, 0700) != 0 || !hold_inodes(inodes) ||
        (bytes > state.held_bytes && !hold_bytes(bytes))) {
        state.refill_ns = os_clock_mono_ns() + REFILL_DELAY_NS;
    }
}

void disk_reserve_tick(void)
{
    struct shares s;
    struct os_stat st;

    mutex_lock(&lock);
    if (state.held_bytes != 0 && os_stat(state.space, &st) != 0) { /* the operator removed them */
        state.held_bytes = state.held_inodes = 0;
        state.refill_ns = os_clock_mono_ns() + REFILL_DELAY_NS;
    }
    if (os_clock_mono_ns() >= state.refill_ns && measure(&s) && !levels(&s).reached) {
        refill(&s);
    }
    mutex_unlock(&lock);
}

static void remove_files(void)
{
    char path[OS_PATH_BYTES + 32];
    bool removed = os_unlink(state.space) == 0;

    for (unsigned i = 0; (removed || state.held_inodes != 0) && i < HELD_INODES_MAX; i++) {
        inode_path(path, i);
        (void)os_unlink(path);
    }
    if (removed) {
        (void)os_sync_dir(state.dir); /* some file systems free blocks only at a commit */
        log_line(LOG_WARN, "disk", "the disk is nearly full: released the space held in %s",
                 state.dir);
    }
    state.held_bytes = state.held_inodes = 0;
    state.refill_ns = os_clock_mono_ns() + REFILL_DELAY_NS;
}

void disk_reserve_release(void)
{
    struct shares s;

    mutex_lock(&lock);
    if (!state.attached && measure(&s) &&
        (s.disk.free_bytes < s.working + s.recovery ||
         s.disk.free_inodes < s.working_inodes + s.recovery_inodes)) {
        remove_files();
    }
    mutex_unlock(&lock);
}

static void set_directory(const char *data)
{
    struct err e = {0};

    if (path_join(state.dir, data, "reserve", &e) == 0 &&
        path_join(state.space, state.dir, SPACE_FILE, &e) == 0) {
        state.data = data;
    }
}

void disk_reserve_open(const char *data, uint64_t setting)
{
    mutex_lock(&lock);
    set_directory(data);
    state.setting = setting;
    state.files = read_published().files;
    mutex_unlock(&lock);
    disk_reserve_release();
}

void disk_reserve_attach(const char *data, uint64_t reported)
{
    mutex_lock(&lock);
    set_directory(data);
    state.attached = true;
    state.reported_floor = reported;
    state.reported_held = space_file_bytes();
    mutex_unlock(&lock);
}

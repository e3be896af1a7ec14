/* The name FILE.unsaved is synced before the copy begins, so that it survives a power cut. */
#include "os/rescue.h"

#include <errno.h>
#include <libgen.h>
#include <stdio.h>

#include "os/file.h"
#include "os/identity.h"
#include "os/os.h"

#define SAVED      ".rescued"
#define UNSAVED    ".unsaved"
#define STEP_BYTES 128

static bool path_of(char out[OS_PATH_BYTES], const struct rescue_file *f, const char *suffix)
{
    return snprintf(out, OS_PATH_BYTES, "%s/%s%s", f->data, f->name, suffix) < OS_PATH_BYTES;
}

/* The WAL goes last, so that repeating the command later removes nothing. */
static void describe_step(const struct rescue_file *f, char out[STEP_BYTES])
{
    if (f->has_wal) {
        (void)snprintf(out, STEP_BYTES, "mv %s" SAVED " %s && rm -f %s-wal", f->name, f->name,
                       f->name);
    } else {
        (void)snprintf(out, STEP_BYTES, "mv %s" SAVED " %s", f->name, f->name);
    }
}

static int sync_parent(const char *path)
{
    char copy[OS_PATH_BYTES];

    (void)snprintf(copy, sizeof copy, "%s", path);
    return os_sync_dir(dirname(copy));
}

static int check_space(const char *path, uint64_t bytes)
{
    uint64_t free_bytes = 0;

    return os_free_space(path, &free_bytes) == 0 && free_bytes < bytes ? -ENOSPC : 0;
}

static int save(const struct rescue_file *f, uint64_t bytes, rescue_write_fn *write, void *ctx,
                struct err *e)
{
    char unsaved[OS_PATH_BYTES], saved[OS_PATH_BYTES];
    int fd = path_of(unsaved, f, UNSAVED) && path_of(saved, f, SAVED)
                 ? os_open(unsaved, O_RDWR | O_CREAT | O_TRUNC | O_NOFOLLOW, 0600)
                 : -ENAMETOOLONG;

    if (fd < 0) {
        return err_os(e, fd, "create", "the copy");
    }
    int step = sync_parent(unsaved);
    step = step != 0 ? step : check_space(unsaved, bytes);
    int r = step != 0 ? 0 : write(ctx, unsaved, fd, e);
    if (r == 0) {
        step = step != 0 ? step : os_fsync(fd);
        step = step != 0 ? step : os_rename(unsaved, saved);
    }
    if (r != 0 || step != 0) {
        (void)os_ftruncate(fd, 0); /* the other stores need the space */
    } else {
        step = sync_parent(saved);
    }
    (void)os_close(fd);
    return step != 0 ? err_os(e, step, "write", "the copy") : r;
}

bool rescue_save(const struct rescue_file *f, uint64_t bytes, rescue_write_fn *write, void *ctx,
                 char *cause, size_t cause_size)
{
    char step[STEP_BYTES];
    struct err why = {0};
    int r = save(f, bytes, write, ctx, &why);

    describe_step(f, step);
    if (r == 0) {
        (void)snprintf(cause, cause_size,
                       "%s" OS_DISPLACED_TEXT ". Stop it, and run in the data directory: %s",
                       f->name, step);
    } else if (r == ERR_NO_SPACE) {
        (void)snprintf(cause, cause_size,
                       "%s" OS_DISPLACED_TEXT ", and there is no space to save it. Free %llu MiB "
                       "before you stop the server, which then tries again",
                       f->name, (unsigned long long)(bytes >> 20) + 1);
    } else {
        (void)snprintf(cause, cause_size,
                       "%s" OS_DISPLACED_TEXT ", and could not be saved (%.50s). If it was moved, "
                       "stop the server and put it back",
                       f->name, why.text);
    }
    return r == 0;
}

static bool is_left(const struct rescue_file *f, const char *suffix)
{
    char path[OS_PATH_BYTES];
    struct os_stat st;

    return path_of(path, f, suffix) && os_stat(path, &st) == 0;
}

int rescue_check(const struct rescue_file *f, struct err *e)
{
    char step[STEP_BYTES];

    describe_step(f, step);
    if (is_left(f, SAVED)) {
        return err_set(e, ERR_REFUSED,
                       "%s" OS_DISPLACED_TEXT ", and the server saved it. With the server stopped, "
                       "run in the data directory: %s",
                       f->name, step);
    }
    if (is_left(f, UNSAVED)) {
        return err_set(e, ERR_REFUSED,
                       "%s" OS_DISPLACED_TEXT ", and was not saved, so acknowledged data may be "
                       "missing. Restore a backup, or put the original back or accept the loss, "
                       "and then remove %s" UNSAVED,
                       f->name, f->name);
    }
    return 0;
}

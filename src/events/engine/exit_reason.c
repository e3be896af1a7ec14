/* The file is a text padded with NULs. Where it is blank, the exit code gives the reason. */
#include "events/engine/exit_reason.h"

#include <stdio.h>

#include "events/engine/engine_protocol.h"
#include "os/file.h"
#include "os/os.h"

#define FILE_NAME   "exit-reason"
#define TEXT_BYTES  256
#define FULL_BYTES  (1u << 20)
#define FULL_INODES 8u

static int report_fd = -1;

static int open_file(const char *dir, int flags)
{
    char path[OS_PATH_BYTES];

    return path_join(path, dir, FILE_NAME, &(struct err){0}) != 0
               ? -1
               : os_open(path, flags | O_NOFOLLOW, 0600);
}

void exit_reason_open(const char *dir)
{
    (void)os_mkdir_exist_ok(dir, 0700);
    report_fd = open_file(dir, O_WRONLY | O_CREAT);
    exit_reason_write("");
}

void exit_reason_write(const char *text)
{
    char padded[TEXT_BYTES] = "";

    (void)snprintf(padded, sizeof padded, "%s", text);
    if (report_fd >= 0) {
        (void)os_pwrite_all(report_fd, padded, sizeof padded, 0, NULL);
    }
}

/* Status responses must be valid UTF-8, wherever the text is cut. */
static void read_text(const char *dir, char text[TEXT_BYTES])
{
    int fd = open_file(dir, O_RDONLY);

    if (fd >= 0) {
        (void)os_pread_full(fd, text, TEXT_BYTES - 1, 0);
        (void)os_close(fd);
    }
    for (char *p = text; *p != '\0'; p++) {
        if ((unsigned char)*p < ' ' || (unsigned char)*p > '~') {
            *p = '?';
        }
    }
}

/* libchdb does not say why it failed to start. */
static const char *shortage(const char *dir)
{
    struct os_disk disk;

    if (os_disk(dir, &disk) != 0 || disk.bytes == 0) {
        return "";
    }
    if (disk.inodes != 0 && disk.free_inodes < FULL_INODES) {
        return "the disk has no free inodes; ";
    }
    return disk.free_bytes < FULL_BYTES ? "the disk is full; " : "";
}

void exit_reason_read(const char *dir, int exit_code, char *out, size_t size)
{
    char text[TEXT_BYTES] = "";
    const char *usual = "";

    switch (exit_code) {
    case 0:
        usual = "a signal asked it to stop, or it loads newer time zone rules";
        break;
    case ENGINE_EXIT_USAGE:
        usual = "invalid options";
        break;
    case ENGINE_EXIT_SYNC:
        usual = "the disk failed to sync a merged part";
        break;
    case ENGINE_EXIT_STUCK:
        usual = "a query ran far past its time limit";
        break;
    case ENGINE_EXIT_MEMORY:
        usual = "its memory stayed near engine_memory_bytes while it was idle";
        break;
    case ENGINE_EXIT_LIBRARY:
    case ENGINE_EXIT_START:
    case ENGINE_EXIT_SERVE:
        read_text(dir, text);
        (void)snprintf(out, size, "%s%s", shortage(dir),
                       text[0] != '\0' ? text : "the log has the engine's message");
        return;
    default:
        break;
    }
    (void)snprintf(out, size, "%s", usual);
}

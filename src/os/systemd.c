/* libsystemd's sd_notify connects for every message and needs NOTIFY_SOCKET to stay set. This
 * connects once, before the sandbox applies. */
#include "os/systemd.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/log.h"
#include "base/text.h"
#include "os/os.h"

#define FIRST_FD    3
#define PASSED_MAX  64
#define NAME_PREFIX "tallyman-socket-"
#define SEND_MS     10000

static int notify_fd = -1;
static size_t passed_count;
static struct {
    int fd;
    char name[48];
} passed[PASSED_MAX];

static struct slice variable(const char *name)
{
    const char *value = getenv(name);

    return slice_cstr(value != NULL ? value : "");
}

/* The text is erased too, because /proc would still show it in a forked child. */
static void remove_variable(const char *name)
{
    char *value = getenv(name);

    if (value != NULL && unsetenv(name) == 0) {
        char *entry = value - strlen(name) - 1;
        memset(entry, 0, strlen(entry));
    }
}

static int take_descriptors(struct err *e)
{
    struct slice names = variable("LISTEN_FDNAMES");
    uint64_t pid = 0, count = 0;

    if (!text_number(variable("LISTEN_PID"), SIZE_MAX, &pid) || pid != (uint64_t)getpid()) {
        return 0;
    }
    if (!text_number(variable("LISTEN_FDS"), SIZE_MAX, &count) || count > PASSED_MAX) {
        return err_set(e, ERR_USAGE, "LISTEN_FDS must be a number up to %d", PASSED_MAX);
    }
    for (; passed_count < count; passed_count++) {
        struct slice name = text_take_until(&names, ':');
        int fd = FIRST_FD + (int)passed_count;

        if (fcntl(fd, F_SETFD, FD_CLOEXEC) != 0) {
            return err_set(e, ERR_USAGE, "LISTEN_FDS includes descriptor %d, which is closed", fd);
        }
        passed[passed_count].fd = fd;
        (void)snprintf(passed[passed_count].name, sizeof passed->name, "%.*s", (int)name.len,
                       name.ptr);
    }
    return 0;
}

static int connect_to(struct slice path)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};

    if (path.len >= sizeof address.sun_path) {
        return -ENAMETOOLONG;
    }
    memcpy(address.sun_path, path.ptr, path.len);
    if (path.ptr[0] == '@') {
        address.sun_path[0] = '\0';
    }
    int fd = os_socket(AF_UNIX, SOCK_DGRAM, 0);
    if (fd < 0) {
        return fd;
    }
    int r = os_connect(fd, (struct sockaddr *)&address,
                       (unsigned)(offsetof(struct sockaddr_un, sun_path) + path.len));
    if (r != 0) {
        (void)os_close(fd);
    }
    return r != 0 ? r : fd;
}

int systemd_open(struct err *e)
{
    static const char *const names[] = {"NOTIFY_SOCKET", "LISTEN_PID", "LISTEN_PIDFDID",
                                        "LISTEN_FDS", "LISTEN_FDNAMES"};
    struct slice path = variable("NOTIFY_SOCKET");
    int r = take_descriptors(e);

    if (path.len != 0) {
        notify_fd = connect_to(path);
        if (notify_fd < 0) {
            log_line(LOG_WARN, "serve", "cannot connect to NOTIFY_SOCKET: %s",
                     strerror(-notify_fd));
        }
    }
    for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
        remove_variable(names[i]);
    }
    return r;
}

void systemd_close(void)
{
    while (passed_count > 0) {
        (void)os_close(passed[--passed_count].fd);
    }
    if (notify_fd >= 0) {
        (void)os_close(notify_fd);
        notify_fd = -1;
    }
}

static bool send_state(const char *state, int fd)
{
    if (notify_fd < 0) {
        return false;
    }
    (void)os_poll(&(struct pollfd){.fd = notify_fd, .events = POLLOUT}, 1, SEND_MS);
    int64_t r = os_send_fd(notify_fd, state, strlen(state), fd);
    if (r < 0) {
        log_line(LOG_WARN, "serve", "cannot notify systemd (errno %d)", (int)-r);
    }
    return r >= 0;
}

void systemd_notify(const char *state)
{
    (void)send_state(state, -1);
}

void systemd_report_failure(const struct err *e)
{
    char state[sizeof "STATUS=" + sizeof e->text];

    (void)snprintf(state, sizeof state, "STATUS=%.*s", (int)strcspn(e->text, "\n"), e->text);
    systemd_notify(state);
}

int systemd_take_socket(bool (*matches)(int fd, const char *address), const char *address)
{
    for (size_t i = 0; i < passed_count; i++) {
        int fd = passed[i].fd, listens = 0;
        socklen_t size = sizeof listens;

        /* systemd makes the sockets that it passes blocking. */
        if (getsockopt(fd, SOL_SOCKET, SO_ACCEPTCONN, &listens, &size) == 0 && listens != 0 &&
            matches(fd, address) && fcntl(fd, F_SETFL, O_NONBLOCK) == 0) {
            passed[i] = passed[--passed_count];
            return fd;
        }
    }
    return -1;
}

void systemd_drop_sockets(bool (*matches)(int fd, const char *address), const char *address)
{
    for (size_t i = passed_count; i-- > 0;) {
        int fd = passed[i].fd;
        const char *name = passed[i].name;
        char state[96];

        if (matches != NULL && !matches(fd, address)) {
            continue;
        }
        log_line(LOG_INFO, "serve", "closing a socket from systemd that does not match listen");
        /* systemd closes its copy only later. The socket of a .socket unit is not ours to end. */
        if (slice_starts(slice_cstr(name), SLICE(NAME_PREFIX))) {
            (void)os_shutdown(fd, SHUT_RDWR);
            (void)snprintf(state, sizeof state, "FDSTOREREMOVE=1\nFDNAME=%.47s", name);
            systemd_notify(state);
        }
        (void)os_close(fd);
        passed[i] = passed[--passed_count];
    }
}

bool systemd_store_socket(int fd)
{
    struct os_stat st;
    char state[96];

    if (notify_fd < 0 || os_fstat(fd, &st) != 0) {
        return false;
    }
    (void)snprintf(state, sizeof state, "FDSTORE=1\nFDNAME=" NAME_PREFIX "%llu",
                   (unsigned long long)st.inode);
    return send_state(state, fd);
}

/* systemd: readiness notifications, and listening sockets that outlive the process in the file
 * descriptor store. Without systemd's variables, nothing here has an effect. Main thread only. */
#ifndef OS_SYSTEMD_H
#define OS_SYSTEMD_H

#include <stdbool.h>

#include "base/err.h"

/* Takes the passed descriptors and removes the variables. Call it before any thread or sandbox. */
int systemd_open(struct err *e) MUST_CHECK;
/* Closes this process's copies of all those descriptors, for a child that does not exec. */
void systemd_close(void);

/* A passed listening socket that `matches` the address, now the caller's; or -1. */
int systemd_take_socket(bool (*matches)(int fd, const char *address), const char *address);
/* Closes those of the other sockets that match, or with NULL all of them. The ports of stored ones
 * are free when it returns. */
void systemd_drop_sockets(bool (*matches)(int fd, const char *address), const char *address);
/* True if systemd was sent a copy for the next process. */
bool systemd_store_socket(int fd);

/* A state of sd_notify(3), such as READY=1. */
void systemd_notify(const char *state);
/* Shows the error's first line in `systemctl status`. */
void systemd_report_failure(const struct err *e);

#endif

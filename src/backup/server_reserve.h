/* server_reserve: gives a command the disk reserve of the server whose disk it writes to. */
#ifndef BACKUP_SERVER_RESERVE_H
#define BACKUP_SERVER_RESERVE_H

#include "client/client.h"

/* Calls disk_reserve_attach with the figure in a status response, or 0 if it has none. */
void server_reserve_from_status(const char *data, struct slice status);
/* Requests that status first. Does nothing and returns false unless a server runs on `data`. */
bool server_reserve_request(const char *data, const struct client_target *server);
/* For a new directory: uses the server on `data` if that is on the same file system, or else one
 * that runs next to the directory. Call it before any thread starts. It unsets TALLYMAN_TOKEN. */
void server_reserve_find(const char *new_directory, const char *data, const char *verb);

#endif

/* tallyman verify --backup: verifies the backups in a directory and prints one result for each. */
#ifndef CLI_VERIFY_BACKUP_H
#define CLI_VERIFY_BACKUP_H

#include <stdbool.h>
#include <stdint.h>

/* A number of 0 selects all backups, newest first. Returns the exit code. */
int verify_backups(const char *dir, uint64_t number, bool json);

#endif

/* owner: keeps root from leaving its own files in another user's directory, where the server, which
 * runs as that user, could not open them. */
#ifndef OS_OWNER_H
#define OS_OWNER_H

/* If this process is root and `dir` belongs to another user, files created from now on get that
 * user and the directory's group. Access rights do not change. The setting is inherited by threads
 * started later but not across exec. Logs a warning if the kernel refuses. */
void os_create_files_as_owner_of(const char *dir);

#endif

/* access: permission checks that neither open nor change anything. They block like stat. */
#ifndef OS_ACCESS_H
#define OS_ACCESS_H

/* Both return 0 or a negative errno. They test the user's permissions and the mount, not this
 * process's sandbox, so the result also holds for its children. */
int os_check_readable(const char *path);
int os_check_writable_directory(const char *path);

#endif

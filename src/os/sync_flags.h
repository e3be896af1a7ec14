/* Makes the file system sync the writes of a library that does not sync them itself. */
#ifndef OS_SYNC_FLAGS_H
#define OS_SYNC_FLAGS_H

/* Like `chattr -R +SD` on the directories of a tree. Returns 0 or a negative errno, which is
 * -EOPNOTSUPP if new files and directories do not inherit the flags. Blocks. */
int os_make_tree_synchronous(const char *path);

#endif

/* part_sync: how the engine's parts reach the disk. The Makefile makes these functions
 * tallyman-engine's `rename` and `fdatasync`, so libchdb calls them. */
#ifndef ENGINE_PART_SYNC_H
#define ENGINE_PART_SYNC_H

/* rename(2). If `from` is a merged or mutated part, it also syncs the directory of `to`, and ends
 * the process if that fails.
 *
 * ClickHouse syncs a new part, but not the table's directory that holds its name. It keeps the
 * sources for eight minutes instead, which under steady traffic takes far more space and inodes
 * than the data. With this sync they can go within seconds. */
int part_sync_rename(const char *from, const char *to);

/* fdatasync(2), for a few files at a time and in small pieces. ClickHouse syncs all files of a part
 * at once, and the server's commits would wait behind the whole part. */
int part_sync_fdatasync(int fd);

#endif

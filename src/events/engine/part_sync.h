/* part_sync: makes the name of a merged or mutated part durable before it replaces its sources.
 *
 * ClickHouse syncs a new part, but not the table's directory that holds its name. It keeps the
 * sources for eight minutes instead, which under steady traffic takes far more space and inodes
 * than the data. With this sync they can go within seconds. */
#ifndef ENGINE_PART_SYNC_H
#define ENGINE_PART_SYNC_H

/* rename(2). If `from` is such a part, it also syncs the directory of `to`, and ends the process
 * if that fails. The Makefile makes it tallyman-engine's `rename`, so libchdb calls it. */
int part_sync_rename(const char *from, const char *to);

#endif

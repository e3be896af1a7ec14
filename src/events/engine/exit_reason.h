/* exit_reason: the file in which the engine tells the server why it exited.
 *
 * Each start blanks the file in place, so its block is already allocated when the disk is full. */
#ifndef ENGINE_EXIT_REASON_H
#define ENGINE_EXIT_REASON_H

#include <stddef.h>

/* In the engine. Both do their best and report nothing, since the log has the reason too. */
void exit_reason_open(const char *dir);
void exit_reason_write(const char *text);

/* In the server: describes an ENGINE_EXIT_ code, or gives "" for any other. */
void exit_reason_read(const char *dir, int exit_code, char *out, size_t size);

#endif

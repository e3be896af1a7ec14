/* file_stamp: a text that changes whenever a file's content does, made without reading the file. */
#ifndef OS_FILE_STAMP_H
#define OS_FILE_STAMP_H

#include <stdint.h>

constexpr int OS_FILE_STAMP_SIZE = 128;

struct os_file_stamp {
    uint64_t size;
    /* Of the size, mtime, ctime and inode; files that were unpacked together differ only in the
     * last. Empty if the file changed so recently that a further change could leave the same
     * times. */
    char text[OS_FILE_STAMP_SIZE];
};

/* Follows links. Returns 0 or a negative errno. Take the stamp before reading the file. */
int os_file_stamp(const char *path, struct os_file_stamp *out);
/* False if either is empty. */
bool os_file_stamps_match(const char *a, const char *b);

#endif

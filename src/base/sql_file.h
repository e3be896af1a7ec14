/* sql_file: long SQL in a .sql file, as named parts.
 *
 * A line "-- name: NAME" begins a part. Other lines that begin with "--" are comments. In a part,
 * {{NAME}} stands for a value that the caller gives, or else for another part. */
#ifndef BASE_SQL_FILE_H
#define BASE_SQL_FILE_H

#include "base/buf.h"

/* Defines the string `name`. The Makefile expects `path` to be the including file's, with .sql. */
#define SQL_FILE(name, path)                                                             \
    __asm__(".pushsection .rodata\n.globl " #name "\n" #name ":\n.incbin \"" path "\"\n" \
            ".byte 0\n.popsection");                                                     \
    extern const char name[]

/* `text` is copied as it is, so it may hold escaped input. Without it, `sql` is expanded. */
struct sql_value {
    const char *name;
    const char *sql;
    const struct buf *text;
};
#define SQL_VALUES(...) ((const struct sql_value[]){__VA_ARGS__, {0}})

/* A name is looked up in the values, which may be NULL, then in the file, then in `outer`. */
struct sql_scope {
    const char *file;
    const struct sql_value *values;
    const struct sql_scope *outer;
};

/* Appends `sql` with every {{NAME}} replaced. All names must exist. */
void sql_expand(struct buf *out, const char *sql, const struct sql_scope *scope);

#endif

/* Reads a destination's access key and secret from two lines, or an INI or environment file. */
#ifndef NET_KEY_FILE_H
#define NET_KEY_FILE_H

#include "base/err.h"
#include "base/slice.h"

#define ARCHIVE_KEY_MAX   128
#define SESSION_TOKEN_MAX 4096

struct archive_keys {
    char access[ARCHIVE_KEY_MAX + 1];
    char secret[ARCHIVE_KEY_MAX + 1];
    char token[SESSION_TOKEN_MAX + 1]; /* of temporary keys; else "" */
};

/* What the INI file is called in errors, and where it holds the keys. */
struct key_file_format {
    const char *name, *section, *access, *secret;
    const char *token; /* NULL: the format has none */
};

extern const struct key_file_format key_file_aws, key_file_archive;

/* The value in a file that holds only one, without quotes or an AWS option's name. */
struct slice key_file_value(struct slice text);
bool key_file_parse(struct slice text, const struct key_file_format *format,
                    struct archive_keys *out);
/* The error names the file, never a key. *open_to_others: its group or everybody may read it. */
int key_file_read(const char *path, const struct key_file_format *format, struct archive_keys *out,
                  bool *open_to_others, struct err *e) MUST_CHECK;

#endif

/* exclude: the patterns of `put --exclude`, which match as those of rsync do. */
#ifndef CLIENT_PUT_EXCLUDE_H
#define CLIENT_PUT_EXCLUDE_H

#include <regex.h>

#include "term/args.h"

/* Zeroed, it matches nothing. */
struct put_exclude {
    unsigned count;
    regex_t patterns[ARGS_TEXTS_MAX];
    const char *globs[ARGS_TEXTS_MAX];
};

/* ERR_USAGE names the mistake. Free *out in every case. */
int put_exclude_compile(const struct arg_texts *globs, struct put_exclude *out,
                        struct err *e) MUST_CHECK;
void put_exclude_free(struct put_exclude *exclude);
/* `name` is a path within the folder. A folder's files are not matched with it, so skip them. */
bool put_exclude_matches(const struct put_exclude *exclude, const char *name, bool is_folder);
/* The same for the patterns that begin with `root`, which is one way to write the folder. */
bool put_exclude_matches_below(const struct put_exclude *exclude, const char *root,
                               const char *name, bool is_folder);

#endif

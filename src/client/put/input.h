/* input: turns the operands of `put` into files. */
#ifndef CLIENT_PUT_INPUT_H
#define CLIENT_PUT_INPUT_H

#include "client/put/exclude.h"
#include "client/put/files.h"

struct put_input {
    const struct put_target *target;
    const struct put_exclude *exclude;
    const char *session_dir; /* is skipped; may be "" */
    bool follows_links;
    struct put_files *files;
    /* The folders of both are those of `files`. */
    struct put_files links;      /* that were skipped */
    struct put_files unreadable; /* folders, each with a message as its text */
    size_t excluded;             /* entries of folders */
};

/* If the operand is a folder, adds it as a whole one. Do this for all operands first, and lock the
 * folders before they are read. */
void put_input_add_folder(struct put_input *in, const char *operand);
/* Adds the operand under `filename` or else its own name. For a folder, adds every file below it,
 * in name order and named by its path within the folder. */
void put_input_add(struct put_input *in, const char *operand, const char *filename);
void put_input_free(struct put_input *in);

/* Prints one warning if different files have the same name. */
void put_input_warn_of_same_names(const struct put_files *files);

#endif

/* commands: what happens to many rows of the state at once, when a command begins, ends or is
 * resumed (state.h). Each function is one transaction. */
#ifndef CLIENT_PUT_COMMANDS_H
#define CLIENT_PUT_COMMANDS_H

#include "client/put/state.h"

/* Adds the whole folders and sets their `is_known`. Deletes the records of files that are gone, and
 * of folders that no longer exist and were not sent for over a year. */
int put_command_open_folders(struct put_state *s, const struct put_target *target,
                             struct put_files *files, struct err *e) MUST_CHECK;
/* Saves the files that are not finished, and marks them so. With `takes_over`, it takes the rows of
 * the idle commands that share a file or a whole folder, and stops waiting for what that folder no
 * longer has. */
int put_command_begin(struct put_state *s, const struct put_target *target,
                      const struct put_files *files, bool takes_over, struct err *e) MUST_CHECK;

struct put_ending {
    bool succeeded;   /* so it stops waiting for files that are gone */
    bool was_mistake; /* nothing is left for resume */
    bool keeps_rows;  /* resume has yet to look for accepted files that have changed */
    const struct put_folder *known; /* the whole ones become known; may be nullptr */
};
/* Releases the rows if all are accepted. Otherwise *unfinished counts the others. */
int put_command_end(struct put_state *s, const struct put_ending *ending, int64_t *unfinished,
                    struct err *e) MUST_CHECK;

struct put_command {
    int64_t id;
    bool verified; /* a command that took rows over can be listed with both values */
};
/* Appends a struct put_command for each, the oldest first. */
int put_command_list(struct put_state *s, struct buf *out, struct err *e) MUST_CHECK;
/* Reports and counts the folders whose put has not reached put_command_begin. */
int put_command_report_unsaved(struct put_state *s, size_t *count, struct err *e) MUST_CHECK;
/* Loads the unfinished files of s->command and s->verified, or else the accepted ones that have
 * changed since. `path` may be nullptr for all. */
int put_command_load(struct put_state *s, bool changed, const char *path, struct put_target *target,
                     struct put_files *out, struct err *e) MUST_CHECK;

#endif

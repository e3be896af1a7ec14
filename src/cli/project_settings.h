/* project_settings: completes and prints the "artifacts" object of a project, which says how its
 * files are delivered. Its options derive from the operation's fields. */
#ifndef CLI_PROJECT_SETTINGS_H
#define CLI_PROJECT_SETTINGS_H

#include "cli/command.h"

/* Sets the members that follow from the given ones, and returns a usage error or NULL. `metadata`
 * has the NAME=TEXT options; their JSON is kept in *json, which the caller frees. */
const char *project_settings_complete(struct command *c, const struct arg_texts *metadata,
                                      struct buf *json);

/* Warns if the given key file does not suit the saved project's sink. The server never opens that
 * file, so this checks it only where the command can read it. */
void project_settings_check_keys(struct command *c, struct slice project);

/* Appends "directory: /srv/files" or "internet_archive: IDENTIFIER", or nothing for a project that
 * takes no artifacts. */
void project_settings_put_short(struct buf *out, struct slice project);
/* Prints the rest, one member a line, names as wide as width. */
void project_settings_print(struct slice project, int width);

#endif

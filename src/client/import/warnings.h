/* Warns of the effects that are hard to undo, at the first event that shows each, and before that
 * event is sent. A dry run and an import print the same warnings. None changes the exit code. */
#ifndef CLIENT_IMPORT_WARNINGS_H
#define CLIENT_IMPORT_WARNINGS_H

#include "client/import/event.h"
#include "client/import/messages.h"
#include "client/import/project.h"

/* Set the first two fields and zero the others. Then `project` may be read from the server. */
struct import_warnings {
    const struct import_options *options;
    struct import_messages *messages;
    struct import_project project;
    bool has_events, zone_applies;
    bool warned_of_overlap, warned_of_erasure;
    struct buf name;                  /* scratch */
    struct import_recent_row *recent; /* with --id: a cache of all files' rows by UUID */
    struct buf file_names;            /* of those files, each with its NUL */
    struct import_file_warnings {
        const char *name;
        uint64_t line;
        bool warned_of_ids, warned_of_times, warned_of_fraction, warned_of_shared_id;
        bool is_named; /* in file_names, at name_offset */
        size_t name_offset;
        uint64_t processed, shifted; /* Mixpanel's rows with a processing time, and far from it */
        uint64_t shifted_line;
        int64_t shift_s;
    } file;
};

void import_warnings_add(struct import_warnings *w, const char *file, uint64_t line,
                         const struct import_event *event);
void import_warnings_end_file(struct import_warnings *w);
/* Prints the last warnings, and frees the memory. */
void import_warnings_end(struct import_warnings *w);

#endif

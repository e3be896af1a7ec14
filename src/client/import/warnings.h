/* Checks how each file's events are read, before they are sent. Where that would be a guess, it
 * reports a doubt (messages.h), and for a lesser risk a warning. A dry run prints the same. */
#ifndef CLIENT_IMPORT_WARNINGS_H
#define CLIENT_IMPORT_WARNINGS_H

#include "client/import/event.h"
#include "client/import/messages.h"
#include "client/import/repeats.h"

/* Set the first three fields and zero the others. */
struct import_warnings {
    const struct import_options *options;
    struct import_messages *messages;
    const char *project_zone; /* that of its reports, or empty */
    bool has_events, zone_applies;
    bool cannot_compare;        /* `seen` has failed */
    struct import_repeats seen; /* all files' rows whose identity no service vouches for */
    struct buf file_names;      /* of those files, each with its NUL */
    struct import_file_warnings {
        const char *name;
        uint64_t line;
        bool warned_of_ids, warned_of_times, warned_of_fraction, warned_of_repeat, warned_of_guess;
        bool is_named; /* in file_names, at name_offset */
        size_t name_offset;
        uint64_t processed, shifted; /* Mixpanel's rows with a processing time, and far from it */
        uint64_t shifted_line;
        int64_t shift_s;
    } file;
};

void import_warnings_add(struct import_warnings *w, const char *file, uint64_t line,
                         const struct import_line *converted, const struct import_event *event);
void import_warnings_end_file(struct import_warnings *w);
/* Prints the last warnings, and frees the memory. */
void import_warnings_end(struct import_warnings *w);

#endif

/* Applies the command's options to a line for the import endpoint, whatever its format was.
 * It also masks the secrets in other services' URLs, after the event's UUID is known.
 * A line that none of this changes is sent byte for byte, because its UUID may be its hash. */
#ifndef CLIENT_IMPORT_EVENT_H
#define CLIENT_IMPORT_EVENT_H

#include "base/uuid.h"
#include "client/import/convert.h"
#include "client/import/zone.h"

#define IMPORT_DEFAULT_SOURCE "import"

struct import_options {
    const char *project, *source;
    const char *before, *timezone, *id, *attempt; /* as given, or NULL */
    int64_t before_us;
    struct import_zone zone;
};

/* What the options and warnings need to know about a line. The slices are escaped text. */
struct import_event {
    bool found; /* false for a person, or for a line that the server will reject */
    bool is_segment, has_id, has_uuid;
    bool is_stamped;    /* Segment has noted its arrival, so an equal row is the same call */
    bool is_own_export; /* a row that Tallyman exported, with its UUID and source */
    enum import_clock clock;
    int64_t time_us; /* after --timezone */
    int64_t written_us, processed_us;
    struct slice text, name, user;
    struct slice type; /* of a Segment call or a row of the `events` view; otherwise empty */
    struct slice id;   /* the value that --id names */
    struct uuid uuid;  /* with has_uuid; import_event_rewrite replaces it */
    int64_t copy;      /* for line->counts_copies: the file's earlier records with this UUID */
};

/* Sets before_us and zone. Fails with ERR_USAGE. Call it before any thread starts. */
int import_options_prepare(struct import_options *o, struct err *e) MUST_CHECK;
/* Whether --timezone names a zone that may change a time. */
static inline bool import_options_shift(const struct import_options *o)
{
    return o->timezone != NULL && strcmp(o->timezone, "UTC") != 0;
}

/* Reads line->text, or `record` if that is empty. `record` is the file's JSON, and empty for CSV.
 * These two return NULL, or why the line is invalid. */
const char *import_event_read(const struct import_options *o, struct slice record,
                              struct import_line *line, struct import_event *out);
/* Applies --timezone, --id, --attempt, event->copy and the masks to event->text, which may then be
 * in line->rewritten. */
const char *import_event_rewrite(const struct import_options *o, struct import_line *line,
                                 struct import_event *event);

#endif

/* Converts other services' records to lines for the import endpoint. A derived UUID depends only on
 * its record. Its inputs must never change, or a repeated import doubles events. */
#ifndef CLIENT_IMPORT_CONVERT_H
#define CLIENT_IMPORT_CONVERT_H

#include "json/field.h"

#define IMPORT_COUNT(array) (sizeof(array) / sizeof *(array))
#define IMPORT_BAD_TIME \
    "the time is missing, unreadable or ambiguous; write it as 2024-01-31T12:00:00Z"
#define IMPORT_FLATTENED \
    "fields such as properties.name are flattened; nest them in objects, or save the file as CSV"

/* For a format's list of X(symbol, its own name, the property that gets a copy or NULL). */
#define IMPORT_SYMBOL(symbol, name, copy) symbol,
#define IMPORT_NAME(symbol, name, copy)   {name, sizeof(name) - 1},
#define IMPORT_COPY(symbol, name, copy)   copy,

/* Whether --timezone applies to a time. One zone never serves two of these (clocks.h). */
enum import_clock {
    IMPORT_CLOCK_FIXED,       /* no: the text or the format states the zone */
    IMPORT_CLOCK_UMAMI,       /* yes, with a warning, because Umami Cloud exports UTC */
    IMPORT_CLOCK_MIXPANEL,    /* yes, because older projects export local times */
    IMPORT_CLOCK_USUALLY_UTC, /* yes */
    IMPORT_CLOCK_UNKNOWN,     /* yes, and without it the zone would be a guess */
};

/* A converted record, with its time as written, and the facts that the text no longer shows. */
struct import_line {
    struct buf text;
    struct buf scratch;   /* such as the input of a derived UUID */
    struct buf id;        /* CSV: the cell that --id names, as a JSON string */
    struct buf rewritten; /* for event.h */
    enum import_clock clock;
    int64_t processed_us; /* when the service received the event, or 0 */
    bool lacks_id;        /* the UUID is a hash of the record's values */
    bool counts_copies;   /* with lacks_id: the service counts equal records as separate events */
    bool is_plain_csv;    /* no known service wrote it, so its URLs are not masked */
    bool has_own_id;      /* the UUID is from a table that no known service wrote */
    const char *guess;    /* says which value could be read in two ways, or is NULL */
    bool deleted;         /* the service marks the record as deleted, so `text` is empty */
};
/* Empties it for the next record. */
void import_line_clear(struct import_line *line);
void import_line_free(struct import_line *line);

/* `record` is a valid JSON object, and `out` is empty. Returns NULL, or why it is invalid. */
typedef const char *import_convert_fn(struct slice record, struct import_line *out);
import_convert_fn import_mixpanel, import_amplitude;

static inline struct slice import_either(struct slice first, struct slice second)
{
    return first.len > 0 ? first : second;
}

/* False for an unreadable time, or an ambiguous one such as 01/02/2024 or 202401311200.
 * A time without a zone is read as UTC, and sets *local. */
bool import_time(struct slice text, int64_t *us, bool *local);
/* True for a field such as properties.plan, unless the record also has it in `properties`. */
bool import_is_flattened(struct slice record, struct slice name);
/* True for a field that PostHog's exports have beside those of the event itself. */
bool import_is_posthogs_field(struct slice name);
/* The escaped text of a JSON string or number; empty for any other value. */
struct slice import_text(struct slice value);
/* Appends a string field from escaped text, unless that is empty. */
void import_put_text(struct buf *out, const char *name, struct slice escaped);
/* The same for each name that is not NULL. */
void import_put_copies(struct buf *out, const char *const *names, const struct slice *texts,
                       size_t count);
/* Appends a comma, unless an object or array has just been opened. */
void import_put_comma(struct buf *out);
/* Appends a field whose name is `prefix` and the escaped `name`. */
void import_put_field(struct buf *out, const char *prefix, struct slice name, struct slice value);
/* Appends the fields of a valid JSON object. They override earlier ones of the same name. */
void import_put_fields(struct buf *out, struct slice object);
/* Appends the field `uuid`, derived from out->scratch. */
void import_put_uuid(struct import_line *out, const char *format);
/* Appends $browser, $os and $device_type as posthog-js spells them, from escaped text. */
void import_put_device(struct buf *out, struct slice browser, struct slice os, struct slice device);
/* The operating system of a family of devices; empty if it is unknown. */
struct slice import_system_of(struct slice family);
/* Desktop, Tablet or Mobile; empty if it is unknown. */
struct slice import_device_type_of(struct slice model);
/* Opens the field `person`, which joins the event's distinct ID with the escaped `id`. */
void import_open_person(struct buf *out, struct slice id);

/* Escaped texts. With the type `track`, the user claims the device as in a Segment call. */
struct import_call {
    struct slice type, event, user, device;
    int64_t time_us;
};
/* Opens a row of the `events` view. Returns NULL, or why it is invalid. */
const char *import_open_call(struct buf *out, const struct import_call *call);

#endif

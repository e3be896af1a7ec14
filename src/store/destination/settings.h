/* settings: how a project's artifacts are delivered: struct artifact_sink as text, and its rules
 * (docs/PROTOCOL.md section 13; docs/FORMAT.md, artifact_projects).
 *
 * The management API knows a project's settings as one JSON object with the members of
 * SETTINGS_MEMBERS. Column `settings` holds those of them that are not at their default, but for
 * sink and directory, which have columns of their own, as canonical JSON: "{}" is what a project of
 * an older program has. Pure: no file is touched. Errors are ERR_INVALID_PROJECT, and their text
 * begins with the member, as in `artifacts.metadata.title[0]: ...`; or ERR_NO_MEMORY. */
#ifndef DESTINATION_SETTINGS_H
#define DESTINATION_SETTINGS_H

#include "base/buf.h"
#include "base/err.h"
#include "net/s3_location.h"
#include "store/destination/template.h"

#define DELIVERY_CREDENTIALS_MAX 1000
#define DELIVERY_TEMPLATE_MAX    400
#define DELIVERY_SETTING_MAX     6144 /* of metadata, as canonical JSON */
#define DELIVERY_NAME_MAX        1024
#define DELIVERY_FILENAME_MAX    120 /* of a remote name made of a declared one */
#define DELIVERY_MANIFEST_TAIL   ".manifest.jsonl"
/* Of expanded metadata: twice the headers' limit, for escapes. */
#define DELIVERY_METADATA_MAX 16384
#define DELIVERY_PACKAGER     "identity"
#define DELIVERY_MERGEWARC    "mergewarc"
#define DELIVERY_PAYLOAD_TAIL ".warc.zst" /* of a merged package */

/* Where a project's artifacts go and what they are called there (table artifact_projects of
 * tallyman.sqlite). Templates: template.h. In a zeroed struct every member but the first two stands
 * for its default. */
struct artifact_sink {
    char sink[32];                                       /* "directory", "internet_archive" */
    char directory[4001];                                /* of "directory"; else "" */
    char credentials_file[DELIVERY_CREDENTIALS_MAX + 1]; /* "": none; only its path is ours */
    char identifier[DELIVERY_TEMPLATE_MAX + 1];          /* "": {{OBJECT_ID}} */
    char remote_name[DELIVERY_TEMPLATE_MAX + 1];         /* "": {{FILENAME}} */
    /* Canonical JSON, name -> array of templates; "": {} */
    char metadata[DELIVERY_SETTING_MAX + 1];
    char packager[16]; /* "": "identity"; "mergewarc" */
    /* Of mergewarc, all three; else 0: bytes of a package, and that begin one; and how long the
     * oldest artifact waits for that at most. */
    uint64_t package_target, package_trigger;
    int64_t package_max_wait_ms;
    int64_t metadata_retention_ms; /* of records after verification; 0: they are never archived */
    int64_t release_grace_ms;      /* between release and archival; 0: SETTINGS_RELEASE_GRACE_MS */
    int64_t retention_ms; /* of local bytes after verification; below 1: they are kept forever */
    bool retention_retroactive; /* see files/package/retention.h; stored, but not in the API */
    bool consumers_remove;      /* a file missing at the destination does not prevent a purge */
    bool checksum_optional;     /* an upload may come without a checksum */
    bool key_optional;          /* creating an upload does not need the scope artifacts:write */
    bool key_stated;            /* require_key is true or false, and not left to its default */
    bool upgrade_closed;   /* a migration ended anonymous uploads; stored, but not in the API */
    bool withhold_receipt; /* receipt_after is "verified" */
    struct s3_location s3; /* of "s3"; else zero */
};
/* X(name): all members, in the order of canonical JSON but for the first two. */
#define SETTINGS_MEMBERS(X) \
    X(sink)                 \
    X(directory)            \
    X(bucket)               \
    X(consumers_remove)     \
    X(credentials_file)     \
    X(endpoint)             \
    X(identifier)           \
    X(metadata)             \
    X(metadata_retention)   \
    X(package_max_wait)     \
    X(package_target)       \
    X(package_trigger)      \
    X(packager)             \
    X(path_style)           \
    X(receipt_after)        \
    X(region)               \
    X(release_grace)        \
    X(remote_name)          \
    X(require_checksum)     \
    X(require_key)          \
    X(retention)

#define SETTINGS_RELEASE_GRACE_MS (INT64_C(30) * 86400000)

#define SETTINGS_IDENTIFIER  "{{OBJECT_ID}}"
#define SETTINGS_REMOTE_NAME "{{FILENAME}}"
#define SETTINGS_TEXT_MAX    (64u << 10) /* of the column; more is no text of ours */

/* Changes *to as the members of a JSON object say (strict JSON, names in canonical order): null is
 * the default, what is not there stays. Only what each member is by itself is checked; on an error
 * *to may be half changed. */
int settings_apply(struct artifact_sink *to, struct slice object, struct err *e) MUST_CHECK;
/* Everything else: what goes with which sink; templates with values at both ends of what they can
 * be in this project. What passes gives every later package an allowed place. */
int settings_check(const struct artifact_sink *to, struct slice project, struct err *e) MUST_CHECK;

/* The columns there and back. Reading believes only what putting would write. */
int settings_read(struct slice sink, struct slice directory, struct slice text,
                  struct artifact_sink *out, struct err *e) MUST_CHECK;
void settings_put(struct buf *b, const struct artifact_sink *to);
/* The object of the management API: all members, defaults too. */
void settings_put_all(struct buf *b, const struct artifact_sink *to);

/* ---- parts ---- */
/* A bucket's address as the members endpoint, region, bucket and path_style of an object. */
void settings_put_s3(struct buf *b, const struct s3_location *at);
bool settings_read_s3(struct slice object, struct s3_location *out);
/* UTF-8 without control characters, so that it can be shown. */
bool settings_plain_text(struct slice s);
/* Parses a duration that has a unit (base/units.h). */
bool settings_duration(struct slice text, int64_t *ms);
#define SETTINGS_DURATION_MAX 32
/* The name of a merged package's file, PROJECT-<24 digits>.warc.zst with a project of [A-Za-z0-9_-]
 * and dots that are not first. short_id: the first 24 digits of its id. */
#define SETTINGS_MERGED_NAME_MAX 200
void settings_merged_name(struct slice project, struct slice short_id,
                          char out[SETTINGS_MERGED_NAME_MAX]);
/* One number and the largest unit that it is whole in; ms > 0. */
void settings_duration_put(struct buf *b, int64_t ms);

/* Metadata is canonical JSON, name -> array of texts. The next appends it with its templates
 * expanded; *header_bytes (may be NULL) is the most that its headers can take. */
int settings_metadata_expand(struct slice metadata, const struct template_values *v,
                             struct buf *out, size_t *header_bytes, struct err *e) MUST_CHECK;
/* Appends the canonical spelling of such JSON, a single text instead of an array allowed. False
 * with *e: it is none; names in canonical order. */
int settings_metadata_put(struct slice json, struct buf *out, struct err *e) MUST_CHECK;

#endif

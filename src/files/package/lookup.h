/* lookup: asks the delivery process whether files are at their project's destination now. The
 * server's sandbox keeps it from looking itself.
 *
 * The question is DATA/lookups/ask-NONCE-PROJECT, and the answer DATA/lookups/answer-NONCE. Each is
 * renamed into place and removed by its reader. Nothing is synced: after a crash, the sender asks
 * again. */
#ifndef FILES_PACKAGE_LOOKUP_H
#define FILES_PACKAGE_LOOKUP_H

#include "base/arena.h"
#include "files/upload/upload.h"

#define LOOKUPS_FOLDER "lookups"

constexpr size_t LOOKUP_FILES_MAX = 2000; /* a thousand, with their manifests */
constexpr size_t LOOKUP_NONCE_LEN = 32;
/* The delivery process begins no request to the destination after this long. */
constexpr uint64_t LOOKUP_WORK_MS = 10'000;

/* The values are those of the answer's file. */
enum lookup_result : char {
    LOOKUP_UNCHECKED = '?', /* there was no time for it; ask again */
    LOOKUP_PRESENT = 'p',
    LOOKUP_MISSING = 'm',  /* the destination has responded, and has no such file of that size */
    LOOKUP_NEW_DISK = 'n', /* missing from a replaced disk, whose packages are not marked yet */
    LOOKUP_FAILED = 'f'    /* the destination cannot be asked */
};

struct lookup_file {
    const char *identifier, *name;
    uint64_t size_bytes;
    uint64_t verified_ago_ms; /* a listing from before then cannot show that it is missing */
    enum lookup_result result;
};

struct lookup {
    char project[UPLOAD_PROJECT_MAX + 1];
    uint64_t max_age_ms; /* of the listings that may be used */
    struct lookup_file *files;
    size_t count;
    struct err why; /* of LOOKUP_FAILED, or else of LOOKUP_UNCHECKED */
};

/* Sets each file's result. Blocks for up to twice LOOKUP_WORK_MS, or until the uploads stop. */
void lookup_ask(const char *data, const struct uploads *uploads, struct lookup *lookup);

/* ---- for the delivery process ---- */

struct lookup_question {
    char nonce[LOOKUP_NONCE_LEN + 1];
    char project[UPLOAD_PROJECT_MAX + 1];
};
/* Visits the waiting questions, and removes what a crash or a timeout has left. */
void lookup_each_question(const char *data, void (*visit)(const struct lookup_question *question));
/* Reads and removes the question. The files and their names are in the arena. */
int lookup_take(const char *data, const struct lookup_question *question, struct arena *arena,
                struct lookup *out, struct err *e) MUST_CHECK;
int lookup_answer(const char *data, const struct lookup_question *question,
                  const struct lookup *lookup, struct err *e) MUST_CHECK;

#endif

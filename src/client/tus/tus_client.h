/* tus_client: sends one file to an artifact door by tus 1.0.0, until there is a receipt for it
 * (docs/reference/tus-api.md). The caller keeps the session, so that a later process can go on.
 *
 * One thread for each upload; everything blocks, and looks at interrupt.h often. Memory is bounded
 * whatever the file's size. Nothing here needs a token, and none is sent. */
#ifndef CLIENT_TUS_CLIENT_H
#define CLIENT_TUS_CLIENT_H

#include <stdbool.h>
#include <stdint.h>

#include "base/blake3.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/hash.h"
#include "client/client.h"
#include "os/file_stamp.h"

#define TUS_CHECKSUM_PREFIX "blake3:"
#define TUS_CHECKSUM_LEN    (sizeof TUS_CHECKSUM_PREFIX - 1 + BLAKE3_HEX_LEN)
#define TUS_URL_MAX         2048
#define TUS_ID_MAX          256
#define TUS_PATH_MAX        4096
#define TUS_FILENAME_MAX    1024
#define TUS_METADATA_MAX    6144       /* leaves room for the reserved keys in the server's 8,192 */
#define TUS_SMALL_BYTES     (1u << 20) /* below this, round trips take longer than the content */
#define TUS_RECEIPT_MAX     8192

/* ---- a file and its digest: tus_client_hash.c ---- */

struct tus_content {
    int fd; /* -1: closed */
    const char *name;
    uint64_t size, mtime_ms, inode;
    char stamp[OS_FILE_STAMP_SIZE]; /* from before it was read */
    char checksum[TUS_CHECKSUM_LEN + 1];
};

/* Opens and reads all of the file, with a progress bar. ERR_IO and ERR_NO_MEMORY as the system
 * says; ERR_USAGE: no regular file, or changed while it was read; ERR_REFUSED: a signal
 * came. name is borrowed. tus_content_close in any case. */
int tus_content_open(struct tus_content *c, const char *name, struct err *e) MUST_CHECK;
/* The same with more choices. */
struct tus_source {
    const char *path, *name;      /* the second is for messages */
    bool refuses_links;           /* anywhere in the path */
    const char *stamp, *checksum; /* may be NULL; a file that still has the stamp is not read */
};
int tus_content_open_source(struct tus_content *c, const struct tus_source *source,
                            struct err *e) MUST_CHECK;
void tus_content_close(struct tus_content *c);
/* Whether the file at `path` now has other content than `checksum`, or cannot be read to find out.
 * A file that is gone has not changed. */
bool tus_content_differs(const char *path, const char *checksum);

/* ---- one upload: tus_client.c ---- */

/* What is declared, and where the server has put the upload. */
struct tus_session {
    char upload_url[TUS_URL_MAX];
    char object_id[TUS_ID_MAX];
    char project[TUS_ID_MAX];
    char filename[TUS_FILENAME_MAX + 1]; /* "": none */
    char metadata[TUS_METADATA_MAX + 1]; /* further pairs of Upload-Metadata; "": none */
    char checksum[TUS_CHECKSUM_LEN + 1];
    uint64_t size_bytes;
};

enum tus_end {
    TUS_ACCEPTED, /* the receipt is there, and is for this file */
    TUS_FAILED,   /* not now; the upload may be gone on with */
    TUS_GONE,     /* the server does not know the upload (any more); no receipt exists */
    TUS_REFUSED,  /* the server has looked at all bytes and does not want them */
    TUS_STOPPED   /* a signal came */
};

struct tus_upload {
    struct client *client; /* lent */
    const struct tus_content *content;
    struct tus_session session;
    struct buf receipt; /* after TUS_ACCEPTED: JSON on one line, without a newline */
    char
        expires[64]; /* until when the server keeps an unaccepted upload; "" when it says nothing */
    struct err err;  /* after every other end: why, for people */
    bool rejected;   /* tus_create failed because of the project or the file's size */
    bool denied;     /* the same request would fail for any file, for its key or its project */
    bool deleted;    /* TUS_FAILED because the file was deleted on the server */
    bool patched;    /* a PATCH was sent, so the file was not verified before then */
    unsigned status; /* of the last response to tus_ask_receipts */
    /* private */
    uint64_t offset; /* the server has said that it holds these */
    bool fresh;      /* created just now: it holds nothing, and need not be asked */
    unsigned tries;  /* failed since the offset last rose */
    uint64_t failing_since_ns;
    unsigned no_expect;      /* the server has answered 417 to Expect: 100-continue */
    bool lost;               /* the last failure was no answer */
    uint64_t retry_after_ms; /* what it asked for; UINT64_MAX: nothing */
};

/* ERR_REFUSED if the size exceeds the server's Tus-Max-Size. Small sizes are not worth a request
 * and pass, as does any size if the server states no limit. */
int tus_check_size(struct client *c, const char *name, uint64_t size, struct err *e) MUST_CHECK;
/* Makes an upload on the server: fills upload_url and object_id of the session, whose other members
 * are set. TUS_ACCEPTED here means made. After a lost connection another one is made. */
enum tus_end tus_create(struct tus_upload *u);
/* Sends the JSON to POST /files/receipts. After TUS_ACCEPTED, *response has the server's. Uses
 * only the client. */
enum tus_end tus_ask_receipts(struct tus_upload *u, const char *json, struct buf *response);
/* Sends what the server does not have, and again after every interruption, until the receipt is
 * there, or for as long as the client's retry_s allows without progress. */
enum tus_end tus_send(struct tus_upload *u);
/* After TUS_ACCEPTED, polls until the delivery is verified (TUS_ACCEPTED) or parked (TUS_FAILED).
 * retry_s limits only the time for which the server does not respond. */
enum tus_end tus_await_verified(struct tus_upload *u);
/* Puts a session's upload on the server that the client talks to: `moved` says that it need not be
 * the one that it began with. ERR_REFUSED: the session's URL is of another server. */
int tus_session_place(struct tus_session *s, const struct client *c, bool moved,
                      struct err *e) MUST_CHECK;

#endif

/* tus_job: what `put` and `resume` share: from one file, or one session, to a printed receipt. */
#ifndef CLIENT_TUS_JOB_H
#define CLIENT_TUS_JOB_H

#include "client/client.h"
#include "client/tus_client.h"

#define TUS_CODE_FAILED  "failed"
#define TUS_CODE_STOPPED "stopped"
#define TUS_CODE_FILE    "file"    /* it cannot be read, or is not what it was */
#define TUS_CODE_SESSION "session" /* the session cannot be used now */

struct tus_job {
    struct client_target target;    /* of resume: its data and url override the session's */
    const char *session_given;      /* --session, or NULL */
    const char *project, *filename; /* of put; filename NULL: the file's own name */
    bool json;
    bool verified;  /* put --verified */
    bool defer;     /* leave an accepted file's session for a second call to wait for and print */
    bool deferred;  /* the last file was left so */
    bool denied;    /* the server would refuse every further file too */
    bool resumable; /* a file got further than a mistake in the command allows */
    const struct tus_session *listed; /* of resume: the target that the current list names */
    const char *spool;                /* the copy of standard input, if that is the file */
    struct buf dir;                   /* where sessions are; empty: none are kept */
    struct buf deferred_files;        /* as put_input_append writes them */
    size_t deferred_count;            /* those that still await their second call */

    char metadata[TUS_METADATA_MAX + 1]; /* put --meta, encoded */
};

/* One file, up to the point at which something is printed about it. */
struct tus_attempt {
    struct tus_content content;
    struct tus_upload upload;
    struct tus_kept kept;
    enum tus_end end;
    bool reached_server; /* false if the file or its session could not be used */
    const char *code;    /* then the failure's code; upload.err has its text */
    bool quiet;          /* `notes` takes its messages for standard error, each with a NUL */
    struct buf notes;
};

#define TUS_JOB_RETRY_S 600

/* Rows for the verbs' option tables. */
#define TUS_JOB_OPTIONS(j)                                                                         \
    OPTION_TEXT("data", &(j).target.data, "DIR", "data directory; connects to DIR/tallyman.sock"), \
        OPTION_TEXT("url", &(j).target.url, "URL",                                                 \
                    "connect to http://HOST:PORT instead of the socket"),                          \
        OPTION_TEXT("token-file", &(j).target.token_file, "FILE",                                  \
                    "file with a key, if the project requires one (else TALLYMAN_TOKEN)"),         \
        OPTION_TEXT("session", &(j).session_given, "DIR",                                          \
                    "records of uploads and folders (default ~/.local/state/...)"),                \
        OPTION_SECONDS("timeout", &(j).target.timeout_s, "SECONDS", 1, 86400,                      \
                       "abort an attempt after this long without data (default 60)"),              \
        OPTION_SECONDS("retry", &(j).target.retry_s, "SECONDS", 0, 86400,                          \
                       "give up after this long without progress (default 600)"),                  \
        OPTION_SWITCH("json", &(j).json,                                                           \
                      "print {\"file\":..,\"receipt\":..} or {..,\"error\":..}, one per line")

void tus_job_init(struct tus_job *j, const char *verb);
void tus_job_free(struct tus_job *j);

/* Sends the file and prints its receipt; goes on with an upload of the same file, project and name
 * that was begun before. False: the reason is on standard error. */
bool tus_job_put(struct tus_job *j, struct client *c, const char *file, const char *filename);
/* The same in two steps. The first prints nothing and does not change *j, so any thread may call
 * it, with a client that does not retry. Pass *out to one of the next two. */
void tus_job_attempt(const struct tus_job *j, struct client *c, const char *file,
                     const char *filename, struct tus_attempt *out);
bool tus_job_finish(struct tus_job *j, struct client *c, const char *file, struct tus_attempt *a);
/* Leaves the session for another attempt. */
void tus_attempt_free(struct tus_attempt *a);
/* Reports that the file failed before it could be sent. */
void tus_job_fail(const struct tus_job *j, const char *file, const char *code, const struct err *e);
void tus_job_report_change(const struct tus_job *j, const char *file);
/* Prints the receipt of a file that an earlier command has stored, or with --json a null. With
 * --verified, first waits for the file as for any other. False: the reason is on standard error. */
bool tus_job_report_stored(const struct tus_job *j, struct client *c, const char *file,
                           struct slice receipt);
/* Connects to the server of a saved list. NULL after reporting each of the files as failed. */
struct client *tus_job_open_listed(const struct tus_job *j, const struct tus_session *target,
                                   struct slice files);
/* Clears *s and sets its server, project, metadata and `verified`. False if one is too long. */
bool tus_job_target(const struct tus_job *j, const struct client *c, struct tus_session *s);
/* Goes on with the upload of a session. False: the reason is on standard error. */
bool tus_job_resume(struct tus_job *j, const char *session);

/* With --json: tells that the file was not tried, because of a signal or an earlier failure. */
void tus_job_skip(const struct tus_job *j, const char *file);
/* With --json: tells that there is no session for it. */
void tus_job_refuse(const struct tus_job *j, const char *operand, const char *why);

/* Gives all spellings of a path one absolute form. Its folder is resolved, and a link at its end
 * stays as it is. False: it is too long. */
bool tus_job_absolute(const char *name, char out[TUS_PATH_MAX]);

#endif

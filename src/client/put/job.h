/* job: what `put` and `resume` share: from a list of files to a printed receipt for each.
 *
 *   skip.c    decides which files the server already has
 *   send.c    uploads one file, and ahead.c several small ones at once
 *   job.c     orders these steps, and with --verified waits for the deliveries
 *   report.c  prints the result of each file
 *
 * A file that fails does not keep the next from being tried. A signal ends the job after the file
 * that it hits. */
#ifndef CLIENT_PUT_JOB_H
#define CLIENT_PUT_JOB_H

#include "client/client.h"
#include "client/put/state.h"

struct put_options {
    struct client_target server; /* of resume: its data and url override the saved ones */
    const char *session;         /* --session, or nullptr */
    bool json;
};

#define PUT_OPTIONS_OF(name) \
    ((struct put_options){   \
        .server = {.verb = (name), .timeout_s = CLIENT_TIMEOUT_S, .retry_s = 600}})

/* Rows for the commands' option tables. */
#define PUT_OPTIONS(o)                                                                             \
    OPTION_TEXT("data", &(o).server.data, "DIR", "data directory; connects to DIR/tallyman.sock"), \
        OPTION_TEXT("url", &(o).server.url, "URL",                                                 \
                    "connect to http://HOST:PORT instead of the socket"),                          \
        OPTION_TEXT("token-file", &(o).server.token_file, "FILE",                                  \
                    "file with a key, if the project requires one (else TALLYMAN_TOKEN)"),         \
        OPTION_TEXT("session", &(o).session, "DIR",                                                \
                    "records of uploads and folders (default ~/.local/state/...)"),                \
        OPTION_SECONDS("timeout", &(o).server.timeout_s, "SECONDS", 1, 86400,                      \
                       "abort an attempt after this long without data (default 60)"),              \
        OPTION_SECONDS("retry", &(o).server.retry_s, "SECONDS", 0, 86400,                          \
                       "give up after this long without progress (default 600)"),                  \
        OPTION_SWITCH("json", &(o).json,                                                           \
                      "print {\"file\":..,\"receipt\":..} or {..,\"error\":..}, one per line")

struct put_job {
    const struct put_options *options;
    struct put_state *state;
    struct client *client;
    struct put_target target;
    struct put_files files;
    bool verified, again, is_resume;
    bool may_repeat_files; /* two operands can name the same file */

    /* ---- while it runs ---- */
    uint64_t begun_ms, begun_ns;
    bool denied;              /* the server would refuse every further file too */
    bool resumable;           /* a file got further than a mistake in the command allows */
    bool cannot_confirm;      /* a question by ID has failed */
    bool cannot_match;        /* a question by name has failed */
    const char *last_unknown; /* the text of the last PUT_UNKNOWN */
    const char *last_why;     /* and of the last that was printed */
    size_t unnamed; /* files that failed for a reason that was printed for an earlier one */

    /* ---- the result ---- */
    size_t failed;      /* files without a receipt that another attempt may finish */
    size_t deleted;     /* files of folders that were deleted on the server */
    bool is_all_saved;  /* resume would finish all that failed */
    int64_t unfinished; /* rows that are left for resume */
};

/* Sends the files of the state's command. An error is not about any one file. */
int put_job_run(struct put_job *j, struct err *e) MUST_CHECK;

#endif

/* call: one run of an operation, independent of the protocol that asked for it. */
#ifndef API_CALL_H
#define API_CALL_H

#include "api/manage.h"
#include "api/operation.h"
#include "auth/caller.h"
#include "json/read.h"
#include "json/writer.h"

#define CALL_PENDING    2          /* from prepare: the handler calls call_resume later */
#define CALL_PAGE_BYTES (8u << 20) /* a page ends once it is this large */

struct call_result {
    int code; /* 0, or the error */
    unsigned status;
    const char *message;               /* of the error; safe to show to the caller */
    struct buf body;                   /* on failure, the error's extra members without braces */
    const char *media_type;            /* NULL: JSON built by the handler */
    const char *header, *header_value; /* one optional response header */
};

struct call_request {
    struct http_request *carrier; /* lends its arena and threads; unanswered until done runs */
    struct caller caller;
    struct slice path, query; /* valid JSON objects, or empty */
    struct slice body;        /* as it was sent */
    size_t page_bytes_max;    /* a list ends before the row that would exceed it; 0: no limit */
    /* Runs once on the event loop, possibly before call_start returns. It may keep result->body,
     * and must then zero it. */
    void (*done)(void *ctx, struct call_result *result);
    void *ctx;
};

struct input {
    bool given, null;
    struct slice
        text;       /* a string, unescaped and followed by a NUL; other values as canonical JSON */
    int64_t number; /* of ID and INT; 0 or 1 for BOOL; the index of a choice; an array's length */
};

struct call_page {
    int64_t rows;
    size_t last_offset;                 /* of the last row in the output */
    char keys[2][PROJECT_NAME_MAX + 1]; /* of the last two rows, by row number modulo 2 */
    bool full;
};

struct call {
    struct store_job job;
    struct manage *m;
    const struct operation *op;
    struct call_request request;
    const struct caller *caller;
    struct arena *arena;
    int64_t project;     /* with ACCESS_PROJECT; its name is the input "id" */
    void *state;         /* op->state_size zeroed bytes */
    struct buf *out;     /* handlers append the members of the response object */
    struct buf *details; /* and here those of an error, such as current_revision */
    struct buf scratch;  /* for the handler; freed with the call */
    unsigned status;
    bool skips_write; /* set by prepare if this request has nothing to store */
    /* The rest belongs to the dispatcher. */
    struct call_result result;
    struct buf error_members;
    struct input inputs[INPUT_FIELDS_MAX];
    struct store_reader *reader;
    struct err work_error;
    struct call_page page;
};

/* ---- for transports ---- */
/* 0 if the caller may run the operation on the named project. e->text is safe to show. */
int call_authorize(struct manage *m, const struct operation *op, struct caller *caller,
                   struct slice project, struct err *e) MUST_CHECK;
/* The same for the request's caller and project. Both select the grant of an access token. */
int call_authorize_request(struct manage *m, const struct operation *op,
                           struct call_request *request, struct err *e) MUST_CHECK;
/* Authorizes, validates and runs the phases. The slices must stay valid until done runs. */
void call_start(struct manage *m, const struct operation *op, const struct call_request *request);
int call_read_inputs(struct call *call, struct err *e) MUST_CHECK;
/* Returns ERR_INVALID_REQUEST for an unknown name, and lists the fields that are in that place. */
int fields_refuse_name(const struct field *fields, enum field_place in, const char *noun,
                       struct slice name, struct err *e) MUST_CHECK;

/* ---- for handlers ---- */
/* The name must be one of the operation's inputs. An absent one is zeroed or holds its fallback. */
const struct input *call_input(const struct call *call, const char *name);
/* Unescapes a JSON string value into the arena. Returns 0 or ERR_NO_MEMORY. */
int call_unescape(struct call *call, struct slice value, struct slice *out,
                  struct err *e) MUST_CHECK;
/* Not in work. The pointer is valid during the current phase. */
const struct project *call_project(const struct call *call);
/* In work: a read-only connection that is closed when the phase ends. */
int call_reader(struct call *call, struct store_reader **out, struct err *e) MUST_CHECK;
/* Pages by id: open the array, select limit + 1 rows, and write each row that call_page_add
 * accepts. call_page_end closes the array and adds next_CURSOR, so write other members first. */
bool call_page_add(struct call *call, int64_t id);
/* The same for a list that is ordered by a project's name. */
bool call_page_add_key(struct call *call, struct slice key);
void call_page_end(struct call *call);
/* Return this from prepare to run SQL on the project's events, within the query limits. The later
 * phases find {"meta","data","rows","delivery"} in call->scratch. */
int call_query(struct call *call, struct slice sql, struct err *e) MUST_CHECK;
/* The same for a statement on the events that happened at the Unix time `since_s` or later. It
 * continues a WITH clause that defines `earliest_day`, for {{arrived in time}} of derived.sql. */
int call_query_since(struct call *call, struct slice sql, int64_t since_s,
                     struct err *e) MUST_CHECK;
/* Event loop: continues after CALL_PENDING, or fails the call if code is an error. */
void call_resume(struct call *call, int code, const struct err *e);

#endif

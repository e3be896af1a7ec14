/* What the operations on pipelines share, and what each kind adds to them. */
#ifndef API_OPERATIONS_PIPELINES_H
#define API_OPERATIONS_PIPELINES_H

#include "api/call.h"
#include "pipeline/pipelines.h"
#include "pipeline/secrets.h"

#define PIPELINE_PATH  PROJECT_PATH "/pipelines/{pipeline_id}"
#define PIPELINE_FIELD PATH_FIELD(TEXT, "pipeline_id", "The pipeline's id")
#define PIPELINE_OPERATION                                    \
    .access = ACCESS_PROJECT, .scopes = SCOPE_PROJECT_MANAGE, \
    .state_size = sizeof(struct pipeline_call)

/* The state of each call. */
struct pipeline_call {
    struct sqlite3 *db; /* of the current phase */
    struct pipeline row;
    struct pipeline_key key; /* after pipeline_call_load_key */
    const char *start;       /* for the kind's before_create */
};

struct pipeline_handlers {
    const char *const *inputs;   /* of create and update that this kind takes; ends with NULL */
    operation_fn *before_create; /* optional; in the work phase */
    /* In the write phase. They change the call's row, which is then saved. */
    operation_fn *create, *update, *resume;
    /* Appends the kind's status members. It may block only if `thorough`. */
    int (*describe)(struct call *call, bool thorough, struct err *e);
};
extern const struct pipeline_handlers webhook_handlers, export_handlers;

operation_fn pipeline_call_load_key; /* a work phase */
operation_fn pipeline_call_wake;     /* a reply phase */
/* These load the row that the path names, in the work or the write phase. */
operation_fn pipeline_call_read, pipeline_call_edit;
/* Requires the source's scope, makes the caller the creator, and saves the row. */
operation_fn pipeline_call_take_over;
/* Refuses a key for some sources of the history if the row's webhook has others. */
operation_fn webhook_check_sources;
/* The limit of a new webhook, as in history/journal/sources.h. */
int webhook_choose_sources(struct call *call, struct slice *out, struct err *e) MUST_CHECK;
/* Appends a new webhook's limit to call->scratch, or with NULL any stored one. */
void webhook_put_sources(struct call *call, const char *new_sources);
/* Checks the input `names` against the row's sources. */
operation_fn webhook_check_names;
/* Makes call->scratch, a JSON object, the row's settings. */
operation_fn pipeline_call_keep_settings;

#endif

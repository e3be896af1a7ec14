/* An SDK drops the events that get 404, so a new protocol or a wrong host setting would otherwise
 * lose them unnoticed. */
#include "events/ingest/unknown_endpoint.h"

#include <ctype.h>

#include "events/ingest/internal.h"
#include "store/refusals.h"

#define PATH_SHOWN_MAX 60

int unknown_endpoint_parse(struct capture_batch *b, struct slice json, struct err *e)
{
    (void)b;
    (void)json;
    return err_set(e, ERR_NOT_FOUND, "this server has no such capture endpoint");
}

/* Stopping at an underscore also leaves out a key that was put in the path. */
static bool is_shown(char c)
{
    return isalnum((unsigned char)c) || c == '/' || c == '-' || c == '.';
}

void unknown_endpoint_report(struct capture *c, struct http_request *req, struct slice body_token)
{
    const struct project *project = NULL;
    struct slice path = http_path(req);
    struct err why = {0};
    size_t shown = 0;

    if (capture_key(c, capture_header_token(req), &project) == NULL &&
        capture_key(c, body_token, &project) == NULL) {
        return;
    }
    while (shown < path.len && shown < PATH_SHOWN_MAX && is_shown(path.ptr[shown])) {
        shown++;
    }
    (void)err_set(&why, ERR_NOT_FOUND, "data sent to the unknown endpoint %.*s%s was not stored",
                  (int)shown, path.ptr, shown < path.len ? "..." : "");
    (void)refusals_report(c->store, REFUSAL_ENDPOINT, project->id, &why);
}

void unknown_endpoint_observe(void *capture, struct http_request *req)
{
    unknown_endpoint_report(capture, req, SLICE(""));
}

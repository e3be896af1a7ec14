/* An SDK drops the events that get 404, so a new protocol or a wrong host setting would otherwise
 * lose them unnoticed. */
#include "events/ingest/unknown_endpoint.h"

#include <ctype.h>

#include "events/ingest/internal.h"
#include "events/ingest/salvage.h"
#include "store/refusals.h"

#define PATH_SHOWN_MAX 60
#define DECODED_MAX    (512u << 10) /* decoded on the event loop */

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

static bool report(struct capture *c, struct slice path, struct slice token)
{
    const struct project *project = NULL;
    struct err why = {0};
    size_t shown = 0;

    if (c->store == NULL || capture_key(c, token, &project) == NULL) {
        return false;
    }
    while (shown < path.len && shown < PATH_SHOWN_MAX && is_shown(path.ptr[shown])) {
        shown++;
    }
    (void)err_set(&why, ERR_NOT_FOUND, "data sent to the unknown endpoint %.*s%s was not stored",
                  (int)shown, path.ptr, shown < path.len ? "..." : "");
    (void)refusals_report(c->store, REFUSAL_ENDPOINT, project->id, &why);
    return true;
}

void unknown_endpoint_report(struct capture *c, struct http_request *req, struct slice body_token)
{
    if (!report(c, http_path(req), capture_header_token(req))) {
        (void)report(c, http_path(req), body_token);
    }
}

void unknown_endpoint_observe(void *capture, struct http_request *req, struct slice path,
                              struct slice body)
{
    static const char *const names[] = {"api_key", "writeKey", "token", "$token"};
    const struct decode_request how = {
        .mode = DECODE_SEGMENT, .body = body, .decoded_bytes_max = DECODED_MAX};
    struct decoded decoded = {0};
    struct err e = {0};
    char key[KEY_TEXT_MAX];

    if (req != NULL) {
        (void)report(capture, path, capture_header_token(req));
        return;
    }
    struct slice text = decode_body(&how, &decoded, &e) == 0 ? decoded.json : body;
    for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
        if (report(capture, path, salvage_string(text, names[i], key, sizeof key))) {
            break;
        }
    }
    decoded_free(&decoded);
}

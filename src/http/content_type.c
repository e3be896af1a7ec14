/* The Content-Type check of the history API, the management API and MCP. */
#include "http/http.h"

bool http_content_is_json(const struct http_request *req, bool any_parameters)
{
    struct slice value;
    unsigned count = 0;

    if (!http_header(req, "content-type", &value, &count)) {
        return true;
    }
    const char *semicolon = memchr(value.ptr, ';', value.len);
    size_t length = semicolon != NULL ? (size_t)(semicolon - value.ptr) : value.len;
    if (count > 1 ||
        !slice_eq_fold(slice_trim(slice_of(value.ptr, length)), SLICE("application/json"))) {
        return false;
    }
    if (semicolon == NULL || any_parameters) {
        return true;
    }
    struct slice parameter = slice_trim(slice_from(value, length + 1));
    return slice_eq_fold(parameter, SLICE("charset=utf-8")) ||
           slice_eq_fold(parameter, SLICE("charset=\"utf-8\""));
}

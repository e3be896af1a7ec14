/* Any input gets a valid JSON response, and accepted names are safe in headers. */
#include "base/ensure.h"
#include "mcp/message.h"
#include "json/read.h"
#include "json/tolerant.h"
#include "json/write.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct mcp_message message;
    struct buf response = {0};
    struct slice value;
    struct err e = {0};
    int code = mcp_parse(slice_of(data, size), &message, &e);

    if (code == 0) {
        ensure(message.method[0] != '\0' && json_type_of(message.params) == JSON_OBJECT);
        ensure(strpbrk(message.method, "\r\n") == NULL && strpbrk(message.tool, "\r\n") == NULL);
        ensure(strpbrk(message.version, "\r\n") == NULL);
    }
    mcp_put_error(&response, message.id, code, e.text, message.params);
    ensure(utf8_valid(buf_slice(&response), NULL));
    ensure(json_tolerant_check(buf_slice(&response), &value, &e) != ERR_INVALID_JSON);
    buf_free(&response);
    return 0;
}

/* encode: the framing and compression of a result, which the embedded engine does not provide. */
#ifndef API_CLICKHOUSE_HTTP_ENCODE_H
#define API_CLICKHOUSE_HTTP_ENCODE_H

#include "base/buf.h"
#include "base/err.h"

struct encoding {
    uint64_t revision; /* client_protocol_version for a Native result, or 0 */
    bool frames;       /* compress=1: ClickHouse's own checksummed frames */
    bool gzip;
};

/* Replaces *body. Returns 0, ERR_INVALID_QUERY or ERR_NO_MEMORY. */
int encode_result(const struct encoding *encoding, struct buf *body, struct err *e) MUST_CHECK;

#endif

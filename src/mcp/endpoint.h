/* endpoint: POST /mcp, the Streamable HTTP transport without sessions or event streams. */
#ifndef MCP_ENDPOINT_H
#define MCP_ENDPOINT_H

#include "api/manage.h"

struct http_route mcp_route(struct manage *m);

#endif

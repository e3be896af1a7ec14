/* console: serves the web console's files, which are public. Its data comes from the API. */
#ifndef CONSOLE_CONSOLE_H
#define CONSOLE_CONSOLE_H

#include "http/http.h"

#define CONSOLE_ROUTES 7

void console_routes(struct http_route out[CONSOLE_ROUTES]);

#endif

/* import_sessions: moves the unfinished commands of 0.12.0 and earlier into the database. */
#ifndef CLIENT_PUT_IMPORT_SESSIONS_H
#define CLIENT_PUT_IMPORT_SESSIONS_H

#include "client/put/state.h"

/* Opens the state, if need be, and then removes the old files. Returns how many stay because they
 * are damaged or in use, each of which is reported, or an error. */
int put_import_sessions(struct put_state *s, const char *verb, struct err *e) MUST_CHECK;

#endif

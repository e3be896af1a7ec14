/* takeover: keeps a deposed node's requests from undoing the work of the active one.
 *
 * ClickHouse, buckets and webhook receivers cannot tell the nodes apart. So a node starts a request
 * only while it is known to be active, and a new active node postpones work that a late request
 * could undo until takeover_settle_ms has passed. The state is the process's; any thread may ask.
 * Outside a cluster, requests are always allowed and nothing waits. */
#ifndef STORE_TAKEOVER_H
#define STORE_TAKEOVER_H

#include "store/store.h"

/* This node has opened the store. It is borrowed until takeover_end, which refuses all requests. */
void takeover_begin(const struct store *s, uint64_t settle_ms);
void takeover_end(void);

/* True from takeover_begin on. */
bool takeover_is_clustered(void);
/* Call it just before each request. False: another node may be active; *e gets `code`. */
bool takeover_allows_request(int code, struct err *e) MUST_CHECK;
/* The time during which an earlier node's requests can still arrive, or 0. */
uint64_t takeover_unsettled_ms(void);

#endif

/* capture: the analytics door. PostHog v0 and v1, Segment, and the native API, into the queue
 * (spec/capture.md, spec/capture-delivery.md "Tallyman's decisions", spec/client-wire.md 1 to 5).
 *
 * A request: key checked where a header carries it, body decoded (decode.h), events read
 * (posthog.c, posthog_v1.c, segment.c, native.c) into a struct capture_batch, which becomes one
 * STORE job: its events are put under one savepoint; the answer leaves after the commit. */
#ifndef INGEST_CAPTURE_CAPTURE_H
#define INGEST_CAPTURE_CAPTURE_H

#include "events/ingest/country.h"
#include "events/schema/zone_countries.h"
#include "http/forwarded.h"
#include "http/http.h"
#include "store/projects/control.h"
#include "store/queue/queue.h"
#include "worker/job.h"

struct capture;

struct capture_options {
    uint64_t request_bytes_max; /* 20 MiB: /batch and v1, as sent */
    uint64_t decoded_bytes_max; /* 64 MiB after decompression */
    uint64_t single_bytes_max;  /* 1 MiB: native and single-event routes, as sent (decoded too,
                                   but for PostHog's, where SDKs send batches as well) */
    uint64_t event_bytes_max;   /* 1 MiB an event */
    uint32_t batch_events_max;  /* 50,000 on /batch */

    struct http_networks proxies;          /* whose forwarded addresses are trusted */
    const char *sdk_directory;             /* of posthog-js; borrowed; NULL: /static has nothing */
    char country_header[65];               /* in lower case; empty: none */
    struct country_database *countries;    /* borrowed; may be NULL */
    struct zone_countries *zone_countries; /* likewise */
};

/* on_committed (may be NULL) is called on the loop thread after a commit that stored events. */
/* store NULL: it could not be opened yet; requests are answered as on a full disk until
 * capture_attach gives it. */
struct capture *capture_new(struct store *store, const struct capture_options *options,
                            void (*on_committed)(void *ctx), void *ctx);
void capture_attach(struct capture *c, struct store *store);
/* Where capture finds countries. Without either source, time zones serve profiles. */
enum country_source { COUNTRY_FROM_ADDRESS, COUNTRY_FROM_ZONE, COUNTRY_NONE };
enum country_source capture_country_source(const struct capture *c);
/* Where UUIDs with a pruned receipt are looked up. Borrowed; may be NULL. */
struct clickhouse_options;
void capture_set_clickhouse(struct capture *c, const struct clickhouse_options *target);
/* For an external ClickHouse, after capture_set_clickhouse. If the data was restored, events that
 * ClickHouse got after the backup count as duplicates, and the job below must read them. */
int capture_find_gaps(struct capture *c, bool *found, struct err *e) MUST_CHECK;
job_step_fn gap_filter_step;
/* The loop has ended: what workers still bring is answered as by a store that is busy. */
void capture_detach(struct capture *c);
void capture_free(struct capture *c);

/* The routes, for the table of the server: how many, and the n-th one. */
size_t capture_route_count(void);
void capture_routes(struct capture *c, struct http_route *out);

#endif

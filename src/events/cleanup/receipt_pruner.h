/* receipt_pruner: the worker that keeps the number of stored receipts near a limit. */
#ifndef SINK_RECEIPT_PRUNER_H
#define SINK_RECEIPT_PRUNER_H

#include "events/clickhouse/clickhouse.h"
#include "worker/worker.h"

struct receipt_pruner {
    const struct clickhouse_options *target;
    struct store *store;
    uint64_t receipts_max, min_age_ms;
};

/* The pruner is borrowed until worker_stop. */
int receipt_pruner_start(struct receipt_pruner *pruner, struct http_server *server,
                         struct worker **out, struct err *e) MUST_CHECK;

#endif

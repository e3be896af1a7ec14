/* The pipeline kind `webhook`. Its settings are {"origin", "names", "batch_max"}. */
#ifndef PIPELINE_WEBHOOK_H
#define PIPELINE_WEBHOOK_H

#include "pipeline/run.h"
#include "pipeline/source.h"

#define WEBHOOK_URL             "url"
#define WEBHOOK_SECRET          "secret"
#define WEBHOOK_PREVIOUS_SECRET "previous secret"
enum webhook_secret { SECRET_URL, SECRET_CURRENT, SECRET_PREVIOUS };

extern const struct pipeline_kind webhook_kind;

/* Signs and sends `count` items of a page, as a batch or as one bare item. See pipeline_request. */
int webhook_post(struct pipeline_run *run, const struct page *page, size_t first, size_t count,
                 bool batch, struct net_answer *response, struct err *e) MUST_CHECK;

#endif

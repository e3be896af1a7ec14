/* static: what SDKs ask for beside sending events: feature flags, remote configuration, settings.
 * The answers are honestly empty, and the same for every key. */
#ifndef INGEST_CAPTURE_STATIC_H
#define INGEST_CAPTURE_STATIC_H

#include "http/http.h"

/* on_request functions; ctx is the door's. */
http_fn static_flags;         /* POST /flags */
http_fn static_decide;        /* POST /decide */
http_fn static_early_access;  /* GET /api/early_access_features */
http_fn static_config;        /* GET /array/KEY/config */
http_fn static_config_js;     /* GET /array/KEY/config.js */
http_fn static_settings;      /* GET /v1/projects/KEY/settings */
http_fn static_source_config; /* GET /sourceConfig */

#endif

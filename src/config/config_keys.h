/* config_keys: the one table of configuration keys. The fields of struct config, the flags, the
 * environment names, the help text, --print-config and docs/OPERATING.md (checked by the tidy test)
 * derive from it.
 *
 * X(SYMBOL, key and field, group, type, default, min, max, flag, environment, help)
 *
 * Types: TEXT (min and max are its length in bytes), BYTES (a number, or "64MiB"; KiB, MiB, GiB),
 * UINT, MS (a number of milliseconds, or "30s"; ms, s, min), LEVEL (debug, info, warn, error), FLAG
 * (on, off; in the file also true and false; as a flag also --no-NAME for off). The file takes a
 * JSON number or string for BYTES and MS, a number for UINT, strings for the rest. A default is
 * written as text, in the form that flags and the environment take. */
#ifndef CONFIG_CONFIG_KEYS_H
#define CONFIG_CONFIG_KEYS_H

/* X(SYMBOL, heading), in the order of the help and the reference. scripts/tidy limits the size of
 * COMMON, so give a new setting another group. */
#define CONFIG_GROUPS(X)               \
    X(COMMON, "Common")                \
    X(CAPTURE, "Capture")              \
    X(QUERIES, "Queries")              \
    X(ENGINE, "Embedded engine")       \
    X(PIPELINES, "Pipelines")          \
    X(HISTORY, "History")              \
    X(UPLOADS, "Uploads")              \
    X(DELIVERY, "File delivery")       \
    X(ACCESS, "Access")                \
    X(SERVER, "Resources and network") \
    X(EXTERNAL, "Your own ClickHouse") \
    X(CLUSTER, "Cluster")              \
    X(TIMEOUTS, "Timeouts")

#define CONFIG_KEYS(X)                                                                             \
    X(DATA, data, COMMON, TEXT, "./data", 1, 4000, "data", "TALLYMAN_DATA", "the data directory")  \
    X(LISTEN, listen, COMMON, TEXT, "127.0.0.1:8080", 0, 300, "listen", "TALLYMAN_LISTEN",         \
      "TCP address HOST:PORT or [V6]:PORT; empty: the Unix socket only")                           \
    X(CLICKHOUSE_LISTEN, clickhouse_listen, QUERIES, TEXT, "", 0, 300, "clickhouse-listen",        \
      "TALLYMAN_CLICKHOUSE_LISTEN",                                                                \
      "TCP address for read-only queries in ClickHouse's HTTP protocol; empty: off")               \
    X(TOKEN_FILE, token_file, COMMON, TEXT, "", 0, 4000, "token-file", "TALLYMAN_TOKEN_FILE",      \
      "file with a bearer token that opens the history and /metrics over TCP, as service keys "    \
      "do")                                                                                        \
    X(OPTIONAL_TOKEN_FILE, optional_token_file, ACCESS, TEXT, "", 0, 4000, "optional-token-file",  \
      "TALLYMAN_OPTIONAL_TOKEN_FILE", "used as token_file if that is empty and this file exists")  \
    X(PROXY_AUTHENTICATES, proxy_authenticates, ACCESS, FLAG, "off", 0, 0, "proxy-authenticates",  \
      "TALLYMAN_PROXY_AUTHENTICATES",                                                              \
      "on, off: the proxy authenticates clients, so the history needs no credential")              \
    X(SOCKET_REQUIRES_TOKEN, socket_requires_token, ACCESS, FLAG, "off", 0, 0,                     \
      "socket-requires-token", "TALLYMAN_SOCKET_REQUIRES_TOKEN",                                   \
      "on, off: trust a request on the Unix socket only if it carries the token")                  \
    X(GENERATION_BYTES, generation_bytes, HISTORY, BYTES, "64MiB", UINT64_C(65536),                \
      UINT64_C(1073741824), "generation-bytes", "TALLYMAN_GENERATION_BYTES",                       \
      "size at which a journal file is closed")                                                    \
    X(GROUP_BYTES, group_bytes, HISTORY, BYTES, "4MiB", UINT64_C(65536), UINT64_C(67108864),       \
      "group-bytes", "TALLYMAN_GROUP_BYTES", "size at which a group commit is closed")             \
    X(SEAL_AFTER_GENERATIONS, seal_after_generations, HISTORY, UINT, "0", 0, 1000000,              \
      "seal-after-generations", "TALLYMAN_SEAL_AFTER_GENERATIONS",                                 \
      "closed generations to leave uncompressed; older ones are sealed; 0: seal only on request")  \
    X(INDEX_MEMORY_BYTES, index_memory_bytes, HISTORY, BYTES, "256MiB", UINT64_C(16777216),        \
      UINT64_C(1099511627776), "index-memory-bytes", "TALLYMAN_INDEX_MEMORY_BYTES",                \
      "memory for the batch index's filters and unwritten keys")                                   \
    X(STORE, store, CLUSTER, TEXT, "", 0, 2000, "store", "TALLYMAN_STORE",                         \
      "postgres:// URL of the database that a cluster replicates through; turns uploads off")      \
    X(STORE_PASSWORD_FILE, store_password_file, CLUSTER, TEXT, "", 0, 4000, "store-password-file", \
      "TALLYMAN_STORE_PASSWORD_FILE", "file with the PostgreSQL password for store")               \
    X(INSTANCE, instance, CLUSTER, TEXT, "", 0, 63, "instance", "TALLYMAN_INSTANCE",               \
      "name of the instance in store; the same on all of its nodes")                               \
    X(TAKEOVER_MS, takeover_ms, CLUSTER, MS, "10s", 200, 3600000, "takeover-ms",                   \
      "TALLYMAN_TAKEOVER_MS", "time without a heartbeat after which a standby takes over")         \
    X(TAKEOVER_SETTLE_MS, takeover_settle_ms, CLUSTER, MS, "2min", 0, 3600000,                     \
      "takeover-settle-ms", "TALLYMAN_TAKEOVER_SETTLE_MS",                                         \
      "time after a takeover in which deletions wait for the old node's late requests")            \
    X(CONNECTIONS_MAX, connections_max, SERVER, UINT, "1024", 1, 1000000, "connections-max",       \
      "TALLYMAN_CONNECTIONS_MAX",                                                                  \
      "maximum open client connections; a further one replaces another or gets 503")               \
    X(BODY_BUDGET_BYTES, body_budget_bytes, SERVER, BYTES, "256MiB", UINT64_C(1048576),            \
      UINT64_C(1099511627776), "body-budget-bytes", "TALLYMAN_BODY_BUDGET_BYTES",                  \
      "memory for request bodies; requests beyond it get 429")                                     \
    X(REPLAY_DEFAULT_LIMIT, replay_default_limit, HISTORY, UINT, "1000", 1, 1000000,               \
      "replay-default-limit", "TALLYMAN_REPLAY_DEFAULT_LIMIT",                                     \
      "events per replay page when the request sets no limit")                                     \
    X(REPLAY_MAX_LIMIT, replay_max_limit, HISTORY, UINT, "100000", 1, 1000000, "replay-max-limit", \
      "TALLYMAN_REPLAY_MAX_LIMIT", "largest limit that a replay request may set")                  \
    X(LOG_LEVEL, log_level, COMMON, LEVEL, "info", 0, 0, "log-level", "TALLYMAN_LOG_LEVEL",        \
      "minimum log level: debug, info, warn, error")                                               \
    X(IDLE_TIMEOUT_MS, idle_timeout_ms, TIMEOUTS, MS, "75s", 100, 86400000, "idle-timeout-ms",     \
      "TALLYMAN_IDLE_TIMEOUT_MS", "maximum idle time between requests on a connection")            \
    X(HEAD_TIMEOUT_MS, head_timeout_ms, TIMEOUTS, MS, "10s", 100, 3600000, "head-timeout-ms",      \
      "TALLYMAN_HEAD_TIMEOUT_MS", "time limit for receiving request headers")                      \
    X(BODY_STALL_MS, body_stall_ms, TIMEOUTS, MS, "30s", 100, 3600000, "body-stall-ms",            \
      "TALLYMAN_BODY_STALL_MS", "maximum idle time while receiving a request body")                \
    X(WRITE_STALL_MS, write_stall_ms, TIMEOUTS, MS, "60s", 100, 3600000, "write-stall-ms",         \
      "TALLYMAN_WRITE_STALL_MS", "maximum time that a client may go without reading its response") \
    X(GRACE_MS, grace_ms, TIMEOUTS, MS, "10s", 0, 3600000, "grace-ms", "TALLYMAN_GRACE_MS",        \
      "time allowed for open requests at shutdown")                                                \
    X(WORKERS, workers, SERVER, UINT, "2", 1, 64, "workers", "TALLYMAN_WORKERS",                   \
      "threads for request bodies (small ones too, on a busy server) and history reads")           \
    X(QUEUE_EVENTS_MAX, queue_events_max, CAPTURE, UINT, "10000000", 1, UINT64_C(1000000000),      \
      "queue-events-max", "TALLYMAN_QUEUE_EVENTS_MAX",                                             \
      "maximum events waiting for delivery; one project may use half")                             \
    X(QUEUE_BYTES_MAX, queue_bytes_max, CAPTURE, BYTES, "8GiB", UINT64_C(1048576),                 \
      UINT64_C(1099511627776), "queue-bytes-max", "TALLYMAN_QUEUE_BYTES_MAX",                      \
      "maximum size of events waiting for delivery; one project may use half")                     \
    X(RECEIPTS_MAX, receipts_max, CAPTURE, UINT, "0", 0, UINT64_C(1000000000000), "receipts-max",  \
      "TALLYMAN_RECEIPTS_MAX", "deduplication receipts to keep in SQLite; 0 keeps all")            \
    X(RECEIPTS_MIN_AGE_MS, receipts_min_age_ms, CAPTURE, MS, "7d", 1000, UINT64_C(31536000000),    \
      "receipts-min-age-ms", "TALLYMAN_RECEIPTS_MIN_AGE_MS",                                       \
      "younger receipts are kept even above receipts_max")                                         \
    X(CAPTURE_REQUEST_BYTES, capture_request_bytes_max, CAPTURE, BYTES, "20MiB", UINT64_C(65536),  \
      UINT64_C(268435456), "capture-request-bytes-max", "TALLYMAN_CAPTURE_REQUEST_BYTES_MAX",      \
      "largest batch of events, as sent")                                                          \
    X(CAPTURE_DECODED_BYTES, capture_decoded_bytes_max, CAPTURE, BYTES, "64MiB", UINT64_C(65536),  \
      UINT64_C(1073741824), "capture-decoded-bytes-max", "TALLYMAN_CAPTURE_DECODED_BYTES_MAX",     \
      "largest batch of events, decompressed")                                                     \
    X(CAPTURE_SINGLE_BYTES, capture_single_bytes_max, CAPTURE, BYTES, "1MiB", UINT64_C(65536),     \
      UINT64_C(268435456), "capture-single-bytes-max", "TALLYMAN_CAPTURE_SINGLE_BYTES_MAX",        \
      "largest request of the single-event and native routes")                                     \
    X(CAPTURE_EVENT_BYTES, capture_event_bytes_max, CAPTURE, BYTES, "1MiB", UINT64_C(1024),        \
      UINT64_C(67108864), "capture-event-bytes-max", "TALLYMAN_CAPTURE_EVENT_BYTES_MAX",           \
      "largest event")                                                                             \
    X(CAPTURE_BATCH_EVENTS, capture_batch_events_max, CAPTURE, UINT, "50000", 1, 1000000,          \
      "capture-batch-events-max", "TALLYMAN_CAPTURE_BATCH_EVENTS_MAX", "maximum events per batch") \
    X(CLICKHOUSE_URL, clickhouse_url, COMMON, TEXT, "", 0, 1000, "clickhouse-url",                 \
      "TALLYMAN_CLICKHOUSE_URL", "ClickHouse to deliver to; empty: the embedded engine")           \
    X(CLICKHOUSE_SHARDS, clickhouse_shards, EXTERNAL, TEXT, "", 0, 8000, "clickhouse-shards",      \
      "TALLYMAN_CLICKHOUSE_SHARDS", "in place of clickhouse_url: shards' URLs, with commas")       \
    X(CLICKHOUSE_CLUSTER, clickhouse_cluster, EXTERNAL, TEXT, "", 0, 100, "clickhouse-cluster",    \
      "TALLYMAN_CLICKHOUSE_CLUSTER", "name of those shards in ClickHouse's remote_servers")        \
    X(CLICKHOUSE_USER, clickhouse_user, EXTERNAL, TEXT, "", 0, 200, "clickhouse-user",             \
      "TALLYMAN_CLICKHOUSE_USER", "user name for clickhouse_url")                                  \
    X(CLICKHOUSE_PASSWORD_FILE, clickhouse_password_file, EXTERNAL, TEXT, "", 0, 4000,             \
      "clickhouse-password-file", "TALLYMAN_CLICKHOUSE_PASSWORD_FILE",                             \
      "file with the password of clickhouse_user")                                                 \
    X(CLICKHOUSE_DATABASE, clickhouse_database, EXTERNAL, TEXT, "tallyman", 1, 64,                 \
      "clickhouse-database", "TALLYMAN_CLICKHOUSE_DATABASE",                                       \
      "database for the tables at clickhouse_url")                                                 \
    X(CLICKHOUSE_READERS, clickhouse_readers, EXTERNAL, TEXT, "off", 1, 8, "clickhouse-readers",   \
      "TALLYMAN_CLICKHOUSE_READERS",                                                               \
      "how query users at clickhouse_url are made: sql, file or off")                              \
    X(OUTBOUND_PROXY, outbound_proxy, SERVER, TEXT, "", 0, 1000, "outbound-proxy",                 \
      "TALLYMAN_OUTBOUND_PROXY", "http://HOST:PORT of a proxy that tunnels all deliveries")        \
    X(OUTBOUND_PROXY_BYPASS, outbound_proxy_bypass, SERVER, TEXT, "localhost,127.0.0.0/8,::1", 0,  \
      4000, "outbound-proxy-bypass", "TALLYMAN_OUTBOUND_PROXY_BYPASS",                             \
      "hosts, domains and networks reached directly")                                              \
    X(DELIVERY_BATCH_EVENTS, delivery_batch_events_max, CAPTURE, UINT, "10000", 1, 100000,         \
      "delivery-batch-events-max", "TALLYMAN_DELIVERY_BATCH_EVENTS_MAX",                           \
      "maximum rows per insert")                                                                   \
    X(DELIVERY_BATCH_BYTES, delivery_batch_bytes_soft, CAPTURE, BYTES, "16MiB", UINT64_C(65536),   \
      UINT64_C(67108864), "delivery-batch-bytes-soft", "TALLYMAN_DELIVERY_BATCH_BYTES_SOFT",       \
      "maximum bytes per insert; a single larger event is still sent")                             \
    X(ENGINE, engine, ENGINE, FLAG, "on", 0, 0, "engine", "TALLYMAN_ENGINE",                       \
      "on, off: run the embedded engine when there is no clickhouse_url")                          \
    X(ENGINE_LIBRARY, engine_library, ENGINE, TEXT, "", 0, 4000, "engine-library",                 \
      "TALLYMAN_ENGINE_LIBRARY", "path of libchdb.so; empty: search relative to the program")      \
    X(ENGINE_MEMORY, engine_memory_bytes, COMMON, BYTES, "0", 0, UINT64_C(1125899906842624),       \
      "engine-memory-bytes", "TALLYMAN_ENGINE_MEMORY_BYTES",                                       \
      "memory of the embedded engine; 0: half of the machine's or cgroup's, more if that is "      \
      "small")                                                                                     \
    X(ENGINE_THREADS, engine_threads, ENGINE, UINT, "0", 0, 256, "engine-threads",                 \
      "TALLYMAN_ENGINE_THREADS",                                                                   \
      "threads per query in the embedded engine; 0: one per core, if memory allows")               \
    X(COLD_URL, cold_url, ENGINE, TEXT, "", 0, 500, "cold-url", "TALLYMAN_COLD_URL",               \
      "https://HOST/BUCKET[/PREFIX] to which the embedded engine moves old events; empty: none")   \
    X(COLD_REGION, cold_region, ENGINE, TEXT, "", 0, 63, "cold-region", "TALLYMAN_COLD_REGION",    \
      "S3 region of cold_url")                                                                     \
    X(COLD_CREDENTIALS_FILE, cold_credentials_file, ENGINE, TEXT, "", 0, 4000,                     \
      "cold-credentials-file", "TALLYMAN_COLD_CREDENTIALS_FILE",                                   \
      "AWS credentials file with the keys for cold_url")                                           \
    X(COLD_AFTER_DAYS, cold_after_days, ENGINE, UINT, "90", 1, 10000, "cold-after-days",           \
      "TALLYMAN_COLD_AFTER_DAYS", "days after receipt at which events move to cold_url")           \
    X(QUERY_TABLE_MODE, query_table, QUERIES, TEXT, "auto", 0, 100, "query-table",                 \
      "TALLYMAN_QUERY_TABLE",                                                                      \
      "on, off, auto: sort events by time for fast queries; auto: unless the database existed")    \
    X(QUERY_TIME_MS, query_time_ms, COMMON, MS, "10s", 10, 3600000, "query-time-ms",               \
      "TALLYMAN_QUERY_TIME_MS", "time limit for a query")                                          \
    X(QUERY_MEMORY, query_memory_bytes, QUERIES, BYTES, "0", 0, UINT64_C(1125899906842624),        \
      "query-memory-bytes", "TALLYMAN_QUERY_MEMORY_BYTES",                                         \
      "memory per query in the embedded engine; 0: a share of engine_memory_bytes")                \
    X(SLOW_QUERY_MS, slow_query_ms, QUERIES, MS, "1s", 0, 3600000, "slow-query-ms",                \
      "TALLYMAN_SLOW_QUERY_MS", "a query this slow gets columns for its properties; 0: never")     \
    X(QUERY_ROWS_MAX, query_rows_max, QUERIES, UINT, "100000", 1, 100000000, "query-rows-max",     \
      "TALLYMAN_QUERY_ROWS_MAX", "maximum rows in a query result")                                 \
    X(QUERY_BYTES_MAX, query_bytes_max, QUERIES, BYTES, "32MiB", UINT64_C(1024),                   \
      UINT64_C(1073741824), "query-bytes-max", "TALLYMAN_QUERY_BYTES_MAX",                         \
      "maximum size of a query result")                                                            \
    X(UPLOAD_BYTES_MAX, upload_bytes_max, COMMON, BYTES, "100GiB", 1, UINT64_C(1125899906842624),  \
      "upload-bytes-max", "TALLYMAN_UPLOAD_BYTES_MAX",                                             \
      "maximum size of an uploaded file (Tus-Max-Size)")                                           \
    X(MIN_FREE_BYTES, min_free_bytes, UPLOADS, BYTES, "0", 0, UINT64_C(1125899906842624),          \
      "min-free-bytes", "TALLYMAN_MIN_FREE_BYTES",                                                 \
      "disk space that uploads must leave free; 0: the lesser of 5 % and 10 GiB")                  \
    X(DISK_RESERVE_BYTES, disk_reserve_bytes, SERVER, BYTES, "0", 0, UINT64_C(1125899906842624),   \
      "disk-reserve-bytes", "TALLYMAN_DISK_RESERVE_BYTES",                                         \
      "disk space that capture and delivery leave for cleaning up; 0: automatic")                  \
    X(LOW_SPACE_STATUS, low_space_status, UPLOADS, UINT, "429", 429, 503, "low-space-status",      \
      "TALLYMAN_LOW_SPACE_STATUS", "HTTP status for uploads while disk space is low: 429 or 503")  \
    X(PARTIAL_UPLOAD_RETENTION_MS, partial_upload_retention_ms, UPLOADS, MS, "30min", 1000,        \
      UINT64_C(31536000000), "partial-upload-retention-ms",                                        \
      "TALLYMAN_PARTIAL_UPLOAD_RETENTION_MS", "idle time after which a partial upload is removed") \
    X(UPLOADS_MAX, uploads_max, UPLOADS, UINT, "256", 1, 10000, "uploads-max",                     \
      "TALLYMAN_UPLOADS_MAX", "maximum concurrent uploads; further ones get 503")                  \
    X(UPLOADS_PER_ADDRESS_MAX, uploads_per_address_max, UPLOADS, UINT, "128", 1, 10000,            \
      "uploads-per-address-max", "TALLYMAN_UPLOADS_PER_ADDRESS_MAX",                               \
      "maximum concurrent uploads from one client address")                                        \
    X(UPLOAD_SHARE_PROJECT, upload_share_project, UPLOADS, UINT, "75", 1, 100,                     \
      "upload-share-project", "TALLYMAN_UPLOAD_SHARE_PROJECT",                                     \
      "percent of the free space that a project's uploads may reserve")                            \
    X(UPLOAD_SHARE_ADDRESS, upload_share_address, UPLOADS, UINT, "50", 1, 100,                     \
      "upload-share-address", "TALLYMAN_UPLOAD_SHARE_ADDRESS",                                     \
      "percent of the free space that one client address may reserve")                             \
    X(ISSUER, issuer, UPLOADS, TEXT, "", 0, 512, "issuer", "TALLYMAN_ISSUER",                      \
      "http(s) URL recorded permanently in receipts; empty: public_url, or a loopback listen")     \
    X(PUBLIC_URL, public_url, COMMON, TEXT, "", 0, 1000, "public-url", "TALLYMAN_PUBLIC_URL",      \
      "the server's external http(s) URL, for Location and sign-in; empty: Location is a path")    \
    X(OAUTH_ISSUER, oauth_issuer, ACCESS, TEXT, "", 0, 512, "oauth-issuer",                        \
      "TALLYMAN_OAUTH_ISSUER",                                                                     \
      "URL of the OAuth issuer whose access tokens are accepted; empty: OAuth is off")             \
    X(OAUTH_JWKS_URL, oauth_jwks_url, ACCESS, TEXT, "", 0, 1000, "oauth-jwks-url",                 \
      "TALLYMAN_OAUTH_JWKS_URL",                                                                   \
      "URL of the issuer's signing keys; empty: taken from its metadata")                          \
    X(OAUTH_AUDIENCE_API, oauth_audience_api, ACCESS, TEXT, "", 0, 512, "oauth-audience-api",      \
      "TALLYMAN_OAUTH_AUDIENCE_API",                                                               \
      "audience of API access tokens; empty: the server's origin and /api")                        \
    X(OAUTH_AUDIENCE_MCP, oauth_audience_mcp, ACCESS, TEXT, "", 0, 512, "oauth-audience-mcp",      \
      "TALLYMAN_OAUTH_AUDIENCE_MCP",                                                               \
      "audience of MCP access tokens; empty: the server's origin and /mcp")                        \
    X(OAUTH_MCP_SCOPES, oauth_mcp_scopes, ACCESS, TEXT, "", 0, 255, "oauth-mcp-scopes",            \
      "TALLYMAN_OAUTH_MCP_SCOPES",                                                                 \
      "scopes that MCP clients request in addition to the read scopes")                            \
    X(OAUTH_SCOPE_PREFIX, oauth_scope_prefix, ACCESS, TEXT, "", 0, 128, "oauth-scope-prefix",      \
      "TALLYMAN_OAUTH_SCOPE_PREFIX",                                                               \
      "text that the issuer needs before each scope's name, such as api://tallyman/")              \
    X(ARCHIVE_S3_URL, archive_s3_url, DELIVERY, TEXT, "https://s3.us.archive.org", 1, 1000,        \
      "archive-s3-url", "TALLYMAN_ARCHIVE_S3_URL",                                                 \
      "Internet Archive upload endpoint; http:// only on loopback")                                \
    X(ARCHIVE_METADATA_URL, archive_metadata_url, DELIVERY, TEXT, "https://archive.org", 1, 1000,  \
      "archive-metadata-url", "TALLYMAN_ARCHIVE_METADATA_URL",                                     \
      "Internet Archive metadata endpoint; http:// only on loopback")                              \
    X(ARCHIVE_ANSWER_MS, archive_answer_ms, DELIVERY, MS, "30min", 100, 86400000,                  \
      "archive-answer-ms", "TALLYMAN_ARCHIVE_ANSWER_MS",                                           \
      "time limit for the Archive's response after the last byte of a file")                       \
    X(ARCHIVE_STALL_MS, archive_stall_ms, DELIVERY, MS, "900s", 100, 86400000, "archive-stall-ms", \
      "TALLYMAN_ARCHIVE_STALL_MS", "idle time after which an upload to the Archive is aborted")    \
    X(TRUSTED_PROXIES, trusted_proxies, COMMON, TEXT, "", 0, 1000, "trusted-proxies",              \
      "TALLYMAN_TRUSTED_PROXIES",                                                                  \
      "proxies whose Forwarded headers are trusted, such as 127.0.0.1, 10.0.0.0/8")                \
    X(COUNTRY_HEADER, country_header, CAPTURE, TEXT, "", 0, 64, "country-header",                  \
      "TALLYMAN_COUNTRY_HEADER",                                                                   \
      "header in which a trusted proxy gives the visitor's country, such as CF-IPCountry")         \
    X(COUNTRY_DATABASE, country_database, COMMON, TEXT, "", 0, 4000, "country-database",           \
      "TALLYMAN_COUNTRY_DATABASE", "MaxMind-format file (.mmdb) with the countries of addresses")  \
    X(POSTHOG_JS_DIR, posthog_js_dir, CAPTURE, TEXT, "", 0, 4000, "posthog-js-dir",                \
      "TALLYMAN_POSTHOG_JS_DIR", "directory of the posthog-js files; empty: the installed ones")   \
    X(DELIVERY_CONCURRENCY, delivery_concurrency, DELIVERY, UINT, "2", 0, 64,                      \
      "delivery-concurrency", "TALLYMAN_DELIVERY_CONCURRENCY",                                     \
      "concurrent file deliveries; 0: deliver nothing")                                            \
    X(DELIVERY_S3_PORT, delivery_s3_port, DELIVERY, UINT, "9000", 1, 65535, "delivery-s3-port",    \
      "TALLYMAN_DELIVERY_S3_PORT", "a port besides 443 that S3 file destinations may use")         \
    X(DELIVERY_UNSEEN_MS, delivery_unseen_ms, DELIVERY, MS, "10080min", 1000,                      \
      UINT64_C(31536000000), "delivery-unseen-ms", "TALLYMAN_DELIVERY_UNSEEN_MS",                  \
      "report a sent file as overdue if it is not visible after this long")                        \
    X(PIPELINE_KEY_FILE, pipeline_key_file, COMMON, TEXT, "", 0, 4000, "pipeline-key-file",        \
      "TALLYMAN_PIPELINE_KEY_FILE",                                                                \
      "key that encrypts pipeline secrets; outside the data directory")                            \
    X(PIPELINE_ALLOW, pipeline_allow, PIPELINES, TEXT, "", 0, 2000, "pipeline-allow",              \
      "TALLYMAN_PIPELINE_ALLOW", "private or plain HTTP destinations, as in 10.0.0.0/8:443")       \
    X(WEBHOOK_HELD_BYTES_MAX, webhook_held_bytes_max, PIPELINES, BYTES, "1GiB", 0,                 \
      UINT64_C(1099511627776), "webhook-held-bytes-max", "TALLYMAN_WEBHOOK_HELD_BYTES_MAX",        \
      "delivered events kept in SQLite for webhooks that are behind")                              \
    X(DELIVER, deliver, DELIVERY, FLAG, "on", 0, 0, "deliver", "TALLYMAN_DELIVER",                 \
      "on, off: run the process that delivers files")                                              \
    X(SANDBOX, sandbox, ACCESS, FLAG, "on", 0, 0, "sandbox", "TALLYMAN_SANDBOX",                   \
      "on, off: drop unneeded privileges (Landlock, seccomp)")

#endif

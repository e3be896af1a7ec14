/* The cold tier: old parts of events_v2 move to S3 (docs/internals/cold-tier.md).
 * Everything here blocks. */
#ifndef ENGINE_COLD_H
#define ENGINE_COLD_H

#include "events/engine/budget.h"
#include "net/key_file.h"
#include "net/s3_location.h"
#include "os/os.h"

/* In the engine's directory, and in no backup. */
#define COLD_ID_FILE        "cold-id"        /* exists before any part moves */
#define COLD_ERROR_FILE     "cold-error"     /* why the tier does not work */
#define COLD_URL_FILE       "cold-url"       /* where the marker was last seen */
#define COLD_LEFTOVERS_FILE "cold-leftovers" /* a crash may have left objects that no part names */
#define COLD_BACKUP_DIR     "cold-backup"    /* where BACKUP may write */
#define COLD_CACHE_DIR      "cold-cache"     /* what a start needs during an outage */
#define COLD_TABLES_DIR "data/disks/cold/store" /* pointer files; exists once a table is tiered */

/* What the tier adds to the table's definition, as ClickHouse prints it. */
#define COLD_TTL_START "TTL toDateTime(received_at) + toIntervalDay("
#define COLD_TTL_END   ") TO VOLUME 'cold'"
#define COLD_SETTINGS                                              \
    "storage_policy = 'tiered', max_suspicious_broken_parts = 0, " \
    "always_use_copy_instead_of_hardlinks = 1, materialize_ttl_recalculate_only = 1"

#define COLD_ID_LEN   32
#define COLD_DAYS_MAX 10000

enum cold_state {
    COLD_OFF,
    COLD_WAITING,   /* configured but never used, and deliveries are paused */
    COLD_POSTPONED, /* never used, and this start runs without it because of a failure */
    COLD_NEW,
    COLD_IN_USE
};

struct cold {
    const char *url, *region, *credentials_file; /* url NULL: not configured */
    uint64_t after_days;

    enum cold_state state;
    struct s3_location location;
    char prefix[256]; /* from the URL; empty, or ends with a slash */
    char id[COLD_ID_LEN + 1];
    struct archive_keys keys;
    struct os_stat keys_stat;
    struct err keys_error;
    struct err outage;      /* the bucket failed at the start; a restart completes the setup */
    struct err setup_error; /* any other reason why parts do not move */
};

enum cold_check {
    COLD_CHECK_READ,  /* read the marker object, which identifies the right bucket */
    COLD_CHECK_WRITE, /* also write and delete an object */
    COLD_CHECK_CLAIM  /* create the marker */
};

struct engine;
struct s3;

/* Fills location and prefix. ERR_USAGE names the wrong setting. */
int cold_parse(struct cold *c, struct err *e) MUST_CHECK;
/* Call before the sandbox and any thread. cold_check reports a failure. */
void cold_read_keys(struct cold *c);
/* After files_prepare: sets the state, checks bucket and file system, and configures the disk.
 * It fails only if starting could endanger parts that have moved. */
int cold_prepare(struct cold *c, const struct budget *budget, struct err *e) MUST_CHECK;
/* Durably records that this data directory uses the bucket. */
int cold_claim(struct cold *c, struct err *e) MUST_CHECK;
/* Applies the storage policy and the TTL. Needs the system tables. A failure is kept in *c. */
void cold_alter_table(struct cold *c, struct engine *engine);
int cold_connect(const struct cold *c, struct s3 **out, struct err *e) MUST_CHECK;
int cold_check(const struct cold *c, enum cold_check what, struct err *e) MUST_CHECK;
/* Keeps checking and reporting. Returns the reason once the engine should restart. */
const char *cold_watch(const struct cold *c);
/* Publishes a failure for the server's status; NULL or an empty one clears it. */
void cold_report(const struct cold *c, const struct err *failure);
/* True once the engine should restart to begin tiering. */
bool cold_wait_is_over(const struct cold *c);

/* Downloads what loading the uncached parts would read, and drops that of removed parts. *e must
 * be clear. */
int cold_cache_refresh(const struct cold *c, struct err *e) MUST_CHECK;
/* Before the library starts: adds those downloads to its cache, or removes both. */
void cold_cache_install(void);
void cold_cache_remove(void);

#endif

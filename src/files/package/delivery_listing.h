/* The migration that lets lists and status read delivery.sqlite without scanning it.
 *
 *   listing         each delivery and each unsealed package, with the state that users see
 *   listing_totals  the count and bytes of those rows, by project and state
 *   counters        one row with the other counts of the status
 *
 * Triggers keep all three in the transaction of the change, and verify recomputes them. The macros
 * up to SCHEMA_LISTING are part of the migration and must not change. */
#ifndef ARTIFACT_PACKAGE_DELIVERY_LISTING_H
#define ARTIFACT_PACKAGE_DELIVERY_LISTING_H

#define FIRST_SCHEMA_WITH_LISTING 4

// clang-format off
#define COMPUTE_LISTING \
    "SELECT p.package_id, ifnull(d.sink, '') AS sink, p.project, CASE p.state" \
    " WHEN 'building' THEN 'pending' WHEN 'blocked' THEN 'parked' ELSE d.state END AS state," \
    " p.created_at, p.size_bytes FROM packages p LEFT JOIN deliveries d USING (package_id)" \
    " WHERE (p.state IN ('building', 'blocked') OR d.state IS NOT NULL)"
#define COMPUTE_TOTALS \
    "SELECT project, state, count(*) AS packages, sum(size_bytes) AS bytes FROM listing" \
    " GROUP BY project, state"
#define AWAITS_PURGE(row) "(" row ".purge_ms IS NOT NULL AND " row ".purged_at IS NULL)"
#define COMPUTE_COUNTERS \
    "SELECT (SELECT count(*) FROM artifacts) AS artifacts," \
    " count(*) FILTER (WHERE state = 'building' AND build_error = '') AS building," \
    " count(*) FILTER (WHERE state = 'building' AND build_error <> '') AS build_failed," \
    " count(*) FILTER (WHERE state = 'blocked') AS blocked," \
    " count(*) FILTER (WHERE " AWAITS_PURGE("p") ") AS unpurged," \
    " ifnull(sum(size_bytes * " AWAITS_PURGE("p") "), 0) AS unpurged_bytes FROM packages p"

#define RELIST(row) \
    " DELETE FROM listing WHERE package_id = " row ".package_id;" \
    " INSERT INTO listing " COMPUTE_LISTING " AND p.package_id = " row ".package_id;"
#define RECOUNT(sign, row) \
    " UPDATE counters SET" \
    " building = building " sign " (" row ".state = 'building' AND " row ".build_error = '')," \
    " build_failed = build_failed " sign \
    " (" row ".state = 'building' AND " row ".build_error <> '')," \
    " blocked = blocked " sign " (" row ".state = 'blocked')," \
    " unpurged = unpurged " sign AWAITS_PURGE(row) "," \
    " unpurged_bytes = unpurged_bytes " sign row ".size_bytes * " AWAITS_PURGE(row) ";"

#define SCHEMA_LISTING \
    "CREATE TABLE listing(package_id TEXT NOT NULL, sink TEXT NOT NULL, project TEXT NOT NULL," \
    " state TEXT NOT NULL, created_at INTEGER NOT NULL, size_bytes INTEGER NOT NULL," \
    " PRIMARY KEY(package_id, sink)) STRICT, WITHOUT ROWID;" \
    "INSERT INTO listing " COMPUTE_LISTING ";" \
    "CREATE INDEX listing_state ON listing(state, created_at);" \
    "CREATE INDEX listing_project_state ON listing(project, state, created_at);" \
    "CREATE INDEX packages_project ON packages(project, created_at);" \
    "CREATE INDEX packages_failed ON packages(state, next_build_ms)" \
    " WHERE state = 'building' AND build_error <> '';" \
    "CREATE INDEX deliveries_late ON deliveries(state, late) WHERE state = 'sent' AND late <> 0;" \
    "CREATE TABLE listing_totals(project TEXT NOT NULL, state TEXT NOT NULL," \
    " packages INTEGER NOT NULL, bytes INTEGER NOT NULL, PRIMARY KEY(project, state))" \
    " STRICT, WITHOUT ROWID;" \
    "INSERT INTO listing_totals " COMPUTE_TOTALS ";" \
    "CREATE TABLE counters(artifacts INTEGER NOT NULL, building INTEGER NOT NULL," \
    " build_failed INTEGER NOT NULL, blocked INTEGER NOT NULL, unpurged INTEGER NOT NULL," \
    " unpurged_bytes INTEGER NOT NULL) STRICT;" \
    "INSERT INTO counters " COMPUTE_COUNTERS ";", \
    \
    "CREATE TRIGGER total_added AFTER INSERT ON listing BEGIN" \
    " INSERT INTO listing_totals VALUES(new.project, new.state, 1, new.size_bytes)" \
    " ON CONFLICT DO UPDATE SET packages = packages + 1, bytes = bytes + new.size_bytes; END;" \
    "CREATE TRIGGER total_removed AFTER DELETE ON listing BEGIN" \
    " UPDATE listing_totals SET packages = packages - 1, bytes = bytes - old.size_bytes" \
    " WHERE project = old.project AND state = old.state;" \
    " DELETE FROM listing_totals WHERE project = old.project AND packages = 0; END;" \
    "CREATE TRIGGER delivery_added AFTER INSERT ON deliveries BEGIN" RELIST("new") " END;" \
    "CREATE TRIGGER delivery_changed AFTER UPDATE OF state, sink ON deliveries" \
    " BEGIN" RELIST("new") " END;" \
    "CREATE TRIGGER delivery_removed AFTER DELETE ON deliveries BEGIN" RELIST("old") " END;" \
    "CREATE TRIGGER artifact_added AFTER INSERT ON artifacts BEGIN" \
    " UPDATE counters SET artifacts = artifacts + 1; END;" \
    "CREATE TRIGGER artifact_removed AFTER DELETE ON artifacts BEGIN" \
    " UPDATE counters SET artifacts = artifacts - 1; END;", \
    \
    "CREATE TRIGGER package_added AFTER INSERT ON packages" \
    " BEGIN" RELIST("new") RECOUNT("+", "new") " END;" \
    "CREATE TRIGGER package_changed AFTER UPDATE OF state, project, created_at, size_bytes" \
    " ON packages BEGIN" RELIST("new") " END;" \
    "CREATE TRIGGER package_recounted AFTER UPDATE OF state, build_error, size_bytes, purge_ms," \
    " purged_at ON packages BEGIN" RECOUNT("-", "old") RECOUNT("+", "new") " END;" \
    "CREATE TRIGGER package_removed AFTER DELETE ON packages" \
    " BEGIN" RELIST("old") RECOUNT("-", "old") " END;"

/* A query of these tables that also works, by scanning, until the deliverer has migrated. */
#define LISTING_QUERY(version, sql) \
    ((version) >= FIRST_SCHEMA_WITH_LISTING ? (sql) : \
     "WITH listing AS (" COMPUTE_LISTING "), listing_totals AS (" COMPUTE_TOTALS ")," \
     " counters AS (" COMPUTE_COUNTERS ") " sql)
// clang-format on

#endif

"""Three shards and the embedded engine get the same events, and must give the same answers."""
import contextlib
import datetime as dt
import random

import pytest
from both_engines import EAGER, serving
from export_client import server_flags
from shard_site import Site, run_verify
from column_queries import FASTER, OTHERS
from session_site import PERIOD
from compared_answers import FIRST_DAY, NEIGHBOURS, QUERIES, REPORTS, compare, fill, queries, segment_visits, visits

pytestmark = [pytest.mark.integration, pytest.mark.slow]

VIEWS = ["events", "raw_events", "person_events", "sessions", "groups", "persons", "person_distinct_ids"]
SIGNUPS = "(SELECT event_id FROM events WHERE event = 'signup')"
MORE_QUERIES = [
    *(NEIGHBOURS.format(kind, source) for source in (SIGNUPS, "raw_events", "person_events")
      for kind in ("LEFT", "RIGHT", "FULL", "ANY LEFT", "ANY RIGHT", "LEFT SEMI", "RIGHT SEMI")),
    *(f"SELECT count() FROM events a {kind} JOIN {SIGNUPS} b ON a.event_id = b.event_id + 1"
      for kind in ("LEFT ANTI", "RIGHT ANTI", "full outer", "RIGHT /* */ OUTER", "GLOBAL RIGHT")),
    *(f"SELECT count() FROM events a {kind} JOIN events b ON a.event = b.event"
      for kind in ("ANY", "INNER ANY", "ANY LEFT", "ANY RIGHT", "RIGHT SEMI")),
    "SELECT count() FROM events e FULL JOIN numbers(2000) n ON e.event_id = n.number",
    "SELECT count() FROM (SELECT 1 FROM events e RIGHT JOIN numbers(2000) n ON e.event_id = n.number)",
    "SELECT count() FROM events a, events b WHERE a.session_id = b.session_id AND a.event = 'paid'",
    "SELECT count() FROM events a JOIN events b USING session_id JOIN events c ON c.event_id = b.event_id + 1",
    "SELECT a.event_id, b.event_id FROM events a ASOF JOIN events b ON a.event = b.event AND a.event_id > b.event_id "
    "ORDER BY ALL",
    "SELECT * FROM (SELECT event_id FROM events ORDER BY 1 LIMIT 9) a PASTE JOIN numbers(9) b ORDER BY 1",
    "SELECT p.person_id, count() FROM persons p LEFT JOIN person_events e USING person_id GROUP BY 1 ORDER BY 1",
    "SELECT s.entry_path, count() FROM events e JOIN sessions s USING session_id GROUP BY 1 ORDER BY 1",
    "SELECT count() FROM events WHERE session_id IN (SELECT session_id FROM sessions WHERE duration > 600)",
    "SELECT count() FROM events WHERE distinct_id IN (SELECT distinct_id FROM person_distinct_ids)",
    f"SELECT count() FROM events WHERE event_id + 1 IN (SELECT event_id FROM events WHERE event_id + 1 IN {SIGNUPS})",
    f"WITH s AS {SIGNUPS} SELECT countIf(event_id + 1 IN s), countIf(event_id IN s) FROM events",
    f"SELECT event_id, event_id + 1 IN {SIGNUPS} FROM events ORDER BY 1",
    "SELECT event FROM events GROUP BY event HAVING count() > (SELECT count() / 10 FROM events) ORDER BY 1",
    "SELECT count() FROM events WHERE event_id > (SELECT avg(event_id) FROM events)",
    "SELECT count() FROM events WHERE EXISTS (SELECT 1 FROM events WHERE event_id = 7)",
    *(f"SELECT * FROM (SELECT event_id + 1 AS n FROM events WHERE event = 'paid' {operator} {SIGNUPS}) ORDER BY n"
      for operator in ("UNION ALL", "UNION DISTINCT", "INTERSECT", "EXCEPT")),
    "SELECT DISTINCT event FROM events ORDER BY 1", "SELECT count(DISTINCT session_id) FROM events",
    "SELECT DISTINCT ON (session_id) session_id, event_id FROM events ORDER BY session_id, event_id",
    "SELECT event_id FROM events ORDER BY timestamp, event_id LIMIT 5 OFFSET 100",
    "SELECT event FROM events ORDER BY event DESC LIMIT 1 WITH TIES",
    "SELECT count() FROM (SELECT 1 FROM events LIMIT 10)",
    "SELECT count() FROM (SELECT 1 FROM events LIMIT 1 BY event)",
    "SELECT event, type, count() FROM events GROUP BY ROLLUP(event, type) ORDER BY ALL",
    "SELECT toStartOfHour(timestamp) AS h, count() FROM events GROUP BY h ORDER BY h WITH FILL STEP 3600",
    "SELECT key, count() FROM events ARRAY JOIN JSONExtractKeys(properties) AS key GROUP BY key ORDER BY key",
    "SELECT event_id FROM events QUALIFY rank() OVER (PARTITION BY session_id ORDER BY event_id) = 2 ORDER BY 1",
    "SELECT person_id, windowFunnel(9000)(toDateTime(timestamp), event = 'signup', event = 'paid') FROM person_events "
    "GROUP BY 1 ORDER BY 1",
    "SELECT toString(toDateTime(0)), toDate(toDateTime(toUnixTimestamp(timestamp))), count() FROM events "
    "GROUP BY ALL ORDER BY ALL",
    "SELECT count() FROM events WHERE event = 'none'", "SELECT missing FROM events",
    # Parsing an empty text fails with the same code as a lost connection.
    "SELECT toUInt8(event) FROM events WHERE event = ''", "SELECT toUInt8('')",
    "SELECT toUInt8(event) FROM events WHERE event != ''", "DESCRIBE events", "SHOW TABLES", *FASTER, *OTHERS]


@pytest.fixture(scope="module", params=[("off", "eu"), ("on", "tallyman")], ids="-".join)
def sites(request, tmp_path_factory):
    table, database = request.param
    flags = *server_flags(tmp_path_factory.mktemp("key")), "--query-table", table
    events, calls = visits(random.Random(1), 0, 60), segment_visits()
    with contextlib.ExitStack() as stack:
        single = stack.enter_context(serving("embedded", *flags, env=EAGER))
        sharded = stack.enter_context(serving("shards", *flags, "--clickhouse-database", database, env=EAGER, shards=3))
        made = [Site(server, server.clickhouse, "shop") for server in (sharded, single)]
        for site in made:
            site.database, site.has_table = database, table == "on"
            fill(site, events, calls)
        yield made
        assert "failed on the session table" not in sharded.log


def test_the_events_and_sessions_span_the_shards(sites):
    site = sites[0]
    for condition, key in ("session_id != ''", "session_id"), ("session_id = ''", "distinct_id"):
        keys = [set(text.split()) for text in site.shards.each(
            f"SELECT {key} FROM {site.database}.events_v2 WHERE {condition} AND is_deleted = 0")]
        assert set.intersection(*keys)
    if site.has_table:
        parts = site.shards.each(f"SELECT sum(part_size) FROM {site.database}.sessions_v1")
        assert list(map(int, parts)) == [int(count) for count in site.shards.each(
            f"SELECT count() FROM {site.database}.events_v2 FINAL")]
        assert {column["state"] for column in site.request("GET", "columns").json["columns"]} == {"ready"}
        run_verify(site.server, check=0)


def test_views(sites):
    for name in VIEWS:
        ours, theirs = (sorted(site.query(f"SELECT * EXCEPT (corrected_at) FROM {name}"), key=str) for site in sites)
        assert ours == theirs != [], name
    compare(sites, [("GET", "schema", None), ("GET", "catalog?days=36500", None)])


def test_reports(sites):
    assert sites[0].call("get-traffic", "traffic", 200, PERIOD)["current"]["sessions"] > 40
    compare(sites, [("POST", kind, PERIOD | body) for kind, body in REPORTS])


def test_sql(sites):
    assert all(sites[1].query(sql) for sql in QUERIES)
    compare(sites, queries(QUERIES))


def test_more_sql(sites):
    compare(sites, queries(MORE_QUERIES))
    correlated = "SELECT count() FROM events a WHERE EXISTS (SELECT 1 FROM events b WHERE b.event_id = a.event_id + 1)"
    assert sites[0].call("query-events", "query", 400, {"sql": correlated})["code"] == 48  # a documented limit


@pytest.mark.parametrize("form", ["jsonl", "parquet"])
def test_exports(sites, minio, form):
    def exported(site):
        site.export(minio, format=form, every="1d", start=str(FIRST_DAY.date()))
        site.wait_status(lambda status: (status["cursor"] or "") >= str((FIRST_DAY + dt.timedelta(days=3)).date()))
        return sorted((manifest["window_start"], row["uuid"], row | {"corrected_at": None})
                      for manifest in site.manifests().values()
                      for file in manifest["files"] for row in site.read_file(manifest, file))

    ours, theirs = map(exported, sites)
    assert ours == theirs and len(ours) == sites[1].query("SELECT count() FROM events")[0][0]

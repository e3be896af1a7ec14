"""A report opens only the days on which its period's events arrived, and must miss no event because of that."""
import datetime as dt
import json
import shutil

import pytest
from both_engines import EAGER, engines, serving
from mutation_client import TABLE
from real_replicas import RealReplicas
from session_checks import STORED
from session_site import Site, view
from waiting import wait_for
from wrong_clock import restart_with_clock

pytestmark = pytest.mark.costly
slow = pytest.mark.slow
ENGINES = [*engines(slow), *(pytest.param(engine, marks=slow) for engine in ("shards", "replicas"))]


def insert(site, name, arrived_days_ago, happened_days_ago):
    site.sql(f"""INSERT INTO {TABLE} (project, uuid, event_id, received_at, timestamp, type, event, distinct_id,
        properties, context) SELECT '{site.name}', generateUUIDv4(), 1000000 + rand(),
        now64(3) - INTERVAL {arrived_days_ago} DAY, now64(6) - INTERVAL {happened_days_ago} DAY, 'capture', '{name}',
        '{name}', '{{"plan":"{name}"}}', '{{}}'""")
    if isinstance(site.server.clickhouse, RealReplicas):
        site.server.clickhouse.heal()  # a query may run on any replica


def week(site, **request):
    """A breakdown by `plan` reads the events."""
    return site.call("get-trend", "trend", 200, {"days": 7, "breakdown": "plan"} | request)


def found(site):
    """The last week's events, by the trend and by both forms of the catalog."""
    answers = [sorted(total["value"] for total in week(site)["totals"])]
    for flags in (), ("--names-only",):
        catalog = json.loads(site.server.cli("catalog", site.name, "--days", "7", "--json", *flags, check=0).stdout)
        assert all(bool(event["properties"]) != bool(flags) for event in catalog["events"])
        answers.append(sorted(event["name"] for event in catalog["events"]))
    assert answers[0] == answers[1] == answers[2]
    return answers[0]


@pytest.mark.parametrize("engine", ENGINES)
def test_an_event_counts_however_long_before_its_time_it_arrived(engine):
    with serving(engine, "--query-table", "on", env=EAGER) as server:
        site = Site(server)
        server.allow_queries()
        server.settle()
        insert(site, "old", 400, 400)
        insert(site, "usual", 2, 2)
        moved = view("moved", 0, event="moved", plan="moved")
        site.send(moved)
        assert found(site) == ["usual"]
        with site.paused():
            insert(site, "unstored", 100, 1)
            assert found(site) == ["unstored", "usual"]
        insert(site, "stored", 200, 1)
        site.correct(moved.pop("uuid"), moved | {"timestamp": dt.datetime.now(dt.UTC).isoformat()})
        server.settle()
        assert found(site) == ["moved", "stored", "unstored", "usual"]
        everything = json.loads(server.cli("catalog", site.name, "--days", "36500", "--json", check=0).stdout)
        assert len(everything["events"]) == 5


def test_a_period_is_whole_if_clickhouse_s_day_has_not_ended():
    with serving("external", "--query-table", "on", env=EAGER) as server:
        site = Site(server)
        server.allow_queries()
        insert(site, "first day", 6, 6)
        insert(site, "first day after midnight", 5, 5)
        site.send(view("ann", 0))
        restart_with_clock(server, 86400).settle()
        for breakdown in "plan", "$browser":
            points = week(site, breakdown=breakdown)["points"]
            assert sum(point["events"] for point in points if point["start"] == points[0]["start"]) == 1


def test_a_report_s_statement_can_be_run_for_an_earlier_period():
    with serving("embedded", "--query-table", "on", env=EAGER) as server:
        site = Site(server)
        server.settle()
        insert(site, "old", 400, 400)
        site.send(view("ann", 0))
        assert "toDate(0) AS earliest_day" in week(site)["sql"]


def test_a_late_event_is_found_although_its_block_number_was_used_before():
    """A start continues after the highest block that is left. The pause keeps the job from finding the event."""
    def state(column):
        own = f"project = '{site.name}' AND is_state"
        return int(site.sql(f"SELECT argMax({column}, version) FROM {STORED} WHERE {own}"))

    def last_block(condition):
        return int(site.sql(f"SELECT max(toUInt64(splitByChar('_', _part)[3])) FROM {TABLE} WHERE {condition}"))

    with serving("embedded", "--query-table", "on", env=EAGER) as server:
        site, other = Site(server), Site(server)
        server.settle()
        insert(site, "usual", 2, 2)
        site.send(view("ann", 0))
        with site.paused():
            insert(site, "repaired", 3, 3)
            for _ in range(3):
                insert(other, "removed", 50, 50)
        server.settle()
        block, numbering = state("last_id"), state("sender")
        day = site.sql(f"SELECT any(_partition_id) FROM {TABLE} WHERE event = 'removed'")
        server.cli("sinks", "pause", check=0)
        assert server.stop() == 0
        for part in server.data.glob(f"engine/data/store/*/*/{day}_*"):
            shutil.rmtree(part)
        server.start()
        site.query("SELECT 1")
        insert(site, "late", 4, 4)
        assert last_block("event = 'late'") <= block
        assert found(site) == ["late", "repaired", "usual"]
        while last_block("1") <= block:
            insert(other, "new", 60, 60)
        assert found(site) == ["late", "repaired", "usual"]

        server.cli("sinks", "resume", check=0)
        wait_for(lambda: server.cli("engine", "accept-loss", "--yes").returncode == 0)
        server.settle()
        repaired = state("sender")
        assert server.stop() == 0
        server.start().settle()
        assert len({numbering, repaired, state("sender")}) == 3, "a start leaves no state with an old numbering"
        assert found(site) == ["late", "repaired", "usual"]

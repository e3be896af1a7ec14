"""Reports on two shards take one server's shortcuts only where they are valid, and equal its reports."""
import contextlib
import copy
import re

import pytest
from both_engines import EAGER, serving
from clickhouse_relay import Relay, refusal
from mutation_client import TABLE
from session_checks import STORED, ask, stored_events, too_many_events
from shard_site import Site
from session_site import PERIOD, view
from compared_answers import first_difference

pytestmark = [pytest.mark.integration, pytest.mark.slow]

FALLBACK = "failed on the session table"
VIEW, LOCAL_VIEW = "q_columns.event_parts_v7", "q_local_columns.event_parts_v7"
PAUSES, SAMPLE = "ASOF LEFT JOIN", "sender IN (SELECT sender FROM links)"
LONG_AGO = "toDateTime('2025-03-04 00:00:00', 'UTC')"
OTHERS = [("trend", {"breakdown": "$browser"}), ("retention", {"interval": "hour"}),
          ("traffic", {"filters": {"referrer": "X"}})]
FUNNEL = ("funnel", {"steps": ["$pageview", "signup"]})  # it counts events by name, so part_size cannot make it large


class Pair:
    """The same project on two shards and on one server. `statements` has the reports that the first shard got."""

    def __init__(self, sharded, single, name):
        self.sites = [Site(sharded, sharded.clickhouse, name), Site(single, single.clickhouse, name)]
        self.name, self.server, self.shards, self.single = name, sharded, sharded.clickhouse, single
        self.statements = sharded.statements

    def fill(self, visitors=40):
        """Each visitor has one session with an ID, and signs in during it."""
        events = [event for n in range(visitors) for event in (
            view(f"device{n}", 100 + n / 7, session=f"s{n}", **{"$referring_domain": ("t.co", "$direct")[n % 3 > 0]}),
            view(f"user{n}", 101 + n / 7, "", f"s{n}", "$identify", **{"$anon_distinct_id": f"device{n}"}),
            view(f"user{n}", 102 + n / 7, "", f"s{n}", "signup"))]
        for site in self.sites:
            site.deliver(copy.deepcopy(events))
        assert stored_events(self.sites[0]) == len(events) and len(set(self.sites[0].homes().values())) == 2

    def insert_views(self, index, received, visitors=1, session="''"):
        """Two views of each visitor, an hour apart, on that shard. Capture cannot choose a shard or an arrival time."""
        for target in self.shards[index], self.single:
            target.sql(f"""INSERT INTO {TABLE} (project, uuid, event_id, received_at, timestamp, type, event,
                    distinct_id, session_id, properties, context)
                SELECT '{self.name}', generateUUIDv4(), 1000000 + number, {received},
                    toDateTime('2025-03-03 12:00:00', 'UTC') + number % 2 * 3600, 'capture', '$pageview',
                    concat('guest{index}-', toString(intDiv(number, 2))) AS guest, {session},
                    '{{"$pathname":"/","$referring_domain":"t.co"}}', '{{}}' FROM numbers({2 * visitors})""")

    def update(self, target, change, is_state):
        target.sql(f"ALTER TABLE {STORED} UPDATE {change} WHERE project = '{self.name}' AND is_state = {is_state} "
                   "SETTINGS mutations_sync = 1")

    @contextlib.contextmanager
    def paused(self):
        """The session tables stay as they are."""
        with self.sites[0].paused(), self.sites[1].paused():
            yield

    def compare(self, kind, body):
        ours, theirs = (ask(site, kind, PERIOD | body) | {"delivery": None, "made_at": None}
                        for site in self.sites)
        assert ours == theirs, first_difference(str(ours), str(theirs))
        return ours

    def check(self, sessions):
        """Compares the traffic report, and returns the statement that gave it."""
        assert self.compare("traffic", {})["current"]["sessions"] == sessions
        return self.statements[-1]

    def restart(self):
        """The server then creates missing views."""
        assert self.server.stop() == 0
        self.server.start().settle()


@pytest.fixture(scope="module")
def pairs():
    with contextlib.ExitStack() as stack:
        sharded, single = (stack.enter_context(serving(engine, "--query-table", "on", env=EAGER))
                           for engine in ("shards", "external"))
        sharded.statements, sharded.refused, sharded.fallbacks = [], {}, 0
        made = [Pair(sharded, single, f"shop{n}") for n in range(13)]  # readers are installed once
        for server in sharded, single:
            server.allow_queries()

        def rewriter(index):
            def rewrite(parameters, body):
                if body.startswith(b"WITH") and b"links AS" in body:
                    sharded.statements.append(body.decode())
                return refusal(497) if index in sharded.refused and re.search(sharded.refused[index], body) else body
            return rewrite

        sharded.stop()
        for index, shard in enumerate(sharded.clickhouse):
            relay = stack.enter_context(Relay(shard))
            relay.rewrite = rewriter(index)
            sharded.args = [argument.replace(shard.url, relay.url) for argument in sharded.args]
        sharded.start().settle()
        yield made


@pytest.fixture
def pair(pairs):
    taken = pairs.pop()
    yield taken
    taken.server.refused.clear()
    assert taken.server.log.count(FALLBACK) == taken.server.fallbacks


@pytest.mark.parametrize("index", [0, 1])
def test_pauses_are_searched_once_any_shard_has_a_view_without_a_session_id(pair, index):
    pair.fill()
    with pair.paused():
        pair.insert_views(1 - index, "now64(3)", session="guest")
        statement = pair.check(sessions=41)
        assert VIEW in statement and "session_parts" in statement and PAUSES not in statement
        pair.insert_views(index, "now64(3)")
        assert PAUSES in pair.check(sessions=43)
    pair.server.settle()
    assert stored_events(pair.sites[0]) == 124
    assert PAUSES in pair.check(sessions=43)


def test_a_late_view_without_a_session_id_counts_while_the_second_session_table_is_stale(pair):
    pair.fill()
    with pair.paused():
        pair.insert_views(1, LONG_AGO)
        statement = pair.check(sessions=42)
        assert VIEW in statement and "session_parts" in statement and stored_events(pair.sites[0]) == 120
        for report in *OTHERS, FUNNEL:
            pair.compare(*report)


@pytest.mark.parametrize("index, fault", [(0, "miscounted"), (1, "miscounted"), (1, "missing")])
def test_without_one_session_table_the_other_shards_pauses_still_count(pair, index, fault):
    pair.fill()
    pair.insert_views(1 - index, "now64(3)")
    pair.server.settle()
    with pair.paused():
        if fault == "missing":
            pair.shards[index].sql(f"DROP TABLE {STORED} SYNC")
        else:
            pair.update(pair.shards[index], "part_count = part_count + 1", is_state=1)
        statement = pair.check(sessions=42)
        assert VIEW in statement and "session_parts" not in statement
    pair.server.settle()
    assert "session_parts" in pair.check(sessions=42)


@pytest.mark.parametrize("index", [0, 1])
def test_a_failed_probe_only_keeps_the_search_for_pauses(pair, index):
    pair.fill()
    pair.server.refused[index] = rb"AND timed AND viewed"
    statement = pair.check(sessions=40)
    assert PAUSES in statement and "session_parts" in statement


def test_a_sample_is_selected_once_in_each_branch_of_its_source(pair):
    def check_sample(*others):
        """Returns how often the statement selects the sample, how often around its source, and if it reads parts."""
        for report in *others, ("traffic", {}):
            result = pair.compare(*report)
            assert result["sample_share"] < 1
        assert result["current"]["visitors"] > 0
        statement = pair.statements[-1]
        return statement.count(SAMPLE), statement.count("WHERE (sender % share"), "session_parts" in statement

    pair.fill(visitors=400)
    factor = 10 * too_many_events(pair.single.sql("SELECT getSetting('max_threads')")) // 1200
    with pair.paused():
        for target in *pair.shards, pair.single:  # the estimate is the sum of part_size
            pair.update(target, f"part_size = part_size * {factor}", is_state=0)
        assert check_sample() == (1, 0, True)
        for index in 0, 1:
            pair.insert_views(index, "now64(3)", visitors=400)
        assert check_sample(*OTHERS) == (2, 0, True)
        for target in pair.shards[1], pair.single:
            pair.update(target, "part_count = part_count + 1", is_state=1)
        assert check_sample() == (1, 1, False)


def check_without_view(pair, problems=()):
    with pair.paused():
        pair.insert_views(1, "now64(3)")
        statement = pair.check(sessions=42)
        assert VIEW not in statement and "session_parts" not in statement
    assert set(pair.sites[0].problems()) == set(problems)
    logged, before = pair.server.log.count(FALLBACK), pair.server.fallbacks
    pair.server.fallbacks = logged
    assert (logged == before) == bool(problems)  # either the status or the log tells of it


def test_only_the_second_shard_lacks_the_view(pair):
    pair.fill()
    pair.shards[1].sql(f"DROP VIEW {LOCAL_VIEW}")
    check_without_view(pair)
    pair.restart()
    with pair.paused():
        pair.insert_views(0, "now64(3)")
        assert VIEW in pair.check(sessions=44)


@pytest.mark.parametrize("leftover", [False, True], ids=["no table", "the view of one server"])
def test_a_refusal_to_create_the_table_stops_nothing(pair, leftover):
    pair.fill()
    first = pair.shards[0]
    definition = first.sql(f"SHOW CREATE {LOCAL_VIEW} FORMAT TSVRaw")
    first.sql(f"DROP TABLE {VIEW}")
    if leftover:
        first.sql(definition.replace("q_local", "q"))
    first.sql("DROP TABLE tallyman.reader_markers")  # it is created after that table, and queries need it
    pair.server.refused[0] = rb"^CREATE OR REPLACE TABLE q_columns.event_parts"
    pair.restart()
    check_without_view(pair)
    assert "cannot create the table event_parts_v7" in pair.server.log
    pair.server.refused.clear()
    pair.restart()
    assert first.sql(f"SHOW CREATE {VIEW}").count("Distributed") == 1


def test_only_the_second_shards_readers_lack_the_right_to_the_view(pair):
    pair.fill()
    second = pair.shards[1]
    xml = (second.path / "users.d/tallyman.xml").read_text()
    second.write("users.d", xml.replace("event_parts_v7", "event_parts_v4"))
    second.restart()
    pair.restart()
    check_without_view(pair, ["query_table_unused"])
    second.write("users.d", xml)
    second.restart()
    pair.restart()

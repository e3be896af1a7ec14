"""A change to events costs the session table what it changes, whatever else is stored."""
import contextlib
import re
import threading

import pytest
from both_engines import EAGER, serving
from clickhouse_relay import OldVersion, Relay, forward, refusal
from mutation_client import TABLE
from session_checks import STORED, stored_events, stored_versions
from session_site import Site, view
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.integration
HOUR = "toDateTime64('2025-03-03 13:00:00', 3, 'UTC')"


def delete_directly(site, condition):
    site.sql(f"INSERT INTO {TABLE} (project, uuid, event_id, received_at, revision, is_deleted) SELECT project, uuid, "
             f"event_id, received_at, 1, 1 FROM {TABLE} WHERE project = '{site.name}' AND {condition}")


def files(site):
    """The names of the ClickHouse parts that hold the project. A mutation renames even those that it leaves alone."""
    return site.sql(f"SELECT DISTINCT _part FROM {STORED} WHERE project = '{site.name}' AND is_state = 0 ORDER BY 1")


def is_report(statement):
    return b"session_key" in statement and re.search(rb"FROM q(_columns)?[.]", statement) and not statement.startswith(
        (b"EXPLAIN", b"CREATE", b"DESCRIBE"))


@pytest.fixture
def relayed(make_server, clickhouse):
    """Starts a server whose statements pass `rewrite`, and returns two of its projects."""
    with contextlib.ExitStack() as stack:
        def start(rewrite, *flags):
            relay = stack.enter_context(Relay(clickhouse))
            relay.rewrite = rewrite
            server = make_server("--clickhouse-url", relay.url, "--query-table", "on", *flags, env=EAGER)
            stack.callback(server.stop)
            server.sql = clickhouse.sql
            return Site(server), Site(server)

        yield start


@pytest.mark.costly
def test_a_change_replaces_one_slice_of_an_import_and_no_file_of_another_project():
    with serving("embedded", env=EAGER) as server:
        site, other = Site(server), Site(server)
        other.send(view("ann", 100))
        site.insert(34_000, f"{HOUR} + toIntervalMillisecond(number)")
        wait_for(lambda: server.settle() or stored_events(site) == 34_000)
        untouched, left = files(other), 34_000

        def newer_than(version):
            return int(site.sql(f"SELECT sum(part_size) FROM {STORED} WHERE project = '{site.name}' "
                                f"AND version > {version}"))

        for ids, rebuilt in (("15000", 9_999), ("1, 34000", 9_999 + 13_999), ("15001", 9_998)):
            version = site.sql(f"SELECT max(version) FROM {STORED}")
            with site.paused():
                delete_directly(site, f"event_id IN ({ids})")
                left -= len(ids.split())
                assert site.query("SELECT count() FROM sessions") == [(left,)]
            server.settle()
            assert (stored_events(site), newer_than(version)) == (left, rebuilt)
        server.cli("query-table", "verify", check=0)
        site.send(view("bob", 100))
        server.cli("person", "erase", site.name, "bob", "--physical", "--yes", check=0)
        assert stored_events(site) == left
        server.cli("project", "delete", site.name, "--yes", "--wait", str(HANG_SECONDS), check=0)
        assert site.sql(f"SELECT count() FROM {STORED} WHERE project = '{site.name}'") == "0"
        assert files(other) == untouched and site.sql(f"EXISTS {STORED}_repair") == "0"


def test_a_report_is_repeated_only_after_its_own_repair_and_then_on_the_table(relayed, clickhouse):
    reports, during_report = [], []

    def watch(parameters, body):
        if is_report(body):
            reports.append(b"session_parts" in body)
            if during_report:
                changed = during_report.pop()
                changed.delete(events[changed])
                changed.server.settle(changed.name)
        return body

    site, other = relayed(watch, "--clickhouse-readers", "file")
    events = {}
    for each in site, other:
        first = view("ann", 100)
        events[each] = first["uuid"]
        each.send(first, view("bob", 100, session="t"))
    clickhouse.install_readers(site.server)
    site.query("SELECT 1")  # the reader's self-test
    for changed, statements, visitors in (other, [True], 2), (site, [True, True], 1):
        reports.clear()
        during_report.append(changed)
        assert site.totals()[0] == visitors
        assert (reports, stored_events(changed)) == (statements, 1)


@pytest.mark.costly
@pytest.mark.parametrize("times_out", [False, True])
def test_a_report_that_begins_while_the_table_is_being_emptied_counts_all_events(relayed, clickhouse, times_out):
    """The TRUNCATE takes effect between the report's plan and its statement."""
    changed, sent, reported = threading.Event(), threading.Event(), threading.Event()

    def delay(parameters, body):
        if body.startswith(f"TRUNCATE TABLE {STORED}".encode()) and changed.is_set() and not reported.is_set():
            sent.set()
            if times_out:
                return refusal(159)
            reported.wait(HANG_SECONDS)
        elif is_report(body) and sent.is_set() and not reported.is_set():
            clickhouse.sql(f"TRUNCATE TABLE {STORED}")
        return body

    # The whole table is emptied when a second project differs.
    other, site = sorted(relayed(delay, "--clickhouse-readers", "file"), key=lambda each: each.name)
    site.send(view("ann", 100), view("bob", 100), view("cat", 100))
    other.send(view("cat", 100))
    clickhouse.install_readers(site.server)
    assert site.totals() == (3, 3, 3)
    changed.set()
    try:
        clickhouse.sql(f"ALTER TABLE {TABLE} DELETE WHERE distinct_id = 'cat' SETTINGS mutations_sync = 1")
        wait_for(lambda: site.server.cli("wait", "--timeout", "1") and sent.is_set())  # the command wakes the job
        assert site.totals() == (2, 2, 2)
    finally:
        reported.set()
    wait_for(lambda: stored_events(site) == 2)
    assert site.totals() == (2, 2, 2)


def test_an_interrupted_repair_continues_with_its_slices_and_the_next_change(relayed):
    interruptions = []

    def interrupt(parameters, body):
        if body.startswith(b"INSERT INTO tallyman.sessions_v1 (project, distinct_id") and interruptions:
            delete_directly(site, interruptions.pop())
            return refusal(252)
        return body

    site, _ = relayed(interrupt)
    site.send(view("ann", 100))
    site.insert(30_000, f"{HOUR} + toIntervalMillisecond(number)")
    wait_for(lambda: site.server.settle() or stored_events(site) == 30_001)
    first_slice = "received_at < '2025-03-04' AND toUInt32OrZero(distinct_id) <= 10000"
    versions = stored_versions(site, first_slice)
    interruptions.append("event_id = 25000")
    delete_directly(site, "event_id = 15000")
    wait_for(lambda: site.server.settle() or (not interruptions and stored_events(site) == 29_999))
    site.server.cli("query-table", "verify", check=0)
    assert stored_versions(site, first_slice) == versions


@pytest.mark.costly
def test_first_parts_that_are_removed_before_their_state_are_built_again(relayed, clickhouse):
    """An operator can empty the table at any time, as can another instance that starts with this database."""
    removals = [f"TRUNCATE TABLE {STORED}"]

    def truncate(parameters, body):
        if body.startswith(b"INSERT INTO tallyman.sessions_v1 (project, is_state") and removals and stored_events(site):
            clickhouse.sql(removals.pop())
        return body

    site, _ = relayed(truncate)
    site.send(view("ann", 100))
    wait_for(lambda: site.server.settle() or not removals)
    site.server.settle()
    site.server.cli("query-table", "verify", check=0)
    assert stored_events(site) == 1


def test_a_mutation_of_the_events_does_not_plan_every_project(relayed):
    statements = []
    site, other = relayed(lambda parameters, body: statements.append(body) or body)
    other.send(view("ann", 100))
    site.send(view("ann", 100))
    statements.clear()
    site.server.cli("project", "delete", site.name, "--yes", "--wait", str(HANG_SECONDS), check=0)
    wait_for(lambda: site.server.settle() or any(body.startswith(b"WITH states") for body in statements))
    site.server.settle()
    assert not [body for body in statements if b"AS intact" in body and other.name.encode() in body]


def test_a_stopped_replica_holds_up_only_a_physical_erasure(relayed, clickhouse):
    stopped, deletions, repairs = [True], [], []

    def replicate(parameters, body):
        if body.startswith(b"ALTER TABLE tallyman.sessions_v1 DELETE IN PARTITION"):
            repairs.append(body)
        if body.startswith(b"ALTER TABLE tallyman.sessions_v1") and body.endswith(b"mutations_sync = 2") and stopped:
            deletions.append(body)
            assert forward(clickhouse, "/", {}, body)[0] == 200
            return refusal(341)
        if b"system.parts" in body:  # replaced parts would stay for eight minutes
            return b"SELECT 0 AS n"
        return body.replace(b"match(engine, '^(Replicated|Shared)')", b"1")

    site, other = relayed(replicate)
    first = view("ann", 100)
    site.send(first, view("bob", 100), view("cat", 100))
    site.delete(first["uuid"])
    site.server.settle()
    other.send(view("ann", 100))
    assert (stored_events(site), stored_events(other)) == (2, 1)
    assert (len(repairs), deletions) == (1, [])
    versions = stored_versions(other)
    erasure = site.call("erase-user", "user-erasures", 202, {"user": "bob", "physical": True})["erasure_id"]
    wait_for(lambda: any(b"WHERE 0" in body for body in deletions))
    assert site.request("GET", f"user-erasures/{erasure}").json["state"] != "done"
    stopped.clear()
    wait_for(lambda: site.request("GET", f"user-erasures/{erasure}").json["state"] == "done")
    assert (stored_events(site), stored_versions(other)) == (1, versions)


def test_the_oldest_supported_clickhouse_gets_no_newer_setting(relayed, clickhouse):
    old = OldVersion(clickhouse)
    site, _ = relayed(old)
    first = view("ann", 100)
    site.send(first, view("bob", 100))
    site.delete(first["uuid"])
    site.server.settle()
    site.server.cli("query-table", "verify", check=0)
    assert stored_events(site) == 1
    site.delete_project()
    assert old.refused == []

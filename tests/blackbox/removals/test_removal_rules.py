"""Neither a wrong clock nor an outdated row makes the server delete an event, or overlook a loss."""
import json
import shutil

import pytest
from both_engines import EAGER, serving
from clickhouse_faults import lose_parts
from conftest import ROOT, tallyman
from mutation_client import TABLE, Client, edit_database
from person_client import event
from shard_site import Site, uuids
from reconciliation_kit import EVERYWHERE, ON_BOTH, check_clean, check_loss, column, externals, users, visible
from waiting import wait_for
from wrong_clock import restart_with_clock

pytestmark = pytest.mark.costly
DAY = 86400
EMBEDDED = pytest.mark.parametrize("server", ["embedded"], indirect=True)


@pytest.fixture
def server(request):
    with serving(getattr(request, "param", "external")) as started:
        yield started


def tables(server):
    return externals(server) or [server]


def attach(parts):
    for each, part in parts:
        each.sql(f"ALTER TABLE {TABLE} ATTACH PART '{part}'")


def restart_after(server, edit):
    assert server.stop() == 0
    edit_database(server, edit)
    server.start()


def deliver_aged(site, ages):
    """One event for each age in days."""
    events = [event(f"user{n}", str(age)) for n, age in enumerate(ages)]
    with site.paused():
        site.send(*events)
        restart_after(site.server, f"UPDATE events SET checksum = NULL, received_ms = received_ms - event * {DAY}000")
    site.server.settle()
    return events


def retention(site):
    site.server.settle()
    return site.call("get-event-retention", "event-retention", 200)["state"]


@EVERYWHERE
def test_a_repeated_erasure_reaches_only_what_came_before_it(server):
    site = Site(server)
    [given] = site.deliver([event("bob")])
    parts = lose_parts(tables(server), lambda: site.deliver([event("ann")]), "DETACH")
    restart_with_clock(server, 7200)
    site.cli("erase", "ann", "--no-physical", "--yes")
    restart_with_clock(server, 0)
    site.send(later := event("ann"))
    wait_for(lambda: site.request("GET", f"events/{given['uuid']}").status == 200)
    site.change(given, distinct_id="ann")
    Client.settle(site)
    attach(parts)
    check_clean(site)
    assert visible(site) == uuids([given, later])


def test_an_outdated_row_is_no_evidence_for_an_erasure(server):
    site = Site(server)
    given, _ = site.deliver([event("ann"), event("ann")])

    def correct_and_erase():
        site.change(given, distinct_id="bob")
        site.cli("erase", "ann", "--no-physical", "--yes")

    lose_parts([server], correct_and_erase)
    check_loss(site, "lacks 1 of the corrections")
    assert visible(site) == uuids([given])
    erasure = site.call("erase-user", "user-erasures", 202, {"user": "ann", "physical": False})
    path = f"user-erasures/{erasure['erasure_id']}"
    wait_for(lambda: b"lacks revision 1" in site.request("GET", path).body)
    site.change(given, "1")
    check_clean(site)
    assert column(server, f"SELECT distinct_id FROM {TABLE} FINAL") == ["bob"]


@EMBEDDED
def test_a_carried_erasure_waits_for_a_correction_that_the_restore_undid(server, workdir):
    site = Site(server)
    given, _ = site.deliver([event("ann"), event("ann")])
    server.cli("backup", "--keep", "2", workdir / "backup", check=0)
    site.change(given, distinct_id="bob")
    site.cli("erase", "ann", "--no-physical", "--yes")
    server.cli("backup", workdir / "backup", check=0)
    server.stop()
    shutil.rmtree(server.data)
    assert tallyman("restore", workdir / "backup", "--number", "1", "--data", server.data).returncode == 0
    server.start().cli("sinks", "resume", check=0)
    wait_for(lambda: given["uuid"] in server.cli("wait", "--timeout", "1", check=1).stderr)
    site.change(given)
    check_clean(site)
    assert column(server, f"SELECT distinct_id FROM {TABLE} FINAL") == ["bob"]


@pytest.mark.parametrize("decision, kept", [("--abandon-events", 1), ("--reviewed", 0)])
def test_an_erasure_without_an_id_bound_waits_for_a_decision(server, decision, kept):
    site = Site(server)
    server.settle()
    parts = lose_parts([server], lambda: site.deliver([event("ann")]), "DETACH")
    site.cli("erase", "ann", "--no-physical", "--yes")
    restart_after(server, "UPDATE suppressions SET revision = 0, below_revision = 0")
    attach(parts)
    wait_for(lambda: "need a review" in server.cli("wait", "--timeout", "1", check=1).stderr)
    assert "1 events" in site.problems()["deletion_needs_review"] and len(visible(site)) == 1
    server.cli("sinks", "adopt", "--yes", decision, check=0)
    server.cli("engine", "check", check=0)
    server.settle()
    assert len(visible(site)) == kept and site.problems() == {}


@EMBEDDED
@pytest.mark.parametrize("path", ["erasure", "check", "project recovery", "part recovery"])
def test_an_event_whose_id_a_correction_removed_is_still_the_users(server, workdir, path):
    site = Site(server)
    kept, emptied = site.deliver([event("bob"), event("ann")])
    site.correct(emptied["uuid"], {"event": "e"})
    server.settle()
    server.sql(f"OPTIMIZE TABLE {TABLE} FINAL")
    assert column(server, f"SELECT distinct_id FROM {TABLE}") == ["bob"]
    server.cli("backup", workdir / "backup", check=0)
    if path != "erasure":
        server.sql(f"CREATE TABLE tallyman.saved ENGINE = Memory AS SELECT * FROM {TABLE}")
        server.sql(f"ALTER TABLE {TABLE} DELETE WHERE revision > 0 SETTINGS mutations_sync = 1")
    site.cli("erase", "ann", "--no-physical", "--yes")
    if path == "check":
        server.sql(f"INSERT INTO {TABLE} SELECT * FROM tallyman.saved")
    elif path == "project recovery":
        server.cli("engine", "recover", workdir / "backup", "--project", site.name, "--yes", check=0)
    elif path == "part recovery":
        server.stop()
        shutil.rmtree(server.data / "engine")
        server.start().cli("engine", "recover", workdir / "backup")
        server.cli("engine", "accept-loss", "--yes", check=0)
    server.settle()
    assert visible(site) == uuids([kept])
    assert len(site.request("GET", "user-erasures").json["erasures"]) == (2 if path == "check" else 1)


@ON_BOTH
def test_events_that_a_slow_clock_has_dated_outlive_the_retention(server):
    site = Site(server)
    deliver_aged(site, [100])
    server.cli("event-retention", "set", site.name, "--days", "90", "--yes", check=0)
    restart_with_clock(server, -200 * DAY)
    site.send(*(young := users(3)))
    server.settle()
    restart_with_clock(server, 0)
    assert (retention(site), visible(site)) == ("active", uuids(young))
    assert site.call("preview-event-retention", "event-retention/preview?days=90", 200)["events"] == 0


def test_sessions_follow_erasures_under_any_clock():
    with serving("embedded", env=EAGER) as server:
        site = Site(server)
        site.deliver(users(4))
        for number, seconds in enumerate([7200, 0, -7200]):
            restart_with_clock(server, seconds)
            site.cli("erase", f"user{number}", "--no-physical", "--yes")
            server.settle()
            assert f"user{number}" not in column(server, "SELECT distinct_id FROM tallyman.sessions_v1")


def test_a_clock_that_jumps_ahead_holds_the_retention_for_a_day(server):
    site, lost = Site(server), users(2)
    young = site.deliver(users(3))
    server.cli("event-retention", "set", site.name, "--days", "7", "--yes", check=0)
    server.settle()
    restart_with_clock(server, 20 * DAY)
    assert (retention(site), visible(site)) == ("held", uuids(young))
    assert "a day of running time" in site.problems()["event_retention_held"]
    restart_with_clock(server, 0)
    assert retention(site) == "active"
    lose_parts([server], lambda: site.deliver(lost))
    check_loss(site, "lacks 2")
    site.deliver(lost)
    restart_with_clock(server, 20 * DAY)
    restart_after(server, f"UPDATE event_retention SET waited_ms = {DAY}000")
    assert (retention(site), visible(site), site.problems()) == ("active", [], {})


@pytest.mark.parametrize("server", ["external", "shards"], indirect=True)
def test_dropping_the_oldest_days_is_a_warning_that_hides_no_loss(server):
    site = Site(server)
    deliver_aged(site, [9, 8, 7, 6] + [0] * 30)

    def drop(age):
        for each in tables(server):
            for day in each.sql(f"SELECT DISTINCT _partition_id FROM {TABLE} WHERE event = '{age}'").split():
                each.sql(f"ALTER TABLE {TABLE} DROP PARTITION ID '{day}'")

    drop(9)
    server.settle()
    server.cli("status", check=0)
    assert "1 of the events" in site.problems()["events_removed"]
    drop(7)
    check_loss(site, "lacks 1 of")
    [given_up] = json.loads(server.cli("engine", "accept-loss", "--yes", "--json", check=0).stdout)["given_up"]
    assert (given_up["project"], given_up["events"]) == (site.name, 1)
    assert f"accepting the loss in project {site.name}: ClickHouse lacks 1 of" in server.log
    for each in tables(server):
        each.sql(f"TRUNCATE TABLE {TABLE}")
    site.send(*users(30))
    check_loss(site, "lacks 32 of")


def test_the_manuals_statement_puts_back_over_a_hundred_days(server):
    site = Site(server)
    events = deliver_aged(site, range(102, 0, -1))
    server.sql("CREATE DATABASE restored")
    server.sql(f"CREATE TABLE restored.events_v2 ENGINE = Memory AS SELECT * FROM {TABLE}")
    server.sql(f"TRUNCATE TABLE {TABLE}")
    check_loss(site, "lacks 102")
    statement = (ROOT / "docs/operations/clickhouse-restore.md").read_text().split("```sql no-run\n")[1].split("```")[0]
    server.sql(statement.replace("2026-03-01", "2000-01-01"))
    check_clean(site)
    assert visible(site) == uuids(events)


@pytest.mark.parametrize("crash", [False, True])
def test_removing_a_second_copy_is_no_loss_and_excuses_none(server, crash):
    site = Site(server)
    first = site.deliver(users(1))
    server.sql(f"SYSTEM STOP MERGES {TABLE}")
    restart_after(server, "DELETE FROM receipts; DELETE FROM receipts_recent")
    site.send(*first)
    wait_for(lambda: server.sql("SELECT count() FROM system.mutations WHERE NOT is_done") != "0")
    if crash:
        server.kill()
        server.start()
    server.cli("engine", "check", check=0)
    server.sql(f"SYSTEM START MERGES {TABLE}")
    wait_for(lambda: server.sql("SELECT count() FROM system.mutations WHERE NOT is_done") == "0")
    check_clean(site)
    assert visible(site) == uuids(first)
    lose_parts([server], lambda: site.deliver(users(2)))
    check_loss(site, "lacks 2")


@pytest.mark.parametrize("server", ["shards"], indirect=True)
def test_a_restored_server_adopts_a_shard_that_it_first_reaches_after_a_restart(server, workdir):
    site = Site(server)
    _, *kept = site.deliver(users(30))
    server.cli("backup", workdir / "backup", check=0)
    server.stop()
    shutil.rmtree(server.data)
    assert tallyman("restore", workdir / "backup", "--data", server.data).returncode == 0
    server.clickhouse[1].kill()
    server.start().cli("sinks", "resume", check=0)
    wait_for((server.data / "clickhouse-identity").exists)
    server.kill()
    server.clickhouse[1].start()
    server.start()
    site.cli("erase", "user0", "--no-physical", "--yes")
    assert visible(site) == uuids(kept)

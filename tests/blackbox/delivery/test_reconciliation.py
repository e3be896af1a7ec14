"""ClickHouse loses rows or goes back in time. The server reports that, and puts right what it can."""
import concurrent.futures
import json
import shutil

import pytest
from both_engines import EAGER, serving
from clickhouse_faults import Snapshot, lose_parts
from conftest import tallyman
from mutation_client import TABLE, UNDO_SCHEMA_37, edit_database
from person_client import event
from shard_site import Site, remove_old_parts_soon, uuids
from waiting import wait_for
from reconciliation_kit import EVERYWHERE, LOST, ON_BOTH, check_clean, check_loss, column, externals, users, visible

pytestmark = pytest.mark.costly


@pytest.fixture
def server(request):
    with serving(getattr(request, "param", "external")) as started:
        yield started


@EVERYWHERE
def test_a_restore_is_reported_and_put_right(server, workdir):
    site, other, deleted = Site(server), Site(server), Site(server)
    kept, doomed, corrected = site.deliver(users(3))
    site.deliver([event("ann", set={"mail": "ann"}), event("ann")])
    other.deliver(users(2))
    deleted.deliver([event("old", set={"a": 1})])
    server.allow_queries()
    for each in externals(server):
        remove_old_parts_soon(each)
    snapshot = Snapshot(server, externals(server), workdir / "snapshot")
    erased, *lost = site.deliver([event("ann"), event("bob", set={"a": 1}), *users(9)])
    site.delete(doomed["uuid"])
    revision = site.change(corrected, event="right")
    site.cli("erase", "ann", "--physical", "--yes")
    deleted.delete_project()
    successor = Site(server, name=deleted.name)
    check_clean(site)

    snapshot.put_back()
    later = [event("new", set={"a": 2})]
    successor.send(*later)
    check_loss(site, "lacks 10 of the events")
    assert f"lacks 1 of the corrections from revision {revision}" in site.problems()[LOST]
    assert [row["revision"] for row in site.mutations() if "error" in row] == [revision]
    assert site.request("POST", "query", {"sql": "SELECT 1"}).json["delivery"]["events_lost"]
    server.cli("status", check=1)
    server.cli("verify", check=3)
    server.settle(other.name)
    assert "events_lost" not in other.delivery() and site.name not in other.request("GET", "status").body.decode()
    assert visible(site) == uuids([kept, corrected]) and visible(successor) == uuids(later)
    assert column(server, f"SELECT uuid FROM {TABLE} WHERE distinct_id = 'ann'") == []
    assert set(column(server, "SELECT distinct_id FROM tallyman.person_ids_v1")) == {"bob", "new"}

    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda _: site.send(kept, doomed, erased, *lost[:4], lost[0]), range(4)))
    check_loss(site, "lacks 6 of the events")
    path = workdir / "events.jsonl"
    path.write_text("".join(json.dumps(item | {"timestamp": "2024-01-01T00:00:00Z"}) + "\n" for item in lost))
    server.cli("import", "--project", site.name, str(path), check=0)
    site.change(corrected, revision)
    check_clean(site)
    site.check_events([kept, corrected, *lost])
    server.cli("verify", check=0)


@pytest.mark.parametrize("server", ["embedded"], indirect=True)
def test_persons_are_sent_again_although_the_pass_ends_early(server, workdir):
    site = Site(server)
    site.deliver([event("ann", set={"a": 1})])
    snapshot = Snapshot(server, [], workdir / "snapshot")
    site.deliver([event("bob", set={"a": 1})])
    assert server.stop() == 0
    edit_database(server, "CREATE TRIGGER stop BEFORE INSERT ON meta WHEN new.name = 'compared_table' "
                          "BEGIN SELECT raise(ABORT, 'the position is not saved'); END")
    server.start()
    snapshot.put_back()
    wait_for(lambda: LOST in site.problems())
    server.kill()
    edit_database(server, "DROP TRIGGER stop")
    server.start()
    check_loss(site, "lacks 1")
    wait_for(lambda: set(column(server, "SELECT distinct_id FROM tallyman.person_ids_v1")) == {"ann", "bob"})


def test_an_erasure_deletes_rows_whose_tombstones_are_lost(server):
    site = Site(server)
    site.deliver([event("ann"), event("ann")])
    lose_parts([server], lambda: site.cli("erase", "ann", "--no-physical", "--yes"))
    site.cli("erase", "ann", "--no-physical", "--yes")
    assert visible(site) == []
    check_clean(site)


def test_rows_that_a_later_erasure_hides_have_not_returned(server):
    site = Site(server)
    site.deliver([event("ann"), event("bob")])
    remove_old_parts_soon(server.clickhouse)
    site.cli("erase", "ann", "--physical", "--yes")
    server.sql("SYSTEM STOP MERGES")
    site.deliver([event("ann")])
    site.cli("erase", "ann", "--no-physical", "--yes")
    server.cli("engine", "check", check=0)
    assert [row["actor"] for row in site.request("GET", "user-erasures").json["erasures"]] == ["socket"] * 2


def test_events_from_after_an_erasure_can_be_resent(server):
    site, lost = Site(server), [event("ann")]
    site.deliver([event("ann")])
    site.cli("erase", "ann", "--no-physical", "--yes")
    lose_parts([server], lambda: site.deliver(lost))
    check_loss(site, "lacks 1")
    assert uuids(site.deliver(lost)) == visible(site)


def test_a_second_loss_can_be_made_up_for_before_it_is_counted(server):
    site, first, second = Site(server), users(2), users(3)
    site.deliver(second)
    lose_parts([server], lambda: site.deliver(first))
    check_loss(site, "lacks 2")
    server.sql(f"SYSTEM STOP MERGES {TABLE}")
    [part] = column(server, f"SELECT DISTINCT _part FROM {TABLE}")
    site.deliver(first)
    server.sql(f"ALTER TABLE {TABLE} DROP PART '{part}'")
    site.send(*second)
    check_clean(site)
    assert visible(site) == uuids(first, second)


def test_the_correction_of_an_expired_event_is_no_part_of_a_later_loss(server):
    """The expired event's ID is within today's range, as after a wrong clock."""
    site, old, lost = Site(server), event("old"), users(2)
    server.settle()
    server.cli("sinks", "pause", check=0)
    site.send(old)
    assert server.stop() == 0
    edit_database(server, "UPDATE events SET checksum = NULL, received_ms = received_ms - 100 * 86400000; "
                          "UPDATE projects SET created_ms = 1")
    server.start()
    server.cli("sinks", "resume", check=0)
    site.deliver(users(1))
    site.change(old, event="right")
    server.settle()
    server.cli("event-retention", "set", site.name, "--days", "30", "--yes", check=0)
    wait_for(lambda: len(visible(site)) == 1)
    server.settle()
    assert server.stop() == 0
    edit_database(server, "UPDATE delivered_days SET first_id = 1")
    server.start()
    lose_parts([server], lambda: site.deliver(lost))
    check_loss(site, "lacks 2")
    site.send(*lost)
    check_clean(site)


def test_an_erasure_in_a_later_project_of_the_same_id_is_not_repeated(make_server, workdir):
    server, backup = make_server(), str(workdir / "backup")
    site = Site(server)
    kept = site.deliver([event("ann")])
    server.cli("backup", "--keep", "2", backup, check=0)
    site.delete_project()
    Site(server, name=site.name).cli("erase", "ann", "--yes")
    server.cli("backup", "--keep", "2", backup, check=0)
    assert tallyman("restore", backup, "--number", "1", "--data", str(workdir / "restored")).returncode == 0
    site.server = make_server(name="restored")
    site.server.cli("sinks", "resume", check=0)
    site.server.cli("engine", "check", check=0)
    check_clean(site)
    site.check_events(kept)


@pytest.mark.parametrize("history", ["none", "restore", "upgrade"])
def test_a_later_project_of_the_same_id_keeps_its_rows_after_the_clock_is_set_back(server, workdir, history):
    deleted, later = Site(server), [event("new", set={"a": 2})]
    deleted.deliver([event("old", set={"a": 1})])
    server.sql(f"CREATE TABLE default.saved ENGINE = Memory AS SELECT * FROM {TABLE}")
    deleted.delete_project()
    server.cli("sinks", "pause", check=0)
    assert server.stop() == 0
    edit_database(server, "UPDATE project_deletions SET finished_ms = finished_ms + 3600000")
    server.start()
    site = Site(server, name=deleted.name)
    site.send(*later)
    server.cli("backup", str(workdir / "backup"), check=0)
    assert server.stop() == 0
    if history == "restore":
        shutil.rmtree(server.data)
        assert tallyman("restore", str(workdir / "backup"), "--data", str(server.data)).returncode == 0
        for verb in "resume", "pause":  # The restore's own pause would put off the search for deleted projects.
            server.cli("sinks", verb, check=0)
    elif history == "upgrade":
        edit_database(server, "UPDATE project_deletions SET purged_below = 0")
    server.start()
    server.cli("engine", "check", check=0)
    server.cli("sinks", "resume", check=0)
    server.settle()
    server.sql(f"INSERT INTO {TABLE} SELECT * FROM default.saved")
    if history == "upgrade":
        server.settle()
        assert "1 events" in site.problems()["deletion_needs_review"] and len(visible(site)) == 2
        server.cli("sinks", "adopt", "--yes", "--reviewed", check=0)
    check_clean(site)
    assert visible(site) == uuids(later)
    assert column(server, "SELECT DISTINCT distinct_id FROM tallyman.person_ids_v1") == ["new"]


def test_a_broken_part_is_reported_without_a_request(server):
    site = Site(server)
    lost = site.deliver(users(5))
    server.clickhouse.kill()
    for path in server.clickhouse.path.glob("data/store/*/*/2*_*/*"):
        path.write_bytes(b"")
    server.clickhouse.start()
    assert "lacks 5" in wait_for(lambda: site.problems().get(LOST))
    server.kill()
    server.start()
    [loss] = json.loads(server.cli("engine", "check", "--json", check=3).stdout)["losses"]
    assert (loss["project"], loss["events"]) == (site.name, 5)
    server.cli("engine", "accept-loss", "--yes", check=0)
    check_clean(site)
    assert uuids(site.deliver(lost)) == visible(site)


@EVERYWHERE
def test_rows_that_return_are_stored_once_and_stay_erased(server):
    site = Site(server)
    kept, lost = site.deliver(users(20)), users(6)
    parts = lose_parts(externals(server) or [server], lambda: site.deliver([*lost, event("ann")]), "DETACH")
    check_loss(site, "lacks 7")
    site.cli("erase", "ann", "--no-physical", "--yes")
    site.send(*lost[:2])
    check_loss(site, "lacks 5")
    for each, part in parts:
        each.sql(f"ALTER TABLE {TABLE} ATTACH PART '{part}'")
    check_clean(site)
    assert visible(site) == uuids(kept, lost)


@pytest.mark.parametrize("server", ["embedded"], indirect=True)
def test_counted_losses_are_recovered_from_a_backup(server, workdir):
    site, backup = Site(server), str(workdir / "backup")
    kept, lost = site.deliver(users(2)), users(3)
    lose_parts([server], lambda: site.deliver(lost) and server.cli("backup", backup, check=0))
    check_loss(site, "lacks 3")
    server.cli("backup", "--replace", backup, check=3)
    assert "recovered 3 events" in server.cli("engine", "recover", backup, check=0).stdout
    check_clean(site)
    assert visible(site) == uuids(kept, lost)


@ON_BOTH
def test_the_operators_own_deletions_are_warnings_and_excuse_no_later_loss(server):
    site = Site(server)
    events = site.deliver(users(6))
    for count, statement in enumerate([f"ALTER TABLE {TABLE} DELETE WHERE distinct_id = 'user0'",
                                       f"DELETE FROM {TABLE} WHERE distinct_id = 'user1'"], 1):
        server.sql(f"{statement} SETTINGS mutations_sync = 1")
        site.deliver(events)
        server.cli("status", check=0)
        assert f"{count} of the events" in site.problems()["events_removed"] and len(visible(site)) == 6 - count
    server.sql(f"ALTER TABLE {TABLE} MODIFY TTL toDateTime(received_at) + INTERVAL 1 YEAR SETTINGS mutations_sync = 1")
    server.settle()
    lose_parts([server], lambda: site.deliver(users(2)))
    check_loss(site, "lacks 2")
    site.send(*events)
    check_loss(site, "lacks 2")
    assert len(visible(site)) == 4
    server.cli("engine", "accept-loss", "--yes", check=0)
    server.sql(f"ALTER TABLE {TABLE} MODIFY TTL toDateTime(timestamp) + INTERVAL 1 YEAR "
               "SETTINGS materialize_ttl_after_modify = 0")
    site.deliver([event("old", at=1_600_000_000)])
    server.sql(f"OPTIMIZE TABLE {TABLE} FINAL")
    server.settle()
    assert "1 of the events" in site.problems()["events_removed"] and len(visible(site)) == 4


def test_deletions_and_losses_are_told_apart_without_the_right_to_list_mutations(server):
    server.clickhouse.kill()
    rights = server.clickhouse.path / "users.xml"
    rights.write_text(rights.read_text().replace("SELECT ON system.mutations, ", ""))
    server.clickhouse.start()
    assert server.clickhouse.sql("CHECK GRANT SELECT ON system.mutations", user="default") == "0"
    site = Site(server)
    site.deliver(users(3))
    server.sql(f"ALTER TABLE {TABLE} DELETE WHERE distinct_id = 'user0' SETTINGS mutations_sync = 1")
    server.settle()
    assert site.problems().keys() == {"events_removed"}
    lose_parts([server], lambda: site.deliver(users(2)))
    check_loss(site, "lacks 2")


def test_sessions_forget_lost_events_although_as_many_are_resent():
    with serving("embedded", env=EAGER) as server:
        site, lost = Site(server), users(3)
        site.deliver(users(2))
        lose_parts([server], lambda: site.deliver(lost))
        check_loss(site, "lacks 3")
        site.deliver(lost)
        server.cli("query-table", "verify", check=0)
        assert column(server, "SELECT sum(part_size) FROM tallyman.sessions_v1") == ["5"]


def test_events_from_before_the_upgrade_are_counted_from_clickhouse(server):
    site = Site(server)

    def deliver_and_upgrade():
        site.deliver(users(4))
        assert server.stop() == 0
        edit_database(server, "DROP TABLE delivered_days; DROP TABLE compared_days; DROP INDEX mutation_lost; "
                              "ALTER TABLE project_deletions DROP purged_below; "
                              "ALTER TABLE suppressions DROP below_revision; ALTER TABLE event_retention DROP below_id;"
                              "ALTER TABLE event_retention DROP trusted_ms; ALTER TABLE event_retention DROP waited_ms;"
                              "DROP TABLE page_groups; DROP TABLE saved_queries; DROP TABLE console_sessions; "
                              "CREATE TABLE saved_queries(project, name, updated_ms, sql); "
                              "ALTER TABLE keys DROP sources; ALTER TABLE enriched_projects DROP from_zone; "
                              "DROP TABLE imports; DROP TABLE import_ranges; ALTER TABLE receipts_pruned DROP freed; "
                              "ALTER TABLE project_deletions DROP returned;"
                              f"{UNDO_SCHEMA_37} PRAGMA user_version = 27")
        server.start()
        check_clean(site)

    server.settle()
    lose_parts([server], deliver_and_upgrade)
    check_loss(site, "lacks 4")

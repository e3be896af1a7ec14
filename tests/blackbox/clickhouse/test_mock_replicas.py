"""Reports, the check and erasures behind a load balancer, on two real servers that a mock presents as replicas."""
import pytest
from both_engines import EAGER
from conftest import free_port
from mock_replicas import MockReplicas
from mutation_client import TABLE, edit_database
from person_client import event
from real_clickhouse import RealClickHouse
from session_checks import STORED, ask, check_against_events
from shard_site import Site, remove_old_parts_soon, retry_now
from waiting import wait_for

pytestmark = pytest.mark.costly
PERIOD = {"from": "2020-09-13", "to": "2020-09-14"}
RENAME = f"ALTER TABLE {TABLE} UPDATE event = 'renamed' WHERE distinct_id != 'ann' SETTINGS mutations_sync = "


def views(*users):
    return [event(user, "$pageview", at=1_600_000_000) for user in users]


def count(site):
    return ask(site, "traffic", PERIOD)["current"]["views"]


def stored(replica):
    return int(replica.sql(f"SELECT sum(part_size) FROM {STORED}"))


@pytest.fixture
def replicas(workdir):
    with (RealClickHouse(workdir / "a", free_port()) as a, RealClickHouse(workdir / "b", free_port()) as b,
          MockReplicas([a, b]) as mock):
        mock.create_tables()
        yield mock


@pytest.fixture
def site(replicas, make_server):
    """Four users, each with one view that was received on a day of its own."""
    server = make_server("--clickhouse-url", replicas.url, "--clickhouse-readers", "file", "--query-table", "on",
                         env=EAGER)
    site = Site(server, replicas)
    server.cli("sinks", "pause", check=0)
    site.send(*views("ann", "bob", "cat", "dan"))
    for replica in replicas.servers:
        replica.install_readers(server)
    server.stop()
    edit_database(server, "UPDATE events SET checksum = NULL, received_ms = received_ms - (6 - id) * 86400000;"
                          "UPDATE projects SET created_ms = 1")
    server.start().cli("sinks", "resume", check=0)
    server.settle()
    assert [stored(replica) for replica in replicas.servers] == [4, 4]
    yield site
    server.stop()


def test_a_report_reads_the_events_on_a_replica_that_lacks_session_rows(site, replicas):
    current, late = replicas.servers
    replicas.only, replicas.reader, replicas.lagging = current, late, late
    site.server.cli("query-table", "rebuild", check=0)
    site.server.settle()
    assert (stored(current), stored(late)) == (4, 0)
    assert check_against_events(site, PERIOD)["current"]["views"] == 4
    replicas.catch_up(late)
    late.sql(f"ALTER TABLE {STORED} UPDATE names = ['stored'] WHERE is_state = 0 SETTINGS mutations_sync = 1")
    assert ask(site, "funnel", PERIOD | {"steps": ["stored", "stored"]})["steps"][0]["persons"] == 4


@pytest.mark.parametrize("paused", [False, True])
def test_the_check_reports_no_loss_on_a_lagging_replica(site, replicas, paused):
    replicas.only, replicas.lagging = replicas.servers
    site.deliver(views("eve"))
    if paused:
        site.server.cli("sinks", "pause", check=0)
    site.server.stop()
    replicas.only = replicas.lagging
    assert replicas.only.physical() == 4
    site.server.start().cli("engine", "check", check=0)
    assert not {"engine_events_lost", "events_removed"} & site.problems().keys()


def test_an_update_reaches_the_reports_once_every_replica_has_applied_it(site, replicas):
    replicas.only, late = replicas.servers
    late.sql(f"SYSTEM STOP MERGES {TABLE}")
    replicas.everywhere(RENAME + "0")
    wait_for(lambda: late.sql("SELECT count() FROM system.mutations WHERE NOT is_done") == "2")
    late.sql(f"SYSTEM START MERGES {TABLE}")
    replicas.only = None
    site.server.settle()
    for replicas.reader in replicas.servers:
        assert (count(site), stored(replicas.reader)) == (1, 4)
    site.server.cli("query-table", "verify", check=0)


def test_without_the_right_to_list_mutations_reports_are_right_and_a_loss_is_reported(site, replicas):
    site.server.stop()
    for replica in replicas.servers:
        replica.kill()
        rights = replica.path / "users.xml"
        rights.write_text(rights.read_text().replace("SELECT ON system.mutations, ", ""))
        replica.start().sql(RENAME + "1")
    site.server.start()
    assert "system.mutations" in wait_for(lambda: site.problems().get("query_table_unused"))
    assert count(site) == 1
    site.server.stop()
    [day, _] = replicas.everywhere(f"SELECT max(_partition_id) FROM {TABLE}")
    replicas.everywhere(RENAME + "1")
    replicas.everywhere(f"ALTER TABLE {TABLE} DROP PARTITION {day}")
    site.server.start()
    wait_for(lambda: "engine_events_lost" in site.problems())


@pytest.mark.slow
def test_only_a_physical_erasure_waits_for_a_lost_replica(site, replicas):
    for replica in replicas.servers:
        remove_old_parts_soon(replica)
    lost = replicas.lost = replicas.servers[1]
    site.cli("erase", "ann", "--no-physical", "--yes")
    assert count(site) == 3
    erasure = site.call("erase-user", "user-erasures", 202, {"user": "bob", "physical": True})["erasure_id"]

    def progress():
        return site.request("GET", f"user-erasures/{erasure}").json

    wait_for(lambda: b"not every replica" in site.request("GET", "/api/v1/status").body, progress)
    assert progress()["state"] != "done"
    replicas.lost = None
    retry_now(site.server)
    wait_for(lambda: progress()["state"] == "done", progress)
    assert replicas.everywhere(f"SELECT count() FROM {TABLE} WHERE distinct_id = 'bob'") == ["0", "0"]
    replicas.reader = lost
    assert count(site) == 2

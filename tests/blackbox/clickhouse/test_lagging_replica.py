"""Real replicas of which one, or all, cannot keep up; and what the status says of them."""
import contextlib
import itertools
import subprocess
import threading

import pytest
from both_engines import EAGER
from clickhouse_relay import Relay
from conftest import BINARY
from export_client import ENV, now, server_flags
from mutation_client import TABLE
from person_client import event
from real_replicas import RealReplicas
from replica_kit import NEEDS_REPLICAS, connect, replicas_fixture  # noqa: F401
from shard_site import remove_old_parts_soon, retry_now, run_verify
from waiting import HANG_SECONDS, wait_for

pytestmark = NEEDS_REPLICAS


def views(*users):
    return [event(user, "$pageview", set={"name": user}) for user in users]


def sink_error(site):
    return site.request("GET", "/api/v1/status").json["sink"]["error"]


@pytest.mark.parametrize("fault", ["lags", "is dead", "is frozen", "has lost ZooKeeper"])
def test_one_replica_holds_up_no_work(make_server, replicas, workdir, minio, fault):
    site = connect(make_server, replicas, *server_flags(workdir), env=ENV | EAGER)
    site.export(minio, format="jsonl", every="5s", start=now())
    ann, bob, cat = site.deliver(views("ann", "bob", "cat"))
    site.server.settle()  # a fault during a job's insert holds up the others' syncs, which test_real_replicas.py covers
    replicas.heal()
    current, _, faulty = replicas
    with replicas.fault(faulty, fault):
        later = site.deliver(views("dan", "eve"))
        site.check_exported(item["uuid"] for item in (ann, bob, cat, *later))
        site.change(ann, event="corrected")
        site.delete(bob["uuid"])
        site.erase("cat")
        site.server.settle()
        current.sync()
        assert [row["event"] for row in site.rows("event")] == ["corrected", "$pageview", "$pageview"]
        run_verify(site.server, check=0)
        site.server.cli("engine", "check", check=0)
        assert "clickhouse_degraded" not in site.server.log
    replicas.heal()
    site.deliver(views("fay"))
    run_verify(site.server, check=0)
    assert "is rebuilt" not in site.server.log and "engine_events_lost" not in site.server.log


@pytest.mark.parametrize("replicas", ["default", "hostile"], indirect=True)
def test_a_balancer_that_sends_every_first_sync_to_the_lagging_replica_is_overcome(make_server, replicas):
    """Other requests can leave a round-robin balancer at the same replica before each retry."""
    def choose(parameters, body):
        is_first_sync = body.startswith(b"SYSTEM SYNC REPLICA") and "session_check" not in parameters
        chosen.replica = replicas[2] if is_first_sync else next(turns)
        return body

    chosen, turns = threading.local(), itertools.cycle(replicas)
    with Relay(replicas[0]) as relay:
        relay.rewrite, relay.route = choose, lambda _: chosen.replica
        site = connect(make_server, replicas, "--query-table", "off", url=relay.url)
        [ann] = site.deliver(views("ann"))
        with replicas.fault(replicas[2], "lags"):
            replicas[0].sql(f"INSERT INTO {TABLE} (project, received_at) SELECT 'other', now()")
            site.change(ann, event="corrected")
            site.server.settle()
            assert "clickhouse_degraded" not in site.server.log
    replicas.heal()
    assert site.rows("event") == [{"event": "corrected"}]


def test_a_balancer_that_keeps_picking_a_frozen_replica_is_overcome(make_server, replicas):
    """Health checks fail only after half a minute. It gets every first sync, and two in three requests for a name."""
    def hold(parameters, body):
        is_first = "session_check" not in parameters
        if frozen and is_first and (body.startswith(b"SYSTEM SYNC") or b"AS server" in body and next(turns)):
            thawed.wait()
        return body

    frozen, thawed, turns = False, threading.Event(), itertools.cycle([True, True, False])
    with Relay(replicas[0]) as relay, contextlib.ExitStack() as stack:
        stack.callback(thawed.set)
        relay.rewrite = hold
        site = connect(make_server, replicas, "--query-table", "off", url=relay.url)
        [ann] = site.deliver(views("ann"))
        frozen = True
        site.change(ann, event="corrected")
        wait_for(lambda: site.delivery()["pending_mutations"] == 0 or "clickhouse_degraded" in site.server.log)
        assert "clickhouse_degraded" not in site.server.log
    replicas.heal()
    assert site.rows("event") == [{"event": "corrected"}]


def erase_until_it_waits(site, user):
    """Stops `person erase` once it waits for a replica, and returns what it has said."""
    log = site.server.data.parent / "erase.log"
    with open(log, "w") as errors, subprocess.Popen(
            [BINARY, "person", "erase", site.name, user, "--yes", "--timeout", str(HANG_SECONDS),
             "--data", site.server.data], stdin=subprocess.DEVNULL, stderr=errors) as command:
        try:
            wait_for(lambda: "not every replica" in log.read_text(), log.read_text)
        finally:
            command.kill()
    return log.read_text()


@pytest.mark.parametrize("table", [TABLE, pytest.param("tallyman.persons_v1", marks=pytest.mark.slow)])
def test_a_physical_erasure_waits_for_a_lagging_replica(make_server, replicas, table):
    site = connect(make_server, replicas)
    site.deliver(views("ann", "bob"))
    for each in replicas:
        remove_old_parts_soon(each)
    replicas.heal()
    replicas[2].stop_fetches(table)
    with replicas.only(replicas[0]):  # a replica does not lack what was inserted there
        erasure = site.call("erase-user", "user-erasures", 202, {"user": "ann"})
        wait_for(lambda: "not every replica" in site.problems().get("erasure_stalled", ""), site.problems)
        assert "status 0" not in site.problems()["erasure_stalled"]
        said = erase_until_it_waits(site, "bob")
        assert "the user is hidden from all queries" in said and replicas[2].name in said
        replicas[1].sync()
        current = f"SELECT count() FROM {TABLE} FINAL WHERE is_deleted = 0"
        assert [each.sql(current) for each in replicas[:2]] == ["0", "0"]
        site.send(*views("cat"))
        wait_for(lambda: site.delivery()["pending"] == 0)
        assert site.request("GET", f"user-erasures/{erasure['erasure_id']}").json["state"] != "done"
    replicas[2].start_fetches()
    site.server.settle()
    assert replicas.each(f"SELECT count() FROM {TABLE} WHERE distinct_id IN ('ann', 'bob')") == ["0"] * 3


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["is dead", "does not mutate"])
def test_a_pass_names_the_replica_and_leaves_no_pile_of_mutations(make_server, replicas, fault):
    site = connect(make_server, replicas)
    site.deliver(views("ann", "bob"))
    site.server.settle()
    replicas.heal()
    current, _, faulty = replicas
    faulty.kill() if fault == "is dead" else faulty.sql("SYSTEM STOP MERGES tallyman.persons_v1")
    replicas.wait_for_balancer()
    path = "user-erasures/" + site.call("erase-user", "user-erasures", 202, {"user": "ann"})["erasure_id"]
    wait_for(lambda: f"replica {faulty.name} lags" in (site.request("GET", path).json["waiting_for"] or ""),
             site.problems)
    assert f"replica {faulty.name} lags" in wait_for(lambda: site.problems().get("erasure_stalled"))

    def attempts():
        return current.sql("SELECT table, mutation_id FROM system.mutations WHERE command NOT LIKE '%uuid IN%'")

    seen = wait_for(attempts)
    wait_for(lambda: attempts() not in ("", seen))
    tables = [row.split()[0] for row in attempts().splitlines()]
    assert len(tables) == len(set(tables))
    faulty.start() if fault == "is dead" else faulty.sql("SYSTEM START MERGES tallyman.persons_v1")
    replicas.heal()
    site.server.settle()
    assert replicas.each("SELECT count() FROM tallyman.persons_v1 WHERE properties LIKE '%ann%'") == ["0"] * 3


def test_the_status_names_a_lag_of_all_replicas(make_server, replicas):
    site = connect(make_server, replicas)
    [ann] = site.deliver(views("ann"))
    replicas.heal()
    for each in replicas:
        each.stop_fetches()
    for each in replicas[:2]:
        each.sql(f"INSERT INTO {TABLE} (project, uuid, received_at) SELECT 'other', generateUUIDv4(), now()")
    site.server.cli("wait", "--timeout", "1", check=1)
    wait_for(lambda: f"no replica has caught up with {TABLE}" in site.problems().get("clickhouse_degraded", ""),
             site.problems, seconds=60)
    for each in replicas:  # an abandoned sync would still be there
        assert int(each.sql("SELECT count() FROM system.processes WHERE query LIKE 'SYSTEM SYNC%'")) <= 2
    replicas.heal()
    site.change(ann, event="corrected")
    site.server.settle()
    assert "clickhouse_degraded" not in site.problems()


@contextlib.contextmanager
def delaying_syncs(replicas, delay):
    """A relay that holds each sync for `delay(parameters)` seconds, as a slow network would."""
    def rewrite(parameters, body):
        if body.startswith(b"SYSTEM SYNC REPLICA"):
            ended.wait(delay(parameters))
        return body

    ended = threading.Event()
    with Relay(replicas[0]) as relay:
        relay.rewrite = rewrite
        try:
            yield relay
        finally:
            ended.set()


def test_syncs_that_all_take_longer_than_the_first_limit_succeed(make_server, replicas):
    seconds = [0]
    with delaying_syncs(replicas, lambda _: seconds[0]) as relay:
        site = connect(make_server, replicas, "--query-table", "off", url=relay.url)
        [ann] = site.deliver(views("ann"))
        seconds[0] = 2.5
        site.change(ann, event="corrected")
        wait_for(lambda: site.delivery()["pending_mutations"] == 0)
    replicas.heal()
    assert site.rows("event") == [{"event": "corrected"}]


def test_a_sync_that_waits_under_the_lock_does_not_stop_delivery(make_server, replicas):
    def delay(parameters):
        is_later = "session_check" in parameters
        stalled.extend([parameters] * (is_later and stalls))
        return 3600 if is_later and stalls else 0

    stalled, stalls = [], False
    with delaying_syncs(replicas, delay) as relay:
        site = connect(make_server, replicas, url=relay.url)
        stalls = True
        site.send(*views("ann"))
        wait_for(lambda: any(float(each["receive_timeout"]) <= 1.5 for each in stalled))
        for user in "bob", "cat", "dan":
            site.send(*views(user))
            wait_for(lambda: site.delivery()["pending"] == 0)
        wait_for(lambda: "the replica in use has not caught up" in site.server.log)


def test_an_outage_of_zookeeper_is_named_and_blames_no_event(make_server, replicas):
    site = connect(make_server, replicas)
    site.deliver(views("ann"))
    replicas.keeper.kill()
    site.send(*views("bob"))
    wait_for(lambda: "Keeper" in site.problems().get("event_delivery_failing", ""), site.problems)
    replicas.heal()
    retry_now(site.server)
    site.server.settle()
    replicas.heal()
    assert len(site.rows()) == 2 and "refused (code" not in site.server.log


def test_a_warning_is_no_failure_and_hides_none(make_server, workdir):
    with RealReplicas(workdir / "ch", count=2) as two:
        site = connect(make_server, two.create_tables())
        site.deliver(views("ann"))
        assert "2 of the 3 replicas" in sink_error(site)
        assert site.problems() == {}

        two.each("RENAME TABLE tallyman.persons_v1 TO tallyman.moved")
        site.send(*views("bob"))
        wait_for(lambda: "person_delivery_failing" in site.problems())
        assert "event_delivery_failing" not in site.problems()
        two.each("RENAME TABLE tallyman.moved TO tallyman.persons_v1")

        for value, listed in (0, True), (1, False):
            two.each(f"ALTER TABLE {TABLE} MODIFY SETTING fsync_after_insert = {value}")
            retry_now(site.server)
            site.deliver(views("cat"))
            wait_for(lambda: ("fsync_after_insert" in site.problems().get("clickhouse_degraded", "")) == listed)
            assert ("fsync_after_insert" in sink_error(site)) == listed
            assert "event_delivery_failing" not in site.problems()

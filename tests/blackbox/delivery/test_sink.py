"""Delivery from a real server to a ClickHouse that misbehaves (spec/clickhouse.md C1 to C5; cases C17, C20, C22, C25, C26, C34,
C49, C55). What counts every time: each accepted event is one logical row, with its first payload, whatever went wrong."""
import json
import time
import uuid

import pytest

from capture_kit import skip_backoff
from clickhouse_relay import Relay
from conftest import free_port
from fake_clickhouse import (BODY_200, CUT, DROP, DROP_AFTER_COMMIT, EXCEPTION_200, PROXY_503, TOO_LARGE, Error,
                             FakeClickHouse, Hang, first, script)
from waiting import wait_for
from sink_world import World

pytestmark = pytest.mark.integration


@pytest.fixture(params=["fake", pytest.param("real", marks=pytest.mark.slow)])
def far(request):
    with FakeClickHouse() if request.param == "fake" else Relay(request.getfixturevalue("clickhouse")) as fake:
        yield fake


@pytest.fixture
def world(make_server, far):
    w = World(make_server("--clickhouse-url", far.url), far)
    w.project("demo")
    return w


def test_delivers(world):
    world.put("demo", 500, text="ünï\u2028 \"quoted\"")
    world.drained()
    world.check()
    d = world.delivery("demo")
    assert "error" not in d and d["last_success"]
    sink = world.sink()
    assert sink["connected"] and sink["delivered"] == 500 and sink["failures"] == 0
    assert len(world.far.rows) == 500  # physical rows too
    assert any(s.startswith("CREATE VIEW") for s in world.far.statements)


@pytest.mark.no_asan
@pytest.mark.parametrize("fault", [DROP, DROP_AFTER_COMMIT, EXCEPTION_200, BODY_200, CUT, PROXY_503,
                                   Error(241), Error(202), Error(252), Error(319), Error(159)],
                         ids=["drop", "drop-after-commit", "200-exception", "200-body", "cut", "503",
                              "241", "202", "252", "319", "159"])
def test_c20_unclear_answers_are_repeated_with_the_same_bytes(world, fault):
    far = world.far
    far.faults = [script(fault, fault)]
    world.put("demo", 200)
    wait_for(lambda: len(far.inserts) >= 1, what="a first try")
    world.put("demo", 50)  # not part of the frozen batch
    wait_for(lambda: world.delivery("demo").get("error"), what="an error in the status")
    if fault not in (DROP, DROP_AFTER_COMMIT):  # on a reused connection, the first of these is retried at once
        skip_backoff(world.server, 2)
    world.drained()
    world.check()
    frozen = far.inserts[0]
    again = [i for i in far.inserts if i.hash == frozen.hash]
    assert len(again) == 3 and {len(i.rows) for i in again} == {len(frozen.rows)}
    assert "error" not in world.delivery("demo")


@pytest.mark.parametrize("part", [0.5, 0.99])
def test_c20_dropped_in_the_middle_of_the_body(world, part):
    world.far.cut_at = part
    world.put("demo", 300)
    world.drained()
    world.check()
    assert len(world.far.rows) == 300


@pytest.mark.no_asan
def test_c17_unknown_table(make_server):
    with FakeClickHouse(tables=False) as far:
        world = World(make_server("--clickhouse-url", far.url), far)
        world.project("demo")
        world.put("demo", 100)
        wait_for(lambda: "error" in world.delivery("demo"), what="an error")
        assert world.delivery("demo")["pending"] == 100
        assert not far.rows
        far.tables = True
        world.drained()
        world.check()


@pytest.mark.no_asan
def test_c17_a_table_that_goes_away(world):
    world.far.faults = [first(3, Error(60, "Table does not exist"))]
    world.put("demo", 100)
    wait_for(lambda: "unknown table" in world.sink()["error"], what="the reason in the status")
    for failures in (2, 3):
        skip_backoff(world.server, failures)
    world.drained()
    world.check()


def test_refused_project_waits_alone(world):
    """469 for one project: the others pass at once, nothing is dropped, no error of one is seen by another."""
    far = world.far
    world.project("other")
    bad = [True]
    far.faults = [lambda i: Error(469, "Constraint c violated: secret-value") if bad[0] and "demo" in i.projects
                  else None]
    world.put("demo", 60)
    world.put("other", 60)
    world.drained("other")
    world.check("other")
    assert world.delivery("demo")["pending"] == 60
    wait_for(lambda: world.delivery("demo")["quarantined"] == 60, what="the quarantine")
    assert "secret-value" not in json.dumps(world.delivery("demo")) + world.server.log
    assert "error" not in world.delivery("other")
    world.put("other", 300)
    world.drained("other")
    bad[0] = False
    world.server.cli("quarantine", "retry", "demo", "--all", check=0)
    world.drained()
    world.check()


def test_c34_a_dead_destination_slows_nobody(make_server):
    """Nothing answers, ever: intake goes on, and the server stops in time."""
    with FakeClickHouse() as far:
        far.faults = [lambda _: Hang(600)]
        world = World(make_server("--clickhouse-url", far.url), far)
        world.project("demo")
        world.put("demo", 10)
        wait_for(lambda: far.inserts, what="a try")
        for _ in range(50):
            world.put("demo", 10)
        assert world.delivery("demo")["pending"] == 510
        assert len(far.inserts) == 1 and world.sink()["failures"] == 0, "the insert no longer hangs"
        assert world.server.stop(60) == 0  # before the insert times out
        far.faults = []
        world.server.start()
        world.drained()
        world.check()


def test_c25_a_trickle_makes_few_inserts(world):
    started = time.monotonic()
    while time.monotonic() - started < 3:
        world.put("demo", 1)
    world.drained()
    took = time.monotonic() - started
    world.check()
    assert len(world.far.inserts) <= took / 0.15 + 3


@pytest.mark.no_asan
def test_c55_smaller_batches_pass(world):
    world.far.faults = [lambda i: Error(241, "Memory limit") if len(i.body) > 200_000 else None]
    for _ in range(4):
        world.put("demo", 500)
    world.drained()
    world.check()


def test_413_smaller_requests_pass(world):
    world.far.faults = [lambda i: TOO_LARGE if len(i.body) > 100_000 else None]
    for _ in range(4):
        world.put("demo", 500)
    world.drained()
    world.check()


def test_c49_a_table_without_uuid_in_its_key_is_refused(make_server):
    with FakeClickHouse() as far:
        far._statement(  # somebody made it by hand
            "CREATE TABLE IF NOT EXISTS tallyman.events_v2 (" + ", ".join(
                f"{c} String" for c in "project uuid revision is_deleted event_id received_at timestamp timestamp_sent sent_at "
                "time_note type event distinct_id anonymous_id session_id source message_id library library_version "
                "properties context raw original corrected_at".split()) +
            ") ENGINE = ReplacingMergeTree(revision, is_deleted) ORDER BY (project, event)")
        world = World(make_server("--clickhouse-url", far.url), far)
        world.project("demo")
        world.put("demo", 10)
        wait_for(lambda: "uuid" in world.sink()["error"], what="the reason in the status")
        assert not far.inserts
        far.engine = far.engine.replace("(project, event)", "(project, uuid)")
        world.drained()
        world.check()
        assert "fsync_after_insert" in world.sink()["error"]  # a warning stays


@pytest.mark.no_asan
@pytest.mark.parametrize("fault", [None, DROP_AFTER_COMMIT, DROP], ids=["well", "lost", "dropped"])
def test_killed_in_the_middle(world, fault):
    """kill -9 between insert and record, again and again: one logical row each."""
    far = world.far
    for _ in range(4):
        far.faults = [first(1, fault)] if fault else []
        seen = len(far.inserts)
        for _ in range(5):
            world.put("demo", 100)
        wait_for(lambda: len(far.inserts) > seen, what="an insert")
        world.server.kill()
        world.server.start()
    far.faults = []
    world.drained()
    world.check()
    assert far.count("demo") == 2000


def test_credentials_go_in_headers(make_server, workdir):
    secret = "s3cr3t-" + uuid.uuid4().hex
    path = workdir / "password"
    path.write_text(secret + "\n")
    path.chmod(0o600)
    with FakeClickHouse(user="tally", password=secret) as far:
        world = World(make_server("--clickhouse-url", far.url, "--clickhouse-user", "tally",
                                  "--clickhouse-password-file", str(path)), far)
        world.project("demo")
        world.put("demo", 10)
        world.drained()
        world.check()
        far.password = "changed"
        world.put("demo", 10)
        wait_for(lambda: "refused" in world.sink()["error"], what="the reason in the status")
        assert secret not in world.server.log + json.dumps(world.sink())
        far.password = secret
        world.drained()
        world.check()


def test_nobody_there_at_first(make_server):
    port = free_port()
    server = make_server("--clickhouse-url", f"http://127.0.0.1:{port}")
    world = World(server, None)
    world.project("demo")
    world.put("demo", 20)
    wait_for(lambda: "cannot connect" in world.sink()["error"], what="the reason in the status")
    with FakeClickHouse(port=port) as far:
        world.far = far
        world.drained()
        world.check()

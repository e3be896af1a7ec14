"""Nodes on a disk that is full or hangs, and snapshots of more than one chunk, with events as SDKs send them."""
import concurrent.futures
import contextlib
import itertools
import json
import pathlib
import signal
import sqlite3
import subprocess

import capture_cluster
import cluster_kit
import pytest
from capture_cluster import pageview, position_of, send
from conftest import BINARY
from test_full_disk import fill, small_disk  # noqa: F401 (a fixture)
from waiting import HANG_SECONDS, wait_for

pytestmark = [pytest.mark.integration, pytest.mark.slow]
postgres, instance = cluster_kit.postgres, capture_cluster.instance
on_ext4 = pytest.mark.parametrize("small_disk", ["ext4"], indirect=True)
DISK_MIB = 192
TRAFFIC = pathlib.Path(BINARY).parent / "bench/traffic"
EVENTS = 12000
FULL = (*cluster_kit.SMALL, "--disk-reserve-bytes", "1000000GiB")


def batches():
    lines = subprocess.run([TRAFFIC, f"--events={EVENTS}", "--days=1"], capture_output=True, check=True).stdout
    events = map(json.loads, lines.splitlines())
    return iter(lambda: list(itertools.islice(events, 50)), [])


def backlog(instance, client):
    """Captures all batches while delivery is paused, so that they are part of the next snapshot."""
    instance.active().cli("sinks", "pause", check=0)
    for events in batches():
        instance.capture(client, *events)


def check(instance, client):
    """Everything arrives once. Only the last batch is sent again, since all of them exceed a request's limit."""
    instance.active().cli("sinks", "resume", check=0)
    instance.check_events(client, again=instance.events[-50:])


def node_on(instance, disk, **options):
    return instance.node(f"{disk.name}/data", **options)


def test_a_snapshot_of_several_chunks_must_be_whole(instance, postgres):
    a = instance.first()
    client = instance.client()
    backlog(instance, client)
    instance.snapshot()
    chunks = f"tm_snapshot_chunk WHERE instance = '{instance.name}/queue'"
    starts = postgres.sql(f"SELECT start FROM {chunks} ORDER BY start").split()
    assert len(starts) >= 3
    postgres.sql(f"DELETE FROM {chunks} AND start = {starts[1]}")
    b = instance.node("b", wait=False)
    b.fails_with("is damaged")
    assert position_of(b.data) is None
    instance.snapshot()
    instance.compare(a, b.start())
    instance.lose(a)
    check(instance, client)


@on_ext4
def test_a_standby_whose_disk_fills_exits_and_later_catches_up(instance, small_disk):  # noqa: F811
    a, b = instance.first(), node_on(instance, small_disk)
    client = instance.client()
    a.cli("sinks", "pause", check=0)
    wait_for((b.data / "paused").exists, "the pause to reach the standby")
    fill(small_disk / "ballast")
    for events in batches():
        instance.capture(client, *events)
    b.fails_with(f"the disk of {b.data} is full")
    assert a.ready() and instance.queue_row("halted") == ""
    (small_disk / "ballast").unlink()
    instance.compare(a, b.start())
    instance.lose(a)
    check(instance, client)


@on_ext4
def test_a_snapshot_that_does_not_fit_leaves_nothing_behind(instance, small_disk):  # noqa: F811
    a = instance.first()
    client = instance.client()
    backlog(instance, client)
    instance.snapshot()
    ballast = small_disk / "ballast"
    fill(ballast)
    with ballast.open("r+b") as file:
        file.truncate(ballast.stat().st_size - (8 << 20))
    b = node_on(instance, small_disk, wait=False)
    b.fails_with("No space left")
    assert not (b.data / "snapshot.in").exists() and position_of(b.data) is None
    ballast.unlink()
    instance.compare(a, b.start())
    instance.lose(a)
    check(instance, client)


@on_ext4
def test_the_active_nodes_disk_fills(instance, small_disk):  # noqa: F811
    assert instance.adopt().returncode == 0
    a = node_on(instance, small_disk)
    client = instance.client()
    b = instance.node("b")
    a.cli("sinks", "pause", check=0)
    fill(small_disk / "ballast")
    for refused in batches():
        if send(a, client, *refused) is None:
            break
        instance.events += refused
    else:
        pytest.fail("a full disk accepted every batch")
    assert a.process.wait(HANG_SECONDS) == 1  # at the reserve, or at a write that failed first
    a.process = None
    assert instance.active() is b
    instance.capture(client, *refused)
    (small_disk / "ballast").unlink()
    a.start()
    check(instance, client)


def wait_for_beats(instance, count):
    """An idle active node with a long takeover_ms sends one a second."""
    target = int(instance.head_row("beat")) + count
    wait_for(lambda: int(instance.head_row("beat")) >= target, "heartbeats")


def offers(postgres):
    """The connections that have made an offer. A node keeps its last one when it becomes active."""
    return set(postgres.sql("SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND mode = 'ShareLock'").split())


def test_a_full_node_serves_only_while_no_standby_can(instance, postgres):
    assert instance.adopt().returncode == 0
    a = instance.node("a", *FULL)
    wait_for(lambda: "disk_full" in [problem["code"] for problem in a.status["problems"]], "the problem")
    client = capture_cluster.Client(a, instance.clickhouse.sql)
    b = instance.node("b", *FULL)
    instance.compare(a, b)
    owner = instance.head_row("owner")
    wait_for_beats(instance, 5)
    assert instance.head_row("owner") == owner and send(a, client, pageview()) is None
    assert a.get("/api/v1/projects").status == 200

    c = instance.node("c")
    a.fails_with("over because its disk is full")
    assert instance.active() is c and b.status["cluster"]["state"] == "standby"
    instance.capture(client)

    earlier = offers(postgres)
    d = instance.node("d")
    instance.compare(c, d)
    wait_for(lambda: offers(postgres) - earlier, "an offer from d")
    d.process.send_signal(signal.SIGSTOP)  # its connection and its lock remain
    assert c.stop() == 0
    wait_for(lambda: b.status["cluster"]["state"] == "active", "the full standby to take over")
    wait_for_beats(instance, 5)
    assert offers(postgres) and b.get("/api/v1/projects").status == 200
    d.process.send_signal(signal.SIGCONT)
    b.fails_with("over because its disk is full")
    instance.check_events(client)


@contextlib.contextmanager
def frozen(disk):
    assert disk.is_mount()
    subprocess.run(["fsfreeze", "--freeze", disk], check=True)
    try:
        yield
    finally:
        subprocess.run(["fsfreeze", "--unfreeze", disk], check=True)


@on_ext4
def test_a_node_whose_disk_hangs_is_replaced(instance, small_disk):  # noqa: F811
    assert instance.adopt().returncode == 0
    a = node_on(instance, small_disk, takeover="3s")
    client = instance.client()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        with frozen(small_disk):  # without a standby, it continues afterwards
            instance.events.append(pageview())
            waiting = pool.submit(send, a, client, instance.events[-1])
            wait_for(lambda: "the event loop is stuck" in a.log, "the warning")
        assert waiting.result().status == 200
        instance.capture(client)

        b = instance.node("b", takeover="3s")
        instance.compare(a, b)
        with frozen(small_disk):
            instance.events.append(pageview())
            pool.submit(send, a, client, instance.events[-1])
            wait_for(b.ready, "the takeover")
            instance.events.append(pageview())
            assert send(b, client, instance.events[-1]).status == 200
    a.fails_with("another node has taken over")
    assert not any("cluster_unavailable" in line and "taken over" in line for line in a.log.splitlines())
    assert a.start().status["cluster"]["state"] == "standby"
    instance.check_events(client)


@on_ext4
def test_a_node_whose_checkpoints_cannot_finish_hands_over(instance, small_disk):  # noqa: F811
    assert instance.adopt().returncode == 0
    a = node_on(instance, small_disk, takeover="3s")
    client = instance.client()
    b = instance.node("b", takeover="3s")
    a.cli("sinks", "pause", check=0)
    with concurrent.futures.ThreadPoolExecutor() as pool, contextlib.closing(
            sqlite3.connect(f"file:{a.data}/tallyman.sqlite?mode=ro", uri=True)) as reader:
        reader.execute("BEGIN")
        reader.execute("SELECT * FROM node_state").fetchall()  # commits wait once the WAL is at its limit
        sending = pool.submit(lambda: [instance.capture(client, *events) for events in batches()])
        wait_for(b.ready, "the takeover")
        reader.rollback()
        sending.result()
    a.fails_with("over because its commits are stuck")
    check(instance, client)


def test_waiting_for_postgresql_is_no_reason_to_hand_over(instance, postgres):
    a = instance.first(takeover="4s")
    client = instance.client()
    b = instance.node("b", takeover="4s")
    instance.compare(a, b)
    owner = instance.head_row("owner")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        try:
            postgres.stop(*postgres.replicas)
            sending = pool.submit(instance.capture, client)
            assert not concurrent.futures.wait([sending], 10).done  # longer than any of the node's limits
        finally:
            postgres.start_replicas()
        sending.result()
    wait_for_beats(instance, 12)
    assert instance.head_row("owner") == owner and "stuck" not in a.log
    instance.check_events(client)

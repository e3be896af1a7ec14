"""Nodes on a disk that is really full, and snapshots of more than one chunk, with events as SDKs send them."""
import itertools
import json
import pathlib
import subprocess

import capture_cluster
import cluster_kit
import pytest
from capture_cluster import position_of, send
from conftest import BINARY
from real_postgres import wait_for
from test_full_disk import fill, small_disk  # noqa: F401 (a fixture)

pytestmark = [pytest.mark.integration, pytest.mark.slow]
postgres, instance = cluster_kit.postgres, capture_cluster.instance
on_ext4 = pytest.mark.parametrize("small_disk", ["ext4"], indirect=True)
DISK_MIB = 192
TRAFFIC = pathlib.Path(BINARY).parent / "bench/traffic"
EVENTS = 12000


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
    wait_for(lambda: a.process.poll() is not None
             or "disk_full" in [problem["code"] for problem in a.status["problems"]], "the problem")
    a.stop()
    assert instance.active() is b
    instance.capture(client, *refused)
    (small_disk / "ballast").unlink()
    a.start()
    check(instance, client)

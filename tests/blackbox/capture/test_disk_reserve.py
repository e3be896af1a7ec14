"""Recovering from a full disk with the embedded engine, on a real small file system."""
import concurrent.futures
import contextlib
import errno
import itertools
import os
import random
import re
import signal
import subprocess
import uuid

import pytest
from capture_world import Far, children
from conftest import BINARY, batch, verify
from deleted_files import Files
from mutation_client import Client, edit_database
from test_full_disk import fill, small_disk  # noqa: F401 (a fixture)
from waiting import HANG_SECONDS, wait_for

DISK_MIB = 120
MIB = 1 << 20
pytestmark = [pytest.mark.integration, pytest.mark.no_asan]
on_ext4 = pytest.mark.parametrize("small_disk", ["ext4"], indirect=True)


@pytest.fixture
def server(small_disk, make_server, workdir):  # noqa: F811
    # min_free_bytes as in examples/tallyman.json: it applies only to uploads.
    server = make_server("--generation-bytes", "1MiB", "--min-free-bytes", "100GiB",
                         name=str(small_disk / "data"), start=False)
    yield server.start()
    server.stop()


def status(server):
    return server.get("/api/v1/status", unix=True).json


def problems(server):
    return {problem["code"]: problem for problem in status(server)["problems"]}


def free_bytes(server):
    disk = os.statvfs(server.data)
    return disk.f_bavail * disk.f_frsize


def events(count, rng=random.Random(1)):
    return [{"event": "e", "distinct_id": "u", "uuid": str(uuid.UUID(int=rng.getrandbits(128), version=4)),
             "properties": {"noise": rng.randbytes(250).hex()}} for _ in range(count)]


def send(client, sent):
    return client.request("POST", "/batch", {"api_key": client.token, "batch": sent})


def count(client):
    """The project's events according to a query, or None if the engine is down."""
    result = client.server.cli("query", "SELECT count() FROM events", "--project", client.name, "--format", "csv")
    assert "queries are disabled" not in client.server.log
    return int(result.stdout.split()[-1]) if result.returncode == 0 else None


def long_lived_tables(server):
    return int(Far(server).ask("SELECT count() FROM system.tables WHERE engine_full LIKE '%old_parts_lifetime%'"))


def test_an_older_table_gets_the_engines_lifetime_of_parts(make_server):
    server = make_server()
    server.settle()
    assert long_lived_tables(server) == 0
    for table, seconds in (("events_v2", 480), ("persons_v1", 4800)):  # the second is an operator's choice
        Far(server).ask(f"ALTER TABLE tallyman.{table} MODIFY SETTING old_parts_lifetime = {seconds}")
    server.stop()
    server.start().settle()
    wait_for(lambda: long_lived_tables(server) == 1)
    assert "old_parts_lifetime = 4800" in Far(server).ask("SHOW CREATE tallyman.persons_v1")


def two_projects(server):
    """Their events share the engine's parts."""
    flood, quiet = Client(server), Client(server)
    for _ in range(3):
        assert send(flood, events(500)).status == send(quiet, events(1)).status == 200
    wait_for(lambda: count(flood) == 1500 and count(quiet) == 3)
    return flood, quiet


def delete(client, releases_reserve=False):
    path = f"/api/v1/projects/{client.name}"
    assert client.request("DELETE", path).status == 202
    if releases_reserve:
        wait_for(lambda: "released the space held" in client.server.log)
    wait_for(lambda: client.request("DELETE", path).status == 204)


def kill_engine(server):
    [pid] = [pid for pid in children(server.process.pid) if "tallyman-engine" in open(f"/proc/{pid}/comm").read()]
    restarts = status(server)["engine"]["restarts"]
    os.kill(pid, signal.SIGKILL)
    wait_for(lambda: status(server)["engine"]["restarts"] > restarts)


def use_all_inodes(directory):
    directory.mkdir()
    with pytest.raises(OSError) as full:
        for n in itertools.count():
            (directory / str(n)).touch()
    assert full.value.errno == errno.ENOSPC


def assert_refused(client):
    response = send(client, events(1))
    assert response.status == 503 and int(response.headers["retry-after"]) > 0, response.body
    assert client.server.get("/readyz").json["cause"] == "no_space"


def flood_until_full(flood, quiet):
    """Sends native events, which have no allowance, until the disk stays full after replaced parts are gone.
    Returns the quiet project's new events."""
    accepted = 0
    while True:
        while flood.request("POST", "events", {"events": events(1000)}).status == 200:
            accepted += send(quiet, events(1)).status == 200
        try:
            wait_for(lambda: flood.server.get("/readyz").status == 503, seconds=3)
            wait_for(lambda: flood.server.get("/readyz").status == 200, seconds=15)
        except AssertionError:
            if flood.server.get("/readyz").status == 503:
                return accepted


@pytest.mark.slow
@pytest.mark.parametrize("remedy", ["delete", "drop"])
@on_ext4
def test_a_flood_stops_at_the_reserve_and_can_be_cleaned_up(server, remedy):
    flood, quiet = two_projects(server)
    kept = 3 + flood_until_full(flood, quiet)
    assert "project delete" in wait_for(lambda: problems(server).get("disk_full"))["remedy"]
    assert free_bytes(server) > MIB and server.append(batch("b")).status == 200
    kill_engine(server)
    wait_for(lambda: count(flood))
    before = free_bytes(server)
    if remedy == "delete":
        delete(flood)
        wait_for(lambda: count(quiet) == kept)
    else:
        sql = Far(server).ask
        any_size = "SETTINGS max_partition_size_to_drop = 0"
        for partition in sql("SELECT DISTINCT _partition_id FROM tallyman.events_v2").split():
            sql(f"ALTER TABLE tallyman.events_v2 DROP PARTITION ID '{partition}' {any_size}")
    wait_for(lambda: free_bytes(server) > before + 20 * MIB)
    wait_for(lambda: send(quiet, events(1)).status == 200)
    wait_for(lambda: "disk_full" not in problems(server))


@contextlib.contextmanager
def running_backup(server, target):
    """Holds a backup while it has links to the engine's parts."""
    backup = subprocess.Popen([BINARY, "backup", str(target), "--data", str(server.data)])
    try:
        while not (server.data / "engine/data/shadow/tallyman_backup").exists():
            assert backup.poll() is None
        backup.send_signal(signal.SIGSTOP)
        yield
    finally:
        backup.send_signal(signal.SIGCONT)
        code = backup.wait(HANG_SECONDS)
    assert code == 0


def send_large(client, user="u"):
    """Half a MiB that does not compress."""
    large = [{"event": "e", "distinct_id": user, "properties": {"noise": os.urandom(10_000).hex()}} for _ in range(50)]
    assert client.request("POST", "events", {"events": large}).status == 200


def leave_free(server, size):
    """Another program takes the rest. Returns its file."""
    with open(filler := server.data.parent / "other", "ab") as other:
        os.posix_fallocate(other.fileno(), other.tell(), free_bytes(server) - size)
    wait_for(lambda: "disk_full" in problems(server))
    return filler


def engine_bytes(server):
    return int(subprocess.run(["du", "-sb", server.data / "engine/data"], capture_output=True).stdout.split()[0])


@pytest.mark.slow
@pytest.mark.parametrize("remedy", ["erase", "erase person", "delete project", "retention", "delete by condition",
                                    "drop"])
@on_ext4
def test_each_remedy_works_with_profiles_queued_events_and_a_running_backup(server, workdir, remedy):
    flood, quiet = Client(server), Client(server)
    profile = {"event": "$identify", "distinct_id": "u", "properties": {"$set": {"a": 1}}}
    with flood.paused():
        for _ in range(8):
            send_large(flood)
            assert send(flood, [profile]).status == 200
        if remedy == "retention":
            assert server.stop() == 0
            edit_database(server, "UPDATE events SET checksum = NULL, received_ms = received_ms - 100 * 86400000;"
                                  "UPDATE projects SET created_ms = 1")
            server.start()
    server.settle()
    with flood.paused():
        assert send(flood, [profile, *events(20)]).status == send(quiet, events(3)).status == 200
        wait_for((server.data / "reserve/space").exists)
        filler = leave_free(server, 6 * MIB)  # as a flood leaves it
    wait_for(lambda: "waiting for disk space" in status(server)["sink"]["error"])
    sql = Far(server).ask
    command = {"erase": ("event", "erase", flood.name, "--distinct-id", "u", "--yes"),
               "erase person": ("person", "erase", flood.name, "u", "--yes"),
               "retention": ("event-retention", "set", flood.name, "--days", "30", "--yes"),
               "delete project": ("project", "delete", flood.name, "--yes", "--wait", str(HANG_SECONDS))}.get(remedy)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        with running_backup(server, workdir / "backup"):
            if command:
                done = pool.submit(server.cli, *command, check=0)
                wait_for(lambda: (done.done() and remedy != "retention") or sql(
                    "SELECT count() FROM tallyman.events_v2 FINAL WHERE is_deleted = 0"
                    f" AND project = '{flood.name}'").strip() == "0")
        if command:
            done.result()
    if remedy == "delete by condition":
        sql(f"ALTER TABLE tallyman.events_v2 DELETE WHERE project = '{flood.name}' SETTINGS mutations_sync = 2")
    elif remedy == "drop":
        for partition in sql("SELECT DISTINCT _partition_id FROM tallyman.events_v2").split():
            sql(f"ALTER TABLE tallyman.events_v2 DROP PARTITION ID '{partition}'"
                " SETTINGS max_partition_size_to_drop = 0")
    wait_for(lambda: engine_bytes(server) < 2 * MIB)
    filler.unlink()
    wait_for(lambda: send(quiet, events(1)).status == 200)
    wait_for(lambda: count(quiet) == 4)
    if remedy == "retention":
        wait_for(lambda: count(flood) == 21 and "event_retention_stalled" not in problems(server))


@pytest.mark.slow
@on_ext4
def test_a_file_is_deleted_on_a_full_disk_with_queued_events_and_a_running_backup(server, workdir):
    assert server.stop() == 0
    server.args = ["--generation-bytes", "1MiB", "--min-free-bytes", "1"]
    server.start()
    files = Files(server, workdir)
    file = files.verified(content=os.urandom(16 * MIB))
    assert send(files, events(3)).status == 200
    server.settle()
    with files.paused():
        assert send(files, events(3)).status == 200
        wait_for((server.data / "reserve/space").exists)
        with running_backup(server, workdir / "backup"):
            fill(server.data.parent / "other")
            assert_refused(files)
            [deliverer] = [pid for pid in children(server.process.pid)
                           if "deliver" in open(f"/proc/{pid}/cmdline").read()]
            os.kill(deliverer, signal.SIGSTOP)
            try:
                assert files.ask(file).status == 202
                fill(server.data.parent / "other")  # it takes the released reserve, before the index can use it
            finally:
                os.kill(deliverer, signal.SIGCONT)
            wait_for(lambda: "last_error" in files.ask(file).json or "child_failing" in problems(server))
    files.finish(file)
    wait_for(lambda: count(files) == 6 and send(files, events(1)).status == 200)


@pytest.mark.slow
@on_ext4
def test_an_erasure_says_that_it_lacks_the_space_to_rewrite_a_part(server):
    client = Client(server)
    with client.paused():
        for user in ["stays"] * 7 + ["u"]:
            send_large(client, user)
    server.settle()
    Far(server).ask("OPTIMIZE TABLE tallyman.events_v2 FINAL")
    wait_for(lambda: engine_bytes(server) < 6 * MIB)
    (server.data / "reserve/space").unlink(missing_ok=True)
    filler = leave_free(server, 2 * MIB)
    erasure = client.call("erase-user", "user-erasures", 202, {"user": "u"})
    path = f"user-erasures/{erasure['erasure_id']}"
    waiting = wait_for(lambda: client.request("GET", path).json["waiting_for"])
    assert re.search(r"free [3-5] MiB more", waiting), waiting
    assert waiting in wait_for(lambda: problems(server).get("erasure_stalled"))["detail"]
    filler.unlink()
    wait_for(lambda: client.request("GET", path).json["state"] == "done" and "erasure_stalled" not in problems(server))
    assert count(client) == 350


@pytest.mark.parametrize("small_disk, resource, restart", [
    ("ext4", "bytes", "engine"),
    ("ext4", "bytes", "nothing"),
    pytest.param("ext4", "bytes", "server", marks=pytest.mark.slow),
    pytest.param("tmpfs", "bytes", "server", marks=pytest.mark.slow),
    pytest.param("ext4", "inodes", "engine", marks=pytest.mark.slow),
    pytest.param("ext4", "inodes", "server", marks=pytest.mark.slow),
], indirect=["small_disk"])
def test_a_project_is_deleted_on_a_disk_that_something_else_filled(server, small_disk, resource, restart):  # noqa: F811
    flood, quiet = two_projects(server)
    stored = events(1)
    assert send(quiet, stored).status == 200
    wait_for(lambda: count(quiet) == 4)
    if restart == "server":
        assert server.stop() == 0
    (fill if resource == "bytes" else use_all_inodes)(small_disk / "other")
    assert (server.data / "reserve/space").exists()
    if restart == "server":
        server.start()
    elif restart == "engine":
        kill_engine(server)
    assert_refused(quiet)
    assert send(quiet, stored).status == 200, "a duplicate needs no space"
    assert ("KiB" if resource == "bytes" else "inodes") in wait_for(lambda: problems(server).get("disk_full"))["detail"]
    wait_for(lambda: count(flood) == 1500)
    delete(flood, releases_reserve=restart == "nothing")
    assert count(quiet) == 4
    assert_refused(quiet)

    if resource == "bytes":
        (small_disk / "other").unlink()
    else:
        for path in (small_disk / "other").iterdir():
            path.unlink()
    wait_for(lambda: send(quiet, events(1)).status == 200)
    wait_for(lambda: count(quiet) == 5 and "disk_full" not in problems(server))
    assert verify(server.data)["ok"]


@pytest.mark.slow
@on_ext4
def test_delivery_waits_and_everything_returns_to_normal(server, small_disk):  # noqa: F811
    client = Client(server)
    wait_for(lambda: count(client) == 0)
    server.cli("sinks", "pause", check=0)
    assert send(client, events(10)).status == 200
    (small_disk / "other").write_bytes(bytes(free_bytes(server) - 4 * MIB))
    server.cli("sinks", "resume", check=0)
    wait_for(lambda: long_lived_tables(server) == 0 and "disk space" in status(server)["sink"]["error"])
    assert count(client) == 0
    (small_disk / "other").unlink()
    wait_for(lambda: count(client) == 10)
    wait_for(lambda: (server.data / "reserve/space").exists())
    assert server.stop() == 0
    server.start()
    wait_for(lambda: count(client) == 10 and long_lived_tables(server) == 0)


@on_ext4
def test_the_engine_restarts_at_zero_bytes_without_a_reserve(server, small_disk):  # noqa: F811
    flood, _ = two_projects(server)
    (server.data / "reserve/space").unlink()
    fill(small_disk / "other")
    kill_engine(server)
    wait_for(lambda: count(flood) == 1500)


@pytest.mark.slow
@on_ext4
def test_the_status_says_why_the_engine_cannot_start(server, small_disk):  # noqa: F811
    client = Client(server)
    wait_for(lambda: count(client) == 0)
    (server.data / "reserve/space").unlink()
    (server.data / "engine/empty/stray").mkdir()
    fill(small_disk / "other")
    kill_engine(server)
    wait_for(lambda: "exit code 4: the disk is full; " in status(server)["engine"]["detail"])
    (small_disk / "other").unlink()
    wait_for(lambda: "contains a directory" in problems(server).get("child_failing", {}).get("detail", ""))


@pytest.mark.no_engine
def test_the_reserve_can_be_set(make_server):
    client = Client(make_server("--disk-reserve-bytes", "1000000GiB"))
    assert_refused(client)
    assert client.key("events:read")
    client.server.stop()
    client.server.args = ["--disk-reserve-bytes", "1"]
    client.server.start()
    assert send(client, events(1)).status == 200

"""Nothing is acknowledged into a file that was moved, replaced or deleted under the running server."""
import glob
import json
import os
import shutil
import sqlite3
import subprocess
import uuid

import pytest
from artifact_world import BODY, TUS
from backup_kit import problems
from conftest import batch, event, replay_all, tallyman, verify
from file_systems import mounts  # noqa: F401
from mutation_client import Client
from waiting import wait_for

pytestmark = pytest.mark.no_engine
CAUSE = "was moved, replaced or deleted while the server ran"


def capture(client, id=None):
    sent = {"api_key": client.token, "event": "e", "distinct_id": "u", "uuid": id or str(uuid.uuid4())}
    return client.server.request("POST", "/capture", json.dumps(sent), {"Content-Type": "application/json"}).status


def queued(server):
    db = sqlite3.connect(server.data / "tallyman.sqlite")
    ids = {str(uuid.UUID(bytes=raw)) for raw, in db.execute("SELECT uuid FROM events")}
    db.close()
    return ids


def replace(path):
    copy = path.with_name("copy")
    if path.is_dir():
        shutil.copytree(path, copy, ignore=shutil.ignore_patterns("*.sock", "delivery.*", "*.tmp", "reserve"))
    else:
        shutil.copy(path, copy)
    path.rename(path.with_name("original"))
    copy.rename(path)


def not_ready(server):
    response = server.get("/readyz")
    return response.status == 503 and response.json


@pytest.mark.parametrize("name, change",
                         [("tallyman.sqlite", replace), ("tallyman.sqlite-wal", os.unlink), ("", replace)])
@pytest.mark.parametrize("repeated", [False, True])
def test_capture_stops(server, name, change, repeated):
    client = Client(server)
    first = client.capture()
    change(server.data / name)
    assert capture(client, first if repeated else None) == 503
    assert CAUSE in not_ready(server)["detail"]


@pytest.mark.parametrize("name, change",
                         [("journal/tail.ndjson", replace), ("journal/tail.ndjson", os.unlink), ("", replace)])
@pytest.mark.parametrize("next_batch", ["a", "b"])
def test_appends_stop(server, name, change, next_batch):
    assert server.append(batch("a")).status == 200
    change(server.data / name)
    response = server.append(batch(next_batch))
    assert (response.status, b"writer_poisoned" in response.body) == (503, True)
    assert CAUSE in not_ready(server)["detail"]


def test_a_rotation_does_not_take_a_foreign_tail(make_server):
    server = make_server("--generation-bytes", "1MiB")
    large = event(payload={"text": "x" * 600_000})
    assert server.append(batch("a", large)).status == 200
    replace(server.data / "journal/tail.ndjson")
    assert server.append(batch("b", large)).status == 503
    assert not any((server.data / "journal/pending").iterdir())


def refusal(server):
    """What keeps a stopped server from starting. `verify` and `backup` must say the same."""
    commands = ["verify"], ["backup", str(server.data.with_name("backup"))], ["serve", "--listen", "127.0.0.1:0"]
    results = [tallyman(*words, "--data", str(server.data)) for words in commands]
    assert all(result.returncode == 1 and CAUSE in result.stderr for result in results), results
    return results[-1].stderr


def take_step(server, message):
    step = message.partition("run in the data directory: ")[2].splitlines()[0]
    subprocess.run(step, shell=True, cwd=server.data, check=True)
    return step


@pytest.mark.parametrize("end, names", [
    ("stop", ["tallyman.sqlite"]), ("kill", ["tallyman.sqlite"]), ("kill", ["tallyman.sqlite", "tallyman.sqlite-wal"])])
def test_an_overwritten_database_loses_nothing(server, workdir, end, names):
    client = Client(server)
    acknowledged = {client.capture() for _ in range(5)}
    for name in names:
        shutil.copy(server.data / name, workdir / name)
    acknowledged.add(client.capture())
    for name in names:
        (workdir / name).rename(server.data / name)
    assert CAUSE in server.cli("backup", workdir / "backup", "--replace", check=1).stderr
    assert capture(client) == 503
    listed = server.cli("status", check=1).stdout
    getattr(server, end)()
    step = take_step(server, refusal(server))
    assert step in server.log and step in " ".join(listed.split())
    assert queued(server) == acknowledged and verify(server.data)["ok"]
    server.start()
    assert capture(client) == 200


@pytest.mark.parametrize("noticed", [True, False], ids=["idle", "stopping"])
def test_deleted_files_lose_nothing(server, noticed):
    first = Client(server).capture()
    assert server.append(batch("a", event(payload={"text": "x" * 200_000}))).status == 200
    for name in "tallyman.sqlite", "tallyman.sqlite-wal", "tallyman.sqlite-shm", "journal/tail.ndjson":
        (server.data / name).unlink()
    if noticed:
        wait_for(lambda: server.log.count(".rescued") >= 2)
        assert {("store_poisoned", "journal"), ("store_poisoned", "queue")} <= problems(server)
    server.stop()
    for _ in range(2):
        take_step(server, refusal(server))
    server.start()
    assert server.append(batch("b")).status == 200 and len(replay_all(server)) == 2
    server.stop()
    assert queued(server) == {first} and verify(server.data)["ok"]


@pytest.mark.privileged
@pytest.mark.parametrize("freed", [True, False])
def test_a_full_disk_delays_the_copy_until_the_stop(mounts, make_server, workdir, freed):  # noqa: F811
    point = mounts.mount(workdir / "point", "tmpfs", "-t", "tmpfs", "-o", "size=200m")
    server = make_server(name="point/data")
    first = Client(server).capture()

    def fill():
        """The server would give up its reserve for the copy."""
        reserve = server.data / "reserve"
        for path in reserve.iterdir():
            path.unlink(missing_ok=True)
        subprocess.run(f"cat /dev/zero >>{point}/filler", shell=True, capture_output=True)
        return all(path.stat().st_blocks < 100 for path in reserve.iterdir())

    wait_for(fill)
    (server.data / "tallyman.sqlite").unlink()
    wait_for(lambda: "no space to save it. Free 1 MiB" in server.log)
    if freed:
        (point / "filler").unlink()
    else:
        server.kill()
        assert "remove tallyman.sqlite.unsaved" in refusal(server)
        return
    server.stop()
    take_step(server, refusal(server))
    assert queued(server) == {first} and not (server.data / "tallyman.sqlite.unsaved").exists()


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_a_deleted_wal_loses_nothing(server, end):
    client = Client(server)
    acknowledged = {client.capture() for _ in range(20)}
    with open(server.data / "tallyman.sqlite-wal") as wal:
        os.unlink(wal.name)
        assert capture(client) == 503
        if end == "kill":
            wait_for(lambda: os.fstat(wal.fileno()).st_size == 0)
    getattr(server, end)()
    assert queued(server) >= acknowledged and verify(server.data)["ok"]


@pytest.mark.parametrize("length", [200_000, 300_000], ids=["receipt", "offset"])
def test_an_upload_into_a_replaced_file_fails(server, workdir, length):
    (workdir / "out").mkdir()
    server.cli("project", "create", "files", "--directory", workdir / "out", "--no-require-checksum",
               "--no-require-key", check=0)
    created = server.request("POST", "/files/?project=files", b"", {**TUS, "Upload-Length": str(length)})
    path = server.data / "uploads" / created.headers["location"][-32:]

    def pieces():
        yield bytes(190_000)
        wait_for(lambda: any(os.path.realpath(fd) == str(path) for fd in glob.glob(f"/proc/{server.process.pid}/fd/*")))
        replace(path)
        yield bytes(10_000)

    headers = {**BODY, "Upload-Offset": "0", "Content-Length": "200000"}
    response = server.request("PATCH", f"/files/{path.name}", pieces(), headers)
    assert response.status >= 500 and not any((server.data / "receipts").glob("*.json"))


@pytest.mark.privileged
@pytest.mark.parametrize("kind", ["ext4", "bind", "overlay", "overlay on two disks"])
def test_a_healthy_server_is_never_stopped(mounts, make_server, workdir, kind):  # noqa: F811
    for name in "lower", "upper", "work", "point":
        (workdir / name).mkdir()
    if kind == "ext4":
        mounts.mount(workdir / "point", mounts.image("disk"))
    elif kind == "bind":
        mounts.mount(workdir / "point", workdir / "upper", "--bind")
    else:
        if "two" in kind:
            mounts.mount(workdir / "lower", mounts.image("disk"))
        image = make_server("--generation-bytes", "1MiB", name="lower/data")
        Client(image).capture()
        image.kill()  # the lower layer has the WAL too
        layers = f"lowerdir={workdir}/lower,upperdir={workdir}/upper,workdir={workdir}/work"
        mounts.mount(workdir / "point", "overlay", "-t", "overlay", "-o", layers)
    server = make_server("--generation-bytes", "1MiB", name="point/data")
    client = Client(server)
    for start in range(2):
        for n in range(3):
            assert server.append(batch(f"{start}-{n}", event(payload={"text": "x" * 600_000}))).status == 200
            client.capture()
        for command in ["seal"], ["backup", workdir / "backup"], ["verify"]:
            server.cli(*command, check=0)
        client.capture()
        assert server.append(batch(f"{start}")).status == 200 and server.stop() == 0
        server.start()
    assert CAUSE not in server.log
    replace(server.data / "tallyman.sqlite")
    replace(server.data / "journal/tail.ndjson")
    assert (capture(client), server.append(batch("last")).status) == (503, 503)

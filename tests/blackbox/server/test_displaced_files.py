"""Nothing is acknowledged into a file that was moved, replaced or deleted under the running server."""
import glob
import json
import os
import shutil
import sqlite3
import uuid

import pytest
from artifact_world import BODY, TUS
from backup_kit import problems
from conftest import batch, event, replay_all, verify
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


def test_an_idle_server_notices_and_continues_once_the_files_are_back(server):
    first = Client(server).capture()
    assert server.append(batch("a")).status == 200
    paths = server.data / "tallyman.sqlite", server.data / "journal/tail.ndjson"
    for path in paths:
        replace(path)
    wait_for(lambda: {("store_poisoned", "journal"), ("store_poisoned", "queue")} <= problems(server))
    server.stop()
    for path in paths:
        path.with_name("original").rename(path)
    server.start()
    assert server.append(batch("b")).status == 200 and len(replay_all(server)) == 2
    server.stop()
    assert queued(server) == {first} and verify(server.data)["ok"]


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

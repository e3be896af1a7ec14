"""A store that has work and commits nothing is reported, and cannot block a shutdown."""
import contextlib
import json
import os
import signal
import sqlite3
import subprocess

import pytest
from conftest import BINARY, batch, event, verify
from mutation_client import Client
from tracer import Attached
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.no_engine


@pytest.fixture
def server(make_server):
    return make_server("--grace-ms", "100ms", env={"TALLYMAN_WATCHDOG_EAGER": "1"})


def send(stack, server, path, body):
    connection = stack.enter_context(contextlib.closing(server.connection(unix=True)))
    connection.request("POST", path, json.dumps(body), {"Content-Type": "application/json"})
    return connection


def await_stall(server, store):
    wait_for(lambda: server.get("/readyz").json.get("store") == store and f"{store}: A store has work" in server.log)
    response = server.get("/readyz")
    assert (response.status, response.json["cause"]) == (503, "store_stalled")
    assert "commits nothing" in server.cli("status", check=1).stderr


def hung_syncs(server, workdir):
    return Attached(server, workdir / "trace", "fdatasync,fsync:delay_enter=100s", calls="fdatasync,fsync")


@pytest.mark.costly
@pytest.mark.parametrize("ending", ["resumes", "stops"])
def test_a_reader_that_holds_the_wal(server, ending):
    shop = Client(server)
    with contextlib.ExitStack() as stack:
        reader = stack.enter_context(contextlib.closing(sqlite3.connect(server.data / "tallyman.sqlite")))
        reader.execute("BEGIN").execute("SELECT * FROM projects").fetchall()
        while (queue := server.get("/api/v1/status", unix=True).json["queue"])["wal_bytes"] <= 128 << 20:
            shop.capture_all([{"event": "e", "properties": {"p": os.urandom(50000).hex()}}] * 9)
        waiting = send(stack, server, "/api/v1/projects", {"id": "late"})
        await_stall(server, "queue")
        if ending == "stops":
            assert server.stop() == 1
            reader.close()
            server.start()
        else:
            reader.close()
            assert waiting.getresponse().status == 201
    wait_for(lambda: server.get("/readyz").status == 200 and server.cli("status").returncode == 0)
    assert server.get("/api/v1/status", unix=True).json["queue"]["pending"] == queue["pending"]


@pytest.mark.parametrize("store, path, body", [("journal", "/v1/events", batch("b", event())),
                                               ("queue", "/api/v1/projects", {"id": "late"})])
def test_a_sync_that_blocks_the_event_loop(server, workdir, store, path, body):
    with hung_syncs(server, workdir), contextlib.ExitStack() as stack:
        send(stack, server, path, body)
        wait_for(lambda: f"{store}: A store has work" in server.log, lambda: server.log)
        server.process.send_signal(signal.SIGTERM)
        wait_for(lambda: "exiting without a clean shutdown" in server.log)
        wait_for(lambda: len(os.listdir(f"/proc/{server.process.pid}/task")) <= 2)
    assert server.stop() == 1
    assert server.start().stop() == 0
    assert verify(server.data)["ok"]


def test_an_upload_whose_sync_hangs(server, workdir):
    (workdir / "out").mkdir()
    (workdir / "file").write_text("text")
    server.cli("project", "create", "scans", "--directory", workdir / "out", check=0)
    with contextlib.ExitStack() as stack:
        with Attached(server, workdir / "trace", "fsync:delay_enter=100s", paths=[server.data / "receipts"]):
            command = [BINARY, "put", "scans", workdir / "file", "--data", server.data]
            put = stack.enter_context(subprocess.Popen(command))
            await_stall(server, "uploads")
        assert put.wait(HANG_SECONDS) == 0
    wait_for(lambda: server.get("/readyz").status == 200)


def test_slow_commits_are_no_stall(server, workdir):
    shop = Client(server)
    with Attached(server, workdir / "trace", "fdatasync,fsync:delay_enter=200ms", calls="fdatasync,fsync"):
        for n in range(10):
            shop.capture()
            assert server.append(batch(f"b{n}", event())).status == 200
    assert server.stop() == 0 and "store_stalled" not in server.log

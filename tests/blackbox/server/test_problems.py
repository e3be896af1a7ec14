"""The server's list of problems, as the status, the command and the metrics show it."""
import json
import os
import pty
import re
import signal
import socket
import subprocess
import time

import pytest
from conftest import BINARY, ROOT, tallyman
from mutation_client import Client, edit_database
from test_full_disk import fill, small_disk  # noqa: F401 (a fixture)
from waiting import HANG_SECONDS, wait_for


def problems(server, path="/api/v1/status", key=None):
    access = {"headers": {"Authorization": f"Bearer {key}"}} if key else {"unix": True}
    listed = server.get(path, **access).json["problems"]
    return {(p["code"], p["subject"]): p for p in listed if p["code"] != "disk_low"}


def on_a_terminal(server, *arguments):
    master, slave = pty.openpty()
    with open(master, "rb", buffering=0) as screen:
        done = subprocess.run([BINARY, "status", "--data", server.data, *arguments], stdout=slave,
                              stderr=subprocess.PIPE, timeout=HANG_SECONDS)
        os.write(slave, b"\0")
        os.close(slave)
        shown = b""
        while not shown.endswith(b"\0"):
            shown += screen.read(65536)
    assert (done.returncode, done.stderr) == (0, b"")
    return shown[:-1].decode().replace("\r\n", "\n")


def test_the_summary_says_why_the_engine_was_restarted(server):
    def summary():
        return re.search(r"^Engine +(.*)$", on_a_terminal(server), re.M)[1]

    wait_for(lambda: server.get("/api/v1/status", unix=True).json["sink"]["connected"])
    assert ";" not in summary()
    os.kill(int(re.search(r"tallyman-engine: started, process (\d+)", server.log)[1]), signal.SIGTERM)
    wait_for(lambda: re.fullmatch("running.*; last exit: exit code 0: a signal asked it to stop.*", summary()))


@pytest.mark.no_engine
def test_failing_webhooks_and_files_are_listed_everywhere(make_server, workdir):
    assert tallyman("pipeline", "keygen", str(workdir / "key")).returncode == 0
    server = make_server("--pipeline-key-file", str(workdir / "key"), "--pipeline-allow", "127.0.0.1:*",
                         env={"TALLYMAN_DELIVERY_BACKOFF_MS": "3000"})
    assert problems(server) == {}
    shop, out = Client(server), workdir / "out"
    out.mkdir()
    server.cli("project", "create", "scans", "--directory", str(out), check=0)
    out.rmdir()
    for name in ("a", "b"):
        (workdir / name).write_text(name)
        server.cli("put", str(workdir / name), "--project", "scans", check=0)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{closed.getsockname()[1]}/secret"
        hooks = [shop.call("create-pipeline", "pipelines", 201, {"url": url, "name": "CRM"})["id"] for _ in range(2)]
        shop.capture()
        failing, files = ("pipeline_failing", shop.name), ("files_failing", "scans")
        wait_for(lambda: files in (found := problems(server)) and "1 more" in found.get(failing, {}).get("detail", ""))
        assert set(problems(server)) == {failing, files, ("no_destination", "")}
        assert problems(server)[failing]["detail"].startswith(f'webhook {min(hooks)} "CRM" (failed')
        assert "secret" not in problems(server)[failing]["detail"] and "pipeline_failing" in server.log
        assert "no response from the receiver" in problems(server)[failing]["detail"]
        assert "space" not in problems(server)[files]["remedy"]

        shown = on_a_terminal(server)
        assert re.match(r"\d problems:\n", shown) and "cannot be delivered: scans" in shown
        assert re.search(r"^Events +1 waiting$", shown, re.M) and len(shown.splitlines()) < 30, shown
        assert re.search(r"^Pipelines 2, 2 failing$", on_a_terminal(server, "--project", shop.name), re.M)
        piped = server.cli("status", check=0)
        assert "queue.pending" in piped.stdout and "tallyman pipeline show" in piped.stderr
        wait_for(lambda: server.metric('tallyman_problem{code="files_failing",critical="false"}') == 1)
        assert 0 < server.metric("tallyman_disk_free_bytes") <= server.metric("tallyman_disk_size_bytes")

        # A project sees its own problems, and a key only those that it may read.
        path, waiting = f"/api/v1/projects/{shop.name}/status", ("events_waiting", shop.name)
        assert set(problems(server, "/api/v1/projects/scans/status")) == {files}
        wait_for(lambda: server.get("/api/v1/projects/scans/status", unix=True).json["files"]["waiting"] == 2)
        assert server.get(path, unix=True).json["files"]["waiting"] == 0
        assert set(problems(server, path)) == {failing, waiting}
        reader = shop.key("events:read")
        assert set(problems(server, path, reader)) == {waiting}
        assert set(shop.request("GET", path, key=reader).json) == {"project", "delivery", "problems"}

        for hook in hooks:
            server.cli("pipeline", "pause", shop.name, hook, check=0)
    out.mkdir()
    wait_for(lambda: set(problems(server)) == {("no_destination", "")})


@pytest.mark.no_engine
def test_a_missing_backup_is_reported_after_a_day(server, workdir):
    assert problems(server) == {}
    os.utime(server.data / "head.key", (time.time() - 25 * 3600,) * 2)
    assert set(problems(server)) == {("backup_missing", "")}
    (server.data / "last-local-backup").touch()
    assert problems(server) == {}
    (server.data / "last-local-backup").unlink()
    server.cli("backup", str(workdir / "backup"), check=0)
    assert problems(server) == {} and re.search(r"^Backup +\d.* ago$", on_a_terminal(server), re.M)


@pytest.mark.no_engine
def test_stored_conditions_are_found_after_a_restart(server):
    shop = Client(server)
    server.cli("sinks", "pause", "--reason", "moving \"house\"\u202e", check=0)
    server.stop()
    edit_database(server, "INSERT INTO person_rebuilds SELECT id, 0, 0 FROM projects")
    server.start()
    wait_for(lambda: "person_rebuild_unfinished" in server.log, seconds=40)  # before the periodic check
    assert set(problems(server)) == {("person_rebuild_unfinished", shop.name), ("deliveries_paused", "")}
    assert 'moving "house"?' in on_a_terminal(server)


@pytest.mark.no_engine
def test_only_frequent_refusals_are_listed(server):
    token = re.search(r"tmc_\w+", server.cli("project", "create", "shop", check=0).stdout)[0]

    def send(key, *events):
        return server.request("POST", "/batch/", json.dumps({"api_key": key, "batch": events})).status

    def listed():
        return {code: p["detail"] for (code, _), p in problems(server).items() if code != "no_destination"}

    good, bad = {"event": "e", "distinct_id": "u"}, {"distinct_id": "u"}
    assert [send("wrong", good) for _ in range(9)] == [401] * 9 and send(token, good, *[bad] * 9) == 200
    assert listed() == {}
    server.cli("limit", "set", "shop", "--stored-size", "1", check=0)
    assert send(token, good) == 503 and set(listed()) == {"project_storage_full", "size_limit_near"}
    server.cli("limit", "set", "shop", "--stored-size", "0", check=0)
    assert send("wrong", good) == 401 and send(token, good, bad) == 200
    assert listed() == {"capture_refused": "10 of 13 in the last 5 minutes; the latest had a missing, unknown or "
                                           "revoked key",
                        "events_invalid": "10 of 12 in the last 5 minutes"}
    assert [send(token, *[good] * 400) for _ in range(3)] == [200] * 3
    assert set(listed()) == {"capture_refused"}


@pytest.mark.no_engine
def test_all_unsafe_settings_are_listed_at_once(make_server, workdir):
    flags = "--public-url", "http://tally.example", "--no-sandbox"
    assert {code for code, _ in problems(make_server(*flags))} == {"public_without_tls", "public_without_sandbox"}
    assert tallyman("serve", "--check-config", "--data", str(workdir), *flags).stderr.count("warning:") == 2


@pytest.mark.no_engine
@pytest.mark.parametrize("flags, code", [(("--public-url", "http://tally.example"), "public_without_tls"),
                                         (("--public-url", "https://tally.example", "--no-sandbox"),
                                          "public_without_sandbox")])
def test_unsafe_settings(make_server, flags, code):
    assert set(problems(make_server(*flags))) == {(code, "")}


@pytest.mark.no_engine
@pytest.mark.integration
@pytest.mark.parametrize("small_disk", ["tmpfs"], indirect=True)
def test_a_filling_disk_is_reported_before_writes_are_refused(make_server, small_disk, workdir):  # noqa: F811
    def codes():
        return {p["code"] for p in server.get("/api/v1/status", unix=True).json["problems"]}

    server = make_server(name=str(small_disk / "data"), start=False)
    server.start()
    wait_for(lambda: codes() == set())
    disk = os.statvfs(small_disk)
    with open(small_disk / "filler", "wb") as filler:
        os.posix_fallocate(filler.fileno(), 0, (disk.f_bavail - disk.f_blocks // 4) * disk.f_frsize)
    assert codes() == {"disk_low"} and server.get("/readyz").status == 200
    (small_disk / "filler").unlink()
    wait_for(lambda: codes() == set())
    server.stop()


@pytest.mark.no_engine
@pytest.mark.integration
@pytest.mark.parametrize("small_disk", ["tmpfs"], indirect=True)
def test_a_projects_status_says_that_the_disk_is_full(make_server, small_disk):  # noqa: F811
    def listed():
        return problems(server, f"/api/v1/projects/{shop.name}/status", key).get(("disk_full", ""))

    server = make_server(name=str(small_disk / "data"), start=False)
    shop = Client(server.start())
    key = server.cli("key", "create", shop.name, "--scopes", "events:read", check=0).stdout.split()[-1]
    assert listed() is None
    fill(small_disk / "filler")
    assert "New events are refused" in wait_for(listed)["detail"]
    (small_disk / "filler").unlink()
    wait_for(lambda: listed() is None)
    server.stop()


@pytest.mark.integration
def test_a_healthy_restart_reports_nothing(make_server):
    shop = Client(make_server())
    shop.capture_all([{"event": "$set", "properties": {"$set": {"plan": "free"}}}])
    shop.server.settle()
    shop.server.stop()
    shop.server.start().settle()
    wait_for(lambda: shop.server.metric("tallyman_engine_bytes") > 0)
    assert problems(shop.server) == {} and "cannot connect" not in shop.server.log
    assert shop.server.metric("tallyman_background_failures_total") == shop.server.metric("tallyman_engine_down") == 0


def test_every_code_is_documented():
    source = "".join(path.read_text() for path in (ROOT / "src/api/checks").glob("*.c"))
    codes = set(re.findall(r'(?:^KIND\(|\{\{"(?!project_")|\.code = ")(\w+)', source, re.M))
    assert len(codes) > 20 and codes <= set(re.findall(r"`(\w+)`", (ROOT / "docs/reference/status.md").read_text()))

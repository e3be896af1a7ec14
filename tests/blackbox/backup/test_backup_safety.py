"""A backup never silently replaces a better one, older backups can be retained, and stored backups can be verified."""
import contextlib
import fcntl
import json
import os
import shutil
import signal
import sqlite3
import subprocess

import pytest
from artifact_world import ENV, Artifacts
from capture_world import traced
from conftest import BINARY, batch, tallyman
from tracer import wrapper
from waiting import HANG_SECONDS, wait_for


def run(*args, code=0):
    result = tallyman(*map(str, args))
    assert result.returncode == code, result
    return result


def backup(data, place, *args, code=0):
    return run("backup", place, "--data", data, *args, code=code)


def results(place, *args, code=0):
    report = json.loads(run("verify", "--backup", place, "--json", *args, code=code).stdout)
    assert report["ok"] == (code == 0)
    return {row["number"]: row.get("violation", "ok") for row in report["backups"]}


def contents(place):
    return {path: path.read_bytes() for path in place.rglob("*") if path.is_file()}


def assert_refused(data, place, reason, code=1):
    before = contents(place)
    assert reason in backup(data, place, code=code).stderr
    assert contents(place) == before


def create_project(server, name="web"):
    return json.loads(server.cli("project", "create", name, "--json", check=0).stdout)["capture_token"]


def capture(server, token):
    body = json.dumps({"api_key": token, "batch": [{"event": "e", "distinct_id": "d"}]})
    assert server.request("POST", "/batch/", body, {"Content-Type": "application/json"}).status == 200


@pytest.fixture
def place(workdir):
    return workdir / "backups"


@pytest.mark.no_engine
def test_another_history_needs_replace(make_server, place):
    old, new = make_server(name="old"), make_server(name="new")
    backup(new.data, place)
    old.append(batch("a"))
    backup(old.data, place)  # a backup that holds nothing is not protected
    assert_refused(new.data, place, "its history has 0 events and the backup has 1")
    new.append(batch("a"))
    new.append(batch("b"))
    assert_refused(new.data, place, "a different history")
    backup(new.data, place, "--replace")
    backup(new.data, place)
    backup(new.data, place, "--keep", 1)
    assert results(place) == {5: "ok", 2: "ok"}  # the last one before --replace stays for a week


@pytest.mark.no_engine
def test_another_instance_without_a_history_is_refused(make_server, place):
    old, new = make_server(name="old"), make_server(name="new")
    create_project(old)
    backup(old.data, place)
    assert_refused(new.data, place, "lacks projects")
    create_project(new)
    assert_refused(new.data, place, "different projects")


@pytest.mark.no_engine
def test_only_a_restore_of_the_latest_backup_continues_it(server, place, workdir):
    token = create_project(server)
    backup(server.data, place, "--keep", 2)
    capture(server, token)
    backup(server.data, place)
    run("restore", place, "--number", 1, "--data", workdir / "older")
    with contextlib.closing(sqlite3.connect(workdir / "older" / "tallyman.sqlite")) as db:
        db.executescript("UPDATE meta SET value = value + 100 WHERE name = 'next_event_id'")
    assert_refused(workdir / "older", place, "lacks captured events")
    run("restore", place, "--data", workdir / "latest")
    backup(workdir / "latest", place)


@pytest.mark.no_engine
def test_lost_files_are_noticed(make_server, place, workdir):
    server = make_server(env=ENV)
    files = Artifacts(server, workdir)
    server.cli("sinks", "pause", check=0)
    server.stop()
    shutil.copytree(server.data, workdir / "without-upload")
    server.start()
    file = files.new(b"content")
    assert files.create(file, file.content).status == 201
    server.stop()
    backup(server.data, place)
    assert_refused(workdir / "without-upload", place, f"receipts/{file.id}.json is missing")
    (server.data / "head.key").unlink()
    assert_refused(server.data, place, "head.key is missing")
    for path in server.data.glob("tallyman.sqlite*"):
        path.unlink()
    assert_refused(server.data, place, "tallyman.sqlite is missing", code=3)


def test_an_engine_that_started_again_from_nothing_is_refused(server, place):
    def count_is(n):
        query = ("query", "select count() from events", "--project", "web", "--format", "csv")
        return server.cli(*query).stdout.split()[-1:] == [str(n)]

    capture(server, create_project(server))
    server.settle()
    assert count_is(1)
    backup(server.data, place)
    server.stop()
    backup(server.data, place)
    shutil.rmtree(server.data / "engine")
    assert_refused(server.data, place, "engine recover", code=3)
    (server.data / "engine-parts").unlink()
    assert_refused(server.data, place, "engine's data is missing")
    server.start()
    wait_for(lambda: count_is(0), "the engine")
    assert_refused(server.data, place, "engine recover", code=3)
    server.stop()
    (server.data / "engine-parts").unlink()
    assert_refused(server.data, place, "engine's data is missing")


@pytest.mark.no_engine
def test_deleted_project_rows_are_no_loss(server, place):
    create_project(server)
    server.stop()
    backup(server.data, place)
    with contextlib.closing(sqlite3.connect(server.data / "tallyman.sqlite")) as db:
        db.executescript("DELETE FROM keys; DELETE FROM project_counters; DELETE FROM projects")
    backup(server.data, place)
    server.start()
    create_project(server)
    backup(server.data, place)


@pytest.mark.no_engine
def test_a_backup_whose_list_is_lost_is_not_removed(server, place):
    backup(server.data, place, "--keep", 1)
    (place / "backup.json").unlink()
    assert "backup.json, was damaged or missing" in backup(server.data, place, "--keep", 1).stderr
    backup(server.data, place)
    assert sorted(path.name for path in place.glob("tree-*")) == ["tree-000001", "tree-000003"]


@pytest.mark.no_engine
def test_keep_is_remembered_and_each_backup_restores(server, place, workdir):
    for number in range(1, 5):
        server.append(batch(f"b{number}"))
        backup(server.data, place, *(("--keep", 3) if number == 1 else ()))
    assert results(place) == {4: "ok", 3: "ok", 2: "ok"}
    for number in (2, 4):
        done = run("restore", place, "--number", number, "--data", workdir / f"r{number}", "--verify", "--json")
        assert json.loads(done.stdout)["frontier_event_count"] == number
    expired = run("restore", place, "--number", 1, "--data", workdir / "r1", code=1)
    assert "no backup 1; the latest is 4" in expired.stderr
    backup(server.data, place, "--keep", 0, code=2)
    backup(server.data, place, "--keep", 1)
    assert sorted(os.listdir(place)) == ["backup.json", "lock", "tree-000005"]


@pytest.mark.no_engine
def test_a_killed_run_leaves_every_retained_backup_usable(server, place, workdir):
    backup(server.data, place, "--keep", 2)
    for call, nth in (("rename", 1), ("rename", 2), ("unlink", 1), ("unlink", 2), ("rmdir", 1)):
        backup(server.data, place)
        assert len(list(place.glob("tree-*"))) == 2
        strace = wrapper(workdir / "trace", f"{call}:signal=KILL:when={nth}", calls=call)
        killed = subprocess.run([*strace, BINARY, "backup", place, "--data", server.data], capture_output=True,
                                timeout=HANG_SECONDS, env={**os.environ, **traced()}, check=False)
        assert killed.returncode == -signal.SIGKILL
        assert len(results(place)) >= 2


@pytest.mark.no_engine
def test_verify_names_each_damaged_backup_and_changes_nothing(server, place, workdir):
    for _ in range(3):
        backup(server.data, place, "--keep", 4)
    (place / "tree-000001" / "head.key").unlink()
    (place / "tree-000003" / "tallyman.sqlite").write_bytes(b"x" * 4096)
    before = contents(place)
    assert results(place, code=3) == {
        3: "tallyman.sqlite does not match its SHA-256", 2: "ok", 1: "head.key is missing"}
    assert results(place, "--number", 2) == {2: "ok"}
    assert contents(place) == before
    assert "is damaged" in backup(server.data, place).stderr

    os.truncate(place / "backup.json", 200)
    assert "backup 2 of" in run("verify", "--backup", place, code=3).stdout
    run("restore", place, "--number", 2, "--data", workdir / "restored", "--verify", code=4)

    assert "no backup.json" in run("verify", "--backup", workdir, code=1).stderr
    assert "no backup.json" in run("verify", "--backup", server.data, code=1).stderr
    run("verify", "--backup", place, "--data", server.data, code=2)
    with open(place / "lock", "rb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert "try again" in run("verify", "--backup", place, code=1).stderr


@pytest.mark.no_engine
def test_the_copy_of_a_database_takes_no_write_lock_which_smb_would_refuse(server, place, workdir):
    strace = wrapper(workdir / "trace", paths=[str(place / "tree-000001/tallyman.sqlite")], calls="fcntl,pwrite64")
    subprocess.run([*strace, BINARY, "backup", place, "--data", server.data], capture_output=True,
                   timeout=HANG_SECONDS, env={**os.environ, **traced()}, check=True)
    trace = (workdir / "trace").read_text()
    assert "pwrite64(" in trace and "F_WRLCK" not in trace

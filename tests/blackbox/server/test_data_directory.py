"""Operator accidents around the data directory: lost files, commands run as root, and a file size limit."""
import os
import shutil

import pytest
from conftest import batch, event, replay_all, tallyman, verify
from waiting import wait_for

OTHER_USER = 54321


def start_failure(server):
    return server.cli("serve", "--listen", "", check=1).stderr


@pytest.mark.no_engine
def test_a_missing_database_is_a_violation_and_stops_the_server(server):
    server.cli("project", "create", "web", check=0)
    server.stop()
    for path in server.data.glob("tallyman.sqlite*"):
        path.unlink()
    assert "tallyman.sqlite is missing" in server.cli("verify", check=3).stdout
    assert not verify(server.data)["queue"]["ok"]
    for _ in range(2):
        assert "tallyman.sqlite is missing" in start_failure(server)
    (server.data / "tallyman.sqlite").touch(0o600)
    server.start()
    server.cli("project", "create", "web", check=0)


@pytest.mark.no_engine
def test_an_emptied_database_is_reported(server):
    server.stop()
    (server.data / "engine" / "data" / "metadata").mkdir(parents=True)
    os.truncate(server.data / "tallyman.sqlite", 0)
    assert "tallyman.sqlite is empty" in server.cli("verify", check=3).stdout
    server.start()
    assert "error serve: tallyman.sqlite is empty" in server.log


@pytest.mark.no_engine
def test_a_missing_journal_stops_the_server(server):
    server.append(batch("a"))
    server.stop()
    shutil.rmtree(server.data / "journal")
    assert "journal/ is missing" in start_failure(server)
    (server.data / "journal").mkdir(0o700)
    server.start()
    assert server.append(batch("a")).json["status"] == "committed"


@pytest.mark.no_engine
def test_a_file_size_limit_fails_the_append_but_not_the_server(make_server):
    server = make_server("--generation-bytes", "64KiB", wrapper=("prlimit", "--fsize=2000000"))
    assert server.append(batch("small")).status == 200
    assert server.append(batch("large", event(payload="x" * 3_000_000))).status == 503
    assert server.get("/healthz").status == 200
    server.kill()
    server.start()
    assert server.append(batch("next")).status == 200
    assert [e["batch_id"] for e in replay_all(server)] == ["small", "next"]


@pytest.mark.privileged
def test_root_gives_new_files_to_the_directorys_owner(make_server, workdir):
    source = make_server("--generation-bytes", "64KiB", "--no-engine")
    source.cli("project", "create", "web", check=0)
    for n in range(3):
        source.append(batch(f"b{n}", event(payload="x" * 40000)))
    place, data = workdir / "backup", workdir / "restored"
    for folder in (place, data):
        folder.mkdir(0o700)
        os.chown(folder, OTHER_USER, OTHER_USER)

    def foreign_files():
        files = [*place.rglob("*"), *data.rglob("*")]
        return [p for p in files if (p.lstat().st_uid, p.lstat().st_gid) != (OTHER_USER, OTHER_USER)]

    source.cli("backup", str(place), check=0)
    for command in (["restore", place], ["sinks", "resume"], ["sinks", "pause"], ["seal"], ["reindex"], ["verify"]):
        assert tallyman(*command, "--data", data).returncode == 0, command
        assert foreign_files() == [], command
    server = make_server(name="restored")
    wait_for(lambda: server.cli("query", "select 1", "--project", "web").returncode == 0, "the engine")
    assert server.stop() == 0
    assert foreign_files() == []

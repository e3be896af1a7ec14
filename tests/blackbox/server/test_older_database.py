"""An older tallyman.sqlite stops the start and fails `verify` and `backup`, and no documented step does."""
import contextlib
import os
import shutil
import sqlite3
import subprocess

import pytest
from conftest import tallyman, verify
from mutation_client import Client
from waiting import wait_for

pytestmark = pytest.mark.no_engine
OLDER = "is older than its data directory"


def database(server):
    return server.data / "tallyman.sqlite"


def mark(server):
    return server.data / "queue-mark"


def wait_for_mark(server):
    with contextlib.closing(sqlite3.connect(f"file:{database(server)}?mode=ro", uri=True)) as db:
        [commits] = db.execute("SELECT value FROM meta WHERE name = 'marked_commits'").fetchone()
    wait_for(lambda: mark(server).exists() and mark(server).read_bytes()[:8] == commits.to_bytes(8, "little"))


def assert_refused_until_the_step(server):
    before = database(server).read_bytes()
    for _ in range(2):
        message = server.cli("serve", "--listen", "", check=1).stderr
        assert OLDER in message and "revoked keys" in message
    assert database(server).read_bytes() == before
    step = message.partition("run in the data directory: ")[2].splitlines()[0]
    found = server.cli("verify", check=3).stdout
    assert OLDER in found and step in found
    backups = server.data.with_name("backup")
    assert step in server.cli("backup", backups, check=3).stderr and not (backups / "tree-000002").exists()
    subprocess.run(step, shell=True, cwd=server.data, check=True)
    assert_starts(server)


def assert_starts(server):
    assert verify(server.data)["ok"]
    server.start()
    Client(server).capture()
    assert server.stop() == 0
    assert verify(server.data)["ok"]


@pytest.fixture
def backed_up(server, workdir):
    """A running server with a key, a mark and a backup."""
    client = Client(server)
    key = client.request("POST", "keys", {"kind": "service", "name": "leaked", "scopes": ["events:write"]}).json
    client.leaked = str(key["id"])
    wait_for_mark(server)
    server.cli("backup", workdir / "backup", check=0)
    return client, workdir / "backup/tree-000001/tallyman.sqlite"


def revoke(client):
    client.server.cli("key", "revoke", client.name, client.leaked, "--yes", check=0)


@pytest.mark.parametrize("change", [revoke, Client.capture])
def test_a_database_that_lacks_one_change_is_refused(server, backed_up, change):
    client, older = backed_up
    change(client)
    assert server.stop() == 0
    shutil.copy(older, database(server))
    assert_refused_until_the_step(server)


def test_the_database_of_a_restore_is_refused_in_the_old_directory(server, backed_up, workdir):
    """The restore raises the event IDs, so they do not show its age."""
    backed_up[0].capture()
    assert server.stop() == 0
    assert tallyman("restore", workdir / "backup", "--data", workdir / "other").returncode == 0
    shutil.copy(workdir / "other/tallyman.sqlite", database(server))
    assert_refused_until_the_step(server)


def test_a_damaged_write_ahead_log_is_refused(server, backed_up):
    revoke(backed_up[0])
    wait_for_mark(server)
    server.kill()
    with open(f"{database(server)}-wal", "r+b") as wal:
        wal.seek(200)
        wal.write(b"damage")
    assert_refused_until_the_step(server)


def test_the_newer_file_ends_the_refusal(server, backed_up):
    revoke(backed_up[0])
    assert server.stop() == 0
    newer = database(server).read_bytes()
    shutil.copy(backed_up[1], database(server))
    assert OLDER in server.cli("serve", "--listen", "", check=1).stderr
    database(server).write_bytes(newer)
    assert_starts(server)


def test_a_copy_that_lacks_nothing_starts(server, backed_up):
    assert server.stop() == 0
    server.start()
    assert server.stop() == 0
    shutil.copy(backed_up[1], database(server))
    assert_starts(server)


DAMAGES = {"missing": os.unlink, "empty": lambda path: path.write_bytes(b""),
           "zeros": lambda path: path.write_bytes(bytes(16)), "text": lambda path: path.write_text("damaged" * 9),
           "a higher count": lambda path: path.write_bytes(b"\xff" + path.read_bytes()[1:]),
           "a folder": lambda path: (path.unlink(), path.mkdir()),
           "a pipe": lambda path: (path.unlink(), os.mkfifo(path))}


@pytest.mark.parametrize("damage", DAMAGES.values(), ids=DAMAGES)
def test_a_damaged_mark_stops_nothing(server, damage):
    Client(server)
    assert server.stop() == 0
    damage(mark(server))
    assert_starts(server)


def test_an_empty_database_starts_and_starts_again(server, backed_up):
    assert server.stop() == 0
    os.truncate(database(server), 0)
    assert "tallyman.sqlite is empty" in server.cli("verify", check=3).stdout
    assert "tallyman.sqlite is empty" in server.start().log
    server.kill()
    assert_starts(server)


def test_a_snapshot_of_the_whole_directory_starts(server, backed_up, workdir):
    server.kill()
    subprocess.run(["cp", "-a", server.data, workdir / "snapshot"], check=True)
    assert_starts(server)
    shutil.rmtree(server.data)
    (workdir / "snapshot").rename(server.data)
    assert_starts(server)


def test_a_backup_has_no_mark_and_its_restore_starts(server, backed_up, make_server, workdir):
    revoke(backed_up[0])
    server.cli("backup", workdir / "backup", check=0)
    assert not list((workdir / "backup").rglob("queue-mark"))
    restored = make_server(name="restored", start=False)
    restored.cli("restore", workdir / "backup", "--number", "1", check=0)
    assert_starts(restored)


def test_the_operator_may_keep_the_replacement_after_a_rescue(server, backed_up, workdir):
    revoke(backed_up[0])
    wait_for_mark(server)
    shutil.copy(backed_up[1], workdir / "older")
    (workdir / "older").rename(database(server))
    wait_for(lambda: ".rescued" in server.log)
    server.stop()
    (server.data / "tallyman.sqlite.rescued").unlink()
    assert_starts(server)

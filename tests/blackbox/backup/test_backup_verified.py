"""Backups say whether their contents were verified, and a failed restore leads to one that was."""
import contextlib
import hashlib
import json
import sqlite3
import subprocess

import pytest
from backup_kit import remote, run  # noqa: F401 (a fixture)
from backup_world import flip
from conftest import BINARY

pytestmark = pytest.mark.no_engine


def zero_first_page(data, table):
    with contextlib.closing(sqlite3.connect(data / "tallyman.sqlite")) as db:
        page, size = db.execute("SELECT rootpage, page_size FROM sqlite_master, pragma_page_size WHERE name = ?",
                                [table]).fetchone()
    with open(data / "tallyman.sqlite", "r+b") as file:
        file.seek((page - 1) * size)
        file.write(bytes(size))


def first_scheduled_run(bucket, data):
    command = [BINARY, "backup", *bucket.args(), "--data", data, "--every", "1d", "--retry", "1", "--json"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
        try:
            return json.loads(process.stdout.readline())
        finally:
            process.kill()


def test_a_stopped_servers_run_is_full_and_the_list_marks_it(server, remote):  # noqa: F811
    assert [remote.backup(server.data)["full"] for _ in range(2)] == [True, False]
    assert "only the checksums of backup 2" in run("verify", "--backup", *remote.args()).stderr
    server.stop()
    assert remote.backup(server.data)["full"]
    assert run("verify", "--backup", *remote.args()).stderr == ""

    lines = run("restore", *remote.args(), "--list").stdout.splitlines()
    assert [line.endswith(", verified") for line in lines] == [True, False, True]
    lines = run("restore", *remote.args(), "--list", "--json").stdout.splitlines()
    assert [json.loads(line)["verified"] for line in lines] == [True, False, True]


@pytest.mark.parametrize("table", ["dead_letters", "page_groups"], ids=["not carried", "carried"])
def test_a_damaged_database_leads_to_the_verified_backup(server, remote, workdir, table):  # noqa: F811
    server.cli("project", "create", "shop", check=0)
    for _ in range(2):
        remote.backup(server.data)
    server.stop()
    zero_first_page(server.data, table)
    assert not first_scheduled_run(remote, server.data)["full"]
    assert "failed verification" in remote.fails(server.data, code=3)

    restore = "restore", *remote.args(), "--verify", "--data"
    assert "with --number 1," in run(*restore, workdir / "damaged", code=3).stderr
    warnings = run(*restore, workdir / "verified", "--number", 1, code=4 if table == "page_groups" else 0).stderr
    assert ("cannot carry forward" in warnings) == (table == "page_groups")


def test_a_failed_restore_from_a_directory_names_the_backup_before(server, workdir):
    def advice(*options, data=workdir / "new"):
        return run("restore", place, "--data", data, *options, code=3).stderr

    place = workdir / "backups"
    for _ in range(4):
        run("backup", place, "--data", server.data)
    first, second, third, fourth = sorted(place.glob("tree-*/head.key"))
    fourth.unlink()
    assert "before this one is 3," in advice()

    flip(third)
    second.unlink()
    second.hardlink_to(third)
    assert "without that damaged file is 1," in advice() and "with --number 1," in advice("--number", 3)
    assert not (workdir / "new").exists()

    first.unlink()
    (workdir / "mount/lost+found").mkdir(parents=True)
    assert "no verified backup without that damaged file" in advice("--number", 3, data=workdir / "mount")
    assert [path.name for path in (workdir / "mount").iterdir()] == ["lost+found"]
    assert "no verified backup precedes" in advice("--number", 1)

    # The operator may have added files to the directory of an interrupted restore.
    made_at = json.loads((place / "backup-000003.json").read_text())["made_at"]
    (workdir / "mount/restoring").write_text(f'{{"backup":"tree-000003 {made_at}"}}\n')
    (workdir / "mount/settings").touch()
    assert "holds an unfinished restore" in advice("--number", 3, data=workdir / "mount")
    assert (workdir / "mount/settings").exists()


def test_a_failed_restore_from_a_bucket_passes_over_backups_with_the_same_block(server, remote, workdir):  # noqa: F811
    server.stop()
    for _ in range(2):
        remote.backup(server.data)
    block = "site/one/blocks/" + hashlib.sha256((server.data / "head.key").read_bytes()).hexdigest()
    remote.bucket.put(block, b"damaged")
    words = run("restore", *remote.args(), "--data", workdir / "new", code=3).stderr
    assert "no verified backup without that damaged file" in words and "holds an unfinished restore" in words

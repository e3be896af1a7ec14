"""A backup to a bucket that lacks space frees what its local copy holds, and keeps its checks."""
import contextlib
import fcntl
import os
import shutil
import sqlite3

import pytest
from backup_kit import append, remote  # noqa: F401 (a fixture)
from conftest import tallyman
from mutation_client import edit_database
from test_disk_reserve import free_bytes, problems
from test_full_disk import small_disk  # noqa: F401 (a fixture)
from test_maintenance_space import CONTENT, DISK_MIB, MARGIN, MIB, REFUSAL, start  # noqa: F401 (for the fixtures)
from waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.parametrize("small_disk", ["tmpfs"], indirect=True)]


def fail_for_space(site, bucket):
    site.leave(MARGIN - 3 * MIB)
    assert REFUSAL in bucket.fails(site.server.data)
    assert not any(site.server.data.glob("offsite/copy/*/uploads"))
    (site.disk / "filler").unlink()


def test_a_purged_file_makes_room_for_the_run(start, remote):  # noqa: F811
    site = start()
    data, id = site.server.data, site.upload()
    remote.backup(data)
    site.cli("project", "set", site.client.name, "--retention", "1s")
    site.cli("sinks", "resume")
    wait_for(lambda: not any(data.glob(f"uploads/{id}")))
    link, = data.glob(f"offsite/copy/*/uploads/{id}")
    wait_for(lambda: link.stat().st_nlink == 1)
    site.leave(MARGIN - 3 * MIB)

    assert remote.backup(data)["number"] == 2
    assert "backup_failing" not in problems(site.server)
    site.assert_captures()
    assert (remote.restore("--number", 1)[0] / "uploads" / id).read_bytes() == CONTENT


def test_links_are_dropped_without_one_free_byte_and_nothing_is_sent_again(start, remote):  # noqa: F811
    site = start()
    data, id = site.server.data, site.upload()
    append(site.server, "first")
    remote.backup(data)
    with open(site.disk / "filler", "wb") as filler:
        os.posix_fallocate(filler.fileno(), 0, free_bytes(site.server))
    remote.fails(data, "--verify-every", 0)
    assert (data / "uploads" / id).stat().st_nlink == 1
    (site.disk / "filler").unlink()

    assert remote.backup(data)["sent_bytes"] < MIB
    restored, events = remote.restore()
    assert events == 1 and (restored / "uploads" / id).read_bytes() == CONTENT


def test_a_file_that_is_linked_again_is_verified_again(start, remote):  # noqa: F811
    site = start()
    data, id = site.server.data, site.upload()
    remote.backup(data)
    fail_for_space(site, remote)
    with open(data / "uploads" / id, "r+b") as file:
        file.write(b"damage")
    assert id in remote.fails(data, code=4)


def test_a_directory_that_lost_data_is_still_refused(start, remote):  # noqa: F811
    site = start()
    data = site.server.data
    site.assert_captures()
    append(site.server, "first")
    repair = "2026-03-01T00:00:00.000Z accepted\n"
    (data / "engine-repairs").write_text(repair)
    remote.backup(data)
    fail_for_space(site, remote)
    site.server.stop()

    for name, content, reason in [("engine-repairs", 2 * repair, "it has lost delivered events"),
                                  ("journal/tail.ndjson", "", "its history has 0 events"),
                                  ("head.key", "0" * 64, "head.key is missing or different")]:
        original = (data / name).read_bytes()
        (data / name).write_text(content)
        assert reason in remote.fails(data)
        (data / name).write_bytes(original)
    with contextlib.closing(sqlite3.connect(data / "tallyman.sqlite")) as db:
        db.executescript("UPDATE projects SET created_ms = created_ms + 1")
    assert "has different projects" in remote.fails(data)
    assert remote.numbers() == [1]
    site.server.start()


def fail_for_keys(site, bucket):
    keys = bucket.credentials.read_text()
    bucket.credentials.write_text("expired\nkeys\n")
    message = bucket.fails(site.server.data)
    bucket.credentials.write_text(keys)
    return message


@pytest.mark.costly
def test_a_failing_bucket_frees_deleted_files_but_not_lost_ones(start, remote):  # noqa: F811
    site = start()
    data, deleted, lost = site.server.data, site.upload(), site.upload()
    remote.backup(data)
    tree, = data.glob("offsite/copy/tree-*")
    site.cli("artifact", "delete", deleted, "--yes", "--unverified", "--wait")
    (data / "uploads" / lost).unlink()
    fail_for_keys(site, remote)
    assert (tree / "uploads" / deleted).exists()  # space is not short yet

    site.leave(-MIB)
    wait_for(lambda: "disk_full" in problems(site.server))
    remote.credentials.unlink()  # such a run fails before it takes the lock
    lock = os.open(data / "offsite", os.O_RDONLY)
    fcntl.flock(lock, fcntl.LOCK_EX)
    remote.fails(data)
    os.close(lock)
    assert (tree / "uploads" / deleted).exists()

    remote.credentials.touch(0o600)
    for _ in range(2):
        fail_for_keys(site, remote)
        assert {path.name for path in tree.rglob("*")} == {"lineage", "uploads", lost}
    assert (tree / "uploads" / lost).read_bytes() == CONTENT
    wait_for(lambda: "disk_full" not in problems(site.server))
    site.assert_captures()


@pytest.mark.costly
def test_nothing_is_freed_after_a_refusal(start, remote):  # noqa: F811
    site = start()
    data = site.server.data
    site.upload()
    remote.backup(data)
    (data / "engine-repairs").write_text("2026-03-01T00:00:00.000Z accepted\n")
    assert "does not continue" in remote.fails(data)
    (data / "engine-repairs").unlink()  # only the refusal protects the copy now
    before = set(data.glob("offsite/copy/**/*"))
    note = data / "reserve/files"
    wait_for(lambda: note.exists() and note.read_text().split()[:1] == [str(len(CONTENT))])
    site.leave(MARGIN - 3 * MIB)
    message = remote.fails(data)
    assert "Uploads in progress" in message and "`tallyman sinks resume`" in message
    assert "cannot free" in message and "cannot free" in fail_for_keys(site, remote)
    assert set(data.glob("offsite/copy/**/*")) == before

    (site.disk / "filler").unlink()
    remote.backup(data)
    fail_for_space(site, remote)


@pytest.mark.costly
@pytest.mark.parametrize("lost", ["engine", "journal", "projects"])
def test_nothing_is_freed_for_a_loss_that_no_run_has_refused_yet(start, remote, lost):  # noqa: F811
    site = start(env={"TALLYMAN_ENGINE": "on" if lost == "engine" else "off"})
    data = site.server.data
    append(site.server, "first")
    if lost == "engine":  # a backup from before its first start has no engine to lose
        wait_for(lambda: "project queries are open" in site.server.log)
    remote.backup(data)
    before = set(data.glob("offsite/copy/**/*"))
    site.server.stop()
    if lost == "engine":
        shutil.rmtree(data / "engine")
    elif lost == "journal":
        (data / "journal/tail.ndjson").write_text("")
    else:
        edit_database(site.server, "UPDATE projects SET created_ms = created_ms + 1")
    with open(site.disk / "filler", "wb") as filler:
        os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(data).free - MIB)
    messages = fail_for_keys(site, remote), remote.fails(data)
    assert set(data.glob("offsite/copy/**/*")) == before
    assert all("cannot free" in message for message in messages)


def test_a_backup_to_a_directory_removes_nothing_to_make_room(start):  # noqa: F811
    site = start()
    site.upload()
    site.cli("backup", site.disk / "backup")
    site.leave(MARGIN - 3 * MIB)
    assert REFUSAL in site.cli("backup", site.disk / "backup", check=1).stderr
    assert tallyman("verify", "--backup", str(site.disk / "backup")).returncode == 0

"""Failed writes of backups and restores, with databases so large that SQLite writes them before the commit."""
import contextlib
import json
import os
import random
import shutil
import sqlite3
import subprocess

import pytest
from artifact_world import ENV
from backup_kit import remote  # noqa: F401 (a fixture)
from capture_world import traced
from conftest import BINARY
from backup_world import CALLS, World, backup, check_queue, opened, restore, tree
from test_disk_reserve import problems
from test_full_disk import small_disk  # noqa: F401 (a fixture)
from tracer import parse, wrapper
from waiting import HANG_SECONDS, wait_for

pytestmark = [pytest.mark.no_engine, pytest.mark.integration, pytest.mark.costly]
QUICK = os.environ.get("QUICK", "0") != "0"
MIB = 1 << 20
DISK_MIB = 16  # for small_disk: one backup fits, two do not
FAULTS = {"ENOSPC": "No space left", "EDQUOT": "quota", "EIO": "Input/output error", "EFBIG": "File too large"}


def capture_megabytes(world, count):
    chance = random.Random(len(world.acked) + count)
    for _ in range(count):
        events = [{"event": "e", "distinct_id": "d", "properties": {"n": n, "text": chance.randbytes(1000).hex()}}
                  for n in range(500)]
        body = json.dumps({"api_key": world.token, "batch": events})
        assert world.server.request("POST", "/batch/", body, {"Content-Type": "application/json"}).status == 200
    world.capture()


@pytest.fixture
def large(make_server, workdir):
    """The copy has a cache of 2 MiB, and the connections of a restore up to 4 MiB."""
    world = World(make_server(env=ENV), workdir)
    world.append()
    world.upload()
    world.files.wait_verified()
    capture_megabytes(world, 4)
    world.server.stop()
    with contextlib.closing(sqlite3.connect(world.server.data / "delivery.sqlite")) as db:  # adds free pages
        db.executescript(f"CREATE TABLE filler AS SELECT randomblob({3 * MIB}); DROP TABLE filler")
    sizes = {path.name: path.stat().st_size for path in world.server.data.glob("*.sqlite")}
    assert sizes["tallyman.sqlite"] > 4 * MIB and sizes["delivery.sqlite"] > 2 * MIB, sizes
    world.server.start()
    return world


def run_traced(workdir, words, *injects):
    tracer = wrapper(workdir / "trace", *injects, calls="openat,pwrite64" if injects else CALLS, text=300)
    command = [*tracer, BINARY, *map(str, words)]
    return subprocess.run(command, capture_output=True, text=True, timeout=HANG_SECONDS, env={**os.environ, **traced()})


def first_failed_write(workdir):
    """The file that met the last run's first fault, or "". A copy's number of writes depends on the disk's speed."""
    return next((path for path, call in opened(parse(workdir / "trace")) if call.injected), "")


def faults_for(workdir, words):
    """Runs the command, then yields a fault for writes throughout each file, lasting or single, and its message."""
    assert run_traced(workdir, words).returncode == 0
    calls = parse(workdir / "trace")
    writes = [call for call in calls if call.name == "pwrite64"]
    numbers, by_file = {id(call): n for n, call in enumerate(writes, 1)}, {}
    assert len({call.pid for call in writes}) == 1  # strace counts for each thread
    for path, call in opened(calls):
        if call.name == "pwrite64":
            by_file.setdefault(path, []).append(numbers[id(call)])
    assert any(path.endswith("tallyman.sqlite") for path in by_file)
    chance, errors = random.Random(1), list(FAULTS)
    for found in by_file.values():
        steps = 1 if QUICK else 8
        for number in sorted({found[(len(found) - 1) * step // steps] for step in range(steps + 1)}):
            for lasting in [chance.choice(["+", ""])] if QUICK else ["+", ""]:
                error = chance.choice(errors)
                yield f"pwrite64:error={error}:when={number}{lasting}", FAULTS[error]


def test_every_failed_write_fails_the_backup_and_keeps_the_last(large, workdir):
    place = workdir / "backup"
    words = ["backup", place, "--data", large.server.data]
    backup(large.server, place)
    for fault, message in faults_for(workdir, words):
        before = (place / "backup.json").read_bytes()
        done = run_traced(workdir, words, fault)
        path = first_failed_write(workdir)
        if not path:
            assert done.returncode == 0, (fault, done)
            continue
        if path.startswith(str(large.server.data)):  # only the record of the finished backup
            assert done.returncode == 0 and "the status will not show this backup" in done.stderr, (path, fault, done)
            continue
        assert (done.returncode, done.stdout) == (1, "") and message in done.stderr, (path, fault, done)
        assert ("the status will not show this failure" in done.stderr) == fault.endswith("+"), (path, fault, done)
        assert (place / "backup.json").read_bytes() == before
        tree(place)
    restore(place, workdir / "restored", "--verify")


def contents(data):
    """The number of rows in each table, and the revoked keys."""
    with contextlib.closing(sqlite3.connect(data / "tallyman.sqlite")) as db:
        assert db.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        tables = [name for name, in db.execute("SELECT name FROM sqlite_master WHERE type = 'table'")]
        return ({name: db.execute(f"SELECT count(*) FROM {name}").fetchone()[0] for name in tables},
                [id for id, in db.execute("SELECT id FROM keys WHERE revoked_ms IS NOT NULL")])


def test_every_failed_write_fails_the_restore_which_can_be_repeated(large, make_server, workdir):
    place, data = workdir / "backup", workdir / "restored"
    key = json.loads(large.server.cli("key", "create", "web", "--scopes", "query:read", "--json", check=0).stdout)
    backup(large.server, place, args=["--keep", "2"])
    acked = dict(large.acked)
    large.server.cli("key", "revoke", "web", str(key["id"]), check=0)
    backup(large.server, place)
    words = ["restore", place, "--number", 1, "--data", data]
    faults = list(faults_for(workdir, words))
    complete, _ = contents(data)
    for fault, message in faults:
        shutil.rmtree(data)
        done = run_traced(workdir, words, fault)
        path = first_failed_write(workdir)
        if done.returncode not in (0, 4):
            assert done.returncode == 1 and (data / "restoring").exists(), (path, fault, done)
            assert message in done.stderr or "disk" in done.stderr, (path, fault, done)
            restore(place, data, "--number", "1")
        counts, revoked = contents(data)
        assert counts == complete, (path, fault, done)
        lacks_database = done.returncode == 4 and "tallyman.sqlite" in path  # the history's copy has no revocations
        assert revoked == ([] if lacks_database else [int(key["id"])]), (path, fault, done)
        if done.returncode == 4:  # without a copy of the newest database, it goes on and says so
            assert "newest-backup" in path and "cannot carry forward" in done.stderr, (path, fault, done)
            assert (data / "restore-unreviewed").exists()
    check_queue(make_server(name="restored", env=ENV), acked)


@pytest.mark.parametrize("small_disk", ["tmpfs"], indirect=True)
def test_a_full_backup_disk_is_reported_and_not_left_full(large, small_disk, workdir):  # noqa: F811
    place = small_disk / "backup"
    backup(large.server, place)
    free = shutil.disk_usage(small_disk).free
    capture_megabytes(large, 1)

    assert "tallyman.sqlite: No space left" in backup(large.server, place, code=1)
    assert shutil.disk_usage(small_disk).free == free and tree(place).name == "tree-000001"
    wait_for(lambda: "backup_failing" in problems(large.server))
    restore(place, workdir / "restored", "--verify")


def test_a_failed_write_to_the_local_copy_fails_only_that_run(large, remote, workdir):  # noqa: F811
    remote.backup(large.server.data)
    capture_megabytes(large, 3)
    done = run_traced(workdir, ["backup", *remote.args(), "--data", large.server.data], "pwrite64:error=EIO:when=100")
    assert done.returncode == 1 and "tallyman.sqlite: Input/output error" in done.stderr, done
    wait_for(lambda: "backup_failing" in problems(large.server))
    assert remote.backup(large.server.data)["number"] == 2
    remote.restore()

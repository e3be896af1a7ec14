"""Damage in old backups blocks neither a new backup nor the restore of what is whole."""
import hashlib
import json
import os
import random
import shlex
import shutil
import signal
import subprocess

import pytest
from artifact_world import ENV, Artifacts
from backup_kit import append, numbers, problems, remote, run, upload  # noqa: F401 (a fixture)
from backup_world import World, flip
from conftest import BINARY, batch, event, replay_all, tallyman
from file_systems import mounts  # noqa: F401
from mutation_client import Client
from test_backup_retention import fill
from tracer import wrapper
from waiting import HANG_SECONDS, wait_for

pytestmark = [pytest.mark.no_engine, pytest.mark.costly]


@pytest.fixture
def place(workdir):
    return workdir / "backups"


def put_back(server, database):
    (server.data / "tallyman.sqlite").write_bytes(database)
    (server.data / "queue-mark").unlink(missing_ok=True)


def with_bad_sector(workdir, path, *args):
    strace = wrapper(workdir / "trace", "pread64:error=EIO", paths=[path], calls="pread64")
    return subprocess.run([*strace, BINARY, *args], capture_output=True, text=True, timeout=HANG_SECONDS)


@pytest.mark.privileged
def test_whichever_file_is_damaged_on_a_full_disk_a_new_backup_is_made(mounts, make_server, workdir):  # noqa: F811
    disk = mounts.mount(workdir / "disk", mounts.image("disk", mib=8))
    server, place, sound = make_server(env=ENV), disk / "backups", workdir / "sound"
    Client(server).capture()
    append(server, "a", 100_000)
    upload(server, workdir, bytes(200_000))
    (server.data / "engine-repairs").write_text("2026-03-01T00:00:00.000Z accepted\n")
    for _ in range(4):
        server.cli("backup", sound, check=0)
    files = [path.relative_to(sound) for path in [*sound.glob("*.json"), *sound.glob("tree-000004/**/*")]
             if path.is_file() and path.stat().st_size > 0]
    assert len(files) >= 12
    for name, damage in [(name, damage) for name in files for damage in (flip, os.remove)]:
        subprocess.run(["cp", "-a", sound, place], check=True)
        damage(place / name)
        fill(disk)
        done = server.cli("backup", place, "--json")
        assert done.returncode == 0, (name, damage, done.stderr)
        run("verify", "--backup", place, "--number", json.loads(done.stdout)["number"])
        shutil.rmtree(place)
        (disk / "filler").unlink()


@pytest.mark.privileged
@pytest.mark.parametrize("complete", [0, 3])
def test_a_lost_upload_does_not_end_the_backups_on_a_full_disk(mounts, make_server, workdir, complete):  # noqa: F811
    disk = mounts.mount(workdir / "disk", mounts.image("disk", mib=16))
    server, place = make_server(env=ENV), disk / "backups"
    id = upload(server, workdir, b"content")
    for _ in range(complete):
        server.cli("backup", place, check=0)
    (server.data / "uploads" / id).unlink()
    for _ in range(3):
        server.cli("backup", place, check=4)
    fill(disk)
    for _ in range(4):
        server.cli("backup", place, check=4)
    assert numbers(place)[:complete] == list(range(1, complete + 1)) and numbers(place)[-1] == complete + 7


@pytest.mark.privileged
@pytest.mark.parametrize("way_out", ["give-up", "--replace"])
@pytest.mark.parametrize("damaged", ["list", "every backup"])
def test_making_room_spares_a_lost_uploads_only_copy(mounts, make_server, workdir, damaged, way_out):  # noqa: F811
    disk = mounts.mount(workdir / "disk", mounts.image("disk", mib=16))
    server, place = make_server(env=ENV), disk / "backups"
    server.cli("sinks", "pause", check=0)
    files, ids = Artifacts(server, workdir), []
    for content, backups in (b"shared", 2), (b"content", 1):
        file = files.new(content)
        assert files.create(file, content).status == 201
        ids.append(file.id)
        for _ in range(backups):
            server.cli("backup", place, check=0)
    shared, lost = ids
    if damaged == "list":
        flip(place / "backup.json")
    else:
        server.cli("backup", place, check=0)
        flip(place / "tree-000001/uploads" / shared)
        (place / "tree-000004/uploads" / lost).unlink()
    (server.data / "uploads" / lost).unlink()
    fill(disk)
    before = numbers(place)
    for keep in [], ["--keep", "1"]:
        message = server.cli("backup", place, *keep, check=1).stderr
        assert lost in message and "--replace" in message and numbers(place) == before
    assert (place / "tree-000003/uploads" / lost).read_bytes() == b"content"
    if way_out == "give-up":
        server.cli("park", "give-up", lost, check=0)
        server.cli("backup", place, check=0)
    else:
        server.cli("backup", place, "--replace", check=4)


@pytest.mark.parametrize("name", ["backup.json", "backup-000001.json", "tree-000002/tallyman.sqlite"])
def test_a_bad_sector_blocks_no_backup(server, place, workdir, name):
    Client(server).capture()
    for _ in range(2):
        server.cli("backup", place, check=0)
    done = with_bad_sector(workdir, place / name, "backup", place, "--data", server.data)
    assert done.returncode == 0 and numbers(place) == [1, 2, 3], done.stderr
    run("verify", "--backup", place)  # the error has passed, and has cost no backup


@pytest.mark.parametrize("earlier", [0, 1])
@pytest.mark.parametrize("lost", ["events", "history", "everything"])
def test_a_damaged_list_lets_no_loss_through(server, place, earlier, lost):
    client = Client(server)
    for _ in range(earlier):
        server.cli("backup", place, check=0)
    server.stop()
    older = (server.data / "tallyman.sqlite").read_bytes()
    server.start()
    client.capture()
    append(server, "a")
    server.stop()
    server.cli("backup", place, check=0)
    flip(place / "backup.json")
    if lost == "events":
        put_back(server, older)
    elif lost == "history":
        (server.data / "journal/tail.ndjson").write_bytes(b"")
    else:
        shutil.rmtree(server.data)
        server.start()
    assert "whose list is damaged" in server.cli("backup", place, "--keep", "1", check=1).stderr
    assert numbers(place) == list(range(1, earlier + 2))
    server.cli("backup", place, "--replace", check=4 if lost == "history" else 0)
    assert earlier + 1 in numbers(place)


def test_a_damaged_database_lets_no_loss_through(server, place):
    client = Client(server)
    server.stop()
    older = (server.data / "tallyman.sqlite").read_bytes()
    server.start()
    client.capture()
    server.stop()
    for _ in range(2):
        server.cli("backup", place, check=0)
    (place / "tree-000002/tallyman.sqlite").write_bytes(b"damaged")
    put_back(server, older)
    assert "lacks captured events" in server.cli("backup", place, check=1).stderr


def test_another_programs_list_is_not_overwritten(server, place):
    place.mkdir()
    (place / "backup.json").write_text("{}")
    assert "use another directory" in server.cli("backup", place, check=3).stderr
    assert (place / "backup.json").read_text() == "{}"


def test_a_bucket_goes_on_after_its_own_latest_list_is_damaged(server, remote):  # noqa: F811
    append(server, "a")
    remote.backup(server.data, "--keep-days", 90)
    remote.bucket.put(remote.keys("backups/")[-1], b"damaged")
    report = remote.backup(server.data)
    assert (report["number"], report["full"], report["keep_days"]) == (2, True, 90)
    assert ("backup_impaired", "offsite") in problems(server) and remote.restore()[1] == 1


# ---- restores ----

def test_a_restore_leaves_out_only_the_damaged_file(make_server, place, workdir):
    world = World(make_server(env=ENV), workdir)
    world.append()
    whole = world.upload()
    world.files.wait_verified()
    before = set(world.server.data.glob("*/*"))
    accepted, partial = world.upload(6000), world.partial(20_000, 10_000)
    world.files.wait_verified()
    world.server.stop()
    run("backup", place, "--data", world.server.data)
    tree = place / "tree-000001"
    names = [path.relative_to(world.server.data) for path in set(world.server.data.glob("*/*")) - before]
    names = [name for name in names if (tree / name).is_file()]
    assert {name.parts[0] for name in names} >= {"uploads", "receipts", "packages"}
    for number, name in enumerate(sorted(names)):
        flip(tree / name)
        done = run("restore", place, "--data", workdir / f"r{number}", "--verify", "--json", code=4)
        flip(tree / name)
        assert json.loads(done.stdout)["damaged_files"] == [str(name)] and f"{name} is damaged" in done.stderr
        assert not (workdir / f"r{number}" / name).exists()
        restored = make_server(name=f"r{number}", env=ENV)
        assert len(replay_all(restored)) == 3
        assert (restored.data / "uploads" / whole.id).read_bytes() == whole.content
        restored.cli("sinks", "resume", check=0)
        shutil.copytree(place, workdir / f"b{number}")
        assert restored.cli("backup", workdir / f"b{number}").returncode in (0, 4)  # no --replace is needed
        if partial.id not in name.name:
            restored.cli("artifact", "delete", accepted.id, "--yes", "--wait", check=0)
            restored.cli("verify", check=0)
        restored.stop()


def test_an_upload_on_a_bad_sector_is_given_up_after_the_restore(make_server, place, workdir):
    server = make_server(env=ENV)
    id = upload(server, workdir, b"content")
    server.cli("backup", place, check=0)
    for name, code in ("tallyman.sqlite", 3), (f"uploads/{id}", 4):
        done = with_bad_sector(workdir, place / "tree-000001" / name, "restore", place, "--data", workdir / f"r{code}")
        assert done.returncode == code and name in done.stderr
    restored = make_server(name="r4", env=ENV)
    assert id in restored.cli("verify", check=3).stdout
    restored.cli("park", "give-up", id, check=0)
    restored.cli("verify", check=0)


def test_a_restore_from_a_bucket_leaves_out_only_the_damaged_upload(make_server, remote, workdir):  # noqa: F811
    server = make_server(env=ENV)
    files, contents = Artifacts(server, workdir), {}
    for size in 600_000, 9 << 20:  # the second is longer than a batch of blocks
        file = files.new(random.Random(size).randbytes(size))
        assert files.create(file, file.content).status == 201
        contents[file.id] = file.content
    remote.backup(server.data)
    for id, content in contents.items():
        key = "site/one/blocks/" + hashlib.sha256(content[256 << 10:512 << 10]).hexdigest()
        block = remote.bucket.get(key)
        remote.bucket.put(key, b"damaged")
        data, _ = remote.restore(code=4)
        assert {path.name: path.read_bytes() for path in data.glob("uploads/*") if not path.suffix} == {
            other: contents[other] for other in contents if other != id}
        remote.bucket.put(key, block)
    assert remote.keys("damaged/")


@pytest.mark.parametrize("damaged", ["database", "history", "list", "bucket"])
def test_decisions_come_from_the_newest_intact_backup(server, make_server, place, workdir, damaged, request):
    bucket = request.getfixturevalue("remote") if damaged == "bucket" else None
    client, target = Client(server), bucket.args() if bucket else [place]
    keys = [json.loads(server.cli("key", "create", client.name, "--scopes", "events:read", "--json", check=0).stdout)
            for _ in range(3)]
    append(server, "a")
    server.cli("backup", *target, check=0)
    for key in keys:  # backups 2, 3 and 4 each have one more revocation
        server.cli("key", "revoke", client.name, str(key["id"]), check=0)
        if key is keys[1]:
            server.cli("erase", "--source", "test", "--record-key", "a", "--yes", check=0)
        append(server, f"after{key['id']}")
        server.cli("backup", *target, check=0)
    if bucket:
        bucket.bucket.put(bucket.keys("backups/")[-1], b"damaged")
    else:
        flip(place / {"database": "tree-000004/tallyman.sqlite", "history": "tree-000004/journal/tail.ndjson",
                      "list": "backup.json"}[damaged])
    done = run("restore", *target, "--number", 1, "--data", workdir / "restored", "--verify", code=4)
    assert "from backup 3: revoked keys and grants: 2" in done.stderr and "revoked after backup 3" in done.stderr
    assert "erased history payloads: 1" in done.stderr and "The newest intact backup" in done.stdout
    client.server = make_server(name="restored")
    assert [client.request("GET", "mutations", key=key["token"]).status for key in keys] == [401, 401, 200]
    assert ("restore_unreviewed", "") in problems(client.server)

    listed = map(json.loads, tallyman("restore", *map(str, target), "--list", "--json").stdout.splitlines())
    second, = (backup["made_at"] for backup in listed if backup["number"] == 2)
    done = run("restore", *target, "--number", 1, "--data", workdir / "undone", "--undo-from", second, code=4)
    assert "revoked keys and grants: 2" in done.stderr and "erased history payloads: 0" in done.stderr


def test_damage_between_the_restored_and_the_newest_backup_does_not_matter(server, place, workdir):
    for _ in range(3):
        server.cli("backup", place, check=0)
    flip(place / "backup-000002.json")
    assert "backup 2: its list, backup-000002.json, is damaged" in run("verify", "--backup", place, code=3).stdout
    run("restore", place, "--number", 1, "--data", workdir / "restored")


@pytest.mark.parametrize("earlier", [0, 1])
def test_a_restore_lists_the_erased_records_that_a_resend_brings_back(server, make_server, place, workdir, earlier):
    keys = ["c1", "--it's $(odd)\x1b[0m\u0085 é"]

    def send(to, batches):
        for n in range(batches):
            events = [event(key=key, stream="people", payload={"secret": n}) for key in [*keys, "kept"]]
            assert to.append(batch(f"feed{n}", *events, source="crm")).status == 200

    send(server, earlier)
    server.cli("backup", place, check=0)
    send(server, 3)
    server.cli("seal", check=0)
    for key in keys:
        server.cli("erase", "--source", "crm", f"--record-key={key}", "--yes", check=0)
    server.cli("backup", place, check=0)
    command = "restore", place, "--number", 1, "--data"
    records = json.loads(run(*command, workdir / "json", "--json").stdout)["erased_records"]
    assert [(r["source"], r["stream"], r["record_key"], r["events"]) for r in records] == [
        ("crm", "people", key, 3 - earlier) for key in sorted(keys)]
    first = json.loads(run("restore", place, "--list", "--json").stdout.splitlines()[-1])["made_at"]
    assert "tallyman erase" not in run(*command, workdir / "undone", "--undo-from", first).stdout

    output = run(*command, workdir / "restored").stdout
    restored = make_server(name="restored")
    send(restored, 3)
    commands = [line for line in output.split("\n") if line.startswith("  tallyman erase")]
    assert len(commands) == 2 and "\x1b" not in output
    for line in commands:
        subprocess.run(["bash", "-c", line.replace("tallyman", shlex.quote(BINARY), 1) + " --yes"], check=True,
                       timeout=HANG_SECONDS)
    assert {e["record_key"] for e in replay_all(restored) if e["source"] == "crm" and e["payload"]} == {"kept"}


def test_a_key_with_a_nul_gets_no_command_that_erases_another_record(server, place, workdir):
    server.cli("backup", place, check=0)
    receipt = server.append(batch("feed", event(key="a\0b"))).json
    server.cli("erase", receipt["first_event_id"], "--yes", check=0)
    server.cli("backup", place, check=0)
    report = json.loads(run("restore", place, "--number", 1, "--data", workdir / "restored", "--json").stdout)
    record, = report["erased_records"]
    assert record["record_key"] == "a\0b" and record["command"].startswith("# ")


@pytest.mark.parametrize("stop_at", ["packages", "proofs"])
def test_a_deletion_during_a_backup_spoils_neither(make_server, place, workdir, stop_at):
    """The backup stops before it copies the deletions' records, or after that and before the database."""
    server = make_server(env=ENV)
    (workdir / "out").mkdir()
    server.cli("project", "create", "films", "--directory", workdir / "out", check=0)
    (workdir / "film").write_text("content")
    server.cli("put", "films", workdir / "film", check=0)
    wait_for(lambda: "verified" in server.cli("deliveries", "--project", "films", check=0).stdout)
    (server.data / "proofs").mkdir(exist_ok=True)
    strace = wrapper(workdir / "trace", "openat:signal=STOP:when=1", paths=[server.data / stop_at], calls="openat")
    with subprocess.Popen([*strace, BINARY, "backup", place, "--data", server.data]) as backup:
        try:
            wait_for(lambda: (workdir / "trace").exists() and "stopped by SIGSTOP" in (workdir / "trace").read_text())
            wait_for(lambda: "local_files" in server.cli("project", "delete", "films", "--yes", "--wait", "1").stdout)
        finally:
            backup.send_signal(signal.SIGCONT)
        assert backup.wait(HANG_SECONDS) == 0
    server.stop()
    run("restore", place, "--data", workdir / "restored", "--verify")
    restored = make_server(name="restored", env=ENV)
    restored.cli("sinks", "resume", check=0)
    wait_for(lambda: restored.cli("project", "create", "films").returncode == 0)
    assert [path.name for path in restored.data.glob("uploads/**/*")
            if path.is_file() and path.read_bytes() == b"content"] == []

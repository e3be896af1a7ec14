"""`tallyman deliver` on data directories as the artifact door leaves them: what arrives, what is refused, what a crash costs.

The uploads and receipts are files of the documented form (spec/artifacts.md sections 3 and 5), written here, so that every state
that a door or a disk may leave can be shown; tallyman.sqlite is a real server's. A test with `hole` in its name is about those numbers of section 12 there, one with T07 about
that case of the reported faults. SEED gives the random tests their numbers back.
"""
import contextlib
import hashlib
import json
import os
import random
import re
import signal
import sqlite3
import subprocess
import time

import pytest
from conftest import BINARY, tallyman
from waiting import HANG_SECONDS, wait_for
import deliver_world
from deliver_world import READY, arrived, tree

control, world = deliver_world.control, deliver_world.world

SEED = int(os.environ.get("SEED") or random.SystemRandom().randrange(1 << 32))


def test_T07_hole_10_13_delivered_and_verified(world):
    """Proves: bytes, manifest and plan are exact, nothing else is left anywhere, and the local files are not touched."""
    place = world.destination("alpha")
    files = [*world.accept(b"x", filename="../grüße an <alle>.txt"), *world.accept(os.urandom(3 * 2**20 + 5), filename=".hidden"),
             *world.accept(b"no name", filename=None), *world.accept(b"long", filename="n" * 200)]
    before = {p: (p.stat().st_mtime_ns, p.stat().st_ino, p.read_bytes()) for d in ("uploads", "receipts")
              for p in (world.data / d).iterdir()}
    world.start()
    world.all_verified()
    names = ["_grüße_an__alle_.txt", "hidden", files[2].id, "n" * 120]  # the first two begin with a dot
    want = {}
    for a, name in zip(files, names):
        want |= arrived(a, name)
        plan = (world.data / "packages" / f"{a.package}.plan.json").read_bytes()
        manifest_sums = hashlib.md5(a.manifest).hexdigest(), hashlib.sha1(a.manifest).hexdigest()
        parsed = json.loads(plan)
        blake3 = subprocess.run(["b3sum", "--no-names"], input=a.manifest, capture_output=True, check=True).stdout.decode().strip()
        assert parsed == {
            "version": 2, "package_id": a.package, "object_id": a.id, "project": "alpha", "packager": "identity",
            "sink": "directory", "directory": str(place), "credentials_file": "", "identifier": a.id, "metadata": {},
            "retention_ms": None, "files": [
                {"name": name, "source": f"uploads/{a.id}", "size": len(a.content), "md5": a.checksums()[1][4:],
                 "sha1": a.checksums()[2][5:], "blake3": a.blake3},
                {"name": name + ".manifest.jsonl", "source": f"packages/{a.package}.manifest.jsonl", "size": len(a.manifest),
                 "md5": manifest_sums[0], "sha1": manifest_sums[1], "blake3": blake3}]}
        assert plan == json.dumps(parsed, separators=(",", ":"), ensure_ascii=False).encode() + b"\n"
        assert (world.data / "packages" / f"{a.package}.manifest.jsonl").read_bytes() == a.manifest
    assert tree(place) == want
    assert len(list((world.data / "packages").iterdir())) == 2 * len(files)
    assert world.end() == 0
    for path, (mtime, inode, content) in before.items():
        assert (path.stat().st_mtime_ns, path.stat().st_ino, path.read_bytes()) == (mtime, inode, content)
    for a in files:
        assert world.row(a)[1:] == (1, "", "")
        assert f"{a.id[:8]} is delivered and verified: {place}/{a.id[:8]}.../" in world.log
        assert a.id[:9] not in world.log, "ids are shortened in logs"
    # Names of the ordinary kind are kept, bytes outside the set become '_'.
    ordinary = world.accept(b"y", filename="Grüße (1).txt")[0]
    world.start()
    world.until(ordinary, "verified")
    assert tree(place / ordinary.id).keys() == {"Grüße__1_.txt", "Grüße__1_.txt.manifest.jsonl"}
    assert world.end() == 0


def test_a_receipt_that_comes_is_delivered_at_once_and_a_second_deliverer_is_refused(world):
    """Proves: a new receipt needs no scan, and the lock lets one process work on a data directory."""
    place = world.destination("alpha")
    world.start()
    world.until_ready()
    second = tallyman("deliver", "--data", str(world.data))
    assert second.returncode == 1 and "another tallyman deliver is running" in second.stderr
    for i in range(3):
        a = world.accept(b"%d" % i)[0]
        world.until(a, "verified")
        assert tree(place / a.id).keys() == {"a_file.bin", "a_file.bin.manifest.jsonl"}
    assert world.end(signal.SIGINT) == 0
    # The lock ends with the process.
    world.start()
    assert world.end(signal.SIGHUP) == 0


def test_hole_6_18_an_absent_directory_is_waited_for_and_never_made_and_holds_nobody_up(world):
    """Proves: the mount that is not mounted is not filled, and other projects' files arrive meanwhile."""
    absent = world.destination("alpha", make=False)
    waiting = world.accept(*(b"w%d" % i for i in range(8)))
    homeless = world.accept(b"nowhere", project="gamma")[0]  # gamma has no destination
    place = world.destination("beta")
    world.start()
    passing = world.accept(*(b"p%d" % i for i in range(8)), project="beta")
    for a in passing:
        world.until(a, "verified")
    state, attempts, error, way_out = world.until(waiting[0], "retry_wait")
    assert attempts >= 1 and error == f"the directory {absent} does not exist: mount its disk, or create it" and way_out == ""
    assert "the project gamma has no destination" in wait_for(lambda: world.row(homeless)[2], lambda: world.log)
    wait_for(lambda: sum(world.row(a)[1] for a in waiting) >= 3, lambda: world.log)
    assert not absent.exists()
    assert len(tree(place)) == 16
    absent.mkdir()
    for a in waiting:
        assert world.until(a, "verified")[2:] == ("", "")
    gamma = world.destination("gamma")
    world.until(homeless, "verified")
    assert len(tree(absent)) == 16 and len(tree(gamma)) == 2
    assert world.end() == 0


def test_another_file_under_the_name_is_never_overwritten(world):
    """Proves: other content of the same or another size, a folder and a link park the delivery, and stay as they are."""
    place = world.destination("alpha")
    a, b, c, d, e = world.accept(b"mine", b"mine", b"mine", b"mine", b"free")
    for x in (a, b, c, d):
        (place / x.id).mkdir()
    (place / a.id / "a_file.bin").write_bytes(b"them")
    (place / b.id / "a_file.bin").write_bytes(b"others")
    (place / c.id / "a_file.bin").mkdir()
    (place / d.id / "a_file.bin").symlink_to(place / a.id / "a_file.bin")
    world.start()
    for x in (a, b, c, d):
        state, attempts, error, way_out = world.until(x, "parked")
        assert error == f"a different file exists at the destination: {place}/{x.id}/a_file.bin" and "move the other file" in way_out
        assert f"error deliver: {x.id[:8]} is parked" in world.log
    world.until(e, "verified")
    assert tree(place) == {**arrived(e, "a_file.bin"), f"{a.id}/a_file.bin": b"them", f"{b.id}/a_file.bin": b"others",
                           f"{d.id}/a_file.bin": b"them"}
    assert world.end() == 0
    (place / a.id / "a_file.bin").rename(place / "moved away")
    world.start()
    world.until(a, "verified")
    world.until(b, "parked")
    assert tree(place / a.id) == {k.split("/")[1]: v for k, v in arrived(a, "a_file.bin").items()}
    assert world.end() == 0


@pytest.mark.parametrize("how", ["removed", "damaged", "foreign"])
def test_hole_19_a_lost_index_is_made_anew(world, how):
    """Proves: sealed packages come back from their plans, what is there counts and is not copied again, nothing moves."""
    place = world.destination("alpha")
    files = world.accept(*(os.urandom(1000 + i) for i in range(5)))
    world.start()
    world.all_verified()
    assert world.end() == 0
    before = {p: (p.stat().st_ino, p.stat().st_mtime_ns) for p in place.rglob("*")}
    sealed = {p: p.stat().st_ino for p in (world.data / "packages").iterdir()}
    index = world.data / "delivery.sqlite"
    if how == "removed":
        index.unlink()  # the WAL stays behind
    else:
        with contextlib.closing(sqlite3.connect(index)) as db:
            assert db.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()[0] == 0
        content = bytearray(index.read_bytes())
        assert len(content) > 2 * 4096
        if how == "damaged":
            content[4096:] = b"Z" * (len(content) - 4096)
        else:
            content[:16] = b"what is this ???"
        index.write_bytes(content)
    # What was sealed stays where its plan says; what comes now goes where the project says now.
    elsewhere = world.workdir / "elsewhere"
    elsewhere.mkdir()
    world.point("alpha", elsewhere)
    (world.data / "packages" / f"{files[0].package}.manifest.jsonl").unlink()
    world.start()
    world.until_ready()
    later = world.accept(b"later")[0]
    world.all_verified()
    assert {p: (p.stat().st_ino, p.stat().st_mtime_ns) for p in place.rglob("*")} == before
    assert tree(elsewhere) == arrived(later, "a_file.bin")
    for path, inode in sealed.items():
        assert files[0].package in path.name or path.stat().st_ino == inode, "an adopted package was built again"
    assert (world.data / "packages" / f"{files[0].package}.manifest.jsonl").read_bytes() == files[0].manifest
    assert world.log.count(READY + ", with a new delivery.sqlite") == 2
    assert (world.data / "delivery.sqlite.damaged").exists() == (how != "removed")
    assert world.end() == 0


def test_damage_that_only_reading_shows(world):
    """Proves: a row that makes no sense ends the process once; the next start has everything from receipts and plans again."""
    place = world.destination("alpha", make=False)
    a, b = world.accept(b"one", b"two")
    world.start()
    for x in (a, b):
        world.until(x, "retry_wait")
    assert world.end() == 0
    with contextlib.closing(sqlite3.connect(world.data / "delivery.sqlite")) as db, db:
        db.execute("UPDATE packages SET plan = replace(plan, 'alpha', 'alpho') WHERE package_id = ?", (a.package,))
        db.execute("UPDATE packages SET plan = 'x' WHERE package_id = ?", (b.package,))
    # A plan on the disk that is damaged as well is made anew, with the same bytes.
    plan = world.data / "packages" / f"{b.package}.plan.json"
    whole = plan.read_bytes()
    plan.write_bytes(whole[:100])
    process = world.start()
    assert process.wait(HANG_SECONDS) == 1
    assert "delivery.sqlite is damaged; it is moved aside" in world.log and (world.data / "delivery.sqlite.damaged").exists()
    place.mkdir()
    world.start()
    world.all_verified()
    assert tree(place) == {**arrived(a, "a_file.bin"), **arrived(b, "a_file.bin")}
    assert plan.read_bytes() == whole and f"{b.id[:8]}: its plan is damaged" in world.log
    assert world.end() == 0


def test_wrong_usage(world):
    """Proves: what the operator got wrong is said, with its exit code, and changes nothing."""
    for args, env, code, text in (
            (("--data", str(world.workdir / "none")), {}, 1, "No such file or directory"),
            (("--data", str(world.data), "--parent-fd", "99"), {}, 1, "Bad file descriptor"),
            (("--data", str(world.data), "--parent-fd", "2"), {}, 2, "parent-fd"),
            (("--data", str(world.data)), {"TALLYMAN_DELIVERY_BACKOFF_MS": "soon"}, 2, "TALLYMAN_DELIVERY_BACKOFF_MS"),
            (("--data", str(world.data)), {"TALLYMAN_DELIVERY_BACKOFF_MS": "0"}, 2, "TALLYMAN_DELIVERY_BACKOFF_MS"),
            (("--date", "x"), {}, 2, "--date")):
        result = tallyman("deliver", *args, env=dict(os.environ, **env))
        assert result.returncode == code and text in result.stderr, result.stderr
        assert not (world.data / "delivery.sqlite").exists()


@pytest.mark.integration
@pytest.mark.no_asan
def test_kill_at_random_points(world):
    """Proves: after kill -9 anywhere, with and without the index, each file arrives whole, once, under its one name."""
    print(f"SEED={SEED}")
    dice = random.Random(SEED)
    place, other = world.destination("alpha"), world.destination("beta")
    want = {}
    rounds_with_work = 0

    def more(count, project, sizes):
        where = place if project == "alpha" else other
        for a in world.accept(*(dice.randbytes(dice.choice(sizes)) for _ in range(count)), project=project):
            want.update({f"{where.name}/{k}": v for k, v in arrived(a, "a_file.bin").items()})

    def folders():
        return sum(1 for p in (place, other) for _ in p.iterdir())

    for number in range(15):  # each with something to do, however much the one before has done
        more(3 if number else 24, "alpha", (1, 700, 5000, 2**20 + 1))
        more(1 if number else 12, "beta", range(1, 3000))
        process = world.start("--concurrency", dice.choice("14"))
        if number % 3 == 0:  # somewhere in the start, the scan, the first build
            time.sleep(dice.uniform(0.005, 0.06))
        else:  # somewhere after some more files have come
            goal = min(len(world.artifacts), folders() + dice.randrange(1, 5))
            wait_for(lambda: folders() >= goal)
            time.sleep(dice.uniform(0, 0.03))
        process.kill()
        process.wait(HANG_SECONDS)
        there = {f"{p.name}/{k}": v for p in (place, other) for k, v in tree(p).items() if "/.tallyman-" not in k}
        assert there.items() <= want.items(), "a remote name shows something that is not its file"
        rounds_with_work += 0 < len(there) < len(want)
        for a in world.artifacts:
            if world.row(a)[0] in ("sent", "verified"):
                assert f"place-{a.project}/{a.id}/a_file.bin" in there
        if dice.random() < 0.3:
            (world.data / "delivery.sqlite").unlink(missing_ok=True)
    assert rounds_with_work > 0, "every kill came before the first or after the last file"
    world.start()
    world.all_verified()
    assert world.end() == 0
    assert {f"{p.name}/{k}": v for p in (place, other) for k, v in tree(p).items()} == want
    assert all(not p.name.startswith(".") for p in (world.data / "packages").iterdir())


def test_hole_9_local_bytes_that_are_not_the_receipts(world):
    """Proves: a rotten byte, a short file and a missing one are found before and after the build, parked, and way out works."""
    place = world.destination("alpha", make=False)
    content = os.urandom(2**20 + 77)
    early, short, gone, late, vanished = world.accept(content, content, content, content, content)
    uploads = world.data / "uploads"

    def rot(a):
        with open(uploads / a.id, "r+b") as file:
            file.seek(2**20 + 5)
            byte = file.read(1)[0]
            file.seek(2**20 + 5)
            file.write(bytes([byte ^ 0x10]))

    rot(early)
    os.truncate(uploads / short.id, 1000)
    (uploads / gone.id).unlink()
    world.start()
    for a in (early, short, gone):
        state, _, error, way_out = world.until(a, "blocked")
        assert error.startswith("the local file is missing" if a is gone else "the local bytes differ from the receipt")
        assert "restore the original file" in way_out and \
            f"error deliver: {a.id[:8]} is parked: {error.replace(a.id, a.id[:8] + '...')}" in world.log
    world.until(late, "retry_wait")  # built, and nowhere to go
    world.until(vanished, "retry_wait")
    rot(late)
    (uploads / vanished.id).unlink()
    place.mkdir()
    assert world.until(late, "parked")[2].startswith("the local bytes differ from the receipt")
    assert world.until(vanished, "parked")[2].startswith("the local file is missing")
    assert tree(place) == {}
    assert world.end() == 0
    rot(early)  # the same bit again: it is right now
    rot(late)
    world.start()
    for a in (early, late):
        world.until(a, "verified")
    assert tree(place) == {**arrived(early, "a_file.bin"), **arrived(late, "a_file.bin")}
    world.until(gone, "blocked")
    assert world.end() == 0


def test_hole_20_what_is_no_receipt_is_left_out_and_logged_once(world):
    """Proves: bad names, bad JSON and a lost .info stop nobody, are logged once for ever, and count once they are mended."""
    world.destination("alpha")
    good, torn, orphan = world.accept(b"good", b"torn", b"orphan")
    receipt = (world.data / "receipts" / f"{torn.id}.json").read_bytes()
    (world.data / "receipts" / f"{torn.id}.json").write_bytes(receipt[:40])
    (world.data / "uploads" / f"{orphan.id}.info").rename(world.workdir / "info")
    (world.data / "receipts" / "README\n.txt").write_text("hello")
    (world.data / "receipts" / f"{'A' * 32}.json").write_text("{}")
    (world.data / "receipts" / ".receipt-of-a-crash").write_text("{}")
    (world.data / "receipts" / f"{'0' * 32}.json").write_bytes(receipt)  # of another id
    (world.data / "receipts" / f"{'1' * 32}.json").write_bytes(receipt + b" " * 3000)
    (world.data / "receipts" / f"{'2' * 32}.json").write_bytes(receipt.replace(torn.id.encode(), b"2" * 32))
    (world.data / "uploads" / f"{'2' * 32}.info").mkdir()  # a fault of the disk, as it were
    for _ in range(2):
        world.start()
        world.until(good, "verified")
        wait_for(lambda: world.log.count("was skipped") == 6 and "222....json cannot be read now" in world.log,
                 lambda: world.log)
        assert world.end() == 0
    assert world.log.count("was skipped") == 6
    assert not re.search("[0-9a-f]{32}", world.log), "a whole id"
    assert "README?.txt was skipped: its name" in world.log and ".receipt-of-a-crash" not in world.log
    (world.data / "receipts" / f"{torn.id}.json").write_bytes(receipt)
    (world.workdir / "info").rename(world.data / "uploads" / f"{orphan.id}.info")
    world.start()
    world.all_verified()
    assert world.rows("SELECT count(*) FROM skipped") == [(4,)]
    assert world.end() == 0


@pytest.mark.parametrize("fault", ["fsync:error=EIO", "renameat2:error=EIO", "pwrite64:error=ENOSPC", "pread64:error=EIO"])
def test_faults_of_a_disk_are_tried_again(world, fault):
    """Proves: a failing sync, rename, write or read at the destination is text and a retry, and nothing half done stays."""
    place = world.destination("alpha")
    content = os.urandom(3000)
    a = world.accept(content)[0]
    folder = place / a.id
    temp = folder / f".tallyman-{a.package}.part"
    # What is read there is read by name, after the rename.
    world.start(injects=[f"{fault}:when=1..2"], paths=[folder / "a_file.bin" if fault.startswith("pread") else temp])
    state, attempts, error, _ = wait_for(lambda: world.row(a)[0] == "verified" and world.row(a), lambda: world.log)
    assert attempts == 3
    assert tree(place) == arrived(a, "a_file.bin")
    assert world.log.count("could not be delivered: ") == 2
    text = "No space left on device" if "ENOSPC" in fault else "Input/output error"
    assert world.log.count(text) == 2
    assert world.end() == 0
    injected = [line for line in (world.workdir / "trace").read_text().splitlines() if "(INJECTED)" in line]
    assert len(injected) == 2


def test_a_failed_sync_of_the_folder_is_not_a_delivery(world):
    """Proves: the name must be durable: a folder that cannot be synced is a retry, and the retry syncs what it finds."""
    place = world.destination("alpha")
    a = world.accept(b"content")[0]
    world.start(injects=["fsync:error=EIO:when=1..2"], paths=[place / a.id])
    world.until(a, "verified")
    assert world.row(a)[1] == 3
    assert world.log.count(f"sync {place}/{a.id[:8]}...: Input/output error") == 2
    assert tree(place) == arrived(a, "a_file.bin")
    assert world.end() == 0


def test_hole_8_unreadable_source_is_tried_again(world):
    """Proves: EIO from the local file says nothing about its bytes: build and delivery are tried again, never parked."""
    place = world.destination("alpha")
    a = world.accept(b"content")[0]
    world.start(injects=["pread64:error=EIO:when=1..3"], paths=[world.data / "uploads" / a.id])
    world.until(a, "verified")
    assert world.log.count("could not be packaged: ") == 3 and "is parked" not in world.log
    assert tree(place) == arrived(a, "a_file.bin")
    assert world.end() == 0


@pytest.mark.parametrize("end", ["SIGTERM", "parent"])
def test_the_end_cancels_a_copy(world, end):
    """Proves: SIGTERM or the parent's end stops a copy between two pieces, removes its temporary file, and exits 0 soon."""
    place = world.destination("alpha")
    a = world.accept(os.urandom(30 * 2**20))[0]
    temp = place / a.id / f".tallyman-{a.package}.part"
    ours, theirs = os.pipe()
    try:
        world.start("--parent-fd", str(ours), injects=["pwrite64:delay_enter=300000"], paths=[temp], pass_fds=[ours])
        os.close(ours)
        wait_for(temp.exists, lambda: world.log)
        if end == "SIGTERM":
            assert world.end() == 0
        else:
            os.close(theirs)
            theirs = None
            assert world.process.wait(HANG_SECONDS) == 0
            assert "the parent process exited" in world.log
            world.process = None
    finally:
        if theirs is not None:
            os.close(theirs)
    assert tree(place) == {}
    assert world.row(a)[:3] == ("retry_wait", 1, "")  # an error would be reported as files_failing
    world.start()
    world.until(a, "verified")
    assert tree(place) == arrived(a, "a_file.bin")
    assert world.end() == 0


def test_a_server_and_its_deliverer(make_server, workdir):
    """Proves: what a real server accepts its deliverer brings, and the deliverer ends when the server is killed."""
    place = workdir / "place"
    place.mkdir()
    file = workdir / "my file.txt"
    file.write_bytes(os.urandom(200_000))
    server = make_server(env={"TALLYMAN_ENGINE": "off"})
    server.cli("project", "create", "demo", "--no-require-key", "--sink", "directory", "--directory", str(place), check=0)
    receipt = json.loads(server.cli("put", str(file), "--project", "demo", check=0).stdout)

    def delivery():
        return server.get(f"/api/v1/artifacts/{receipt['object_id']}").json["delivery"]

    wait_for(lambda: (delivery() or {}).get("state") == "verified")
    folder = place / receipt["object_id"]
    assert {p.name for p in folder.iterdir()} == {"my_file.txt", "my_file.txt.manifest.jsonl"}
    assert (folder / "my_file.txt").read_bytes() == file.read_bytes()
    lines = [json.loads(line) for line in (folder / "my_file.txt.manifest.jsonl").read_text().splitlines()]
    assert lines[1]["accepted_at"] == receipt["accepted_at"] and receipt["checksum"] in lines[1]["checksums"]
    assert [f["name"] for f in delivery()["files"]] == ["my_file.txt", "my_file.txt.manifest.jsonl"]
    server.kill()

    def alone():
        """A deliverer that is not refused: then the server's has gone."""
        with open(workdir / "alone.log", "wb") as log:
            process = subprocess.Popen([BINARY, "deliver", "--data", str(server.data)], stdin=subprocess.DEVNULL, stderr=log)
        try:
            wait_for(lambda: process.poll() is not None or READY in (workdir / "alone.log").read_text())
            return process.poll() is None
        finally:
            process.kill()
            process.wait(HANG_SECONDS)

    wait_for(alone)

"""Packages of many WARC files: what zstd makes of them, where each artifact is in them, what a crash costs.

SEED, which is printed, gives the random tests their numbers back; ROUNDS says how often the deliverer is killed (default 6).
"""
import contextlib
import json
import os
import random
import subprocess
import time

import pytest
from artifact_world import ENV
from conftest import BINARY, tallyman
from waiting import HANG_SECONDS, wait_for
from world import SANITIZED
from warc_packages import Warcs, check_payload, warc_files

pytestmark = [pytest.mark.integration, pytest.mark.no_engine]

SEED = int(os.environ.get("SEED") or random.SystemRandom().randrange(1 << 32))
ROUNDS = int(os.environ.get("ROUNDS") or (2 if SANITIZED else 6))


@pytest.fixture
def world(make_server, workdir):
    return Warcs(make_server(env=ENV), workdir)


def accept_warcs(world, rng, count):
    made = warc_files(rng, world.workdir, count)
    files = world.accept(content for content, _, _ in made)
    for file, (_, plain, records) in zip(files, made):
        file.plain, file.records = plain, records
    return files


def check_destination(world, files):
    """Each of the files is in one package there, and in no other. How many packages there are."""
    seen = []
    for path in world.place.rglob("files-*.warc.zst"):
        seen += check_payload(world, path.read_bytes(), (path.parent / (path.name + ".manifest.jsonl")).read_text(), files)
    assert sorted(seen) == sorted(file.id for file in files), "an artifact is missing at the destination, or there twice"
    return len(list(world.place.rglob("files-*.warc.zst")))


def test_hole_7_9_11_many_files_go_as_one(world, workdir):
    rng = random.Random(SEED)
    print(f"SEED={SEED}")
    world.fill(40000, 60000, "1s", "1s")
    files = accept_warcs(world, rng, 15)
    bad, = world.accept([b"no WARC at all"])
    files += accept_warcs(world, rng, 15)
    # All are packaged, and nothing can go: the uploads stay beside the payloads.
    good = {f.id for f in files}
    sealed = lambda: {row[0] for row in world.rows("SELECT m.object_id FROM package_members m JOIN packages p"
                                                   " ON p.package_id = m.package_id WHERE p.state = 'sealed'")}
    wait_for(lambda: good <= sealed(), "30 packaged files")
    world.check_disk()
    packages = world.members()
    assert len(packages) > 2
    for package, members in packages.items():
        if members[0][0] == bad.id:
            continue
        payload = (world.data / "packages" / f"{package}.warc.zst").read_bytes()
        check_payload(world, payload, (world.data / "packages" / f"{package}.manifest.jsonl").read_text(), files)
    # The bad one is alone, with a reason and a way out.
    assert world.rows("SELECT state, member_count, instr(way_out, 'park identity') > 0 FROM packages p JOIN package_members m"
                      " ON m.package_id = p.package_id WHERE m.object_id = ?", bad.id) == [("blocked", 1, 1)]
    world.verify()
    saved = workdir / "backup"
    world.server.cli("backup", str(saved), check=0)
    world.server.cli("park", "identity", bad.id, check=0)
    world.place.mkdir()
    world.wait_all_verified(files + [bad])
    assert check_destination(world, files) == len(packages) - 1
    # They go after the retention, the uploads and the payloads; what is known of them stays.
    wait_for(lambda: world.rows("SELECT count(*) FROM packages WHERE purged_at IS NULL") == [(0,)], "the purges")
    assert [p.name for p in (world.data / "packages").iterdir()] == []
    assert sorted(p.name for p in (world.data / "uploads").iterdir()) == [".purge"]
    proofs = [json.loads(p.read_bytes()) for p in (world.data / "proofs").iterdir()]
    told = {m["object_id"]: (p["package_id"], m["offset"], m["size"]) for p in proofs for m in p["members"]}
    assert told == {id: (package, at, size) for package, members in world.members().items() for id, at, size in members}
    world.verify()
    restored = workdir / "restored"
    done = tallyman("restore", str(saved), "--data", str(restored), "--verify")
    assert done.returncode == 0, (done.stdout, done.stderr)
    assert len(list((restored / "packages").glob("*.warc.zst"))) == len(packages) - 1


def test_a_search_by_name_prints_the_file_and_not_its_package(world):
    world.fill(1 << 20, 1 << 20, "1h")
    files = accept_warcs(world, random.Random(SEED), 3)
    world.fill(1 << 20, 1 << 20, "1s")
    wait_for(lambda: world.states() == {"sealed": 1}, "a package")
    for n in 0, 2:
        line = world.server.cli("deliveries", "files", "--name", f"A {n}.warc", check=0).stdout.splitlines()[0]
        assert line.startswith(files[n].id) and f"  a {n}.warc.zst" in line
    assert "3 files in one" in world.server.cli("deliveries", "files", check=0).stdout


def test_verify_sees_what_is_wrong_with_a_payload(world):
    world.fill(1 << 20, 1 << 20, "1s")
    files = accept_warcs(world, random.Random(SEED), 3)
    wait_for(lambda: world.states() == {"sealed": 1}, "a package")
    world.server.stop()
    package, = world.members()
    path = world.data / "packages" / f"{package}.warc.zst"
    whole = path.read_bytes()
    for content, text in ((whole[:-1], f"its payload has {len(whole) - 1} bytes, not {len(whole)}"),
                          (whole[:50] + bytes([whole[50] ^ 1]) + whole[51:], "its payload does not match its plan"),
                          (None, f"is sealed, but packages/{path.name} is missing")):
        path.unlink()
        if content is not None:
            path.write_bytes(content)
        result = tallyman("verify", "--json", "--data", str(world.data))
        assert result.returncode != 0
        assert any(text in line for line in json.loads(result.stdout)["artifacts"]["violations"]), result.stdout
        path.write_bytes(whole)
    world.verify()
    assert len(files) == 3


@contextlib.contextmanager
def deliverer(world):
    """One that is killed at the end."""
    with open(world.workdir / "deliver.log", "ab") as log:
        process = subprocess.Popen([BINARY, "deliver", "--data", str(world.data)], stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                                   env={**os.environ, **ENV})
    try:
        yield process
    finally:
        process.kill()
        process.wait(HANG_SECONDS)


@pytest.mark.no_asan
def test_kills_and_a_lost_index_leave_each_file_in_one_package(make_server, workdir):
    rng = random.Random(SEED)
    print(f"SEED={SEED}")
    world = Warcs(make_server("--no-deliver", env=ENV), workdir)
    world.fill(12000, 20000, "1s")
    world.place.mkdir()
    files, packages = [], world.data / "packages"
    steps = (".part-*.warc.zst", "*.warc.zst", "*.manifest.jsonl", "*.plan.json")
    for turn in range(ROUNDS):
        files += accept_warcs(world, rng, 8)
        with deliverer(world):
            before = {name: set(packages.glob(name)) for name in steps}
            seen = rng.choice(steps)

            def begun():  # A step is brief, so each call looks many times.
                return any(set(packages.glob(name)) - before[name] or time.sleep(0.001)
                           for name in (seen, steps[3]) * 500)

            wait_for(begun, seen)
        if turn % 2 == 1:
            for path in world.data.glob("delivery.sqlite*"):
                path.unlink()
    with deliverer(world):
        world.wait_all_verified(files)
    check_destination(world, files)
    world.verify()

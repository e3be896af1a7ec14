"""Backups in a directory share the engine's parts by their content, whatever a mutation has named them.

An unchanged part is read as little as possible, and damage to it or to its copy is still found by the next run.
"""
import json
import os
import subprocess

import pytest
import tracer
from backup_kit import Remote, numbers, only_record, problems, run
from backup_world import flip
from capture_world import Far
from conftest import BINARY
from mutation_client import Client
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.costly


def largest_file(tree):
    return max(tree.glob("engine/data/store/*/*/*/*.bin"), key=lambda path: path.stat().st_size)


def test_a_renamed_part_is_shared_unless_its_copy_is_damaged(server, workdir):
    def mutate_and_back_up():
        """A project's deletion is a mutation, which renames every part."""
        other = Client(server)
        other.capture()
        server.settle()
        other.delete_project()
        return json.loads(server.cli("backup", place, "--json", check=0).stdout)

    site, place = Client(server), workdir / "backups"
    for _ in range(3):
        site.capture_all([{"event": "e", "timestamp": "2026-01-01T00:00:00Z",
                           "properties": {"p": os.urandom(20000).hex()}} for _ in range(20)])
    site.capture_all([{"event": "e", "distinct_id": "ann"}])
    server.settle()
    server.cli("person", "erase", site.name, "ann", "--yes", check=0)  # it merges the day into one part
    mutate_and_back_up()
    second = mutate_and_back_up()
    old, new = (largest_file(place / f"tree-00000{number}") for number in (1, 2))
    assert old.parent.name != new.parent.name and old.samefile(new) and second["kept_bytes"] > 1_000_000
    run("verify", "--backup", place)

    flip(new)
    run("verify", "--backup", place, "--number", 2, code=3)
    assert ("backup_impaired", "local") not in problems(server)
    mutate_and_back_up()
    assert ("backup_impaired", "local") in problems(server)
    assert not largest_file(place / "tree-000003").samefile(new)
    run("restore", place, "--data", workdir / "restored", "--verify")


@pytest.fixture
def stopped(server):
    """A data directory whose largest part has several mebibytes, and does not change any more."""
    site = Client(server)
    for _ in range(3):
        site.capture_all([{"event": "e", "properties": {"p": os.urandom(40000).hex()}} for _ in range(10)])
    server.settle()
    Far(server).ask("OPTIMIZE TABLE tallyman.events_v2 FINAL")
    assert server.stop() == 0
    assert largest_file(server.data).stat().st_size > 1 << 20
    return server.data


def count_reads(workdir, files, *arguments):
    """How often a backup reads each of these files, which have one size."""
    trace = workdir / "trace"
    subprocess.run([*tracer.wrapper(trace, paths=files, calls="read,pread64"), "-y", BINARY, "backup", *arguments],
                   check=True, timeout=HANG_SECONDS)
    wait_for(lambda: all(call.end is not None for call in tracer.parse(trace)))
    size = files[0].stat().st_size
    return [sum(call.result for call in tracer.parse(trace) if f"<{file}>" in call.args) / size for file in files]


def test_an_unchanged_part_and_its_copy_are_read_once_and_both_are_checked(stopped, workdir):
    def back_up(code=0):
        result = run("backup", place, "--data", stopped, code=code)
        return result.stdout + result.stderr

    def copy(number):
        return place / f"tree-{number:06}" / original.relative_to(stopped)

    place, original = workdir / "backups", largest_file(stopped)
    back_up()
    assert count_reads(workdir, [original, copy(1), copy(2)], place, "--data", stopped) == [1, 1, 0]
    assert copy(2).samefile(copy(1))

    last_byte = original.stat().st_size - 1
    for number, at in (2, 0), (3, last_byte):
        flip(original, at)
        assert f"part {original.parent.name} of events_v2 is damaged" in back_up(code=3)
        flip(original, at)
        assert numbers(place)[-1] == number
        run("verify", "--backup", place, "--number", number)

        flip(copy(number), at)
        back_up()
        assert copy(number + 1).read_bytes() == original.read_bytes() != copy(number).read_bytes()
        assert f"was copied again: {copy(number).relative_to(place)};" in only_record(stopped).read_text()
        run("verify", "--backup", place, "--number", number + 1)

    # The same damage in both leaves them equal.
    flip(original)
    flip(copy(4))
    assert "is damaged" in back_up(code=3)
    flip(original)

    # The backup has this content too, under another name, so its copy is shared.
    victim, other = (original.with_name(f"skp_idx_i_{name}.idx2") for name in ("time", "arrival"))
    assert victim.stat().st_size == other.stat().st_size and victim.read_bytes() != other.read_bytes()
    back_up()
    victim.write_bytes(other.read_bytes())
    assert "is damaged" in back_up(code=3)


def test_a_full_run_to_a_bucket_checks_an_unchanged_part(stopped, minio, workdir):
    """The local copy is a second name of the original. It is read to check it, and for the hashes of its blocks."""
    remote, original = Remote(minio, workdir), largest_file(stopped)
    remote.backup(stopped)
    copies = [stopped / f"offsite/copy/tree-00000{number}" / original.relative_to(stopped) for number in (1, 2)]
    assert sum(count_reads(workdir, [original, *copies], *remote.args(), "--data", stopped)) == 2
    flip(original)
    assert "is damaged" in remote.fails(stopped, code=3)
    assert remote.numbers() == [1, 2]
    remote.restore()

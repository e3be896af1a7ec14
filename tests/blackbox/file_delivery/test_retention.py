"""The current retention decides when a local copy is deleted, and the destination is checked first."""

import contextlib
import json
import os
import random
import shutil
import sqlite3

import pytest
from fake_archive import Fault
from file_delivery import running
from warc_packages import warc_files
from mutation_client import delete_as_in_earlier_releases
from waiting import wait_for
from file_steps import change, delivered, problems

pytestmark = [pytest.mark.integration, pytest.mark.no_engine]


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with running(tmp_path_factory.mktemp("retention")) as started:
        yield started


@contextlib.contextmanager
def stopped(world, database):
    assert world.server.stop() == 0
    with contextlib.closing(sqlite3.connect(world.data / database)) as db, db:
        yield db
    world.server.start()


def rebuild_index(world):
    assert world.server.stop() == 0
    for path in world.data.glob("delivery.sqlite*"):
        path.unlink()
    world.server.start()


def test_a_change_applies_to_delivered_files_in_both_directions(world):
    place = world.directory_project("--retention=1h")
    file = delivered(world, place, b"x" * 700)
    before = world.local(file)["purge_after"]
    assert "now    0 (0 bytes)\n  later  1 (700 bytes)" in change(world, place, "--retention=2h")
    wait_for(lambda: world.local(file)["purge_after"] > before)
    assert "later  0 " in change(world, place, "--retention=")
    wait_for(lambda: "purge_after" not in world.local(file))
    wait_for(lambda: "now    1 (700 bytes)" in change(world, place, "--retention=1s", "--dry-run"))
    assert json.loads(world.cli("project", "show", place.name, "--json").stdout)["artifacts"]["retention"] is None
    assert "now    1 (700 bytes)" in change(world, place, "--retention=1s")
    world.wait_purged(file)
    refused = world.server.cli("park", "retry", file.id, check=1)
    assert "local copy was deleted" in refused.stderr and "tallyman put" in refused.stderr


def test_a_retention_from_the_release_deletes_nothing_until_it_is_set_again(world):
    places = [world.directory_project(), world.directory_project("--retention=1h")]
    files = [delivered(world, place) for place in places]
    scheduled = [world.local(file) for file in files]
    with stopped(world, "tallyman.sqlite") as db:  # as version 0.1.0 stores `project set --retention 1s`
        for place in places:
            db.execute("""UPDATE artifact_projects SET settings = '{"retention":"1s"}' WHERE directory = ?""",
                       (str(place),))
    change(world, places[0], "--require-checksum", "--no-require-key")
    world.wait_purged(world.accept(places[0], name="a.bin"))
    assert [world.local(file) for file in files] == scheduled and all(copy["present"] for copy in scheduled)
    for place in places:
        assert "now    1 " in change(world, place, "--retention=1s")
    for file in files:
        world.wait_purged(file)


def test_a_missing_changed_or_unreachable_copy_keeps_the_local_one(world):
    place, unmounted = world.directory_project(), world.directory_project("--consumers-remove")
    missing, changed = delivered(world, place, b"first"), delivered(world, place, b"first")
    unreachable = [delivered(world, unmounted) for _ in range(2)]
    shutil.rmtree(place / missing.id)
    (place / changed.id / "a.bin").write_bytes(b"other")
    away = unmounted.rename(world.workdir / "away")
    for project in place, unmounted:
        change(world, project, "--retention=1s")
    world.wait_kept(missing, "is missing")
    world.wait_kept(changed, "has changed")
    for file in unreachable:
        world.wait_kept(file, "cannot be checked")
    detail = "1 local file (5 bytes) kept past the retention"
    assert problems(world, place) == {"file_copy_missing": detail, "file_copy_changed": detail}
    assert list(problems(world, unmounted)) == ["file_purge_blocked"]
    listed = world.cli("park", "list", "--kept", "--project", place.name).stdout
    assert missing.id in listed and "has changed" in listed and unreachable[0].id not in listed

    change(world, place, "--consumers-remove")
    away.rename(unmounted)
    for file in missing, *unreachable:
        world.wait_purged(file)
    assert not (place / missing.id).exists()
    world.cli("park", "retry", "--all", "--kept", "--project", place.name)
    world.wait_state(changed, "parked")
    assert (place / changed.id / "a.bin").read_bytes() == b"other"
    (place / changed.id / "a.bin").unlink()
    world.cli("park", "retry", changed.id)
    world.check_delivered(changed, place)
    assert problems(world, place) == problems(world, unmounted) == {}


def test_a_retry_sends_a_lost_merged_package_to_the_current_destination(world):
    contents = [content for content, _, _ in warc_files(random.Random(1), world.workdir, 2)]
    size = sum(map(len, contents))
    old = world.directory_project("--packager=mergewarc", f"--package-target={size}", f"--package-trigger={size}",
                                  "--package-max-wait=1h")
    files, new = [world.accept(old, content) for content in contents], world.new_directory()
    world.wait_state(files[0], "verified")
    feed = f"/api/v1/deliveries?state=verified&project={old.name}"
    cursor = world.server.get(feed, unix=True).json["next_after"]
    (payload,) = [path.read_bytes() for path in old.glob("*/*.warc.zst")]
    shutil.rmtree(old)
    assert f"2 ({2 * size} bytes)" in change(world, old, "--directory", new, "--retention=1s")
    for file in files:
        world.wait_kept(file, "cannot be checked")
    assert "sent again only if" in world.cli("park", "retry", files[1].id).stdout
    for file in files:
        world.wait_purged(file)
    assert [path.read_bytes() for path in new.glob("*/*.warc.zst")] == [payload]
    assert len(world.server.get(f"{feed}&after={cursor}", unix=True).json["deliveries"]) == 1


def test_the_archive_is_checked_too(world):
    project = world.archive_project()
    missing, unreachable = world.accept(project), world.accept(project)
    for file in missing, unreachable:
        world.wait_state(file, "verified")
    del world.archive.items[missing.item]
    world.archive.faults.append(Fault(on="METADATA", item=unreachable.item, status=500, body=b"error"))
    change(world, project, "--retention=1s")
    world.wait_kept(missing, "is missing")
    world.wait_kept(unreachable, "cannot be checked")
    world.cli("park", "retry", "--all", "--kept", "--project", project.name)
    for file in missing, unreachable:
        world.wait_purged(file)
        world.is_there(file)
    assert world.puts(unreachable) == ["manifest", "payload"]


def test_an_item_that_the_archive_cannot_read_is_not_taken_for_collected(world):
    project = world.archive_project(consumers_remove=True)
    offline, deleted = world.accept(project), world.accept(project)
    for file in offline, deleted:
        world.wait_state(file, "verified")
    world.archive.offline.add(offline.item)
    world.archive.faults.append(Fault(on="METADATA", item=deleted.item, status=200, times=1000,
                                      body=b'{"errcode":104,"error":"Item was deleted"}'))
    change(world, project, "--retention=1s")
    world.wait_kept(offline, "cannot be checked: cannot check the item: the Archive cannot read it now (error 102)")
    world.wait_purged(deleted)


def test_kept_copies_are_logged_without_a_status_request(world):
    place = world.directory_project()
    file = delivered(world, place)
    shutil.rmtree(place / file.id)
    change(world, place, "--retention=1s")
    world.wait_kept(file, "is missing")
    assert world.server.stop() == 0  # the next report would otherwise be a minute away
    world.server.start()
    wait_for(lambda: f"file_copy_missing: {place.name}: " in world.server.log)
    change(world, place, "--consumers-remove")
    world.wait_purged(file)


def test_a_project_that_an_earlier_release_deleted_keeps_its_last_settings(world):
    place, consumed = world.directory_project("--retention=1h"), world.directory_project()
    kept, gone = delivered(world, place), delivered(world, consumed)
    shutil.rmtree(consumed / gone.id)
    world.cli("sinks", "pause")
    change(world, place, "--retention=")
    change(world, consumed, "--retention=1s", "--consumers-remove")
    for project in place, consumed:
        delete_as_in_earlier_releases(world.server, project.name)
    world.cli("project", "create", place.name, "--no-require-key", "--directory", place)
    assert "now    0 (0 bytes)\n  later  0 " in change(world, place, "--retention=1s")
    assert world.local(gone)["present"]
    world.cli("sinks", "resume")
    world.wait_purged(gone)
    rebuild_index(world)
    world.wait_state(kept, "verified")
    assert world.local(kept) == {"present": True, "size_bytes": kept.size}

    record = world.data / "deleted-projects" / f"{place.name}.retention"
    original = record.read_bytes()
    record.write_bytes(original[:-3])
    assert "retention is damaged" in world.server.cli("verify", check=3).stdout
    record.write_bytes(original)


def test_a_purge_does_not_empty_other_hard_links(world):
    place = world.directory_project()
    file = delivered(world, place)
    (place / file.id / "a.bin").unlink()
    os.link(world.data / "uploads" / file.id, place / file.id / "a.bin")  # as a deduplication tool does
    change(world, place, "--retention=1s")
    world.wait_purged(file)
    assert (place / file.id / "a.bin").read_bytes() == file.content


def test_a_proof_alone_does_not_replace_the_check(world):
    """A backup, or a crash, can leave a proof beside the whole local copy."""
    place = world.directory_project()
    file = delivered(world, place)
    package = world.delivery(file)["package"]["package_id"]
    saved = {path: path.read_bytes() for folder in ("uploads", "packages")
             for path in (world.data / folder).iterdir() if path.name.startswith((file.id, package))}
    change(world, place, "--retention=1s")
    world.wait_purged(file)
    with stopped(world, "delivery.sqlite") as db:
        db.execute("UPDATE packages SET purged_at = NULL WHERE package_id = ?", (package,))
        for path, content in saved.items():
            path.write_bytes(content)
        shutil.rmtree(place / file.id)
    world.wait_kept(file, "is missing")
    assert not (world.data / "proofs" / f"{package}.json").exists()
    world.cli("park", "retry", file.id)
    world.wait_purged(file)
    world.check_delivered(file, place)

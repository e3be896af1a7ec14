"""After a restore, directory destinations are checked again."""
import shutil
from types import SimpleNamespace

import pytest
from file_delivery import running
from file_steps import change, delivered, problems, restore
from folder_sender import FolderSender
from mutation_client import delete_as_in_earlier_releases
from waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.no_engine]


@pytest.fixture
def world(workdir):
    with running(workdir) as started:
        yield started


def test_missing_files_are_delivered_again(world):
    place, absent, deleted = (world.directory_project() for _ in range(3))
    lost, intact, changed = (delivered(world, place) for _ in range(3))
    homeless, unwanted = delivered(world, absent), delivered(world, deleted)
    delete_as_in_earlier_releases(world.server, deleted.name)
    assert "files to look for in directory destinations: 5" in restore(world)
    for folder in place / lost.id, absent, deleted / unwanted.id:
        shutil.rmtree(folder)
    (place / changed.id / "a.bin").write_bytes(b"other")
    written = (place / intact.id / "a.bin").stat().st_mtime_ns
    world.server.start()
    world.cli("sinks", "resume")

    world.wait_kept(changed, "has changed")
    world.wait_kept(homeless, "cannot be checked")
    assert list(problems(world, absent)) == ["file_purge_blocked"]
    absent.mkdir()
    for file, directory in (lost, place), (homeless, absent):
        wait_for((directory / file.id / "a.bin").exists)
        world.check_delivered(file, directory)
    assert list(problems(world, place)) == ["file_copy_changed"] and problems(world, absent) == {}
    assert (place / intact.id / "a.bin").stat().st_mtime_ns == written and not any(deleted.iterdir())


def test_a_file_that_consumers_may_have_removed_is_kept_until_a_review(world):
    place = world.directory_project("--consumers-remove")
    lost, collected, present = (delivered(world, place, b"12345") for _ in range(3))
    world.cli("sinks", "pause")
    change(world, place, "--retention=1s")
    restore(world)
    for file in lost, collected:
        shutil.rmtree(place / file.id)
    world.cli("sinks", "resume", "--reviewed")  # nothing has been reported yet, so this confirms nothing
    world.server.start()
    world.wait_purged(present)
    assert world.server.stop() == 0
    world.server.start()
    world.wait_purged(world.accept(place, name="a.bin"))
    for file in lost, collected:
        world.wait_kept(file, "is missing")
    assert problems(world, place) == {
        "file_copy_missing": "2 local files (10 bytes) not confirmed at the destination since a restore or a change "
                             "of disk"}
    assert lost.id in world.cli("park", "list", "--kept").stdout

    world.cli("park", "retry", lost.id)
    world.cli("sinks", "resume", "--reviewed")
    for file in lost, collected:
        world.wait_purged(file)
    assert (place / lost.id / "a.bin").read_bytes() == lost.content and not (place / collected.id).exists()
    assert problems(world, place) == {}


def test_a_verified_put_fails_for_a_missing_file_until_the_operator_decides(world):
    place = world.directory_project("--consumers-remove")
    sender = FolderSender(world, place.name, world.workdir, {"lost": b"1", "collected": b"2", "present": b"3"})
    ids = sender.send("--verified")
    restore(world)
    for name in "lost", "collected":
        shutil.rmtree(place / ids[name])
    world.server.start()
    world.cli("sinks", "resume")
    for name in "lost", "collected":
        world.wait_kept(SimpleNamespace(id=ids[name], content=(sender.folder / name).read_bytes()), "is missing")
    assert sender.send("--verified", code=1) == ids | {"lost": "failed", "collected": "failed"}

    world.cli("park", "retry", ids["lost"])
    wait_for((place / ids["lost"] / "lost").exists)
    assert sender.send("--verified", code=1) == ids | {"collected": "failed"}
    world.cli("sinks", "resume", "--reviewed")
    wait_for(lambda: problems(world, place) == {})
    assert sender.send("--verified") == ids and not (place / ids["collected"]).exists()


def test_a_verified_put_doubts_a_missing_file_whose_local_copy_is_gone(world):
    place = world.directory_project("--consumers-remove", "--retention=1s")
    sender = FolderSender(world, place.name, world.workdir, {"missing": b"1", "present": b"2"})
    ids = sender.send("--verified")
    for id in ids.values():
        world.wait_purged(SimpleNamespace(id=id))
    shutil.rmtree(place / ids["missing"])
    assert sender.send("--verified") == ids

    restore(world)
    world.server.start()
    world.cli("sinks", "resume")
    assert sender.send("--verified", code=1) == ids | {"missing": "failed"} and "--again" in sender.message
    world.cli("sinks", "resume", "--reviewed")
    wait_for(lambda: sender.run("put", place.name, *sender.server_options, "--verified", sender.folder).returncode == 0)
    assert sender.send("--verified") == ids and problems(world, place) == {}

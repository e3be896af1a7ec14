"""Backups and file destinations notice a disk that is not mounted, and nothing else."""
import datetime
import shutil
import subprocess
import time
from types import SimpleNamespace

import pytest
from backup_kit import problems
from file_delivery import running
from file_steps import delivered, problems as problems_of, restore
from file_systems import mounts  # noqa: F401
from folder_sender import FolderSender
from tracer import wrapper
from waiting import wait_for

pytestmark = [pytest.mark.privileged, pytest.mark.no_engine]
ABSENT = "on another disk than at its last use"


@pytest.fixture
def world(mounts, workdir):  # noqa: F811
    with running(workdir) as started:
        started.mounts = mounts
        yield started


def collect(place):
    for folder in place.iterdir():
        shutil.rmtree(folder)


def wait_absent(world, file):
    wait_for(lambda: ABSENT in str(world.delivery(file)))


@pytest.mark.parametrize("kind", ["ext4", "xfs"])
@pytest.mark.parametrize("names", [["", ""], ["backups", "backups"], ["monday", "tuesday"]],
                         ids=["top", "below", "dated"])
def test_a_backup_needs_its_disk(mounts, server, workdir, kind, names):  # noqa: F811
    below = mounts.mount(workdir / "below", mounts.image("below", kind))
    image = mounts.image("disk", kind)
    point = mounts.mount(below / "point", image)
    first, second = (point / name for name in names)
    server.cli("backup", first, check=0)
    mounts.unmount(point)
    for _ in range(2):
        message = server.cli("backup", second, check=1).stderr
        assert ABSENT in message and "--replace" in message and not any(point.iterdir())
    wait_for(lambda: ("backup_failing", "local") in problems(server))

    mounts.mount(point, image)
    mounts.renumber(point, image)
    subprocess.run(["find", point, "-mindepth", "1", "-delete"], check=True)  # as by a script that archives each backup
    server.cli("backup", second, check=0)

    mounts.unmount(point)
    server.cli("backup", second, "--replace", check=0)
    subprocess.run(["find", point, "-mindepth", "1", "-delete"], check=True)
    server.cli("backup", second, check=0)


@pytest.mark.parametrize("kind", ["ext4", "xfs"])
def test_a_volume_of_a_container_is_absent_although_it_is_a_mount_point(mounts, server, workdir, kind):  # noqa: F811
    host = mounts.mount(workdir / "host", mounts.image("host", kind))
    point = mounts.mount(host / "point", mounts.image("disk", kind))
    volume = mounts.mount(workdir / "volume", point, "--bind")
    server.cli("backup", volume, check=0)
    for path in volume, point:
        mounts.unmount(path)
    mounts.mount(volume, point, "--bind")
    assert ABSENT in server.cli("backup", volume, check=1).stderr


@pytest.mark.parametrize("kind", ["ext4", "tmpfs"])
def test_nothing_below_a_mount_point_hides_that_its_disk_is_absent(mounts, server, workdir, kind):  # noqa: F811
    point, copies = workdir / "point", workdir / "copies"
    point.mkdir()
    server.cli("backup", point / "backups", check=0)
    shutil.copytree(point, copies)
    for name in "new", "larger":
        mounts.mount(point, *(["tmpfs", "-t", "tmpfs"] if kind == "tmpfs" else [mounts.image(name)]))
        shutil.copytree(copies, point, dirs_exist_ok=True)
        server.cli("backup", point / "backups", check=0)
        mounts.unmount(point)
        for folder in "backups", "2027/01/08":
            (point / folder).mkdir(parents=True, exist_ok=True)
            assert "nothing is mounted" in server.cli("backup", point / folder, check=1).stderr
    server.cli("backup", workdir / "point2", check=0)
    server.cli("backup", point / "backups", "--replace", check=0)
    server.cli("backup", point / "2027/01/08", check=0)


def test_leftovers_below_a_mount_point_take_no_files(world):
    place, image = world.workdir / "films", world.mounts.image("disk")
    place.mkdir()
    world.cli("project", "create", "films", "--directory", place, "--no-require-key")
    delivered(world, place)
    world.mounts.mount(place, image)
    (place / "copied").touch()
    delivered(world, place)
    world.mounts.unmount(place)
    file = world.accept(place, name="a.bin")
    wait_absent(world, file)
    assert "project set --directory" in str(world.delivery(file)) and not (place / file.id).exists()
    world.mounts.mount(place, image)
    world.cli("park", "retry", file.id)
    world.check_delivered(file, place)


def overlay(mounts, point):  # noqa: F811
    layers = {name: mounts.workdir / name for name in ("lowerdir", "upperdir", "workdir")}
    for path in layers.values():
        path.mkdir()
    options = ",".join(f"{name}={path}" for name, path in layers.items())
    return mounts.mount(point, "overlay", "-t", "overlay", "-o", options)


def test_a_containers_own_layer_takes_no_backup_and_no_file(world):
    place = world.workdir / "films"
    place.mkdir()
    world.cli("project", "create", "films", "--directory", place, "--no-require-key")
    overlay(world.mounts, place)
    for options in [], ["--replace"]:
        assert "use a volume" in world.server.cli("backup", place / "backups", *options, check=1).stderr
    wait_for(lambda: ("backup_failing", "local") in problems(world.server))
    refused = world.server.cli("project", "create", "other", "--directory", place)
    assert refused.returncode != 0 and "use a volume" in refused.stderr
    file = world.accept(place, name="a.bin")
    wait_for(lambda: "use a volume" in str(world.delivery(file)))
    assert not any(place.iterdir())


def test_data_on_an_overlay_may_have_backups_and_destinations_beside_it(mounts, make_server, workdir):  # noqa: F811
    root = overlay(mounts, workdir / "root")
    server = make_server(name="root/data")
    (root / "films").mkdir()
    server.cli("project", "create", "films", "--directory", root / "films", check=0)
    server.cli("backup", root / "backups", check=0)


def test_files_wait_for_their_disk(world):
    image = world.mounts.image("disk")
    place = world.mounts.mount(world.workdir / "films", image)
    world.cli("project", "create", "films", "--directory", place, "--no-require-key")
    world.mounts.unmount(place)
    world.cli("project", "set", "films", "--directory", place)
    file = world.accept(place, name="a.bin")
    wait_absent(world, file)
    assert not any(place.iterdir())
    wait_for(lambda: "mount its disk" in str(world.server.get("/api/v1/status", unix=True).json["problems"]))
    world.mounts.mount(place, image)
    world.cli("park", "retry", file.id)
    world.check_delivered(file, place)

    world.mounts.unmount(place)
    file = world.accept(place, name="a.bin")
    wait_absent(world, file)
    (place / "new-disk").touch()
    world.cli("project", "set", "films", "--directory", place)
    world.cli("park", "retry", file.id)
    world.check_delivered(file, place)
    (place / "new-disk").unlink()
    collect(place)
    delivered(world, place)


@pytest.mark.parametrize("name", ["", "below"])
def test_the_remedy_fills_a_new_disk(world, name):
    point = world.mounts.mount(world.workdir / "films", world.mounts.image("old"))
    place = point / name
    place.mkdir(exist_ok=True)
    world.cli("project", "create", place.name, "--directory", place, "--no-require-key")
    earlier = delivered(world, place)
    world.mounts.unmount(point)
    waiting = world.accept(place, name="a.bin")
    wait_for(lambda: "mount its disk" in str(world.delivery(waiting)))
    assert "then gets the earlier files" in str(world.delivery(waiting))

    world.mounts.mount(point, world.mounts.image("new"))
    place.mkdir(exist_ok=True)
    (place / "new-disk").touch()
    world.cli("park", "retry", waiting.id)
    wait_for((place / earlier.id).exists)
    for file in waiting, earlier:
        world.check_delivered(file, place)


@pytest.mark.parametrize("restarts", [False, True])
def test_a_new_disk_gets_the_local_copies_without_an_upload(world, restarts):
    place = world.mounts.mount(world.workdir / "films", world.mounts.image("old"))
    world.cli("project", "create", "films", "--directory", place, "--no-require-key")
    elsewhere = world.directory_project()
    kept, deleted, other = delivered(world, place), delivered(world, place), delivered(world, elsewhere)
    world.cli("artifact", "delete", deleted.id, "--yes")
    collect(elsewhere)
    if restarts:
        assert world.server.stop() == 0
    world.mounts.unmount(place)
    world.mounts.mount(place, world.mounts.image("new"))
    shutil.rmtree(place / "lost+found", ignore_errors=True)
    if restarts:
        world.server.start()
    wait_for(lambda: "create any file in it" in problems_of(world, place).get("files_held", ""))
    assert not any(place.iterdir())

    (place / "new-disk").touch()
    wait_for((place / kept.id).exists)
    world.check_delivered(kept, place)
    wait_for(lambda: ("files_held", "films") not in problems(world.server))
    assert not (place / deleted.id).exists() and not (elsewhere / other.id).exists()


def name_directory_before_delivery_starts(world, directory):
    world.server.args.append("--no-deliver")
    world.server.start()
    world.cli("project", "set", "films", "--directory", directory)
    assert world.server.stop() == 0
    world.server.args.remove("--no-deliver")


def test_a_new_disk_is_noticed_after_its_directory_is_named_with_a_final_slash(world):
    place = world.mounts.mount(world.workdir / "films", world.mounts.image("old"))
    world.cli("project", "create", "films", "--directory", place, "--no-require-key")
    file = delivered(world, place)
    wait_for(lambda: len(list((world.data / "disks").glob("[!.]*"))) == 2, "both records of the disk")
    assert world.server.stop() == 0
    world.mounts.unmount(place)
    world.mounts.mount(place, world.mounts.image("new"))
    (place / "new-disk").touch()
    name_directory_before_delivery_starts(world, f"{place}/")
    world.server.start()
    wait_for((place / file.id).exists)
    world.check_delivered(file, place)


@pytest.mark.parametrize("case", ["plain", "slow check", "named with a slash", "moved to a subfolder"])
def test_a_new_disk_is_not_taken_for_consumers_that_removed_everything(world, case):
    place = world.mounts.mount(world.workdir / "films", world.mounts.image("old"))
    world.cli("project", "create", "films", "--directory", place, "--no-require-key", "--consumers-remove")
    file = delivered(world, place)
    world.cli("sinks", "pause")
    world.cli("project", "set", "films", "--retention", "1s")
    due = datetime.datetime.fromisoformat(wait_for(lambda: world.local(file).get("purge_after")))
    wait_for(lambda: time.time() > due.timestamp() + 1, "a purge that is due")
    assert world.server.stop() == 0
    world.mounts.unmount(place)
    world.mounts.mount(place, world.mounts.image("new"))
    (place / "v2").mkdir()
    if case == "slow check":  # the disk is noticed while the file is being looked for
        world.server.wrapper = wrapper(world.workdir / "trace", "openat:delay_exit=1000000",
                                       paths=[place / file.id / file.name], calls="openat")
    elif case != "plain":
        name_directory_before_delivery_starts(world, f"{place}/" if "slash" in case else place / "v2")
    world.cli("sinks", "resume")
    world.server.start()
    wait_for(lambda: "change of disk" in problems_of(world, place).get("file_copy_missing", "")
             or world.local(file).get("purged_at"))
    assert not world.local(file).get("purged_at")
    world.wait_kept(file, "is missing")
    world.cli("sinks", "resume", "--reviewed")
    world.wait_purged(file)


def test_a_disk_that_is_replaced_before_the_first_round_of_checks_is_noticed(world):
    assert world.server.stop() == 0
    world.server.env["TALLYMAN_DELIVERY_BACKOFF_MS"] = "60000"  # also the time between two rounds
    world.server.start()
    delivered(world, world.directory_project())  # the round at the start is over
    place = world.mounts.mount(world.workdir / "films", world.mounts.image("old"))
    world.cli("project", "create", "films", "--directory", place, "--no-require-key", "--consumers-remove")
    sender = FolderSender(world, "films", world.workdir, {"a": b"first"})
    file = SimpleNamespace(id=sender.send("--verified")["a"])
    world.mounts.unmount(place)
    world.mounts.mount(place, world.mounts.image("new"))
    (place / "new-disk").touch()
    delivered(world, place)
    world.cli("project", "set", "films", "--retention", "1s")
    wait_for(lambda: "is on a new disk" in world.server.log or world.local(file).get("purged_at"))
    assert (world.data / "uploads" / file.id).read_bytes() == b"first"

    assert sender.send("--verified", code=1) == {"a": "failed"} and "change of disk" in sender.message


@pytest.mark.parametrize("has_copy", [True, False])
@pytest.mark.parametrize("is_noticed", [True, False])
def test_consumers_excuse_no_file_for_a_verified_put_while_its_disk_is_absent_or_new(world, has_copy, is_noticed):
    assert world.server.stop() == 0
    world.server.env["TALLYMAN_DELIVERY_BACKOFF_MS"] = "600000"  # only a start examines the disks
    world.server.start()
    old = world.mounts.image("old")
    place = world.mounts.mount(world.workdir / "films", old)
    world.cli("project", "create", "films", "--directory", place, "--no-require-key", "--consumers-remove",
              *[] if has_copy else ["--retention=1s"])
    sender = FolderSender(world, "films", world.workdir, {"a": b"first"})
    ids = sender.send("--verified")
    if not has_copy:
        world.wait_purged(SimpleNamespace(id=ids["a"]))
    collect(place)
    assert sender.send("--verified") == ids
    world.mounts.unmount(place)
    assert sender.send("--verified", code=1) == {"a": "failed"} and "mount the disk" in sender.message
    world.mounts.mount(place, old)
    assert sender.send("--verified") == ids

    world.mounts.unmount(place)
    world.mounts.mount(place, world.mounts.image("new"))
    (place / "new-disk").touch()
    if is_noticed:
        records = {path: path.read_text() for path in (world.data / "disks").iterdir()}
        assert world.server.stop() == 0
        world.server.start()
        wait_for(lambda: any(path.read_text() != text for path, text in records.items()))
    assert sender.send("--verified", code=1) == {"a": "failed"} and "change of disk" in sender.message
    again = sender.send("--verified", "--again")
    assert (place / again["a"] / "a").read_bytes() == b"first"
    if is_noticed:
        shutil.rmtree(place / again["a"])
        assert sender.send("--verified") == again


def test_an_absent_disk_is_not_taken_for_consumers_that_removed_everything(world):
    image = world.mounts.image("disk")
    place = world.mounts.mount(world.workdir / "films", image)
    world.cli("project", "create", "films", "--directory", place, "--no-require-key", "--consumers-remove")
    file = delivered(world, place)
    world.mounts.unmount(place)
    world.cli("project", "set", "films", "--retention", "1s")
    world.wait_kept(file, ABSENT)


@pytest.mark.parametrize("kind", ["ext4", "xfs", "tmpfs"])
def test_an_empty_directory_works_after_a_reboot_a_restore_and_a_move(world, kind):
    def new_disk(name):
        return ["tmpfs", "-t", "tmpfs"] if kind == "tmpfs" else [world.mounts.image(name, kind)]

    disk = new_disk("old")
    place = world.mounts.mount(world.workdir / "films", *disk)
    world.cli("project", "create", "films", "--directory", place, "--no-require-key", "--consumers-remove")
    delivered(world, place)
    collect(place)
    assert world.server.stop() == 0
    if kind == "tmpfs":
        world.mounts.unmount(place)
        world.mounts.mount(place, *disk)
    else:
        world.mounts.renumber(place, *disk)
    world.server.start()
    delivered(world, place)

    for moved in False, True:
        collect(place)
        restore(world)
        if moved:
            world.mounts.unmount(place)
            world.mounts.mount(place, *new_disk("new"))
        world.server.start()
        world.cli("sinks", "resume")
        delivered(world, place)


def test_a_directory_may_be_copied_to_another_disk_with_the_data(mounts, make_server, workdir):  # noqa: F811
    machine = mounts.mount(workdir / "machine", mounts.image("old"))
    server = make_server(name="machine/data")
    server.cli("backup", machine / "backup", check=0)
    server.stop()
    subprocess.run(["cp", "-a", server.data, workdir / "copy"], check=True)
    mounts.unmount(machine)
    mounts.mount(machine, mounts.image("new"))
    subprocess.run(["cp", "-a", workdir / "copy", server.data], check=True)
    server.cli("backup", machine / "backup", check=0)


def test_a_missing_parent_is_named_and_not_created(server, workdir):
    message = server.cli("backup", workdir / "2027/01/08", check=1).stderr
    assert "parent directory" in message and "mount its disk" in message and not (workdir / "2027").exists()

"""Small files are delivered in waves, which survive a dead mount, a kill and a power cut."""
import fcntl
import os
import re
import signal
import struct
import subprocess

import pytest
from conftest import BINARY
from deliver_world import World, arrived, control, tree, world  # noqa: F401 (fixtures)
from file_systems import mounts  # noqa: F401
from tracer import wrapper
from waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.no_engine]
FS_IOC_SHUTDOWN, WITHOUT_LOG_FLUSH = 0x8004587D, 2


def test_a_dead_mount_that_holds_a_whole_wave_holds_up_its_own_project_only(world):  # noqa: F811
    place, _ = world.destination("alpha"), world.destination("beta")
    hung = world.accept(*(b"%d" % n for n in range(20)))
    world.start("--concurrency", "0")
    for a in hung:
        world.until(a, "pending")
    assert world.end() == 0
    command = wrapper(world.workdir / "trace", "fsync:delay_enter=6000000", paths=[place], calls="fsync")
    with open(world.log_path, "ab") as log:
        world.process = subprocess.Popen([*command, BINARY, "deliver", "--data", world.data, "--stuck-ms", "400"],
                                         stdin=subprocess.DEVNULL, stderr=log)
    wait_for(lambda: world.log.count("has been stuck for") == 16, lambda: world.log)
    for a in world.accept(b"small", os.urandom(2**18), project="beta"):
        world.until(a, "verified")
    assert world.end(signal.SIGKILL) != 0
    world.start()
    world.all_verified()
    assert world.end() == 0


def interrupt_deliveries(site, place, after_each_kill):
    files = site.accept(*(os.urandom(100 * n) for n in range(150)))

    def logged():
        return set(re.findall(r"(\w{8}) is delivered and verified", site.log))

    for count in 1, 40, 80:
        site.start()
        wait_for(lambda: len(logged()) >= count, lambda: site.log)
        site.end(signal.SIGKILL)
        after_each_kill()
        there, reported = tree(place), logged()
        for a in files:
            state, attempts = site.row(a)[:2]
            assert state == "verified" or a.id[:8] not in reported
            assert state != "verified" or arrived(a, "a_file.bin").items() <= there.items()
            assert attempts or not (place / a.id).exists(), "the claim precedes the first byte"
    site.start()
    site.all_verified()
    assert site.end() == 0
    assert tree(place) == {name: content for a in files for name, content in arrived(a, "a_file.bin").items()}


def test_kills_during_waves_lose_nothing(world):  # noqa: F811
    interrupt_deliveries(world, world.destination("alpha"), lambda: None)


@pytest.mark.privileged
@pytest.mark.parametrize("kind", ["ext4", "xfs"])
def test_power_cuts_during_waves_lose_nothing(mounts, workdir, control, kind):  # noqa: F811
    images = {workdir / name: mounts.image(name, kind) for name in ("home", "disk")}
    home, disk = (mounts.mount(point, image) for point, image in images.items())
    site, place = World(home, control), disk / "place"
    site.log_path = workdir / "deliver.log"
    place.mkdir()
    site.point("alpha", place)
    accept = site.accept

    def accept_durably(*contents):
        files = accept(*contents)
        subprocess.run(["sync", "--file-system", home, disk], check=True)
        return files

    def drop_what_is_not_synced():
        for point, image in images.items():
            descriptor = os.open(point, os.O_RDONLY)
            fcntl.ioctl(descriptor, FS_IOC_SHUTDOWN, struct.pack("I", WITHOUT_LOG_FLUSH))
            os.close(descriptor)
            mounts.unmount(point)
            # Another test's mount namespace can hold the old file system for a moment, and `mount` would reuse it.
            wait_for(lambda: not subprocess.check_output(["losetup", "--associated", image]), "a free image")
            mounts.mount(point, image)

    site.accept = accept_durably
    try:
        interrupt_deliveries(site, place, drop_what_is_not_synced)
    finally:
        if site.process is not None:
            site.process.kill()
            site.process.wait()

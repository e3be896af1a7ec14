"""File systems that a test mounts in its own directory. Needs root."""
import contextlib
import subprocess

import pytest
from waiting import HANG_SECONDS, wait_for

IMAGE_MIB = {"ext4": 64, "xfs": 320, "btrfs": 512}


def run(*words):
    return subprocess.run(list(map(str, words)), capture_output=True, text=True, timeout=HANG_SECONDS)


class Mounts:
    def __init__(self, workdir):
        self.workdir, self.points = workdir, []

    def image(self, name, kind="ext4", mib=None):
        """An empty file system, without even a lost+found."""
        path = self.workdir / f"{name}.image"
        with open(path, "wb") as file:
            file.truncate((mib or IMAGE_MIB[kind]) << 20)
        made = run(f"mkfs.{kind}", "-q", *(["-m", 0] if kind == "ext4" else []), path)
        assert made.returncode == 0, made.stderr
        point = self.mount(self.workdir / f"{name}.new", path)
        with contextlib.suppress(FileNotFoundError):
            (point / "lost+found").rmdir()
        self.unmount(point)
        return path

    def mount(self, point, source, *options):
        point.mkdir(exist_ok=True)
        mounted = run("mount", *options, source, point)
        assert mounted.returncode == 0, mounted.stderr
        self.points.append(point)
        return point

    def unmount(self, point):
        wait_for(lambda: run("umount", point).returncode == 0, f"{point} to be unmounted")
        self.points.remove(point)

    def renumber(self, point, image):
        """Mounts the same disk under another device number, as a reboot can."""
        before = point.stat().st_dev
        attached = run("losetup", "--find", "--show", image)  # while the first device is still taken
        assert attached.returncode == 0, attached.stderr
        try:
            self.unmount(point)
            self.mount(point, attached.stdout.strip())
        finally:
            run("losetup", "--detach", attached.stdout.strip())  # takes effect at the unmount
        assert point.stat().st_dev != before


@pytest.fixture
def mounts(workdir):
    """Name it before `make_server`, so that the servers end first."""
    made = Mounts(workdir)
    yield made
    for point in made.points[::-1]:
        made.unmount(point)

"""The subvolumes of one Btrfs have their own device numbers, but share their free space."""
import os
import random

import pytest
from conftest import tallyman
from disk_site import MIB
from file_systems import mounts, run  # noqa: F401 (a fixture)
from waiting import wait_for

REFUSAL = "must stay free for capture"
pytestmark = pytest.mark.privileged


def subvolumes(mounts, name, *names):  # noqa: F811
    top = mounts.mount(mounts.workdir / name, mounts.image(name, "btrfs"))
    for each in names:
        assert run("btrfs", "subvolume", "create", top / each).returncode == 0
    return [top / each for each in names]


def test_another_subvolume_is_the_same_disk_and_another_btrfs_is_not(mounts, make_server, workdir):  # noqa: F811
    if "btrfs" not in open("/proc/filesystems").read() and run("modprobe", "btrfs").returncode != 0:
        pytest.skip("this kernel has no Btrfs")
    home, beside = subvolumes(mounts, "pool", "home", "beside")
    apart, = subvolumes(mounts, "other", "apart")
    assert home.stat().st_dev != beside.stat().st_dev
    server = make_server("--generation-bytes", "1MiB", "--min-free-bytes", "1", name=str(home / "data"))

    def disk():
        return server.get("/api/v1/status", unix=True).json["disk"]

    (workdir / "reel").write_bytes(random.Random(1).randbytes(24 * MIB))
    server.cli("sinks", "pause", check=0)
    for name, directory, reserved_mib in ("apart", apart, 0), ("beside", beside, 24):
        server.cli("project", "create", name, "--directory", str(directory), check=0)
        server.cli("put", str(workdir / "reel"), "--project", name, check=0)
        wait_for(lambda: disk()["file_reserve_bytes"] // MIB == reserved_mib)
    assert "one disk failure loses both" not in server.cli("backup", str(apart / "backup"), check=0).stdout
    assert "one disk failure loses both" in server.cli("backup", str(beside / "first"), check=0).stdout

    os.sync()
    space = os.statvfs(home)
    with open(home / "filler", "wb") as filler:
        os.posix_fallocate(filler.fileno(), 0, space.f_bavail * space.f_frsize - disk()["reserve_bytes"] - 8 * MIB)
    os.sync()
    assert REFUSAL in server.cli("backup", str(beside / "second"), check=1).stderr
    drill = tallyman("restore", str(apart / "backup"), "--data", str(beside / "drill"),
                     env={**os.environ, "TALLYMAN_DATA": str(server.data)})
    assert drill.returncode == 1 and REFUSAL in drill.stderr
    server.cli("backup", str(apart / "backup"), check=0)

"""An empty ext4 on the simulated cloud volume of bench/tools/slow_volume.c. It needs root."""

import contextlib
import os
import pathlib
import statistics
import subprocess
import time
from collections.abc import Iterator


def run(*command: object) -> str:
    return subprocess.run([str(word) for word in command], check=True, stdout=subprocess.PIPE, text=True).stdout


@contextlib.contextmanager
def slow_volume(build: pathlib.Path, folder: pathlib.Path) -> Iterator[pathlib.Path]:
    """Keeps its files in the folder, and yields the mount point."""
    if os.geteuid() != 0:
        raise SystemExit("the simulated volume needs root; STEPS='disk rates' measures only the real disk")
    image, device_file, mount_point = folder / "image", folder / "device", folder / "disk"
    mount_point.mkdir()
    device_file.touch()
    run("truncate", "--size=40G", image)
    run("mkfs.ext4", "-q", "-E", "lazy_itable_init=0,lazy_journal_init=0", image)
    with contextlib.ExitStack() as cleanup:
        run(build / "bench/slow_volume", image, device_file)
        cleanup.callback(run, "umount", "--lazy", device_file)
        device = pathlib.Path(run("losetup", "--find", "--show", "--direct-io=on", device_file).strip())
        cleanup.callback(run, "losetup", "--detach", device)
        for name, kib in ("max_sectors_kb", "256"), ("read_ahead_kb", "128"):
            pathlib.Path("/sys/block", device.name, "queue", name).write_text(kib)
        run("mount", device, mount_point)
        cleanup.callback(run, "umount", "--lazy", mount_point)
        yield mount_point


def write_operations(mount_point: pathlib.Path) -> int:
    """All that the volume has served, including those of the file system's journal."""
    return int(os.getxattr(mount_point.with_name("device"), "user.writes"))


def sync_seconds(folder: pathlib.Path) -> float:
    """The median time to overwrite 4 KiB and sync it."""
    samples = []
    with open(folder / "sync-probe", "wb", buffering=0) as file:
        for _ in range(300):
            began = time.monotonic()
            os.pwrite(file.fileno(), bytes(4096), 0)
            os.fdatasync(file.fileno())
            samples.append(time.monotonic() - began)
    return statistics.median(samples)

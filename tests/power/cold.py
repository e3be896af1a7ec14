"""Power cuts while a table is tiered, its parts move to S3, and a mutation rewrites them there."""
import os
import random
import subprocess
import sys

import device
import images

sys.path += [str(device.ROOT / "tests/blackbox"), str(device.ROOT / "tests/blackbox/support")]

from cold_tier import DISKS, TABLE, cold_flags, insert_old  # noqa: E402
from conftest import free_port  # noqa: E402
from engine_world import Engine  # noqa: E402
from real_minio import Minio, S3Relay  # noqa: E402
from waiting import wait_for  # noqa: E402

SUMMARY = f"SELECT count(), sum(cityHash64(uuid, event, raw)) FROM {TABLE} WHERE project = 'kept'"


def record(disk, flags):
    """Returns the rows' summary, and the flush counts before the move, after it and at the end."""
    engine = Engine(disk.point / "engine").start()
    try:
        engine.value(insert_old("kept", 1000, "2025-01-01"))
        engine.value(insert_old("kept", 1000, "2025-02-01") + " UNION ALL SELECT 'gone', generateUUIDv4(), "
                     "'2025-02-01', '', ''")
        expected = engine.value(SUMMARY)
        engine.stop()
        first = disk.flushes()
        engine.args += flags
        engine.start()
        wait_for(lambda: engine.value(DISKS) == "['cold']\n")
        # A later insert commits the file system's journal, and with it the removal of the local parts.
        engine.value(insert_old("gone", 1, "2099-01-01"))
        moved = disk.flushes()
        engine.value(f"ALTER TABLE {TABLE} DELETE WHERE project = 'gone' SETTINGS mutations_sync = 1")
        return expected, first, moved, disk.flushes()
    finally:
        engine.kill()


def check(fd, point, flags, expected):
    device.mount("ext4", fd, point)
    engine = Engine(point / "engine", *flags)
    try:
        assert engine.start().value(SUMMARY) == expected
    finally:
        engine.kill()
        device.umount(point)


def run(chosen, kind, recorder):
    if "LIBCHDB" not in os.environ:
        subprocess.run([device.ROOT / "scripts/engine"], check=True)
    place = chosen.inside / f"cold-{kind}"
    place.mkdir()
    device.make_image(kind, place / "base")
    with Minio(place / "minio", free_port()) as minio, S3Relay(minio) as relay:
        # All images share the bucket, so none may delete objects that another needs.
        relay.intercept = lambda request: (
            (204, {}, b"") if request.command == "DELETE" else
            (200, {}, b"<DeleteResult/>") if "?delete" in request.path else request.forward())
        flags = cold_flags(minio.bucket(), place, relay.url)
        disk = device.Device(kind, place / "base", place / "device", recorder, log=place / "log")
        try:
            if kind == "xfs":
                Engine(disk.point / "engine", *flags).start().stop()
                assert "synchronous writes" in (disk.point / "engine/cold-error").read_text()
                assert not (disk.point / "engine/cold-id").exists()
                return "refused"
            expected, first, moved, last = record(disk, flags)
        finally:
            disk.close()
        flushes = range(first, last)
        if chosen.images != "all":
            flushes = random.Random(chosen.seed).sample(flushes, min(len(flushes), int(chosen.images) // 4))
        flushes = sorted({*flushes, moved, last})
        log = images.Log(place / "log")
        builder = images.Builder(log, place / "base")
        for flush in flushes:
            with open(os.memfd_create("image"), "rb") as image:
                builder.make(images.Cut(log, chosen.seed, -flush), image.fileno())
                try:
                    check(image.fileno(), disk.point, flags, expected)
                except AssertionError as error:
                    raise AssertionError(f"flush {flush} of {first} to {last}, moved at {moved}") from error
    return f"{len(flushes)} images of {last - first} flushes kept every row"

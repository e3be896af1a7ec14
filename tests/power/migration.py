"""Power cuts while an events table in UUID order is copied and replaced."""
import os
import random
import subprocess
import sys

import device
import images

sys.path += [str(device.ROOT / "tests/blackbox"), str(device.ROOT / "tests/blackbox/support")]

from capture_world import Far  # noqa: E402
from conftest import Server, kill_with_children  # noqa: E402
from old_events import fill, summary  # noqa: E402

SMALL = ["--generation-bytes", "4MiB", "--disk-reserve-bytes", "1MiB"]


def serve(point, logs, *flags):
    server = Server(point / "data", *SMALL, *flags)
    server.log_path = logs / "serve.log"
    return server


def record(disk, logs):
    """Returns the rows' summary, and the flush counts before and after the migration."""
    server = serve(disk.point, logs, "--query-table", "off")
    try:
        server.start().settle()
        fill(Far(server).ask, 300)
        expected = summary(Far(server).ask)
        assert server.stop() == 0
        first = disk.flushes()
        server.args = SMALL
        server.start().settle()
        return expected, first, disk.flushes()
    finally:
        server.stop()


def check(kind, fd, point, logs, expected):
    device.mount(kind, fd, point)
    server = serve(point, logs)
    try:
        server.start().settle()
        assert server.get("/api/v1/query-table", unix=True).json == {"state": "ready"}
        assert summary(Far(server).ask) == expected
        assert server.stop() == 0
    finally:
        if server.process:
            kill_with_children(server.process)
        device.umount(point)


def run(chosen, kind, recorder):
    if "LIBCHDB" not in os.environ:
        subprocess.run([device.ROOT / "scripts/engine"], check=True)
    place = chosen.inside / f"migration-{kind}"
    place.mkdir()
    device.make_image(kind, place / "base")
    disk = device.Device(kind, place / "base", place / "device", recorder, log=place / "log")
    try:
        expected, first, last = record(disk, place)
    finally:
        disk.close()
    flushes = range(first, last)
    if chosen.images != "all":  # half of them near the end, where the tables are exchanged
        rng, count = random.Random(chosen.seed), min(len(flushes) // 5, int(chosen.images) // 8)
        flushes = sorted({*rng.sample(flushes, count), *rng.sample(flushes[-len(flushes) // 5:], count)})
    log = images.Log(place / "log")
    builder = images.Builder(log, place / "base")
    for flush in flushes:
        with open(os.memfd_create("image"), "rb") as image:
            builder.make(images.Cut(log, chosen.seed, -flush), image.fileno())
            try:
                check(kind, image.fileno(), disk.point, place, expected)
            except AssertionError as error:
                raise AssertionError(f"flush {flush} of {first} to {last}") from error
    return f"{len(flushes)} images of {last - first} flushes kept every row"

"""What two events a second cost: share of a core, bytes written a day, and inodes.

    [BASELINE=PROGRAM] python3 -m bench.workloads.small_site BUILD

scripts/bench lists the settings, and bench/README.md describes the method.
"""

import concurrent.futures
import os
import pathlib
import statistics
import sys
import time

from bench.peers.engine_server import Server, data_directory, serve
from bench.peers.slow_volume import slow_volume

SMOKE = os.environ.get("SMOKE", "0") != "0"
SECONDS = float(os.environ.get("SECONDS", 15 if SMOKE else 180))
RATE = float(os.environ.get("RATE", 2))
IDENTIFY = float(os.environ.get("IDENTIFY", 10))
WARMUP = float(os.environ.get("WARMUP", 5 if SMOKE else 90))
EVENTS = round(SECONDS * RATE)
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 5))
SAMPLES = 30


def inodes(directory: pathlib.Path) -> int:
    """os.walk skips a directory that disappears while it runs."""
    return sum(len(folders) + len(files) for _, folders, files in os.walk(directory))


def send(build: pathlib.Path, server: Server, seconds: float, seed: int = 1) -> None:
    server.capture(build, f"--events={round(seconds * RATE)}", f"--rate={RATE}", "--batch=1", "--conns=1",
                   f"--days={seconds / 86400}", f"--end={time.time() + seconds}", f"--identify={IDENTIFY}",
                   f"--seed={seed}")


def measure(build: pathlib.Path, server: Server) -> None:
    server.api("projects", {"id": "bench"})
    server.wait_until_idle()
    counts = []
    start, cpu, written = time.monotonic(), server.cpu_seconds(), server.written_bytes()
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        sender = pool.submit(send, build, server, SECONDS)
        while not sender.done():
            concurrent.futures.wait([sender], timeout=SECONDS / SAMPLES)
            counts.append(inodes(server.data))
        sender.result()
    sent = time.monotonic()
    cpu, written = server.cpu_seconds() - cpu, server.written_bytes() - written
    server.wait_until_delivered()
    delay = time.monotonic() - sent
    server.check_count(EVENTS)
    if written == 0:
        raise RuntimeError("this kernel or file system does not count written bytes in /proc/PID/io")

    # Peaks are compared, because the count rises and falls as old parts are removed.
    third = max(1, len(counts) // 3)
    growth = max(counts[-third:]) - max(counts[-2 * third:-third] or counts)
    seconds = sent - start
    print(f"events={EVENTS} seconds={seconds:.0f} core_percent={100 * cpu / seconds:.1f}",
          f"written_gib_per_day={written / seconds * 86400 / 2**30:.1f} inodes={counts[-1]} inodes_max={max(counts)}",
          f"inode_growth_per_minute={growth / (seconds / 3) * 60:.0f} last_event_delay_s={delay:.1f}")


def device_gib_per_day(build: pathlib.Path, program: str) -> float:
    """On a device of its own, so that the file system's journal counts."""
    with (data_directory(build) as data, slow_volume(build, data.parent.resolve()) as disk,
          serve(build, disk / "data", "--listen", "", program=program) as server):
        def written_bytes() -> int:
            device = disk.stat().st_dev
            counters = pathlib.Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text()
            return int(counters.split()[6]) * 512

        server.api("projects", {"id": "bench"})
        earlier: list[object] = []
        if not SMOKE:
            server.grow_wal(lambda: earlier.extend(server.api("projects/bench/events", {"events": [{"event": "e"}]})
                                                   for _ in range(100)))
        send(build, server, WARMUP, seed=2)
        before = written_bytes()
        send(build, server, SECONDS)
        written = written_bytes() - before
        server.wait_until_delivered()
        server.check_count(len(earlier) + EVENTS + round(WARMUP * RATE))
    return written / SECONDS * 86400 / 2**30


def compare_devices(build: pathlib.Path, baseline: str) -> None:
    """Only bytes are compared, so all servers run at once."""
    with concurrent.futures.ThreadPoolExecutor(2 * ROUNDS) as pool:
        results = list(pool.map(lambda program: device_gib_per_day(build, program), ["", baseline] * ROUNDS))
    ours, theirs = results[::2], results[1::2]
    ratios = [a / b for a, b in zip(ours, theirs)]
    print(f"device_gib_per_day={statistics.median(ours):.1f} baseline={statistics.median(theirs):.1f}",
          f"ratio={statistics.median(ratios):.2f} [{min(ratios):.2f}..{max(ratios):.2f}]")


def main(build: pathlib.Path) -> None:
    if "BASELINE" in os.environ:
        compare_devices(build, os.environ["BASELINE"])
        return
    with data_directory(build) as data, serve(build, data, "--listen", "") as server:
        measure(build, server)


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))

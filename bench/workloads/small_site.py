"""What two events a second cost a running site: share of a core, bytes written a day, and inodes.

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
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 3))
SAMPLES = 30


def inodes(directory: pathlib.Path) -> int:
    """os.walk skips a directory that disappears while it runs."""
    return sum(len(folders) + len(files) for _, folders, files in os.walk(directory))


def written_bytes(disk: pathlib.Path) -> int:
    device = disk.stat().st_dev
    counters = pathlib.Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text()
    return int(counters.split()[6]) * 512


def grow_wal(server: Server) -> int:
    """Returns the number of events that this took."""
    responses: list[object] = []
    if not SMOKE:
        server.grow_wal(lambda: responses.extend(server.api("projects/bench/events", {"events": [{"event": "e"}]})
                                                 for _ in range(100)))
    return len(responses)


def observe(server: Server, disk: pathlib.Path) -> dict[str, float]:
    """Sends no request, because polling would end the server's waits between inserts."""
    counts = []
    start, cpu, written = time.monotonic(), server.cpu_seconds(), written_bytes(disk)
    while time.monotonic() < start + SECONDS:
        time.sleep(SECONDS / SAMPLES)
        counts.append(inodes(server.data))
    seconds = time.monotonic() - start
    # Peaks are compared, because the count rises and falls as old parts are removed.
    third = max(1, len(counts) // 3)
    growth = max(counts[-third:]) - max(counts[-2 * third:-third] or counts)
    return {"core_percent": 100 * (server.cpu_seconds() - cpu) / seconds,
            "written_gib_per_day": (written_bytes(disk) - written) / seconds * 86400 / 2**30,
            "inodes_max": max(counts), "inode_growth_per_minute": growth / (seconds / 3) * 60}


def measure(build: pathlib.Path, program: str) -> dict[str, float]:
    """On a device of its own, so that the file system's journal counts."""
    seconds = (WARMUP + SECONDS) * 1.05
    events = round(seconds * RATE)
    with (data_directory(build) as data, slow_volume(build, data.parent.resolve()) as disk,
          serve(build, disk / "data", "--listen", "", program=program) as server,
          concurrent.futures.ThreadPoolExecutor(1) as pool):
        server.api("projects", {"id": "bench"})
        earlier = grow_wal(server)
        sender = pool.submit(server.capture, build, f"--events={events}", f"--rate={RATE}", "--batch=1", "--conns=1",
                             f"--days={seconds / 86400}", f"--end={time.time() + seconds}", f"--identify={IDENTIFY}")
        time.sleep(WARMUP)
        figures = observe(server, disk)
        sender.result()
        server.wait_until_delivered()
        server.check_count(earlier + events)
    return figures


def main(build: pathlib.Path) -> None:
    """The servers are nearly idle, so all rounds run at once."""
    programs = {"this": ""} | ({"baseline": os.environ["BASELINE"]} if "BASELINE" in os.environ else {})
    with concurrent.futures.ThreadPoolExecutor(len(programs) * ROUNDS) as pool:
        running = {name: [pool.submit(measure, build, program) for _ in range(ROUNDS)]
                   for name, program in programs.items()}
    results = {name: [future.result() for future in futures] for name, futures in running.items()}
    for name, rounds in results.items():
        print(name, *(f"{key}={statistics.median(each[key] for each in rounds):.1f}" for key in rounds[0]))
    if "baseline" in results:
        for key in "core_percent", "written_gib_per_day":
            ratios = [ours[key] / theirs[key] for ours, theirs in zip(results["this"], results["baseline"])]
            print(f"ratio {key}={statistics.median(ratios):.2f} [{min(ratios):.2f}..{max(ratios):.2f}]")


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))

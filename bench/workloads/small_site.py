"""What two events a second cost: share of a core, bytes written a day, and inodes.

    python3 -m bench.workloads.small_site BUILD

scripts/bench lists the settings, and bench/README.md describes the method.
"""

import concurrent.futures
import os
import pathlib
import sys
import time

from bench.peers.engine_server import Server, data_directory, serve

SMOKE = os.environ.get("SMOKE", "0") != "0"
SECONDS = float(os.environ.get("SECONDS", 15 if SMOKE else 180))
RATE = float(os.environ.get("RATE", 2))
IDENTIFY = float(os.environ.get("IDENTIFY", 10))
EVENTS = round(SECONDS * RATE)
SAMPLES = 30


def inodes(directory: pathlib.Path) -> int:
    """os.walk skips a directory that disappears while it runs."""
    return sum(len(folders) + len(files) for _, folders, files in os.walk(directory))


def measure(build: pathlib.Path, server: Server) -> None:
    server.api("projects", {"id": "bench"})
    server.wait_until_idle()
    counts = []
    start, cpu, written = time.monotonic(), server.cpu_seconds(), server.written_bytes()
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        sender = pool.submit(server.capture, build, f"--events={EVENTS}", f"--rate={RATE}", "--batch=1", "--conns=1",
                             f"--days={SECONDS / 86400}", f"--end={time.time() + SECONDS}", f"--identify={IDENTIFY}")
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


def main(build: pathlib.Path) -> None:
    with data_directory(build) as data, serve(build, data, "--listen", "") as server:
        measure(build, server)


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))

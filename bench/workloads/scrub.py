"""What removing deleted text from tallyman.sqlite costs: the event loop's longest pause, and capture's CPU and writes.

    [BASELINE=PROGRAM] python3 -m bench.workloads.scrub BUILD

scripts/bench lists the settings, and bench/README.md describes the method.
"""

import concurrent.futures
import functools
import os
import pathlib
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Callable

from bench.peers.engine_server import Server, data_directory, request, serve

SMOKE = os.environ.get("SMOKE", "0") != "0"
SIZES_MIB = [int(size) for size in os.environ.get("MIB", "2" if SMOKE else "25 250").split()]
EVENTS = int(os.environ.get("EVENTS", 2000 if SMOKE else 100_000))
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 3))
STEPS = os.environ.get("STEPS", "pause capture").split()
PROFILES_PER_MIB = 900
PROBE_PAUSE_S = 0.001

Figures = dict[str, float]


def fill(server: Server, mib: int) -> None:
    server.api("projects", {"id": "bench"})
    for first in range(0, mib * PROFILES_PER_MIB, 300):
        server.api("projects/bench/events", {"events": [
            {"type": "capture", "event": "$set", "distinct_id": f"u{n}",
             "properties": {"$set": {"note": f"{n:08}" * 105}}} for n in range(first, first + 300)]})
    server.wait_until_delivered()
    server.wait_until_idle()


def probe(server: Server, name: str, *command: str) -> Figures:
    """The event loop's CPU time between two responses is a pause that other processes cannot lengthen."""
    cpu_s = wait_s = 0.0
    start = time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        words = [f"/proc/{server.process.pid}/exe", *command, "--yes", "--data", str(server.data)]
        running = pool.submit(lambda: subprocess.run(words, check=True, capture_output=True))
        spent = server.loop_seconds()
        while not running.done():
            time.sleep(PROBE_PAUSE_S)
            sent = time.monotonic()
            request(server.data / "tallyman.sock", "GET", "/healthz", None)
            wait_s = max(wait_s, time.monotonic() - sent)
            before, spent = spent, server.loop_seconds()
            cpu_s = max(cpu_s, spent - before)
        running.result()
    return {f"{name}_pause_cpu_ms": 1000 * cpu_s, f"{name}_wait_ms": 1000 * wait_s,
            f"{name}_s": time.monotonic() - start}


def pauses(build: pathlib.Path, filled: pathlib.Path, program: str) -> Figures:
    with data_directory(build) as data:
        shutil.copytree(filled, data, symlinks=True, ignore=shutil.ignore_patterns("*.sock"))
        with serve(build, data, "--listen", "", program=program) as server:
            server.api("projects", {"id": "trial"})
            server.api("projects/trial/events", {"events": [{"event": "e"}]})
            server.wait_until_delivered()
            return (probe(server, "first_erasure", "person", "erase", "bench", "u1")
                    | probe(server, "erasure", "person", "erase", "bench", "u2")
                    | probe(server, "deletion", "project", "delete", "trial", "--wait", "600"))


def capture(build: pathlib.Path, program: str) -> Figures:
    """Of the server's own process, until all is delivered. The engine's work would hide a difference."""
    with data_directory(build) as data, serve(build, data, "--listen", "", program=program) as server:
        server.api("projects", {"id": "bench"})
        server.capture(build, f"--events={EVENTS}", "--batch=10", "--conns=1", "--identify=10")
        server.wait_until_delivered()
        server.check_count(EVENTS)
        counters = pathlib.Path(f"/proc/{server.process.pid}/io").read_text().split()
        return {"cpu_us_per_event": 1e6 * time.clock_gettime(~server.process.pid << 3 | 2) / EVENTS,
                "written_bytes_per_event": int(counters[counters.index("write_bytes:") + 1]) / EVENTS}


def compare(title: str, measure: Callable[[str], Figures]) -> None:
    programs = {"this": ""} | ({"baseline": os.environ["BASELINE"]} if "BASELINE" in os.environ else {})
    rounds = [{name: measure(program) for name, program in programs.items()} for _ in range(ROUNDS)]
    for key in rounds[0]["this"]:
        line = [f"{name}={statistics.median(each[name][key] for each in rounds):.1f}" for name in programs]
        if "baseline" in programs:
            ratios = [each["this"][key] / each["baseline"][key] for each in rounds]
            line.append(f"ratio={statistics.median(ratios):.2f} [{min(ratios):.2f}..{max(ratios):.2f}]")
        print(title, key, *line, flush=True)


def main(build: pathlib.Path) -> None:
    for mib in SIZES_MIB if "pause" in STEPS else []:
        with data_directory(build) as filled:
            with serve(build, filled, "--listen", "", program=os.environ.get("BASELINE", "")) as server:
                fill(server, mib)
            size_mib = (filled / "tallyman.sqlite").stat().st_size / 2**20
            compare(f"database_mib={size_mib:.0f}", functools.partial(pauses, build, filled))
    if "capture" in STEPS:
        compare("capture", functools.partial(capture, build))


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))

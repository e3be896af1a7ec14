"""The CPU time of comparing ClickHouse with the acknowledged events, on a small site and on a large table.

    [BASELINE=PROGRAM] python3 -m bench.workloads.reconciliation BUILD

scripts/bench lists the settings. Each figure includes one `tallyman wait`, so it is an upper bound.
"""

import concurrent.futures
import contextlib
import os
import pathlib
import sqlite3
import sys
import time
from collections.abc import Callable

from bench.peers.engine_server import Server, data_directory, serve
from bench.peers.external_server import serve_external
from bench.workloads import shards
from bench.workloads.large_reports import EVENTS, LOAD_STEP, insert_events

STEPS = os.environ.get("STEPS", "embedded external shards large").split()
DAY_EVENTS = min(EVENTS, 2 * 86400)  # a day of the small site
PERIOD_S = 60
Site = tuple[Server, Callable[[], float]]  # with the CPU seconds of all its processes


def start(stack: contextlib.ExitStack, build: pathlib.Path, engine: str, program: str) -> Site:
    if engine == "shards":
        site = shards.Site(stack, build, (sorted(os.sched_getaffinity(0)) * 2)[:2], program)
        return site.server, lambda: site.server.cpu_seconds() + sum(site.shard_cpu_seconds())
    launch = serve if engine == "embedded" else serve_external
    data = stack.enter_context(data_directory(build))
    server = stack.enter_context(launch(build, data, "--listen", "", program=program))
    server.api("projects", {"id": "bench"})
    return server, server.cpu_seconds


def full_pass(site: Site, rounds: int) -> float:
    server, cpu_seconds = site
    before = cpu_seconds()
    for _ in range(rounds):
        server.api("sinks/adopt", {})  # makes the next pass compare all days
        server.api("wait", {"timeout": 3600})
    return (cpu_seconds() - before) / rounds


def intake(build: pathlib.Path, site: Site) -> float:
    """The rate is fixed, so that two builds deliver batches of the same size."""
    server, cpu_seconds = site
    server.api("wait", {})
    before = cpu_seconds()
    server.capture(build, f"--events={DAY_EVENTS}", f"--rate={2 * 86400 // PERIOD_S}", "--days=0.01", "--identify=0")
    server.api("wait", {"timeout": 3600})
    time.sleep(5)  # for the last merges
    return cpu_seconds() - before


def small_site(build: pathlib.Path, engine: str) -> None:
    """The baseline runs at the same time, so a change in the machine's speed affects both builds alike."""
    programs = ["", *filter(None, [os.environ.get("BASELINE")])]
    with contextlib.ExitStack() as stack, concurrent.futures.ThreadPoolExecutor() as pool:
        sites = [start(stack, build, engine, program) for program in programs]
        own, *baseline = pool.map(lambda site: intake(build, site), sites)
        sites[0][0].api("sinks/pause", {})
        cost = full_pass(sites[0], 10)
    period_s = PERIOD_S * (2 if engine == "shards" else 1)
    print(f"{engine}, {DAY_EVENTS} events: {cost:.3f} CPU-s a pass, {cost / period_s:.2%} of a core, {cost / own:.2%} "
          f"of their intake's {own:.1f} CPU-s", *(f"({own / other:.3f} times the baseline's)" for other in baseline),
          flush=True)


def large_table(build: pathlib.Path) -> None:
    """With KEEP=1, it uses the table that the migration's benchmark has left."""
    with data_directory(build, "migration") as data:
        if not (data / "tallyman.sqlite").exists():
            with serve(build, data, "--listen", "") as server:
                server.api("projects", {"id": "bench"})
                for first in range(0, EVENTS, LOAD_STEP):
                    insert_events(server, first, min(LOAD_STEP, EVENTS - first), int(time.time()))
        (data / "paused").touch()  # keeps other background work out of the measurement
        with serve(build, data, "--listen", "") as server:
            server.api("wait", {"timeout": 3600})
        # The generated events count as delivered before an upgrade.
        with contextlib.closing(sqlite3.connect(data / "tallyman.sqlite")) as db:
            db.executescript("REPLACE INTO delivered_days(project, day, events, revisions, first_id, last_id, "
                             "oldest_day, changed) SELECT id, 0, 0, 0, 1, 1 << 62, 0, 0 FROM projects")
            with serve(build, data, "--listen", "") as server:
                server.api("wait", {"timeout": 3600})
                cost = full_pass((server, server.cpu_seconds), 1)
            [counted] = db.execute("SELECT sum(events) FROM delivered_days").fetchone()
        (data / "paused").unlink()
    print(f"{counted} events: {cost:.1f} CPU-s a pass")


if __name__ == "__main__":
    for step in STEPS:
        if step == "large":
            large_table(pathlib.Path(sys.argv[1]))
        else:
            small_site(pathlib.Path(sys.argv[1]), step)

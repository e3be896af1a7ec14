"""The CPU time of comparing ClickHouse with the acknowledged events, and of recovering them from a backup.

    [BASELINE=PROGRAM] python3 -m bench.workloads.reconciliation BUILD

scripts/bench lists the settings. Each figure includes one `tallyman wait`, so it is an upper bound.
"""

import concurrent.futures
import contextlib
import os
import pathlib
import shutil
import sqlite3
import subprocess
import sys
import time
from collections.abc import Callable

from bench.peers.engine_server import Server, data_directory, launch, serve
from bench.peers.external_server import serve_external
from bench.workloads import shards
from bench.workloads.large_reports import EVENTS, LOAD_STEP, insert_events

STEPS = os.environ.get("STEPS", "embedded external shards large recover").split()
DAY_EVENTS = min(EVENTS, 2 * 86400)  # a day of the small site
PERIOD_S = 60
SMOKE = os.environ.get("SMOKE", "0") != "0"
RECOVERY_EVENTS, RECOVERY_PROJECTS, RECOVERY_DAYS = (200, 1, 2) if SMOKE else (22_000, 10, 110)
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


def queue_old_events(build: pathlib.Path, data: pathlib.Path, projects: int, days: int) -> None:
    """Every project has events on every day, and older days have the lower event IDs."""
    size = RECOVERY_EVENTS // (projects * days)
    with serve(build, data, "--listen", "") as server:
        for project in range(projects):
            server.api("projects", {"id": f"p{project}"})
    (data / "paused").touch()
    with serve(build, data, "--listen", "") as server:
        for batch in range(projects * days):
            events = [{"event": "view", "distinct_id": f"user{(batch * size + n) % 60}"} for n in range(size)]
            server.api(f"projects/p{batch % projects}/events", {"source": "web", "events": events})
    with contextlib.closing(sqlite3.connect(data / "tallyman.sqlite")) as db, db:
        first_id, today = db.execute("SELECT min(id), min(received_ms) / 86400000 FROM events").fetchone()
        db.execute("UPDATE events SET checksum = NULL, received_ms = (? + (id - ?) / ?) * 86400000 + id",
                   (today - days, first_id, projects * size))
        db.execute("UPDATE events SET timestamp_us = received_ms * 1000")
        db.execute("UPDATE projects SET created_ms = 1")
    (data / "paused").unlink()


def recovery_cost(build: pathlib.Path, projects: int, days: int) -> float:
    """CPU seconds of `engine recover` and all the server's processes, once the loss of engine/ has been counted."""
    program = os.environ.get("TALLYMAN", str(build / "tallyman"))
    with data_directory(build) as data:
        def run(*command: str, code: int = 0) -> None:
            result = subprocess.run([program, *command, "--data", data], capture_output=True, text=True)
            if result.returncode != code:
                raise RuntimeError(f"{command} exited with {result.returncode}: {result.stderr}")

        def cpu_seconds() -> float:
            return server.cpu_seconds() + os.times().children_user + os.times().children_system

        backup = str(data.parent / "backup")
        queue_old_events(build, data, projects, days)
        with serve(build, data, "--listen", "") as server:
            run("wait", "--timeout", "3600")
            server.wait_until_idle()
            run("backup", backup)
        shutil.rmtree(data / "engine")
        with launch(program, data, "--listen", "") as server:
            server.wait_until("the engine starts", (data / "engine/engine.sock").exists)
            run("wait", "--timeout", "3600", code=1)
            with contextlib.closing(sqlite3.connect(f"file:{data}/tallyman.sqlite?mode=ro", uri=True)) as db:
                server.wait_until("the loss is counted", lambda: db.execute(
                    "SELECT sum(missing) FROM delivered_days").fetchall() == [(RECOVERY_EVENTS,)])
            server.wait_until_idle()
            before = cpu_seconds()
            run("engine", "recover", backup)
            run("wait", "--timeout", "3600")
            cost = cpu_seconds() - before
            found = server.sql("SELECT count(), uniqExact(project, _partition_id) FROM tallyman.events_v2 FINAL")
    if found != f"{RECOVERY_EVENTS}\t{projects * days}":
        raise RuntimeError(f"wrong numbers of events and of project days after the recovery: {found}")
    print(f"recover, {RECOVERY_EVENTS} events, {projects} project(s), {days} days: {cost:.1f} CPU-s", flush=True)
    return cost


def recovery(build: pathlib.Path) -> None:
    projects, days = RECOVERY_PROJECTS, RECOVERY_DAYS
    few, many = (recovery_cost(build, count, days) for count in (projects, 10 * projects))
    young, old = (recovery_cost(build, 1, count) for count in (days, 10 * days))
    print(f"{10 * projects} projects cost {many / few:.2f} times as much as {projects} (target: at most 2)")
    print(f"{10 * days} days cost {old / young:.2f} times as much as {days} (target: at most 12)")


if __name__ == "__main__":
    for step in STEPS:
        if step == "large":
            large_table(pathlib.Path(sys.argv[1]))
        elif step == "recover":
            recovery(pathlib.Path(sys.argv[1]))
        else:
            small_site(pathlib.Path(sys.argv[1]), step)

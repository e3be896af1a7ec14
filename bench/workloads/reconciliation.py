"""The CPU time of comparing ClickHouse with the acknowledged events, on a small site and on a large table.

    python3 -m bench.workloads.reconciliation BUILD

scripts/bench lists the settings. Each figure includes one `tallyman wait`, so it is an upper bound.
"""

import contextlib
import pathlib
import sqlite3
import sys
import time

from bench.peers.engine_server import Server, data_directory, serve
from bench.workloads.large_reports import EVENTS, LOAD_STEP, insert_events

DAY_EVENTS = min(EVENTS, 2 * 86400)  # a day of the small site
PERIOD_S = 60


def full_pass(server: Server, rounds: int) -> float:
    before = server.cpu_seconds()
    for _ in range(rounds):
        server.api("sinks/adopt", {})  # makes the next pass compare all days
        server.api("wait", {"timeout": 3600})
    return (server.cpu_seconds() - before) / rounds


def small_site(build: pathlib.Path) -> None:
    with data_directory(build) as data, serve(build, data, "--listen", "") as server:
        server.api("projects", {"id": "bench"})
        before = server.cpu_seconds()
        server.capture(build, f"--events={DAY_EVENTS}")
        server.api("wait", {"timeout": 3600})
        intake = server.cpu_seconds() - before
        server.sql("SYSTEM STOP MERGES")
        server.api("sinks/pause", {})
        cost = full_pass(server, 10)
    print(f"{DAY_EVENTS} events: {cost:.3f} CPU-s a pass, {cost / intake:.2%} of their intake, "
          f"{cost / PERIOD_S:.2%} of a core", flush=True)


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
                cost = full_pass(server, 1)
            [counted] = db.execute("SELECT sum(events) FROM delivered_days").fetchone()
        (data / "paused").unlink()
    print(f"{counted} events: {cost:.1f} CPU-s a pass")


if __name__ == "__main__":
    small_site(pathlib.Path(sys.argv[1]))
    large_table(pathlib.Path(sys.argv[1]))

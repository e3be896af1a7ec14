"""The costs of a small site that is years old.

    [STEPS='pages days backup idle night week'] [BASELINE=BIN] python3 -m bench.workloads.age BUILD

The step `days` compares three years with the same events in a tenth of the days. They are generated inside the engine,
with one part for each day. default_pages.py, age_files.py and age_nights.py have the other steps.
"""

import contextlib
import datetime as dt
import os
import pathlib
import sqlite3
import subprocess
import sys

from bench.peers.engine_server import Server, data_directory, serve
from bench.workloads import age_files, age_nights, default_pages

ALL_STEPS = "pages days backup idle night week"
DAYS = int(os.environ.get("DAYS", 1100 if os.environ.get("SMOKE", "0") == "0" else 40))
EVENTS = 30 * DAYS
KEPT_DAYS = 10


def create(build: pathlib.Path, data: pathlib.Path, days: int) -> None:
    with serve(build, data, "--listen", "") as server:
        server.api("projects", {"id": "bench"})
        step = EVENTS // days * 50  # an insert may have 100 partitions
        for first in range(0, EVENTS, step):
            server.sql(f"""INSERT INTO tallyman.events_v2 (project, uuid, event_id, received_at, timestamp, type, event,
                    distinct_id, session_id, properties, context)
                SELECT 'bench', generateUUIDv4(), number + 1,
                    now() - ({days} - number * {days} DIV {EVENTS}) * 86400 AS time, time, 'capture', '$pageview',
                    toString(number DIV 3 % 60), toString(number DIV 3), '{{"$pathname":"/","plan":"pro"}}', '{{}}'
                FROM numbers({first}, {min(step, EVENTS - first)})""")
        server.api("wait", {"timeout": 3600})
    # The generated events count as delivered before an upgrade.
    with contextlib.closing(sqlite3.connect(data / "tallyman.sqlite")) as db:
        db.executescript(f"""UPDATE projects SET created_ms = 1;
            UPDATE meta SET value = {EVENTS + 1} WHERE name = 'next_event_id';
            REPLACE INTO delivered_days(project, day, events, revisions, first_id, last_id, oldest_day, changed)
            SELECT id, 0, 0, 0, 1, {EVENTS}, 0, 0 FROM projects""")


def count_parts(server: Server) -> int:
    return int(server.sql("SELECT active_parts FROM system.tables WHERE name = 'events_v2'"))


def count_inodes(server: Server) -> int:
    return sum(len(files) + 1 for _, _, files in os.walk(server.data / "engine"))


def measure(program: str, server: Server) -> dict[str, float]:
    def cpu_seconds() -> float:
        return server.cpu_seconds() + os.times().children_user + os.times().children_system

    def cost(*command: str) -> float:
        before = cpu_seconds()
        for words in command, ("wait", "--timeout", "1h"):
            subprocess.run([program, *words, "--data", server.data], check=True, stdout=subprocess.DEVNULL)
        return cpu_seconds() - before

    server.api("wait", {"timeout": 3600})
    figures = {"start_cpu_s": server.cpu_seconds(), "parts": count_parts(server), "inodes": count_inodes(server)}
    server.check_count(EVENTS)
    today, before = dt.datetime.now(dt.UTC).date(), cpu_seconds()
    year = {"from": str(today - dt.timedelta(days=364)), "to": str(today)}
    server.api("projects/bench/traffic", year)
    server.api("projects/bench/trend", year | {"event": "$pageview", "breakdown": "plan"})
    server.api("wait", {"timeout": 3600})
    figures["reports_cpu_s"] = cpu_seconds() - before
    figures["check_cpu_s"] = cost("engine", "check")
    figures["backup_cpu_s"] = cost("backup", str(server.data.parent / "backup"))
    figures["retention_cpu_s"] = cost("event-retention", "set", "bench", "--days", str(KEPT_DAYS), "--yes")
    if (parts := count_parts(server)) > KEPT_DAYS:
        raise RuntimeError(f"the retention has left {parts} parts")
    table = server.sql("SELECT uuid FROM system.tables WHERE name = 'events_v2'")
    folder = server.data / "engine/data/store" / table[:3] / table
    server.wait_until("the parts' files are removed", lambda: len(list(folder.glob("*_*_*_*"))) == parts)
    return figures | {"parts_after_retention": parts, "inodes_after_retention": count_inodes(server)}


def compare_days(build: pathlib.Path) -> None:
    results = []
    for days in DAYS // 10, DAYS:
        with data_directory(build) as data:
            create(build, data, days)
            with serve(build, data, "--listen", "", "--slow-query-ms", "1") as server:  # every report counts as slow
                results.append(measure(os.environ.get("TALLYMAN", str(build / "tallyman")), server))
    young, old = results
    for name in young:
        print(f"{name}: days_{DAYS // 10}={young[name]:g} days_{DAYS}={old[name]:g}",
              f"ratio={old[name] / young[name]:.2f}")


def main(build: pathlib.Path) -> None:
    steps = os.environ.get("STEPS", ALL_STEPS).replace(",", " ").split()
    if not steps or set(steps) - set(ALL_STEPS.split()):
        sys.exit(f"STEPS takes some of: {ALL_STEPS}")
    if "pages" in steps:
        default_pages.run(build)
    if "days" in steps:
        compare_days(build)
    if "backup" in steps or "idle" in steps:
        age_files.run(build, steps)
    if "night" in steps or "week" in steps:
        age_nights.run(build, steps)


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))

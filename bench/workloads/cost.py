"""CPU time of all processes per event, from the request until merges settle, against a bulk load into ClickHouse.

    [BASELINE=PROGRAM] python3 -m bench.workloads.cost BUILD

scripts/bench lists the settings, and bench/README.md describes the method.
"""

import contextlib
import itertools
import os
import pathlib
import sqlite3
import statistics
import subprocess
import sys
import time
import urllib.parse

from bench.peers.engine_server import Server, data_directory, request, serve
from bench.peers.external_server import serve_external
from bench.workloads import persons

SMOKE = os.environ.get("SMOKE", "0") != "0"
EVENTS = int(os.environ.get("EVENTS", 20_000 if SMOKE else 500_000))
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 3))
TRAFFIC = (f"--events={EVENTS}", "--days=0.01", f"--identify={os.environ.get('IDENTIFY', '0')}")
BULK_ROWS = 10_000
UNSTORED_EVENTS = 10_000  # the session table waits for this many

# Defined here, so that the baseline stays the same when the server's own tables change.
BULK_TABLE = """CREATE TABLE bench.bulk (uuid UUID, timestamp DateTime64(6, 'UTC'), event LowCardinality(String),
    properties String CODEC(ZSTD(1))) ENGINE = ReplacingMergeTree ORDER BY uuid
    SETTINGS fsync_after_insert = 1, fsync_part_directory = 1, min_rows_to_fsync_after_merge = 1"""
BULK_INSERT = """INSERT INTO bench.bulk SETTINGS async_insert = 0, date_time_input_format = 'best_effort',
    input_format_json_read_objects_as_strings = 1 FORMAT JSONEachRow
"""


def wait_for_followers(server: Server) -> None:
    """The last sessions and the shrinking of the queue's file follow delivery, and belong to its cost."""
    def has_shrunk() -> bool:
        with contextlib.closing(sqlite3.connect(f"file:{server.data}/tallyman.sqlite?mode=ro", uri=True)) as db:
            pages, free = db.execute("SELECT * FROM pragma_page_count, pragma_freelist_count").fetchone()
        return bool(free < max(4096, pages / 9))

    def has_sessions() -> bool:
        return int(server.sql("SELECT sum(part_size) FROM tallyman.sessions_v1")) > EVENTS - UNSTORED_EVENTS

    server.wait_until("the queue's file has shrunk", has_shrunk, pause=1)
    if EVENTS >= UNSTORED_EVENTS:
        server.wait_until("the sessions are stored", has_sessions, pause=1)


def through_capture(build: pathlib.Path, server: Server) -> dict[str, float]:
    server.api("projects", {"id": "bench"})
    server.wait_until_idle()
    start, total, engine = time.monotonic(), server.cpu_seconds(), time.clock_gettime(server.engine_clock())
    loop = server.loop_seconds()
    server.capture(build, *TRAFFIC, "--conns=64")
    server.api("wait", {"timeout": 3600})
    seconds = time.monotonic() - start
    wait_for_followers(server)
    server.wait_until_idle()
    total, engine = server.cpu_seconds() - total, time.clock_gettime(server.engine_clock()) - engine
    loop = server.loop_seconds() - loop
    server.check_count(EVENTS)
    stored = int(server.sql("SELECT sum(total_bytes) FROM system.tables WHERE database = 'tallyman' "
                            "AND engine LIKE '%MergeTree' AND name NOT LIKE 'person%'"))
    return {"cpu_us_per_event": total * 1e6 / EVENTS, "server_us": (total - engine) * 1e6 / EVENTS,
            "loop_us": loop * 1e6 / EVENTS, "engine_us": engine * 1e6 / EVENTS, "queryable_per_s": EVENTS / seconds,
            "bytes_per_event": stored / EVENTS}


def in_bulk(build: pathlib.Path, server: Server) -> dict[str, float]:
    """Only the engine's time counts."""
    server.sql("CREATE DATABASE bench ENGINE = Atomic")
    server.sql(BULK_TABLE)
    server.wait_until_idle()
    start, cpu = time.monotonic(), time.clock_gettime(server.engine_clock())
    with subprocess.Popen([build / "bench/traffic", *TRAFFIC], stdout=subprocess.PIPE, text=True) as generator:
        while rows := "".join(itertools.islice(generator.stdout or (), BULK_ROWS)):
            request(server.data / "engine/engine.sock", "POST", "/?query=" + urllib.parse.quote(BULK_INSERT), rows)
    seconds = time.monotonic() - start
    server.wait_until_idle()
    cpu = time.clock_gettime(server.engine_clock()) - cpu
    if int(server.sql("SELECT countIf(JSONHas(properties, '$lib')) FROM bench.bulk")) != EVENTS:
        raise RuntimeError("rows of the bulk load are missing")
    return {"cpu_us_per_event": cpu * 1e6 / EVENTS, "queryable_per_s": EVENTS / seconds}


def summary(values: list[float]) -> str:
    return f"{statistics.median(values):.2f} [{min(values):.2f}..{max(values):.2f}]"


def compare_with_baseline(rounds: list[dict[str, dict[str, float]]]) -> None:
    for name in "capture", "external":
        for key in "bytes_per_event", "engine_us", "cpu_to_bulk":
            ours, theirs = ([results[side][key] for results in rounds] for side in (name, f"baseline_{name}"))
            print(f"{name} {key}: baseline {summary(theirs)}, this build {summary(ours)}, "
                  f"ratio {summary([a / b for a, b in zip(ours, theirs)])}")


def main(build: pathlib.Path) -> None:
    paths = [("capture", serve, through_capture, ""), ("bulk", serve, in_bulk, ""),
             ("external", serve_external, through_capture, "")]
    baseline = os.environ.get("BASELINE")
    if baseline:
        paths.insert(0, ("baseline_capture", serve, through_capture, baseline))
        paths.append(("baseline_external", serve_external, through_capture, baseline))
    rounds = []
    for _ in range(ROUNDS):
        results = {}
        for name, start, path, program in paths:
            with data_directory(build) as data, start(build, data, "--listen", "", program=program) as server:
                results[name] = path(build, server)
            print(name, *(f"{key}={value:.1f}" for key, value in results[name].items()), flush=True)
        for result in results.values():
            result["cpu_to_bulk"] = result["cpu_us_per_event"] / results["bulk"]["cpu_us_per_event"]
        rounds.append(results)
        paths.reverse()
    for label, name, key in (("cpu", "capture", "cpu_us_per_event"), ("loop", "capture", "loop_us"),
                             ("external", "external", "cpu_us_per_event")):
        print(f"ratio_{label}_to_bulk={summary([r[name][key] / r['bulk']['cpu_us_per_event'] for r in rounds])}")
    if baseline:
        compare_with_baseline(rounds)
    if "PERSONS" in os.environ:
        persons.main()


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))

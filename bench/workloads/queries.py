"""Six everyday queries on the `events` view, on events_v2 FINAL and on a plain MergeTree.

    python3 -m bench.workloads.queries BUILD

scripts/bench lists the settings, and bench/README.md describes the method.
"""

import contextlib
import functools
import itertools
import math
import os
import pathlib
import shutil
import statistics
import sys
import time
from collections.abc import Callable
from typing import NamedTuple

from bench.peers.engine_server import Server, serve

SMOKE = os.environ.get("SMOKE", "0") != "0"
EVENTS = int(os.environ.get("EVENTS", 30_000 if SMOKE else 2_000_000))
MONTHS = int(os.environ.get("MONTHS", 1))
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 3))
KEEP = os.environ.get("KEEP", "0") != "0"
STEPS = os.environ.get("STEPS", "measure").split()

TABLE = "tallyman.events_v2"
BY_TIME = "tallyman.events_by_time"
PLAIN = "bench.plain"
END = "toDateTime64('2025-12-01', 3, 'UTC')"
MONTH_MS = 30 * 86_400_000
CORRECTIONS = 5
PROJECT_SETTINGS = " SETTINGS max_threads = 2, use_query_condition_cache = 0"
QUERIES = {
    "count by event": "SELECT event, count() FROM {} GROUP BY event ORDER BY event",
    "one event, last day": f"SELECT count() FROM {{}} WHERE event = 'event_3' AND timestamp >= {END} - INTERVAL 1 DAY",
    "daily unique users": "SELECT toDate(timestamp) AS day, uniq(distinct_id) FROM {} GROUP BY day ORDER BY day",
    "top URLs, last week":
        "SELECT JSONExtractString(properties, 'url') AS url, count() AS n FROM {} WHERE event = "
        f"'event_3' AND timestamp >= {END} - INTERVAL 7 DAY GROUP BY url ORDER BY n DESC, url LIMIT 10",
    "latest 50 events": "SELECT uuid, timestamp, event, distinct_id FROM {} ORDER BY timestamp DESC, uuid LIMIT 50",
    "one user's events": "SELECT uuid, timestamp, event FROM {} WHERE distinct_id = 'user_42' ORDER BY timestamp, uuid",
}
TIME_BOUNDED = ["one event, last day", "top URLs, last week"]


class Target(NamedTuple):
    name: str
    run: Callable[[str], object]
    table: str
    clock: int


def insert(server: Server, table: str, numbers: range, padding: int) -> None:
    """Events 0 to EVENTS - 1 fill the latest month, and each further EVENTS the month before."""
    end = (2 * (numbers.start // EVENTS) + 1) * EVENTS
    server.sql(f"""
        INSERT INTO {table} (project, uuid, event_id, received_at, timestamp, event, distinct_id, properties)
        SELECT 'bench', reinterpretAsUUID(sipHash128(number)), number + 1,
            {END} - toIntervalMillisecond(intDiv(({end} - number) * {MONTH_MS}, {EVENTS})) AS received,
            received - toIntervalMillisecond(cityHash64(number, 1) % 5000),
            concat('event_', toString(cityHash64(number, 2) % 20)),
            concat('user_', toString(cityHash64(number, 3) % {EVENTS // 100})),
            concat('{{"url":"https://example.com/page/', toString(cityHash64(number, 4) % 1000),
                   '","text":"', repeat('sample text ', {padding}), '"}}')
        FROM numbers({numbers.start}, {len(numbers)})""")


def generate_earlier(server: Server, months: int) -> None:
    """Adds one part a day to the query table, which is all that `events` reads."""
    done = int(server.sql(f"SELECT max(event_id) FROM {BY_TIME}"))
    for first, last in itertools.pairwise(math.ceil(day * EVENTS / 30) for day in range(30 * months + 1)):
        if first >= done:
            insert(server, BY_TIME, range(first, last), padding=0)


def generate(server: Server) -> None:
    """Inserts the latest month in order of arrival, and continues where an earlier run stopped."""
    done = int(server.sql(f"SELECT max(event_id) FROM {TABLE}"))
    if not server.api("projects")["projects"]:
        server.api("projects", {"id": "bench"})
    for first in range(done, EVENTS, 250_000):
        insert(server, TABLE, range(first, min(first + 250_000, EVENTS)), padding=38)
    if server.sql(f"SELECT max(revision) FROM {TABLE}") == "0":
        # Past days are merged within an hour in normal use. The corrections stay unmerged.
        server.sql(f"OPTIMIZE TABLE {BY_TIME} FINAL SETTINGS optimize_skip_merged_partitions = 1")
        server.sql(f"INSERT INTO {TABLE} SELECT * REPLACE (1 AS revision, 'corrected' AS event) FROM {TABLE} "
                   f"WHERE project = 'bench' AND uuid IN (SELECT reinterpretAsUUID(sipHash128(toUInt64("
                   f"{EVENTS - 1} - number * {EVENTS // CORRECTIONS}))) FROM numbers({CORRECTIONS}))")


def generate_plain(server: Server) -> None:
    server.sql("CREATE DATABASE IF NOT EXISTS bench ENGINE = Atomic")
    if server.sql(f"EXISTS {PLAIN}") == "0" or int(server.sql(f"SELECT count() FROM {PLAIN}")) != EVENTS:
        server.sql(f"CREATE OR REPLACE TABLE {PLAIN} (uuid UUID, timestamp DateTime64(6, 'UTC'), "
                   "event LowCardinality(String), distinct_id String, properties String CODEC(ZSTD(1))) "
                   "ENGINE = MergeTree ORDER BY (toDate(timestamp), event)")
        server.sql(f"INSERT INTO {PLAIN} SELECT uuid, timestamp, event, distinct_id, properties "
                   f"FROM {BY_TIME} FINAL SETTINGS max_threads = 1, max_block_size = 8192, "
                   "min_insert_block_size_bytes = 150000000")


def timed(clock: int, action: Callable[[], object]) -> tuple[float, float, object]:
    wall, cpu = time.monotonic(), time.clock_gettime(clock)
    result = action()
    return time.monotonic() - wall, time.clock_gettime(clock) - cpu, result


def measure(targets: list[Target], names: list[str], same_data: bool) -> None:
    """Prints medians. A ratio is the second target's time divided by the first's, within a round."""
    ratios = []
    print(f"{'wall / CPU seconds':22}" + "".join(f"{target.name:>20}" for target in targets) + f"{'ratio':>20}")
    for name in names:
        rounds = []
        for number in range(ROUNDS):
            order = -1 if number % 2 else 1
            rounds.append([timed(t.clock, functools.partial(t.run, QUERIES[name].format(t.table)))
                           for t in targets[::order]][::order])
            first, second = rounds[-1][0][2], rounds[-1][1][2]
            if not first or not second or (same_data and first != second):
                raise RuntimeError(f"{name}: the results are empty or differ")
        times = [(statistics.median(r[i][0] for r in rounds), statistics.median(r[i][1] for r in rounds))
                 for i in range(len(targets))]
        ratios.append((statistics.median(r[1][0] / r[0][0] for r in rounds),
                       statistics.median(r[1][1] / r[0][1] for r in rounds)))
        print(f"{name:22}" + "".join(f"{wall:11.3f} /{cpu:7.3f}" for wall, cpu in [*times, ratios[-1]]), flush=True)
    wall, cpu = map(statistics.geometric_mean, zip(*ratios, strict=True))
    print(f"geometric mean of the ratios: {wall:.1f} wall, {cpu:.1f} CPU; load average {os.getloadavg()[0]:.1f}")


def prepare(stack: contextlib.ExitStack, build: pathlib.Path, months: int) -> Server:
    data = pathlib.Path(os.environ.get("DATA", build / "bench-queries")) / f"queries-{EVENTS}x{months}"
    if not KEEP:
        stack.callback(shutil.rmtree, data, ignore_errors=True)
    server = stack.enter_context(serve(build, data, "--listen", "", "--query-time-ms", "30min"))

    def rebuild() -> None:
        server.api("query-table/rebuild", {})
        server.wait_for_query_table()

    steps: dict[str, Callable[[], object]] = {"generate": lambda: generate(server)}
    if MONTHS == 1:
        steps["plain table"] = lambda: generate_plain(server)
    else:
        steps["earlier months"] = lambda: generate_earlier(server, months)
    if "rebuild" in STEPS and MONTHS == 1:
        steps |= {"rebuild": rebuild, "verify": lambda: server.api("query-table/verify", {})}
    steps["merges"] = server.wait_until_idle
    for name, step in steps.items():
        wall, cpu, _ = timed(server.engine_clock(), step)
        print(f"{EVENTS * months} events, {name}: {wall:.1f} s, {cpu:.1f} s of CPU", flush=True)
    print(server.sql("SELECT name, round(total_bytes / total_rows, 1), 'bytes per event in', active_parts, 'parts' "
                     "FROM system.tables WHERE name IN ('events_v2', 'events_by_time')"), flush=True)
    return server


def main(build: pathlib.Path) -> None:
    with contextlib.ExitStack() as stack:
        server = prepare(stack, build, 1)
        clock = server.engine_clock()
        targets = [Target("events", server.query, "events", clock)]
        if MONTHS == 1:
            targets += [Target("events_v2 FINAL", server.query, "raw_events", clock),
                        Target("plain MergeTree", lambda sql: server.sql(sql + PROJECT_SETTINGS), PLAIN, clock)]
        else:
            large = prepare(stack, build, MONTHS)
            targets.append(Target(f"{MONTHS} months", large.query, "events", large.engine_clock()))
        if "measure" in STEPS:
            measure(targets, list(QUERIES) if MONTHS == 1 else TIME_BOUNDED, same_data=MONTHS == 1)


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))

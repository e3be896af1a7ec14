"""Eight everyday questions on `events` against a table tuned by hand, and two more by person.

    python3 -m bench.workloads.queries BUILD

scripts/bench lists the settings, and bench/README.md describes the method.
"""

import contextlib
import functools
import json
import os
import pathlib
import statistics
import sys
import time
from collections.abc import Callable
from typing import Any, NamedTuple

from bench.peers.engine_server import Server, data_directory, serve
from bench.workloads import questions

SMOKE = os.environ.get("SMOKE", "0") != "0"
EVENTS = int(os.environ.get("EVENTS", 20_000 if SMOKE else 3_000_000))
VISITORS = int(os.environ.get("VISITORS", EVENTS // 20))
IDENTIFY = float(os.environ.get("IDENTIFY", 1))
MONTHS = int(os.environ.get("MONTHS", 1))
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 3))
WARMUP = int(os.environ.get("WARMUP", 1 if SMOKE else 3))
STEPS = os.environ.get("STEPS", "measure").split()

LOAD_STEP = 500_000
CORRECTIONS = int(os.environ.get("CORRECTIONS", 5))
KEPT_AS = f"queries-{EVENTS}-{VISITORS}-{IDENTIFY:g}-{CORRECTIONS}"
Rows = list[dict[str, Any]]


class Query(NamedTuple):
    server: Server
    run: Callable[[], Rows]


class Sample(NamedTuple):
    wall: float
    cpu: float


def as_user(server: Server, sql: str) -> Query:
    return Query(server, functools.partial(server.query, sql))


def as_owner(server: Server, sql: str) -> Query:
    """The baseline may use every core, and spills to disk where it would exceed the engine's memory."""
    settings = (f"max_threads = {len(os.sched_getaffinity(0))}, use_query_condition_cache = 0, "
                "max_bytes_ratio_before_external_group_by = 0.5")
    return Query(server, lambda: list(json.loads(server.sql(f"{sql} SETTINGS {settings} FORMAT JSON"))["data"]))


def load(build: pathlib.Path, server: Server, months: int) -> None:
    """Posts the events in order of time, and continues where an earlier run stopped."""
    total = EVENTS * months
    options = [f"--events={total}", f"--visitors={VISITORS * months}", f"--days={30 * months}",
               f"--end={questions.END_SECONDS}", f"--identify={IDENTIFY}"]
    if not server.api("projects")["projects"]:
        server.api("projects", {"id": "bench"})
    progress = server.data.with_name("loaded")
    for first in range(int(progress.read_text()) if progress.exists() else 0, total, LOAD_STEP):
        count = min(LOAD_STEP, total - first)
        server.capture(build, *options, f"--first={first}", f"--count={count}")
        server.wait_until_delivered()
        progress.write_text(str(first + count))
    server.check_count(total)


def age(server: Server) -> None:
    """Past days are merged within an hour in normal use. Later corrections stay unmerged."""
    if server.sql("SELECT max(revision) FROM tallyman.events_v2") != "0":
        return
    server.sql("OPTIMIZE TABLE tallyman.events_v2 FINAL SETTINGS optimize_skip_merged_partitions = 1")
    correct(server)


def correct(server: Server) -> None:
    for row in server.query("SELECT uuid, distinct_id FROM events WHERE event = '$autocapture' "
                            f"ORDER BY cityHash64(uuid) LIMIT {CORRECTIONS}"):
        server.api(f"projects/bench/events/{row['uuid']}",
                   {"expected_revision": "0", "reason": "benchmark",
                    "event": {"event": "corrected", "distinct_id": row["distinct_id"]}}, "PUT")
    server.wait_until("the corrections are applied",
                      lambda: not server.api("projects/bench/mutations?state=pending")["mutations"])


def tune(server: Server) -> None:
    if server.sql(f"EXISTS {questions.TUNED}") == "0" or server.sql(
            f"SELECT count() = {EVENTS} AND uniqExact(_part) = 1 FROM {questions.TUNED}") == "0":
        for statement in questions.tuned_table_statements():
            server.sql(statement)


def prepare(stack: contextlib.ExitStack, build: pathlib.Path, months: int, program: str = "") -> Server:
    name = f"{KEPT_AS}x{months}{'-baseline' if program else ''}"
    data = stack.enter_context(data_directory(build, name))
    server = stack.enter_context(serve(build, data, "--listen", "", program=program))

    def rebuild() -> None:
        server.api("query-table/rebuild", {})
        server.wait_for_query_table()

    steps: dict[str, Callable[[], object]] = {"load": lambda: load(build, server, months), "age": lambda: age(server)}
    if MONTHS == 1 and not program:
        steps["tuned table"] = lambda: tune(server)
    if "rebuild" in STEPS:
        steps |= {"rebuild": rebuild, "verify": lambda: server.api("query-table/verify", {})}
    steps["merges"] = server.wait_until_idle
    for name, step in steps.items():
        wall, cpu = time.monotonic(), server.cpu_seconds()
        step()
        print(f"{EVENTS * months} events, {name}: {time.monotonic() - wall:.1f} s, "
              f"{server.cpu_seconds() - cpu:.1f} s of CPU", flush=True)
    print(server.sql("SELECT name, round(total_bytes / total_rows, 1), 'bytes per event in', active_parts, 'parts' "
                     "FROM system.tables WHERE name = 'events_v2'"), flush=True)
    return server


def warm_up(server: Server) -> None:
    """Lets the server finish any background work that the questions cause. A refusal is reported when measuring."""
    def columns_are_filled() -> bool:
        return all(column["state"] != "building" for column in server.api("projects/bench/columns")["columns"])

    for _ in range(WARMUP):
        for key in "plan", "revenue":  # on a fast processor, no question is slow enough to add these automatically
            server.api("projects/bench/columns", {"property": key})
        for question in questions.EVERYDAY.values():
            with contextlib.suppress(RuntimeError):
                server.query(questions.on_view(question))
        server.wait_for_query_table()
        server.wait_until_idle()
        server.wait_until("the property columns are filled", columns_are_filled)


def timed(query: Query) -> Sample:
    clock = query.server.engine_clock()
    wall, cpu = time.monotonic(), time.clock_gettime(clock)
    query.run()
    return Sample(time.monotonic() - wall, time.clock_gettime(clock) - cpu)


def check_answer(name: str, query: Query, reference: Query) -> None:
    ours, theirs = ([[str(value) for value in row.values()] for row in q.run()] for q in (query, reference))
    if not ours or ours != theirs:
        sys.exit(f"{name}: the answers are empty or differ:\n{ours}\n{theirs}")


def compare(name: str, query: Query, baseline: Query, reference: Query | None) -> Sample | None:
    """Prints medians, and returns the query's time divided by the baseline's, or None if either is refused."""
    rounds = []
    try:
        for number in range(ROUNDS):
            order = -1 if number % 2 else 1
            rounds.append([timed(q) for q in (query, baseline)[::order]][::order])
        if reference:
            check_answer(name, query, reference)
    except RuntimeError as error:
        print(f"{name:24} refused: {error}", flush=True)
        return None
    rounds = [[ours, theirs, Sample(ours.wall / theirs.wall, ours.cpu / theirs.cpu)] for ours, theirs in rounds]
    medians = [Sample(statistics.median(s.wall for s in column), statistics.median(s.cpu for s in column))
               for column in zip(*rounds)]
    print(f"{name:24}" + "".join(f"{wall:11.3f} /{cpu:7.3f}" for wall, cpu in medians), flush=True)
    return medians[-1]


def section(titles: tuple[str, str], cases: dict[str, tuple[Query, Query, Query | None]]) -> bool:
    """Returns whether every question was answered."""
    print(f"\n{'wall / CPU seconds':24}" + "".join(f"{title:>20}" for title in (*titles, "ratio")))
    ratios = [ratio for name, case in cases.items() if (ratio := compare(name, *case))]
    if len(ratios) < len(cases):
        return False
    wall, cpu = zip(*ratios)
    print(f"ratios: geometric mean {statistics.geometric_mean(wall):.2f}, worst {max(wall):.2f}; "
          f"of CPU {statistics.geometric_mean(cpu):.2f}, worst {max(cpu):.2f}; load average {os.getloadavg()[0]:.1f}")
    return True


def measure(server: Server) -> bool:
    def view(question: str, table: str = "events", who: str = "distinct_id") -> Query:
        return as_user(server, questions.on_view(question, table, who))

    def tuned(question: str, by_person: bool = False) -> Query:
        return as_owner(server, questions.on_tuned(question, by_person))

    answered = [
        section(("events", "tuned table"),
                {name: (view(q), tuned(q), tuned(q)) for name, q in questions.EVERYDAY.items()}),
        section(("person_events", "events"),
                {f"{name} by person": (view(q, "person_events", "person_id"), view(q), tuned(q, by_person=True))
                 for name, q in questions.BY_PERSON.items()})]
    if "raw" in STEPS:
        answered.append(section(("raw_events", "events"), {name: (view(q, "raw_events"), view(q), view(q))
                                                           for name, q in questions.EVERYDAY.items()}))
    return all(answered)


def measure_months(short: Server, long: Server) -> bool:
    name = "browsers, last week"
    sql = questions.on_view(questions.EVERYDAY[name])
    return section((f"{MONTHS} months", "1 month"), {name: (as_user(long, sql), as_user(short, sql), None)})


def measure_builds(own: Server, other: Server) -> bool:
    statements = {name: questions.on_view(question) for name, question in questions.EVERYDAY.items()}
    return section(("this build", "BASELINE"),
                   {name: (as_user(own, sql), as_user(other, sql), None) for name, sql in statements.items()})


def main(build: pathlib.Path) -> None:
    with contextlib.ExitStack() as stack:
        servers = [prepare(stack, build, months) for months in sorted({1, MONTHS})]
        others = [prepare(stack, build, 1, os.environ["BASELINE"])] if "BASELINE" in os.environ else []
        if "measure" not in STEPS:
            return
        for server in servers + others:
            warm_up(server)
        answered = measure(servers[0]) if MONTHS == 1 else measure_months(*servers)
        if not (answered and all(measure_builds(servers[0], other) for other in others)):
            sys.exit("some questions were refused")


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))

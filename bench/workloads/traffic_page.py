"""The traffic page from the table of visits, against the exact report and against tables in Plausible's design.

    python3 -m bench.workloads.traffic_page BUILD

It takes the settings and the data of `queries`, and bench/README.md describes the method.
"""

import concurrent.futures
import contextlib
import os
import pathlib
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from typing import Any

from bench.peers.engine_server import Server, data_directory, serve
from bench.peers.external_server import copy_data
from bench.workloads import engines, large_reports, multiplied, queries, questions, reports

STEPS = os.environ.get("STEPS", "page varied upkeep large").split()
ENGINES = os.environ.get("ENGINES", "embedded external").split()
COPIES = int(os.environ.get("COPIES", 2 if queries.SMOKE else 33))
UPKEEP_SECONDS = int(os.environ.get("UPKEEP_SECONDS", 2 if queries.SMOKE else 90))
VISITS = "tallyman.visits_v1"
CARDS = ["pages", "referrers", "campaigns", "countries", "devices", "events"]
PERIOD = {"to": str(reports.LAST_DAY), "days": 30, "limit": 100}
PAGE = {"lists": CARDS, "approximate": True}
TOTALS = ("visitors", "views", "sessions", "persons", "events")
Json = dict[str, Any]

# Each copy has visitors and sessions of its own. The days keep their stamps, so a start accepts the rows.
MORE_VISITS = f"""INSERT INTO {VISITS}
    SELECT * EXCEPT (copy, other) REPLACE (other AS who, cityHash64(session_key, copy) AS session_key,
        least(bitCount(bitXor(other, other - 1)) - 1, 12) AS level)
    FROM (SELECT *, copy, cityHash64(who, copy) AS other FROM {VISITS} ARRAY JOIN range(1, {COPIES}) AS copy
        WHERE day = '{{day}}')"""
PEER_TABLES = [
    "CREATE DATABASE IF NOT EXISTS peer",
    f"""CREATE TABLE IF NOT EXISTS peer.sessions ENGINE = MergeTree ORDER BY (toDate(start), who) AS
        SELECT start, who, views, seconds, referrer, utm_campaign, country, device_type FROM {VISITS}""",
    """CREATE TABLE IF NOT EXISTS peer.events ENGINE = MergeTree ORDER BY (toDate(timestamp), event, visitor) AS
        SELECT toDateTime(began) AS timestamp, event, sender AS visitor, page FROM tallyman.sessions_v1
        ARRAY JOIN names AS event, pages AS page WHERE is_state = 0""",
    "OPTIMIZE TABLE peer.sessions FINAL SETTINGS optimize_skip_merged_partitions = 1",
    "OPTIMIZE TABLE peer.events FINAL SETTINGS optimize_skip_merged_partitions = 1"]
TOP, IS_VIEW = "GROUP BY value ORDER BY 2 DESC LIMIT 10", "event = '$pageview'"
# A statement for each card, with estimated visitors, ten rows and no previous period.
PEER_PAGE = [
    f"SELECT count(), uniq(visitor) FROM peer.events WHERE {IS_VIEW}",
    "SELECT count(), avg(views = 1), avg(seconds) FROM peer.sessions",
    "SELECT toDate(timestamp) AS day, uniq(visitor) FROM peer.events GROUP BY day",
    f"SELECT page AS value, uniq(visitor) FROM peer.events WHERE {IS_VIEW} {TOP}",
    *(f"SELECT {column} AS value, uniq(who) FROM peer.sessions {TOP}"
      for column in ("referrer", "utm_campaign", "country", "device_type")),
    f"SELECT event AS value, uniq(visitor) FROM peer.events WHERE NOT {IS_VIEW} {TOP}"]


def traffic(server: Server, **request: object) -> Json:
    return server.api("projects/bench/traffic", PERIOD | request)


def approximate(server: Server, **request: object) -> Json:
    report = traffic(server, **PAGE | request)
    if "as_of" not in report:
        raise RuntimeError("the report did not read the table of visits")
    return report


def await_table(server: Server) -> None:
    """A report that falls back is costly, so the rows are counted first."""
    def has_all_days() -> bool:
        return server.sql(f"EXISTS {VISITS}") == "1" and server.sql(
            f"SELECT (SELECT uniqExact(day) FROM {VISITS}) >= uniqExact(toDate(began)) FROM tallyman.sessions_v1 "
            "WHERE is_state = 0") == "1"

    server.api("wait", {"timeout": 3600})
    server.wait_until("the days are built", has_all_days, 2)
    server.wait_until("the table is in use", lambda: "as_of" in traffic(server, lists=[], approximate=True), 2)


def costs(server: Server, *actions: Callable[[], object]) -> list[tuple[float, float]]:
    """The median seconds and CPU seconds of each action. They take turns, after one round that is left out."""
    clock = server.engine_clock()
    rounds: list[list[tuple[float, float]]] = [[] for _ in actions]
    for _ in range(1 + queries.ROUNDS):
        for action, times in zip(actions, rounds):
            began, cpu = time.monotonic(), time.clock_gettime(clock)
            action()
            times.append((time.monotonic() - began, time.clock_gettime(clock) - cpu))
    return [(statistics.median(took for took, _ in times[1:]), statistics.median(cpu for _, cpu in times[1:]))
            for times in rounds]


def compare(server: Server, name: str, target: float, **request: object) -> None:
    (took, cpu), (exact, exact_cpu) = costs(server, lambda: approximate(server, **request),
                                            lambda: traffic(server, **request))
    print(f"  {name:24}{took:7.3f} s against {exact:6.3f} s: {took / exact:.2f} (target {target}); "
          f"CPU {cpu:.2f} s against {exact_cpu:.2f} s", flush=True)


def compare_with_peer(server: Server) -> None:
    def peer_page() -> None:
        with concurrent.futures.ThreadPoolExecutor(2) as pool:
            list(pool.map(lambda sql: server.sql(f"{sql} SETTINGS use_query_condition_cache = 0"), PEER_PAGE))

    for statement in PEER_TABLES:
        server.sql(statement)
    (_, ours), (took, theirs) = costs(server, lambda: approximate(server), peer_page)
    print(f"  {'Plausible design':24}{took:7.3f} s; CPU {ours:.2f} s against its {theirs:.2f} s: {ours / theirs:.2f} "
          "(target 1.3)", flush=True)


def show_differences(ours: Json, exact: Json) -> None:
    total = max(abs(ours["current"][name] / exact["current"][name] - 1) for name in TOTALS)
    rows = {(card, row["value"]): row for card in CARDS for row in ours[card]}
    row = max(abs(rows[card, row["value"]][name] / row[name] - 1)
              for card in CARDS for row in exact[card][:10] for name in ("visitors", "count"))
    print(f"  largest differences: totals {total:.2%} (target 1%), the cards' ten rows {row:.2%} (target 2%)")


def servers(build: pathlib.Path, source: pathlib.Path, *flags: str) -> Iterator[Server]:
    """Each engine in turn, on a copy of the data."""
    for engine in ENGINES:
        with contextlib.ExitStack() as stack:
            data = stack.enter_context(data_directory(build))
            copy_data(source, data)
            if engine == "embedded":
                server = stack.enter_context(serve(build, data, "--listen", "", *flags))
            else:
                server = stack.enter_context(stack.enter_context(engines.both(build, data, *flags))[0]())
            print(f" {engine}", flush=True)
            yield server


def measure_page(build: pathlib.Path, data: pathlib.Path, change: Callable[[Server], None] | None = None) -> None:
    for server in servers(build, data, *engines.LONG_LIMIT):
        await_table(server)
        if change:
            change(server)
        exact = traffic(server)
        show_differences(approximate(server), exact)
        print(f"  {exact['current']['persons']} persons, {exact['list_sizes']['pages']} pages, "
              f"{exact['list_sizes']['referrers']} referrers; bytes in the table for each event:",
              server.sql(f"SELECT round(total_bytes / {queries.EVENTS}, 1) FROM system.tables "
                         "WHERE database = 'tallyman' AND name = 'visits_v1'"))
        compare(server, "opening the page", 0.25)
        compare(server, "a click on a referrer", 0.3, filters={"referrer": "DuckDuckGo"})
        compare(server, "a click on a page", 0.5, filters={"page": exact["pages"][1]["value"]})
        compare_with_peer(server)


def link_users(server: Server, condition: str, version: int) -> None:
    """Joins the two IDs of the varied site's users."""
    server.sql(f"""INSERT INTO tallyman.person_ids_v1 (project, id_hash, distinct_id, person_id, version)
        SELECT 'bench', reinterpretAsUUID(sipHash128(id)),
            arrayJoin([{large_reports.DEVICE_ID}, {large_reports.USER_ID}]) AS id,
            reinterpretAsUUID(sipHash128(visitor, 2)), {version}
        FROM (SELECT number AS visitor FROM numbers({large_reports.varied_visitors(queries.EVENTS)}))
        WHERE {large_reports.LOGIN} AND {condition}""")


LATE_USERS = f"visitor < {queries.EVENTS // 1250}"  # nearly as many as a day's rows allow without a rebuild


def prepare_varied(build: pathlib.Path, data: pathlib.Path) -> None:
    if not data.exists():
        with serve(build, data, "--listen", "") as server:
            server.api("projects", {"id": "bench"})
            server.api("wait", {})
            for first in range(0, queries.EVENTS, large_reports.LOAD_STEP):
                large_reports.insert_events(server, first, min(large_reports.LOAD_STEP, queries.EVENTS - first),
                                            questions.END_SECONDS, total=queries.EVENTS, varied=True)
            link_users(server, f"NOT {LATE_USERS}", 1)
    with serve(build, data, "--listen", "", *engines.LONG_LIMIT) as server:  # a start notices the inserted events
        await_table(server)


def builder_is_busy(server: Server) -> bool:
    """Its statements use one thread, so the share of time in which it waits for them bounds their CPU."""
    for thread in pathlib.Path(f"/proc/{server.process.pid}/task").iterdir():
        with contextlib.suppress(OSError):  # other threads come and go
            if (thread / "comm").read_text() == "visits\n":
                return "futex" not in (thread / "wchan").read_text()
    raise RuntimeError("the server has no builder")


def measure_upkeep(build: pathlib.Path, source: pathlib.Path) -> None:
    with data_directory(build) as data:
        copy_data(source, data)
        with serve(build, data, "--listen", "") as server:
            server.api("sinks/pause", {})
            server.sql(f"DROP TABLE {VISITS} SYNC")
            server.api("sinks/resume", {})
        measure_builder(build, data)


def measure_builder(build: pathlib.Path, source: pathlib.Path) -> None:
    for server in servers(build, source, *engines.LONG_LIMIT):
        began = time.monotonic()
        await_table(server)
        print(f"  the first build took {time.monotonic() - began:.0f} s (target 600)", flush=True)
        token = server.api("projects/bench")["capture_token"]
        samples, asked = [], 0.0
        # Late events change every day, and the page asks all the time, so the builder never runs out of work.
        with subprocess.Popen([build / "bench/traffic", "--url=http://localhost/batch", f"--token={token}", "--seed=2",
                               f"--socket={server.data / 'tallyman.sock'}", f"--events={200 * UPKEEP_SECONDS}",
                               "--rate=200", f"--end={questions.END_SECONDS}"], stdout=subprocess.DEVNULL) as sender:
            while sender.poll() is None:
                if time.monotonic() > asked + 10:
                    traffic(server, lists=[], approximate=True)
                    asked = time.monotonic()
                samples.append(builder_is_busy(server))
                time.sleep(0.01)
        print(f"  under 200 late events a second, the builder is busy for {statistics.mean(samples):.1%} of the time "
              "(target 5%)", flush=True)


def measure_large(build: pathlib.Path, source: pathlib.Path) -> None:
    with data_directory(build, f"{engines.KEPT_AS}-visits-x{COPIES}") as data:
        if not data.exists():
            copy_data(source, data)
            with serve(build, data, "--listen", "") as server:
                await_table(server)
                server.api("sinks/pause", {})
                for day in server.sql(f"SELECT DISTINCT day FROM {VISITS}").split():
                    server.sql(MORE_VISITS.format(day=day))
                server.sql(f"OPTIMIZE TABLE {VISITS} FINAL")
                server.api("sinks/resume", {})
        with data_directory(build, f"{engines.KEPT_AS}-parts-x{COPIES}") as exact_data:
            measure_copies(build, source, data, exact_data)


def measure_copies(build: pathlib.Path, source: pathlib.Path, data: pathlib.Path, exact_data: pathlib.Path) -> None:
    """The session table is multiplied on a server of its own, because that changes the days' stamps. The time limit
    is the default, because it decides the exact report's sample."""
    flags = "--listen", ""
    if not exact_data.exists():
        copy_data(source, exact_data)
        with serve(build, exact_data, *flags) as server:
            server.api("wait", {"timeout": 3600})
            server.api("sinks/pause", {})
            multiplied.multiply(server.sql, COPIES, weight=1)
            server.wait_until_idle()
    if "prepare" in STEPS:
        return
    with serve(build, exact_data, *flags) as server:
        (exact, _), = costs(server, lambda: traffic(server))
        print(f" exact report on the embedded engine: {exact:.2f} s, share {traffic(server)['sample_share']}")
    for server in servers(build, data):
        await_table(server)
        (took, _), = costs(server, lambda: approximate(server))
        print(f"  opening the page {took:.3f} s, share {approximate(server)['sample_share']}: {took / exact:.2f} "
              "(target 0.15)", flush=True)


def main(build: pathlib.Path) -> None:
    if queries.SMOKE:
        os.environ |= {"TALLYMAN_SESSIONS_EAGER": "1", "TALLYMAN_VISITS_EAGER": "1"}
    with (data_directory(build, engines.KEPT_AS) as data,
          data_directory(build, f"{engines.KEPT_AS}-varied") as varied):
        if {"page", "upkeep", "large"} & {*STEPS} and not data.with_name("has-visits").exists():
            engines.prepare(build, data)
            with serve(build, data, "--listen", "", *engines.LONG_LIMIT) as server:
                await_table(server)
            data.with_name("has-visits").touch()
        if "varied" in STEPS:
            prepare_varied(build, varied)
        steps: dict[str, tuple[str, Callable[[], None]]] = {
            "page": (f"{queries.EVENTS} events", lambda: measure_page(build, data)),
            "varied": ("a varied site, after some users have identified",
                       lambda: measure_page(build, varied, lambda server: link_users(server, LATE_USERS, 2))),
            "upkeep": ("building", lambda: measure_upkeep(build, data)),
            "large": (f"{queries.EVENTS * COPIES} events", lambda: measure_large(build, data))}
        for step, (title, measure) in steps.items():
            if step in STEPS and ("prepare" not in STEPS or step == "large"):
                print(title, flush=True)
                measure()
    print(f"load average {os.getloadavg()[0]:.1f}")


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))

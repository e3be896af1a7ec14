"""Six reports on both kinds of engine, first after a restart and then repeated, against a table of sessions.

    python3 -m bench.workloads.reports BUILD

It takes the settings and the data of `queries`, and bench/README.md describes the method.
"""

import contextlib
import dataclasses
import datetime
import json
import os
import pathlib
import shutil
import statistics
import sys
import time
from collections.abc import Callable
from typing import Any

from bench.peers.engine_server import Server, data_directory, serve
from bench.peers.external_server import copy_data
from bench.workloads import engines, live_site, queries, questions, report_lists

BASELINE = os.environ.get("BASELINE", "")
LAST_DAY = datetime.datetime.fromtimestamp(questions.END_SECONDS - 1, datetime.UTC).date()
PAIRS = int(os.environ.get("PAIRS", 1 if queries.SMOKE else 5))
BASELINE_MIN_S = 0.05
REPEATS = 3
ENGINES = ("embedded", "external")
STEPS = ["$pageview", "signup", "purchase"]
REFERRER = "duckduckgo.com"
TABLE = "bench.sessions"
ORIGINS = {"referrer": "$referring_domain", "source": "utm_source", "medium": "utm_medium", "campaign": "utm_campaign",
           "country": "$geoip_country_code", "device": "$device_type", "browser": "$browser"}
Report = Callable[[Server], dict[str, Any]]


def reports(last_day: datetime.date, days: int = 30) -> dict[str, Report]:
    def ask(kind: str, **request: object) -> Report:
        return lambda server: server.api(f"projects/bench/{kind}", {"to": str(last_day), "days": days, **request})

    day = last_day - datetime.timedelta(1)
    bounces = (f"SELECT avg(is_bounce) AS rate FROM sessions WHERE started_at >= '{day}' "
               f"AND started_at < '{last_day}'")
    return {"traffic": ask("traffic"),
            "traffic, one referrer": ask("traffic", filters={"referrer": REFERRER}),
            "views by browser": ask("trend", event="$pageview", breakdown="$browser"),
            "funnel": ask("funnel", steps=STEPS),
            "weekly retention": ask("retention", interval="week"),
            "bounce rate of a day": lambda server: server.query(bounces)[0]}


def everyday_questions() -> dict[str, Report]:
    def ask(question: str) -> Report:
        return lambda server: {"rows": server.query(questions.on_view(question))}

    return {f"SQL: {name}": ask(question) for name, question in questions.EVERYDAY.items()}


def comparable(result: object) -> str:
    """The last digits of a sum of floats depend on the order of its terms."""
    if isinstance(result, dict):
        result = {name: value for name, value in result.items() if name not in ("delivery", "sql", "made_at")}
    return json.dumps(json.loads(json.dumps(result), parse_float=lambda text: f"{float(text):.10g}"))


def same_fields(ours: Any, theirs: Any) -> Any:
    """`ours` without the fields that `theirs` lacks."""
    if isinstance(ours, dict) and isinstance(theirs, dict):
        return {field: same_fields(ours[field], theirs[field]) for field in theirs}
    if isinstance(ours, list) and isinstance(theirs, list) and len(ours) == len(theirs):
        return list(map(same_fields, ours, theirs))
    return ours


def check_equal(name: str, ours: dict[str, Any], theirs: dict[str, Any]) -> None:
    """`theirs` may come from an earlier build, which has fewer fields."""
    if comparable(same_fields(ours, theirs)) != comparable(theirs):
        sys.exit(f"{name}: the results differ:\n{comparable(ours)}\n{comparable(theirs)}")


def engine_ratio(external: float, embedded: float) -> str:
    verdict = "within" if external <= 1.5 * embedded + 0.1 else "OVER"
    return f"external / embedded {external / embedded:.2f}, {verdict} 1.5 times plus 0.1 s"


def create_baseline(server: Server) -> None:
    origins = ", ".join(f"toLowCardinality(argMin(JSONExtractString(properties, '{key}'), timestamp)) AS {name}"
                        for name, key in ORIGINS.items())
    server.sql("CREATE DATABASE IF NOT EXISTS bench")
    server.sql(f"""CREATE TABLE IF NOT EXISTS {TABLE} ENGINE = MergeTree ORDER BY (day, visitor) AS
        SELECT toDate(min(timestamp)) AS day, cityHash64(any(distinct_id)) AS visitor, {origins},
            CAST(groupArrayIf(JSONExtractString(properties, '$pathname'), event = '$pageview'),
                 'Array(LowCardinality(String))') AS pages,
            CAST(groupArray(event), 'Array(LowCardinality(String))') AS names,
            groupArray(toDateTime(timestamp)) AS times
        FROM tallyman.events_v2 FINAL WHERE is_deleted = 0 GROUP BY session_id""")


def baselines(last_day: datetime.date) -> dict[str, list[str]]:
    """These join no persons and have no previous period."""
    def traffic(where: str) -> list[str]:
        rows, top = f"FROM {TABLE} WHERE {where}", "GROUP BY value ORDER BY visitors DESC LIMIT 10"
        figures = "uniqExact(visitor), sum(length(pages)), count(), sum(length(names))"
        return [f"SELECT {figures} {rows}", f"SELECT day, {figures} {rows} GROUP BY day",
                *(f"SELECT arrayJoin({array}) AS value, uniqExact(visitor) AS visitors, count() {rows} {top}"
                  for array in ("pages", "names")),
                *(f"SELECT {name} AS value, uniqExact(visitor) AS visitors, sum(length(pages)) {rows} {top}"
                  for name in ORIGINS)]

    steps = ", ".join(f"name = '{step}'" for step in STEPS)
    return {
        "traffic": traffic("1"),
        "traffic, one referrer": traffic(f"referrer = '{REFERRER}'"),
        "views by browser": [f"SELECT browser, day, sum(length(pages)), uniqExact(visitor) FROM {TABLE} GROUP BY ALL"],
        "funnel": [f"""SELECT level, count() FROM (SELECT windowFunnel(1209600)(time, {steps}) AS level FROM {TABLE}
            ARRAY JOIN names AS name, times AS time WHERE name IN {STEPS} GROUP BY visitor) GROUP BY level"""],
        "weekly retention": [f"""SELECT cohort, arrayJoin(weeks) AS week, count() FROM (SELECT min(toMonday(day)) AS
            cohort, groupUniqArray(toMonday(day)) AS weeks FROM {TABLE} GROUP BY visitor) GROUP BY ALL"""],
        "bounce rate of a day": [f"""SELECT avg(length(pages) = 1 AND NOT has(names, '$autocapture') AND
            arrayMax(times) - arrayMin(times) < 10) FROM {TABLE} WHERE day = '{last_day - datetime.timedelta(1)}'"""]}


def seconds(action: Callable[[], object]) -> float:
    began = time.monotonic()
    action()
    return time.monotonic() - began


def time_baseline(server: Server, statements: list[str]) -> float:
    def run() -> None:
        for sql in statements:
            queries.as_owner(server, sql).run()

    return statistics.median(seconds(run) for _ in range(3))


@dataclasses.dataclass
class Timings:
    """The seconds of one report on one engine, and its distinct results."""

    first: list[float] = dataclasses.field(default_factory=list)
    later: list[float] = dataclasses.field(default_factory=list)
    results: set[str] = dataclasses.field(default_factory=set)

    def add_round(self, start: engines.Start, report: Report) -> None:
        with start() as server:
            server.api("wait", {})
            self.first.append(self.time_request(server, report))
            self.later += [self.time_request(server, report) for _ in range(REPEATS)]

    def time_request(self, server: Server, report: Report) -> float:
        began = time.monotonic()
        result = report(server)
        took = time.monotonic() - began
        self.results.add(json.dumps(result | {"delivery": None, "made_at": None}))
        return took


def compare(name: str, report: Report, starts: list[engines.Start], baseline: float) -> list[float]:
    """Prints every time, and returns each engine's median of the later ones as a multiple of the baseline."""
    timings = [Timings() for _ in starts]
    for _ in range(queries.ROUNDS):
        for timing, start in zip(timings, starts):
            timing.add_round(start, report)
    results = {result for timing in timings for result in timing.results}
    if len(results) != 1:
        sys.exit(f"{name}: the results differ:\n{results}")
    print(f"{name}: baseline {baseline:.3f} s")
    ratios = []
    for engine, timing in zip(ENGINES, timings):
        median = statistics.median(timing.later)
        ratios.append(median / max(baseline, BASELINE_MIN_S))
        first, later = (" ".join(f"{took:.3f}" for took in times) for times in (timing.first, timing.later))
        print(f"  {engine}: median {median:.3f} s, ratio {ratios[-1]:.1f}; first {first}; later {later}", flush=True)
    embedded, external = (statistics.median(timing.later) for timing in timings)
    print(f"  {engine_ratio(external, embedded)}", flush=True)
    return ratios


def time_pairs(name: str, report: Report, ours: Server, theirs: Server) -> tuple[float, float]:
    """Compares the results of two running servers, and returns their median seconds for alternating requests."""
    check_equal(name, report(ours), report(theirs))
    timings = {ours: Timings(), theirs: Timings()}
    for number in range(PAIRS):
        for server in (ours, theirs)[::-1 if number % 2 else 1]:
            timings[server].later.append(timings[server].time_request(server, report))
    return statistics.median(timings[ours].later), statistics.median(timings[theirs].later)


def measure_engines(build: pathlib.Path, data: pathlib.Path) -> None:
    with engines.both(build, data, *engines.LONG_LIMIT) as (external, embedded):
        with embedded() as server:
            create_baseline(server)
            server.wait_until_idle()
            floor = {name: time_baseline(server, statements) for name, statements in baselines(LAST_DAY).items()}
            print(server.sql(f"SELECT name, round(total_bytes / {queries.EVENTS}, 1), 'bytes per event' "
                             "FROM system.tables WHERE name IN ('sessions', 'sessions_v1') AND total_bytes > 0"))
        ratios = [compare(name, report, [embedded, external], floor[name])
                  for name, report in reports(LAST_DAY).items()]
    for engine, column in zip(ENGINES, zip(*ratios)):
        print(f"{engine}: geometric mean {statistics.geometric_mean(column):.2f}, worst {max(column):.2f}")


def outcome(report: Report, server: Server) -> str:
    try:
        return f"status 200, sample_share {report(server).get('sample_share', 1)}"
    except RuntimeError as error:
        return f"status {str(error).partition(': ')[2]}"


def measure_live_site(build: pathlib.Path, source: pathlib.Path) -> None:
    """Runs with default settings, on a copy, because it adds events."""
    with contextlib.ExitStack() as stack:
        data = stack.enter_context(data_directory(build))
        copy_data(source, data)
        external, embedded = (stack.enter_context(start()) for start in stack.enter_context(engines.both(build, data)))
        for server in embedded, external:
            server.api("wait", {"timeout": 3600})
        print("\nwith default settings")
        for name, report in reports(LAST_DAY).items():
            print(f"{name:32}embedded: {outcome(report, embedded)}; external: {outcome(report, external)}", flush=True)
        live_site.add_unstored(build, [embedded, external], [embedded.sql, external.sql])
        for name, report in reports(LAST_DAY, live_site.DAYS).items():
            ours, theirs = time_pairs(name, report, external, embedded)
            print(f"{name:32}{ours:8.3f} /{theirs:7.3f} s: {engine_ratio(ours, theirs)}", flush=True)


def measure_lists(build: pathlib.Path, source: pathlib.Path) -> None:
    """Runs on a copy, because it adds events."""
    with data_directory(build) as data:
        copy_data(source, data)
        with engines.both(build, data, *engines.LONG_LIMIT) as (external, embedded):
            for engine, start in zip(ENGINES, (embedded, external)):
                with start() as server:
                    report_lists.measure(build, engine, server, server.cpu_seconds)


def measure_builds(build: pathlib.Path, data: pathlib.Path, baseline_data: pathlib.Path) -> None:
    flags = "--listen", "", "--slow-query-ms", "0", *engines.LONG_LIMIT  # no column appears on one side only
    with serve(build, data, *flags) as own, serve(build, baseline_data, *flags, program=BASELINE) as other:
        for server in own, other:
            server.api("wait", {"timeout": 3600})
            server.wait_until_idle()
        print(f"\n{'embedded engine, seconds':32}{'this build':>12}{'BASELINE':>12}{'ratio':>8}")
        for group, cases in ("reports", reports(LAST_DAY)), ("questions", everyday_questions()):
            ratios = []
            for name, report in cases.items():
                ours, theirs = time_pairs(name, report, own, other)
                ratios.append(ours / theirs)
                print(f"{name:32}{ours:12.3f}{theirs:12.3f}{ratios[-1]:8.2f}", flush=True)
            print(f"{group} against BASELINE: geometric mean {statistics.geometric_mean(ratios):.2f}, "
                  f"worst {max(ratios):.2f}")


def main(build: pathlib.Path) -> None:
    with (data_directory(build, engines.KEPT_AS) as data,
          data_directory(build, f"{engines.KEPT_AS}-baseline") as baseline_data):
        if BASELINE:  # it loads the events, because only the later build can open the other's data
            engines.prepare(build, baseline_data, BASELINE)
        if BASELINE and not data.exists():
            copy_data(baseline_data, data)
            shutil.copy(baseline_data.with_name("loaded"), data.parent)
        else:
            engines.prepare(build, data)
        if "measure" in queries.STEPS:
            if BASELINE:
                measure_builds(build, data, baseline_data)
            measure_engines(build, data)
            measure_live_site(build, data)
            print("all results are equal")
        if "measure" in queries.STEPS or "lists" in queries.STEPS:
            measure_lists(build, data)
    print(f"load average {os.getloadavg()[0]:.1f}")


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))

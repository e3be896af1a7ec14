"""Six reports on both kinds of engine, each first after a restart, against a table of sessions made for them.

    python3 -m bench.workloads.reports BUILD

It takes the settings and the data of `queries`, and bench/README.md describes the method.
"""

import datetime
import json
import os
import pathlib
import statistics
import sys
import time
from collections.abc import Callable
from typing import Any

from bench.peers.engine_server import Server
from bench.workloads import engines, queries, questions

BASELINE_MIN_S = 0.05
STEPS = ["$pageview", "signup", "purchase"]
REFERRER = "duckduckgo.com"
TABLE = "bench.sessions"
ORIGINS = {"referrer": "$referring_domain", "source": "utm_source", "medium": "utm_medium", "campaign": "utm_campaign",
           "country": "$geoip_country_code", "device": "$device_type", "browser": "$browser"}
Report = Callable[[Server], dict[str, Any]]


def reports(last_day: datetime.date) -> dict[str, Report]:
    def ask(kind: str, **request: object) -> Report:
        return lambda server: server.api(f"projects/bench/{kind}", {"to": str(last_day), "days": 30, **request})

    day = last_day - datetime.timedelta(1)
    bounces = (f"SELECT avg(is_bounce) AS rate FROM sessions WHERE started_at >= '{day}' "
               f"AND started_at < '{last_day}'")
    return {"traffic": ask("traffic"),
            "traffic, one referrer": ask("traffic", filters={"referrer": REFERRER}),
            "views by browser": ask("trend", event="$pageview", breakdown="$browser"),
            "funnel": ask("funnel", steps=STEPS),
            "weekly retention": ask("retention", interval="week"),
            "bounce rate of a day": lambda server: server.query(bounces)[0]}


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


def first_request(start: engines.Start, report: Report) -> tuple[float, str]:
    """Returns the time and the answer."""
    with start() as server:
        server.api("wait", {})
        began = time.monotonic()
        answer = report(server)
        took = time.monotonic() - began
    return took, json.dumps({name: value for name, value in answer.items() if name != "delivery"})


def main(build: pathlib.Path) -> None:
    last_day = datetime.datetime.fromtimestamp(questions.END_SECONDS - 1, datetime.UTC).date()
    ratios: list[list[float]] = []
    with engines.both(build) as (external, embedded):
        with embedded() as server:
            create_baseline(server)
            server.wait_until_idle()
            floor = {name: time_baseline(server, statements) for name, statements in baselines(last_day).items()}
            print(server.sql(f"SELECT name, round(total_bytes / {queries.EVENTS}, 1), 'bytes per event' "
                             "FROM system.tables WHERE name IN ('sessions', 'sessions_v1') AND total_bytes > 0"))
        print(f"{'seconds':24}{'baseline':>10}" +
              "".join(f"{name:>10}{'ratio':>10}" for name in ("embedded", "external")))
        for name, report in reports(last_day).items():
            rounds = [[first_request(start, report) for start in (embedded, external)] for _ in range(queries.ROUNDS)]
            if len({answer for pair in rounds for _, answer in pair}) != 1:
                sys.exit(f"{name}: the answers differ:\n{rounds}")
            times = [statistics.median(took for took, _ in column) for column in zip(*rounds)]
            ratios.append([took / max(floor[name], BASELINE_MIN_S) for took in times])
            print(f"{name:24}{floor[name]:10.3f}" +
                  "".join(f"{took:10.3f}{ratio:10.1f}" for took, ratio in zip(times, ratios[-1])), flush=True)
    for engine, column in zip(("embedded", "external"), zip(*ratios)):
        print(f"{engine}: geometric mean {statistics.geometric_mean(column):.2f}, worst {max(column):.2f}")
    print(f"load average {os.getloadavg()[0]:.1f}")


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))

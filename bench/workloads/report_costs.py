"""What the traffic report costs on a tiny site, with filters and exclusions, at size, and without the session table.

    python3 -m bench.workloads.report_costs BUILD

scripts/bench lists the settings, and bench/README.md describes the method.
"""

import contextlib
import datetime
import os
import pathlib
import statistics
import sys
import time
from collections.abc import Iterator

from bench.peers.engine_server import Server, data_directory, serve
from bench.workloads import large_reports, reports

SMOKE = os.environ.get("SMOKE", "0") != "0"
EVENTS = int(os.environ.get("EVENTS", 20_000 if SMOKE else 3_000_000))
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 5))
BASELINE = os.environ.get("BASELINE", "")
UUID_BASELINE = os.environ.get("UUID_BASELINE", BASELINE)
END_S = int(time.time())
LAST_DAY = str(datetime.datetime.fromtimestamp(END_S, datetime.UTC).date())
TINY = 500
UNREAD_PROPERTIES = 53  # gives an event the size of a browser's, which matters only where its JSON is parsed
TWO_FILTERS = {"channel": "direct", "device": "Mobile"}
EXCLUSIONS = {"hosts": ["localhost", "127.0.0.1"], "persons": {"email": {"contains": "@example.com"}},
              "paths": {"starts_with": [f"/admin{n}/" for n in range(10)]}}
Cost = tuple[float, float]  # seconds, and the engine's CPU seconds


@contextlib.contextmanager
def site(build: pathlib.Path, events: int, program: str = "", table: str = "on") -> Iterator[Server]:
    flags = ("--listen", "", "--query-table", table, "--query-time-ms", "2min")
    with data_directory(build, f"costs-{events}-{table}{'-baseline' if program else ''}") as data:
        if not data.exists():
            with serve(build, data, *flags, program=program) as server:
                server.api("projects", {"id": "bench"})
                step, unread = (20_000, UNREAD_PROPERTIES) if table == "off" else (large_reports.LOAD_STEP, 0)
                for first in range(0, events, step):
                    large_reports.insert_events(server, first, min(step, events - first), END_S, total=events,
                                                in_uuid_order=table == "off" or bool(program), unread_properties=unread)
        with serve(build, data, *flags, program=program) as server:  # a start notices the inserted events
            if table == "on":
                server.api("wait", {"timeout": 3600})
            if table == "on" and events > TINY:
                if server.sql("SELECT sum(part_size) FROM tallyman.sessions_v1") != str(events):
                    raise RuntimeError("not all sessions were stored")
            server.wait_until_idle()
            yield server


def cost(server: Server, kind: str = "traffic", **request: object) -> Cost:
    clock, rounds = server.engine_clock(), []
    for _ in range(1 + ROUNDS):
        began, cpu = time.monotonic(), time.clock_gettime(clock)
        server.api(f"projects/bench/{kind}", {"to": LAST_DAY, "days": 30, **request})
        rounds.append((time.monotonic() - began, time.clock_gettime(clock) - cpu))
    return statistics.median(took for took, _ in rounds[1:]), statistics.median(cpu for _, cpu in rounds[1:])


def show(name: str, ours: Cost, theirs: Cost) -> None:
    print(f"{name:58}" + "".join(f"{a:9.3f}{b:9.3f}{a / b:7.2f}" for a, b in zip(ours, theirs)), flush=True)


def main(build: pathlib.Path) -> None:
    print(f"{'':58}{'seconds':>9}{'against':>9}{'ratio':>7}{'CPU':>9}{'against':>9}{'ratio':>7}")
    with site(build, TINY) as server:
        server.api("projects/bench", {"exclude": {}}, "PATCH")
        trend = cost(server, "trend")
        for name, rules in ((f"{TINY} events", {}), (f"{TINY} events, exclusions", EXCLUSIONS)):
            server.api("projects/bench", {"exclude": rules}, "PATCH")
            show(f"{name}, against a plain trend", cost(server), trend)
            show("  with two filters", cost(server, filters=TWO_FILTERS), trend)
    if BASELINE:
        with site(build, TINY, BASELINE) as server:
            show("that trend, against the baseline", trend, cost(server, "trend"))
    os.environ["TALLYMAN_SESSIONS_EAGER"] = "1"  # otherwise only one build may be left with unstored events
    for events, table, baseline in ((EVENTS, "on", BASELINE), (EVENTS * 15 // 100, "off", UUID_BASELINE)):
        with site(build, events, table=table) as server:
            plain = cost(server)
            show(f"{events} events, query_table {table}: one referrer, against all",
                 cost(server, filters={"referrer": reports.REFERRER}), plain)
        if baseline:
            with site(build, events, baseline, table) as server:
                show("  no filter, against the baseline", plain, cost(server))
    print(f"load average {os.getloadavg()[0]:.1f}")


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))

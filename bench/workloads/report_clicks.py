"""The time of each report against another build, on a tiny site and a large one, with page groups, and as a list.
The step `viewers` opens a shared link with a crowd.

    BASELINE=BIN python3 -m bench.workloads.report_clicks BUILD

It takes the settings of `report_costs`, and bench/README.md describes the method.
"""

import contextlib
import json
import os
import pathlib
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from typing import Any

from bench.peers import engine_server, viewers
from bench.peers.engine_server import Server, data_directory, serve
from bench.peers.external_server import serve_external
from bench.workloads import large_reports, reports
from bench.workloads.report_costs import BASELINE, END_S, EVENTS, LAST_DAY, ROUNDS, TINY
from tests.blackbox.support.ports import free_port

STEPS = os.environ.get("STEPS", "embedded external viewers").split()
ENGINES = [step for step in STEPS if step != "viewers"]
VIEWERS = 200
PAIRS = 2 * ROUNDS + 4  # an even number
ZONES = ["Europe/Berlin", "Europe/London", "Europe/Kyiv", "America/New_York", "America/Chicago", "America/Vancouver",
         "America/Sao_Paulo", "Africa/Lagos", "Asia/Kolkata", "Asia/Singapore", "Asia/Tokyo", "Australia/Sydney"]
GROUPS = [*(f"/section{n}/:id/*" for n in range(9)), "/products/:id"]
REQUESTS: dict[str, tuple[str, dict[str, Any]]] = {
    "traffic": ("traffic", {}), "traffic, one referrer": ("traffic", {"filters": {"referrer": reports.REFERRER}}),
    "trend": ("trend", {"event": "$pageview", "breakdown": "$browser"}),
    "funnel": ("funnel", {"steps": reports.STEPS}), "retention": ("retention", {"interval": "week"}),
    "trend of all events": ("trend", {}),
    "trend by URL": ("trend", {"event": "$pageview", "breakdown": "$current_url"}),
    "traffic, in a time zone": ("traffic", {"timezone": "America/Vancouver"})}
# The number whose persons are listed.
LISTS: dict[str, dict[str, Any]] = {
    "trend": {"value": "Chrome"}, "trend of all events": {}, "funnel": {"step": 2, "dropped": True},
    "retention": {"returned": 1}}


def identify_users(server: Server, stored: int) -> None:
    """Gives the visitors who sign in a profile of a browser's size, before the reports' periods."""
    visitors = max(1, stored * 31 // 1000)  # a device's ID depends on the type that this divisor gives `visitor`
    ids = server.sql(f"SELECT {large_reports.USER_ID}, {large_reports.DEVICE_ID} FROM (SELECT number % {visitors} "
                     f"AS visitor FROM numbers({visitors})) WHERE {large_reports.LOGIN}")
    from_sdk = {f"$initial_value_{n}": f"{n:020}" for n in range(40)}
    calls = [{"event": "$identify", "distinct_id": user, "timestamp": "2025-01-01T00:00:00Z", "properties": {
        "$anon_distinct_id": device, "$set": {"name": user, "email": f"{user}@shop.example", **from_sdk}}}
        for user, device in map(str.split, ids.splitlines())]
    token = server.api("projects/bench")["capture_token"]
    for first in range(0, len(calls), 100):
        body = json.dumps({"api_key": token, "batch": calls[first:first + 100]})
        engine_server.request(server.data / "tallyman.sock", "POST", "/batch", body)


@contextlib.contextmanager
def site(build: pathlib.Path, engine: str, stored: int, name: str, program: str, listen: str = "") -> Iterator[Server]:
    """`stored` events in the session table, and TINY recent ones as browsers send them."""
    start = serve if engine == "embedded" else serve_external
    flags = ["--listen", listen, "--query-time-ms", "2min",
             *(["--clickhouse-readers", "file"] * (engine == "external"))]
    with data_directory(build, f"clicks-{engine}-{stored}-{name}") as data:
        if is_new := not data.exists():
            with start(build, data, *flags, program=program) as server:
                server.api("projects", {"id": "bench"})
                server.api("wait", {})
                for first in range(0, stored, large_reports.LOAD_STEP):
                    count = min(large_reports.LOAD_STEP, stored - first)
                    large_reports.insert_events(server, first, count, END_S, total=stored)
                if engine == "external":
                    users = data.with_name("clickhouse") / "users.d/tallyman.xml"
                    users.parent.mkdir()
                    users.write_bytes(subprocess.check_output([program, "clickhouse", "readers", "--data", data]))
        with start(build, data, *flags, program=program) as server:  # a start notices the inserted events
            server.api("wait", {"timeout": 3600})
            if is_new:
                identify_users(server, stored)
                server.api("wait", {"timeout": 3600})
                server.capture(build, f"--events={TINY}", "--days=0.5", "--seed=1")
                server.api("wait", {"timeout": 3600})
            if stored and stored - int(server.sql("SELECT sum(part_size) FROM tallyman.sessions_v1")) >= 10_000:
                raise RuntimeError("the session table must have all events but the recent ones")
            yield server


def cost(server: Server, name: str, groups: list[str] | None = None, **more: Any) -> tuple[float, float]:
    """Seconds, and the engine's CPU seconds."""
    if groups is not None:
        server.api("projects/bench", {"page_groups": groups}, "PATCH")
    (kind, request), clock = REQUESTS[name], server.engine_clock()
    began, cpu = time.monotonic(), time.clock_gettime(clock)
    server.api(f"projects/bench/{kind}", {"to": LAST_DAY, "days": 30, **request, **more})
    return time.monotonic() - began, time.clock_gettime(clock) - cpu


def show(name: str, rounds: list[tuple[float, ...]]) -> None:
    took, cpu, their_took, their_cpu = (statistics.median(column) for column in zip(*rounds[1:], strict=True))
    print(f"  {name:32}{took:9.3f}{their_took:9.3f}{took / their_took:7.2f}{cpu / their_cpu:11.2f}", flush=True)


def compare(ours: Server, theirs: Server) -> None:
    for name, choice in LISTS.items():
        for limit in (100, 10_000):
            show(f"{limit} of {name}", [cost(ours, name, list_persons=True, persons_limit=limit, **choice)
                                        + cost(ours, name) for _ in range(1 + ROUNDS)])
    for name, choice in LISTS.items():
        show(f"list of {name}", [cost(ours, name, list_persons=True, **choice)
                                 + cost(theirs, name, list_persons=True, **choice) for _ in range(1 + ROUNDS)])
    for name in REQUESTS:
        show(name, [cost(ours, name) + cost(theirs, name) for _ in range(1 + ROUNDS)])


def compare_fresh_report(ours: Server, theirs: Server) -> None:
    """Going first in a pair changes the CPU time more than the build does, so the builds take turns at it."""
    rounds: list[tuple[float, ...]] = []
    for number in range(1 + PAIRS):
        costs = {server: cost(server, "traffic", **viewers.PAGE) for server in (ours, theirs)[::(-1) ** number]}
        rounds.append(costs[ours] + costs[theirs])
    show("traffic, as a page asks for it", rounds)
    ratios = [cpu / their_cpu for _, cpu, _, their_cpu in rounds[1:]]
    print("  CPU ratio of each pair:", *(f"{ratio:.2f}" for ratio in ratios))
    print(f"  geometric mean {statistics.geometric_mean(ratios):.2f}; the target is at most 1.05")


def open_link(server: Server, link: viewers.Link, name: str, request: dict[str, Any], zones: list[str]) -> float:
    """Prints how the crowd fared, and returns the seconds until its last viewer was served."""
    clock, known = server.engine_clock(), len(link.reports)
    engine, loop = time.clock_gettime(clock), server.loop_seconds()
    visits = link.open([request | viewers.SHARING | {"timezone": zones[n % len(zones)]} for n in range(VIEWERS)])
    engine, loop = time.clock_gettime(clock) - engine, server.loop_seconds() - loop
    if failed := [visit for visit in visits if visit.status != 200]:
        raise RuntimeError(f"{name}: {len(failed)} viewers were not served: {failed[0].body!r}")
    last = max(visit.seconds for visit in visits)
    print(f"  {name:32}{last:9.3f}{len(link.reports) - known:13}{sum(visit.retries for visit in visits):6}"
          f"{engine:12.3f}{loop:10.3f}", flush=True)
    return last


def measure_viewers(server: Server, port: int) -> None:
    def new_link() -> viewers.Link:
        """Another key shares nothing with the earlier ones."""
        key = server.api("projects/bench/keys", {"kind": "service", "name": "link", "scopes": ["reports:read"]})
        return viewers.Link(port, key["token"])

    print(f"{f'{VIEWERS} viewers':34}{'seconds':>9}{'new reports':>13}{'429s':>6}{'engine CPU':>12}{'loop CPU':>10}")
    ratios = []
    for _ in range(ROUNDS):
        link = new_link()
        alone, = link.open([viewers.PAGE | {"timezone": ZONES[0]}])
        if alone.status != 200:
            raise RuntimeError(f"a single viewer was not served: {alone.body!r}")
        print(f"  {'one viewer alone':32}{alone.seconds:9.3f}")
        ratios.append(open_link(server, link, "open one link at once", viewers.PAGE, ZONES[:1]) / alone.seconds)
        open_link(server, link, "load it again", viewers.PAGE, ZONES[:1])
    link = new_link()
    open_link(server, link, "refresh the live count", viewers.LIVE_COUNT, ZONES[:1])
    open_link(server, link, f"open it in {len(ZONES)} time zones", viewers.PAGE, ZONES)
    print(f"  the crowd against one viewer: median {statistics.median(ratios):.2f}, worst {max(ratios):.2f}; "
          "the target is at most 2")


def main(build: pathlib.Path) -> None:
    program = str(build / "tallyman")
    for engine, stored in ((engine, stored) for stored in sorted({0, EVENTS}) for engine in ENGINES):
        with (site(build, engine, stored, "ours", program) as ours,
              site(build, engine, stored, "baseline", BASELINE or program) as theirs):
            ours.wait_until_idle()
            theirs.wait_until_idle()
            print(f"{f'{engine}, {stored + TINY} events':34}{'seconds':>9}{'against':>9}{'ratio':>7}{'CPU ratio':>11}")
            compare(ours, theirs)
            show("ten page groups, against none",
                 [cost(ours, "traffic", GROUPS) + cost(ours, "traffic", []) for _ in range(1 + ROUNDS)])
    if "viewers" in STEPS:
        port = free_port()
        with (site(build, "embedded", EVENTS, "ours", program, f"127.0.0.1:{port}") as ours,
              site(build, "embedded", EVENTS, "baseline", BASELINE or program) as theirs):
            ours.wait_until_idle()
            theirs.wait_until_idle()
            print(f"{f'embedded, {EVENTS + TINY} events':34}{'seconds':>9}{'against':>9}{'ratio':>7}{'CPU ratio':>11}")
            compare_fresh_report(ours, theirs)
            measure_viewers(ours, port)
    print(f"load average {os.getloadavg()[0]:.1f}")


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))

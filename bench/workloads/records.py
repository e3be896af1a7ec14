"""The cost of reading one record or stream, against a scan and at a tenth of the events;
of paging back and searching; and of reads and appends against another build. Also the memory of a start
after a crash, against one after a clean stop.

    BASELINE=PROGRAM python3 -m bench.workloads.records BUILD

scripts/bench lists the settings, and bench/README.md describes the method.
"""

import concurrent.futures
import contextlib
import gzip
import http.client
import json
import os
import pathlib
import random
import statistics
import subprocess
import sys
import tempfile
import time
from typing import Any, Iterator

from bench.peers import peers
from bench.workloads.history import CORES, Server

BUILD = pathlib.Path(sys.argv[1]).resolve()
SMOKE = os.environ.get("SMOKE", "0") != "0"
EVENTS = int(os.environ.get("EVENTS", 130_000 if SMOKE else 1_000_000))
SECONDS = float(os.environ.get("SECONDS", 0.5 if SMOKE else 2))
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 6))
STEPS = os.environ.get("STEPS", "reads search restart").split()
STREAMS = int(os.environ.get("STREAMS", 20_000 if SMOKE else 1_000_000))
MATCHES = 10
PAGE = 50
LONG_RECORD = -1  # an order with one event in every 250
ABSENT = "nobody-7"
SAMPLES = 300
EVENT = '{"stream":"order-%d","record_key":"%d","kind":"upserted","payload":"%s"}'
QUERIES = {"record": "source=shop&record_key=%d", "stream": "stream=order-%d"}
untyped: Any = Server


def request(server: Any, method: str, query: str, body: str | None = None, accept: str = "*/*") -> bytes:
    server.connection.request(method, f"/v1/events{query}", body, {"Accept": accept})
    response = server.connection.getresponse()
    content: bytes = response.read()
    if response.status != 200:
        sys.exit(f"a request failed: {content!r}")
    return content


def connect(server: Any) -> None:
    server.connection = http.client.HTTPConnection("127.0.0.1", server.port)


@contextlib.contextmanager
def filled(events: int, program: str | None = None, matches: int = MATCHES) -> Iterator[Any]:
    """A server whose orders each have `matches` events, in random order."""
    parent = pathlib.Path(os.environ.get("DATA", BUILD / "bench-data"))
    parent.mkdir(parents=True, exist_ok=True)
    make_settings: Any = peers.Settings
    chance = random.Random(1)
    orders = list(range(events // matches)) * matches
    chance.shuffle(orders)
    orders = [n for at in range(0, len(orders), 250) for n in (LONG_RECORD, *orders[at:at + 250])]
    with tempfile.TemporaryDirectory(dir=parent) as directory:
        settings = make_settings(BUILD, directory, *CORES)
        settings.tallyman = program or settings.tallyman
        server = untyped(settings)
        server.start()
        try:
            connect(server)
            for at in range(0, len(orders), 1000):
                batch = ",".join(EVENT % (n, n, chance.randbytes(100).hex()) for n in orders[at:at + 1000])
                request(server, "POST", "", f'{{"source":"shop","batch_id":"{at}","events":[{batch}]}}')
            server.events, server.orders = len(orders), events // matches
            server.settle()
            yield server
        finally:
            server.stop()


def cpu_ms(server: Any) -> float:
    tasks = pathlib.Path(f"/proc/{server.process.pid}/task").iterdir()
    return sum(int((task / "schedstat").read_text().split()[0]) for task in tasks) / 1e6


def scan_ms(server: Any) -> float:
    """The least CPU time of three replays of everything."""
    times = []
    for _ in range(3):
        before, after, count = cpu_ms(server), "", 0
        while count < server.events:
            page = request(server, "GET", f"?limit=100000{after}", accept="application/x-ndjson")
            count += page.count(b"\n") - 1
            after = "&after=" + json.loads(page[page.rindex(b'{"type":"page"'):])["next_after"]
        times.append(cpu_ms(server) - before)
    return min(times)


def read_ms(server: Any, query: str, samples: int = SAMPLES) -> tuple[float, float]:
    """The mean CPU time and the median latency."""
    before, latencies = cpu_ms(server), []
    for order in random.choices(range(server.orders), k=samples):
        start = time.monotonic()
        page = request(server, "GET", "?" + query % order)
        latencies.append((time.monotonic() - start) * 1000)
        if [event["record_key"] for event in json.loads(page)["events"]] != [str(order)] * MATCHES:
            sys.exit(f"order {order} has the wrong events")
    return (cpu_ms(server) - before) / samples, statistics.median(latencies)


def compare_reads(state: str, small: Any, large: Any) -> None:
    connect(small)
    connect(large)
    first = [read_ms(server, QUERIES["record"], 1)[0] for server in (small, large)]
    print(f"first_read {state} cpu_ms={first[1]:.1f} tenth_cpu_ms={first[0]:.1f}")
    scan = scan_ms(large)
    connect(small)
    for name, query in QUERIES.items():
        tenth, (cpu, latency) = read_ms(small, query)[0], read_ms(large, query)
        print(f"read {name} {state} events={large.events} cpu_ms={cpu:.2f} p50_ms={latency:.2f} scan_cpu_ms={scan:.0f} "
              f"scan_ratio={scan / cpu:.0f} tenth_cpu_ms={tenth:.2f} growth_ratio={cpu / tenth:.2f}", flush=True)


def timed_read(server: Any, query: str, expected: int) -> float:
    """The latency in milliseconds, on a connection of its own."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", server.port)) as connection:
        start = time.monotonic()
        connection.request("GET", f"/v1/events?{query}")
        page = connection.getresponse().read()
        elapsed = time.monotonic() - start
    if len(json.loads(page)["events"]) != expected:
        sys.exit(f"{query} did not return {expected} events")
    return elapsed * 1000


def compare_pages(state: str, server: Any) -> None:
    connect(server)
    record = f"record_key={LONG_RECORD}"
    early = json.loads(request(server, "GET", f"?{record}&limit={4 * PAGE}"))["last_event_id"]
    newest, old = (statistics.median(timed_read(server, f"{record}&last={PAGE}{bound}", PAGE) for _ in range(15))
                   for bound in ("", f"&before={early}"))
    print(f"page {state} events={server.events} newest_ms={newest:.1f} old_ms={old:.1f} ratio={old / newest:.2f}")


def grep_ms(server: Any) -> float:
    """Leaves out the zeros that pad the tail."""
    journal = server.dir / "data/journal"
    tail_bytes = len((journal / "tail.ndjson").read_bytes().rstrip(b"\0"))
    commands = [f"head -c {tail_bytes} tail.ndjson | grep -F {ABSENT}"]
    if any(journal.glob("pending/*")):
        commands.append(f"grep -F {ABSENT} pending/*")
    if any(journal.glob("segments/*")):
        commands.append(f"zstd -dc segments/* | grep -F {ABSENT}")
    start = time.monotonic()
    result = subprocess.run(";".join(commands), shell=True, cwd=journal, capture_output=True, check=False)
    if result.stdout or result.stderr:
        sys.exit(f"grep failed: {result.stderr!r}")
    return (time.monotonic() - start) * 1000


def compare_searches(state: str, server: Any) -> None:
    process = pathlib.Path(f"/proc/{server.process.pid}")

    def peak_mib() -> float:
        return int((process / "status").read_text().split("VmHWM:")[1].split()[0]) / 1024

    grep = min(grep_ms(server) for _ in range(2))
    for direction, more in ("forward", ""), ("backward", f"&last={PAGE}"):
        (process / "clear_refs").write_text("5")  # resets the peak
        before = peak_mib()
        search = min(timed_read(server, f"contains={ABSENT}{more}", 0) for _ in range(2))
        print(f"search {direction} {state} events={server.events} ms={search:.0f} grep_ms={grep:.0f} "
              f"ratio={search / grep:.2f} added_mib={peak_mib() - before:.1f}", flush=True)


def capture_during_searches(state: str, server: Any) -> None:
    project = subprocess.check_output([server.s.tallyman, "project", "create", state, "--json",
                                       "--data", server.dir / "data"])
    events = [{"event": "viewed", "distinct_id": str(n), "properties": {"text": random.randbytes(1000).hex()}}
              for n in range(50)]
    body = gzip.compress(json.dumps({"api_key": json.loads(project)["capture_token"], "batch": events}).encode())
    waits: list[float] = []
    refused = 0
    connect(server)
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        searches = [pool.submit(timed_read, server, f"contains={ABSENT}&last={PAGE}", 0) for _ in range(4)]
        while not waits or concurrent.futures.wait(searches, 0.05).not_done:
            start = time.monotonic()
            server.connection.request("POST", "/batch", body,
                                      {"Content-Type": "application/json", "Content-Encoding": "gzip"})
            response = server.connection.getresponse()
            response.read()
            waits.append((time.monotonic() - start) * 1000)
            refused += response.status != 200
    print(f"capture {state} events={server.events} searches_ms={max(search.result() for search in searches):.0f} "
          f"batches={len(waits)} refused={refused} p50_ms={statistics.median(waits):.0f} max_ms={max(waits):.0f}",
          flush=True)


def measure(state: str, small: Any, large: Any) -> None:
    if "reads" in STEPS:
        compare_reads(state, small, large)
    if "search" in STEPS:
        for server in small, large:
            compare_pages(state, server)
            compare_searches(state, server)
            capture_during_searches(state, server)


def compare_released_reads(ours: Any, theirs: Any) -> None:
    """A ratio above 1 means that this build needs less CPU time."""
    connect(ours)
    connect(theirs)
    for name, query in {**QUERIES, "last": f"record_key=%d&last={PAGE}"}.items():
        ratios = [read_ms(theirs, query)[0] / read_ms(ours, query)[0] for _ in range(ROUNDS)]
        print(f"baseline_read {name} events={ours.events} ratio_by_cpu={statistics.median(ratios):.2f}")
    print(f"baseline_read scan events={ours.events} ratio_by_cpu={scan_ms(theirs) / scan_ms(ours):.2f}", flush=True)


def append_cost(server: Any, batch: int) -> tuple[float, float]:
    """Events per second, and per second of CPU time until the index is written."""
    cpu_seconds: Any = peers.cpu_seconds
    before, events = cpu_seconds(server.process.pid), server.events
    rate = server.append(16, batch, SECONDS)["events_per_s"]
    server.settle()
    return rate, (server.events - events) / (cpu_seconds(server.process.pid) - before)


def compare_builds(events: int, baseline: str) -> None:
    with filled(events) as ours, filled(events, baseline) as theirs:
        compare_released_reads(ours, theirs)
        for batch in 1, 100:
            rounds = [{server: append_cost(server, batch) for server in (ours, theirs)[::-1 if n % 2 else 1]}
                      for n in range(ROUNDS)]
            rates, cpus = ([costs[ours][i] / costs[theirs][i] for costs in rounds] for i in (0, 1))
            print(f"append first_events={events} batch={batch} "
                  f"events_per_s={statistics.median(costs[ours][0] for costs in rounds):.0f} "
                  f"ratio={statistics.median(rates):.2f} [{min(rates):.2f}..{max(rates):.2f}] "
                  f"ratio_by_cpu={statistics.median(cpus):.2f} [{min(cpus):.2f}..{max(cpus):.2f}]", flush=True)


def peak_after_start(server: Any, crash: bool) -> float:
    """Peak resident MB until a new process has signed the head, which compares it with history-mark."""
    connect(server)
    event = EVENT % (0, 0, "past the mark")
    request(server, "POST", "", f'{{"source":"shop","batch_id":"{time.monotonic_ns()}","events":[{event}]}}')
    if crash:
        server.kill()
    else:
        server.stop()
    server.launch()
    subprocess.run([server.s.tallyman, "head", "--data", server.dir / "data"], check=True, capture_output=True)
    server.settle()
    peak: float = server.memory()["rss_max_mb"]
    return peak


def compare_starts(name: str, program: str | None) -> None:
    with filled(STREAMS, program, matches=1) as server:
        rounds = [[peak_after_start(server, crash) for crash in (False, True)] for _ in range(min(ROUNDS, 3))]
        clean, crashed = (statistics.median(peaks[i] for peaks in rounds) for i in (0, 1))
        print(f"restart build={name} streams={STREAMS} clean_peak_mb={clean:.0f} crash_peak_mb={crashed:.0f} "
              f"ratio={crashed / clean:.2f}", flush=True)


def main() -> None:
    if "restart" in STEPS:
        compare_starts("this", None)
        if "BASELINE" in os.environ:
            compare_starts("baseline", os.environ["BASELINE"])
    if STEPS == ["restart"]:
        return
    with filled(EVENTS // 10) as small, filled(EVENTS) as large:
        measure("plain", small, large)
        for server in small, large:
            subprocess.run([server.s.tallyman, "seal", "--data", server.dir / "data"], check=True, capture_output=True)
            server.settle()
        measure("sealed", small, large)
    if "BASELINE" not in os.environ:
        print("append not measured: set BASELINE to the tallyman program to compare with")
        return
    for events in EVENTS // 10, EVENTS:
        compare_builds(events, os.environ["BASELINE"])


if __name__ == "__main__":
    main()

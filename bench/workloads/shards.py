"""The same events on one shard and on two, with one core for each: reports, SQL questions and the cost of delivery.

    python3 -m bench.workloads.shards BUILD

scripts/bench lists the settings, and bench/README.md describes the method.
"""

import concurrent.futures
import contextlib
import functools
import os
import pathlib
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from typing import Any

from bench.peers.engine_server import Server, data_directory, launch
from bench.peers.shard_servers import Shards
from bench.workloads import live_site, queries, questions, reports
from tests.blackbox.support.waiting import wait_for

EVENTS = int(os.environ.get("EVENTS", 20_000 if queries.SMOKE else 500_000))
THREADS = int(os.environ.get("THREADS", 1))
SLOW_S = 1
SESSION_ROWS_MIN = 10_000  # fewer new events are not added to the session table
CONTROL = f"SELECT sum(sipHash64(number)) FROM numbers({2_000_000 if queries.SMOKE else 30_000_000})"
PROFILE = "<clickhouse><profiles><default><max_threads>{}</max_threads></default></profiles></clickhouse>"
# No report is sampled, no column appears on one side only, and the queue holds all events.
FLAGS = ("--listen", "", "--query-time-ms", "10min", "--slow-query-ms", "0", "--query-table", "on",
         "--queue-events-max", "1000000000", "--queue-bytes-max", "1TiB")
Question = Callable[[Server], object]


class Site:
    """A server with its shards, which run until `stack` is closed."""

    def __init__(self, stack: contextlib.ExitStack, build: pathlib.Path, cpus: list[int], program: str = "") -> None:
        self.build, self.name = build, "two shards" if cpus[1:] else "one shard"
        kept_as = "" if program else f"shards-{EVENTS}-on-{len(cpus)}"
        self.data = data = stack.enter_context(data_directory(build, kept_as))
        self.marker = data.with_name("loaded")
        if data.exists() and not self.marker.exists():
            shutil.rmtree(data.parent)
        self.shards = Shards(data.parent, len(cpus), cpus)
        for shard in self.shards:
            (shard.path / "users.d").mkdir(exist_ok=True)
            (shard.path / "users.d/threads.xml").write_text(PROFILE.format(THREADS))
        stack.enter_context(self.shards)
        self.running = stack.enter_context(contextlib.ExitStack())
        self.start(program)

    def start(self, program: str = "") -> None:
        """Starts the server, in place of the running one, and installs its readers."""
        self.running.close()
        data, program = self.data, program or os.environ.get("TALLYMAN", str(self.build / "tallyman"))
        start = functools.partial(launch, program, data, *FLAGS, *self.shards.serve_flags)
        with start() as server:
            wait_for(lambda: server.process.poll() is not None or (data / "tallyman.sock").exists(), "the server")
            if server.process.poll() is not None:
                sys.exit(data.with_suffix(".log").read_text())
            if not self.marker.exists():
                server.api("projects", {"id": "bench"})
            readers = subprocess.check_output([program, "clickhouse", "readers", "--data", data], text=True)
        self.shards.install(readers)
        self.server = self.running.enter_context(start())
        self.server.wait_for_query_table()

    def shard_cpu_seconds(self) -> list[float]:
        """The clocks' IDs are those of clock_getcpuclockid(3)."""
        return [time.clock_gettime(~shard.process.pid << 3 | 2) for shard in self.shards]

    def wait_until_idle(self) -> None:
        def is_idle() -> bool:
            before = self.server.cpu_seconds() + sum(self.shard_cpu_seconds())
            time.sleep(1)
            return self.server.cpu_seconds() + sum(self.shard_cpu_seconds()) - before < 0.05 * (len(self.shards) + 1)

        self.server.wait_until("the servers are idle", is_idle)

    def settle(self) -> None:
        def has_sessions(shard: Any) -> bool:
            return live_site.count_unstored(shard.sql) < SESSION_ROWS_MIN

        self.server.api("wait", {"timeout": 3600})
        wait_for(lambda: all(map(has_sessions, self.shards)), "the session tables", seconds=120 + EVENTS / 5000)
        self.wait_until_idle()

    def load(self) -> float:
        """Queues all events, delivers them, and returns the server's CPU seconds for the delivery."""
        server = self.server
        self.settle()
        for key in "plan", "revenue":
            server.api("projects/bench/columns", {"property": key})
        self.settle()
        server.api("sinks/pause", {})
        server.capture(self.build, f"--events={EVENTS}", f"--end={questions.END_SECONDS}")
        self.wait_until_idle()
        began, cpu = time.monotonic(), server.cpu_seconds()
        server.api("sinks/resume", {})
        # Polling costs the server CPU time too, so it is rare.
        server.wait_until_delivered(pause=1)
        took, cpu = time.monotonic() - began, server.cpu_seconds() - cpu
        print(f"{self.name}: delivered in {took:.0f} s, with {cpu:.2f} s of the server's CPU, "
              f"{cpu * 1e6 / EVENTS:.1f} us per event", flush=True)
        self.shards.each("OPTIMIZE TABLE tallyman.events_v2 FINAL SETTINGS optimize_skip_merged_partitions = 1")
        queries.correct(server)
        server.check_count(EVENTS)
        self.marker.touch()
        return cpu

    def print_sizes(self) -> None:
        rows = self.shards.each("SELECT count() FROM tallyman.events_v2 FINAL")
        sizes = {table: sum(map(int, self.shards.each(
            f"SELECT sum(total_bytes) FROM system.tables WHERE database = 'tallyman' AND name LIKE '{pattern}'")))
            for table, pattern in (("in all", "%"), ("events_v2", "events_v2"), ("sessions", "sessions%"),
                                   ("persons", "person%"))}
        print(f"{self.name}: {' + '.join(rows)} events; bytes per event: " +
              ", ".join(f"{table} {size / EVENTS:.1f}" for table, size in sizes.items()), flush=True)


def print_control(shards: Shards) -> None:
    """Two cores that share one physical core cannot double any speed."""
    def run(at_once: int) -> None:
        with concurrent.futures.ThreadPoolExecutor(at_once) as pool:
            for result in [pool.submit(shard.sql, CONTROL) for shard in shards]:
                result.result()

    ratios = [reports.seconds(lambda: run(1)) / reports.seconds(lambda: run(2)) for _ in range(3)]
    print(f"control: two CPU-bound queries run {statistics.median(ratios):.2f} [{min(ratios):.2f}..{max(ratios):.2f}] "
          "times as fast side by side as one after the other", flush=True)


def all_questions() -> dict[str, Question]:
    def sql(*question: str) -> Question:
        return lambda server: server.query(questions.on_view(*question))

    return {**reports.reports(reports.LAST_DAY),
            **{f"SQL: {name}": sql(question) for name, question in questions.EVERYDAY.items()},
            **{f"SQL: {name} by person": sql(question, "person_events", "person_id")
               for name, question in questions.BY_PERSON.items()}}


def compare(name: str, question: Question, sites: list[Site]) -> tuple[float, float]:
    """Returns the median time on one shard, and the median of its ratios to the time on two."""
    rounds, results = [], set()
    for number in range(queries.ROUNDS):
        times, cpu = {}, {}
        for site in sites[::-1 if number % 2 else 1]:
            began, before = time.monotonic(), site.shard_cpu_seconds()
            result = question(site.server)
            times[site] = time.monotonic() - began
            cpu[site] = [now - then for now, then in zip(site.shard_cpu_seconds(), before)]
            results.add(reports.comparable(result))
        one, two = (times[site] for site in sites)
        rounds.append((one, two, one / two, *cpu[sites[0]], *cpu[sites[1]]))
    if len(results) != 1 or not result:
        sys.exit(f"{name}: the results are empty or differ:\n" + "\n".join(results))
    one, two, ratio, only, first, second = (statistics.median(column) for column in zip(*rounds))
    print(f"{name:32}{one:12.3f}{two:12.3f}{ratio:10.2f}{' *' if one > SLOW_S else '':2}"
          f"{only:12.3f}{first:10.3f} + {second:.3f}", flush=True)
    return one, ratio


def measure(sites: list[Site]) -> None:
    print(f"\n{'seconds':32}{sites[0].name:>12}{sites[1].name:>12}{'speed-up':>10}"
          f"{'CPU of one':>14}{'CPU of two':>18}")
    measured = [compare(name, question, sites) for name, question in all_questions().items()]
    print(f"all {len(measured)} results are equal")
    if slow := [ratio for one, ratio in measured if one > SLOW_S]:
        print(f"* the {len(slow)} that take over {SLOW_S} s on one shard: "
              f"geometric mean {statistics.geometric_mean(slow):.2f}, worst {min(slow):.2f}")
    else:
        print(f"none takes over {SLOW_S} s on one shard; raise EVENTS")


def make_live(sites: list[Site]) -> dict[str, reports.Report]:
    live_site.add_unstored(sites[0].build, [site.server for site in sites],
                           [shard.sql for site in sites for shard in site.shards])
    return reports.reports(reports.LAST_DAY, live_site.DAYS)


def second_shard_cpu(site: Site, report: reports.Report) -> tuple[float, dict[str, Any]]:
    """Returns the median CPU seconds, and the result of an unmeasured first request."""
    result, rounds = report(site.server), []
    for _ in range(queries.ROUNDS):
        before = site.shard_cpu_seconds()[1]
        report(site.server)
        rounds.append(site.shard_cpu_seconds()[1] - before)
    return statistics.median(rounds), result


def measure_upgrade(site: Site) -> None:
    """The site runs BASELINE, and is then upgraded, so that both builds read the same parts."""
    site.load()
    site.settle()
    live = make_live([site])
    site.settle()
    unstored = live_site.count_unstored(site.shards[1].sql)
    before = {name: second_shard_cpu(site, report) for name, report in live.items()}
    site.start()
    site.settle()
    print(f"{'CPU seconds of the second shard':32}{'this build':>12}{'BASELINE':>12}{'ratio':>8}")
    rows = {}
    for name, (theirs, expected) in before.items():
        ours, result = second_shard_cpu(site, live[name])
        reports.check_equal(name, result, expected)
        rows[name] = ours, theirs
    if live_site.count_unstored(site.shards[1].sql) != unstored:
        sys.exit("the session table was extended during the measurement")
    rows["all six, with equal results"] = sum(row[0] for row in rows.values()), sum(row[1] for row in rows.values())
    for name, (ours, theirs) in rows.items():
        print(f"{name:32}{ours:12.3f}{theirs:12.3f}{ours / theirs:8.2f}")


def main(build: pathlib.Path) -> None:
    cpus = sorted(os.sched_getaffinity(0))
    if len(cpus) < 2:
        sys.exit("this workload needs two cores")
    print(f"{EVENTS} events, max_threads {THREADS}", flush=True)
    with contextlib.ExitStack() as stack:
        if reports.BASELINE:
            measure_upgrade(Site(stack, build, cpus[:2], reports.BASELINE))
            return
        sites, costs = [], []
        for count in 1, 2:
            site = Site(stack, build, cpus[:count])
            sites.append(site)
            if not site.marker.exists():
                costs.append(site.load())
            site.settle()
            site.print_sizes()
        if len(costs) == 2:
            print(f"delivery to two shards takes {costs[1] / costs[0]:.2f} times the server's CPU of delivery to one")
        else:
            print("the CPU of delivery is compared only when both data directories are new")
        if "measure" in queries.STEPS:
            print_control(sites[1].shards)
            measure(sites)
            for name, report in make_live(sites).items():
                compare(name, report, sites)
    print(f"load average {os.getloadavg()[0]:.1f}")


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))

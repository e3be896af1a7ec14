"""The same events on one shard and on two, with one core for each: reports, samples, SQL questions and delivery.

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
from typing import Any, NamedTuple

from bench.peers.engine_server import Server, data_directory, launch
from bench.peers.external_server import copy_data
from bench.peers.shard_servers import Shards
from bench.workloads import live_site, multiplied, queries, questions, report_lists, reports
from tests.blackbox.support.waiting import wait_for

EVENTS = int(os.environ.get("EVENTS", 20_000 if queries.SMOKE else 500_000))
STEPS = os.environ.get("STEPS", "measure sample").split()
ORIGINAL_EVENTS = 20_000 if queries.SMOKE else 100_000  # of the step `sample`, which multiplies them
COPIES = int(os.environ.get("COPIES", 2 if queries.SMOKE else 1000))
SAMPLED_COPIES_MIN = 300  # with fewer, some reports count everyone
THREADS = int(os.environ.get("THREADS", 1))
SLOW_S = 1
SESSION_ROWS_MIN = 10_000  # fewer new events are not added to the session table
CONTROL = f"SELECT sum(sipHash64(number)) FROM numbers({2_000_000 if queries.SMOKE else 30_000_000})"
PROFILE = "<clickhouse><profiles><default><max_threads>{}</max_threads></default></profiles></clickhouse>"
# No column appears on one side only, and the queue holds all events.
FLAGS = ("--listen", "", "--slow-query-ms", "0", "--query-table", "on",
         "--queue-events-max", "1000000000", "--queue-bytes-max", "1TiB")
NO_SAMPLES = ("--query-time-ms", "10min")
EAGER = "TALLYMAN_SESSIONS_EAGER"  # the session table is extended however few new events there are
Question = Callable[[Server], Any]


class Site:
    """A server with its shards, which run until `stack` is closed. Its files begin as a copy of the folder `source`."""

    def __init__(self, stack: contextlib.ExitStack, build: pathlib.Path, cpus: list[int], program: str = "", *,
                 kept_as: str = "", source: pathlib.Path | None = None, flags: tuple[str, ...] = NO_SAMPLES) -> None:
        self.build, self.name, self.flags = build, "two shards" if cpus[1:] else "one shard", flags
        self.data = data = stack.enter_context(data_directory(build, kept_as))
        self.marker = data.with_name("loaded")
        if data.parent.exists() and not self.marker.exists():
            shutil.rmtree(data.parent)
        if source:
            copy_data(source, data.parent)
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
        start = functools.partial(launch, program, data, *FLAGS, *self.flags, *self.shards.serve_flags)

        def wait_for_socket(server: Server) -> None:
            wait_for(lambda: server.process.poll() is not None or (data / "tallyman.sock").exists(), "the server")
            if server.process.poll() is not None:
                sys.exit(data.with_suffix(".log").read_text())

        with start() as server:
            wait_for_socket(server)
            if not server.api("projects")["projects"]:
                server.api("projects", {"id": "bench"})
            readers = subprocess.check_output([program, "clickhouse", "readers", "--data", data], text=True)
        self.shards.install(readers)
        self.server = self.running.enter_context(start())
        wait_for_socket(self.server)
        if not self.server.api("sinks")["paused"]:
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

    def load_multiplied(self) -> None:
        """Only stored events are multiplied, so every site must have stored all of them. Deliveries stay paused."""
        began = time.monotonic()
        os.environ[EAGER] = "1"
        self.start()
        del os.environ[EAGER]
        self.server.capture(self.build, f"--events={ORIGINAL_EVENTS}", f"--end={questions.END_SECONDS}", "--conns=1")
        self.server.api("wait", {"timeout": 3600})
        wait_for(lambda: not any(live_site.count_unstored(shard.sql) for shard in self.shards), "the session tables")
        self.start()
        make_live([self])
        self.server.api("sinks/pause", {})
        self.wait_until_idle()
        with concurrent.futures.ThreadPoolExecutor() as pool:
            list(pool.map(lambda shard: multiplied.multiply(shard.sql, COPIES), self.shards))
        self.wait_until_idle()
        self.marker.touch()
        print(f"{self.name}: loaded and multiplied in {time.monotonic() - began:.0f} s", flush=True)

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


class Run(NamedTuple):
    seconds: float
    cpu: list[float]  # of each shard
    result: Any


def alternate(question: Question, sites: list[Site]) -> list[list[Run]]:
    """Returns the runs of each site."""
    runs: dict[Site, list[Run]] = {site: [] for site in sites}
    for number in range(queries.ROUNDS):
        for site in sites[::-1 if number % 2 else 1]:
            began, before = time.monotonic(), site.shard_cpu_seconds()
            result = question(site.server)
            cpu = [now - then for now, then in zip(site.shard_cpu_seconds(), before)]
            runs[site].append(Run(time.monotonic() - began, cpu, result))
    return list(runs.values())


def median_cpu(runs: list[Run]) -> list[float]:
    return [statistics.median(column) for column in zip(*(run.cpu for run in runs))]


class Comparison(NamedTuple):
    seconds: float  # on one shard
    speed_up: float
    cpu_ratio: float  # the first of two shards to the only one
    result: Any


def print_heading() -> None:
    print(f"\n{'seconds':32}{'one shard':>12}{'two shards':>12}{'speed-up':>10}{'CPU of one':>14}{'CPU of two':>18}")


def compare(name: str, question: Question, sites: list[Site]) -> Comparison:
    """Prints and returns the medians for one shard and two."""
    on_one, on_two = alternate(question, sites)
    results = {reports.comparable(run.result) for run in on_one + on_two}
    if len(results) != 1 or not on_one[0].result:
        sys.exit(f"{name}: the results are empty or differ:\n" + "\n".join(results))
    one, two = (statistics.median(run.seconds for run in runs) for runs in (on_one, on_two))
    ratio = statistics.median(a.seconds / b.seconds for a, b in zip(on_one, on_two))
    (only,), (first, second) = median_cpu(on_one), median_cpu(on_two)
    print(f"{name:32}{one:12.3f}{two:12.3f}{ratio:10.2f}{' *' if one > SLOW_S else '':2}"
          f"{only:12.3f}{first:10.3f} + {second:.3f}", flush=True)
    return Comparison(one, ratio, first / only, on_one[0].result)


def measure(sites: list[Site]) -> None:
    print_heading()
    measured = [compare(name, question, sites) for name, question in all_questions().items()]
    print(f"all {len(measured)} results are equal")
    if slow := [row.speed_up for row in measured if row.seconds > SLOW_S]:
        print(f"* the {len(slow)} that take over {SLOW_S} s on one shard: "
              f"geometric mean {statistics.geometric_mean(slow):.2f}, worst {min(slow):.2f}")
    else:
        print(f"none takes over {SLOW_S} s on one shard; raise EVENTS")


def make_live(sites: list[Site]) -> dict[str, reports.Report]:
    live_site.add_unstored(sites[0].build, [site.server for site in sites],
                           [shard.sql for site in sites for shard in site.shards])
    return reports.reports(reports.LAST_DAY, live_site.DAYS)


def measure_upgrade(build: pathlib.Path, cpus: list[int]) -> None:
    """BASELINE loads a live site, and this build runs on a copy of it, so that both read the same parts."""
    with contextlib.ExitStack() as stack:
        site = Site(stack, build, cpus, reports.BASELINE, kept_as=f"shards-{EVENTS}-baseline")
        if not site.marker.exists():
            site.load()
        site.settle()
        make_live([site])
        site.settle()
        site.running.close()
        site.shards.kill()
        if "measure" in STEPS:
            compare_builds([Site(stack, build, cpus, program, source=site.data.parent)
                            for program in ("", reports.BASELINE)])


def compare_builds(sites: list[Site]) -> None:
    def count_unstored() -> list[list[int]]:
        return [[live_site.count_unstored(shard.sql) for shard in site.shards] for site in sites]

    for site in sites:
        site.settle()
    unstored = count_unstored()
    print(f"{'CPU seconds of the two shards':32}{'this build':>16}{'BASELINE':>16}{'ratios':>16}")
    for name, report in reports.reports(reports.LAST_DAY, live_site.DAYS).items():
        reports.check_equal(name, *(report(site.server) for site in sites))
        ours, theirs = map(median_cpu, alternate(report, sites))
        ratios = [a / b for a, b in zip(ours, theirs)]
        print(f"{name:32}" + "".join(f"{first:10.3f} {second:.3f}" for first, second in (ours, theirs, ratios)),
              flush=True)
    if count_unstored() != [unstored[0]] * 2 or not all(unstored[0]):
        sys.exit("the session table was extended during the measurement")
    print(f"all results are equal, with {' + '.join(map(str, unstored[0]))} unstored events")


def measure_shards(build: pathlib.Path, cpus: list[int]) -> None:
    with contextlib.ExitStack() as stack:
        sites, costs = [], []
        for count in 1, 2:
            site = Site(stack, build, cpus[:count], kept_as=f"shards-{EVENTS}-on-{count}")
            sites.append(site)
            if not site.marker.exists():
                costs.append(site.load())
            site.settle()
            site.print_sizes()
        if len(costs) == 2:
            print(f"delivery to two shards takes {costs[1] / costs[0]:.2f} times the server's CPU of delivery to one")
        else:
            print("the CPU of delivery is compared only when both data directories are new")
        if "measure" in STEPS:
            print_control(sites[1].shards)
            measure(sites)
            for name, report in make_live(sites).items():
                compare(name, report, sites)
        if "lists" in STEPS:
            two = sites[1]
            report_lists.measure(build, two.name, two.server,
                                 lambda: two.server.cpu_seconds() + sum(two.shard_cpu_seconds()))


def measure_samples(build: pathlib.Path, cpus: list[int]) -> None:
    print(f"\nsampled reports: the session parts and person links of {ORIGINAL_EVENTS} events, {COPIES} times")
    with contextlib.ExitStack() as stack:
        sites = []
        for count in 1, 2:
            site = Site(stack, build, cpus[:count], kept_as=f"shards-{COPIES}-copies-on-{count}",
                        flags=("--query-time-ms", f"{10 * multiplied.WEIGHT}s"))
            sites.append(site)
            if not site.marker.exists():
                site.load_multiplied()
            site.wait_until_idle()
        print_control(sites[1].shards)
        sampled = reports.reports(reports.LAST_DAY)
        del sampled["bounce rate of a day"]  # SQL is never sampled
        for site in sites:  # a paused server's first report does without the session table, and the next warms it
            for _ in range(2):
                sampled["weekly retention"](site.server)
        print_heading()
        measured = [compare(name, report, sites) for name, report in sampled.items()]
    shares = [row.result["sample_share"] for row in measured]
    if max(shares) == 1 and COPIES >= SAMPLED_COPIES_MIN:
        sys.exit("a report was not sampled; raise COPIES")
    print(f"all results are equal, and count one person in {', '.join(f'{1 / share:.0f}' for share in shares)}")
    print(f"geometric means: speed-up {statistics.geometric_mean(row.speed_up for row in measured):.2f}, "
          f"the first shard's CPU {statistics.geometric_mean(row.cpu_ratio for row in measured):.2f} of one shard's")


def main(build: pathlib.Path) -> None:
    cpus = sorted(os.sched_getaffinity(0))[:2]
    if len(cpus) < 2:
        sys.exit("this workload needs two cores")
    print(f"max_threads {THREADS}", flush=True)
    if reports.BASELINE:
        measure_upgrade(build, cpus)
    else:
        if {"load", "measure", "lists"} & {*STEPS}:
            measure_shards(build, cpus)
        if "sample" in STEPS:
            measure_samples(build, cpus)
    print(f"load average {os.getloadavg()[0]:.1f}")


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))

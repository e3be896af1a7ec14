"""Capture of what browsers send, a few gzipped events in each request, while the events are delivered.

    [BASELINE=PROGRAM] python3 -m bench.workloads.browsers BUILD

scripts/bench lists the settings, and bench/README.md describes the method.
"""

import concurrent.futures
import contextlib
import os
import pathlib
import re
import socket
import statistics
import subprocess
import sys
import time
from typing import NamedTuple

from bench.peers.idle_machine import wait_for_idle_machine
from bench.peers.installations import REAL_SITES, Installation, Plan
from bench.peers.slow_volume import run, write_operations

SMOKE = os.environ.get("SMOKE", "0") != "0"
EVENTS = int(os.environ.get("EVENTS", 3000 if SMOKE else 30_000))
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 5))
RATE = int(os.environ.get("RATE", 1500))
WARMUP = float(os.environ.get("WARMUP", 1 if SMOKE else 30))  # these two are of steady traffic
SECONDS = float(os.environ.get("SECONDS", 2 if SMOKE else 60))
MEANS = "clickhouse_us", "total_us", "writes_per_1000"


class Load(NamedTuple):
    batch: str  # events in a request
    conns: int
    rate: int = 0  # events a second; 0 is a closed loop
    share: float = 1  # of EVENTS
    idle: int = 0  # further connections, which send nothing
    appends: int = 0  # further connections, which append single events to the history
    is_steady: bool = False  # one long load, whose requests arrive at random times

    def mean_batch(self) -> float:
        return statistics.fmean(map(int, self.batch.split("-")))

    def label(self) -> str:
        names = "batch", "conns", "rate", "idle", "appends"
        return " ".join(f"{name}={getattr(self, name)}" for name in names if getattr(self, name))


SINGLES = [Load("1", 256), Load("1", 16)]
BROWSERS = [*SINGLES, Load("5", 256), Load("5", 16)]
STEADY = Load("1-5", 256, RATE, is_steady=True)
BURST = Load("1-5", 256)
ALL_STEPS = {"plain": (Plan(), BROWSERS), "enriched": (Plan(enrich=True), BROWSERS),
             "batches": (Plan(), [Load("50", 64)]), "lone": (Plan(), [Load("1", 1, rate=200, share=0.01)]),
             **{f"lone_{kind}": (Plan(kind), [Load("1", 1, rate=50, share=0.01)]) for kind in ("volume", "cluster")},
             "senders": (Plan(), [Load("1", conns, share=0.25, idle=256) for conns in (1, 4, 16)]),
             "appends": (Plan(), [Load("1", conns, share=0.5, appends=16) for conns in (256, 16)]),
             **{kind: (Plan(kind), SINGLES) for kind in ("one_core", "volume", "external", "cluster")},
             **{name: (plan, [STEADY]) for name, plan in REAL_SITES.items()},
             # All its servers share the cores, so it sustains about half the rate.
             "site_cluster": (REAL_SITES["site_cluster"], [STEADY._replace(rate=RATE // 2)]),
             "steady_writes": (REAL_SITES["site_volume"], [STEADY._replace(rate=800)]),
             "site_burst": (REAL_SITES["site"], [BURST]), "site_cluster_burst": (REAL_SITES["site_cluster"], [BURST])}
STEPS = os.environ.get("STEPS", " ".join(ALL_STEPS)).replace(",", " ").split()
CONNS = [int(number) for number in os.environ.get("CONNS", "1 4 16 64 256").replace(",", " ").split()]


class Counters(NamedTuple):
    cpu_seconds: dict[str, float]
    commits: int
    writes: int


def figures_of(result: dict[str, float], events: float, before: Counters, after: Counters) -> dict[str, float]:
    """`result` is the load generator's, and `events` were sent between the two readings."""
    costs = {f"{name}_us": (seconds - before.cpu_seconds[name]) * 1e6 / events
             for name, seconds in after.cpu_seconds.items()}
    disk = {"writes_per_1000": (after.writes - before.writes) * 1000 / events} if after.writes else {}
    return {"accepted_per_s": result["events_per_s"], "wait_us": result["p50_us"], "p99_us": result["p99_us"],
            "commits_per_s": (after.commits - before.commits) * result["events_per_s"] / events,
            **costs, "total_us": sum(costs.values()), **disk}


class Site:
    def __init__(self, installation: Installation) -> None:
        self.installation = installation
        self.sent = self.accepted = 0

    def send(self, load: Load, requests: int) -> dict[str, float]:
        site = self.installation
        with contextlib.ExitStack() as beside:
            for _ in range(load.idle):
                beside.enter_context(socket.create_connection(("127.0.0.1", site.port)))
            if load.appends:
                command = [site.build / "bench/load", "--port", site.port, "--conns", load.appends, "--seconds", 3600,
                           "--prefix", f"b{self.sent}", "--acks", site.data.with_name("acks")]
                beside.callback(beside.enter_context(subprocess.Popen(list(map(str, command)))).terminate)
            output = run(site.build / "bench/capture_load", "--port", site.port, "--token", site.token, "--uuid", "v7",
                         "--browser", "--batch", load.batch, "--conns", load.conns, "--prepared", requests,
                         "--first", self.sent, "--identify", site.plan.identify, "--rate", load.rate,
                         *(["--random-arrivals"] if load.is_steady else []), "--seconds", 3600, "--warmup", 0)
        result = {key: float(value) for key, value in re.findall(r"(\w+)=([0-9.]+)", output)}
        if result["errors"]:
            raise RuntimeError(f"requests failed: {output}")
        self.sent += int(result["sent"])
        self.accepted += int(result["accepted"])
        return result

    def read_counters(self) -> Counters:
        site = self.installation
        return Counters(site.cpu_seconds(), site.server.count_commits(), self.write_operations())

    def measure(self, load: Load, events: int) -> dict[str, float]:
        """CPU time counts until the events are delivered and the installation is idle."""
        site = self.installation
        wait_for_idle_machine()
        before = self.read_counters()
        result = self.send(load, max(load.conns, int(events * load.share / load.mean_batch())))
        commits = site.server.count_commits()
        site.server.wait_until_delivered(pause=0.1)
        site.server.wait_until("the installation is idle", self.is_idle, pause=0)
        return figures_of(result, result["sent"], before, self.read_counters()._replace(commits=commits))

    def measure_steady(self, load: Load) -> dict[str, float]:
        """Counts in the middle of the load, because a rested server inserts more often and its jobs have their first
        work. Nothing polls the server meanwhile, because that would end its waits between inserts."""
        server = self.installation.server
        with concurrent.futures.ThreadPoolExecutor() as pool:
            commits = server.count_commits()
            sending = pool.submit(self.send, load, int((WARMUP + SECONDS) * 1.03 * load.rate / load.mean_batch()))
            server.wait_until("the load begins", lambda: sending.done() or server.count_commits() > commits + 10)
            time.sleep(WARMUP)
            before = self.read_counters()
            time.sleep(SECONDS)
            after = self.read_counters()
            result = sending.result()
        queued = server.api("status")["queue"]["pending"]
        if queued > 5 * load.rate:
            raise RuntimeError(f"delivery fell behind by {queued} events, so their cost was not counted")
        server.wait_until_delivered(pause=0.1)
        return figures_of(result, result["events_per_s"] * SECONDS, before, after)

    def warm_up(self) -> None:
        """Grows the WAL and the caches."""
        if not SMOKE:
            self.installation.server.grow_wal(lambda: self.send(Load("5", 16), 400))
        self.measure(Load("5", 256), EVENTS // 3)

    def write_operations(self) -> int:
        """0 unless the installation is on the cloud volume."""
        site = self.installation
        return write_operations(site.data.parent) if site.plan.kind == "volume" else 0

    def is_idle(self) -> bool:
        site = self.installation
        before = site.cpu_seconds()["clickhouse"]
        time.sleep(0.25)
        return site.cpu_seconds()["clickhouse"] - before < 0.035


def summary(rounds: list[dict[str, float]]) -> dict[str, float]:
    """Merges and checkpoints fall into some rounds only, so the figures that include them are means."""
    def middle(key: str) -> float:
        values = [r[key] for r in rounds]
        return statistics.fmean(values) if key in MEANS else statistics.median(values)

    return {key: middle(key) for key in rounds[0]}


def run_rounds(sites: dict[str, Site], load: Load) -> list[dict[str, dict[str, float]]]:
    """The builds take turns, except in steady traffic, where they run side by side once."""
    if not load.is_steady:
        return [{name: sites[name].measure(load, EVENTS) for name in sorted(sites, reverse=number % 2 == 1)}
                for number in range(ROUNDS)]
    wait_for_idle_machine()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        running = {name: pool.submit(site.measure_steady, load) for name, site in sites.items()}
    return [{name: future.result() for name, future in running.items()}]


def compare(sites: dict[str, Site], load: Load, label: str) -> None:
    rounds = run_rounds(sites, load)
    summaries = {name: summary([r[name] for r in rounds]) for name in sites}
    for name, figures in summaries.items():
        print(label, name, *(f"{key}={value:.0f}" for key, value in figures.items()))
    if "baseline" in sites:
        ratios = {key: sorted(r["this"][key] / r["baseline"][key] for r in rounds)
                  for key in ("accepted_per_s", "wait_us", "loop_us", "total_us", "writes_per_1000")
                  if key in summaries["this"]}
        print(label, "ratio", *(f"{key}={statistics.median(values):.2f} [{values[0]:.2f}..{values[-1]:.2f}]"
                                for key, values in ratios.items()),
              f"mean_total_us={summaries['this']['total_us'] / summaries['baseline']['total_us']:.2f}")
    sys.stdout.flush()


def run_step(build: pathlib.Path, programs: dict[str, str], step: str) -> None:
    plan, loads = ALL_STEPS[step]
    with contextlib.ExitStack() as stack:
        sites = {name: Site(Installation(stack, build, program, plan)) for name, program in programs.items()}
        for site in sites.values():
            site.warm_up()
        for load in loads:
            if load.conns in CONNS:
                compare(sites, load, f"{step} {load.label()}")
        for site in sites.values():
            site.installation.check_stored(site.accepted)


def main(build: pathlib.Path) -> None:
    if not set(STEPS) <= set(ALL_STEPS):
        raise SystemExit(f"STEPS may name {', '.join(ALL_STEPS)}")
    programs = {"this": os.environ.get("TALLYMAN", str(build / "tallyman"))}
    if "BASELINE" in os.environ:
        programs["baseline"] = os.environ["BASELINE"]
    for step in STEPS:
        run_step(build, programs, step)


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))

"""Capture of what browsers send, a few gzipped events in each request, while the events are delivered.

    [BASELINE=PROGRAM] python3 -m bench.workloads.browsers BUILD

scripts/bench lists the settings, and bench/README.md describes the method.
"""

import contextlib
import os
import pathlib
import re
import statistics
import sys
import time
from collections.abc import Iterator
from typing import NamedTuple

from bench.peers.cluster_node import Node
from bench.peers.engine_server import Server, data_directory, serve
from bench.peers.external_server import ExternalServer, clickhouse_beside, serve_external
from bench.peers.slow_volume import run, slow_volume
from tests.blackbox.support.ports import free_port
from tests.blackbox.support.real_postgres import Postgres

SMOKE = os.environ.get("SMOKE", "0") != "0"
EVENTS = int(os.environ.get("EVENTS", 3000 if SMOKE else 30_000))
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 5))
LONE_PER_S = 200


class Load(NamedTuple):
    batch: int  # events in a request
    conns: int


SINGLES = [Load(1, 256), Load(1, 16)]
BROWSERS = [*SINGLES, Load(5, 256), Load(5, 16)]
LOADS = {"plain": BROWSERS, "enriched": BROWSERS, "batches": [Load(50, 64)], "lone": [Load(1, 1)], "one_core": SINGLES,
         "volume": SINGLES, "external": SINGLES, "cluster": SINGLES}
STEPS = os.environ.get("STEPS", " ".join(LOADS)).replace(",", " ").split()
CONNS = [int(number) for number in os.environ.get("CONNS", "1 16 64 256").replace(",", " ").split()]


class Site:
    def __init__(self, server: Server, port: int) -> None:
        self.server, self.port = server, port
        self.sent = self.accepted = 0

    def measure(self, build: pathlib.Path, load: Load, events: int) -> dict[str, float]:
        """CPU time counts until the events are delivered and the engine is idle."""
        server = self.server
        rate = LONE_PER_S if load.conns == 1 else 0
        requests = max(load.conns, events // (100 if rate else load.batch))
        token = server.api("projects/bench")["capture_token"]
        loop, workers, total = server.loop_seconds(), server.worker_seconds(), server.cpu_seconds()
        output = run(build / "bench/capture_load", "--port", self.port, "--token", token, "--uuid", "v7", "--browser",
                     "--batch", load.batch, "--conns", load.conns, "--prepared", requests, "--first", self.sent,
                     "--identify", 1, "--rate", rate, "--seconds", 3600, "--warmup", 0)
        result = {key: float(value) for key, value in re.findall(r"(\w+)=([0-9.]+)", output)}
        if result["errors"]:
            raise RuntimeError(f"requests failed: {output}")
        server.wait_until_delivered(pause=0.1)
        server.wait_until("the engine is idle", self.is_idle, pause=0)
        self.sent += requests * load.batch
        self.accepted += int(result["accepted"])
        scale = 1e6 / (requests * load.batch)
        return {"accepted_per_s": result["events_per_s"], "wait_us": result["p50_us"],
                "loop_us": (server.loop_seconds() - loop) * scale,
                "workers_us": (server.worker_seconds() - workers) * scale,
                "total_us": (server.cpu_seconds() - total) * scale}

    def is_idle(self) -> bool:
        before = self.server.cpu_seconds()
        time.sleep(0.25)
        return self.server.cpu_seconds() - before < 0.035


@contextlib.contextmanager
def one_core() -> Iterator[None]:
    """Processes that start meanwhile stay on that core."""
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(cores)})
    try:
        yield
    finally:
        os.sched_setaffinity(0, cores)


def start_cluster(stack: contextlib.ExitStack, program: str, data: pathlib.Path) -> Site:
    postgres = stack.enter_context(Postgres("shared_buffers = 256MB\nmax_wal_size = 4GB", wal_mib=16))
    clickhouse = stack.enter_context(clickhouse_beside(data))
    node = Node(program, data, postgres.flags("bench"))
    node.adopt_with_project("bench", "--clickhouse-url", clickhouse.url)
    node.flags += ["--takeover-settle-ms", "0"]
    process = stack.enter_context(node.running())
    node.wait_until_active()
    stack.enter_context(node.standby("standby").running())
    return Site(ExternalServer(Server(process, data), clickhouse), node.port)


def start_site(stack: contextlib.ExitStack, build: pathlib.Path, program: str, step: str) -> Site:
    data = stack.enter_context(data_directory(build)).resolve()
    if step == "cluster":
        return start_cluster(stack, program, data)
    if step == "volume":
        data = stack.enter_context(slow_volume(build, data.parent)) / "data"
    port = free_port()
    start = serve_external if step == "external" else serve
    with one_core() if step == "one_core" else contextlib.nullcontext():
        server = stack.enter_context(start(build, data, "--listen", f"127.0.0.1:{port}", program=program))
    server.api("projects", {"id": "bench"})
    if step == "enriched":
        run(program, "project", "set", "bench", "--enrich", "--data", data)
    return Site(server, port)


def compare(build: pathlib.Path, sites: dict[str, Site], load: Load, label: str) -> None:
    rounds = [{name: sites[name].measure(build, load, EVENTS) for name in sorted(sites, reverse=number % 2 == 1)}
              for number in range(ROUNDS)]
    for name in sites:  # merges fall into some rounds only
        total = statistics.fmean(r[name]["total_us"] for r in rounds)
        for r in rounds:
            r[name]["total_us"] = total
        print(label, name, *(f"{key}={statistics.median(r[name][key] for r in rounds):.0f}" for key in rounds[0][name]))
    if "baseline" in sites:
        ratios = {key: sorted(r["this"][key] / r["baseline"][key] for r in rounds)
                  for key in ("accepted_per_s", "wait_us", "loop_us", "total_us")}
        print(label, "ratio", *(f"{key}={statistics.median(values):.2f} [{values[0]:.2f}..{values[-1]:.2f}]"
                                for key, values in ratios.items()))
    sys.stdout.flush()


def run_step(build: pathlib.Path, programs: dict[str, str], step: str) -> None:
    with contextlib.ExitStack() as stack:
        sites = {name: start_site(stack, build, program, step) for name, program in programs.items()}
        for site in sites.values():
            site.measure(build, Load(5, 256), EVENTS // 3)  # grows the WAL and the caches
        for load in LOADS[step]:
            if load.conns in CONNS:
                compare(build, sites, load, f"{step} batch={load.batch} conns={load.conns}")
        for site in sites.values():
            stored = int(site.server.sql("SELECT count() FROM tallyman.events_v2 FINAL WHERE project = 'bench'"))
            if stored != site.accepted:
                raise RuntimeError(f"{site.accepted} events were acknowledged, but {stored} are stored")


def main(build: pathlib.Path) -> None:
    if not set(STEPS) <= set(LOADS):
        raise SystemExit(f"STEPS may name {', '.join(LOADS)}")
    programs = {"this": os.environ.get("TALLYMAN", str(build / "tallyman"))}
    if "BASELINE" in os.environ:
        programs["baseline"] = os.environ["BASELINE"]
    for step in STEPS:
        run_step(build, programs, step)


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))

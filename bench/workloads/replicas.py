"""Delivery to one ClickHouse server and to three real replicas, and how long work takes while one replica fails.

    BASELINE=PROGRAM python3 -m bench.workloads.replicas BUILD

scripts/bench lists the settings, and bench/README.md describes the method.
"""

import contextlib
import datetime
import itertools
import os
import pathlib
import statistics
import subprocess
import sys
import time
import uuid
from collections.abc import Callable, Iterator
from typing import Any

from bench.peers.engine_server import Server, data_directory, serve
from bench.peers.external_server import clickhouse_beside
from bench.workloads import questions, report_lists
from bench.workloads.delivery import LIMITS, delivered
from tests.blackbox.support.ports import free_port
from tests.blackbox.support.real_minio import Minio
from tests.blackbox.support.real_replicas import RealReplicas

EVENTS = int(os.environ.get("EVENTS", 100_000))
ROUNDS = int(os.environ.get("ROUNDS", 3))
STEPS = os.environ.get("STEPS", "single replicas faults").split()
databases = (f"round{n}" for n in itertools.count())


def cpu_seconds(processes: list[Any]) -> float:
    return sum(time.clock_gettime(~each.process.pid << 3 | 2) for each in processes)


@contextlib.contextmanager
def serve_on(build: pathlib.Path, clickhouse: Any, *flags: str, program: str = "") -> Iterator[Server]:
    """A new server with a database of its own."""
    database = next(databases)
    replicas = clickhouse if isinstance(clickhouse, RealReplicas) else None
    if replicas:
        replicas.create_tables("--database", database)
    with data_directory(build) as data, serve(
            build, data, "--listen", "", "--clickhouse-url", clickhouse.url, "--clickhouse-database", database,
            "--query-table", "on", *LIMITS, *flags, program=program) as server:
        server.api("projects", {"id": "bench"})
        yield server
    for each in replicas or [clickhouse]:
        each.sql(f"DROP DATABASE {database} SYNC")


def drain(build: pathlib.Path, clickhouse: Any, processes: list[Any], program: str) -> dict[str, float]:
    """The rate is that of a backlog's delivery. The CPU time also covers the jobs, until `wait` returns."""
    with serve_on(build, clickhouse, program=program) as server:
        server.api("wait", {})
        server.api("sinks/pause", {})
        server.capture(build, f"--events={EVENTS}", "--days=1")
        began, cpu = time.monotonic(), server.cpu_seconds() + cpu_seconds(processes)
        server.api("sinks/resume", {})
        server.wait_until("the events are delivered", lambda: delivered(server) >= EVENTS, 0.05)
        seconds = time.monotonic() - began
        server.api("wait", {"timeout": 600})
        cpu = server.cpu_seconds() + cpu_seconds(processes) - cpu
        return {"events_per_s": EVENTS / seconds, "cpu_us": cpu * 1e6 / EVENTS}


def compare(name: str, build: pathlib.Path, clickhouse: Any, processes: list[Any]) -> None:
    programs = ["", *filter(None, [os.environ.get("BASELINE")])]
    rounds: dict[str, list[dict[str, float]]] = {program: [] for program in programs}
    drain(build, clickhouse, processes, "")  # warms up
    for number in range(ROUNDS):
        for program in programs[::-1] if number % 2 else programs:
            rounds[program].append(drain(build, clickhouse, processes, program))
    for key in rounds[""][0]:
        line = f"{name}: {key} {statistics.median(each[key] for each in rounds['']):.0f}"
        for baseline in programs[1:]:
            ratios = [ours[key] / theirs[key] for ours, theirs in zip(rounds[""], rounds[baseline])]
            line += f", {statistics.median(ratios):.2f} of the baseline [{min(ratios):.2f}..{max(ratios):.2f}]"
        print(line, flush=True)


def now() -> str:
    return datetime.datetime.now(datetime.timezone.utc).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def time_work(build: pathlib.Path, server: Server, key: str, export: str) -> Iterator[str]:
    def pending(field: str) -> int:
        return int(server.api("projects/bench/status")["delivery"][field])

    def deliver() -> None:
        server.capture(build, "--events=2000", "--days=0.01", f"--seed={time.monotonic_ns() % 10**9}")
        server.wait_until("the events are delivered", lambda: not pending("pending"))

    def correct() -> None:
        server.api(f"projects/bench/events/{key}", {"expected_revision": "0", "event": {"event": "corrected"}}, "PUT")
        server.wait_until("the correction is applied", lambda: not pending("pending_mutations"))

    def export_window() -> None:
        until = now()
        server.wait_until("the export has passed", lambda: (server.api(export)["cursor"] or "") > until)

    works: dict[str, Callable[[], object]] = {"delivery": deliver, "correction": correct, "export": export_window,
                                              "wait": lambda: server.api("wait", {"timeout": 600})}
    for name, work in works.items():
        began = time.monotonic()
        work()
        yield f"{name} {time.monotonic() - began:.1f} s"


def time_faults(build: pathlib.Path, replicas: RealReplicas, folder: pathlib.Path) -> None:
    program = os.environ.get("TALLYMAN", str(build / "tallyman"))
    subprocess.run([program, "pipeline", "keygen", folder / "key"], check=True, stdout=subprocess.DEVNULL)
    os.environ["TALLYMAN_EXPORT_SHORT_WINDOWS"] = "1"
    flags = "--pipeline-key-file", str(folder / "key"), "--pipeline-allow", "127.0.0.1:*"
    with Minio(folder / "minio", free_port()) as minio, serve_on(build, replicas, *flags) as server:
        export = "projects/bench/pipelines/" + str(server.api("projects/bench/pipelines", {
            "kind": "s3", "endpoint": minio.url, "region": minio.region, "bucket": minio.bucket().name,
            "access_key_id": minio.access_key, "secret_access_key": minio.secret_key, "every": "5s",
            "start": now()})["id"])
        keys = {fault: str(uuid.uuid4()) for fault in ("is healthy", "lags", "is dead")}
        server.api("projects/bench/events", {"source": "web",
                                             "events": [{"event": "e", "uuid": key} for key in keys.values()]})
        server.capture(build, "--events=20000", "--days=1")
        for fault, key in keys.items():
            replicas.heal()
            server.api("wait", {"timeout": 600})
            with contextlib.nullcontext() if fault == "is healthy" else replicas.fault(replicas[2], fault):
                print(f"one replica {fault}:", ", ".join(time_work(build, server, key, export)), flush=True)
        replicas.heal()


def measure_lists(build: pathlib.Path, replicas: RealReplicas) -> None:
    with serve_on(build, replicas, "--clickhouse-readers", "file") as server:
        replicas.install(subprocess.check_output([build / "tallyman", "clickhouse", "readers", "--data", server.data],
                                                 text=True))
        server.capture(build, f"--events={EVENTS}", f"--end={questions.END_SECONDS}")
        report_lists.measure(build, "three replicas", server, lambda: server.cpu_seconds() + cpu_seconds(replicas))


def main(build: pathlib.Path) -> None:
    with data_directory(build) as data:
        if "single" in STEPS:
            with clickhouse_beside(data) as clickhouse:
                compare("one server", build, clickhouse, [clickhouse])
        with RealReplicas(data.with_name("replicas").resolve(), hostile=False) as replicas:
            if "replicas" in STEPS:
                compare("three replicas", build, replicas, [*replicas, replicas.keeper, replicas.balancer])
            if "lists" in STEPS:
                measure_lists(build, replicas)
            if "faults" in STEPS:
                time_faults(build, replicas, data.parent.resolve())


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))

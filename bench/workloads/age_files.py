"""The steps `backup` and `idle` of the benchmark `age`: a site with many receipts and kept files.

The files are uploaded and delivered, and the receipts are generated. The engine is off, because it would hide any
difference.
"""

import concurrent.futures
import contextlib
import http.client
import json
import os
import pathlib
import re
import resource
import socket
import sqlite3
import statistics
import subprocess
import time
from collections.abc import Iterator

from bench.peers.engine_server import Server, data_directory, launch
from bench.peers.memory_bucket import memory_bucket
from bench.workloads.receipts import SMOKE, wait_for
from bench.workloads.run import spread

RECEIPTS = int(os.environ.get("RECEIPTS", 50_000 if SMOKE else 5_000_000))
FILES = int(os.environ.get("FILES", 100 if SMOKE else 10_000))
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 5))
IDLE_SECONDS = 2 if SMOKE else 60  # one round of the cleaner
FILE_BYTES = 1024
MIB = 1 << 20
DATABASES = "tallyman.sqlite", "delivery.sqlite"


@contextlib.contextmanager
def running(program: str, data: pathlib.Path) -> Iterator[Server]:
    with launch(program, data, "--listen", "", "--engine", "off", "--min-free-bytes", "1") as server:
        wait_for(lambda: "deliver: ready" in pathlib.Path(f"{data}.log").read_text() and server.api("status"))
        yield server


def upload(data: pathlib.Path) -> None:
    headers = {"Tus-Resumable": "1.0.0", "Upload-Length": str(FILE_BYTES),
               "Content-Type": "application/offset+octet-stream"}
    with contextlib.closing(http.client.HTTPConnection("localhost")) as connection:
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.connect(str(data / "tallyman.sock"))
        connection.request("POST", "/files/?project=bench", os.urandom(FILE_BYTES), headers)
        if (response := connection.getresponse()).status != 201:
            raise RuntimeError(f"an upload failed: {response.read()!r}")


def create(program: str, data: pathlib.Path, files: int) -> None:
    destination = data.with_name("delivered").resolve()
    destination.mkdir()
    with running(program, data) as server:
        subprocess.run([program, "project", "create", "bench", "--no-require-key", "--directory", destination,
                        "--no-require-checksum",
                        "--data", data], check=True, capture_output=True)
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            list(pool.map(upload, [data] * files))
        with contextlib.closing(sqlite3.connect(f"file:{data}/delivery.sqlite?mode=ro", uri=True)) as db:
            verified = "SELECT count(*) FROM deliveries WHERE state = 'verified'"
            server.wait_until("the files are delivered", lambda: db.execute(verified).fetchall() == [(files,)])


def add_receipts(data: pathlib.Path) -> None:
    with contextlib.closing(sqlite3.connect(data / "tallyman.sqlite")) as db:
        db.executescript(f"""PRAGMA cache_size = -500000;
            WITH RECURSIVE ids(id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM ids LIMIT {RECEIPTS})
            INSERT INTO receipts(project, uuid, event_id) SELECT 1, randomblob(16) AS uuid, id FROM ids ORDER BY uuid;
            UPDATE project_counters SET receipts = {RECEIPTS} WHERE project = 1;
            UPDATE meta SET value = {RECEIPTS + 1} WHERE name = 'next_event_id'""")


def back_up(command: list[str], full: bool = False) -> float:
    """Returns the run's CPU seconds."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    report = json.loads(subprocess.check_output(command))
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    if report["full"] != full:
        raise RuntimeError(f"a backup was of the wrong kind: {report}")
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def report_writes(command: list[str], data: pathlib.Path) -> None:
    trace = data.with_name("trace")
    back_up(["strace", "-f", "--seccomp-bpf", "-y", "-s0", "-e", "trace=write,pwrite64", "-o", str(trace), *command])
    writes = re.findall(r'/offsite/copy/[^>]*?([^/>]+)>, ""\.*, (\d+)', trace.read_text())
    if not writes:
        raise RuntimeError("the trace lacks even the writes of the list")
    written = sum(int(count) for name, count in writes if name.startswith(DATABASES))
    size = sum(path.stat().st_size for name in DATABASES for path in data.glob(f"offsite/copy/*/{name}"))
    print(f"backup_database_writes: bytes={written} databases_mib={size / MIB:.1f} ratio={written / size:.4f}",
          f"target<=0.02 whole_copy_writes_mib={sum(int(count) for _, count in writes) / MIB:.1f}", flush=True)


def measure_backup(program: str, baseline: str, data: pathlib.Path) -> None:
    keys = data.with_name("keys")
    keys.write_text("access\nsecret\n")
    keys.chmod(0o600)
    with running(baseline, data), memory_bucket() as endpoint:
        args = ["backup", "s3://bench/site", "--endpoint", endpoint, "--region", "local",
                "--credentials-file", str(keys), "--data", str(data), "--json"]
        back_up([program, *args], full=True)
        report_writes([program, *args], data)
        lineage = next(data.glob("offsite/copy/*/lineage")).read_bytes()
        rounds = []
        for _ in range(ROUNDS):
            rounds.append((back_up([program, *args]), back_up([baseline, *args])))
            # Version 0.7.0 leaves no record, so the next run would be the first after an upgrade.
            (next(data.glob("offsite/copy/tree-*")) / "lineage").write_bytes(lineage)
    ours, theirs = map(statistics.median, zip(*rounds))
    print(f"backup_cpu_s: ours={ours:.3f} baseline={theirs:.3f} ratio={spread([a / b for a, b in rounds])} target<=1",
          flush=True)


def cpu_during(servers: list[Server], seconds: float) -> list[float]:
    """By the processes' CPU clocks, because clock ticks are too coarse for an idle server."""
    def read() -> list[float]:
        return [sum(time.clock_gettime(~pid << 3 | 2) for pid in server.pids()) for server in servers]

    before = read()
    time.sleep(seconds)
    return [end - start for start, end in zip(before, read())]


def measure_idle(program: str, small: pathlib.Path, large: pathlib.Path) -> None:
    with running(program, small) as first, running(program, large) as second:
        wait_for(lambda: max(cpu_during([first, second], 2)) < 0.02)
        few, many = cpu_during([first, second], IDLE_SECONDS)
    print(f"idle_cpu_ms: files_{FILES // 10}={few * 1000:.1f} files_{FILES}={many * 1000:.1f}",
          f"ratio={many / few:.2f} target<=1.5", flush=True)


def run(build: pathlib.Path, steps: list[str]) -> None:
    program = os.environ.get("TALLYMAN", str(build / "tallyman"))
    baseline = os.environ.get("BASELINE", program)
    if os.path.isdir(baseline):
        baseline += "/tallyman"
    with data_directory(build) as large, data_directory(build) as small:
        create(baseline, large, FILES)  # the older build cannot read a newer schema
        if "backup" in steps:
            add_receipts(large)
            measure_backup(program, baseline, large)
        if "idle" in steps:
            create(baseline, small, FILES // 10)
            measure_idle(program, small, large)

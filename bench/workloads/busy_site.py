"""How long live events and appends wait during each of the server's other jobs, on a slow volume and the real disk.

    [ONLY='upload delivery verify'] [BASELINE=PROGRAM] python3 -m bench.workloads.busy_site BUILD

scripts/bench lists the settings, and bench/README.md describes the method.
"""

import contextlib
import json
import math
import os
import pathlib
import re
import socket
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait

from bench.peers.engine_server import Server, data_directory, launch
from bench.peers.live_traffic import LiveTraffic
from bench.peers.slow_volume import run, slow_volume, sync_seconds

SMOKE = os.environ.get("SMOKE", "0") != "0"
EVENTS = int(os.environ.get("EVENTS", 5000 if SMOKE else 300_000))
MIB = int(os.environ.get("MIB", 32 if SMOKE else 1024))
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 5))
SECONDS = float(os.environ.get("SECONDS", 1 if SMOKE else 5))
STEPS = os.environ.get("STEPS", "volume disk rates").replace(",", " ").split()
ALL_JOBS = "idle upload delivery backup verify import_events cold_wal erasure deletion appends capture"
JOBS = os.environ.get("ONLY", ALL_JOBS).replace(",", " ").split()
NEEDS = {"delivery": "upload", "deletion": "import_events"}
REPORT_EVERY_S = 15


class Site:
    """A server, and the jobs that an operator runs on it. The jobs' inputs are on the real disk."""

    def __init__(self, program: str, server: Server, port: int, inputs: pathlib.Path) -> None:
        self.program, self.server, self.port, self.inputs = program, server, port, inputs
        self.destination = server.data.parent / "delivered"
        self.object_id = self.user = ""
        self.token = server.api("projects", {"id": "bench"})["capture_token"]
        server.api("projects", {"id": "trial"})
        self.destination.mkdir()
        self.command("project", "create", "files", "--no-require-key", "--directory", self.destination)

    def command(self, *words: object) -> str:
        done = subprocess.run([self.program, *map(str, words), "--data", self.server.data],
                              capture_output=True, text=True)
        if done.returncode != 0:
            raise RuntimeError(f"{words}: exit code {done.returncode}: {done.stdout[-500:]} {done.stderr[-500:]}")
        return done.stdout

    def idle(self) -> None:
        time.sleep(SECONDS)

    def upload(self) -> None:
        receipt = self.command("put", "files", self.inputs / "file", "--session", self.inputs / "session")
        self.object_id = json.loads(receipt)["object_id"]

    def delivery(self) -> None:
        self.command("artifact", self.object_id, "--wait", 600)

    def backup(self) -> None:
        self.command("backup", self.server.data.parent / "backup")

    def verify(self) -> None:
        self.command("verify")

    def import_events(self) -> None:
        self.command("import", "--project", "trial", self.inputs / "events.jsonl")

    def cold_wal(self) -> None:
        with open(self.server.data / "tallyman.sqlite-wal", "rb") as wal:
            os.posix_fadvise(wal.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        time.sleep(2 * SECONDS)

    def erasure(self) -> None:
        self.command("person", "erase", "bench", self.user, "--physical", "--yes")

    def deletion(self) -> None:
        self.command("project", "delete", "trial", "--yes", "--wait", 600)

    def report_seconds(self) -> float:
        """Infinite if the report exceeds the default time limit."""
        try:
            return timed(lambda: self.command("analyze", "traffic", "bench"))
        except RuntimeError as error:
            if "query_limit" not in str(error):
                raise
            return math.inf


@contextlib.contextmanager
def open_site(program: str, data: pathlib.Path, inputs: pathlib.Path, *flags: str) -> Iterator[Site]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    with launch(program, data, "--listen", f"127.0.0.1:{port}", *flags) as server:
        server.wait_until("the server listens", (data / "tallyman.sock").exists, 0.02)
        yield Site(program, server, port, inputs)


def timed(job: Callable[[], object]) -> float:
    began = time.monotonic()
    job()
    return time.monotonic() - began


def fill(build: pathlib.Path, site: Site, label: str) -> None:
    """Posts the site's past events, and prints the rates until they are delivered."""
    singles = EVENTS // 5
    site.server.wait_for_query_table()
    for batch, first, count in (50, 0, EVENTS - singles), (1, EVENTS - singles, singles):
        began = time.monotonic()
        site.server.capture(build, f"--events={EVENTS}", f"--first={first}", f"--count={count}", f"--batch={batch}",
                            "--conns=64")
        site.server.wait_until("the events are delivered", lambda: not site.server.api("status")["queue"]["pending"])
        print(f"{label} sustained batch={batch} events_per_s={count / (time.monotonic() - began):.0f}", flush=True)
    site.command("wait", "--timeout", 600)
    site.user = site.server.query("SELECT min(distinct_id) AS id FROM events WHERE event = 'purchase'")[0]["id"]


def measure_job(site: Site, live: LiveTraffic, job: Callable[[], None], unit_s: float, label: str) -> float:
    """Prints the waits in units, as median/p99/longest, and returns the job's seconds."""
    began = time.monotonic()
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(timed, job)
        wait([running], timeout=0.5)
        reports = [site.report_seconds()]
        while wait([running], timeout=REPORT_EVERY_S).not_done:
            reports.append(site.report_seconds())
    seconds = running.result()
    line = f"{label} {job.__name__:13} seconds={seconds:.1f} report_s={max(reports):.1f}"
    for kind in "event", "append":
        waits = live.waits(kind, began, began + max(seconds, 0.1))
        figures = statistics.median(waits), waits[math.ceil(len(waits) * 0.99) - 1], waits[-1]
        line += f" {kind}=" + "/".join(f"{figure / unit_s:.1f}" for figure in figures)
    print(line, flush=True)
    return seconds


def measure_jobs(build: pathlib.Path, program: str, inputs: pathlib.Path, step: str, label: str) -> dict[str, float]:
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(data_directory(build)).parent.resolve()
        unit_s = 0.001
        if step == "volume":
            folder = stack.enter_context(slow_volume(build, folder))
            unit_s = sync_seconds(folder)
        print(f"{label} unit_ms={unit_s * 1000:.2f}")
        site = stack.enter_context(open_site(program, folder / "data", inputs))
        fill(build, site, label)
        jobs = (site.idle, site.upload, site.delivery, site.backup, site.verify, site.import_events, site.cold_wal,
                site.erasure, site.deletion)
        token = site.server.api("projects", {"id": "live"})["capture_token"]
        site.server.wait_until_idle()
        with contextlib.closing(LiveTraffic(build, site.port, token)) as live:
            seconds = {job.__name__: measure_job(site, live, job, unit_s, label)
                       for job in jobs if job.__name__ in JOBS}
        site.command("wait", "--timeout", 600)
        rows = site.server.api("projects/live/query", {"sql": "SELECT count() AS n FROM events"})["data"]
        stored = int(rows[0]["n"]), len(site.command("replay").splitlines())
        acknowledged = len(live.waits("event", 0, math.inf)), len(live.waits("append", 0, math.inf))
        if stored != acknowledged:
            raise RuntimeError(f"{acknowledged} events and appends were acknowledged, but {stored} are stored")
    return seconds


def load_rate(*command: object) -> float:
    result = dict(re.findall(r"(\w+)=([0-9.]+)", run(*command, "--conns", 64, "--seconds", 2, "--warmup", 0.2)))
    if float(result["errors"]):
        raise RuntimeError(f"requests failed: {result}")
    return float(result["events_per_s"])


def request_rates(build: pathlib.Path, site: Site) -> dict[str, float]:
    loads: dict[str, list[object]] = {"appends": [build / "bench/load", "--batch", 1, "--prefix", "b"],
                                      "capture": [build / "bench/capture_load", "--token", site.token]}
    return {job: load_rate(*command, "--port", site.port) for job, command in loads.items() if job in JOBS}


def file_rates(site: Site) -> dict[str, float]:
    jobs = site.upload, site.delivery, site.backup
    return {job.__name__: MIB / timed(job) for job in jobs if job.__name__ in JOBS}


def measure_rates(build: pathlib.Path, program: str, inputs: pathlib.Path, files: bool) -> dict[str, float]:
    """Each job alone on the real disk, in MiB or events a second."""
    flags = [] if files and "delivery" in JOBS else ["--no-deliver"]
    os.sync()
    with data_directory(build) as data, open_site(program, data, inputs, "--engine", "off", *flags) as site:
        return file_rates(site) if files else request_rates(build, site)


def compare_rates(build: pathlib.Path, programs: dict[str, str], inputs: pathlib.Path, files: bool) -> None:
    rounds = [{name: measure_rates(build, programs[name], inputs, files)
               for name in sorted(programs, reverse=number % 2 == 1)}
              for number in range(ROUNDS)]
    for job in rounds[0]["this"]:
        line = f"rates {job} per_s={statistics.median(rates['this'][job] for rates in rounds):.0f}"
        if "baseline" in programs:
            ratios = [rates["this"][job] / rates["baseline"][job] for rates in rounds]
            line += f" ratio={statistics.median(ratios):.2f} [{min(ratios):.2f}..{max(ratios):.2f}]"
        print(line)


def write_inputs(build: pathlib.Path, inputs: pathlib.Path) -> None:
    inputs.mkdir()
    with open(inputs / "file", "wb") as file:
        file.writelines([os.urandom(1 << 20)] * MIB)
    with open(inputs / "events.jsonl", "wb") as file:
        subprocess.run([build / "bench/traffic", f"--events={EVENTS}", "--seed=3"], check=True, stdout=file)
    os.sync()


def main(build: pathlib.Path) -> None:
    if not set(STEPS) <= {"volume", "disk", "rates"}:
        raise SystemExit("STEPS may name volume, disk and rates")
    if not set(JOBS) <= set(ALL_JOBS.split()):
        raise SystemExit(f"ONLY may name: {ALL_JOBS}")
    for job, needed in NEEDS.items():
        if job in JOBS and needed not in JOBS:
            raise SystemExit(f"ONLY names {job}, which needs {needed}")
    programs = {"this": os.environ.get("TALLYMAN", str(build / "tallyman"))}
    if "BASELINE" in os.environ:
        programs["baseline"] = os.environ["BASELINE"]
    with data_directory(build) as inputs:
        write_inputs(build, inputs)
        if "volume" in STEPS:
            seconds = {name: measure_jobs(build, program, inputs, "volume", f"volume {name}")
                       for name, program in programs.items()}
            for job, baseline in seconds.get("baseline", {}).items():
                print(f"volume {job} duration_ratio={seconds['this'][job] / baseline:.2f}")
        if "disk" in STEPS:
            measure_jobs(build, programs["this"], inputs, "disk", "disk")
        if "rates" in STEPS:
            # Requests go first, because a virtual disk stays slow for a while after a large file.
            compare_rates(build, programs, inputs, files=False)
            compare_rates(build, programs, inputs, files=True)


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))

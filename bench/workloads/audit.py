"""An imported audit log, sealed: a search by occurred_at against one by text, `replay --proof` against `replay`, and
`check` against `verify --chain`. Also the memory of an export and its check at ten times the size.

    python3 -m bench.workloads.audit BUILD

Settings: EVENTS=1000000 ROUNDS=3 STEPS='cpu memory'. docs/performance/history.md has the figures.
"""

import contextlib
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
from typing import IO, Any, Callable

from bench.peers import peers
from bench.workloads.history import Server

BUILD = pathlib.Path(sys.argv[1]).resolve()
SMOKE = os.environ.get("SMOKE", "0") != "0"
EVENTS = int(os.environ.get("EVENTS", 20_000 if SMOKE else 1_000_000))
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 3))
STEPS = os.environ.get("STEPS", "cpu memory").split()
BATCH = 1000
BATCHES_MADE = 240  # ten for each of 24 months; a longer history repeats them
ACTIONS = ["user.login", "user.logout", "invoice.approved", "invoice.updated", "role.granted", "report.exported"]
untyped: Any = Server


def make_batch(number: int) -> str:
    """Each payload names its month, so that a search by text finds the same events as one by time."""
    chance = random.Random(number)
    month = f"{2023 + number % 24 // 12}-{number % 12 + 1:02}"
    events = []
    for _ in range(BATCH):
        user, target = chance.randrange(5000), chance.randrange(200_000)
        payload = {"actor": {"id": f"u{user}", "email": f"user{user}@example.com"}, "period": month,
                   "ip": f"198.51.100.{chance.randrange(256)}", "request_id": chance.randbytes(16).hex(),
                   "changes": {"total": [chance.randrange(10**6) / 100 for _ in range(2)], "state": ["open", "paid"]},
                   "succeeded": True}
        clock = f"{chance.randrange(24):02}:{chance.randrange(60):02}:{chance.randrange(60_000) / 1000:06.3f}"
        events.append({"stream": "actions", "record_key": f"invoice-{target}", "kind": chance.choice(ACTIONS),
                       "occurred_at": f"{month}-{chance.randrange(1, 29):02}T{clock}Z", "payload": payload})
    return json.dumps(events, separators=(",", ":"))


class AuditLog:
    def __init__(self, server: Any) -> None:
        self.server, self.events = server, 0
        self.batches: dict[int, str] = {}
        self.vkey = subprocess.check_output(self.command("head", "--vkey"), text=True).strip()

    def command(self, *arguments: str) -> list[str]:
        return [str(self.server.s.tallyman), *arguments, "--data", str(self.server.dir / "data")]

    def check_command(self, path: str) -> list[str]:
        return [str(self.server.s.tallyman), "check", path, "--vkey", self.vkey]

    def grow(self, events: int) -> None:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.server.port)) as connection:
            for number in range(self.events // BATCH, events // BATCH):
                made = number % BATCHES_MADE
                self.batches[made] = self.batches.get(made) or make_batch(made)
                body = f'{{"source":"audit","batch_id":"{number}","events":{self.batches[made]}}}'
                connection.request("POST", "/v1/events", body)
                response = connection.getresponse()
                content = response.read()
                if response.status != 200:
                    sys.exit(f"an append failed: {content!r}")
                self.events += BATCH
        subprocess.run(self.command("seal"), check=True, capture_output=True)
        self.server.settle()

    def server_seconds(self) -> float:
        tasks = pathlib.Path(f"/proc/{self.server.process.pid}/task").iterdir()
        return sum(int((task / "schedstat").read_text().split()[0]) for task in tasks) / 1e9

    def cpu_seconds(self, command: list[str], output: IO[bytes] | int = subprocess.DEVNULL) -> float:
        """Of the command and the server together."""
        def used() -> float:
            times = os.times()
            return times.children_user + times.children_system + self.server_seconds()

        before = used()
        subprocess.run(command, stdout=output, check=True)
        return used() - before

    def require_complete(self, report: str) -> None:
        if f"export of {self.events} consecutive events" not in report:
            sys.exit(f"the export is incomplete: {report}")


def compare(name: str, log: AuditLog, ours: list[str], baseline: list[str]) -> None:
    rounds = []
    for number in range(ROUNDS):
        step = -1 if number % 2 else 1
        rounds.append([log.cpu_seconds(command) for command in (ours, baseline)[::step]][::step])
    ratios = [one / other for one, other in rounds]
    print(f"{name} events={log.events} cpu_s={statistics.median(times[0] for times in rounds):.2f} "
          f"baseline_cpu_s={statistics.median(times[1] for times in rounds):.2f} "
          f"ratio={statistics.median(ratios):.2f} [{min(ratios):.2f}..{max(ratios):.2f}]", flush=True)


def compare_cpu(log: AuditLog) -> None:
    by_time = log.command("replay", "--occurred-since", "2023-03-01", "--occurred-until", "2023-04-01")
    by_text = log.command("replay", "--contains", '"period":"2023-03"')
    found = subprocess.check_output(by_time)
    if not found or found != subprocess.check_output(by_text):
        sys.exit("the two searches found different events")
    compare("search", log, by_time, by_text)
    print(f"tree events={log.events} cpu_s={log.cpu_seconds(log.command('head', '--checkpoint')):.2f}")
    compare("export", log, log.command("replay", "--proof"), log.command("replay"))
    path = log.server.dir / "export.ndjson"
    with path.open("wb") as file:
        subprocess.run(log.command("replay", "--proof"), stdout=file, check=True)
    log.require_complete(subprocess.check_output(log.check_command(str(path)), text=True))
    compare("check", log, log.check_command(str(path)), log.command("verify", "--chain"))
    path.unlink()


def peak_kib(log: AuditLog) -> list[int]:
    """Of `replay --proof` and `check` in a pipe. The peak that wait() reports would include this program's memory."""
    peaks = [0, 0]
    with (subprocess.Popen(log.command("replay", "--proof"), stdout=subprocess.PIPE) as replay,
          subprocess.Popen(log.check_command("-"), stdin=replay.stdout, stdout=subprocess.PIPE, text=True) as check):
        while check.poll() is None:
            for at, process in enumerate([replay.pid, check.pid]):
                _, found, rest = pathlib.Path(f"/proc/{process}/status").read_text().partition("VmHWM:")
                peaks[at] = int(rest.split()[0]) if found else peaks[at]
            time.sleep(0.01)
        if check.returncode != 0:
            replay.kill()
        log.require_complete(check.communicate()[0])
    return peaks


def compare_memory(log: AuditLog) -> None:
    smaller = peak_kib(log)
    log.grow(10 * EVENTS)
    for name, before, after in zip(["export", "check"], smaller, peak_kib(log)):
        print(f"memory {name} events={EVENTS} peak_mib={before / 1024:.1f} tenfold_peak_mib={after / 1024:.1f} "
              f"ratio={after / before:.2f}", flush=True)


def main() -> None:
    steps: dict[str, Callable[[AuditLog], None]] = {"cpu": compare_cpu, "memory": compare_memory}
    parent = pathlib.Path(os.environ.get("DATA", BUILD / "bench-data"))
    parent.mkdir(parents=True, exist_ok=True)
    make_settings: Any = peers.Settings
    with tempfile.TemporaryDirectory(dir=parent) as directory:
        server = untyped(make_settings(BUILD, directory, None, None))
        server.start()
        try:
            log = AuditLog(server)
            log.grow(EVENTS)
            for name, step in steps.items():
                if name in STEPS:
                    step(log)
        finally:
            server.stop()


if __name__ == "__main__":
    main()

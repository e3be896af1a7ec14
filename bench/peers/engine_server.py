"""A server with its embedded engine and the project `bench`, for the query and sizing benchmarks."""

import contextlib
import http.client
import json
import os
import pathlib
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from typing import Any


def request(path: pathlib.Path, method: str, target: str, body: str | None) -> str:
    with contextlib.closing(http.client.HTTPConnection("localhost")) as connection:
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.settimeout(3600)
        connection.sock.connect(str(path))
        connection.request(method, target, body, {"Content-Type": "application/json"})
        response = connection.getresponse()
        text = response.read().decode()
    if response.status >= 300:
        raise RuntimeError(f"{method} {target}: {response.status} {text[:500]}")
    return text


def thread_seconds(thread: pathlib.Path) -> float:
    return int((thread / "schedstat").read_text().split()[0]) / 1e9


class Server:
    def __init__(self, process: subprocess.Popen[bytes], data: pathlib.Path) -> None:
        self.process, self.data = process, data

    def api(self, path: str, body: dict[str, Any] | None = None, method: str = "POST") -> dict[str, Any]:
        method, text = ("GET", None) if body is None else (method, json.dumps(body))
        return dict(json.loads(request(self.data / "tallyman.sock", method, f"/api/v1/{path}", text)))

    def query(self, sql: str) -> list[dict[str, Any]]:
        """Runs a query as a user of the project does."""
        return list(self.api("projects/bench/query", {"sql": sql})["data"])

    def sql(self, statement: str) -> str:
        """Runs a statement on the engine's own socket."""
        return request(self.data / "engine/engine.sock", "POST", "/", statement).strip()

    def capture(self, build: pathlib.Path, *options: str) -> None:
        """Posts generated visits to /batch. The options are those of bench/tools/traffic.c."""
        token = self.api("projects/bench")["capture_token"]
        subprocess.run([build / "bench/traffic", "--url=http://localhost/batch", f"--token={token}",
                        f"--socket={self.data / 'tallyman.sock'}", *options], check=True, stdout=subprocess.DEVNULL)

    def wait_for_query_table(self) -> None:
        starting_until = time.monotonic() + 300
        while True:
            status = {"state": "starting"}
            with contextlib.suppress(OSError):
                status = self.api("query-table")
            if status["state"] in ("ready", "off"):
                return
            stuck = status["state"] == "starting" and time.monotonic() > starting_until
            if stuck or "error" in status or self.process.poll() is not None:
                raise RuntimeError(f"the events table is not ready: {status}; see {self.data}.log")
            time.sleep(0.2)

    def wait_until(self, what: str, condition: Callable[[], object], pause: float = 0.2) -> None:
        deadline = time.monotonic() + 3600
        while not condition():
            if time.monotonic() > deadline:
                raise RuntimeError(f"gave up waiting until {what}")
            time.sleep(pause)

    def wait_until_delivered(self, pause: float = 0.2) -> None:
        self.wait_until("the events are delivered", lambda: not self.api("status")["queue"]["pending"], pause)
        self.wait_until("the persons are delivered", lambda: not self.api("projects/bench/persons/status")["pending"],
                        pause)

    def grow_wal(self, send: Callable[[], object]) -> None:
        """Repeats `send` until the WAL restarts. Until then, each commit also writes the file system's journal."""
        longest = 0
        while (length := self.api("status")["queue"]["wal_bytes"]) >= longest:
            longest = length
            send()

    def count_events(self) -> int:
        return int(self.query("SELECT count() AS n FROM events")[0]["n"])

    def check_count(self, expected: int) -> None:
        found = self.count_events()
        if found != expected:
            raise RuntimeError(f"{expected} events were acknowledged, but {found} are queryable")

    def wait_until_idle(self) -> None:
        """Merges of earlier inserts would count against the next measurement."""
        clock = self.engine_clock()
        for _ in range(3600):
            before = time.clock_gettime(clock)
            time.sleep(1)
            merging = any(self.data.glob("engine/data/store/*/*/tmp_merge*"))
            if time.clock_gettime(clock) - before < 0.02 and not merging:
                return
        raise RuntimeError("the engine does not become idle")

    def pids(self) -> list[int]:
        found = [self.process.pid]
        for pid in found:
            for children in pathlib.Path(f"/proc/{pid}/task").glob("*/children"):
                with contextlib.suppress(OSError):
                    found.extend(map(int, children.read_text().split()))
        return found

    def engine_clock(self) -> int:
        """The engine's CPU clock for time.clock_gettime, as clock_getcpuclockid(3) computes it."""
        pid = next(pid for pid in self.pids() if os.readlink(f"/proc/{pid}/exe").endswith("/tallyman-engine"))
        return ~pid << 3 | 2

    def cpu_seconds(self) -> float:
        """User and system time of all the server's processes, including those that have ended."""
        fields = (pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in self.pids())
        return sum(int(ticks) for process in fields for ticks in process[11:15]) / os.sysconf("SC_CLK_TCK")

    def loop_seconds(self) -> float:
        """The event loop is the server's first thread."""
        return thread_seconds(pathlib.Path(f"/proc/{self.process.pid}/task/{self.process.pid}"))

    def worker_seconds(self) -> float:
        seconds = 0.0
        for thread in pathlib.Path(f"/proc/{self.process.pid}/task").iterdir():
            with contextlib.suppress(OSError):  # other threads come and go
                if (thread / "comm").read_text() == "http-worker\n":
                    seconds += thread_seconds(thread)
        return seconds

    def count_commits(self) -> int:
        lines = request(self.data / "tallyman.sock", "GET", "/metrics", None).splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith("tallyman_store_commits_total "))

    def resident_bytes(self) -> int:
        pages = sum(int(pathlib.Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in self.pids())
        return pages * os.sysconf("SC_PAGE_SIZE")


@contextlib.contextmanager
def data_directory(build: pathlib.Path, kept_as: str = "") -> Iterator[pathlib.Path]:
    """A data directory in a folder of its own, which is removed afterwards unless it has a name and KEEP=1."""
    root = pathlib.Path(os.environ.get("DATA", build / "bench-data"))
    root.mkdir(parents=True, exist_ok=True)
    if kept_as and os.environ.get("KEEP", "0") != "0":
        yield root / kept_as / "data"
    else:
        with tempfile.TemporaryDirectory(dir=root) as folder:
            yield pathlib.Path(folder) / "data"


@contextlib.contextmanager
def launch(program: str, data: pathlib.Path, *flags: str) -> Iterator[Server]:
    """Starts a server without waiting for it."""
    command = ["setpriv", "--pdeathsig", "TERM", program, "serve", "--data", str(data), *flags]
    data.parent.mkdir(parents=True, exist_ok=True)
    with open(f"{data}.log", "wb") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            yield Server(process, data)
        finally:
            process.terminate()


@contextlib.contextmanager
def serve(build: pathlib.Path, data: pathlib.Path, *flags: str, program: str = "") -> Iterator[Server]:
    with launch(program or os.environ.get("TALLYMAN", str(build / "tallyman")), data, *flags) as server:
        server.wait_for_query_table()
        yield server

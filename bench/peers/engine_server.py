"""A server with its embedded engine and the project `bench`, for the query and sizing benchmarks."""

import contextlib
import http.client
import json
import os
import pathlib
import socket
import subprocess
import time
from collections.abc import Iterator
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


class Server:
    def __init__(self, process: subprocess.Popen[bytes], data: pathlib.Path) -> None:
        self.process, self.data = process, data

    def api(self, path: str, body: dict[str, Any] | None = None) -> dict[str, Any]:
        method, text = ("GET", None) if body is None else ("POST", json.dumps(body))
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
                raise RuntimeError(f"the query table is not ready: {status}; see {self.data}.log")
            time.sleep(0.2)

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

    def resident_bytes(self) -> int:
        pages = sum(int(pathlib.Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in self.pids())
        return pages * os.sysconf("SC_PAGE_SIZE")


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
def serve(build: pathlib.Path, data: pathlib.Path, *flags: str) -> Iterator[Server]:
    with launch(os.environ.get("TALLYMAN", str(build / "tallyman")), data, *flags) as server:
        server.wait_for_query_table()
        yield server

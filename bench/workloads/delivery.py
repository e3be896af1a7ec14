"""Capture and delivery rates with query_table on and off, compared with another build.

    BASELINE=PROGRAM python3 -m bench.workloads.delivery BUILD

scripts/bench lists the settings, and bench/README.md describes the method.
"""

import contextlib
import os
import pathlib
import re
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable

from bench.peers.engine_server import Server, launch, request

SMOKE = os.environ.get("SMOKE", "0") != "0"
EVENTS = int(os.environ.get("EVENTS", 60_000 if SMOKE else 500_000))
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 3))
LIMITS = ("--queue-events-max", "1000000000", "--queue-bytes-max", "1024GiB")


def wait_for(server: Server, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 600
    while time.monotonic() < deadline and server.process.poll() is None:
        with contextlib.suppress(OSError, RuntimeError):
            if condition():
                return
        time.sleep(0.05)
    raise RuntimeError(f"the server stopped or is stuck: {server.data.with_suffix('.log').read_text()[-2000:]}")


def delivered(server: Server) -> int:
    """Read from the metrics, because polling the status would be a noticeable part of the server's work."""
    metrics = request(server.data / "tallyman.sock", "GET", "/metrics", None)
    return int(metrics.split("\ntallyman_sink_delivered_total ")[1].split()[0])


def server_seconds(server: Server) -> float:
    return time.clock_gettime(~server.process.pid << 3 | 2)


def capture(build: pathlib.Path, server: Server, port: int) -> dict[str, float]:
    """Queues at least EVENTS events."""
    wait_for(server, lambda: server.api("status")["queue"])
    token = server.api("projects", {"id": "bench"})["capture_token"]
    options = f"--port {port} --token {token} --conns 64 --uuid {os.environ.get('UUIDS', 'v7')} --warmup 0"
    sent, start, cpu = 0, time.monotonic(), server_seconds(server)
    while sent < EVENTS:
        command = [str(build / "bench/capture_load"), *options.split(), "--seconds=0.5", f"--first={sent}"]
        result = dict(re.findall(r"(\w+)=(\d+)", subprocess.check_output(command, text=True)))
        if int(result["errors"]):
            raise RuntimeError(f"requests failed: {result}")
        sent += int(result["acks_total"]) * 50
    return {"capture_per_s": sent / (time.monotonic() - start),
            "capture_cpu_us": (server_seconds(server) - cpu) * 1e6 / sent}


def drain(server: Server, queued: int) -> dict[str, float]:
    """Measures from the first confirmed batch to the last."""
    def clocks() -> list[float]:
        return [time.monotonic(), server_seconds(server), time.clock_gettime(server.engine_clock())]

    wait_for(server, lambda: delivered(server))
    rows, before = queued - delivered(server), clocks()
    wait_for(server, lambda: delivered(server) >= queued)
    wall, own, engine = ((end - start) / max(1, rows) for start, end in zip(before, clocks()))
    found = int(server.query("SELECT count() AS n FROM events")[0]["n"])
    if found != queued:
        raise RuntimeError(f"{queued} events were queued, but {found} are queryable")
    return {"delivery_per_s": 1 / wall, "server_cpu_us": own * 1e6, "engine_cpu_us": engine * 1e6}


def measure(build: pathlib.Path, data: pathlib.Path, program: str, flags: tuple[str, ...]) -> dict[str, float]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    common = ("--listen", f"127.0.0.1:{port}", "--query-time-ms", "10min", *LIMITS)
    with launch(program, data, *common, *flags) as server:  # creates the tables, so that nothing is migrated
        wait_for(server, lambda: server.sql("SELECT 1"))
        if flags:
            server.wait_for_query_table()
    with launch(program, data, *common, "--engine", "off") as server:
        result = capture(build, server, port)
        queued = server.api("status")["queue"]["pending"]
    with launch(program, data, *common, *flags) as server:
        return result | drain(server, queued)


def main(build: pathlib.Path) -> None:
    program = os.environ.get("TALLYMAN", str(build / "tallyman"))
    variants: dict[str, tuple[str, tuple[str, ...]]] = {}
    if "BASELINE" in os.environ:
        variants["baseline"] = (os.environ["BASELINE"], ())
    variants |= {f"query_table={state}": (program, ("--query-table", state)) for state in ("off", "on")}
    rounds: dict[str, list[dict[str, float]]] = {name: [] for name in variants}
    root = pathlib.Path(os.environ.get("DATA", build / "bench-data"))
    root.mkdir(parents=True, exist_ok=True)
    for number in range(ROUNDS):
        for name in reversed(variants) if number % 2 else variants:
            with tempfile.TemporaryDirectory(dir=root) as path:
                rounds[name].append(measure(build, pathlib.Path(path) / "data", *variants[name]))
            print(name, *(f"{key}={value:.1f}" for key, value in rounds[name][-1].items()), flush=True)
    first, *others = variants
    for name in others:
        for key in ("capture_per_s", "delivery_per_s"):
            ratios = [ours[key] / theirs[key] for ours, theirs in zip(rounds[name], rounds[first])]
            print(f"{name} / {first}: {key} {statistics.median(ratios):.2f} [{min(ratios):.2f}..{max(ratios):.2f}]")


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))

#!/usr/bin/env python3
"""The capture rate for new UUIDs with and without bounded receipts (bench/README.md).

  python3 -m bench.workloads.receipts BUILD
"""

import contextlib
import json
import os
import pathlib
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator

from bench.peers.idle_machine import wait_for_idle_machine

SMOKE = os.environ.get("SMOKE", "0") != "0"
RECEIPTS = int(os.environ.get("RECEIPTS", 10_000 if SMOKE else 800_000))
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 3))
SECONDS = float(os.environ.get("SECONDS", 1 if SMOKE else 4))
BOUNDED = ("--receipts-max", str(RECEIPTS // 4), "--receipts-min-age-ms", "1s")
BATCH = 50


def wait_for(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if condition():
                return
        time.sleep(0.1)
    raise TimeoutError("the server did not reach the expected state")


class Server:
    def __init__(self, build: pathlib.Path, data: pathlib.Path) -> None:
        self.build, self.data = build, data
        self.program = os.environ.get("TALLYMAN", str(build / "tallyman"))
        with socket.create_server(("127.0.0.1", 0)) as probe:
            self.port = probe.getsockname()[1]

    @contextlib.contextmanager
    def running(self, *flags: str) -> Iterator[None]:
        command = [self.program, "serve", "--data", str(self.data), "--listen", f"127.0.0.1:{self.port}"]
        with subprocess.Popen([*command, *flags], stderr=subprocess.DEVNULL) as process:
            try:
                wait_for(lambda: self.metric("sink_connected"))
                wait_for_idle_machine()
                yield
            finally:
                process.terminate()

    def metric(self, name: str) -> int:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://127.0.0.1:{self.port}/metrics") as response:
            return int(response.read().decode().split(f"\ntallyman_{name} ")[1].split()[0])

    def cli(self, *args: str) -> str:
        return subprocess.check_output([self.program, *args, "--json", "--data", self.data], text=True)

    def queue(self, field: str) -> int:
        return int(json.loads(self.cli("status"))["queue"][field])

    def load(self, token: str, first: int, seconds: float) -> int:
        """Sends the events numbered from `first`, and returns how many were acknowledged."""
        options = f"--port {self.port} --token {token} --uuid random --prefilled 0 --first {first} --conns 16"
        command = [str(self.build / "bench/capture_load"), *options.split(), "--warmup=0", f"--seconds={seconds}"]
        output = subprocess.check_output(command, text=True)
        result = dict(word.split("=", 1) for word in output.split() if "=" in word)
        if float(result["errors"]):
            raise RuntimeError(f"requests failed: {output}")
        return int(result["acks_total"]) * BATCH


def measure(template: Server, flags: tuple[str, ...], token: str, first: int) -> float:
    server = Server(template.build, template.data.with_name("round"))
    shutil.copytree(template.data, server.data, symlinks=True, ignore=shutil.ignore_patterns("*.sock"))
    os.sync()
    with server.running(*flags):
        before, started = server.queue("receipts"), time.monotonic()
        rate = server.load(token, first, SECONDS) / (time.monotonic() - started)
        pruned = before + server.metric("capture_events_total") - server.queue("receipts")
        print(f"receipts mode={template.data.name} stored={before} events_per_s={rate:.0f} "
              f"lookups={server.metric('receipt_lookups_total')} pruned_meanwhile={pruned}", flush=True)
    shutil.rmtree(server.data)
    return rate


def compare(build: pathlib.Path, directory: pathlib.Path) -> None:
    default, bounded = Server(build, directory / "default"), Server(build, directory / "bounded")
    sent = 0
    with default.running():
        token = json.loads(default.cli("project", "create", "bench"))["capture_token"]
        while sent < RECEIPTS:
            sent += default.load(token, sent, 0.5)
        wait_for(lambda: default.queue("pending") == 0)
    shutil.copytree(default.data, bounded.data, symlinks=True, ignore=shutil.ignore_patterns("*.sock"))
    with bounded.running(*BOUNDED):
        wait_for(lambda: bounded.queue("receipts") <= RECEIPTS // 4)
    modes: list[tuple[Server, tuple[str, ...]]] = [(default, ()), (bounded, BOUNDED)]
    ratios = []
    for _ in range(ROUNDS):
        rates = {server: measure(server, flags, token, sent) for server, flags in modes}
        ratios.append(rates[bounded] / rates[default])
        modes.reverse()
    print(f"receipts ratio_bounded={statistics.median(ratios):.2f} [{min(ratios):.2f}..{max(ratios):.2f}]")


def main() -> None:
    build = pathlib.Path(sys.argv[1]).resolve()
    parent = pathlib.Path(os.environ.get("DATA", build / "bench-data"))
    parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=parent) as directory:
        compare(build, pathlib.Path(directory))


if __name__ == "__main__":
    main()

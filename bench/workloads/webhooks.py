"""Webhook throughput and isolation as ratios of one run.

    python3 -m bench.workloads.webhooks BUILD

scripts/bench lists the settings, and bench/README.md describes the method.
"""

import contextlib
import http.server
import os
import pathlib
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator

from bench.peers.engine_server import Server, serve

BUILD = pathlib.Path(sys.argv[1])
PROGRAM = os.environ.get("TALLYMAN", str(BUILD / "tallyman"))
SMOKE = os.environ.get("SMOKE", "0") != "0"
SECONDS = float(os.environ.get("SECONDS", 1 if SMOKE else 8))
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 5))
BACKLOG_RATE = 500 if SMOKE else 2500
received: list[int] = []


class Receiver(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        received.append(self.rfile.read(int(self.headers["content-length"])).count(b'"type":"event.captured"'))
        self.send_response_only(204)
        self.end_headers()


class Instance:
    def __init__(self, server: Server, port: int) -> None:
        self.data, self.port = server.data, port
        self.token = server.api("projects", {"id": "bench"})["capture_token"]

    def cli(self, *args: str) -> None:
        subprocess.check_output([PROGRAM, *args, "--data", self.data])

    def capture(self, rate: float = 0) -> dict[str, float]:
        output = subprocess.check_output(
            [BUILD / "bench/capture_load", f"--port={self.port}", f"--token={self.token}", "--uuid=v7",
             "--prefilled=0", "--first=0", "--conns=16", f"--seconds={SECONDS}", "--warmup=0", f"--rate={rate}"],
            text=True)
        result = {name: float(value) for name, value in (word.split("=") for word in output.split())}
        if result["errors"]:
            sys.exit(f"capture failed: {output}")
        return result


@contextlib.contextmanager
def instance(receiver_ports: list[int]) -> Iterator[Instance]:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    received.clear()
    root = pathlib.Path(os.environ.get("DATA", BUILD / "bench-data"))
    root.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=root) as folder:
        subprocess.check_output([PROGRAM, "pipeline", "keygen", f"{folder}/key"])
        with serve(BUILD, pathlib.Path(folder) / "data", f"--listen=127.0.0.1:{port}",
                   f"--pipeline-key-file={folder}/key", "--pipeline-allow=127.0.0.1:*",
                   "--queue-events-max=1000000000", "--queue-bytes-max=1024GiB") as server:
            started = Instance(server, port)
            for target in receiver_ports:
                server.api("projects/bench/pipelines", {"url": f"http://127.0.0.1:{target}/", "batch_max": 1000})
            time.sleep(1.5)  # pipelines start within a second
            yield started


def seconds_until_received(items: float) -> float:
    start = time.monotonic()
    while sum(received) < items:
        if time.monotonic() - start > 120:
            sys.exit(f"only {sum(received)} of {items:.0f} items arrived")
        time.sleep(0.01)
    return time.monotonic() - start


def backlog_rate(live: list[int], dead: list[int]) -> float:
    with instance(live + dead) as server:
        server.cli("sinks", "pause")
        items = server.capture(BACKLOG_RATE)["accepted"] * len(live)
        server.cli("sinks", "resume")
        return items / seconds_until_received(items)


def intake_rate(receiver_ports: list[int]) -> float:
    with instance(receiver_ports) as server:
        return server.capture()["events_per_s"]


def measure(live: int, dead: int) -> None:
    rounds = [(intake_rate([]), intake_rate([live])) for _ in range(ROUNDS)]
    peak = statistics.median(plain for plain, _ in rounds)
    ratios = [with_webhook / plain for plain, with_webhook in rounds]
    print(f"peak_events_per_s={peak:.0f} ratio_intake_with_webhook={statistics.median(ratios):.2f}",
          f"[{min(ratios):.2f}..{max(ratios):.2f}]")
    with instance([live]) as server:
        load = server.capture(peak / 2)
        print(f"half_peak_events_per_s={load['events_per_s']:.0f}",
              f"ratio_delivered={sum(received) / load['accepted']:.2f}",
              f"drain_s={seconds_until_received(load['accepted']):.2f}")
    alone = backlog_rate([live] * 58, [])
    print(f"items_per_s={alone:.0f} ratio_with_dead_receivers={backlog_rate([live] * 58, [dead] * 6) / alone:.2f}")


def main() -> None:
    with (http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver) as receiver,
          socket.create_server(("127.0.0.1", 0)) as silent):
        receiver.socket.listen(128)
        threading.Thread(target=receiver.serve_forever, daemon=True).start()
        measure(receiver.server_port, silent.getsockname()[1])


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Webhook throughput and isolation as ratios of one run. Usage: webhooks.py [SECONDS per phase, default 8]"""
import contextlib
import http.server
import json
import pathlib
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator

BUILD = pathlib.Path(__file__).resolve().parents[2] / "build"
SECONDS = float(sys.argv[1]) if len(sys.argv) > 1 else 8
received: list[int] = []


class Receiver(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        received.append(self.rfile.read(int(self.headers["content-length"])).count(b'"type":"event.captured"'))
        self.send_response_only(204)
        self.end_headers()


class Instance:
    def __init__(self, data: str, port: int) -> None:
        self.data, self.port = data, port
        self.token = json.loads(self.cli("project", "create", "bench", "--json"))["capture_token"]

    def cli(self, *args: str, stdin: str = "") -> str:
        return subprocess.check_output([BUILD / "tallyman", *args, "--data", self.data], input=stdin, text=True)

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
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
        subprocess.check_output([BUILD / "tallyman", "pipeline", "keygen", f"{folder}/key"])
        with subprocess.Popen([BUILD / "tallyman", "serve", f"--data={folder}/data", f"--listen=127.0.0.1:{port}",
                               f"--pipeline-key-file={folder}/key", "--pipeline-allow=127.0.0.1:*"],
                              stderr=subprocess.DEVNULL) as process:
            try:
                time.sleep(1)
                server = Instance(f"{folder}/data", port)
                for target in receiver_ports:
                    server.cli("pipeline", "create", "bench", "--url-file=/dev/stdin", "--batch-max=1000",
                               stdin=f"http://127.0.0.1:{target}/")
                time.sleep(1.5)  # the engine and the pipelines start
                yield server
            finally:
                process.terminate()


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
        items = server.capture(2500)["accepted"] * len(live)
        server.cli("sinks", "resume")
        return items / seconds_until_received(items)


def measure(live: int, dead: int) -> None:
    with instance([]) as server:
        peak = server.capture()["events_per_s"]
    with instance([live]) as server:
        print(f"peak_events_per_s={peak:.0f} ratio_intake_with_webhook={server.capture()['events_per_s'] / peak:.2f}")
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

"""A site's steady traffic in an open loop: gzipped single events, as browsers send them, and history appends."""

import gzip
import json
import pathlib
import socket
import subprocess
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from typing import NamedTuple

EVENTS_PER_S = 100
EVENTS_PER_APPEND = 5
SECONDS_MAX = 1800


class Request(NamedTuple):
    kind: str
    due: float
    seconds: Future[float]  # from when it was due until the response; raises if it was refused


class LiveTraffic:
    def __init__(self, build: pathlib.Path, port: int, token: str) -> None:
        self.port = port
        self.command = [str(build / "bench/traffic"), f"--events={EVENTS_PER_S * SECONDS_MAX}", "--days=0.02",
                        "--seed=2", f"--token={token}"]
        self.requests: list[Request] = []
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.run)
        self.thread.start()

    def close(self) -> None:
        self.stopping.set()
        self.thread.join()

    def post(self, target: str, body: bytes, due: float) -> float:
        head = f"POST {target} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {len(body)}\r\n\r\n"
        with socket.create_connection(("127.0.0.1", self.port), timeout=120) as connection:
            connection.sendall(head.encode() + body)
            response = connection.recv(4096)
        if not response.startswith(b"HTTP/1.1 200"):
            raise RuntimeError(f"{target} was refused: {response!r}")
        return time.monotonic() - due

    def run(self) -> None:
        with ThreadPoolExecutor(500) as pool, subprocess.Popen(self.command, stdout=subprocess.PIPE) as generator:
            def send(kind: str, target: str, body: bytes, due: float) -> None:
                time.sleep(max(0, due - time.monotonic()))
                self.requests.append(Request(kind, due, pool.submit(self.post, target, body, due)))

            began = time.monotonic() + 0.1
            for number, event in enumerate(generator.stdout or []):
                if self.stopping.is_set():
                    break
                send("event", "/e/?compression=gzip-js", gzip.compress(event, 6), began + number / EVENTS_PER_S)
                if number % EVENTS_PER_APPEND == 0:
                    record = {"stream": "orders", "record_key": str(number), "kind": "upserted", "payload": "x" * 200}
                    batch = {"source": "shop", "batch_id": str(number), "events": [record]}
                    send("append", "/v1/events", json.dumps(batch).encode(), began + (number + 0.5) / EVENTS_PER_S)

    def waits(self, kind: str, start: float, end: float) -> list[float]:
        """The sorted seconds of the requests that were due in that time."""
        return sorted(r.seconds.result() for r in list(self.requests) if r.kind == kind and start <= r.due < end)

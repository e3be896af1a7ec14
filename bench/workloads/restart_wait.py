"""How long a request waits while the server restarts and its socket is kept.

    python3 -m bench.workloads.restart_wait BUILD

scripts/bench lists the settings, and bench/README.md describes the method.
"""

import contextlib
import http.client
import json
import os
import pathlib
import socket
import statistics
import sys
import time
from concurrent.futures import Future, ThreadPoolExecutor

from bench.peers.engine_server import Server, data_directory
from tests.blackbox.support.service_manager import ServiceManager

ROUNDS = int(os.environ.get("ROUNDS", 1 if os.environ.get("SMOKE", "0") != "0" else 10))
RATE = 50


class Service(ServiceManager):
    def __init__(self, program: str, data: pathlib.Path) -> None:
        super().__init__()
        self.stored["listen"] = socket.create_server(("127.0.0.1", 0))
        self.program, self.data, self.port = program, data, self.stored["listen"].getsockname()[1]
        self.start()
        self.token = self.server.api("projects", {"id": "shop"})["capture_token"]

    def start(self) -> None:
        command = [self.program, "serve", "--data", str(self.data), "--listen", f"127.0.0.1:{self.port}"]
        with open(f"{self.data}.log", "ab") as log:
            self.server = Server(self.launch(command, dict(os.environ), stderr=log), self.data)
        self.wait_until_ready()

    def stop(self) -> None:
        self.server.process.terminate()
        self.server.process.wait()

    def restart(self) -> float:
        began = time.monotonic()
        self.stop()
        self.start()
        return time.monotonic() - began

    def send(self, kept: list[http.client.HTTPConnection] | None = None) -> float:
        began, connection = time.monotonic(), http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)
        connection.request("POST", "/capture", json.dumps({"api_key": self.token, "event": "e", "distinct_id": "u"}))
        response = connection.getresponse()
        body = response.read()
        if response.status != 200:
            raise RuntimeError(f"an event was refused: {body!r}")
        if kept is None:
            connection.close()
        else:
            kept.append(connection)
        return time.monotonic() - began


def longest_wait(service: Service, idle_connections: int) -> float:
    kept: list[http.client.HTTPConnection] = []
    for _ in range(idle_connections):
        service.send(kept)
    with ThreadPoolExecutor(500) as pool:
        requests: list[Future[float]] = []
        restart: Future[float] | None = None
        while restart is None or not restart.done():
            requests.append(pool.submit(service.send))
            if len(requests) == RATE:
                restart = pool.submit(service.restart)
            time.sleep(1 / RATE)
        restart.result()
    return max(request.result() for request in requests)


def main(build: pathlib.Path) -> None:
    program = os.environ.get("TALLYMAN", str(build / "tallyman"))
    seconds: dict[str, list[float]] = {"restart_without_clients": [], "wait": [], "wait_with_idle_connections": []}
    with data_directory(build) as data, contextlib.closing(Service(program, data)) as service:
        try:
            for _ in range(ROUNDS):
                for values, idle in zip(seconds.values(), (None, 0, 8)):
                    service.server.api("wait", {"timeout": 120})
                    values.append(service.restart() if idle is None else longest_wait(service, idle))
        finally:
            service.stop()
    baseline = statistics.median(seconds["restart_without_clients"])
    for name, values in seconds.items():
        median = statistics.median(values)
        print(f"{name} median_s={median:.2f} max_s={max(values):.2f} ratio={median / baseline:.2f}")


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))

"""Intake with 5 % identify calls over many persons, as a ratio of plain intake on the same server.

    python3 -m bench.workloads.persons BUILD

scripts/bench lists the settings, and bench/README.md describes the method.
"""

import os
import pathlib
import socket
import statistics
import subprocess
import sys
import tempfile
import time

from bench.peers.engine_server import Server, serve

BUILD = pathlib.Path(sys.argv[1])
SMOKE = os.environ.get("SMOKE", "0") != "0"
PERSONS = int(os.environ.get("PERSONS", 5000 if SMOKE else 1_000_000))
SECONDS = float(os.environ.get("SECONDS", 0.5 if SMOKE else 4))
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 6))
BATCH = 50


class Load:
    def __init__(self, server: Server, port: int) -> None:
        self.server, self.port = server, port
        self.sent = PERSONS * 20  # the generator has introduced every visitor by this event number
        self.token = server.api("projects", {"id": "bench"})["capture_token"]

    def capture(self, seconds: float, *options: str) -> float:
        output = subprocess.check_output(
            [BUILD / "bench/capture_load", f"--port={self.port}", f"--token={self.token}", "--uuid=v7", "--warmup=0",
             "--prefilled=0", f"--first={self.sent}", f"--seconds={seconds}", *options], text=True)
        result = {name: float(value) for name, value in (word.split("=") for word in output.split())}
        if result["errors"]:
            sys.exit(f"capture failed: {output}")
        self.sent += int(result["acks_total"]) * BATCH
        return result["events_per_s"]

    def drain(self) -> None:
        deadline = time.monotonic() + 600
        api = self.server.api
        while api("status")["queue"]["pending"] or api("projects/bench/persons/status")["pending"]:
            if time.monotonic() > deadline:
                sys.exit("delivery did not finish")
            time.sleep(0.1)

    def rates(self, *options: str) -> dict[str, float]:
        """Events a second until they are acknowledged, and until they and their persons are delivered."""
        self.server.wait_until_idle()
        sent, start = self.sent, time.monotonic()
        intake = self.capture(SECONDS, *options)
        self.drain()
        return {"intake": intake, "delivered": (self.sent - sent) / (time.monotonic() - start)}


def measure(load: Load) -> None:
    load.server.capture(BUILD, f"--events={PERSONS}", f"--visitors={PERSONS}", "--identify=100", "--days=1")
    load.drain()
    loads = [(f"--visitors={PERSONS}", f"--identify={percent}") for percent in (0, 5)]
    rounds = []
    for number in range(ROUNDS):
        order = -1 if number % 2 else 1
        rounds.append([load.rates(*options) for options in loads[::order]][::order])
    persons = int(load.server.query("SELECT count() AS n FROM persons")[0]["n"])
    if persons < PERSONS * 0.99:
        sys.exit(f"only {persons} persons were delivered")
    for name in ("intake", "delivered"):
        ratios = [mixed[name] / plain[name] for plain, mixed in rounds]
        print(f"persons={persons} plain_{name}_per_s={statistics.median(plain[name] for plain, _ in rounds):.0f}",
              f"ratio_{name}_with_identify={statistics.median(ratios):.2f} [{min(ratios):.2f}..{max(ratios):.2f}]")


def main() -> None:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    root = pathlib.Path(os.environ.get("DATA", BUILD / "bench-data"))
    root.mkdir(parents=True, exist_ok=True)
    with (tempfile.TemporaryDirectory(dir=root) as folder,
          serve(BUILD, pathlib.Path(folder) / "data", f"--listen=127.0.0.1:{port}",
                "--queue-events-max=1000000000", "--queue-bytes-max=1024GiB") as server):
        measure(Load(server, port))


if __name__ == "__main__":
    main()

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
import time

from bench.peers.engine_server import Server, data_directory, serve

BUILD = pathlib.Path(sys.argv[1])
SMOKE = os.environ.get("SMOKE", "0") != "0"
PERSONS = int(os.environ.get("PERSONS", 5000 if SMOKE else 1_000_000))
SECONDS = float(os.environ.get("SECONDS", 0.5 if SMOKE else 4))
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 6))
BATCH = 50


class Load:
    def __init__(self, server: Server, port: int) -> None:
        self.server, self.port = server, port
        self.progress = server.data.with_name("next-event")
        if not server.api("projects")["projects"]:
            server.api("projects", {"id": "bench"})
        if not self.progress.exists():
            server.capture(BUILD, f"--events={PERSONS}", f"--visitors={PERSONS}", "--identify=100", "--days=1")
            self.progress.write_text(str(PERSONS * 20))  # from here on, the timed load knows every visitor
        server.wait_until_delivered()
        self.sent = int(self.progress.read_text())
        self.token = server.api("projects/bench")["capture_token"]

    def capture(self, seconds: float, *options: str) -> float:
        # An interrupted run must not leave the next one to send duplicates.
        self.progress.write_text(str(self.sent + round(seconds * 1_000_000)))
        output = subprocess.check_output(
            [BUILD / "bench/capture_load", f"--port={self.port}", f"--token={self.token}", "--uuid=v7", "--warmup=0",
             "--prefilled=0", f"--first={self.sent}", f"--seconds={seconds}", *options], text=True)
        result = {name: float(value) for name, value in (word.split("=") for word in output.split())}
        if result["errors"]:
            sys.exit(f"capture failed: {output}")
        self.sent += int(result["acks_total"]) * BATCH
        return result["events_per_s"]

    def rates(self, *options: str) -> dict[str, float]:
        """Events a second until they are acknowledged, and until they and their persons are delivered."""
        self.server.wait_until_idle()
        sent, start = self.sent, time.monotonic()
        intake = self.capture(SECONDS, *options)
        self.server.wait_until_delivered()
        return {"intake": intake, "delivered": (self.sent - sent) / (time.monotonic() - start)}


def measure(load: Load) -> None:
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
    with (data_directory(BUILD, f"persons-{PERSONS}") as data,
          serve(BUILD, data, f"--listen=127.0.0.1:{port}",
                "--queue-events-max=1000000000", "--queue-bytes-max=1024GiB") as server):
        measure(Load(server, port))


if __name__ == "__main__":
    main()

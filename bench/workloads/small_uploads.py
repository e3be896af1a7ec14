#!/usr/bin/env python3
"""The rate of small uploads against another build, while delivering and behind a backlog (bench/README.md).

  BASELINE=BIN python3 -m bench.workloads.small_uploads BUILD

Each build keeps one server, and the loads alternate. Without BASELINE, the build is compared with itself.
"""

import contextlib
import os
import pathlib
import sqlite3
import statistics
import subprocess
import sys
import tempfile
from typing import Any

from bench.peers import peers, upload_peers
from bench.workloads.receipts import SMOKE, wait_for
from bench.workloads.run import spread

WAITING = int(os.environ.get("WAITING", 100 if SMOKE else 10_000))
FILES = int(os.environ.get("FILES", 50 if SMOKE else 1000))
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 6))
CONNECTIONS = 16
FILE_BYTES = 65536
LOAD_SECONDS_MAX = 600


class Server(upload_peers.Tallyman):
    how = "creation"
    paused = False

    def command(self) -> list[Any]:
        return [word for word in super().command() if word != "--no-deliver"]

    def pause(self) -> None:
        subprocess.run([self.s.tallyman, "sinks", "pause", "--data", self.dir / "data"],
                       check=True, capture_output=True)
        self.paused = True

    def is_idle(self) -> bool:
        rows = "artifacts" if self.paused else "deliveries WHERE state = 'verified'"
        with contextlib.closing(sqlite3.connect(f"file:{self.dir}/data/delivery.sqlite?mode=ro", uri=True)) as db:
            return bool(db.execute(f"SELECT count(*) FROM {rows}").fetchone()[0] >= self.events)

    def upload(self, files: int) -> Any:
        self.files = files
        result = self.load(CONNECTIONS, LOAD_SECONDS_MAX, 0)
        if result["errors"]:
            raise peers.BenchError(result["complaint"])
        wait_for(self.is_idle)
        return result


def compare(label: str, ours: Server, baseline: Server) -> None:
    rounds = []
    for number in range(ROUNDS):
        order = (ours, baseline) if number % 2 else (baseline, ours)
        rounds.append({server: server.upload(FILES) for server in order})
    rate = statistics.median(one[ours]["events_per_s"] for one in rounds)
    ratios = [one[ours]["events_per_s"] / one[baseline]["events_per_s"] for one in rounds]
    by_cpu = [one[baseline]["cpu_us_per_event"] / max(1, one[ours]["cpu_us_per_event"]) for one in rounds]
    print(f"small_uploads {label} files={rate:.0f}/s ratio={spread(ratios)} ratio_by_cpu={spread(by_cpu)}", flush=True)


def main(build: str) -> None:
    parent = pathlib.Path(os.environ.get("DATA", f"{build}/bench-data")).resolve()
    parent.mkdir(parents=True, exist_ok=True)
    with contextlib.ExitStack() as stack:
        servers = []
        for program in None, os.environ.get("BASELINE"):
            settings = peers.Settings(build, stack.enter_context(tempfile.TemporaryDirectory(dir=parent)), None, None)
            settings.tallyman = program or settings.tallyman
            servers.append(Server(settings))
            stack.callback(servers[-1].stop)
            servers[-1].start()
        compare("delivering", *servers)
        for server in servers:
            server.pause()
            server.upload(WAITING)
        compare(f"waiting={WAITING}", *servers)
        for server in servers:
            server.check_files(FILE_BYTES, False)


if __name__ == "__main__":
    main(sys.argv[1])

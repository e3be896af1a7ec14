"""The rate at which the history clients follow, against a bare loop that only parses the lines.

    python3 -m bench.workloads.clients BUILD

scripts/bench lists the settings, and bench/README.md describes the method.
"""

import asyncio
import json
import os
import pathlib
import statistics
import subprocess
import sys
import time
import urllib.request
from typing import Callable

from bench.workloads.history import CORES
from bench.workloads.records import BUILD, SMOKE, filled

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "clients/python"))
from tallyman import Client  # noqa: E402

EVENTS = int(os.environ.get("EVENTS", 10_000 if SMOKE else 50_000))
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 3))


def bare(url: str) -> int:
    count = 0
    with urllib.request.urlopen(f"{url}/v1/events?follow=true", timeout=60) as response:
        while (record := json.loads(response.readline()))["type"] == "events":
            count += len(record["events"])
    return count


def follow(url: str) -> int:
    with Client(url).follow(deadline=60, on_caught_up=lambda: reader.close()) as reader:
        return sum(1 for _ in reader)


async def follow_async(url: str) -> int:
    with Client(url).follow(deadline=60, on_caught_up=lambda: reader.close()) as reader:
        return sum([1 async for _ in reader])


def timed(read: Callable[[], int]) -> tuple[int, float]:
    start = time.monotonic()
    return read(), time.monotonic() - start


def main() -> None:
    compiled = BUILD / "bench/client-js"
    subprocess.run(["scripts/npm-install", "build/lint", "lint"], cwd=ROOT, check=True)
    subprocess.run(["build/lint/node_modules/.bin/tsc", "--project", "clients/js", "--noCheck", "--outDir", compiled,
                    "--typeRoots", "build/lint/node_modules/@types"], cwd=ROOT, check=True)
    (compiled / "package.json").write_text('{"type":"module"}')
    with filled(EVENTS) as server:
        if CORES[1] is not None:
            os.sched_setaffinity(0, [CORES[1]])
        url = f"http://127.0.0.1:{server.port}"
        node = ["node", str(ROOT / "bench/tools/follow_client.mjs"), url, str(compiled / "index.js")]
        rounds = [{"python_bare": timed(lambda: bare(url)), "python": timed(lambda: follow(url)),
                   "python_async": timed(lambda: asyncio.run(follow_async(url))),
                   **json.loads(subprocess.check_output(node, timeout=600))} for _ in range(ROUNDS)]
    if any(count != server.events for results in rounds for count, _ in results.values()):
        sys.exit(f"a reader did not get {server.events} events: {rounds}")
    rates = {name: server.events / statistics.median(results[name][1] for results in rounds) for name in rounds[0]}
    for name, baseline in ("python", "python_bare"), ("python_async", "python_bare"), ("node", "node_bare"):
        print(f"client={name} events_per_s={rates[name]:.0f} bare_events_per_s={rates[baseline]:.0f} "
              f"ratio={rates[name] / rates[baseline]:.2f}")


if __name__ == "__main__":
    main()

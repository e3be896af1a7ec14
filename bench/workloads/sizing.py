"""The highest capture rate at which the queue does not grow, with the delay until an event is queryable, and memory.

    python3 -m bench.workloads.sizing BUILD

scripts/bench lists the settings, and bench/README.md describes the method.
"""

import concurrent.futures
import datetime
import os
import pathlib
import re
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from typing import NamedTuple

from bench.peers.engine_server import Server, serve

SMOKE = os.environ.get("SMOKE", "0") != "0"
SECONDS = float(os.environ.get("SECONDS", 4 if SMOKE else 10))
RATE = int(os.environ.get("RATE", 500 if SMOKE else 10_000))
BATCH = int(os.environ.get("BATCH", 1))
TRIALS = int(os.environ.get("TRIALS", 2 if SMOKE else 5))
BACKLOG_SECONDS_MAX = 20  # a trial with a longer queue has failed, and ends early


class Trial(NamedTuple):
    sustained: bool
    text: str


def probe_delays(server: Server, load: subprocess.Popen[str]) -> list[float]:
    """Seconds from the acknowledgement of an event until a query returns it."""
    delays: list[float] = []
    while load.poll() is None:
        since = datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%d %H:%M:%S")
        event = server.api("projects/bench/events", {"source": "probe", "events": [{"event": "probe"}]})["events"][0]
        start = time.monotonic()
        while not server.query(f"SELECT 1 FROM events WHERE received_at >= '{since}' AND uuid = '{event['uuid']}'"):
            if time.monotonic() - start > 600:
                raise RuntimeError("an acknowledged event did not become queryable")
            time.sleep(max(0.1, (time.monotonic() - start) / 5))
        delays.append(time.monotonic() - start)
        time.sleep(SECONDS / 60)
    return delays


def observe(server: Server, command: list[str], rate: int) -> Trial:
    depths, memory = [], 0
    with (concurrent.futures.ThreadPoolExecutor(1) as pool,
          subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as load):
        server.wait_until("the load has prepared its requests",
                          lambda: load.poll() is not None or server.api("status")["queue"]["pending"], pause=0.05)
        probes = pool.submit(probe_delays, server, load)
        while load.poll() is None:
            depths.append(server.api("status")["queue"]["pending"])
            memory = max(memory, server.resident_bytes())
            if depths[-1] > rate * BACKLOG_SECONDS_MAX:
                load.kill()
                return Trial(False, f"offered={rate} queue_max={depths[-1]}")
            time.sleep(0.1)
        output = load.communicate()[0]
    result = {key: float(value) for key, value in re.findall(r"(\w+)=([0-9.]+)", output)}
    if load.returncode != 0 or result["errors"]:
        raise RuntimeError(f"the load generator failed: {output}")
    delays = probes.result()
    server.wait_until_delivered()
    server.check_count(int(result["accepted"]) + len(delays))
    third = len(depths) // 3
    growth = statistics.median(depths[-third:]) - statistics.median(depths[:third])
    return Trial(growth <= rate * max(0.25, SECONDS / 300) and result["events_per_s"] >= 0.98 * rate,
                 f"offered={rate} events_per_s={result['events_per_s']:.0f} queue_growth={growth:.0f} "
                 f"queue_max={max(depths)} delay_median_s={statistics.median(delays):.2f} "
                 f"delay_max_s={max(delays):.2f} memory_peak_mib={memory >> 20}")


def run_trial(build: pathlib.Path, rate: int) -> Trial:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = str(listener.getsockname()[1])
    root = pathlib.Path(os.environ.get("DATA", build / "bench-data"))
    root.mkdir(parents=True, exist_ok=True)
    with (tempfile.TemporaryDirectory(dir=root) as path,
          serve(build, pathlib.Path(path) / "data", "--listen", f"127.0.0.1:{port}", "--query-time-ms", "10min",
                "--queue-events-max", "1000000000", "--queue-bytes-max", "1024GiB") as server):
        token = server.api("projects", {"id": "bench"})["capture_token"]
        shape = ["--conns", "64"]
        if BATCH < 50:
            shape = ["--conns", "256", "--browser", "--prepared", str(int(rate * SECONDS / BATCH) + 256)]
        return observe(server, [str(build / "bench/capture_load"), "--port", port, "--token", token, *shape,
                                "--batch", str(BATCH),
                                "--uuid", os.environ.get("UUIDS", "v7"), "--rate", str(rate),
                                "--seconds", str(SECONDS), "--warmup", "0"], rate)


def main(build: pathlib.Path) -> None:
    """Doubles the rate until a trial fails, then bisects."""
    rate, low, high, best = RATE, 0, 0, "none"
    for _ in range(TRIALS):
        trial = run_trial(build, rate)
        print("sustained" if trial.sustained else "too fast ", trial.text, flush=True)
        if trial.sustained:
            low, best = rate, trial.text
        else:
            high = rate
        rate = (low + high) // 2 if high else rate * 2
    print(f"highest rate sustained for {SECONDS:g} s: {best}\nlowest rate not sustained: {high or 'none tried'}")


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))

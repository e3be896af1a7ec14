"""The highest capture rate at which the queue does not grow, with the delay until an event is queryable, and memory.

    python3 -m bench.workloads.sizing BUILD

scripts/bench lists the settings, and bench/README.md describes the method.
"""

import concurrent.futures
import contextlib
import datetime
import os
import pathlib
import re
import statistics
import subprocess
import sys
import time
from typing import NamedTuple

from bench.peers.idle_machine import wait_for_idle_machine
from bench.peers.installations import REAL_SITES, Installation, Plan

SMOKE = os.environ.get("SMOKE", "0") != "0"
SECONDS = float(os.environ.get("SECONDS", 4 if SMOKE else 10))
RATE = int(os.environ.get("RATE", 500 if SMOKE else 10_000))
BATCH = int(os.environ.get("BATCH", 1))
SITE = os.environ.get("SITE", "")
TRIALS = int(os.environ.get("TRIALS", 2 if SMOKE else 5))
BACKLOG_SECONDS_MAX = 20  # a trial with a longer queue has failed, and ends early


class Trial(NamedTuple):
    sustained: bool
    text: str


def probe_delays(site: Installation, load: subprocess.Popen[str]) -> list[float]:
    """Seconds from the acknowledgement of an event until a query returns it."""
    delays: list[float] = []
    while load.poll() is None:
        since = datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%d %H:%M:%S")
        response = site.server.api("projects/bench/events", {"source": "probe", "events": [{"event": "probe"}]})
        start = time.monotonic()
        while not site.has_event(response["events"][0]["uuid"], since):
            if time.monotonic() - start > 600:
                raise RuntimeError("an acknowledged event did not become queryable")
            time.sleep(max(0.1, (time.monotonic() - start) / 5))
        delays.append(time.monotonic() - start)
        time.sleep(SECONDS / 60)
    return delays


def observe(site: Installation, command: list[str], rate: int) -> Trial:
    server, before = site.server, site.cpu_seconds()
    depths, memory = [], 0
    with (concurrent.futures.ThreadPoolExecutor(1) as pool,
          subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as load):
        server.wait_until("the load has prepared its requests",
                          lambda: load.poll() is not None or server.api("status")["queue"]["pending"], pause=0.05)
        probes = pool.submit(probe_delays, site, load)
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
    costs = " ".join(f"{name}_us={(seconds - before[name]) * 1e6 / result['sent']:.0f}"
                     for name, seconds in site.cpu_seconds().items())
    site.check_stored(int(result["accepted"]) + len(delays))
    third = len(depths) // 3
    growth = statistics.median(depths[-third:]) - statistics.median(depths[:third])
    return Trial(growth <= rate * max(0.25, SECONDS / 300) and result["events_per_s"] >= 0.98 * rate,
                 f"offered={rate} events_per_s={result['events_per_s']:.0f} queue_growth={growth:.0f} "
                 f"queue_max={max(depths)} delay_median_s={statistics.median(delays):.2f} "
                 f"delay_max_s={max(delays):.2f} memory_peak_mib={memory >> 20} "
                 f"wait_us={result['p50_us']:.0f} {costs}")


def run_trial(build: pathlib.Path, rate: int) -> Trial:
    plan, batch = (REAL_SITES[SITE], "1-5") if SITE else (Plan(identify=0), str(BATCH))
    mean_batch = statistics.fmean(map(int, batch.split("-")))
    with contextlib.ExitStack() as stack:
        site = Installation(stack, build, os.environ.get("TALLYMAN", str(build / "tallyman")), plan,
                            "--query-time-ms", "10min", "--queue-events-max", "1000000000",
                            "--queue-bytes-max", "1024GiB")
        shape = ["--conns", "64"]
        if mean_batch < 50:
            shape = ["--conns", "256", "--browser", "--prepared", str(int(rate * SECONDS / mean_batch) + 256)]
        if SITE:
            shape.append("--random-arrivals")
        wait_for_idle_machine()
        trial = observe(site, [str(build / "bench/capture_load"), "--port", str(site.port), "--token", site.token,
                               *shape, "--batch", batch, "--identify", str(plan.identify),
                               "--uuid", os.environ.get("UUIDS", "v7"), "--rate", str(rate),
                               "--seconds", str(SECONDS), "--warmup", "0"], rate)
    return trial


def main(build: pathlib.Path) -> None:
    """Doubles the rate until a trial fails, then bisects."""
    if SITE and SITE not in REAL_SITES:
        raise SystemExit(f"SITE may be {', '.join(REAL_SITES)}")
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

"""The CPU time of each traffic list that is computed only on request, against the whole exact report."""

import pathlib
import statistics
import sys
import time
from collections.abc import Callable
from typing import Any

from bench.peers.engine_server import Server
from bench.workloads import queries, questions

LIVE_EVENTS = 2000
FIRST_DAY = time.strftime("%Y-%m-%d", time.gmtime(questions.END_SECONDS - 30 * 86400))
Request = dict[str, Any]
BY_REFERRER = {"referrer": "duckduckgo.com"}


def add_live_visitors(build: pathlib.Path, server: Server) -> None:
    server.capture(build, f"--events={LIVE_EVENTS}", "--seed=12", "--days=0.01", "--identify=0", "--conns=1",
                   f"--end={int(time.time())}")
    server.api("wait", {"timeout": 3600})


def measure(build: pathlib.Path, name: str, server: Server, cpu_seconds: Callable[[], float]) -> None:
    """The period runs from the generated month until today, so that it has live visitors."""
    def ask(request: Request) -> tuple[float, Request]:
        began = cpu_seconds()
        result = server.api("projects/bench/traffic", {"from": FIRST_DAY, "interval": "month", "exact": True} | request)
        return cpu_seconds() - began, result

    def compare(label: str, filters: Request, lists: list[str]) -> None:
        """The requests alternate."""
        requests: list[Request] = [{}, *({"lists": [each]} for each in lists)]
        rounds = [[ask(request | {"filters": filters}) for request in requests] for _ in range(queries.ROUNDS)]
        whole, *alone = (statistics.median(cpu for cpu, _ in column) for column in zip(*rounds))
        for each, cpu, (_, result) in zip(lists, alone, rounds[0][1:]):
            if not result[each]:
                sys.exit(f"{each} is empty")
            print(f"  {each + label:32}{cpu:8.2f}{whole:8.2f}{cpu / whole:8.2f}", flush=True)

    add_live_visitors(build, server)
    print(f"\n{name + ', CPU seconds':34}{'alone':>8}{'report':>8}{'ratio':>8}")
    busiest = ask({"lists": ["pages"]})[1]["pages"][0]["value"]
    compare("", {}, ["live_pages", "page_times"])
    compare(", the busiest page", {"page": busiest}, ["next_pages", "previous_pages"])
    compare(", one referrer", BY_REFERRER, ["page_times"])

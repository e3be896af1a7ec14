"""The step `pages` of the benchmark `age`: what the console's pages cost on a default site of three months and on
one of two years. Chromium opens each page of each build once, and its requests are then repeated."""

import contextlib
import json
import os
import pathlib
import shutil
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator

from bench.peers.engine_server import Server, data_directory, request, serve
from bench.workloads import age_site, default_site
from tests.blackbox.support.ports import free_port

SMOKE = os.environ.get("SMOKE", "0") != "0"
AGES = [int(days) for days in os.environ.get("AGES", "30 60" if SMOKE else "92 730").replace(",", " ").split()]
VISITORS = int(os.environ.get("VISITORS", 60 if SMOKE else 1000))
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 5))
BASELINE = os.environ.get("BASELINE", "")
Request = dict[str, str]


def cpu_seconds(server: Server) -> float:
    """Finer than Server.cpu_seconds, and without the processes that have ended."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in server.pids())


def count_visit_days(server: Server) -> int:
    return int(server.sql("""SELECT sum(ifNull(active_parts, 0)) FROM system.tables
        WHERE database = 'tallyman' AND name = 'visits_v1'"""))


class Site:
    def __init__(self, server: Server, program: str) -> None:
        self.server, self.program = server, program
        age_site.settle(server)
        self.token = server.api("projects/bench")["capture_token"]
        self.pages = self.record_pages()

    def record_pages(self) -> dict[str, list[Request]]:
        [user] = self.server.query("""SELECT distinct_id FROM events WHERE received_at > now() - INTERVAL 14 DAY
            AND startsWith(distinct_id, 'user-') GROUP BY ALL ORDER BY count() DESC, distinct_id LIMIT 1""")
        link = subprocess.check_output([self.program, "console", "--data", self.server.data], text=True).strip()
        browser = shutil.which(os.environ.get("CHROMIUM", "chromium-headless-shell")) or ""
        script = pathlib.Path("bench/tools/console_requests.mjs").resolve()
        return dict(json.loads(subprocess.check_output(["node", script, link, user["distinct_id"]], cwd="build/console",
                                                       env=os.environ | {"CHROMIUM": browser}, timeout=3600)))

    def send(self, method: str, target: str, body: str | None) -> None:
        request(self.server.data / "tallyman.sock", method, target, body)

    def add_visitor(self) -> None:
        self.send("POST", "/batch", json.dumps({"api_key": self.token, "batch": default_site.new_visit(VISITORS)}))
        self.server.api("wait", {"timeout": 3600})

    def open(self, page: str) -> tuple[float, float]:
        """CPU seconds, and seconds for the requests one after another."""
        began, cpu = time.monotonic(), cpu_seconds(self.server)
        for sent in self.pages[page]:
            self.send(sent["method"], sent["target"], sent["body"])
        return cpu_seconds(self.server) - cpu, time.monotonic() - began


@contextlib.contextmanager
def open_site(build: pathlib.Path, days: int, name: str, program: str) -> Iterator[Site]:
    """Each build gets a copy of the site that the older one has written."""
    kept_as = f"default-{days}x{VISITORS}"
    with data_directory(build, kept_as) as original, data_directory(build, f"{kept_as}-{name}") as data:
        if not original.exists():
            default_site.create(build, original, days, VISITORS, BASELINE)
        if not data.exists():
            age_site.copy_site(original, data)
        events = days * VISITORS * default_site.EVENTS_FOR_EACH_VISITOR
        age_site.build_visits_at_once(events)
        flags = "--listen", f"127.0.0.1:{free_port()}", "--query-time-ms", "2min"
        with serve(build, data, *flags, program=program) as server:
            if events >= age_site.VISITS_FROM_EVENTS:
                server.wait_until("the visits are built",
                                  lambda: count_visit_days(server) >= min(days, age_site.VISIT_DAYS_MAX), 5)
            yield Site(server, program)


def compare(title: str, sites: dict[str, Site], prepare: Callable[[Site], None]) -> None:
    """The sites take turns, and the first round only warms them."""
    print(f"{title:28}", *(f"{name:>20}" for name in sites), "   (CPU s / s)")
    for page in next(iter(sites.values())).pages:
        costs: dict[str, list[tuple[float, float]]] = {name: [] for name in sites}
        for number in range(1 + ROUNDS):
            for name, site in list(sites.items())[::(-1) ** number]:
                prepare(site)
                costs[name].append(site.open(page))
        medians = [[statistics.median(column) for column in zip(*rounds[1:], strict=True)] for rounds in costs.values()]
        print(f"  {page:26}", *(f"{cpu:12.3f} /{seconds:6.3f}" for cpu, seconds in medians), flush=True)


def run(build: pathlib.Path) -> None:
    subprocess.run(["scripts/npm-install", "build/console", "tests/console"], check=True)
    programs = {"this": os.environ.get("TALLYMAN", str(build / "tallyman"))}
    programs |= {"baseline": BASELINE} if BASELINE else {}
    with contextlib.ExitStack() as stack:
        sites = {f"{name}, {days} days": stack.enter_context(open_site(build, days, name, program))
                 for days in AGES for name, program in programs.items()}
        for site in sites.values():
            site.server.wait_until_idle()
        compare("After a new visitor", sites, Site.add_visitor)
        compare("With no new event", sites, lambda _: None)
    print(f"load average {os.getloadavg()[0]:.1f}")

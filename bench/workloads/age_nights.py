"""The steps `night` and `week` of the benchmark `age`: the nightly jobs of a site that is a year old."""

import contextlib
import datetime as dt
import os
import pathlib
import sqlite3
import subprocess
import time
from collections.abc import Callable, Iterator

from bench.peers.engine_server import Server, data_directory, request, serve
from bench.peers.memory_bucket import memory_bucket
from bench.workloads import age_site
from bench.workloads.age_site import DAY_S, FIRST_DAYS, TABLE, clock_at, settle

SMOKE = os.environ.get("SMOKE", "0") != "0"
DAYS, DAY_EVENTS = (20, 100) if SMOKE else (365, 2740)  # a million events
NIGHT_EVENTS = 100 if SMOKE else 10_000
NIGHTS = 2 if SMOKE else 7
MIB = 1 << 20
Cost = dict[str, float]


def transferred(pid: int) -> tuple[int, int]:
    """The bytes that a process and its ended children have read and written, whether they were cached or not."""
    fields = dict(line.split(": ") for line in pathlib.Path(f"/proc/{pid}/io").read_text().splitlines())
    return int(fields["rchar"]), int(fields["wchar"])


class Site:
    """A copy of a built site, with a clock that starts on the day after its last events."""

    def __init__(self, build: pathlib.Path, original: pathlib.Path, data: pathlib.Path, endpoint: str) -> None:
        self.build, self.data, self.endpoint = build, data, endpoint
        self.program = os.environ.get("TALLYMAN", str(build / "tallyman"))
        self.backups, self.key = data.with_name("backups"), data.with_name("key").resolve()
        self.stack = contextlib.ExitStack()
        age_site.copy_site(original, data)
        subprocess.run([self.program, "pipeline", "keygen", self.key], check=True, capture_output=True)
        with contextlib.closing(sqlite3.connect(data / "tallyman.sqlite")) as db:
            [(last_day, self.days, events)] = db.execute(
                "SELECT max(day), count(*), sum(events) FROM delivered_days WHERE events > 0")
        self.first_day, self.day = last_day + 1 - self.days, last_day + 1
        age_site.build_visits_at_once(events)
        self.start()
        settle(self.server)

    def start(self) -> None:
        self.shift_s = self.stack.enter_context(clock_at(self.data.parent, self.day))
        self.server: Server = self.stack.enter_context(serve(
            self.build, self.data, "--listen", "", "--pipeline-key-file", str(self.key),
            "--pipeline-allow", self.endpoint.removeprefix("http://")))

    def close(self) -> None:
        self.stack.close()

    def command(self, *words: object) -> None:
        subprocess.run([self.program, *map(str, words), "--data", self.data], check=True, stdout=subprocess.DEVNULL)

    def totals(self) -> Cost:
        read, written = map(sum, zip(*map(transferred, [os.getpid(), *self.server.pids()])))
        cpu_s = self.server.cpu_seconds() + os.times().children_user + os.times().children_system
        return {"cpu_s": cpu_s, "read_mib": read / MIB, "written_mib": written / MIB}

    def measure(self, job: Callable[[], object]) -> Cost:
        before = self.totals()
        job()
        settle(self.server)
        return {name: value - before[name] for name, value in self.totals().items()}

    def traffic_options(self, events: int, seed: int) -> list[str]:
        return [f"--events={events}", "--days=0.2", f"--end={int(time.time()) + self.shift_s}", f"--seed={seed}"]

    def user_of(self, day: int) -> str:
        """A signed-in user who came on that day, and on as few others as possible."""
        return self.server.sql(f"""SELECT distinct_id FROM {TABLE} WHERE startsWith(distinct_id, 'user-')
            GROUP BY ALL HAVING has(groupUniqArray(toUInt32(toDate(received_at))) AS days, {day})
            ORDER BY length(days), count() DESC, distinct_id LIMIT 1""")

    def capture(self, events: int = NIGHT_EVENTS) -> None:
        self.server.capture(self.build, *self.traffic_options(events, self.day))

    def restart(self) -> None:
        """The new server runs a day later."""
        self.close()
        self.day += 1
        self.start()

    def retention(self) -> None:
        self.server.api("projects/bench/event-retention", {"days": self.days}, "PUT")
        self.server.api("wait", {"timeout": 3600})
        oldest = int(self.server.sql(f"SELECT toUInt32(toDate(min(received_at))) FROM {TABLE}"))
        if oldest != self.day - self.days:
            raise RuntimeError(f"the retention has left day {oldest}")

    def erase(self, user: str) -> None:
        self.command("person", "erase", "bench", user, "--yes")

    def export(self, events: int) -> None:
        """Of yesterday."""
        path, start = "projects/bench/pipelines", dt.datetime.fromtimestamp((self.day - 1) * DAY_S, dt.UTC).date()
        path += "/" + self.server.api(path, {
            "kind": "s3", "endpoint": self.endpoint, "region": "local", "bucket": "bench", "access_key_id": "access",
            "secret_access_key": "secret", "start": str(start), "every": "24h"})["id"]

        def published() -> list[int]:
            return [run["rows"] for run in self.server.api(f"{path}/runs")["runs"] if run["published_at"]]

        self.server.wait_until("the export ends", published, 1)
        if published() != [events]:
            raise RuntimeError(f"the export has {published()} rows")
        request(self.data / "tallyman.sock", "DELETE", f"/api/v1/{path}", None)

    def backup(self) -> None:
        self.command("backup", self.backups)


@contextlib.contextmanager
def built_site(build: pathlib.Path, days: int, day_events: int) -> Iterator[pathlib.Path]:
    with data_directory(build, f"age-{days}x{day_events}") as data:
        if not data.exists():
            age_site.create(build, data, days, day_events, DAY_EVENTS)
        yield data


@contextlib.contextmanager
def open_copy(build: pathlib.Path, original: pathlib.Path) -> Iterator[Site]:
    with data_directory(build) as data, memory_bucket() as endpoint:
        with contextlib.closing(Site(build, original, data, endpoint)) as site:
            yield site


def measure_night(site: Site) -> dict[str, Cost]:
    user, imported = site.user_of(site.first_day + FIRST_DAYS // 2), site.data.with_name("import.jsonl")
    with open(imported, "wb") as file:
        subprocess.run([site.build / "bench/traffic", *site.traffic_options(NIGHT_EVENTS, 3)], check=True, stdout=file)
    jobs: dict[str, Callable[[], object]] = {
        "nothing": lambda: None, "first_backup": site.backup, "capture": site.capture, "restart": site.restart,
        "retention": site.retention, "erasure": lambda: site.erase(user), "export": lambda: site.export(NIGHT_EVENTS),
        "import": lambda: site.command("import", "--project", "bench", imported, "--yes"),
        "backup": site.backup, "verify": lambda: site.command("verify")}
    return {name: site.measure(job) for name, job in jobs.items()}


def compare_nights(build: pathlib.Path) -> None:
    results = []
    for day_events in DAY_EVENTS, 10 * DAY_EVENTS:
        with built_site(build, DAYS, day_events) as original, open_copy(build, original) as site:
            results.append(measure_night(site))
    small, large = results
    for job in small:
        print(f"night {job:12}", *(f"{name}={value:.2f}/{large[job][name]:.2f}" for name, value in small[job].items()),
              f"cpu_ratio={large[job]['cpu_s'] / max(small[job]['cpu_s'], 0.01):.2f}", flush=True)


def back_up_week(site: Site, removes: bool) -> float:
    """Returns the MiB of all its backups."""
    for night in range(NIGHTS):
        site.capture(DAY_EVENTS)
        settle(site.server)
        site.restart()
        if removes:
            site.retention()
            site.erase(site.user_of(site.first_day + site.days * (night + 1) // (NIGHTS + 1)))
        settle(site.server)
        site.backup()
    return int(subprocess.check_output(["du", "-sk", site.backups]).split()[0]) / 1024


def compare_weeks(build: pathlib.Path) -> None:
    sizes = []
    with built_site(build, DAYS, DAY_EVENTS) as original:
        for removes in False, True:
            with open_copy(build, original) as site:
                sizes.append(back_up_week(site, removes))
    print(f"week backups_mib={sizes[0]:.1f} with_removals_mib={sizes[1]:.1f} ratio={sizes[1] / sizes[0]:.2f}")


def run(build: pathlib.Path, steps: list[str]) -> None:
    if "night" in steps:
        compare_nights(build)
    if "week" in steps:
        compare_weeks(build)

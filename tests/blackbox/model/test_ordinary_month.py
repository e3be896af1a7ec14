"""A month of a small shop that follows the manual, on a small disk and with the default settings. Nothing is refused.

Each day starts the server with the clock one day later. A refusal does not end the month, so a failure lists them all.
A new guard or heuristic adds its nearest honest uses here.
"""
import dataclasses
import datetime
import email.utils
import json
import os
import random
import re
import subprocess
import time
import types
import uuid

import file_systems
import pytest
from conftest import ROOT, tallyman
from real_nginx import Nginx
from waiting import HANG_SECONDS, wait_for
from wrong_clock import MovingClock

mounts = file_systems.mounts

pytestmark = [pytest.mark.privileged, pytest.mark.essential, pytest.mark.default_access]

MIB, DAY = 1 << 20, 86400
DAYS, LAST_WEEK, REBOOT_DAY, RETENTION_DAYS = 30, 23, 11, 21
MIDNIGHT_DAY, FIRST_SCHEDULED_DAY, READERS_A_DAY = 12, 15, 3
DATA_DISK_MIB, BACKUP_DISK_MIB = 1024, 160
FILE_MIB, FILES_A_DAY = 5, 4
# On these days, the site sends more than a project may in the space that is kept for light use.
CAMPAIGN_DAYS, CAMPAIGN_VISITORS, CAMPAIGN_VIEWS = (24, 27), 500, 10
# No part of it is a secret, although its parameters' names resemble those that are masked.
CAMPAIGN_URL = "https://shop.example:8443/sale/@spring?passengers=1200&hotpot=large&code=SPRINGSALE2026ALL"
PROPERTIES = {f"$property_{n}": f"value {n} of a browser's event, as posthog-js has many" for n in range(34)}
NGINX_LOCATION = re.search(r"(?ms)^    location / \{.*?^    }\n", (ROOT / "examples/nginx.conf").read_text())[0]


@dataclasses.dataclass
class Visitor:
    day: int
    views: int = 1
    user: str = ""
    paid: int = 0


class Month:
    def __init__(self, server, workdir, mounts, disks, proxy):
        self.server, self.workdir, self.mounts, self.disks, self.proxy = server, workdir, mounts, disks, proxy
        self.backups = workdir / "backup-disk/tallyman"
        self.random = random.Random(1)
        self.clock, self.seconds_ahead = MovingClock(workdir), 0
        self.environment = os.environ | self.clock.env | {"XDG_STATE_HOME": str(workdir / "state")}
        self.server.env |= self.clock.env
        self.day, self.visitors, self.files, self.refused_uploads, self.faults = 0, [], 0, 0, []
        self.listed_codes, self.papers = set(), []

    def set_clock(self, hours):
        self.clock.set(self.day + hours / 24)
        self.seconds_ahead = self.clock.start + self.day * DAY + hours * 3600 - int(time.time())

    def now(self):
        return datetime.datetime.fromtimestamp(time.time() + self.seconds_ahead, datetime.UTC)

    def date(self, day):
        return str(self.now().date() + datetime.timedelta(day - self.day))

    def fault(self, text):
        self.faults.append(f"day {self.day}: {text.strip()[:300]}")
        print(self.faults[-1])  # also seen if the test ends early

    def expect(self, what, found, expected):
        if found != expected:
            self.fault(f"{what}: {found}, and not {expected}")

    def run(self, *words, key=None):
        """Runs a command on the server's machine, or with a key over TCP, and returns its output."""
        place = ["--url", self.server.url, "--token-file", self.workdir / key] if key else ["--data", self.server.data]
        result = subprocess.run([self.server.binary, *map(str, (*words, *place))], env=self.environment, text=True,
                                capture_output=True, timeout=HANG_SECONDS, stdin=subprocess.DEVNULL)
        if result.returncode != 0:
            self.fault(f"`{words[0]}` exited with {result.returncode}: {result.stderr}")
        return result.stdout

    def json(self, *words):
        return json.loads(self.run(*words, "--json"))

    def uuid7(self):
        bits = int(self.now().timestamp() * 1000) << 80 | 7 << 76 | 2 << 62 | self.random.getrandbits(62)
        return str(uuid.UUID(int=bits))

    def begin(self, day):
        assert self.server.stop() in (0, None), self.server.log
        if day == REBOOT_DAY:
            for point, image in self.disks.items():
                self.mounts.renumber(point, image)
        self.day = day
        self.set_clock(9)
        self.server.start()

    def set_up(self):
        self.token = self.json("project", "create", "shop")["capture_token"]
        self.delivered = self.server.data.parent / "delivered"
        self.delivered.mkdir()
        self.run("project", "create", "scans", "--directory", self.delivered, "--no-require-checksum",
                 "--retention", "1h")
        self.blog_token = self.json("project", "create", "blog")["capture_token"]
        for folder in "filed", "papers":
            (self.workdir / folder).mkdir()
        self.run("project", "create", "papers", "--directory", self.workdir / "filed")
        self.run("wait")
        self.run("event-retention", "set", "shop", "--days", RETENTION_DAYS, "--yes")
        for name, owner, scopes in (("uploads", "scans", "artifacts:write"), ("orders", "shop", "events:write"),
                                    ("audit", "--instance", "history:write")):
            path = self.workdir / name
            path.touch(0o600)
            path.write_text(self.json("key", "create", owner, "--name", name, "--scopes", scopes)["token"])

    def serve_the_site(self):
        """The day's uploads come first, so that the last week's visitors meet the fullest disk."""
        planned = []
        for n in range(8):
            user = f"user-{self.day}-{n}" if n < 4 else ""
            if n == 3:  # some applications give their users such IDs
                user = self.uuid7()
            self.visitors.append(Visitor(self.day, user=user))
            planned.append({"device": self.uuid7(), "session": self.uuid7(), "user": user, "backend_first": n == 1,
                            "email": f"lead-{self.day}-{n}@example.org" if n % 2 == 0 else "",
                            "in_chromium": n == 0 and self.day % 14 == 0})
        most = FILES_A_DAY if self.day < LAST_WEEK else DATA_DISK_MIB
        plan = {"url": self.server.url, "token": self.token, "visitors": planned, "uploads": {
            "project": "scans", "key": (self.workdir / "uploads").read_text(), "bytes": FILE_MIB * MIB, "most": most}}
        done = subprocess.run(["node", "month.mjs"], cwd=ROOT / "build/clients", env=self.environment, text=True,
                              input=json.dumps(plan), capture_output=True, timeout=HANG_SECONDS)
        assert done.returncode == 0, done.stderr
        outcome = json.loads(done.stdout)
        self.files += outcome["files"]
        self.expect("refused events", outcome["refused"], [])
        if self.day < LAST_WEEK:
            self.expect("accepted uploads", outcome["files"], FILES_A_DAY)
        else:
            self.refused_uploads += outcome["files"] < most

    def read_the_blog(self, views):
        """All readers have the same browser, in UTC. Returns the cookie that each view left."""
        source = f"http://{self.proxy.host}:{self.proxy.port}/static/site.js?key={self.blog_token}"
        done = subprocess.run(["node", "month_blog.mjs"], cwd=ROOT / "build/clients", text=True, capture_output=True,
                              env=self.environment | {"TZ": "UTC"}, timeout=HANG_SECONDS,
                              input=json.dumps({"source": source, "views": views}))
        assert done.returncode == 0, done.stderr
        outcome = json.loads(done.stdout)
        self.expect("the responses to the site script", set(outcome["statuses"]), {200})
        return outcome["cookies"]

    def serve_the_blog(self):
        """Each reader comes from Google, and opens a second page. One consents with that page's load."""
        pages = {"/": "https://www.google.com/", "/post": "https://blog.example/"}
        self.read_the_blog([{"address": f"203.0.113.{reader + 1}", "consents": reader == 0 and path == "/post",
                             "path": path, "referrer": referrer}
                            for reader in range(READERS_A_DAY) for path, referrer in pages.items()])

    def pass_midnight(self):
        """Two readers stay past midnight. The one without the cookie then becomes a second visitor."""
        readers = [{"address": f"198.51.100.{n + 1}", "consents": n == 0, "path": "/night"} for n in range(2)]
        self.set_clock(23.8)
        cookies = self.read_the_blog([{**reader, "referrer": "https://www.bing.com/"} for reader in readers])
        self.set_clock(24 - 1 / 3600)
        wait_for(lambda: email.utils.parsedate_to_datetime(self.server.get("/readyz").headers["date"]).hour == 0)
        self.read_the_blog([{**reader, "referrer": "https://blog.example/", "cookie": cookie}
                            for reader, cookie in zip(readers, cookies)])

    def put_the_papers(self):
        """The folder gains a file each day, and its index changes."""
        for name in f"paper-{self.day}.txt", "index.txt":
            self.papers.append(f"{name} of day {self.day}")
            (self.workdir / "papers" / name).write_text(self.papers[-1])
        self.run("put", "papers", self.workdir / "papers", *["--verified"] * (self.day % 7 == 0))

    def run_a_campaign(self):
        statuses = set()
        for _ in range(CAMPAIGN_VISITORS):
            device = self.uuid7()
            properties = {**PROPERTIES, "token": self.token, "distinct_id": device, "$device_id": device,
                          "$session_id": self.uuid7(), "$current_url": CAMPAIGN_URL}
            views = [{"event": "$pageview", "uuid": self.uuid7(), "properties": properties}
                     for _ in range(CAMPAIGN_VIEWS)]
            statuses.add(self.server.request("POST", "/e/", json.dumps(views)).status)
            self.visitors.append(Visitor(self.day, CAMPAIGN_VIEWS))
        self.expect("the responses to the campaign's views", statuses, {200})

    def import_orders(self):
        buyers = [visitor for visitor in self.visitors if visitor.day == self.day and visitor.user]
        rows = ["event,distinct_id,timestamp,order_id,amount"]
        for n, buyer in enumerate(self.random.sample(buyers, 3)):
            buyer.paid = self.random.randrange(5, 200)
            rows.append(f"order,{buyer.user},{self.now():%F %T.%f},{self.day}-{n},{buyer.paid}.00")
        (self.workdir / "orders.csv").write_text("\r\n".join(rows) + "\r\n")
        self.run("import", "--project", "shop", self.workdir / "orders.csv", "--id", "order_id", "--timezone", "UTC",
                 key="orders")

    def append_to_the_history(self):
        records = [{"stream": "logins", "record_key": f"login-{self.day}-{n}", "kind": "upserted", "payload": {"n": n}}
                   for n in range(5)]
        (self.workdir / "audit.ndjson").write_text("".join(json.dumps(record) + "\n" for record in records))
        self.run("append", "--source", "shop", "--prefix", f"day-{self.day}", self.workdir / "audit.ndjson",
                 key="audit")

    def erase_a_lead(self):
        """The backend had this user's email address before they signed up."""
        user = f"user-{self.day - 2}-2"
        self.run("person", "erase", "shop", user, "--yes")
        self.run("person", "erase", "shop", f"Lee, Ann <never-came-{self.day}@example.org>", "--yes")
        self.visitors = [visitor for visitor in self.visitors if visitor.user != user]
        self.expect("events with the erased address",
                    self.count(f"raw_events WHERE position(properties, 'lead-{self.day - 2}-2@') > 0"), 0)

    def count(self, source):
        return int(self.run("query", "shop", f"SELECT count() FROM {source}", "--format", "csv").split()[-1])

    def back_up(self):
        if self.day < FIRST_SCHEDULED_DAY:
            self.run("backup", f"{self.backups}/" if self.day % 2 else self.backups)
        else:
            self.back_up_on_a_schedule()
        if self.day % 7 == 6:
            self.run("backup", self.workdir / "weekly")

    def back_up_on_a_schedule(self):
        """The job starts with the machine each morning, finds its backup due, and makes it."""
        def is_backed_up():
            targets = self.server.get("/api/v1/status", unix=True).json["backup"]["targets"]
            target, = (each for each in targets if each["target"] == str(self.backups))
            return target["age_seconds"] < DAY / 2 or target["error"]

        command = [self.server.binary, "backup", self.backups, "--every", "20h", "--data", self.server.data]
        with subprocess.Popen(command, env=self.environment, stdin=subprocess.DEVNULL) as job:
            try:
                wait_for(lambda: job.poll() is not None or is_backed_up(), "the scheduled backup")
                self.expect("the schedule's exit code", job.poll(), None)
            finally:
                job.terminate()

    def is_short_of_room(self, problem):
        """The small backup disk cannot keep its week. No other fault of a backup is excused."""
        kept = len(list(self.backups.glob("tree-*")))
        return (problem["code"] == "backup_impaired" and problem["subject"].endswith("-disk/tallyman") and kept < 7
                and re.fullmatch(rf"the disk has room for only {kept} backups[^;]*", problem["detail"]))

    def check_the_status(self):
        caused = set()
        if self.day >= LAST_WEEK - 7:
            caused |= {"disk_low"}
        if self.day >= LAST_WEEK:
            caused |= {"uploads_no_space"}
        listed = self.server.get("/api/v1/status", unix=True).json["problems"]
        self.listed_codes |= {each["code"] for each in listed}
        self.expect("problems", [(each["code"], each["detail"]) for each in listed
                                 if each["code"] not in caused and not self.is_short_of_room(each)], [])

    def live(self, day):
        self.begin(day)
        if day == 0:
            self.set_up()
        if day < LAST_WEEK:
            self.put_the_papers()
        self.serve_the_site()
        self.serve_the_blog()
        if day in CAMPAIGN_DAYS:
            self.run_a_campaign()
        self.import_orders()
        self.append_to_the_history()
        self.run("wait")
        if day % 7 == 6:
            self.erase_a_lead()
        self.back_up()
        self.check_the_status()
        if day == MIDNIGHT_DAY:
            self.pass_midnight()

    def restore(self):
        """The data disk is lost after the last backup, and a server starts from that backup."""
        assert self.server.stop() == 0, self.server.log
        self.server.data = self.workdir / "restored"
        self.run("restore", self.backups)
        self.server.start()
        self.run("wait")

    def check_the_blog(self):
        traffic = self.json("analyze", "traffic", "blog", "--from", self.date(0), "--to", self.date(self.day))
        readers = DAYS * READERS_A_DAY
        self.expect("the blog's visitors, visits and views",
                    [traffic["current"][name] for name in ("visitors", "sessions", "views")],
                    [readers + 3, readers + 3, 2 * readers + 4])

    def check_the_reports(self):
        first = DAYS - 1 - RETENTION_DAYS
        self.expect("expired events", self.count(f"events WHERE toDate(received_at) < '{self.date(first)}'"), 0)
        kept = [visitor for visitor in self.visitors if visitor.day >= first]
        period = "shop", "--from", self.date(0), "--to", self.date(self.day)
        funnel = self.json("analyze", "funnel", *period, "--steps", "$pageview,signup,order")
        self.expect("the funnel", [step["persons"] for step in funnel["steps"]],
                    [len(kept), sum(bool(each.user) for each in kept), sum(bool(each.paid) for each in kept)])
        traffic = self.json("analyze", "traffic", *period)["current"]
        self.expect("visitors and views", (traffic["visitors"], traffic["views"]),
                    (len(kept), sum(each.views for each in kept)))
        unmasked = f"events WHERE JSONExtractString(properties, '$current_url') = '{CAMPAIGN_URL}'"
        self.expect("views with the campaign's whole URL", self.count(unmasked),
                    len(CAMPAIGN_DAYS) * CAMPAIGN_VISITORS * CAMPAIGN_VIEWS)
        revenue = self.json("analyze", "trend", *period, "--event", "order", "--sum", "amount")
        self.expect("revenue", revenue["totals"][0]["sum"], sum(each.paid for each in kept))
        self.check_the_blog()
        self.expect("history events", len(self.run("replay", "--source", "shop").splitlines()), 5 * DAYS)


def test_an_ordinary_month_is_refused_nothing(mounts, make_server, workdir):
    subprocess.run([ROOT / "scripts/npm-install", "build/clients", "tests/clients"], check=True, timeout=HANG_SECONDS)
    subprocess.run([ROOT / "scripts/sdk"], check=True, timeout=HANG_SECONDS)
    disks = {workdir / "data-disk": mounts.image("data", mib=DATA_DISK_MIB),
             workdir / "backup-disk": mounts.image("backup", mib=BACKUP_DISK_MIB)}
    for point, image in disks.items():
        mounts.mount(point, image)
    server = make_server(name="data-disk/data", start=False,
                         env={"TALLYMAN_POSTHOG_JS_DIR": str(ROOT / "build/posthog-js")})
    for name in "TALLYMAN_GENERATION_BYTES", "TALLYMAN_QUERY_TIME_MS":
        del server.env[name]
    # nginx keeps its files beside `data`, and must not hold the data's disk, which is mounted again.
    with Nginx(types.SimpleNamespace(data=workdir / "data", url=server.url), NGINX_LOCATION) as proxy:
        month = Month(server, workdir, mounts, disks, proxy)
        for day in range(DAYS):
            month.live(day)
    month.check_the_reports()
    month.expect("days on which uploads went on until they were refused", month.refused_uploads, DAYS - LAST_WEEK)
    month.expect("delivered files", sum(path.stat().st_size == FILE_MIB * MIB for path in month.delivered.rglob("*")),
                 month.files)
    month.expect("filed papers", sorted(path.read_text() for path in workdir.glob("filed/*/*.txt")),
                 sorted(month.papers))
    month.expect("the exit code of verify", tallyman("verify", "--backup", month.backups).returncode, 0)
    month.expect("whether the backup disk ran short", "backup_impaired" in month.listed_codes, True)
    month.restore()
    month.check_the_reports()
    assert not month.faults, "\n".join(month.faults)

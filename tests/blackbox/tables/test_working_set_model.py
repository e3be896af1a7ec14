"""After any change, a report on a working set equals its statement on the events."""
import concurrent.futures
import json
import os
import random
import signal
import struct
import time

import pytest
from both_engines import EAGER, serving
from capture_kit import rfc3339
from capture_world import children, program
from mutation_client import TABLE
from session_checks import ask
from waiting import wait_for
from working_site import Site, view
from wrong_clock import MovingClock

DAY_S = 86400
PATHS = ("/", "/a", "/b", "/admin")
FILTERS = ({}, {}, {"page": "/a"}, {"browser": "A"}, {"event": "signup"}, {"entry_page": "/", "page": "/b"})


class Model:
    """The changes that a site's events go through. Each is a method whose name is in CHANGES."""

    def __init__(self, server, clock, seed):
        self.server, self.clock, self.rng = server, clock, random.Random(seed)
        self.site, self.other = Site(server), Site(server)
        self.day, self.sent, self.imports = 0, [], []

    def now(self):
        return time.time() + struct.unpack("l", self.clock.file.read_bytes())[0]

    def any_time(self):
        """Times lie close together, so that a new event often joins two visits."""
        start = self.clock.start + DAY_S * (self.day - self.rng.choice((0, 0, 1, 1, 2, 4)))
        return start + 60 * self.rng.uniform(-70, 70)

    def any_event(self, at=None):
        rng, at = self.rng, at or self.any_time()
        name = rng.choice(("$pageview", "$pageview", "$pageview", "$pageleave", "signup"))
        properties = {"$browser": rng.choice("AAB"), "$host": "shop.example"}
        if rng.random() < 0.3:
            return view(f"u{rng.randrange(6)}", at, rng.choice(PATHS), name, **properties,
                        **{"$session_id": rng.choice(("", "", "s1", "s2"))})
        user = rng.choice(("$posthog_cookieless", "$posthog_cookieless", f"u{rng.randrange(6)}"))
        return view(user, at, rng.choice(PATHS), name, **properties, **self.device())

    def device(self):
        return {"$lib": "tallyman.js", "$cookieless_mode": "device",
                "$raw_user_agent": f"Browser/{self.rng.randrange(4)}"}

    def take_event(self):
        """An erasure or the operator may have removed some."""
        present = {row["uuid"] for row in self.site.rows("uuid", f"{TABLE} FINAL")}
        self.sent = [each for each in self.sent if each in present]
        return self.sent.pop(self.rng.randrange(len(self.sent)))

    def capture(self):
        events = [self.any_event() for _ in range(25)]
        self.sent.extend(event["uuid"] for event in events)
        self.site.send(*events)

    def capture_from_the_future(self):
        self.site.send(self.any_event(self.now() + self.rng.uniform(60, 20 * 3600)))

    def capture_for_another_project(self):
        self.other.send(*(self.any_event() for _ in range(5)))
        self.other.pages()

    def sign_in(self):
        self.site.send(view(f"u{self.rng.randrange(6)}", self.now(), "/", "$identify", **self.device(),
                            **{"$anon_distinct_id": "$posthog_cookieless", "$host": "shop.example"}))

    def merge(self):
        """Its event belongs to no period, so only the link shows the change."""
        user, device = self.rng.sample(range(6), 2)
        event = view(f"u{user}", self.now() - 100 * DAY_S, "/", "$merge_dangerously", alias=f"u{device}")
        self.site.capture_all([event | {"type": "capture"}])

    def correct(self):
        event = self.any_event()
        content = {"distinct_id": f"u{self.rng.randrange(6)}", "properties": {"$pathname": "/b"}}
        self.site.correct(self.take_event(), {key: event[key] for key in ("event", "timestamp")} | content)

    def delete(self):
        self.site.delete(self.take_event())

    def erase(self):
        self.server.cli("person", "erase", self.site.name, f"u{self.rng.randrange(6)}", "--yes",
                        self.rng.choice(("--physical", "--no-physical")), check=0)

    def exclude(self):
        """The next change lifts it."""
        rules = self.rng.choice(({"paths": ["/admin"]}, {"paths": ["/a"], "hosts": ["localhost"]}))
        self.site.call("update-project", f"/api/v1/projects/{self.site.name}", 200, {"exclude": rules})

    def import_or_undo(self):
        if self.imports:
            self.server.cli("import", "undo", self.site.name, self.imports.pop(), "--yes", check=0)
            return
        rows = "".join(f"$pageview,u{n},{rfc3339(self.any_time() - DAY_S)}\n" for n in range(6))
        done = self.server.cli("import", self.site.name, "-", "--yes", "--json", check=0,
                               input="event,distinct_id,timestamp\n" + rows, env=os.environ | self.clock.env)
        self.imports.append(json.loads(done.stdout)["import_id"])

    def insert_as_the_operator(self):
        self.site.sql(f"""INSERT INTO {TABLE} (project, uuid, event_id, received_at, timestamp, type, event,
            distinct_id, properties, context) SELECT '{self.site.name}', generateUUIDv4(), 1000000 + rand(),
            now64(3) - INTERVAL {self.rng.choice((0, 1, 30))} DAY, toDateTime64({self.any_time()}, 6), 'capture',
            '$pageview', 'u1', '{{"$pathname":"/a"}}', '{{}}'""")

    def unlink_as_the_operator(self):
        self.site.sql(f"ALTER TABLE tallyman.person_ids_v1 DELETE WHERE project = '{self.site.name}' "
                      f"AND cityHash64(distinct_id) % 2 = {self.rng.randrange(2)} SETTINGS mutations_sync = 1")

    def rebuild(self):
        self.server.cli("query-table", "rebuild", check=0)

    def pass_midnight(self):
        self.day += 1
        self.clock.set(self.day + 0.1)

    def restart(self):
        """Without EAGER, the stored parts stay, and later events get none."""
        assert self.server.stop() == 0
        self.server.env = {name: value for name, value in self.server.env.items() if name not in EAGER}
        self.server.start()

    def kill_the_engine(self):
        [engine] = [pid for pid in children(self.server.process.pid) if program(pid) == "tallyman-engine"]
        os.kill(engine, signal.SIGKILL)
        wait_for(lambda: engine not in children(self.server.process.pid)
                 and self.site.request("POST", "query", {"sql": "SELECT 1"}).status == 200)

    def any_period(self):
        return {"days": self.rng.choice((1, 3, 3, 3)),
                "timezone": self.rng.choice(("UTC", "UTC", "Asia/Kathmandu", "America/Los_Angeles"))}

    def apply(self, change):
        """Reports run meanwhile, so that a set can be made from a half-done change."""
        if change in ("restart", "kill_the_engine"):
            getattr(self, change)()
        else:
            with concurrent.futures.ThreadPoolExecutor() as pool:
                reports = [pool.submit(ask, self.site, "traffic", self.any_period() | {"lists": []}) for _ in range(2)]
                getattr(self, change)()
            assert all(report.result()["current"] for report in reports)
        self.server.settle(self.site.name)

    def check(self):
        period = self.any_period()
        self.site.check_traffic(period | {"filters": self.rng.choice(FILTERS), "interval": "hour"})
        assert self.site.sets()
        if self.rng.random() < 0.5:
            breakdown = self.rng.choice(("$browser", "$pathname"))
            self.site.check_trend(period | {"event": "$pageview", "breakdown": breakdown})
        else:
            self.site.check_funnel(period | {"steps": ["$pageview", "signup"]})


SHORT = ["capture", "merge", "delete", "sign_in", "insert_as_the_operator", "exclude", "capture_from_the_future"]
CHANGES = [*SHORT, "capture", "capture", "capture_for_another_project", "correct", "erase", "import_or_undo",
           "import_or_undo", "unlink_as_the_operator", "rebuild", "pass_midnight", "pass_midnight", "kill_the_engine"]


@pytest.mark.integration
@pytest.mark.parametrize("seed", [pytest.param(1, marks=pytest.mark.essential),
                                  *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(2, 8))])
def test_both_paths_agree_after_every_change(workdir, seed):
    """Even seeds begin with stored parts."""
    clock = MovingClock(workdir)
    clock.set(0.1)
    with serving("embedded", env=clock.env | (EAGER if seed % 2 == 0 else {})) as server:
        model = Model(server, clock, seed)
        for change in "capture", "capture", "pass_midnight", "capture":
            getattr(model, change)()
        changes = model.rng.sample(SHORT, len(SHORT)) if seed == 1 else model.rng.sample(CHANGES, len(CHANGES))
        changes.insert(len(changes) // 3, "restart")
        model.site.pages(days=3)
        for change in changes:
            print(change)
            model.apply(change)
            model.check()
            if change == "exclude":
                model.site.call("update-project", f"/api/v1/projects/{model.site.name}", 200, {"exclude": {}})
        assert "working set" not in server.log

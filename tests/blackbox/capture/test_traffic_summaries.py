"""The embedded engine's traffic report reads summaries, and must equal its statement run on the events."""
import datetime as dt
import random
import uuid

import pytest
from both_engines import serving
from mutation_client import Client
from waiting import wait_for

SUMMARIES = "summaries.activity"
PERIOD = {"from": "2025-03-03", "to": "2025-03-04", "timezone": "Asia/Kathmandu"}
START = dt.datetime(2025, 3, 2, 17, tzinfo=dt.UTC)  # the period begins 75 minutes later
LISTS = ("pages", "referrers", "sources", "mediums", "campaigns", "countries", "devices", "browsers", "events")
CAPACITY = 128 << 20  # with 1 GiB for the engine


@pytest.fixture(scope="module")
def server():
    with serving("embedded", "--engine-memory-bytes", "1GiB", "--query-time-ms", "60s") as running:
        probe = Site(running)
        probe.send(view("ann", 100))
        wait_for(lambda: probe.report() and probe.summarized())
        yield running
        assert "cannot update the traffic summaries" not in running.log


def view(user, minutes, path="/", session="s", event="$pageview", **properties):
    return {"event": event, "distinct_id": user, "uuid": str(uuid.uuid4()),
            "timestamp": (START + dt.timedelta(minutes=minutes)).isoformat(),
            "properties": {"$pathname": path, **({"$session_id": session} if session else {}), **properties}}


class Site(Client):
    def __init__(self, server):
        super().__init__(server, server.sql)

    def send(self, *events):
        assert self.request("POST", "/batch", {"api_key": self.token, "batch": events}).status == 200
        self.server.settle(self.name)

    def report(self, **request):
        return self.call("get-traffic", "traffic", 200, PERIOD | request)

    def totals(self):
        current = self.report()["current"]
        return current["visitors"], current["views"], current["sessions"]

    def summarized(self):
        return int(self.sql(f"SELECT sum(sent) FROM {SUMMARIES} WHERE project = '{self.name}'"))

    def fill(self, project, day):
        """Adds more than the table holds, in rows that leave their day's sum of digests unchanged."""
        self.sql(f"INSERT INTO {SUMMARIES} (project, day) SELECT '{project}', {day} FROM numbers({CAPACITY // 60})")

    def check(self, **request):
        report = self.report(**request)
        rows = self.call("query-events", "query", 200, {"sql": report["sql"]})["data"]
        for name in LISTS:
            assert [tuple(row.values()) for row in report[name]] == [
                (row["value"], row["visitors"], row["amount"]) for row in rows if row["list"] == name]
        for name in ("current", "previous"):
            assert [[point[key] for key in ("visitors", "views", "sessions", "persons", "events")]
                    for point in (report[name], *report[name]["series"])] == [
                [row[key] for key in ("visitors", "amount", "session_count", "person_count", "event_count")]
                for row in rows if row["list"] == name]
        return report


def test_only_days_that_changed_are_summarized_again(server):
    site = Site(server)
    site.send(view("ann", 100), view("ann", 101, "/a"), view("bob", 1500))
    assert site.totals() == (2, 3, 2)
    site.sql(f"ALTER TABLE {SUMMARIES} UPDATE views = views + 100 WHERE project = '{site.name}'")
    assert site.totals() == (2, 203, 2)
    site.send(view("bob", 1501))
    assert site.totals() == (2, 104, 2)


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(2, 12))])
def test_the_report_follows_every_change(server, seed):
    site, other, rng, sent = Site(server), Site(server), random.Random(seed), []

    def any_event():
        minutes = rng.choice((0, 360, 1440)) + rng.uniform(0, 150)
        return view(f"u{rng.randrange(6)}", minutes, rng.choice(("/", "/a", "")), rng.choice(("s1", "s2", "", "")),
                    rng.choice(("$pageview", "$pageview", "signup")), **{"$browser": rng.choice(("A", "B"))})

    def capture():
        events = [any_event() for _ in range(40)]
        sent.extend(event["uuid"] for event in events)
        site.send(*events)

    def correct():
        event = any_event()
        site.correct(sent.pop(rng.randrange(len(sent))), {key: event[key] for key in event.keys() - {"uuid"}})

    def merge():
        user, device = rng.sample(range(6), 2)
        site.send(view(f"u{user}", 100, event="$identify", **{"$anon_distinct_id": f"u{device}"}))

    other.send(*(any_event() for _ in range(20)))
    before = other.check()
    changes = [correct, merge, lambda: site.delete(sent.pop(rng.randrange(len(sent)))), capture]
    for change in (capture, *rng.sample(changes, len(changes))):
        change()
        server.settle(site.name)
        filters = rng.choice(({}, {"page": "/a"}, {"browser": "A"}, {"event": "signup", "browser": "B"}))
        assert site.check(interval="hour", filters=filters)["current"]["views"] > 0
    assert site.summarized() >= len(sent) and other.summarized() == 20
    assert other.report()["current"] == before["current"]


def test_a_pause_is_measured_from_the_latest_event_of_any_id_of_the_person(server):
    def page(minutes, **user):
        return {"type": "page", "anonymousId": "phone", "timestamp": view("", minutes)["timestamp"], **user}

    site = Site(server)
    batch = [page(120), page(121, userId="ann", type="identify"), page(134), page(160), page(191)]
    assert site.request("POST", "/v1/batch", {"writeKey": site.token, "batch": batch}).status == 200
    server.settle(site.name)
    assert site.totals() == (1, 4, 2)


def test_erasure_and_project_deletion_leave_no_summary(server):
    site = Site(server)
    site.send(view("ann", 100, "/ann"), view("bob", 100))
    assert site.totals() == (2, 2, 2)
    server.cli("person", "erase", site.name, "ann", "--physical", "--yes", check=0)
    assert (site.summarized(), site.totals(), site.summarized()) == (0, (1, 1, 1), 1)
    server.cli("project", "delete", site.name, "--yes", check=0)
    wait_for(lambda: site.summarized() == 0)


@pytest.mark.integration
def test_an_update_by_the_owner_and_a_restart_are_followed(server):
    site = Site(server)
    site.send(view("ann", 100), view("bob", 100))
    assert site.totals() == (2, 2, 2)
    site.sql(f"ALTER TABLE tallyman.events_v2 UPDATE distinct_id = 'ann' WHERE project = '{site.name}'")
    wait_for(lambda: site.totals() == (1, 2, 1) and site.summarized() == 2)
    assert server.stop() == 0
    server.start()
    server.settle()
    assert site.summarized() == 0
    wait_for(lambda: site.totals() == (1, 2, 1) and site.summarized() == 2)


@pytest.mark.integration
def test_a_full_table_makes_room_or_is_not_used(server):
    site = Site(server)
    site.send(view("ann", 100))
    site.fill("another", 1)
    assert site.totals() == (1, 1, 1)
    assert int(site.sql(f"SELECT count() FROM {SUMMARIES}")) == 1
    site.fill(site.name, "toDate('2025-03-04')")
    site.send(view("bob", 100))
    assert (site.totals(), site.summarized()) == ((2, 2, 2), 0)
    site.sql(f"TRUNCATE TABLE {SUMMARIES}")


@pytest.mark.integration
def test_a_retry_gets_further_and_a_timeout_names_the_limit():
    with serving("embedded") as server:
        site = Site(server)
        site.send(view("ann", 100), view("bob", 1500))
        wait_for(lambda: site.report() and site.summarized())
        table = site.sql(f"SHOW CREATE TABLE {SUMMARIES} FORMAT TSVRaw")
        site.sql(f"DROP TABLE {SUMMARIES}")
        fault = "CONSTRAINT fault CHECK day != toUInt16(toDate('2025-03-03'))"  # the second of the two days
        site.sql(table.replace("`digest` UInt64", f"digest UInt64, {fault}"))
        assert [(site.totals(), site.summarized()) for _ in range(2)] == [((2, 2, 2), 0), ((2, 2, 2), 1)]

        assert server.stop() == 0
        server.args += ["--query-time-ms", "10"]
        server.start()
        wait_for(lambda: "more than 10 ms. A retry" in site.request("POST", "traffic", PERIOD).json.get("message", ""))
        error = site.call("get-traffic", "traffic", 422, PERIOD)
        assert error["error"] == "query_limit" and "query_time_ms" in error["message"]


def test_no_statement_of_a_project_reaches_the_summaries(server):
    site = Site(server)
    site.send(view("ann", 100))
    assert site.totals() == (1, 1, 1)
    for table in (SUMMARIES, "summarized"):
        assert site.request("POST", "query", {"sql": f"SELECT count() FROM {table}"}).status in (400, 403)

"""Time on page, next and previous pages, and live pages, against a count that uses no SQL."""
import collections
import datetime as dt
import itertools
import json
import random
import re
from typing import NamedTuple

import pytest
from both_engines import EAGER, serving
from mutation_client import Client
from session_checks import STORED, stored_events, too_many_events

pytestmark = pytest.mark.costly
START = dt.datetime(2025, 3, 3, tzinfo=dt.UTC)
DAY = {"from": "2025-03-03", "to": "2025-03-03", "limit": 100}
VIEW, LEAVE, PAUSE = "$pageview", "$pageleave", 1800
PATHS = ["/", "/", "/pricing", "/orders/1", "/orders/2", "/orders/SECRET", "/admin/SECRET", "/#/tab", "/it's"]
SETTINGS = {"page_groups": ["/orders/:id"],
            "exclude": {"hosts": ["localhost"], "paths": {"contains": "SECRET"}, "persons": {"role": "staff"}}}
NEIGHBOURS = ["next_pages", "previous_pages"]


class Event(NamedTuple):
    second: float
    name: str
    path: str
    user: str = "ann"
    session: str = "s"
    host: str = "a.example"
    country: str = "DE"

    def as_sent(self, start):
        properties = {"$lib": "web", "$current_url": f"https://{self.host}{self.path}", "$host": self.host,
                      "$pathname": self.path.partition("#")[0], "$geoip_country_code": self.country,
                      "utm_campaign": self.user, **({"$session_id": self.user + self.session} if self.session else {}),
                      **({"$set": {"role": "staff"}} if self.user == "user0" else {})}
        return {"event": self.name, "distinct_id": self.user, "properties": properties,
                "timestamp": (start + dt.timedelta(seconds=self.second)).isoformat()}


@pytest.fixture(scope="module", params=["embedded", *(
    pytest.param(engine, marks=pytest.mark.slow) for engine in ("unstored", "external", "shards", "replicas"))])
def server(request):
    engine, env = ("embedded", {}) if request.param == "unstored" else (request.param, EAGER)
    with serving(engine, "--query-table", "on", env=env) as server:
        server.sites, server.stores = [Site(server) for _ in range(7)], bool(env)
        server.allow_queries()
        yield server


class Site(Client):
    def __init__(self, server):
        super().__init__(server, self.everywhere)

    def everywhere(self, statement):
        return getattr(self.server.clickhouse, "everywhere", self.server.sql)(statement)

    def send(self, events, start=START):
        batch = [event.as_sent(start) for event in events]
        assert self.request("POST", "/batch", {"api_key": self.token, "batch": batch}).status == 200
        self.server.settle(self.name)

    def configure(self):
        assert self.request("PATCH", f"/api/v1/projects/{self.name}", SETTINGS).status == 200

    def report(self, lists, period=DAY, key=None, **request):
        result = self.call("get-traffic", "traffic", 200, period | {"lists": lists, **request}, key)
        assert "failed on the session table" not in self.server.log
        return result

    def rows(self, name, **request):
        return [tuple(row.values()) for row in self.report([name], **request)[name]]


def random_visits(seed, users, session_ids):
    """Some cross the period's ends. Long pauses are common, and $pageleave events that repeat or tie with a view."""
    rng, events, last_view = random.Random(seed), [], None
    for user, visit in itertools.product(range(users), range(2)):
        second = rng.choice((-60, 86300)) if visit else rng.uniform(9000, 60000) // 1
        session, country, path = rng.choice(session_ids) and f"s{visit}", rng.choice(("DE", "FR")), "/"
        for _ in range(rng.randrange(1, 12)):
            second += rng.choice((0, 0.25, 3, 3, 20, 20, 70, 1000, 1900))
            name = rng.choice((VIEW, VIEW, VIEW, LEAVE, LEAVE, "signup"))
            second += 0.125 if (name, second) == (VIEW, last_view) else 0
            last_view = second if name == VIEW else last_view
            path = rng.choice(PATHS) if name == VIEW or rng.random() < 0.3 else path
            host = rng.choice(("a.example",) * 5 + ("b.example",) * 2 + ("localhost",))
            events.append(Event(second, name, path, f"user{user}", session, host, country))
    return events


class Model:
    def __init__(self, events, configured):
        self.configured = configured
        self.events = [event for event in events
                       if 0 <= event.second < 86400 and not (configured and event.user == "user0")]

    def is_kept(self, event):
        return not self.configured or (event.host != "localhost" and "SECRET" not in event.path)

    def page(self, event):
        """None if it is excluded."""
        grouped = re.sub("^/orders/.*", "/orders/:id", event.path) if self.configured else event.path
        return grouped if self.is_kept(event) else None

    def sessions(self):
        streams = collections.defaultdict(list)
        for event in sorted(self.events, key=lambda event: (event.second, event.name == VIEW)):
            streams[event.user, event.session].append(event)
        for (_, session_id), events in streams.items():
            kept = [event.second for event in events if self.is_kept(event)]
            starts = [after for before, after in itertools.pairwise(kept) if after - before > PAUSE and not session_id]
            for _, session in itertools.groupby(events, lambda event: sum(start <= event.second for start in starts)):
                yield list(session)

    def counts(self, event, filters):
        return (event.name == VIEW and self.is_kept(event) and filters.get("host", event.host) == event.host
                and filters.get("page", event.path) in (event.path, self.page(event)))

    def seconds_on(self, view, later):
        until_left = None
        for event in later:
            lasted = event.second - view.second
            if event.name == VIEW and until_left is not None:
                break
            if event.name == VIEW:
                return None if not view.session and not self.is_kept(event) and lasted > PAUSE else lasted
            if event.name == LEAVE and self.page(event) == self.page(view):
                until_left = lasted
        return until_left

    def lists(self, filters, share=1):
        times, found = collections.defaultdict(list), {name: collections.defaultdict(list) for name in NEIGHBOURS}
        for session in self.sessions():
            country = next((event.country for event in session if self.counts(event, {})), None)
            if filters.get("country", country) != country:
                continue
            for at, event in enumerate(session):
                if self.counts(event, filters) and (lasted := self.seconds_on(event, session[at + 1:])) is not None:
                    times[self.page(event)].append(lasted)
            views = [event for event in session if event.name == VIEW]
            stays = [(page, any(self.counts(view, filters) for view in same))
                     for page, same in itertools.groupby(views, self.page)]
            for name, order in zip(NEIGHBOURS, (stays, stays[::-1])):
                for (_, counts), (other, _) in itertools.pairwise(order):
                    if counts and other:
                        found[name][other].append(session[0].user)
        lists = {"page_times": {page: (share * len(lasted), pytest.approx(sum(lasted) / len(lasted), abs=0.0051))
                                for page, lasted in times.items()}}
        for name in NEIGHBOURS * ("page" in filters):
            lists[name] = {page: (share * len(set(users)), share * len(users)) for page, users in found[name].items()}
        return lists


def check(site, expected, filters):
    report = site.report(["pages", *expected], filters=filters)
    for name, rows in expected.items():
        assert rows, "the seed gives too little"
        assert {row["value"]: tuple(row.values())[1:] for row in report[name]} == rows, (name, filters)
        assert report["list_sizes"][name] == len(rows)
    assert [row["value"] for row in report["page_times"]] == [
        row["value"] for row in report["pages"] if row["value"] in expected["page_times"]]
    return report


@pytest.mark.parametrize("session_ids", [[1], [1, ""]], ids=["with IDs", "with pauses"])
def test_the_lists_equal_an_independent_count(server, session_ids):
    site, events = server.sites.pop(), random_visits(1, 160, session_ids)
    site.send(events)
    check(site, Model(events, False).lists({"page": "/"}), {"page": "/"})
    site.configure()
    model = Model(events, True)
    for filters in {}, {"page": "/orders/:id", "country": "FR"}, {"page": "/orders/1", "host": "b.example"}:
        report = check(site, model.lists(filters), filters)
    rows = site.call("query-events", "query", 200, {"sql": report["sql"]})["data"]
    assert [(row["value"], row["visitors"], row["amount"]) for row in rows if row["list"] == "next_pages"] == [
        tuple(row.values()) for row in report["next_pages"]]
    if not server.stores:
        return

    # A project's size is the sum of part_size, which these lists do not read. It chooses the statement and the sample.
    def inflate(factor):
        site.sql(f"ALTER TABLE {STORED} UPDATE part_size = length(offsets) * {factor} "
                 f"WHERE project = '{site.name}' AND is_state = 0 SETTINGS mutations_sync = 2")

    filters = {"page": "/", "country": "DE"}
    assert stored_events(site) == len(events)
    with site.paused():
        inflate(600_000 // len(events))
        for each in {}, filters:
            assert check(site, model.lists(each), each)["sample_share"] == 1
        inflate(too_many_events(site.sql("SELECT getSetting('max_threads')").split()[0]) * 2 // len(events))
        plain = site.report(["campaigns"])
        sampled, share = {row["value"] for row in plain["campaigns"]}, round(1 / plain["sample_share"])
        assert share > 1
        check(site, Model([event for event in events if event.user in sampled], True).lists({"page": "/"}, share),
              {"page": "/"})
        inflate(1)


def test_the_lists_are_the_same_without_the_totals(server):
    site, names = server.sites.pop(), ["page_times", *NEIGHBOURS]
    link = {"$external_click_url": "https://b.test/"}
    click = Event(1, "$autocapture", "/").as_sent(START)
    site.send([*random_visits(2, 60, [1, ""]), Event(0, VIEW, "/")])
    assert site.request("POST", "/batch", {
        "api_key": site.token, "batch": [click | {"properties": click["properties"] | link}]}).status == 200
    server.settle(site.name)
    for lists, filters in ((names, {"page": "/"}), (names, {"page": "/", "goal_page": "/pricing"}), ([], {}),
                           (["page_times", "countries"], {"country": "FR"}), (["outbound_links"], {})):
        whole = site.report(lists, filters=filters)
        alone = site.call("get-traffic-lists", "traffic/lists", 200, DAY | {"lists": lists, "filters": filters})
        assert all(whole[name] and alone[name] == whole[name] for name in lists), lists
        assert alone["list_sizes"] == whole["list_sizes"]
        assert whole.keys() - alone.keys() == {"current", "previous", "live_visitors", "hint"}
    rows = site.call("query-events", "query", 200, {"sql": alone["sql"]})["data"]
    assert [(row["list"], row["value"]) for row in rows] == [("outbound_links", "https://b.test/")]


def test_a_view_ends_once_and_within_its_session(server):
    site = server.sites.pop()
    site.send([
        Event(0, VIEW, "/list"), Event(4, LEAVE, "/list"), Event(5, VIEW, "/item"), Event(25, LEAVE, "/item"),
        Event(28, LEAVE, "/list"), Event(29, VIEW, "/item"), Event(30, LEAVE, "/other"), Event(39, VIEW, "/item"),
        Event(32_400, LEAVE, "/item", session="later"),
        Event(0, VIEW, "/list", "bob"), Event(8, VIEW, "/admin/SECRET", "bob"), Event(60, VIEW, "/end", "bob"),
        Event(70, "signup", "", "bob", session="")])
    site.configure()
    assert site.rows("page_times") == [("/list", 2, 6), ("/item", 2, 15)]
    assert site.rows("page_times", filters={"event": "signup"}) == [("/list", 1, 8)]
    assert site.rows("page_times", filters={"exit_page": "/item"}, limit=1) == [("/item", 2, 15)]
    assert site.rows("page_times", person_filters={"role": "staff"}) == []
    assert site.rows("next_pages", filters={"page": "/list"}) == [("/item", 1, 1)]
    assert site.rows("previous_pages", filters={"page": "/end"}) == []


def test_live_pages_has_each_live_visitor_once(server):
    site, recent = server.sites.pop(), {"days": 2}
    site.configure()
    site.send([
        Event(-900, VIEW, "/"), Event(-800, VIEW, "/orders/1"), Event(0, "scrolled", "/"),
        Event(-2, VIEW, "/", "bob"), Event(-1, VIEW, "/orders/2", "bob", "second tab"),
        Event(-1, VIEW, "/pricing", "cy", "", country="FR"), Event(0, LEAVE, "/pricing", "cy", "", country="FR"),
        Event(-1, VIEW, "/", "dee"), Event(0, VIEW, "/admin/SECRET", "dee"),
        Event(-400, VIEW, "/gone", "eve"), Event(0, "signup", "/", "server", "")], dt.datetime.now(dt.UTC))
    report = site.report(["live_pages"], recent, site.key("reports:read"))
    assert report["live_visitors"] == 4 and "SECRET" not in json.dumps(report)
    assert report["live_pages"] == [{"value": "/orders/:id", "visitors": 2}, {"value": "/pricing", "visitors": 1}]
    assert site.rows("live_pages", period=recent, filters={"country": "FR"}) == [("/pricing", 1)]
    assert site.rows("live_pages", period=recent, filters={"event": "scrolled"}) == [("/orders/:id", 1)]
    assert site.rows("live_pages", period={"range": "yesterday"}) == []


def test_they_are_given_only_on_request_also_to_viewers_and_the_command(server):
    site, names = server.sites.pop(), ["page_times", *NEIGHBOURS, "live_pages"]
    site.send([Event(0, VIEW, "/"), Event(5, VIEW, "/orders/123"), Event(12.5, VIEW, "/admin/SECRET")])
    site.configure()
    whole = site.call("get-traffic", "traffic", 200, DAY)
    assert not set(names) & {*whole, *whole["list_sizes"]} and "$pageleave" not in whole["sql"]
    for name in NEIGHBOURS:
        assert "need the filter page" in site.call("get-traffic", "traffic", 400, {"lists": [name]})["message"]

    viewer = site.key("reports:read")
    report = site.report(names, key=viewer, filters={"page": "/orders/:id"})
    assert [report[name] for name in names] == [
        [{"value": "/orders/:id", "count": 1, "seconds": 7.5}], [], [{"value": "/", "visitors": 1, "count": 1}], []]
    assert site.report(names, key=viewer, filters={"page": "/orders/123"})["previous_pages"] == []
    assert site.report(["page_times"], approximate=True)["page_times"][0] == {"value": "/", "count": 1, "seconds": 5}

    command = "analyze", "traffic", site.name, "--from", DAY["from"], "--to", DAY["to"], "--lists", "page_times"
    assert [line.split() for line in server.cli(*command, check=0).stdout.splitlines()[-3:]] == [
        ["PAGE_TIMES", "COUNT", "SECONDS"], ["/", "1", "5"], ["/orders/:id", "1", "7.5"]]
    assert server.cli(*command, "--format", "csv", "--table", "page_times", check=0).stdout.splitlines() == [
        '"value","count","seconds"', '"/",1,5', '"/orders/:id",1,7.5']

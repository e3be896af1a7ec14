"""Reports on a site with a backend: whom an event stands for, and which visit gets the credit."""
import datetime as dt
import re
import uuid

import pytest
from both_engines import EAGER, serving
from mutation_client import Client

pytestmark = pytest.mark.costly
MAY = {"from": "2025-05-01", "to": "2025-05-31"}
NO_PROFILE = {"$process_person_profile": False}


@pytest.fixture(scope="module", params=["embedded", *(
    pytest.param(engine, marks=pytest.mark.slow) for engine in ("unstored", "external", "shards"))])
def server(request):
    engine, env = ("embedded", {}) if request.param == "unstored" else (request.param, EAGER)
    with serving(engine, "--query-table", "on", "--slow-query-ms", "0", env=env) as server:
        server.sites = [Client(server) for _ in range(14)]
        server.allow_queries()
        yield server


def at(day, minute=0):
    return dt.datetime(2025, 4, 30, 12, minute, tzinfo=dt.UTC) + dt.timedelta(day)


def uuid7(time):
    digits = f"{int(time.timestamp() * 1000):012x}"
    return f"{digits[:8]}-{digits[8:]}-7{str(uuid.uuid4())[15:]}"


def event(name, user, time, properties=None):
    return {"event": name, "distinct_id": user, "timestamp": time.isoformat(),
            "properties": {"$lib": "posthog-node", "plan": "pro", **(properties or {})}}


def view(user, time, properties=None):
    return event("$pageview", user, time, {
        "$lib": "web", "$pathname": "/", "$session_id": f"{user}-{time.day}", **NO_PROFILE, **(properties or {})})


def reports_of(server, *events):
    site = server.sites.pop()
    assert site.request("POST", "/batch", {"api_key": site.token, "batch": events}).status == 200
    server.settle()

    def report(kind, **request):
        result = site.call(f"get-{kind}", kind, 200, MAY | request)
        assert "failed on the session table" not in server.log
        return result

    return report


def column(rows, name):
    return {row["value"]: row[name] for row in rows}


def test_a_web_vital_belongs_to_the_page_that_was_measured(server):
    def vitals(url, **values):
        return event("$web_vitals", "ann", at(2, 2),
                     {"$lib": "web", "$current_url": url, "$pathname": "/next", **values})

    report = reports_of(server, vitals("https://a.example/slow?x=/1", lcp=9000), vitals("", lcp=100),
                        vitals("https://a.example/slow", inp=8), vitals("https://a.example", lcp=700))
    for name in "$page", "$pathname":
        assert column(report("trend", breakdown=name)["totals"], "events") == {"/slow": 2, "/": 1, "/next": 1}
        totals = report("trend", breakdown=name, sum="lcp")["totals"]
        assert column(totals, "p75") == {"/slow": 9000, "/": 700, "/next": 100}
        assert column(totals, "numbers") == {"/slow": 1, "/": 1, "/next": 1}


def test_scroll_depth_follows_exclusions_and_page_groups(server):
    site, depth, left = server.sites[-1], "$prev_pageview_max_scroll_percentage", "$prev_pageview_pathname"
    paths = ["/orders/1", "/orders/2", "/admin/users", "/"]
    report = reports_of(server, *(view("ann", at(2, n), {"$pathname": path, left: paths[n], depth: n / 2})
                                  for n, path in enumerate(paths[1:])))
    settings = {"page_groups": ["/orders/:id"], "exclude": {"paths": {"starts_with": "/admin"}}}
    assert site.request("PATCH", f"/api/v1/projects/{site.name}", settings).status == 200
    assert column(report("trend", sum=depth, breakdown=left)["totals"], "mean") == {"/orders/:id": 0.25}
    assert report("trend", sum=depth, filters={left: "/orders/2"})["totals"][0]["mean"] == 0.5
    assert report("trend", sum=depth, list_persons=True, filters={left: "/admin/users"})["persons"] == []


def test_scroll_depth_counts_for_the_page_that_a_query_names(server):
    site, depth, left = server.sites[-1], "$prev_pageview_max_scroll_percentage", "$prev_pageview_pathname"
    # The event, its own page, the path that was left, and the depth. posthog-js sends that path without a query.
    sent = [("$pageleave", "/?p=12&utm_source=a#/tab", "/", 0.25), ("$pageleave", "/?s=tea", "/", 0.5),
            ("$pageview", "/?p=13", "/", 1), ("$pageview", "/about", "/?p=12", 0.75), ("$pageleave", "/?p=14", "/a", 0)]
    report = reports_of(server, *(
        view("ann", at(2, n), {"$current_url": "https://a.example" + page, "$pathname": page.split("?")[0],
                               left: path, depth: share}) | {"event": name}
        for n, (name, page, path, share) in enumerate(sent)))
    assert column(report("trend", sum=depth, breakdown=left)["totals"], "mean") == {"/?p=12": 0.5, "/": 0.75, "/a": 0}
    assert [report("trend", filters={left: page})["totals"][0]["events"] for page in ("/", "/?p=12")] == [4, 2]
    assert site.request("PATCH", f"/api/v1/projects/{site.name}", {"exclude": {"paths": "/?p=12"}}).status == 200
    assert column(report("trend", sum=depth, breakdown=left)["totals"], "mean") == {"/": 0.75, "/a": 0}


def test_a_small_rate_has_two_significant_digits(server):
    report = reports_of(server, *(event("trial", f"u{n}", at(2)) for n in range(2400)), event("paid", "u0", at(3)))
    assert [row["percent"] for row in report("funnel", steps=["trial", "paid", "left"])["steps"]] == [100, 0.042, 0]


def test_an_id_that_a_server_made_up_is_no_person(server):
    devices, member = [uuid7(at(2)) for _ in range(8)], str(uuid.uuid4())
    report = reports_of(
        server, *(view(user, at(2)) for user in (*devices, member, "ann")),
        event("$identify", member, at(2, 1), {"$set": {"plan": "pro"}}),
        *(event("signup", user, at(2, 2), NO_PROFILE) for user in (*devices[:2], member, "ann")),
        *(event("$exception", uuid7(at(3)), at(3), NO_PROFILE) for _ in range(15)),
        *(event("$exception", str(uuid.uuid4()), at(3), NO_PROFILE | {"$lib": "posthog-python"}) for _ in range(13)),
        *(event("$exception", user, at(3), NO_PROFILE) for user in (devices[0], member)))
    traffic = report("traffic")
    assert [traffic["current"][name] for name in ("visitors", "persons", "events")] == [10, 10, 45]
    assert column(traffic["events"], "visitors") == {"signup": 4, "$identify": 1, "$exception": 2}
    assert column(report("traffic", filters={"event": "$exception"})["events"], "count")["$exception"] == 30
    for more in ({}, {"filters": {"plan": "pro"}}):
        assert [cohort["persons"] for cohort in report("retention", **more)["cohorts"]] == [10]
        assert [(row["events"], row["persons"]) for row in report("trend", **more)["totals"]] == [(45, 10)]
        listed = report("trend", event="$exception", list_persons=True, **more)["persons"]
        assert [person["distinct_id"] for person in listed] == [member, devices[0]]
    # A report of other events can be answered from property columns alone.
    assert "$process_person_profile" not in report("trend", event="$pageview", breakdown="plan")["sql"]


def test_an_installation_that_keeps_its_uuid_is_a_person(server):
    steps = ["install", "run", "upgrade"]
    report = reports_of(server, *(event(name, user, at(day), NO_PROFILE)
                                  for user in [str(uuid.uuid4()) for _ in range(10)]
                                  for day, name in enumerate(steps, 1)))
    assert report("traffic")["current"]["persons"] == 10
    for more in ({}, {"filters": {"plan": "pro"}}):
        assert [step["persons"] for step in report("funnel", steps=steps, **more)["steps"]] == [10] * 3
        assert report("retention", **more)["cohorts"][0]["returned"][:4] == [10, 10, 10, 0]


def test_a_cut_list_keeps_the_largest_and_says_what_it_leaves_out(server):
    def analyze(kind, *words):
        return server.cli("analyze", kind, name, "--from", MAY["from"], "--to", MAY["to"], *words, check=0)

    name = server.sites[-1].name
    report = reports_of(
        server, *(event("paid", f"u{n}", at(2), {"via": f"r{n // 2}", "amount": 10}) for n in range(20)),
        *(event("paid", "big", at(2), {"via": "whale", "amount": amount}) for amount in (5000, "n/a")),
        *(event("$exception", str(uuid.uuid4()), at(2), NO_PROFILE | {"route": route, "$os": route})
          for route in [*"abcdefghij", *["pay"] * 40]),
        *(view("ann", at(2), {"$pathname": f"/{n}"}) for n in range(150)))
    revenue = {"event": "paid", "sum": "amount", "breakdown": "via", "limit": 8}
    by_sum, by_persons = report("trend", rank_by="sum", **revenue), report("trend", **revenue)
    assert [row["sum"] for row in by_sum["totals"]] == [5000, *[20] * 7]
    assert by_sum["rest"] == {"values": 3, "events": 6, "sum": 60, "mean": 10, "numbers": 6}
    assert by_persons["rest"] == {"values": 3, "events": 6, "sum": 5040, "mean": 1008, "numbers": 5}
    assert by_sum["not_numbers"] == by_persons["not_numbers"] == 1
    assert report("trend", **revenue | {"limit": 11})["rest"] is None
    only_in_rest = report("trend", sum="amount", breakdown="via", rank_by="events", limit=1)
    assert only_in_rest["rest"]["sum"] == 5200 and "no matching event" not in only_in_rest["hint"]
    for key in ("route", "$os"):
        errors = report("trend", event="$exception", breakdown=key)
        assert errors["totals"][0]["value"] == "pay"
        assert errors["rest"] == {"values": 1, "events": 1, "sum": None, "mean": None}
    assert "10 of 11 values (the rest: events 2, sum 5000)" in analyze(
        "trend", "--event", "paid", "--sum", "amount", "--breakdown", "via").stderr
    assert "10 of 11 values" in analyze("funnel", "--steps", "paid,paid", "--breakdown", "via").stderr
    assert "10 of 11 values" in analyze("retention", "--event", "paid", "--breakdown", "via").stderr
    pages = analyze("traffic", "--table", "pages", "--format", "csv")
    assert len(pages.stdout.splitlines()) == 11 and "showing 10 of 150 pages" in pages.stderr
    assert "showing 10 of 150 pages;" in analyze("traffic").stderr
    assert analyze("traffic", "--table", "events", "--format", "csv").stderr == ""


def test_an_excluded_path_covers_a_server_s_requests(server):
    name = server.sites[-1].name
    report = reports_of(server, view("ann", at(2)), *(
        event("request", "ann", at(2, 1), sent) for sent in (
            {"$current_url": "https://a.example/admin/1"}, {"$current_url": "/api"}, {"$pathname": "/admin"}, {})))
    server.cli("project", "set", name, "--exclude", '{"paths":{"starts_with":"/admin"}}', check=0)
    assert column(report("traffic")["events"], "count") == {"request": 2}
    for more in ({}, {"filters": {"plan": "pro"}}):
        assert column(report("trend", breakdown="$page", **more)["totals"], "events") == {"/": 1, "": 2}


def test_a_hint_says_why_a_servers_path_is_not_read(server):
    report = reports_of(server, event("request", "ann", at(2), {"$pathname": "/api", "route": "/api"}))
    for name in "$page", "$pathname":
        for request in {"breakdown": name}, {"filters": {name: "/api"}}, {"count_by": name}:
            hint = report("trend", **request)["hint"]
            assert "only from views and browsers' events" in hint and "has the property" not in hint
    assert column(report("trend", breakdown="route")["totals"], "events") == {"/api": 1}


def test_a_viewer_reaches_only_paths_that_a_view_has(server):
    def click(path, library="web"):
        return event("$autocapture", "ann", at(2, 1), {"$lib": library, "$pathname": path})

    def shared(kind, **request):
        result = site.call(f"get-{kind}", kind, 200, MAY | request, key)
        assert "failed on the session table" not in server.log
        return result

    site = server.sites[-1]
    report = reports_of(
        server, view("ann", at(2), {"$pathname": "/invite/[token]"}), view("ann", at(0)), click("/invite/SECRET"),
        click("/reset/SECRET", ""), click("/"), click("/staff/SECRET"),
        view("boss", at(2), {"$pathname": "/staff/SECRET"}), event("$identify", "boss", at(2), {"$set": {"staff": 1}}))
    server.cli("project", "set", site.name, "--exclude", '{"persons":{"staff":"1"}}', check=0)
    key = site.key("reports:read")
    for name in ("$page", "$pathname"):
        assert column(shared("trend", breakdown=name)["totals"], "events") == {"/invite/[token]": 1, "/": 1, "": 3}
        assert shared("trend", filters={name: {"contains": "SECRET"}})["totals"][0]["events"] == 0
        assert "/invite/SECRET" in column(report("trend", breakdown=name)["totals"], "events")
    for page, reached in (("/invite/SECRET", 0), ("/", 1)):
        assert shared("funnel", steps=["$pageview", "$autocapture"], step_filters=[{}, {"$page": page}],
                      breakdown="$session_channel")["steps"][1]["persons"] == reached
    cohorts = shared("retention", event="$autocapture", return_event="$pageview", breakdown="$page",
                     filters={"$page": {"is_not": "/"}}, cohort="first_ever")["cohorts"]
    assert column(cohorts, "persons") == {"": 1}


def test_a_conversion_keeps_its_source(server):
    report = reports_of(
        server, view("device", at(5), {"utm_medium": "email"}), view("user", at(1), {"utm_medium": "social"}),
        event("signup", "user", at(5, 1), {"$session_id": "device-5"}),
        view("bob", at(10), {"utm_medium": "cpc"}), event("paid", "bob", at(24)), event("renewed", "bob", at(41)))

    def channels(name, **more):
        return column(report("trend", event=name, breakdown="$session_channel", **more)["totals"], "events")

    assert channels("signup") == {"email": 1}
    assert "call identify" in report("funnel", steps=["$pageview", "signup"], window_seconds=3600)["hint"]
    assert column(report("traffic", filters={"event": "signup"})["channels"], "visitors") == {"email": 1}
    assert report("traffic", filters={"channel": "social"})["events"] == []
    assert channels("paid") == channels("paid", **{"from": "2025-05-24"}) == {"paid": 1}
    late = report("trend", event="renewed", breakdown="$session_channel", to="2025-06-30")
    assert column(late["totals"], "events") == {"": 1} and "30 days" in late["hint"]


def test_a_funnel_counts_a_person_under_each_value_that_they_start_with(server):
    google, email = {"$referring_domain": "www.google.com"}, {"utm_medium": "email"}
    report = reports_of(server, view("ann", at(2), google), view("ann", at(25), email),
                        event("signup", "ann", at(25, 2)), view("bob", at(2), google), view("bob", at(25), email))
    steps = report("funnel", steps=["$pageview", "signup"], window_seconds=3600, breakdown="$session_channel")["steps"]
    assert [(step["value"], step["persons"], step["median_seconds"]) for step in steps] == [
        ("email", 2, None), ("email", 1, 120), ("search", 2, None), ("search", 0, None)]


def test_a_site_is_not_its_own_referrer_and_a_headless_browser_no_visitor(server):
    own = {"www.shop.com": "app.shop.com", "blog.shop.co.uk": "shop.co.uk", "localhost:3000": "localhost:8080"}
    others = {"news.co.uk": "shop.co.uk", "a.github.io": "b.github.io", "10.0.0.1": "127.0.0.1",
              "myshop.com": "shop.com", "a.readthedocs.io": "b.readthedocs.io", "a.gouv.fr": "b.gouv.fr"}
    robot = view("robot", at(2)) | {"context": {"userAgent": "Mozilla/5.0 (X11) HeadlessChrome/131.0 Safari/537.36"}}
    views = [view(referrer, at(2), {"$referring_domain": referrer, "$host": host})
             for referrer, host in (own | others | {"www.myshop.com": "shop.com"}).items()]
    traffic = reports_of(server, robot, *views)("traffic")
    assert column(traffic["referrers"], "visitors") == dict.fromkeys(others, 1) | {"$direct": 3, "myshop.com": 2}
    assert traffic["current"]["visitors"] == 10


def test_the_traffic_report_warns_for_each_period_with_merged_cookieless_visitors(server):
    name = server.sites[-1].name
    report = reports_of(server, view("$posthog_cookieless", at(2)), view("ann", at(3)))
    server.cli("project", "set", name, "--cookieless", check=0)
    assert "count as one" in report("traffic")["hint"]
    assert report("traffic", **{"from": "2025-05-03"})["hint"] is None


def test_a_reader_without_the_right_to_the_view_of_event_parts_still_gets_reports():
    def as_released(xml):
        older, count = re.subn(r", SELECT ON `q_columns`\.event_parts_v7", "", xml)
        assert count
        return older

    with serving("external", "--query-table", "on") as server:
        server.sites = [site := Client(server)]
        server.allow_queries(as_released)
        assert reports_of(server, view("ann", at(2)))("traffic")["current"]["visitors"] == 1
        problems = site.request("GET", "/api/v1/status").json["problems"]
        assert {problem["code"] for problem in problems} <= {"query_table_unused"}

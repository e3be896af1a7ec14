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
    with serving(engine, "--query-table", "on", "--query-time-ms", "60s", env=env) as server:
        server.sites = [Client(server) for _ in range(5)]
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


def test_an_id_that_a_server_made_up_is_no_person(server):
    devices, member = [uuid7(at(2)) for _ in range(8)], str(uuid.uuid4())
    report = reports_of(
        server, *(view(user, at(2)) for user in (*devices, member, "ann")),
        event("$identify", member, at(2, 1), {"$set": {"plan": "pro"}}),
        *(event("signup", user, at(2, 2), NO_PROFILE) for user in (*devices[:2], member, "ann")),
        *(event("$exception", uuid7(at(3)), at(3), NO_PROFILE) for _ in range(15)),
        *(event("job", str(uuid.uuid4()), at(3), NO_PROFILE | {"$lib": "posthog-python"}) for _ in range(15)))
    traffic = report("traffic")
    assert [traffic["current"][name] for name in ("visitors", "persons", "events")] == [10, 10, 45]
    assert column(traffic["events"], "visitors") == {"signup": 4, "$identify": 1, "$exception": 0, "job": 0}
    assert report("traffic", filters={"event": "job"})["events"] == [{"value": "job", "visitors": 0, "count": 15}]
    for more in ({}, {"filters": {"plan": "pro"}}):
        assert [cohort["persons"] for cohort in report("retention", **more)["cohorts"]] == [10]
        assert [(row["events"], row["persons"]) for row in report("trend", **more)["totals"]] == [(45, 10)]
    # Without such events, a report can still be answered from property columns alone.
    assert "$process_person_profile" not in report("trend", event="$pageview", breakdown="plan")["sql"]


def test_a_conversion_keeps_its_source(server):
    report = reports_of(
        server, view("device", at(5), {"utm_medium": "email"}), view("user", at(1), {"utm_medium": "social"}),
        event("signup", "user", at(5, 1), {"$session_id": "device-5"}),
        view("bob", at(10), {"utm_medium": "cpc"}), event("paid", "bob", at(24)), event("renewed", "bob", at(41)))

    def channels(name, **more):
        return column(report("trend", event=name, breakdown="$session_channel", **more)["totals"], "events")

    assert channels("signup") == {"email": 1}
    assert column(report("traffic", filters={"event": "signup"})["channels"], "visitors") == {"email": 1}
    assert report("traffic", filters={"channel": "social"})["events"] == []
    assert channels("paid") == channels("paid", **{"from": "2025-05-24"}) == {"paid": 1}
    late = report("trend", event="renewed", breakdown="$session_channel", to="2025-06-30")
    assert column(late["totals"], "events") == {"": 1} and "30 days" in late["hint"]


def test_a_funnel_credits_the_attempt_that_it_counts(server):
    google, email = {"$referring_domain": "www.google.com"}, {"utm_medium": "email"}
    report = reports_of(server, view("ann", at(2), google), view("ann", at(25), email),
                        event("signup", "ann", at(25, 2)), view("bob", at(2), google), view("bob", at(25), email))
    steps = report("funnel", steps=["$pageview", "signup"], window_seconds=3600, breakdown="$session_channel")["steps"]
    assert [(step["value"], step["persons"], step["median_seconds"]) for step in steps] == [
        ("email", 1, None), ("email", 1, 120), ("search", 1, None), ("search", 0, None)]


def test_a_site_is_not_its_own_referrer_and_a_headless_browser_no_visitor(server):
    own = {"www.shop.com": "app.shop.com", "blog.shop.co.uk": "shop.co.uk", "localhost:3000": "localhost:8080"}
    others = {"news.co.uk": "shop.co.uk", "a.github.io": "b.github.io", "10.0.0.1": "127.0.0.1",
              "myshop.com": "shop.com"}
    robot = view("robot", at(2)) | {"context": {"userAgent": "Mozilla/5.0 (X11) HeadlessChrome/131.0 Safari/537.36"}}
    traffic = reports_of(server, robot, *(view(referrer, at(2), {"$referring_domain": referrer, "$host": host})
                                          for referrer, host in (own | others).items()))("traffic")
    assert column(traffic["referrers"], "visitors") == {"$direct": 3} | dict.fromkeys(others, 1)
    assert traffic["current"]["visitors"] == 7


def test_the_traffic_report_warns_for_each_period_with_merged_cookieless_visitors(server):
    name = server.sites[-1].name
    report = reports_of(server, view("$posthog_cookieless", at(2)), view("ann", at(3)))
    server.cli("project", "set", name, "--cookieless", check=0)
    assert "--cookieless" in report("traffic")["hint"]
    assert report("traffic", **{"from": "2025-05-03"})["hint"] is None


def test_a_reader_without_the_right_to_the_view_of_event_parts_still_gets_reports():
    def as_released(xml):
        older, count = re.subn(r", SELECT ON `q_columns`\.event_parts_v3", "", xml)
        assert count
        return older

    with serving("external", "--query-table", "on", "--query-time-ms", "60s") as server:
        server.sites = [site := Client(server)]
        server.allow_queries(as_released)
        assert reports_of(server, view("ann", at(2)))("traffic")["current"]["visitors"] == 1
        assert site.request("GET", "/api/v1/status").json["problems"] == []

"""Daily IDs that sign-ins claim, with events as the site script sends them."""
import json
import re
import time
import uuid

import pytest
from both_engines import EAGER, serving
from capture_kit import rfc3339
from conftest import ROOT
from person_client import Persons

DAILY = "$posthog_cookieless"
HOME, OFFICE, TRAIN = "203.0.113.1", "203.0.113.2", "203.0.113.3"
COOKIE = "0194a1b2-c3d4-7e5f-8a6b-000000000001"
OTHERS = [pytest.param(name, marks=pytest.mark.slow) for name in ("external", "shards", "replicas")]


@pytest.fixture(scope="module", params=["embedded", *OTHERS])
def shared(request):
    with serving(request.param, "--trusted-proxies", "127.0.0.1", env=EAGER) as server:
        yield server


class Site(Persons):
    """Times are minutes after a start, five hours ago. The daily ID goes by the time of arrival."""

    def __init__(self, server):
        super().__init__(server)
        self.start = int(time.time()) - 5 * 3600
        self.offset = (time.gmtime().tm_hour - 12) * 60  # the visitors' midnight is far away

    def visit(self, address, minute, user=DAILY, name="$pageview", headers=None, **more):
        properties = {"$lib": "tallyman.js", "$cookieless_mode": "device", "$host": "shop.example",
                      "$raw_user_agent": "Browser/1", "$timezone_offset": self.offset, "$pathname": f"/{minute}",
                      "$is_identified": user not in (DAILY, COOKIE), **more}
        event = {"event": name, "distinct_id": user, "uuid": str(uuid.uuid4()), "properties": properties,
                 "timestamp": rfc3339(self.start + 60 * minute)}
        response = self.server.request("POST", "/e/", json.dumps({"api_key": self.token, "batch": [event]}),
                                       {"X-Forwarded-For": address, **(headers or {})})
        assert response.json == {"status": "Ok"}

    def sign_in(self, address, minute, user, device=DAILY, **more):
        self.visit(address, minute, user, "$identify", **{"$anon_distinct_id": device}, **more)

    def query(self, sql):
        self.settle()
        response = self.request("POST", "query", {"sql": sql})
        assert response.status == 200, response.body
        return response.json["data"]

    def views_by_person(self):
        rows = self.query("SELECT groupArray(toUInt32(substring(JSONExtractString(properties, '$pathname'), 2))) AS m"
                          " FROM person_events WHERE event = '$pageview' GROUP BY person_id")
        return sorted(sorted(row["m"]) for row in rows)

    def report(self, name, *flags):
        self.settle()
        return json.loads(self.server.cli("analyze", name, self.name, "--json", *flags, check=0).stdout)


def new_site(server):
    site = Site(server)
    server.allow_queries()
    return site


@pytest.fixture
def site(shared):
    return new_site(shared)


def came_from(host):
    return {"$referrer": host if host == "$direct" else f"https://{host}/", "$referring_domain": host}


def two_users_and_a_household(site):
    site.visit(HOME, 1)  # someone else in Ann's home
    site.visit(HOME, 100)
    site.sign_in(HOME, 101, "ann")
    site.visit(HOME, 102, "ann")
    site.visit(HOME, 125)
    site.visit(HOME, 200)
    site.visit(OFFICE, 10)
    site.sign_in(OFFICE, 11, "bob")
    site.visit(OFFICE, 12, "bob")
    site.sign_in(OFFICE, 30, "cat")
    site.visit(OFFICE, 31, "cat")
    site.visit(OFFICE, 50, "bob")  # only Cat's events lie in this pause of Bob's
    site.sign_in(OFFICE, 51, "bob")
    site.visit(TRAIN, 60)
    return [[1, 100, 102, 125, 200], [10, 12, 50], [31], [60]]


@pytest.mark.costly
def test_the_first_sign_in_claims_the_day(site):
    expected = two_users_and_a_household(site)
    assert (site.views_by_person(), site.refusals()) == (expected, [])
    assert [len(site.find(user)["distinct_ids"]) for user in ("ann", "bob", "cat")] == [2, 2, 1]
    sessions = site.query("SELECT pageview_count AS n FROM sessions ORDER BY started_at")
    assert [int(row["n"]) for row in sessions] == [1, 2, 1, 1, 1, 3, 1]
    totals = site.report("traffic", "--days", "2")["current"]
    assert (totals["visitors"], totals["views"], totals["sessions"]) == (4, 10, len(sessions))
    listed = site.request("POST", "persons/list", {}).json["persons"]
    assert sorted(person["distinct_ids"][0][:4] for person in listed) == ["ann", "bob", "cat", "cook"]


@pytest.mark.costly
def test_a_persons_sessions_have_only_their_own_events(site):
    def sessions(user):
        period = f"from={rfc3339(site.start)}&to={rfc3339(site.start + 5 * 3600)}"
        found = site.call("get-person-sessions", f"persons/sessions?distinct_id={user}&{period}", 200)["sessions"]
        return [(session["event_count"], session["referring_domain"]) for session in found]

    site.visit(HOME, 1, **came_from("www.google.com"))
    site.sign_in(HOME, 2, "ann")
    site.visit(HOME, 3, "ann", **came_from("shop.example"))
    site.visit(HOME, 100, "ann", **came_from("www.bing.com"))
    site.visit(HOME, 200, "ann", **came_from("$direct"))
    site.settle()
    assert sessions("ann") == [(1, "$direct"), (1, "www.bing.com"), (2, "")]
    day = site.find("ann")["distinct_ids"][1]
    assert sessions(day) == [(1, "www.google.com")]

    def activity(user):
        found = site.call("get-person-activity", f"persons/activity?distinct_id={user}", 200)
        times = [found[name] and found[name][:19] for name in ("first_seen", "last_seen")]
        return found["event_count"], found["session_count"], times

    def at(*minutes):
        return [rfc3339(site.start + 60 * minute)[:19] for minute in minutes]

    site.visit(TRAIN, 201, "ann")
    site.visit(TRAIN, 202, "ann", **{"$browser": "Firefox"})
    site.send({"event": "invoice", "distinct_id": "ann", "timestamp": rfc3339(site.start + 60 * 250)})
    site.settle()
    assert (activity("ann"), len(sessions("ann"))) == ((7, 4, at(2, 250)), 4)
    assert (activity(day), activity("nobody")) == ((1, 1, at(1, 1)), (0, 0, [None, None]))


@pytest.mark.costly
def test_a_visit_continues_on_another_network_but_not_in_another_browser(site):
    chrome, safari = {"$browser": "Chrome", "$os": "Linux"}, {"$browser": "Mobile Safari", "$os": "iOS"}
    site.visit(HOME, 1, **chrome, **came_from("www.google.com"))
    site.sign_in(HOME, 2, "ann", **chrome)
    site.visit(OFFICE, 3, **chrome, **came_from("www.bing.com"))  # a stranger with the same browser
    site.visit(OFFICE, 4, **chrome)
    site.visit(TRAIN, 5, "ann", **chrome, **came_from("checkout.stripe.com"))
    site.visit(TRAIN, 6, "ann", "purchase", **chrome)
    site.visit(TRAIN, 7, "ann", **safari, **came_from("$direct"))
    site.visit(TRAIN, 40, "ann", **chrome, **came_from("$direct"))
    expected = [(2, "www.google.com"), (2, "www.bing.com"), (1, "$direct"), (1, "$direct")]
    for condition, count in ("1", 4), (f"started_at < toDateTime({site.start + 120})", 1):
        rows = site.query(f"SELECT pageview_count AS n, referring_domain FROM sessions WHERE {condition} "
                          "ORDER BY started_at")
        assert [(int(row["n"]), row["referring_domain"]) for row in rows] == expected[:count]

    def ask(kind, **request):
        return site.call(f"get-{kind}", kind, 200, {"days": 2, **request})

    assert [ask("traffic")["current"][name] for name in ("visitors", "sessions")] == [2, 4]
    (source,) = ask("trend", event="purchase", breakdown="$session_referrer")["totals"]
    assert source["value"] == "Google"
    for page, following in ("/1", "/5"), ("/3", "/4"):
        report = ask("traffic", filters={"page": page}, lists=["next_pages"])
        assert (report["current"]["sessions"], [row["value"] for row in report["next_pages"]]) == (1, [following])


@pytest.mark.costly
def test_a_list_names_a_user_only_for_their_own_event(site):
    def listed(kind, **request):
        persons = site.call(f"get-{kind}", kind, 200, {"days": 2, "list_persons": True, **request})["persons"]
        return [(person["distinct_id"], person["email"], person["person_id"]) for person in persons]

    site.visit(OFFICE, 1)
    site.sign_in(OFFICE, 2, "ann", **{"$set": {"email": "ann@example.com"}})
    site.visit(OFFICE, 3, "ann", "signup")
    site.visit(OFFICE, 4, name="apply")  # a colleague
    site.visit(HOME, 130)
    site.sign_in(HOME, 131, "ann")
    site.visit(HOME, 132, "ann", "export")
    site.settle()
    person = site.find("ann")
    ann = [("ann", "ann@example.com", person["person_id"])]
    office, home = ([(day, "", site.person_id(day))] for day in person["distinct_ids"][1:])

    assert [listed("trend", event=name) for name in ("signup", "apply", "$pageview")] == [ann, office, home]
    assert listed("trend") == ann
    for more in {}, {"breakdown": "$host", "value": "shop.example"}:
        assert listed("funnel", steps=["$pageview", "signup"], **more) == ann
        assert listed("funnel", steps=["signup", "apply"], **more) == office
        assert listed("funnel", steps=["signup", "apply", "$pageview"], **more) == home
        assert listed("funnel", steps=["signup", "apply", "export"], step=2, **more) == ann
    assert listed("retention", event="signup", return_event="apply") == ann
    assert listed("retention", event="apply", return_event="export") == office
    for name, expected in ("export", ann), ("$pageview", home):
        hours = (site.start + 60 * (132 if name == "export" else 130)) // 3600 - (site.start + 180) // 3600
        assert listed("retention", event="signup", return_event=name, interval="hour", returned=hours) == expected


@pytest.mark.costly
def test_a_rebuild_and_an_import_in_any_order_give_the_same_persons(site):
    expected = two_users_and_a_household(site)
    site.settle()
    site.cli("rebuild", "--yes")
    assert site.views_by_person() == expected
    for order in "ASC", "DESC":
        rows = site.server.cli("query", site.name, f"SELECT * FROM events ORDER BY timestamp {order}",
                               "--format", "ndjson", check=0).stdout
        copy = new_site(site.server)
        site.server.cli("import", "--project", copy.name, "-", input=rows, check=0)
        assert copy.views_by_person() == expected


@pytest.mark.costly
def test_an_erasure_takes_the_days_that_the_user_has_claimed(site):
    two_users_and_a_household(site)
    site.settle()
    rows = site.server.cli("query", site.name, "SELECT * FROM events", "--format", "ndjson", check=0).stdout
    site.cli("erase", "ann", "bob", "--no-physical", "--yes")
    assert site.views_by_person() == [[31], [60]]
    site.server.cli("import", "--project", site.name, "-", input=rows, check=0)
    site.cli("rebuild", "--yes")
    assert site.views_by_person() == [[31], [60]]


@pytest.mark.costly
def test_consent_joins_the_day_with_the_cookie_and_later_with_the_user(site):
    def named_only_by_aliases():
        site.settle()
        (listed,) = site.call("list-persons", "persons/list", 200, {})["persons"]
        return [person.get("alias_only") for person in (listed, site.find(COOKIE))]

    site.visit(HOME, 1)
    site.visit(HOME, 2, COOKIE, "$create_alias", alias=DAILY)
    site.visit(HOME, 3, COOKIE)
    assert named_only_by_aliases() == [True, True]
    site.visit(TRAIN, 100, COOKIE)
    site.sign_in(TRAIN, 101, "ann", COOKIE)
    site.visit(TRAIN, 102, "ann")
    assert named_only_by_aliases() == [None, None]
    for _ in range(2):
        assert (site.views_by_person(), site.refusals()) == ([[1, 3, 100, 102]], [])
        assert [int(row["n"]) for row in site.query("SELECT pageview_count AS n FROM sessions")] == [2, 2]
        site.cli("rebuild", "--yes")
    site.sign_in(HOME, 110, "bob")
    assert (site.views_by_person(), site.refusals()) == ([[1, 3, 100, 102]], [])

    export = re.search(r'"([^"]*)" >u42.csv', (ROOT / "docs/guides/cookieless.md").read_text())[1]
    assert [row["distinct_id"] for row in site.query(export.replace("u42", "ann"))] == [COOKIE] * 3 + ["ann"] * 2


@pytest.mark.costly
def test_nobody_claims_the_day_of_another_address(site):
    site.visit(HOME, 1)
    (row,) = site.query("SELECT distinct_id FROM events")
    site.sign_in(TRAIN, 2, "eve", **{"$ip": HOME})
    site.sign_in(TRAIN, 3, "eve", headers={"CF-Connecting-IP": HOME})
    site.sign_in(TRAIN, 4, "eve", row["distinct_id"])
    assert row["distinct_id"] not in site.find("eve")["distinct_ids"]
    assert [refusal["reason"] for refusal in site.refusals()] == ["placeholder_id"]

    # An operator has given the day to Ann, so it has no claim that a second user could undo.
    site.sign_in(OFFICE, 5, "ann")
    site.cli("merge", "--from", site.person_id(row["distinct_id"]), "--into", site.find("ann")["person_id"], "--yes")
    site.visit(HOME, 6, COOKIE, "$create_alias", alias=DAILY)
    assert COOKIE not in site.find("ann")["distinct_ids"]


@pytest.mark.costly
def test_a_view_lasts_until_its_last_page_leave(site):
    for minute, name, path in [(0, "$pageview", "/a"), (1, "$pageleave", "/a"), (5, "$pageleave", "/a"),
                               (6, "$pageview", "/b"), (8, "$pageleave", "/b")]:
        site.visit(HOME, minute, name=name, **{"$pathname": path})
    times = site.report("traffic", "--days", "2", "--lists", "page_times")["page_times"]
    assert {row["value"]: row["seconds"] for row in times} == {"/a": 300, "/b": 120}


@pytest.mark.costly
def test_reports_that_need_lasting_ids_say_whom_they_leave_out(site):
    def retention(**more):
        site.settle()
        report = site.call("get-retention", "retention", 200, {"days": 2, "event": "$pageview", **more})
        return sum(row["persons"] for row in report["cohorts"]), report["hint"]

    def funnel(**more):
        body = {"days": 2, "steps": ["$pageview", "$identify"], **more}
        report = site.call("get-funnel", "funnel", 200, body)
        return sum(row["persons"] for row in report["steps"] if row["step"] == 1), report["hint"]

    def left_out(number):
        return (f"visitors without a stored ID cannot be recognised again, so the table leaves out their daily IDs: "
                f"{number}; the site script's identify and remember give lasting IDs")

    site.visit(TRAIN, 60)
    assert retention() == (0, left_out(1))
    two_users_and_a_household(site)
    assert retention() == retention(breakdown="$browser") == (3, left_out(1))
    once_a_day = "visitors without a stored ID count once a day"
    assert funnel() == (4, once_a_day)
    unknown = "their views before the day of a sign-in are not known"
    assert funnel(breakdown="$first_channel") == (4, f"{once_a_day}; {unknown}")
    site.sign_in(TRAIN, 61, "dan")
    site.settle()
    assert (retention(), funnel()) == ((4, None), (4, None))

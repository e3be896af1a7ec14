"""Traffic, trends, funnels, retention and the search for persons, against answers worked out in Python."""
import datetime as dt
import json
import re
from urllib.parse import quote
from zoneinfo import ZoneInfo

import pytest
import sample_visits
from access_kit import tool_call, unpack
from both_engines import EAGER, engines, serving
from mutation_client import Client
from sample_visits import ODD, Sample
from analysis_kit import ALL, SAMPLE, analyze, check, send

BERLIN = {"from": "2025-03-24", "to": "2025-04-08", "timezone": "Europe/Berlin"}
slow = pytest.mark.slow


@pytest.fixture(scope="module", params=engines(slow))
def client(request):
    with serving(request.param, "--query-table", "on", "--slow-query-ms", "0",
                 env=EAGER) as server:
        client, other = Client(server), Client(server)
        client.empty, client.recent, client.cookieless = Client(server), Client(server), Client(server)
        server.allow_queries()
        send(other, Sample(seed=2, people=30))
        send(client, SAMPLE)
        server.settle()
        yield client


@pytest.mark.parametrize("request_", [
    BERLIN,
    {"from": "2025-04-05", "to": "2025-04-07", "timezone": "Australia/Sydney", "interval": "hour", "limit": 2},
    {**BERLIN, "filters": {"page": "/" + ODD, "campaign": ODD, "event": "purchase"}},
    {**BERLIN, "filters": {"entry_page": ["/", "Home"], "exit_page": {"is_not": "/"}, "event": {"is_not": "purchase"}},
     "person_filters": {"tier": {"is_not": "team"}}},
    {**BERLIN, "filters": {"host": {"contains": ".EXAMPLE", "is_not": "b.example"}, "channel": ["paid", "direct"],
                           "page": {"starts_with": ["/d", "/it's"]}, "referrer": {"not_contains": "news"}}},
    {"from": "2025-04-01", "to": "2025-04-30", "filters": {"channel": "paid", "event": "invoice"}},
    pytest.param({**BERLIN, "interval": "week", "filters": {"referrer": "news.example", "device": "Mobile"}},
                 marks=slow),
    pytest.param({**ALL, "interval": "month", "timezone": "Pacific/Kiritimati", "filters": {"event": "invoice"}},
                 marks=slow),
])
def test_traffic(client, request_):
    check(client, "traffic", request_)


@pytest.mark.parametrize("request_", [
    {"from": "2025-03-29", "to": "2025-03-31", "timezone": "Europe/Berlin", "interval": "hour"},
    {**ALL, "timezone": "America/New_York", "event": "$pageview", "breakdown": "plan", "limit": 3},
    {**ALL, "timezone": "Asia/Kathmandu", "interval": "week", "filters": {ODD: "true"}, "breakdown": "$pathname"},
    {**ALL, "interval": "week", "event": "purchase", "sum": "revenue", "person_breakdown": "tier",
     "filters": {"plan": {"is_not": ["3", ""]}}},
    {**ALL, "interval": "month", "breakdown": "$page", "person_filters": {"email": {"contains": "person1"}}},
    {**BERLIN, "breakdown": "$session_referrer"},
    {**ALL, "interval": "month", "sum": "revenue", "breakdown": "$session_campaign", "rank_by": "sum", "limit": 1},
    {**ALL, "interval": "month", "sum": "revenue", "breakdown": "$page", "rank_by": "mean", "limit": 3},
    {**ALL, "interval": "month", "breakdown": "$session_source", "rank_by": "events", "limit": 1},
    *(pytest.param({**days, "timezone": zone, "interval": interval}, marks=slow)
      for zone in ("UTC", "America/Santiago", "America/New_York", "Asia/Kolkata", "Pacific/Pago_Pago")
      for interval, days in {"hour": {**ALL, "to": "2025-04-09"}, "day": ALL, "month": ALL}.items()),
])
def test_trend(client, request_):
    check(client, "trend", request_)


@pytest.mark.parametrize("request_", [
    {**BERLIN, "steps": ["$pageview", "signup", "invoice"], "breakdown": "plan"},
    {**ALL, "steps": ["$pageview", "$pageview", "purchase", "$pageview"], "window_seconds": 1800,
     "filters": {"plan": "pro"}},
    {**ALL, "steps": ["$pageview", "$pageview"], "step_filters": [{}, {"$pathname": "/pricing"}],
     "window_seconds": 900},
    {**ALL, "steps": ["signup", "invoice"], "breakdown": "$session_channel", "filters": {"plan": "pro"}},
    {**ALL, "steps": ["$pageview"] * 3, "list_dropped": True, "person_breakdown": "tier", "limit": 4,
     "step_filters": [{"$page": "/"}, {"$page": ["/pricing", "/docs"]}, {"$page": {"is_not": "/docs"}}]},
])
def test_funnel(client, request_):
    check(client, "funnel", request_)


@pytest.mark.parametrize("request_", [
    BERLIN,
    {**ALL, "timezone": "America/New_York", "interval": "week", "event": "signup", "return_event": "$pageview",
     "breakdown": "plan", "limit": 2},
    {**BERLIN, "event": "purchase", "breakdown": "$session_medium"},
    {**BERLIN, "cohort": "first_ever", "event": "$pageview", "person_breakdown": "tier"},
    {**BERLIN, "cohort": "first_ever", "interval": "week", "filters": {"plan": "pro"}},
    pytest.param({**ALL, "interval": "month", "event": "purchase", "filters": {"plan": "3"}}, marks=slow),
])
def test_retention(client, request_):
    check(client, "retention", request_)


def test_a_project_has_a_default_time_zone(client):
    def set_zone(zone, **more):
        return client.request("PATCH", f"/api/v1/projects/{client.name}", {"timezone": zone, **more})

    def points(**zone):
        return analyze(client, "trend", {**ALL, **zone})["points"]

    in_utc, in_tokyo = points(), points(timezone="Asia/Tokyo")
    assert in_utc != in_tokyo
    try:
        assert set_zone("Asia/Tokyo").json["timezone"] == "Asia/Tokyo"
        for wrong in ("Asia/Tokio", "Asia", "../UTC", "UTC'"):
            assert set_zone(wrong).status == 400, wrong
        assert set_zone("Europe/Berlin", dry_run=True).status == 200
        assert points() == in_tokyo and points(timezone="UTC") == in_utc
        assert "Asia/Tokyo" in client.server.cli("project", "show", client.name, check=0).stdout
        assert "Asia/Tokyo" in client.server.cli("analyze", "trend", client.name, "--json", check=0).stdout
        viewer = client.request("GET", "/api/v1/session", None, client.key("reports:read"))
        assert viewer.json["project_timezone"] == "Asia/Tokyo"
    finally:
        client.server.cli("project", "set", client.name, "--timezone", "", check=0)
    assert points() == in_utc and "timezone" not in client.request("GET", f"/api/v1/projects/{client.name}").json


def test_exclusions_apply_to_every_report_and_change_no_event(client):
    def exclude(rules, status=200):
        response = client.request("PATCH", f"/api/v1/projects/{client.name}", {"exclude": rules})
        assert response.status == status, response.body
        return response.json

    def shown(scope):
        return client.request("GET", "/api/v1/projects", None, client.key(scope)).json["projects"][0].get("exclude")

    rules = {"hosts": {"is_not": ["a.example", "b.example"]}, "paths": {"is": "/" + ODD, "starts_with": "/d"},
             "persons": {"email": {"starts_with": "Person1"}, "tier": "{{x}}"}}
    left = sample_visits.without(SAMPLE.events, rules)
    try:
        assert exclude(rules)["exclude"] == shown("query:read") == rules and shown("history:read") is None
        for kind, request in (("traffic", BERLIN), ("trend", {**ALL, "breakdown": "plan"}), ("retention", BERLIN),
                              ("funnel", {**ALL, "steps": ["$pageview", "$pageview"]})):
            assert check(client, kind, request, left)["exclusions"] == ["hosts", "paths", "persons"]
        traffic = analyze(client, "traffic", BERLIN)  # its `sql` applies them to the events, as in a small project
        rows = client.call("query-events", "query", 200, {"sql": traffic["sql"]})["data"]
        assert [(row["amount"], row["session_count"], row["event_count"]) for row in rows
                if row["list"] == "current"] == [
            (point["views"], point["sessions"], point["events"])
            for point in (traffic["current"], *traffic["current"]["series"])]
        assert analyze(client.empty, "trend", {})["exclusions"] == []
        count = client.call("query-events", "query", 200, {"sql": "SELECT count() AS n FROM events"})
        assert count["data"] == [{"n": len(SAMPLE.events)}]
        for wrong, cause in (({"host": "x"}, "only hosts"), ({"persons": "x"}, "profile values"),
                             ({"paths": {"like": "x"}}, "operator"), ({"paths": "x" * 9000}, "8192 bytes"),
                             ({"paths": "/admin/*"}, "starts_with"),
                             *(({"hosts": host}, "lower case") for host in ("a:3000", "https://a", "A", "*.a"))):
            assert cause in exclude(wrong, 400)["message"]
        assert "localhost" in client.server.cli(
            "project", "set", client.name, "--exclude", '{"hosts":"localhost"}', check=0).stdout
        check(client, "trend", ALL, sample_visits.without(SAMPLE.events, {"hosts": "localhost"}))
        exclude({"hosts": "x", "paths": "docs"})
        check(client, "trend", ALL, sample_visits.without(SAMPLE.events, {"paths": ["docs", "/docs"]}))
        rules = {"paths": {"starts_with": [*(f"/ricing{n}" for n in range(97)), "icing", "/do", "/" + "x" * 300]}}
        exclude(rules)
        for kind, request in (("traffic", {"filters": {"channel": "paid"}}),
                              ("trend", {"breakdown": "$session_channel"}),
                              ("trend", {"breakdown": "$session_channel", "filters": {"plan": "pro"}})):
            check(client, kind, BERLIN | request, sample_visits.without(SAMPLE.events, rules))
        assert "exclusions apply: paths" in client.server.cli("analyze", "trend", client.name, check=0).stderr
    finally:
        assert "exclude" not in exclude({})


def test_the_returned_sql_runs_as_it_is(client):
    response = analyze(client, "trend", {**ALL, "interval": "month", "filters": {"plan": ODD}})
    rows = client.call("query-events", "query", 200, {"sql": response["sql"]})["data"]
    assert [row["event_count"] for row in rows] == [row["events"] for row in response["totals"] + response["points"]]
    assert analyze(client, "trend", {**ALL, "event": "\0' OR 1 = 1 OR '"})["totals"][0]["events"] == 0


def test_a_project_without_events_gets_zeros_up_to_today(client):
    zone = "Pacific/Kiritimati"
    before = dt.datetime.now(ZoneInfo(zone)).date()
    traffic = analyze(client.empty, "traffic", {"timezone": zone})
    assert traffic["current"]["to"] in (str(before), str(before + dt.timedelta(1)))
    assert [point["events"] for period in ("current", "previous") for point in traffic[period]["series"]] == [0] * 60
    assert traffic["pages"] == traffic["events"] == []
    assert [point["persons"] for point in analyze(client.empty, "trend", {"days": 2})["points"]] == [0, 0]
    assert [step["percent"] for step in analyze(client.empty, "funnel", {"steps": ["a", "b"]})["steps"]] == [0, 0]
    assert analyze(client.empty, "retention", {"from": str(before)})["cohorts"] == []


def test_a_running_period_is_compared_with_the_same_part_of_the_one_before(client):
    now = dt.datetime.now(dt.UTC)
    zone = f"Etc/GMT{now.hour - 12:+d}"  # where it is noon
    batch = [{"event": "$pageview", "distinct_id": "u", "timestamp": (now - dt.timedelta(hours=hours)).isoformat()}
             for hours in (1, 23, 25, 47, 49)]
    assert client.recent.request("POST", "/batch", {"api_key": client.recent.token, "batch": batch}).status == 200
    client.recent.settle()
    yesterday = str(now.astimezone(ZoneInfo(zone)).date() - dt.timedelta(1))

    def views(**request):
        traffic = analyze(client.recent, "traffic", {"timezone": zone, **request})
        return traffic["current"]["views"], traffic["previous"]["views"], traffic["previous"]["until"]

    today, before, until = views(days=1)
    assert (today, before) == (1, 1) and until.startswith(f"{yesterday} 1")
    assert views(days=2)[:2] == (3, 1)
    cohorts = analyze(client.recent, "retention", {"timezone": zone, "days": 3})["cohorts"]
    assert [(cohort["returned"], cohort["ended"]) for cohort in cohorts] == [([1, 1, 1], 2)]
    assert f"until {yesterday}" in client.server.cli(
        "analyze", "traffic", client.recent.name, "--days", "1", "--timezone", zone, check=0).stdout
    assert views(days=1, to=yesterday) == (2, 2, None)


def test_the_live_visitors_of_a_cookieless_site(client):
    def view(browser, seconds, path):
        time = dt.datetime.now(dt.UTC) - dt.timedelta(seconds=seconds)
        return {"event": "$pageview", "distinct_id": "$posthog_cookieless", "timestamp": time.isoformat(),
                "properties": {"$cookieless_mode": True, "$raw_user_agent": browser, "$host": "a.example",
                               "$pathname": path, "$ip": "192.0.2.1"}}

    site, zone = client.cookieless, f"Etc/GMT{dt.datetime.now(dt.UTC).hour - 12:+d}"
    client.server.cli("project", "set", site.name, "--cookieless", check=0)
    batch = [view("one", 660, "/"), view("one", 0, "/last"), view("two", 600, "/")]
    assert site.request("POST", "/batch", {"api_key": site.token, "batch": batch}).status == 200
    site.settle()
    report = analyze(site, "traffic", {"timezone": zone, "days": 1})
    assert (report["live_visitors"], report["current"]["visitors"], report["current"]["bounce_rate"]) == (1, 2, 0.5)
    assert report["current"]["session_seconds"] == pytest.approx(330, abs=1)
    assert [row["value"] for row in report["entry_pages"] + report["exit_pages"]] == ["/", "/", "/last"]
    assert analyze(site, "traffic", ALL)["live_visitors"] is None


@pytest.mark.parametrize("kind, request_, cause", [
    ("trend", {"from": "2025-02-30"}, "from must be a date"),
    ("trend", {"to": "2025-03-01'"}, "to must be a date"),
    ("trend", {"from": "2025-03-02", "to": "2025-03-01"}, "first day is after the last day"),
    ("trend", {"from": "2099-01-01"}, "first day is in the future"),
    ("trend", {"from": "2005-03-02", "to": "2025-03-01"}, "must span"),
    ("trend", {"from": "2025-03-02", "days": 3}, "either from or days"),
    ("trend", {"days": 60, "interval": "hour"}, "more than 1000 hours"),
    ("trend", {"timezone": "UTC' AS zone, '"}, "timezone must be"),
    ("trend", {"timezone": "../../etc/passwd"}, "timezone must be"),
    ("trend", {"timezone": "Berlin"}, "unknown time zone Berlin; use a name such as Europe/Berlin"),
    ("trend", {"filters": {"plan": 3}}, "must be a string"),
    ("trend", {"filters": {"plan": []}}, "list must not be empty"),
    ("trend", {"filters": {"plan": ["x"] * 101}}, "at most 100 values"),
    ("trend", {"filters": {"plan": {"contains": ""}}}, "contains must not be empty"),
    ("trend", {"person_filters": {"plan": {"not": "x"}}}, "operator must be is, is_not"),
    ("trend", {"breakdown": "plan", "person_breakdown": "plan"}, "only one breakdown"),
    ("trend", {"filters": {"$session_channel": "paid"}}, "a breakdown, but not a filter"),
    ("trend", {"rank_by": "mean"}, "rank_by mean needs a property in sum"),
    ("trend", {"start": "2025-03-01"}, "start needs list_persons"),
    ("trend", {"list_persons": True, "value": "pro"}, "value needs breakdown"),
    ("trend", {"list_persons": True, "start": "1 March"}, "start must be as the report gives it"),
    ("trend", {"list_persons": True, "persons_limit": 10001}, "from 1 to 10000"),
    ("funnel", {"steps": ["a", "b"], "list_persons": True, "step": 3}, "from 1 to 2"),
    ("funnel", {"steps": ["a", "b"], "list_persons": True, "step": 1, "dropped": True}, "a step from 2 on"),
    ("traffic", {"filters": {"event": {"is": "a", "is_not": "b"}}}, "only one operator"),
    ("traffic", {"filters": {"channel": "organic"}}, "channel must be direct"),
    ("traffic", {"filters": {"plan": "pro"}}, "page, referrer"),
    ("funnel", {"steps": ["a"]}, "2 to 10"),
    ("funnel", {"steps": ["a", "b"], "step_filters": [{}]}, "one object for each step"),
    ("retention", {"days": 101}, "more than 100 days"),
])
def test_bad_input_names_its_cause(client, kind, request_, cause):
    assert cause in analyze(client, kind, request_, 400)["message"]


def test_persons_are_found_by_id_or_email(client):
    def search(text, project=client):
        return project.call("search-persons", f"persons/search?text={quote(text)}", 200)["persons"]

    known = sorted({event.person for event in SAMPLE.events if event.name == "invoice"})
    number = next(n for n in known if n > 9 and any(str(other).startswith(str(n)) for other in known if other != n))
    person, = search(f" person{number}@EXAMPLE.com")
    assert person == {"person_id": person["person_id"], "email": f"Person{number}@example.com", "name": "",
                      "is_identified": True, "distinct_ids": [f"device-{number}", f"user-{number}"],
                      "properties": next(event.profile for event in SAMPLE.events if event.person == number)}
    similar = search(f"user-{number}")
    assert similar[0] == person and len(similar) == sum(str(n).startswith(str(number)) for n in known)
    assert search(person["person_id"]) == [person]
    stranger = f"device-{max(set(range(240)) - set(known))}"
    person, = search(stranger)
    assert (person["distinct_ids"], person["is_identified"], person["properties"]) == ([stranger], False, {})
    assert search("%'") == search("example.com", client.empty) == []


def use_tool(client, tool, **arguments):
    call = tool_call(tool, project=client.name, **arguments)
    response = client.request("POST", "/mcp", call, client.key("query:read"))
    status, body = unpack(response.json["result"])
    assert status == 200, body
    return body


def test_the_mcp_tools_give_the_same_answers(client):
    for kind in ("traffic", "trend", "retention"):
        expected = getattr(sample_visits, kind)(SAMPLE.events, BERLIN)
        assert expected.items() <= use_tool(client, kind, **BERLIN, filters=None).items()
    steps = use_tool(client, "funnel", **ALL, steps=["$pageview", "invoice"])["steps"]
    assert steps[1]["persons"] == sample_visits.funnel(
        SAMPLE.events, {**ALL, "steps": ["$pageview", "invoice"]})["steps"][1]["persons"]
    assert len(use_tool(client, "person", text="example.com", limit=100)["persons"]) == min(
        100, sum(event.name == "invoice" for event in SAMPLE.events))
    assert use_tool(client, "catalog", days=36500, limit=1)["events"][0]["name"] == "$pageview"


def test_an_mcp_result_is_shortened_to_fit_and_says_so(client):
    sql = "SELECT number AS n, repeat('x', 100) AS text FROM numbers({count:UInt32})"
    assert "omitted_rows" not in use_tool(client, "sql", sql=sql, params={"count": 500})
    result = use_tool(client, "sql", sql=sql, params={"count": 5000})
    assert [row["n"] for row in result["data"]] == list(range(5000 - result["omitted_rows"]))
    assert 60_000 < len(json.dumps(result, separators=(",", ":"))) < 66_000 and result["rows"] == 5000


def test_the_commands_print_tables(client):
    def run(*words):
        return client.server.cli("analyze", *words, "--from", ALL["from"], "--to", ALL["to"], check=0).stdout

    steps = sample_visits.funnel(SAMPLE.events, {**ALL, "steps": ["$pageview", "signup"]})["steps"]
    lines = [line.split() for line in run("funnel", client.name, "--steps", "$pageview,signup").splitlines()]
    assert [line[:3] for line in lines] == [["STEP", "EVENT", "PERSONS"], *(
        [str(step["step"]), step["event"], str(step["persons"])] for step in steps)]
    text, period = run("traffic", client.name), sample_visits.traffic(SAMPLE.events, ALL)["current"]
    assert "REFERRERS" in text and "ENTRY_PAGES" in text
    assert f"current period: {period['bounce_rate'].expected:.0%} bounce rate" in text
    assert json.loads(run("retention", client.name, "--json"))["sql"].startswith("WITH")


def test_a_command_says_when_nothing_matches(client):
    def warning(kind, *words):
        period = ["--from", ALL["from"], "--to", ALL["to"]]
        return client.server.cli("analyze", kind, client.name, *words, *period, check=0).stderr

    assert warning("trend", "--event", "signup") == ""
    for words in (("trend", "--event", "Signup"), ("funnel", "--steps", "x,signup"), ("retention", "--event", "x")):
        assert "no matching events" in warning(*words)
    by_tier = warning("trend", "--event", "purchase", "--filters", '{"tier":"team"}')
    assert "exactly the event's tier (" in by_tier and "person_filters reads" in by_tier and "numeric" not in by_tier
    by_part = warning("trend", "--filters", '{"tier":{"contains":"gold"}}')
    assert "must match the event's tier (" in by_part and "numeric" not in by_part
    for kind, *words in (("trend", "--filters", '{"tier":{"gt":5}}'),
                         ("trend", "--person-filters", '{"tier":{"lt":5}}'),
                         ("funnel", "--steps", "signup,purchase", "--step-filters", '[{},{"tier":{"gte":5}}]')):
        by_number = warning(kind, *words)
        assert "never matches a text such as 1,299.00" in by_number and "match exactly" not in by_number
    assert "nothing matches the filters" in warning("traffic", "--filters", '{"page":"/Docs"}')
    assert "nobody reached step 2" in warning("funnel", "--steps", "signup,x")


@pytest.mark.parametrize("kind, request_, cause", [
    ("trend", {"event": "Signup", "breakdown": "plan"}, "no matching events"),
    ("funnel", {"steps": ["$pageview", "signup", "Invoice", "signup"], "breakdown": "plan"}, "nobody reached step 3"),
    ("funnel", {"steps": ["$pageview", "signup"], "breakdown": "plan"}, None),
    ("retention", {"event": "signup", "return_event": "Purchase"}, "nobody sent the return event"),
    ("retention", {"event": "signup", "return_event": "purchase"}, None),
    ("trend", {"event": "purchase", "breakdown": "tier"},
     "no matching event has the property tier; person_breakdown reads profile values"),
    ("trend", {"person_breakdown": "plan"}, "no matching person has the profile value plan"),
    ("retention", {"event": "x", "cohort": "first_ever"}, "nobody has their first matching event ever"),
    ("trend", {"sum": "price"}, "no matching event has a number in the property price"),
])
def test_a_misspelled_event_gets_a_hint(client, kind, request_, cause):
    hint = use_tool(client, kind, **ALL, **request_)["hint"]
    assert (hint and re.split(" in this period| within the window", hint)[0]) == cause

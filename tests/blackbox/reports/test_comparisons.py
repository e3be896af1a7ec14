"""Numeric filters and trends of several events, against counts worked out in Python."""
import json

import pytest
import sample_visits
from both_engines import EAGER, engines, serving
from mutation_client import Client
from analysis_kit import ALL, analyze, check, send

pytestmark = pytest.mark.costly
SAMPLE = sample_visits.Sample(seed=3, people=120)
MONTHS = ALL | {"interval": "month"}
AT = "2025-03-10T12:00:00Z"
NUMBERS = [100, 100.0, "100", "100.00", "1e2", 100.01, 99.99, 1.14, "1.140", 0, -5, "-0.5", 2 ** 40]
OTHERS = [None, "", "free", "1,299.00", "$5", "12 EUR", "inf", "NaN", "-", ".", "+", "e", "E5", "1e", "2025-03-01",
          True, [7], {"a": 7}]


@pytest.fixture(scope="module", params=[*engines(pytest.mark.slow), pytest.param("shards", marks=pytest.mark.slow)])
def client(request):
    with serving(request.param, "--query-table", "on", env=EAGER) as server:
        client = Client(server)
        client.shop, client.named = shop, named = Client(server), Client(server)
        server.allow_queries()
        shop.call("add-property-column", "columns", 202, {"property": "in_column"})
        send(client, SAMPLE)
        orders = [{"event": "order", "distinct_id": f"u{n}", "timestamp": AT,
                   "properties": {"amount": value, "in_column": value, "$set": {"seats": value}}}
                  for n, value in enumerate(NUMBERS + OTHERS)]
        orders.append({"event": "order", "distinct_id": "no profile", "timestamp": AT})
        assert shop.request("POST", "/batch", {"api_key": shop.token, "batch": orders}).status == 200
        calls = [{"type": kind, "event" if kind == "track" else "name": name, "userId": "u", "timestamp": AT,
                  "context": {"page": {"path": path}}}
                 for kind, name, path in [("page", "/reset/SECRET", "/reset/1"), ("page", "Pricing", "/pricing"),
                                          ("screen", "SECRET", "/app"), ("track", "click", "/SECRET")]]
        assert named.request("POST", "/v1/batch", {"writeKey": named.token, "batch": calls}).status == 200
        server.settle()
        yield client


def totals(site, key=None, **request):
    report = site.call("get-trend", "trend", 200, MONTHS | request, key)
    return {row["value"]: row["events"] for row in report["totals"]}


def configure(site, **settings):
    return site.request("PATCH", f"/api/v1/projects/{site.name}", settings)


@pytest.mark.parametrize("kind, request_", [
    ("trend", {"event_breakdown": True, "rank_by": "events", "limit": 6}),
    ("trend", {"event_breakdown": True, "events": ["$pageview", "signup", "$exception", sample_visits.ODD, "{{x}}"]}),
    ("trend", {"event_breakdown": True, "events": ["$screen", "purchase", "$exception"], "sum": "revenue"}),
    ("trend", {"event_breakdown": True, "filters": {"plan": {"gte": 3}}}),
    ("trend", {"event_breakdown": True, "event": "$pageview"}),
    ("trend", {"events": ["signup", "purchase"], "event_breakdown": False}),
    ("trend", {"events": ["signup", "$pageview"], "breakdown": "$page"}),
    ("trend", {"events": ["invoice"], "breakdown": "$session_channel"}),
    ("trend", {"filters": {"revenue": {"gt": 5, "lte": "19.99"}}, "sum": "revenue"}),
    ("funnel", {"steps": ["$pageview", "purchase"], "step_filters": [{}, {"revenue": {"lt": 7.5}}]}),
    ("funnel", {"steps": ["$pageview", "$pageview"], "filters": {"plan": {"gt": 0}}}),
    ("retention", {"filters": {"plan": {"lte": 3}}, "interval": "week", "cohort": "first_ever"}),
])
def test_reports_equal_an_independent_count(client, kind, request_):
    check(client, kind, ALL | request_, SAMPLE.events)


@pytest.mark.parametrize("test", [{"gt": 100}, {"gte": "100"}, {"lt": 100}, {"lte": -0.5}, {"gte": 1.14, "lte": 1.14}])
def test_only_numbers_match(client, test):
    expected = sum(all(sample_visits.outcomes(test, str(value))) for value in NUMBERS)
    for request in ({"filters": {"amount": test}}, {"filters": {"in_column": test}},
                    {"person_filters": {"seats": test}}):
        assert totals(client.shop, **request) == {None: expected}, request


def test_profiles_are_compared_in_traffic_lists_and_exclusions(client):
    shop, small = client.shop, {"seats": {"lt": 1}}
    assert analyze(shop, "traffic", MONTHS | {"person_filters": small})["current"]["events"] == 3
    listed = shop.server.cli("person", "list", shop.name, "--filters", json.dumps(small), "--json", check=0)
    assert listed.stdout.count('"person_id"') == 3
    try:
        assert configure(shop, exclude={"persons": {"seats": {"lt": 1, "gt": 100}}}).status == 200
        assert totals(shop) == {None: len(NUMBERS + OTHERS) + 1 - 5}
    finally:
        configure(shop, exclude={})


def test_the_session_table_compares_numbers(client):
    above = {"gt": -1}
    assert totals(client, filters={"utm_campaign": above, "$page": above}) == {None: 0}
    filters = dict.fromkeys(["page", "campaign", "referrer", "event", "exit_page"], above)
    assert analyze(client, "traffic", MONTHS | {"filters": filters})["current"]["events"] == 0
    assert "failed on the session table" not in client.server.log


def test_a_viewer_learns_no_name_or_page_from_several_events(client):
    site, key = client.named, client.named.key("reports:read")
    assert totals(site, key, event_breakdown=True) == {"$pageview": 2, "$screen": 1, "click": 1}
    assert totals(site, key, events=["$pageview", "click", "$screen"], breakdown="$page") == {
        "/reset/1": 1, "/pricing": 1, "/app": 1, "": 1}
    assert configure(site, page_groups=["/reset/:token"]).status == 200
    guess = {"events": ["/reset/SECRET", "Pricing", "$pageview"], "event_breakdown": True}
    assert totals(site, key, **guess) == {"Pricing": 1, "$pageview": 1}
    assert totals(site, key, events=["/reset/SECRET"]) == {None: 0}
    assert totals(site, **guess) == {"Pricing": 1, "/reset/SECRET": 1}


def test_the_command_a_saved_report_and_a_list_of_persons(client):
    request = MONTHS | {"events": ["signup", "purchase", "singup"], "event_breakdown": True}
    cli = client.server.cli
    direct = cli("analyze", "trend", client.name, "--from", ALL["from"], "--to", ALL["to"], "--interval", "month",
                 "--events", "signup,purchase,singup", "--event-breakdown", "--format", "csv", check=0)
    assert '"signup"' in direct.stdout and '"purchase"' in direct.stdout and "1 of the 3 names" in direct.stderr
    cli("saved-report", "save", client.name, "Both", "trend", "--request", json.dumps(request), check=0)
    assert cli("saved-report", "run", client.name, "Both", "--format", "csv", check=0).stdout == direct.stdout
    listed = analyze(client, "trend", request | {"list_persons": True, "value": "signup"})
    signups = sample_visits.trend(SAMPLE.events, MONTHS | {"event": "signup"})
    assert listed["persons_total"] == signups["totals"][0]["persons"]


def test_hints_explain_a_missing_series(client):
    filtered = {"events": ["purchase", "signup"], "event_breakdown": True, "filters": {"revenue": {"gt": 0}}}
    assert "the filters apply to every event" in analyze(client, "trend", MONTHS | filtered)["hint"]
    assert "event_breakdown splits" in analyze(client, "trend", MONTHS | {"breakdown": "event"})["hint"]


def test_wrong_requests_name_their_cause(client):
    for request, cause in [
            *(({"filters": {"n": {"gt": bound}}}, "gt must be one number")
              for bound in ("", "1,5", "0x10", "inf", "1e999", "1') OR ('1", "9" * 41, [1], None, True)),
            ({"events": []}, "events must"), ({"events": list(map(str, range(21)))}, "20"),
            ({"events": ["a", "a"]}, "twice"), ({"events": ["a"], "event": "b"}, "either event or events"),
            ({"event_breakdown": True, "breakdown": "plan"}, "only one breakdown")]:
        assert cause in analyze(client, "trend", request, 400)["message"]
    assert "compares numbers" in analyze(client, "traffic", {"filters": {"channel": {"lt": 1}}}, 400)["message"]
    for rules, cause in [({"hosts": {"gt": 1}}, "compares numbers"), ({"paths": {"gt": 1}}, "compares numbers"),
                         ({"persons": {"seats": {"gte": 1, "lte": 5}}}, "cannot be a range"),
                         ({"persons": {"seats": {"gte": 5, "lte": 5}}}, "cannot be a range")]:
        assert cause in configure(client, exclude=rules).json["message"]

"""Funnels that outlast their period, first visits, accounts and percentiles, against a count of a half year."""
import csv
import io
import json
from collections import Counter
from datetime import date

import pytest
from access_kit import tool_call, unpack
from analysis_kit import analyze, send
from both_engines import EAGER, serving
from half_year import DAY, FIRSTS, NOW, Count, HalfYear, figures_in, without_staff_and_localhost
from session_checks import too_many_events
from session_site import Site

pytestmark = pytest.mark.costly


def days_ago(first, last):
    return {"from": str((NOW - first * DAY).date()), "to": str((NOW - last * DAY).date()), "limit": 100}


YEAR = HalfYear(seed=1, people=600)
ALL, PAST = days_ago(185, -1), days_ago(100, 70) | {"timezone": "America/New_York"}
TRIAL = {"steps": ["trial", "paid"], "window_seconds": 30 * 86400}
SIGNUP = {"steps": ["$pageview", "export", "paid"], "window_seconds": 20 * 86400}
REVENUE = {"event": "paid", "sum": "revenue", "interval": "month"}
RENEWAL = {"event": "trial", "return_event": "paid", "interval": "month"}
ACCOUNTS = {"count_by": "$groups.company"}
OF_PERSONS = [
    ("funnel", PAST | TRIAL),
    ("funnel", ALL | TRIAL | {"breakdown": "variant"}),
    ("funnel", ALL | SIGNUP | {"breakdown": "$week", "timezone": "Asia/Tokyo"}),
    ("funnel", PAST | TRIAL | {"breakdown": "$first_channel"}),
    ("trend", PAST | REVENUE | {"breakdown": "$first_channel"}),
    ("trend", ALL | REVENUE)]
OF_ACCOUNTS = [
    ("trend", ALL | REVENUE | ACCOUNTS | {"breakdown": "$first_source"}),
    ("funnel", ALL | TRIAL | ACCOUNTS | {"breakdown": "$month"}),
    ("retention", ALL | RENEWAL | ACCOUNTS)]
OTHERS = [
    ("funnel", ALL | SIGNUP),
    ("funnel", PAST | TRIAL | {"breakdown": "$month", "filters": {"variant": "a"}}),
    ("funnel", PAST | {"steps": ["export", "export"], "window_seconds": 10 * 86400, "breakdown": "$week"}),
    ("funnel", PAST | TRIAL | ACCOUNTS),
    *(("trend", PAST | {"event": "trial", "interval": "week", "breakdown": name}) for name in FIRSTS[1:]),
    ("retention", ALL | RENEWAL | {"breakdown": "$first_referrer"}),
    ("trend", PAST | REVENUE | {"breakdown": "$groups.company"}),
    ("trend", ALL | ACCOUNTS | {"event": "export", "interval": "week", "sum": "rows"}),
    ("trend", ALL | {"event": "trial", "interval": "month", "filters": {"$groups.company": "firm4"}})]


@pytest.fixture(scope="module", params=["embedded", *(
    pytest.param(engine, marks=pytest.mark.slow) for engine in ("external", "shards"))])
def site(request):
    with serving(request.param, "--query-table", "on", "--slow-query-ms", "0", env=EAGER) as server:
        site = Site(server)
        server.allow_queries()
        send(site, YEAR)
        server.settle()
        yield site
        assert "failed on the session table" not in server.log


def check(site, kind, request, events=YEAR.events, share=1):
    response, expected = analyze(site, kind, request), getattr(Count(events, request), kind)()
    assert expected and response["sample_share"] == 1 / share
    assert figures_in(kind, response, share) == expected, (kind, request)
    return response


def listed(site, kind, request):
    found = analyze(site, kind, request | {"list_persons": True, "persons_limit": 1000})["persons"]
    return sorted(person["distinct_id"].replace("device", "user") for person in found)


@pytest.mark.parametrize("kind, request_", OF_PERSONS + OF_ACCOUNTS + OTHERS)
def test_each_figure_equals_the_count(site, kind, request_):
    check(site, kind, request_)


def test_exclusions_also_decide_the_first_view_and_an_accounts_events(site):
    def exclude(rules):
        assert site.request("PATCH", f"/api/v1/projects/{site.name}", {"exclude": rules}).status == 200

    exclude({"hosts": "localhost", "persons": {"staff": "True"}})
    try:
        for kind, request in OF_PERSONS[2:5] + OF_ACCOUNTS:
            check(site, kind, request, without_staff_and_localhost(YEAR.events))
    finally:
        exclude({})


@pytest.mark.slow
def test_a_sample_scales_counts_but_no_percentile_and_never_splits_accounts(site):
    """Only common events are sampled. With inflated parts, those are Segment's pages and all events together."""
    threads = sum(map(int, site.sql("SELECT getSetting('max_threads')").split()))
    everything = ALL | {"sum": "rows", "interval": "month", "breakdown": "$first_channel"}
    with site.inflated(20 * too_many_events(threads) // len(YEAR.events)):
        for kind, request in ("trend", everything), ("funnel", ALL | SIGNUP | {"breakdown": "$month"}):
            share, persons = 1 / analyze(site, "trend", ALL)["sample_share"], listed(site, "trend", ALL)
            assert share > 1
            check(site, kind, request, [event for event in YEAR.events if event.person in persons], share)
            check(site, kind, request | ACCOUNTS)


def test_the_open_are_listed_apart_from_those_who_dropped_off(site):
    def persons(request, wanted):
        return sorted({who for who, *attempt in Count(YEAR.events, request).attempts() if wanted(*attempt)})

    request = days_ago(60, 5) | TRIAL
    ended, running = (persons(request, lambda _, level, outcome, name=name: (level, outcome) == (1, name))
                      for name in ("dropped", "open"))
    assert len(ended) > 10 and len(running) > 10
    assert listed(site, "funnel", request | {"dropped": True}) == ended
    assert listed(site, "funnel", request | {"open": True}) == running
    assert listed(site, "funnel", request | {"open": True, "dropped": True}) == sorted(ended + running)
    assert listed(site, "funnel", request) == persons(request, lambda _, level, __: level == 2)
    assert analyze(site, "funnel", request | {"list_dropped": True})["steps"][1]["dropped_ids"] == ended
    hasty = request | {"window_seconds": 7 * 86400}
    late = persons(hasty, lambda _, level, outcome: (level, outcome) == (1, "late"))
    assert listed(site, "funnel", hasty | {"late": True}) == late != []
    recent = days_ago(5, 0) | TRIAL | {"list_persons": True, "dropped": True}
    assert "open lists them" in analyze(site, "funnel", recent)["hint"]

    weekly = PAST | SIGNUP | {"breakdown": "$week"}
    week = analyze(site, "funnel", weekly)["steps"][6]["value"]
    assert listed(site, "funnel", weekly | {"value": week, "step": 2}) == persons(
        weekly, lambda value, level, _: value == week and level >= 2)
    assert listed(site, "funnel", weekly | {"step": 2}) == persons(weekly, lambda _, level, __: level >= 2)


def test_weeks_are_in_order_and_never_cut(site):
    response = check(site, "funnel", ALL | TRIAL | {"breakdown": "$week", "limit": 2})
    weeks = [row["value"] for row in response["steps"][::2]]
    assert weeks == sorted(weeks) and len(weeks) == response["breakdown_values"] > 20


@pytest.mark.parametrize("measure", ["median", "p75"])
def test_a_percentile_ranks_a_saved_report(site, measure):
    request = ALL | {"event": "export", "sum": "rows", "interval": "month", "breakdown": "$groups.company", "limit": 3}
    site.server.cli("saved-report", "save", site.name, measure, "trend", "--request", json.dumps(request),
                    "--measure", measure, check=0)
    printed = site.server.cli("saved-report", "run", site.name, measure, "--format=csv", "--table=totals", check=0)
    totals = [row[measure].expected for (_, start), row in Count(YEAR.events, request).trend().items() if not start]
    assert [float(row[measure]) for row in csv.DictReader(io.StringIO(printed.stdout))] == sorted(totals)[:-4:-1]


def test_the_command_and_mcp_give_the_same_figures(site):
    for kind, request in OF_ACCOUNTS:
        call = tool_call(kind, project=site.name, **request)
        status, body = unpack(site.request("POST", "/mcp", call, site.key("query:read")).json["result"])
        assert status == 200 and figures_in(kind, body) == getattr(Count(YEAR.events, request), kind)()
    words = ("analyze", "funnel", site.name, "--from", ALL["from"], "--to", ALL["to"], "--steps", "trial,paid",
             "--window-seconds", "30d", "--count-by", "$groups.company")
    paid = Count(YEAR.events, ALL | TRIAL | ACCOUNTS).funnel()[None, 2]
    heading, _, row = (line.split() for line in site.server.cli(*words, check=0).stdout.splitlines())
    *_, exported = csv.DictReader(io.StringIO(site.server.cli(*words, "--format=csv", check=0).stdout))
    printed = dict(zip(map(str.lower, heading), row, strict=True))
    assert {name: int(exported[name]) for name in paid} == paid
    assert {name: int(printed[name]) for name in paid} == paid


def test_the_command_names_the_window_and_its_dropped_are_those_that_it_lists(site):
    def run(*flags):
        return site.server.cli("analyze", "funnel", site.name, "--steps", "trial,paid", "--days", "60", *flags, check=0)

    table, listing = run(), run("--list-persons", "--dropped", "--persons-limit", "1000")
    heading, _, row = (line.split() for line in table.stdout.splitlines())
    assert int(row[-3]) > 0 and int(row[-2]) > 0 and heading[-3:] == ["OPEN", "LATE", "OTHER"]
    assert int(row[heading.index("DROPPED")]) == len(listing.stdout.splitlines()) - 1 > 0
    for result in table, listing:
        assert "only within 14 days of the first; --window-seconds changes" in result.stderr
    assert "a longer window would count them" in table.stderr
    assert "longer window" not in run("--window-seconds", "366 days").stderr
    for window in "367d", "0", "1.5s", "soon":
        refused = site.server.cli("analyze", "funnel", site.name, "--steps", "a,b", "--window-seconds", window, check=2)
        assert "as in 30d" in refused.stderr
    site.server.cli("saved-report", "save", site.name, "trials", "funnel", "--request",
                    json.dumps(TRIAL | {"window_seconds": 337 * 3600}), check=0)
    saved = site.server.cli("saved-report", "run", site.name, "trials", check=0)
    assert "within 337 hours of the first; window_seconds in the saved request" in saved.stderr


@pytest.mark.parametrize("unit", ["$week", "$month"])
@pytest.mark.parametrize("period", [PAST, days_ago(120, 30), days_ago(101, 99)])
def test_an_interval_that_the_period_cuts_says_how_many_days_it_has(site, unit, period):
    def days_by_start(first, last):
        days = [first + n * DAY for n in range((last - first).days + 1)]
        return Counter(str(day - day.weekday() * DAY if unit == "$week" else day.replace(day=1)) for day in days)

    first, last = date.fromisoformat(period["from"]), date.fromisoformat(period["to"])
    covered, whole = days_by_start(first, last), days_by_start(first - 31 * DAY, last + 31 * DAY)
    steps = analyze(site, "funnel", period | SIGNUP | {"breakdown": unit})["steps"]
    assert {row["value"]: row["partial_days"] for row in steps} == {
        start: days if days < whole[start] else None for start, days in covered.items()}


def test_a_figure_lists_its_accounts(site):
    request = ALL | TRIAL | ACCOUNTS
    attempts = list(Count(YEAR.events, request).attempts())
    dropped = sorted(account for account, _, level, outcome in attempts if (level, outcome) == (1, "dropped"))
    assert listed(site, "funnel", request | {"step": 1}) == sorted(account for account, *_ in attempts)
    assert listed(site, "funnel", request | {"dropped": True}) == dropped != []
    assert analyze(site, "funnel", request | {"list_dropped": True})["steps"][1]["dropped_ids"] == dropped[:100]
    assert listed(site, "trend", ALL | REVENUE | ACCOUNTS) == sorted({
        account for event in YEAR.events if event.name == "paid" and (account := Count([], request).who(event))})
    assert listed(site, "retention", ALL | RENEWAL | ACCOUNTS) == listed(site, "funnel", request | {"step": 1})


@pytest.mark.parametrize("kind, request_, names", [
    ("trend", REVENUE, {"paid"}), ("trend", REVENUE | {"breakdown": "revenue", "limit": 1}, {"paid"}),
    ("funnel", TRIAL, {"trial", "paid"}), ("funnel", TRIAL | {"breakdown": "variant", "limit": 1}, {"trial", "paid"}),
    ("retention", RENEWAL, {"trial", "paid"})])
def test_a_report_counts_the_events_without_an_account(site, kind, request_, names):
    count = Count([], ALL | ACCOUNTS)
    expected = sum(event.name in names and not count.who(event) for event in YEAR.events)
    assert analyze(site, kind, ALL | request_ | ACCOUNTS)["events_without_account"] == expected > 0
    assert "events_without_account" not in analyze(site, kind, ALL | request_)


@pytest.mark.parametrize("more", [{}, ACCOUNTS])
def test_each_value_is_the_funnel_with_that_filter(site, more):
    def figures(rows):
        return [{name: row[name] for name in ("persons", "dropped", "open", "late", "median_seconds")} for row in rows]

    request = ALL | TRIAL | more | {"window_seconds": 14 * 86400}
    rows = analyze(site, "funnel", request | {"breakdown": "variant"})["steps"]
    assert len(rows) > 2
    for value in {row["value"] for row in rows}:
        filtered = analyze(site, "funnel", request | {"filters": {"variant": value}})["steps"]
        assert figures(row for row in rows if row["value"] == value) == figures(filtered)


def test_viewers_get_no_group_or_account(site):
    viewer = site.key("reports:read")
    for request in (ACCOUNTS, {"count_by": "$host"}, {"breakdown": "$groups.company"},
                    {"filters": {"$groups.company": "firm4"}}):
        site.call("get-funnel", "funnel", 403, TRIAL | request, viewer)
    for kind, request in OF_PERSONS[2:4]:
        response = site.call("get-funnel", kind, 200, request, viewer)
        assert figures_in(kind, response) == Count(YEAR.events, request).funnel()


def test_the_catalog_names_the_types_of_groups(site):
    events = {event["name"]: event for event in site.call("get-catalog", "catalog?days=200", 200)["events"]}
    assert events["paid"]["group_types"] == ["company", "project"]
    assert [each["name"] for each in events["paid"]["properties"]] == ["$groups", "revenue"]


@pytest.mark.parametrize("kind, request_, cause", [
    ("funnel", TRIAL | {"late": True}, "late needs list_persons"),
    ("trend", {"count_by": "$first_channel"}, "not a filter or an account"),
    ("trend", {"filters": {"$first_channel": "paid"}}, "a breakdown, but not a filter"),
    ("retention", {"breakdown": "$week"}, "takes interval"),
    ("funnel", TRIAL | {"filters": {"$month": "2025-03-01"}}, "only be a funnel's breakdown"),
    ("funnel", TRIAL | {"open": True}, "open needs list_persons"),
    ("funnel", TRIAL | {"open": True, "list_persons": True, "step": 1}, "open needs a step from 2 on"),
    ("trend", {"rank_by": "p75"}, "needs a property in sum")])
def test_bad_input_names_its_cause(site, kind, request_, cause):
    assert cause in analyze(site, kind, request_, 400)["message"]


@pytest.mark.parametrize("kind, request_, cause", [
    ("funnel", TRIAL | {"window_seconds": 86400}, "nobody reached step 2 within the window of 1 day,"),
    ("funnel", TRIAL | {"count_by": "$groups.it's"}, None),  # Segment's group has every type
    ("funnel", TRIAL | {"count_by": "firm"}, "counts for an account only if it has firm"),
    ("trend", {"count_by": "firm"}, "no matching event has the property firm")])
def test_a_hint_names_the_window_or_the_missing_property(site, kind, request_, cause):
    hint = analyze(site, kind, ALL | request_)["hint"]
    assert cause in hint if cause else hint is None

"""What becomes of those who miss a funnel's step, in stories with a known ending, and how daily IDs count."""
import csv
import datetime as dt
import io

import pytest
from access_kit import tool_call, unpack
from analysis_kit import analyze
from both_engines import EAGER, serving
from session_site import Site
from test_simulated_truths import verdicts

pytestmark = pytest.mark.costly
NOW = dt.datetime.now(dt.UTC)
OUTCOMES = ("open", "late", "other", "dropped")
ONCE_A_DAY = "visitors without a stored ID count once a day"


def days_ago(first, last):
    return {"from": str((NOW - dt.timedelta(first)).date()), "to": str((NOW - dt.timedelta(last)).date()),
            "timezone": "UTC"}


def event(name, who, days, **properties):
    return {"event": name, "distinct_id": who, "timestamp": (NOW - dt.timedelta(days)).isoformat(),
            "properties": properties}


def of_daily_id(name, visitor, days, who="$posthog_cookieless", **properties):
    """The server hashes the day of arrival, so $cookieless_extra stands in for the event's own."""
    return event(name, who, days, **properties, **{
        "$cookieless_mode": "device", "$ip": f"203.0.{visitor >> 8}.{visitor & 255}", "$host": "shop.example",
        "$raw_user_agent": "Browser", "$cookieless_extra": str(round(days))})


# The period is from 60 to 35 days ago, and the window 14 days. Each person's events, and their outcome.
STORIES = {
    "paid": ([("trial", 50), ("paid", 45)], None),
    "slow": ([("trial", 50), ("paid", 30)], "late"),
    "gone": ([("trial", 50)], "dropped"),
    "in a new trial": ([("trial", 50), ("trial", 4)], "other"),
    "gone twice": ([("trial", 50), ("trial", 20)], "dropped"),
    "paid in a new trial": ([("trial", 50), ("trial", 4), ("paid", 2)], "late"),
    "paid a second before": ([("paid", 50 + 1 / 86400), ("trial", 50)], "other"),
    "paid before the period": ([("paid", 70), ("trial", 50)], "dropped")}
NEWCOMER = [("trial", 3)]
TRIAL = days_ago(60, 35) | {"steps": ["trial", "paid"]}


@pytest.fixture(scope="module", params=["embedded", *(
    pytest.param(engine, marks=pytest.mark.slow) for engine in ("external", "shards"))])
def sites(request):
    trials = [event(name, who, days, plan="new" if days < 10 else "old", **{"$groups": {"company": who}})
              for who, (events, _) in (STORIES | {"newcomer": (NEWCOMER, None)}).items() for name, days in events]
    trials.append(event("trial", "has no company", 3))
    daily = [of_daily_id("$pageview", 1, 0.9), of_daily_id("$pageview", 2, 1.1), of_daily_id("$pageview", 3, 5),
             of_daily_id("$pageview", 4, 5), of_daily_id("$identify", 4, 4.99, "ann", **{
                 "$anon_distinct_id": "$posthog_cookieless"}), event("invoice", "ann", 4)]
    # A tenth of each variant's 300 visitors sign up. Those of control come on three days, and the others on one.
    equal = [of_daily_id(name, n, days - at / 100, variant="control" if n < 300 else "test")
             for n in range(600) for days in ((3, 4, 5) if n < 300 else (3,))
             for at, name in enumerate(["$pageview", *["signup"] * (n % 10 == 0 and days == 3)])]
    with serving(request.param, "--query-table", "on", env=EAGER) as server:
        made = {name: Site(server) for name in ("trials", "daily", "equal")}
        server.allow_queries()
        for site, batch in zip(made.values(), (trials, daily, equal), strict=True):
            assert site.request("POST", "/batch", {"api_key": site.token, "batch": batch}).status == 200
        server.settle()
        yield made
        assert "failed on the session table" not in server.log


def outcomes(site, request, value=None, step=2):
    """Each listed person's outcome. The lists must have the sizes of the figures, which must add up."""
    before, row = [row for row in analyze(site, "funnel", request)["steps"] if row["value"] == value][step - 2:step]
    assert sum(row[name] for name in (*OUTCOMES, "persons")) == before["persons"]
    found = {}
    for name in OUTCOMES:
        chosen = {"list_persons": True, "step": step, name: True} | ({} if value is None else {"value": value})
        listed = analyze(site, "funnel", request | chosen)["persons"]
        assert len(listed) == row[name], name
        found |= {person["distinct_id"]: name for person in listed}
    return found


EXPECTED = {who: outcome for who, (_, outcome) in STORIES.items() if outcome}


@pytest.mark.parametrize("more, value", [
    ({}, None), ({"count_by": "$groups.company"}, None), ({"breakdown": "plan"}, "old"),
    (days_ago(60, 0) | {"filters": {"plan": "old"}}, None), (days_ago(60, 0) | {"breakdown": "plan"}, "old")],
    ids=["persons", "accounts", "breakdown", "new start outside the filter", "new start with another value"])
def test_nobody_who_paid_or_whose_trial_runs_has_dropped_off(sites, more, value):
    assert outcomes(sites["trials"], TRIAL | more, value) == EXPECTED


def test_a_new_start_is_open_in_the_period_and_other_in_the_earlier_week(sites):
    request = TRIAL | days_ago(60, 0)
    assert outcomes(sites["trials"], request)["in a new trial"] == "open"
    weekly = request | {"breakdown": "$week"}
    first_week = analyze(sites["trials"], "funnel", weekly)["steps"][0]["value"]
    assert outcomes(sites["trials"], weekly, first_week)["in a new trial"] == "other"


def test_a_new_start_must_pass_the_steps_own_filter_and_is_no_event_without_an_account(sites):
    found = outcomes(sites["trials"], TRIAL | {"step_filters": [{"plan": "old"}, {}]})
    assert found == EXPECTED | {"in a new trial": "dropped"}
    by_account = TRIAL | {"count_by": "$groups.company", "window_seconds": 60 * 86400}
    assert analyze(sites["trials"], "funnel", by_account)["events_without_account"] == 0


def test_those_who_skip_a_step_are_other_but_a_repeated_step_does_not_finish(sites):
    skipped = outcomes(sites["trials"], TRIAL | {"steps": ["trial", "project_created", "paid"]})
    assert sorted(who for who in skipped if skipped[who] != "other") == ["gone", "gone twice", "paid before the period"]
    repeated = outcomes(sites["trials"], TRIAL | {"steps": ["trial", "project_created", "trial"]})
    assert sorted(who for who in repeated if repeated[who] != "dropped") == ["in a new trial", "paid in a new trial"]


def test_the_command_its_csv_and_mcp_have_the_figure_and_the_list(sites):
    site = sites["trials"]
    others = sorted(who for who in EXPECTED if EXPECTED[who] == "other")

    def run(*flags):
        return site.server.cli("analyze", "funnel", site.name, "--steps", "trial,paid", "--from", TRIAL["from"],
                               "--to", TRIAL["to"], "--timezone", "UTC", "--format=csv", *flags, check=0)

    def call(**more):
        answer = site.request("POST", "/mcp", tool_call("funnel", project=site.name, **TRIAL, **more), key)
        return unpack(answer.json["result"])[1]

    table = run()
    assert [row["other"] for row in csv.DictReader(io.StringIO(table.stdout))] == ["0", "2"]
    assert "took the last step anyway or started again" in table.stderr
    listed = csv.DictReader(io.StringIO(run("--list-persons", "--other").stdout))
    assert [row["distinct_id"] for row in listed] == others
    key = site.key("query:read")
    assert call()["steps"][1]["other"] == 2
    assert [person["distinct_id"] for person in call(list_persons=True, other=True)["persons"]] == others
    assert "other needs list_persons" in analyze(site, "funnel", TRIAL | {"other": True}, 400)["message"]
    first_step = TRIAL | {"list_persons": True, "other": True, "step": 1}
    assert "other needs a step from 2 on" in analyze(site, "funnel", first_step, 400)["message"]


@pytest.mark.parametrize("more", [{}, {"filters": {"$current_url": {"is_not": "x"}}}], ids=["parts", "events"])
def test_an_unclaimed_daily_id_is_open_for_at_most_a_day(sites, more):
    request = days_ago(10, 0) | {"steps": ["$pageview", "signup"]} | more
    first, second = analyze(sites["daily"], "funnel", request)["steps"]
    assert (first["persons"], first["daily_ids"], second["open"], second["dropped"]) == (4, 3, 2, 2)
    assert "daily_ids" not in second
    assert analyze(sites["daily"], "funnel", request | {"window_seconds": 3600})["steps"][1]["open"] == 0
    assert "daily_ids" not in analyze(sites["daily"], "funnel", request | days_ago(5, 5))["steps"][0]


def test_the_variant_that_brings_fewer_visitors_back_does_not_win(sites):
    rows = analyze(sites["equal"], "funnel", {"steps": ["$pageview", "signup"], "breakdown": "variant"})["steps"]
    assert [(row["persons"], row.get("daily_ids")) for row in rows] == [(900, 900), (30, None), (300, 300), (30, None)]
    lasting = [row | {"daily_ids": 0} for row in rows]
    assert verdicts([[["control", own[:2]], ["test", own[2:]]] for own in (rows, lasting)]) == ["daily", "better"]


@pytest.mark.parametrize("more", [{}, {"interval": "hour"}, {"breakdown": "$host"},
                                  {"filters": {"$current_url": {"is_not": "x"}}}])
def test_a_trend_says_when_it_counts_daily_ids(sites, more):
    def hint(name, period):
        return analyze(sites["daily"], "trend", {"event": name} | period | more)["hint"] or ""

    assert hint("$pageview", days_ago(10, 0)) == ONCE_A_DAY
    assert hint("$pageview", days_ago(5, 5)) == ""
    assert ONCE_A_DAY not in hint("invoice", days_ago(10, 0))


def test_a_hint_names_the_breakdown_by_week(sites):
    def hint(**more):
        return analyze(sites["trials"], "funnel", TRIAL | more)["hint"]

    assert "$week or $month" in hint(breakdown="week") == hint(breakdown="")

"""Saved reports through the API, the CLI and MCP, and reports as CSV."""
import csv
import io
import json
from datetime import datetime, timedelta, timezone

import pytest
from access_kit import tool_call, unpack
from both_engines import engines, serving
from mutation_client import Client

DAYS = {"from": "2025-03-24", "to": "2025-03-25"}
ODD = 'a,"b"\né'
REQUESTS = {"traffic": DAYS, "trend": {**DAYS, "event": "$pageview", "breakdown": "utm_source"},
            "funnel": {**DAYS, "steps": ["$pageview", "=1+1"], "list_dropped": True}, "retention": DAYS}


def save(client, name, kind, request, status=200, key=None, **more):
    body = {"name": name, "kind": kind, "request": request, **more}
    return client.call("save-report", "saved-reports", status, body, key)


def reports(client):
    return client.call("list-saved-reports", "saved-reports", 200)["reports"]


def over_mcp(client, tool, scope, operation, **arguments):
    call = tool_call(tool, operation_id=operation, path={"id": client.name}, **arguments)
    status, body = unpack(client.request("POST", "/mcp", call, client.key(scope)).json["result"])
    assert status == 200, body
    return body


@pytest.mark.no_engine
def test_callers_of_saved_queries_other_projects_and_viewers_cannot_reach_a_report(server):
    client, other = Client(server), Client(server)
    for _ in range(2):
        save(client, "a", "traffic", {"days": 30})
    assert "replace" in save(client, "a", "trend", {"days": 30}, 409)["message"]
    saved = save(client, "a", "trend", {"days": 30}, replace=True, measure="persons")

    assert client.request("GET", "saved-queries").json == {"queries": []}
    assert client.request("GET", "saved-queries/query?name=a").status == 404
    assert client.request("DELETE", "saved-queries?name=a").status == 404
    for replace in (False, True):
        client.call("save-query", "saved-queries", 200, {"name": "a", "sql": f"SELECT {replace}", "replace": replace})
    assert client.request("DELETE", "saved-queries?name=a").status == 204

    viewer = client.key("reports:read")
    for method, path in (("GET", "saved-reports/result?name=a"), ("DELETE", "saved-reports?name=a")):
        assert other.request(method, path).status == 404
        assert client.request(method, path, key=viewer).status == 403
    client.call("list-saved-reports", "saved-reports", 403, key=viewer)
    client.call("run-saved-report", "saved-reports/result?name=a", 403, key=client.key("project:manage"))
    assert reports(other) == []
    assert reports(client) == [{**saved, "kind": "trend", "measure": "persons", "request": {"days": 30}}]
    server.cli("saved-report", "delete", client.name, "a", "--yes", check=0)
    assert reports(client) == []


@pytest.mark.no_engine
def test_validation_and_limits(server):
    client = Client(server)
    for kind, request, cause in [
        ("sql", {}, "kind must be"), ("trend", {"steps": []}, '"steps"'), ("funnel", {"steps": ["a"]}, "2 to 10"),
        ("traffic", {"filters": {"plan": "pro"}}, "filters can have"), ("trend", {"from": "today"}, "a date"),
        ("retention", {"interval": "hour"}, "100 hours"), ("trend", {"timezone": "Europe/Berln"}, "unknown"),
        ("trend", {"event": "e" * 2048, "sum": "s" * 2048}, "4096 bytes"),
        ("trend", {"range": "yesterday", "days": 1}, "cannot be combined"), ("trend", {"range": "week"}, "this_month"),
        ("retention", {"range": "this_month", "interval": "hour"}, "100 hours"),
    ]:
        assert cause in save(client, "a", kind, request, 400)["message"]
    save(client, "a\n", "trend", {}, 400)
    for kind, measure in [("trend", "bounce_rate"), ("trend", "visitors"), ("trend", "sum"), ("traffic", "mean"),
                          ("retention", "persons")]:
        assert f"measure {measure} needs" in save(client, "a", kind, {}, 400, measure=measure)["message"]
    assert 'no saved report "nope"' in server.cli("saved-report", "run", client.name, "nope", check=1).stderr
    largest = {"kind": "trend", "request": {"event": "e" * 2048, "sum": "s" * 2027}}
    for number in range(50):
        assert client.request("POST", "saved-reports", {"name": f"{number:0100}", **largest}).status == 200
    assert "50 saved reports" in save(client, "a", "trend", {}, 409)["message"]
    assert len(over_mcp(client, "read", "query:read", "list-saved-reports")["reports"]) == 50


@pytest.fixture(scope="module", params=engines(pytest.mark.slow))
def site(request):
    with serving(request.param) as server:
        client = Client(server)
        server.allow_queries()
        batch = [{"event": event, "distinct_id": user, "timestamp": f"2025-03-{day}T10:00:00Z",
                  "properties": {"$pathname": "/", "utm_source": source}}
                 for event, user, day, source in [("$pageview", "ann", 24, ODD), ("=1+1", "ann", 25, ""),
                                                  ("$pageview", "bob", 25, "007")]]
        assert client.request("POST", "/batch", {"api_key": client.token, "batch": batch}).status == 200
        server.settle()
        for kind, body in REQUESTS.items():
            server.cli("saved-report", "save", client.name, kind, kind, "--request", json.dumps(body), check=0)
        yield client


def analyze(site, kind, *flags, check=0):
    return site.server.cli("analyze", kind, site.name, "--from", DAYS["from"], "--to", DAYS["to"], *flags, check=check)


@pytest.mark.costly
def test_a_saved_report_gives_the_result_of_its_analysis(site):
    body = {"name": "a b/é", "kind": "funnel", "request": REQUESTS["funnel"]}
    over_mcp(site, "call", "project:manage", "save-report", body=body)
    response = over_mcp(site, "read", "query:read", "run-saved-report", query={"name": body["name"]})
    assert [step["persons"] for step in response["result"]["steps"]] == [2, 1]
    assert site.call("run-saved-report", "saved-reports/result?name=trend", 200)["kind"] == "trend"
    assert site.server.cli("saved-report", "run", site.name, "traffic", check=0).stdout == analyze(
        site, "traffic").stdout


@pytest.mark.costly
@pytest.mark.parametrize("zone, hours", [("Pacific/Kiritimati", 14), ("Etc/GMT+12", -12)])
def test_a_range_gives_the_result_of_its_dates_in_the_time_zone(site, zone, hours):
    client, day = Client(site.server), timedelta(days=1)
    site.server.allow_queries()
    now = datetime.now(timezone(timedelta(hours=hours)))
    batch = [{"event": "a", "distinct_id": "ann", "timestamp": (now - n * day).isoformat()} for n in range(100)]
    assert client.request("POST", "/batch", {"api_key": client.token, "batch": batch}).status == 200
    site.server.settle()

    def by_dates(name):
        today = datetime.now(now.tzinfo).date()
        last = {"yesterday": today - day, "this_month": today, "last_month": today.replace(day=1) - day,
                "last_week": today - today.isoweekday() * day}[name]
        first = {"yesterday": last, "last_week": last - 6 * day}.get(name, last.replace(day=1))
        return periods(client.request("POST", "traffic", {"from": str(first), "to": str(last), "timezone": zone}).json)

    def periods(result):
        return [result[period][key] for period in ("current", "previous") for key in ("from", "to", "events")]

    for name in ("yesterday", "last_week", "this_month", "last_month"):
        save(client, name, "traffic", {"range": name, "timezone": zone}, measure="bounce_rate")
        before = by_dates(name)
        found = periods(over_mcp(client, "read", "query:read", "run-saved-report", query={"name": name})["result"])
        assert found == before or found == by_dates(name)  # midnight may have passed
    for kind, *flags in (["trend"], ["retention"], ["funnel", "--steps", "a,a"]):
        site.server.cli("analyze", kind, client.name, "--range", "last_month", *flags, check=0)


@pytest.mark.costly
@pytest.mark.parametrize("kind, table", [("traffic", "current"), ("trend", "points"), ("retention", "cohorts")])
def test_a_cut_week_is_marked_in_text_and_csv(site, kind, table):
    def last_column(last_day, *flags):
        words = ["analyze", kind, site.name, "--from", "2025-03-24", "--to", last_day, "--interval", "week"]
        lines = site.server.cli(*words, "--table", table, *flags, check=0).stdout.splitlines()
        return [line.replace(",", " ").split()[-1] for line in lines]

    assert last_column("2025-03-26") == ["PARTIAL_DAYS", "3"]
    assert last_column("2025-03-26", "--format", "csv") == ['"partial_days"', "3"]
    assert "partial" not in (last_column("2025-03-30")[0] + last_column("2025-03-30", "--format", "csv")[0]).lower()


@pytest.mark.costly
def test_tables_as_csv(site):
    def table(name, *flags):
        text = site.server.cli("saved-report", "run", site.name, name, "--format=spreadsheet", *flags, check=0).stdout
        assert text[0] == "\ufeff"
        return list(csv.reader(io.StringIO(text[1:])))

    assert table("traffic", "--table", "events") == [["value", "visitors", "count"], ["'=1+1", "1", "1"]]
    assert [row[:2] for row in table("traffic")] == [["start", "visitors"], ["2025-03-24", "1"], ["2025-03-25", "1"]]
    assert [row[:4] for row in table("traffic", "--table", "totals")[1:]] == [
        ["2025-03-24", "2025-03-25", "", "2"], ["2025-03-22", "2025-03-23", "", "0"]]
    assert sorted(table("trend", "--table", "totals")[1:]) == [[value, "1", "1", *[""] * 7] for value in ("'007", ODD)]
    assert table("funnel")[2] == ["", "2", "'=1+1", "1", "50", "1", "86400", '["bob"]', "0", "", "0", "0"]
    assert analyze(site, "retention", "--format", "csv").stdout.splitlines() == [
        '"value","start","persons","returned_0","returned_1","ended"',
        r'\N,"2025-03-24",1,1,1,2', r'\N,"2025-03-25",1,1,\N,1']
    exact = analyze(site, "funnel", "--steps", "$pageview,=1+1", "--format", "csv")
    assert ',"=1+1",' in exact.stdout and "--format spreadsheet" in exact.stderr
    assert analyze(site, "traffic", "--format", "csv", "--table", "page", check=2).stderr.endswith("exit_pages\n")
    assert "--format" in analyze(site, "trend", "--table", "totals", "--json", check=2).stderr
    assert "spreadsheet" in analyze(site, "trend", "--format", "xlsx", check=2).stderr


@pytest.mark.costly
def test_one_table_as_text(site):
    def table(kind, name, *flags):
        return [line.split() for line in analyze(site, kind, "--table", name, *flags).stdout.splitlines()]

    points, totals = analyze(site, "trend", "--event-breakdown").stdout.split("\n\n")
    assert analyze(site, "trend", "--event-breakdown", "--table", "totals").stdout == totals
    assert analyze(site, "trend", "--event-breakdown", "--table", "points").stdout == points + "\n"
    assert table("traffic", "events") == [["VALUE", "VISITORS", "COUNT"], ["=1+1", "1", "1"]]
    assert [row[:2] for row in table("traffic", "current")] == [
        ["START", "VISITORS"], ["2025-03-24", "1"], ["2025-03-25", "1"]]
    assert [row[:2] for row in table("traffic", "totals")] == [
        ["FROM", "TO"], ["2025-03-24", "2025-03-25"], ["2025-03-22", "2025-03-23"]]
    assert analyze(site, "trend", "--table", "total", check=2).stderr.endswith("points, totals\n")


@pytest.mark.costly
def test_a_saved_trend_is_ranked_by_its_measure_unless_it_has_rank_by(site):
    shop = Client(site.server)
    site.server.allow_queries()
    batch = [{"event": "paid", "distinct_id": user, "timestamp": "2025-03-24T10:00:00Z",
              "properties": {"plan": plan, "amount": amount}}
             for user, plan, amount in [("ann", "small", 1), ("bob", "small", 1), ("cat", "large", 90)]]
    assert shop.request("POST", "/batch", {"api_key": shop.token, "batch": batch}).status == 200
    site.server.settle()
    request = {**DAYS, "breakdown": "plan", "sum": "amount", "limit": 1}
    for saved, measure, first in [(request, "sum", "large"), (request, "persons", "small"), ({}, "events", None),
                                  (request | {"rank_by": "persons"}, "sum", "small")]:
        save(shop, "a", "trend", saved, replace=True, measure=measure)
        assert shop.request("GET", "saved-reports/result?name=a").json["result"]["totals"][0]["value"] == first

"""Page groups name the pages of all reports, and hide the original paths from viewers."""
import json
from collections import Counter

import pytest
from both_engines import EAGER, serving
from mutation_client import Client

DAY = {"from": "2025-03-03", "to": "2025-03-03", "limit": 50}
ODD = "/it's a.(b)$1/:id"
GROUPS = ["/orders/new", "/orders/:id", "/docs/*", "/#/cart/:id", "/café/:id", "/app/:id/#/tab", ODD, "/:any/:two"]
PAGES = {"/": "/", "/orders": "/orders", "/orders/new": "/orders/new", "/orders/1/items": "/orders/1/items",
         **dict.fromkeys(["/orders/SECRET1", "//orders//SECRET2/", "/orders/SECRET#/a"], "/orders/:id"),
         **dict.fromkeys(["/docs", "/docs/SECRET/a\nb"], "/docs/*"), "/docsx": "/docsx",
         **dict.fromkeys(["/caf%C3%A9/SECRET", "/café/SECRET"], "/café/:id"), "/#/cart/SECRET": "/#/cart/:id",
         "/app/SECRET/#/tab": "/app/:id/#/tab", "/it's%20a.(b)$1/SECRET": ODD, "/it's axb/SECRET": "/:any/:two"}


def view(path, second):
    return {"type": "page", "name": path, "anonymousId": "ann", "timestamp": f"2025-03-03T12:00:{second:02}Z",
            "properties": {"plan": "pro"},
            "context": {"sessionId": path, "page": {"path": path.partition("#")[0], "url": f"https://a.example{path}"}}}


@pytest.mark.costly
@pytest.mark.parametrize("engine, table", [("embedded", "on"), *(
    pytest.param(*case, marks=pytest.mark.slow)
    for case in (("embedded", "off"), ("external", "on"), ("shards", "on")))])
def test_groups_name_past_pages_in_every_report(engine, table):
    def report(kind, **request):
        result = site.call(f"get-{kind}", kind, 200, DAY | request, key)
        assert "SECRET" not in json.dumps(result) and "failed on the session table" not in server.log
        return result

    with serving(engine, "--query-table", table, env=EAGER) as server:
        site, other = Client(server), Client(server)
        server.allow_queries()
        for client in (site, other):
            batch = [view(path, second) for second, path in enumerate(reversed(PAGES))]
            assert client.request("POST", "/v1/batch", {"writeKey": client.token, "batch": batch}).status == 200
        server.settle()
        server.cli("project", "set", site.name, "--page-groups", json.dumps(GROUPS), check=0)
        key, expected = site.key("reports:read"), Counter(PAGES.values())
        traffic = report("traffic")
        names = ("page", "entry_page", "exit_page")
        for name in names:
            assert {row["value"]: (row["visitors"], row["count"]) for row in traffic[f"{name}s"]} == {
                page: (1, count) for page, count in expected.items()}
        assert report("traffic", filters=dict.fromkeys(names, "/orders/:id"))["current"]["views"] == 3
        probes = dict.fromkeys(names, {"not_contains": "SECRET"})
        assert report("traffic", filters=probes)["current"] == traffic["current"]
        for name in ("$page", "$pathname"):
            assert {row["value"]: row["events"] for row in report("trend", breakdown=name)["totals"]} == expected
            assert report("trend", filters={name: {"contains": "SECRET"}})["totals"][0]["events"] == 0
            assert report("retention", breakdown=name)["cohorts"][0]["value"] == "/:any/:two"
            steps = report("funnel", steps=["$pageview"] * 2, breakdown=name,
                           step_filters=[{name: "/docs/*"}, {name: "/orders/:id"}])["steps"]
            assert [(step["value"], step["persons"]) for step in steps] == [("/docs/*", 1)] * 2
        assert report("trend", event="/orders/SECRET1")["totals"][0]["events"] == 0

        key = site.key("query:read")
        trend = report("trend", breakdown="$page", filters={"plan": "pro"})
        rows = site.call("query-events", "query", 200, {"sql": trend["sql"]})["data"]
        assert {row["value"]: row["event_count"] for row in rows} == expected
        rows = site.call("query-events", "query", 200, {"sql": "SELECT entry_path FROM sessions"})["data"]
        ungrouped = other.call("get-traffic", "traffic", 200, DAY)["pages"]
        assert {row["entry_path"] for row in rows} == {row["value"] for row in ungrouped} == set(PAGES)

        def count(**filters):
            return site.call("get-trend", "trend", 200, DAY | {"filters": filters})["totals"][0]["events"]

        def change(**settings):
            return site.request("PATCH", f"/api/v1/projects/{site.name}", settings).status

        # Except for viewers, a page also has its original name.
        assert count(**{"$page": ["/orders/SECRET1", "/docs/*"]}) == 3
        assert count(**{"$pathname": {"is_not": ["/orders/SECRET1", "/docs/*"]}}, plan="pro") == len(PAGES) - 3
        assert report("traffic", filters=dict.fromkeys(names, "/docs"))["current"]["views"] == 1
        assert change(exclude={"paths": "/blog/*"}) == 400
        assert change(exclude={"paths": "/blog/*"}, page_groups=["/blog/*"], dry_run=True) == 200
        assert change(exclude={"paths": ["/orders/:id", "/docs/*", "/café/SECRET"]}) == 200
        assert count() == count(plan="pro") == len(PAGES) - 6
        refused = site.request("PATCH", f"/api/v1/projects/{site.name}", {"page_groups": ["/orders/:id"]})
        assert refused.status == 409 and "/docs/*" in refused.json["message"]
        assert change(page_groups=["/docs/*", "/orders/:id"]) == 200 and count() == len(PAGES) - 7
        assert change(page_groups=[], exclude={"paths": ["/café/SECRET"]}) == 200 and count() == len(PAGES) - 1

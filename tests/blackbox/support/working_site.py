"""A site whose reports read a working set, and their comparison with statements that read only the events."""
import re
import time
import uuid

from capture_kit import rfc3339
from mutation_client import Client
from session_checks import LISTS, LISTS_WITH_RATES, RATES, ask

SETS = "working_sets"
FIGURES = {"visitors": "visitors", "views": "amount", "sessions": "session_count", "persons": "person_count",
           "events": "event_count"} | dict(zip(RATES, RATES))
COLUMNS = {name: ("value", "visitors", "amount", *RATES * (name in LISTS_WITH_RATES)) for name in LISTS} | {
    "page_times": ("value", "session_count", "session_seconds"), "next_pages": ("value", "visitors", "amount"),
    "previous_pages": ("value", "visitors", "amount")}


def view(user, at=None, path="/", event="$pageview", **properties):
    return {"event": event, "distinct_id": user, "uuid": str(uuid.uuid4()), "timestamp": rfc3339(at or time.time()),
            "properties": {"$pathname": path, **properties}}


class Site(Client):
    def __init__(self, server):
        super().__init__(server, lambda statement: server.sql(statement).strip())

    def send(self, *events, **options):
        response = self.request("POST", "/batch", {"api_key": self.token, "batch": events}, **options)
        assert response.status == 200, response.body
        self.server.settle(self.name)

    def sets(self):
        """The names of the project's tables in the engine's memory."""
        return self.sql(f"SELECT name FROM system.tables WHERE database = '{SETS}' AND name LIKE '%{self.name}%' "
                        "ORDER BY name").split()

    def pages(self, **request):
        return {row["value"]: row["count"] for row in ask(self, "traffic", {"days": 7} | request)["pages"]}

    def rows_from_events(self, report):
        """The day is the set's own, so the comparison must not rely on it."""
        sql, bounds = re.subn(r"toDate\(\d+\) AS earliest_day", "toDate(0) AS earliest_day", report["sql"])
        assert bounds == 1 and "working_set" not in sql
        return ask(self, "query", {"sql": sql})["data"]

    def check_traffic(self, request):
        """Returns the report."""
        lists = [name for name in COLUMNS if name in LISTS or name == "page_times" or "page" in request["filters"]]
        report = ask(self, "traffic", request | {"lists": lists})
        rows = self.rows_from_events(report)
        for name in lists:
            assert [tuple(row.values())[:len(COLUMNS[name])] for row in report[name]] == [
                tuple(row[column] for column in COLUMNS[name]) for row in rows if row["list"] == name], name
        for name in "current", "previous":
            assert [[point[field] for field in FIGURES] for point in (report[name], *report[name]["series"])] == [
                [row[column] for column in FIGURES.values()] for row in rows if row["list"] == name], name
        return report

    def check_trend(self, request):
        report = ask(self, "trend", request)
        assert [tuple(point.values())[:4] for point in report["points"]] == [
            tuple(row.values())[:4] for row in self.rows_from_events(report) if row["start"]]

    def check_funnel(self, request):
        report = ask(self, "funnel", request)
        assert [(step["persons"], step["median_seconds"]) for step in report["steps"]] == [
            (row["person_count"], row["median_seconds"]) for row in self.rows_from_events(report)]

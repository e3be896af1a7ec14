"""Compares what a project reads from the session table with the same questions asked of its events."""
from waiting import QUERY_SECONDS

STORED = "tallyman.sessions_v1"
LISTS = ("pages", "referrers", "sources", "mediums", "campaigns", "countries", "devices", "browsers", "events",
         "operating_systems", "channels", "hosts", "entry_pages", "exit_pages")
LISTS_WITH_RATES = set(LISTS) - {"pages", "events", "hosts", "exit_pages"}
RATES = ("bounce_rate", "session_seconds")


def too_many_events(threads):
    """A little more than a traffic report reads in full within the tests' time limit."""
    return 833_000 * QUERY_SECONDS * int(threads)


def stored_events(client):
    by_shard = client.sql(f"SELECT sum(part_size) FROM {STORED} WHERE project = '{client.name}'")
    return sum(map(int, by_shard.split()))


def ask(client, path, body):
    response = client.request("POST", path, body)
    assert response.status == 200, response.body
    return response.json


def check_against_events(client, period, filters=None, event="$pageview"):
    """Returns the traffic report. A response's `sql` reads the events, as does a query in parentheses."""
    def both(kind, **request):
        report = ask(client, kind, period | request)
        return report, ask(client, "query", {"sql": report["sql"]})["data"]

    traffic, rows = both("traffic", filters=filters or {})
    for name in LISTS:
        assert [tuple(row.values()) for row in traffic[name]] == [
            tuple(row[key] for key in ("value", "visitors", "amount", *RATES * (name in LISTS_WITH_RATES)))
            for row in rows if row["list"] == name]
    for name in ("current", "previous"):
        assert [[point[key] for key in ("visitors", "views", "sessions", "persons", "events", *RATES)]
                for point in (traffic[name], *traffic[name]["series"])] == [
            [row[key] for key in ("visitors", "amount", "session_count", "person_count", "event_count", *RATES)]
            for row in rows if row["list"] == name]
    trend, rows = both("trend", event=event, breakdown="$browser")
    assert [tuple(point.values())[:4] for point in trend["points"]] == [
        tuple(row.values())[:4] for row in rows if row["start"]]
    period = {key: value for key, value in period.items() if key != "interval"}
    funnel, rows = both("funnel", steps=[event, event], step_filters=[{}, {"$pathname": "/a"}], breakdown="$browser")
    assert [(step["persons"], step["median_seconds"]) for step in funnel["steps"]] == [
        (row["person_count"], row["median_seconds"]) for row in rows]
    retention, rows = both("retention", event=event)
    assert [cohort["returned"] for cohort in retention["cohorts"]] == [row["returned"] for row in rows]
    sessions = "SELECT * FROM sessions ORDER BY session_id"
    assert ask(client, "query", {"sql": sessions})["data"] == ask(client, "query", {"sql": f"({sessions})"})["data"]
    return traffic


def stored_versions(client, condition="1"):
    """When the project's parts were built."""
    versions = client.sql(f"SELECT version FROM {STORED} WHERE project = '{client.name}' AND is_state = 0 "
                          f"AND {condition} ORDER BY version").split()
    assert versions
    return versions

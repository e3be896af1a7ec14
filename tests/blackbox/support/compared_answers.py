"""Reports and queries whose answers must be the same on every kind of ClickHouse."""
import copy
import datetime as dt
import os
import uuid

from mutation_client import edit_database
from session_site import view

FIRST_DAY = dt.datetime.now(dt.UTC).replace(hour=0, minute=0, second=0, microsecond=0) - dt.timedelta(days=4)
STEPS = ["$pageview", "signup", "paid"]
REPORTS = [
    ("traffic", {"interval": "hour", "limit": 100}),
    ("traffic", {"filters": {"page": "/a", "event": "signup"}, "person_filters": {"plan": "pro"}}),
    ("trend", {"event": "$pageview", "breakdown": "$browser"}),
    ("trend", {"breakdown": "plan", "sum": "amount"}),
    ("funnel", {"steps": STEPS, "breakdown": "$browser", "list_dropped": True, "limit": 100}),
    ("retention", {"interval": "hour", "event": "$pageview", "return_event": "signup"}),
    *(("traffic", {"filters": {name: value}}) for name, value in (
        ("entry_page", "/a"), ("exit_page", "/b"), ("channel", "search"), ("browser", "Firefox"), ("page", "/none"))),
    ("traffic", {"exact": True, "timezone": "America/St_Johns"}),
    ("trend", {"person_breakdown": "plan", "filters": {"unlisted": {"is_not": "1"}}}),
    ("trend", {"event": "misspelled"}),
    ("funnel", {"steps": STEPS, "step_filters": [{}, {"plan": "pro"}, {}], "window_seconds": 3600}),
    ("funnel", {"steps": STEPS[:2], "person_breakdown": "plan"}),
    ("retention", {"cohort": "first_ever", "breakdown": "$browser"}),
    ("retention", {"filters": {"unlisted": "1"}, "person_filters": {"plan": "pro"}})]
# Neighbours by event ID are mostly on different shards.
NEIGHBOURS = ("SELECT a.event_id, b.event_id FROM events a {} JOIN {} b ON a.event_id = b.event_id + 1 ORDER BY ALL")
QUERIES = [
    *(NEIGHBOURS.format(kind, "events") for kind in ("INNER", "LEFT", "RIGHT", "FULL")),
    "SELECT count() FROM events a ANY INNER JOIN events b ON a.event = b.event",
    "SELECT count(), uniqExact(p.distinct_id) FROM events e RIGHT JOIN person_distinct_ids p USING distinct_id",
    "SELECT count() FROM events WHERE session_id IN (SELECT session_id FROM events WHERE event = 'paid')",
    "SELECT count() FROM person_events WHERE person_id NOT IN "
    "(SELECT person_id FROM person_events WHERE event = 'paid')",
    "SELECT event_id, row_number() OVER w, lagInFrame(event) OVER w FROM person_events "
    "WINDOW w AS (PARTITION BY person_id ORDER BY timestamp, event_id) ORDER BY event_id",
    "SELECT event, event_id FROM events ORDER BY event_id DESC LIMIT 2 BY event",
    "SELECT JSONExtractString(properties, 'plan') AS plan, JSONExtractString(properties, '$browser') AS browser, "
    "uniqExact(person_id), quantileExact(0.5)(event_id) FROM person_events GROUP BY ALL WITH TOTALS ORDER BY ALL",
    "SELECT count(), sum(duration) FROM sessions WHERE started_at >= '2025-03-02 19:00:00'"]


def visits(rng, first, count):
    """Each visitor is a device that signs in as a user, so a session has two distinct IDs, and often two shards."""
    events = []
    for n in range(first, first + count):
        device, user, minute = f"device{n}", f"user{n % 15}", rng.choice((0, 360, 1440)) + rng.uniform(0, 150)
        session, plan = rng.choice((f"s{n}", f"s{n}", "")), rng.choice(("free", "pro"))
        common = {"$browser": rng.choice(("Firefox", "Safari")), "plan": plan, "unlisted": str(n % 2),
                  "$referring_domain": rng.choice(("www.google.com", "t.co", "$direct"))}
        steps = [(device, "$pageview", {}), (device, "$pageview", {}),
                 (user, "$identify", {"$anon_distinct_id": device, "$set": {"plan": plan}}), (user, "signup", {}),
                 (user, "$groupidentify", {"$group_type": "firm", "$group_key": f"c{n % 3}", "$group_set": {"n": n}}),
                 (user, "$pageview", {}), (user, "paid", {"amount": n})]
        for sender, name, more in steps[:rng.randint(1, len(steps))]:
            minute += rng.choice((0.1, 5, 20, 31)) + rng.random() / 100
            events.append(view(sender, minute, rng.choice(("/", "/a", "/b")), session, name, **common, **more))
    rng.shuffle(events)
    return events


def segment_visits():
    """Sessions without an ID, which follow the anonymous ID across a sign-in."""
    return [{"type": "page", "anonymousId": f"phone{n}", "messageId": str(uuid.uuid4()), "channel": "web",
             "timestamp": view("", 100 + 20 * step + n / 7)["timestamp"], "properties": {"path": f"/{step}"},
             **({"userId": f"member{n}"} if step % 2 else {})} for n in range(8) for step in range(4)]


def fill(site, events, calls):
    """The events arrive over a day, at the same times on each server. Some are then changed."""
    server, events = site.server, copy.deepcopy(events)
    if site.has_table:
        site.call("add-property-column", "columns", 202, {"property": "plan"})
    server.settle()
    server.cli("sinks", "pause", check=0)
    site.send(*events)
    assert site.request("POST", "/v1/batch", {"writeKey": site.token, "batch": calls}).status == 200
    assert server.stop() == 0
    edit_database(server, "UPDATE projects SET created_ms = 1; UPDATE events SET checksum = NULL, "
                          f"received_ms = {int(FIRST_DAY.timestamp())} * 1000 + id * 300000")
    server.start().cli("sinks", "resume", check=0)
    server.settle()
    for n, item in enumerate(events[:8]):
        site.change(item, distinct_id=f"user{n}", event="signup")
    for item in events[8:12]:
        site.delete(item["uuid"])
    server.settle()
    server.allow_queries()


def first_difference(*texts):
    start = max(len(os.path.commonprefix(texts)) - 100, 0)
    return "\n".join(f"  {text[start:start + 400]}" for text in texts)


def compare(sites, requests):
    """Of an error, only the code must be the same. The servers made their corrections at different times."""
    def answer(site, method, path, body):
        response = site.request(method, path, body)
        if response.status != 200:
            return response.status, response.json.get("code") or response.body
        rows = [row | {"corrected_at": None} for row in response.json.get("data", [])]
        # Only the embedded engine can take a zone's rules from the system's file.
        sql = response.json.get("sql", "").replace("'file:", "'")
        return response.json | {"data": rows, "sql": sql, "delivery": None, "statistics": None, "made_at": None}

    answers = [(request, *(answer(site, *request) for site in sites)) for request in requests]
    differences = [f"{request}\n{first_difference(str(ours), str(theirs))}" for request, ours, theirs in answers
                   if ours != theirs]
    assert not differences, "\n".join(differences)


def queries(statements):
    return [("POST", "query", {"sql": sql}) for sql in statements]

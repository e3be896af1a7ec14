"""The persons behind a number of a trend, a funnel or a retention table."""
import csv
import json
import uuid

import pytest
import sample_visits
from access_kit import tool_call, unpack
from both_engines import EAGER, serving
from mutation_client import Client

pytestmark = pytest.mark.costly
SAMPLE = sample_visits.Sample(seed=3, people=160)
PERSON_OF = {event.distinct_id: event for event in SAMPLE.events}
PERIOD = {"from": "2025-03-10", "to": "2025-04-08", "timezone": "Europe/Berlin"}
RULES = {"hosts": "localhost", "paths": {"starts_with": "/d"}, "persons": {"email": {"starts_with": "Person2"}}}
KEPT = sample_visits.without(SAMPLE.events, RULES)


def send(site, batch):
    for first in range(0, len(batch), 1000):
        body = {"api_key": site.token, "batch": batch[first:first + 1000]}
        assert site.request("POST", "/batch", body).status == 200


def event(name, user, properties=None):
    return {"event": name, "distinct_id": user, "timestamp": "2025-03-20T12:00:00Z", "properties": properties or {}}


@pytest.fixture(scope="module", params=["embedded", *(
    pytest.param(engine, marks=pytest.mark.slow) for engine in ("external", "shards"))])
def site(request):
    with serving(request.param, "--query-table", "on", "--slow-query-ms", "0",
                 env=EAGER) as server:
        site = Client(server)
        site.others = [Client(server) for _ in range(6)]
        server.allow_queries()
        send(site.others.pop(), [event("$identify", user, {"$set": {"email": "foreign"}}) for user in PERSON_OF])
        send(site, SAMPLE.posthog)
        assert site.request("POST", "/v1/batch", {"writeKey": site.token, "batch": SAMPLE.segment}).status == 200
        server.cli("project", "set", site.name, "--exclude", json.dumps(RULES), check=0)
        server.settle()
        yield site
        assert "failed on the session table" not in server.log


def ask(site, kind, **request):
    return site.call(f"get-{kind}", kind, 200, PERIOD | request)


def numbers(kind, report):
    """The report's counts of persons, by the kind of number and the inputs that select it."""
    def choice(row, *names, **more):
        return (*((name, row[name]) for name in ("value", *names) if row[name] is not None), *more.items())

    if kind == "trend":
        return [{choice(row): row["persons"] for row in report["totals"]},
                {choice(row, "start"): row["persons"] for row in report["points"]}]
    if kind == "funnel":
        return [{choice(row, "step"): row["persons"] for row in report["steps"] if row["step"] > 1},
                {choice(row, "step", dropped=True): row["dropped"] for row in report["steps"] if row["step"] > 1}]
    return [{choice(row, "start"): row["persons"] for row in report["cohorts"]},
            {choice(row, "start", returned=n): count for row in report["cohorts"]
             for n, count in enumerate(row["returned"]) if n}]


@pytest.mark.parametrize("kind, request_", [
    ("trend", {"interval": "hour", "from": "2025-03-29", "to": "2025-03-31"}),
    ("trend", {"interval": "week", "breakdown": "plan", "sum": "revenue", "person_filters": {"tier": "team"}}),
    ("trend", {"interval": "month", "event": "signup", "breakdown": "$session_campaign"}),
    ("funnel", {"steps": ["$pageview", "signup", "invoice"]}),
    ("funnel", {"steps": ["$pageview"] * 3, "breakdown": "$page", "window_seconds": 3600, "filters": {"plan": "pro"}}),
    ("retention", {"interval": "week", "person_breakdown": "tier"}),
    ("retention", {"event": "$pageview", "return_event": "signup", "cohort": "first_ever", "filters": {"plan": "pro"}}),
])
def test_a_list_has_exactly_the_persons_of_the_selected_number(site, kind, request_):
    for n, counts in enumerate(numbers(kind, ask(site, kind, **request_))):
        assert max(counts.values()) > 0
        for choice in {max(counts, key=counts.get), list(counts)[-1]}:
            result = ask(site, kind, **request_, **dict(choice), list_persons=True, persons_limit=1000)
            events = [PERSON_OF[person["distinct_id"]] for person in result["persons"]]
            listed = {event.person for event in events}
            assert result["persons_total"] == len(events) == len(listed) == counts[choice], choice
            assert [person["email"] for person in result["persons"]] == [e.profile.get("email", "") for e in events]
            # On their own, they make up the whole number.
            alone = getattr(sample_visits, kind)([e for e in KEPT if e.person in listed], PERIOD | request_)
            assert numbers(kind, alone)[n].get(choice, 0) == counts[choice]


def test_a_listed_person_has_the_id_of_the_views(site):
    result = ask(site, "trend", list_persons=True, persons_limit=1000)
    rows = site.call("query-events", "query", 200, {"sql": "SELECT DISTINCT distinct_id, person_id FROM person_events"})
    assert {(p["distinct_id"], p["person_id"]) for p in result["persons"]} < {tuple(r.values()) for r in rows["data"]}
    assert result["persons"] == sorted(result["persons"], key=lambda p: (not p["email"], p["distinct_id"]))
    again = site.call("query-events", "query", 200, {"sql": result["sql"]})["data"]
    assert len(again) == again[0]["person_count"] == result["persons_total"]


def test_a_viewer_gets_no_list_and_none_is_saved(site):
    key = site.key("reports:read")
    for kind, request in (("trend", {}), ("funnel", {"steps": ["a", "b"]}), ("retention", {})):
        response = site.request("POST", kind, PERIOD | request | {"list_persons": True}, key)
        assert response.status == 403 and "listing persons needs the scope query:read" in response.json["message"]
    response = site.request("POST", "saved-reports", {"name": "a", "kind": "trend", "request": {"list_persons": True}})
    assert response.status == 400 and "cannot have list_persons" in response.json["message"]


def test_an_erased_user_is_in_no_list(site):
    def names(kind, **request):
        return [person["name"] for person in ask(shop, kind, list_persons=True, **request)["persons"]]

    shop = site.others.pop()
    for user, profile in (("ann", {"name": "Ann"}), ("bob", {"$name": 'B"ob', "name": 7})):
        send(shop, [event("open", f"{user}'s \"phone\"", {"file": "é" * 300 + user}),
                    event("$identify", user, {"$anon_distinct_id": f"{user}'s \"phone\"", "$set": profile})])
    site.server.settle()
    rows = ask(shop, "trend", event="open", breakdown="file")["totals"]
    assert [names("trend", breakdown="file", value=row["value"]) for row in rows] == [["Ann"], ['B"ob']]
    site.server.cli("person", "erase", shop.name, "ann", "--no-physical", "--yes", check=0)
    site.server.settle()
    assert names("trend") == names("retention") == names("funnel", steps=["open", "x"], dropped=True) == ['B"ob']


def test_users_are_named_and_listed_before_devices(site):
    shop = site.others.pop()
    laptop, phone, imported, stranger, member = (str(uuid.UUID(int=n << 100, version=4)) for n in range(10, 15))
    phone, old_sdk, cookieless = phone.upper(), "18c2f0a1b2c3d4-0a1b2c-26031f51-1fa400-18c2f0a1b2d5e6", "cookieless_0a"
    owners = {laptop: "user-2", phone: "user-1", old_sdk: member}
    send(shop, [*(event("open", sender) for sender in (*owners, stranger, cookieless, "backend-user")),
                event("open", imported, {"$set": {"$os": "Linux"}}),
                *(event("$identify", user, {"$anon_distinct_id": device}) for device, user in owners.items()),
                event("$identify", "user-1", {"$set": {"$email": "ann@example.com", "$name": "Ann Lee"}})])
    site.server.settle()
    lasting = ["user-1", "user-2", imported, old_sdk, "backend-user", stranger]
    for kind, request in (("trend", {"event": "open"}), ("retention", {"event": "open"}),
                          ("funnel", {"steps": ["open", "paid"], "dropped": True})):
        expected = lasting if kind == "retention" else [*lasting, cookieless]  # a daily ID cannot return
        for limit in 2, 100:
            result = ask(shop, kind, **request, list_persons=True, persons_limit=limit)
            assert [person["distinct_id"] for person in result["persons"]] == expected[:limit]
            assert (result["persons_total"], result["persons"][0]["name"]) == (len(expected), "Ann Lee")
        again = shop.call("query-events", "query", 200, {"sql": result["sql"]})["data"]
        assert [row["id"] for row in again] == expected
    for [found] in (shop.call("search-persons", "persons/search?text=ANN@", 200)["persons"],
                    shop.call("list-persons", "persons/list", 200, {"text": "n lee"})["persons"]):
        assert found["distinct_ids"] == ["user-1", phone]
        assert (found["name"], found["email"]) == ("Ann Lee", "ann@example.com")


def test_users_with_uuids_keep_their_ids_and_stay_before_visitors(site):
    shop = site.others.pop()
    *members, phone = (str(uuid.UUID(int=n << 124, version=4)) for n in range(9, 14))
    devices = ["session-7", phone + "R", phone + "S", "Zx3kQ9aB7c-1eF5gH2_J4k"]
    send(shop, [*(event("$identify", user, {"$anon_distinct_id": device})
                  for user, device in zip(members, devices, strict=True)),
                *(event("open", sender) for sender in (*members, "0-session"))])
    site.server.settle()
    persons = ask(shop, "trend", event="open", list_persons=True)["persons"]
    assert [person["distinct_id"] for person in persons] == [*members, "0-session"]


def test_the_hint_of_an_empty_report_names_the_exclusions(site):
    shop = site.others.pop()
    send(shop, [event("paid", "ann", {"$current_url": "https://example.com/webhook", "$lib": "posthog-node"})])
    site.server.settle()
    assert ask(shop, "trend", event="paid")["hint"] is None and "exclu" not in ask(shop, "trend", event="piad")["hint"]
    site.server.cli("project", "set", shop.name, "--exclude", '{"paths":{"not_contains":"/shop"}}', check=0)
    assert "exclusions leave out some paths, including a server's events" in ask(shop, "trend", event="paid")["hint"]


def test_a_long_list_is_cut_and_says_so(site):
    def run(*words):
        return site.server.cli("analyze", "trend", shop.name, "--to", PERIOD["to"], "--list-persons", *words, check=0)

    shop = site.others.pop()
    send(shop, [event("open", f"u{n}") for n in range(10_001)] + [event("$identify", "z", {"$set": {"name": "=1,2"}})])
    site.server.settle()
    table, download = run(), run("--format", "spreadsheet")
    assert table.stdout.split()[:6] == ["DISTINCT_ID", "NAME", "EMAIL", "PERSON_ID", "z", "=1,2"]
    assert len(table.stdout.splitlines()) == 101 and "showing 100 of 10002 persons" in table.stderr
    rows = list(csv.reader(download.stdout.splitlines()))
    assert len(rows) == 10_001 and rows[1][:2] == ["z", "'=1,2"] and "showing 10000 of 10002" in download.stderr
    assert run("--event", "$identify").stderr == "" and "nobody matches" in run("--start", "2024-01-01").stderr
    call = tool_call("trend", project=shop.name, **PERIOD, list_persons=True, persons_limit=5000)
    status, body = unpack(shop.request("POST", "/mcp", call, shop.key("query:read")).json["result"])
    assert (status, len(body["persons"]) + body["omitted_rows"], body["persons_total"]) == (200, 5000, 10_002)

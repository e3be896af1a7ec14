"""tallyman import: the persons that PostHog's exports state."""
import json
import random
import re
import uuid

import pytest

from capture_kit import rfc3339
from conftest import verify
from mutation_client import edit_database
from person_client import Persons, event, identify
from import_kit import run

PAST = 1_700_000_000


@pytest.fixture
def server(make_server, clickhouse):
    return make_server("--clickhouse-url", clickhouse.url)


def origin(name):
    return str(uuid.uuid5(uuid.NAMESPACE_DNS, name))


def stated(row, person, **properties):
    return {**row, "person_id": origin(person), "person_properties": json.dumps(properties)}


def person_row(user, person, at, deleted=False, **properties):
    return {"team_id": 1, "distinct_id": user, "person_id": origin(person), "properties": properties,
            "person_distinct_id_version": 0, "person_version": 3, "created_at": rfc3339(PAST - 1000),
            "_inserted_at": rfc3339(at), "is_deleted": deleted}


def load(client, rows, check=0, erased=0):
    return run(client.server, client, "-", input="\n".join(map(json.dumps, rows)), check=check, erased=erased)[0]


def found(client, *users):
    """{"ID ID ...": properties}, without the users who have neither a second id nor a value."""
    responses = [client.request("GET", "persons?distinct_id=" + user) for user in users]
    return {" ".join(sorted(r.json["distinct_ids"])): r.json["properties"] for r in responses
            if r.status == 200 and (r.json["properties"] or len(r.json["distinct_ids"]) > 1)}


EVENTS = [
    # Ann signed in on the shared pc before the exported range, so PostHog refused Bob's claim on it.
    stated(event("pc", at=PAST), "ann", plan="free", ref="blog"),
    stated(event("ann", "order", at=PAST + 10), "ann", plan="pro"),
    stated(identify("bob", "pc", at=PAST + 20, set={"name": "Bob"}), "bob", name="Bob"),
    # An anonymous event keeps the person_id that it had before the sign-in.
    stated(event("phone", at=PAST + 30, process_person_profile=False), "visitor"),
    stated(identify("bob", "phone", at=PAST + 40), "bob", name="Bob"),
    stated(event("bob", at=PAST + 50, unset=["name"]), "bob", age=3),
    *({**event(user, at=PAST), "person_id": str(uuid.UUID(int=0))} for user in ("nil-1", "nil-2"))]
FROM_EVENTS = {"ann pc": {"plan": "pro", "ref": "blog"}, "bob phone": {"age": 3}}
OTHERS = [
    person_row("ann", "ann", PAST + 100, plan="team"), person_row("tablet", "ann", PAST + 5, plan="old", seats=2),
    {"type": "person", "id": 7, "uuid": origin("cy"), "distinct_ids": ["cy", "cy-2"], "properties": {"a": 1},
     "created_at": rfc3339(PAST), "is_identified": True},
    stated(event("gone", at=PAST, set={"email": "x"}), "gone", email="x"),
    stated(event("gone-2", at=PAST), "gone", email="x"), stated(event("kiosk", at=PAST), "kiosk"),
    stated(identify("cy", "kiosk", at=PAST + 1), "cy"),
    *(person_row(user, person, PAST + 60, deleted=True) for user, person in (("gone", "gone"), ("kiosk", "kiosk")))]
USERS = "ann pc tablet bob phone cy cy-2 gone gone-2 kiosk nil-1 nil-2".split()


def test_the_stated_persons_are_the_same_in_any_order_and_a_second_import_changes_nothing(server, clickhouse):
    expected = {"ann pc tablet": {"plan": "team", "ref": "blog", "seats": 2}, "bob phone": {"age": 3},
                "cy cy-2": {"a": 1}}
    for seed in range(6):
        client = Persons(server, clickhouse.sql)
        rows = random.Random(seed).sample(EVENTS + OTHERS, len(EVENTS + OTHERS))
        for row in rows:
            assert client.request("POST", "import", json.dumps(row).encode()).json["rejected"] == 0
        assert found(client, *USERS) == expected, seed
    before = client.find("ann")
    assert before["created_at"].startswith(rfc3339(PAST - 1000)[:19])
    assert load(client, rows) == (0, len(rows), 0)
    assert client.find("ann") == before
    client.settle()
    assert client.profiles() == expected
    assert len(client.rows()) == sum("event" in row for row in rows)
    assert found(Persons(server), *USERS) == {}


def test_a_rebuild_reads_the_stated_persons_from_the_events(server, clickhouse):
    client = Persons(server, clickhouse.sql)
    assert load(client, EVENTS) == (len(EVENTS), 0, 0)
    assert found(client, *USERS) == FROM_EVENTS
    client.settle()
    client.cli("rebuild", "--yes")
    assert found(client, *USERS) == FROM_EVENTS
    server.stop()
    assert verify(server.data)["ok"]


def test_the_person_of_the_events_api_joins_ids_and_sets_values(server, clickhouse):
    def row(user, ids, **properties):
        person = {"is_identified": True, "distinct_ids": ids, "properties": properties}
        return {**event(user, at=PAST), "person": person}

    rows = [row("a", ["a", "b"], email="x@example.com"), row("b", ["a", "b"], email="x@example.com"),
            # PostHog lists only the first id, which need not have an event.
            row("pc", ["zoë"], name="Zoë"), row("phone", ["zoë"], name="Zoë"),
            row("tablet", [7, "null", "", None, "x"]),
            *(row(f"odd-{i}", ids, a=1) for i, ids in enumerate(([], [""], [None], "a", None))),
            {**event("odd-5", at=PAST), "person": None}, {**event("odd-5", at=PAST), "person": "A Name"}]
    rows[4]["person"] = json.dumps(rows[4]["person"])
    users = ["a", "b", "pc", "phone", "tablet", "null", *(f"odd-{i}" for i in range(6))]
    expected = {"a b": {"email": "x@example.com"}, "pc phone zoë": {"name": "Zoë"}, "7 tablet x": {}}
    for order in (rows, rows[::-1]):
        client = Persons(server, clickhouse.sql)
        assert load(client, order) == (len(rows), 0, 0)
        assert found(client, *users) == expected
    client.settle()
    client.cli("rebuild", "--yes")
    assert found(client, *users) == expected
    server.cli("event", "erase", client.name, "--person-id", client.find("pc")["person_id"],
               "--no-physical", "--yes", check=0)
    load(client, [row("laptop", ["zoë"], name="Zoë")])
    assert found(client, "pc", "laptop") == {}
    assert load(client, [{**event("odd-6", at=PAST), "person": "{'distinct_ids': []}"}], check=4) == (0, 0, 1)


def test_live_values_and_erasures_outlast_an_import(server):
    client = Persons(server)
    client.send(event("ann", set={"plan": "live"}, set_once={"ref": "$direct"}), event("back", set={"a": 1}))
    load(client, [*EVENTS, person_row("back", "back", PAST, deleted=True)])
    server.cli("event", "erase", client.name, "--person-id", client.find("bob")["person_id"],
               "--no-physical", "--yes", check=0)
    rows = [person_row(user, "bob", PAST + 99, name="Bob") for user in ("bob", "bob-2")]
    assert load(client, rows, erased=2) == (0, 0, 0)
    assert found(client, *USERS, "back", "bob-2") == {"ann pc": {"plan": "live", "ref": "blog"}, "back": {"a": 1}}


@pytest.mark.no_engine
def test_only_a_key_that_may_edit_deletes_persons(make_server):
    client = Persons(make_server())
    rows = [person_row("ann", "ann", PAST, plan="pro"), person_row("ann", "ann", PAST + 1, deleted=True)]
    body = "\n".join(map(json.dumps, rows)).encode()
    refused = client.request("POST", "import", body, key=client.key("events:write")).json
    assert (refused["accepted"], [error["index"] for error in refused["errors"]]) == (1, [1])
    assert "events:edit" in refused["errors"][0]["reason"]
    assert found(client, "ann") == {"ann": {"plan": "pro"}}
    assert client.request("POST", "import", body, key=client.key("events:write", "events:edit")).json["rejected"] == 0
    assert found(client, "ann") == {}


@pytest.mark.no_engine
def test_verify_finds_damaged_links_to_imported_persons(make_server):
    server = make_server()
    load(Persons(server), EVENTS + OTHERS)
    server.stop()
    assert verify(server.data)["ok"]
    for change, message in (("id = id + 1000", "its distinct id is missing"),
                            ("origin = randomblob(9)", "it is damaged"),
                            ("project = 99", "its project is missing")):
        edit_database(server, f"UPDATE person_origins SET {change}")
        report = verify(server.data)
        assert not report["ok"] and re.search(rf"imported person \w+: {message}", json.dumps(report))


def test_invalid_person_rows_are_reported(server):
    row = person_row("u", "u", PAST)
    changes = [{"person_id": "7"}, {"distinct_id": ""}, {"properties": [1]}, {"properties": {"a": "x" * 70000}},
               {"created_at": None, "_inserted_at": None}]
    assert load(Persons(server), [row, *({**row, **change} for change in changes)], check=4) == (1, 0, len(changes))


def test_large_stored_profiles_are_changed_in_steps(server):
    client, users = Persons(server), [f"u{n}" for n in range(200)]
    assert load(client, [person_row(user, user, PAST, text="x" * 60000) for user in users]) == (200, 0, 0)
    rows = [person_row(user, user, PAST + 1, a=1) for user in users]
    assert client.request("POST", "import", "\n".join(map(json.dumps, rows)).encode()).status == 413
    assert load(client, rows) == (200, 0, 0)
    assert load(client, [stated(event(f"{user}-2", at=PAST), user, b=2) for user in users]) == (200, 0, 0)
    assert found(client, "u199") == {"u199 u199-2": {"text": "x" * 60000, "a": 1, "b": 2}}

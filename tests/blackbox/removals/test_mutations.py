"""Corrections, deletions and erasure on both engines. The tests share a server, with a project each."""
import concurrent.futures
import json
import uuid

import pytest
from mutation_client import TABLE, Client
from waiting import wait_for
import mutation_server

shared_server = mutation_server.shared_server


@pytest.fixture
def client(shared_server):
    made = Client(shared_server, shared_server.sql)
    shared_server.allow_queries()
    return made


def query(client, sql):
    return client.request("POST", "query", {"sql": sql}).json["data"]


def test_a_correction_replaces_the_content_and_keeps_the_first_snapshot(client):
    event = client.capture(type="track", distinct_id="ann", session_id="s", message_id="m",
                           timestamp="1969-07-20T20:17:40.123456Z", properties={"note": 'Code: 60 "a\\b"\n'})
    client.settle()
    [before] = client.rows()
    properties = {"big": 2**63 + 1, "text": "'\\\u2028é"}
    first = client.correct(event, {"event": "fixed", "distinct_id": "bob", "properties": properties})["revision"]
    client.settle()
    content = client.get(event)["event"]
    assert content == {"event": "fixed", "type": "track", "distinct_id": "bob", "properties": properties,
                       "context": {}, "timestamp": "1969-07-20T20:17:40.123456Z"}
    second = client.correct(event, {**content, "timestamp": "2020-01-01T01:00:00+01:00"}, int(first))["revision"]
    client.settle()
    assert query(client, "SELECT event FROM events WHERE distinct_id = 'ann' OR timestamp < '2000-01-01'") == []
    [after] = client.merged_rows()
    assert (after["revision"], after["timestamp"]) == (second, "2020-01-01 00:00:00.000000")
    assert all(after[name] == before[name] for name in ("event_id", "received_at", "source", "message_id"))
    snapshot = json.loads(after["original"])
    assert len(snapshot) == 16 and snapshot.items() <= before.items()
    assert client.request("POST", "query", {"sql": "SELECT original FROM events"}).status == 400


def test_the_snapshot_keeps_bytes_that_are_not_utf8(client):
    event = str(uuid.uuid4())
    text = json.dumps({"api_key": client.token, "event": "e", "distinct_id": "d", "uuid": event,
                       "properties": {"name": "caf\xe9"}}, ensure_ascii=False)
    assert client.request("POST", "/i/v0/e/", text.encode("latin-1")).status == 200
    client.settle()
    client.correct(event, {"event": "fixed"})
    client.settle()
    assert client.rows(r"raw, position(original, 'caf\xe9') > 0 AS kept") == [{"raw": "", "kept": 1}]


def test_a_deletion_leaves_only_a_tombstone(client):
    secret = {"event": "secret", "distinct_id": "secret", "properties": {"a": "secret"}, "context": {"b": "secret"}}
    event = client.capture(**secret, message_id="secret")
    revision = client.correct(event, secret)["revision"]
    client.settle()
    revision = client.delete(event, revision)["revision"]
    assert client.capture_all([{**secret, "uuid": event}])[0]["status"] == "duplicate"
    client.settle()
    assert query(client, "SELECT event FROM events WHERE distinct_id = 'secret'") == []
    [row] = client.merged_rows()
    assert row["is_deleted"] == 1 and "secret" not in json.dumps([row, client.mutations()])
    assert client.get(event) == {"uuid": event, "event_id": row["event_id"], "revision": revision, "state": "deleted"}
    assert client.delete(event, revision, 409)["error"] == "event_deleted"
    assert client.correct(event, secret, revision, 409)["error"] == "event_deleted"
    client.sql(f"INSERT INTO {TABLE} (project, uuid, received_at) "
               f"SELECT '{client.name}', '{event}', '{row['received_at']}'")  # the first version arrives late
    assert client.rows() == []


def test_a_deletion_supersedes_a_pending_correction_of_a_queued_event(client):
    with client.paused():
        event = client.capture()
        revision = client.correct(event, {"event": "fixed"})["revision"]
        shown = client.get(event)
        assert (shown["state"], shown["mutation"], shown["event"]["event"]) == ("queued", "pending", "fixed")
        assert client.correct(event, {"event": "again"}, revision, 409)["error"] == "mutation_pending"
        assert client.delete(event, "0", 409)["current_revision"] == revision
        client.resolve("cancel", revision, 409)
        client.delete(event, revision)
        state = client.delivery()
        assert (state["pending"], state["pending_bytes"], state["pending_mutations"]) == (0, 0, 1)
        assert "paused" in state["error"]
    assert "last_success" in client.settle()
    assert [m["state"] for m in client.mutations()] == ["superseded", "applied"]


def test_one_of_several_concurrent_corrections_wins(client):
    event = client.capture()
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        results = list(pool.map(lambda n: client.correct(event, {"event": f"e{n}"}, status=None), range(8)))
    assert sorted(result.get("error", "") for result in results) == [""] + ["revision_conflict"] * 7


def test_mutations_release_quarantined_events(client):
    with client.constraint("event != 'bad'"):
        corrected, deleted, _ = client.capture("bad"), client.capture("bad"), client.capture("bad", distinct_id="ann")
        assert client.settle()["quarantined"] == 3
        assert client.get(corrected)["state"] == "quarantined"
        client.correct(corrected, {"event": "good"})
        client.delete(deleted)
        client.erase("ann")
        assert client.settle()["pending"] == 0
    [row] = client.rows()
    assert (row["event"], json.loads(row["original"])["event"]) == ("good", "bad")


def test_rejected_mutations_are_set_aside_alone(client):
    events = [client.capture() for _ in range(8)]
    client.capture(distinct_id="ann")
    client.settle()
    with client.constraint("event != 'bad' AND is_deleted = 0"):
        with client.paused():
            revisions = [client.correct(event, {"event": "bad" if n in (0, 5) else "good"})["revision"]
                         for n, event in enumerate(events)]
        assert "ClickHouse rejected: 1" in client.erase("ann", check=1).stderr
        assert client.settle()["rejected_mutations"] == 3
        wait_for(lambda: client.server.metric("tallyman_mutations_rejected") == 3)
        rejected = client.mutations("state=rejected")
        assert [m["error_code"] for m in rejected] == [469] * 3
        assert [row["event"] for row in client.rows()].count("good") == 6
        client.resolve("cancel", rejected[2]["revision"], 409)
        client.resolve("retry", revisions[1], 409)
        Client(client.server).resolve("cancel", revisions[0], 404)
        client.resolve("cancel", revisions[0])
        assert client.get(events[0])["revision"] == "0"
    client.resolve("retry", revisions[5])
    client.server.cli("mutation", "retry", client.name, rejected[2]["revision"], check=0)
    assert client.settle()["pending_mutations"] == 0
    assert [row["event"] for row in client.rows()] == ["original", *["good"] * 4, "bad", "good", "good"]


@pytest.mark.parametrize(("content", "message"), [
    ({}, "event.event is missing"),
    ({"event": "e", "uuid": "x"}, "cannot set uuid"),
    ({"event": "e", "timestamp": "yesterday"}, "event.timestamp must be"),
    ({"event": "e", "props": {}}, 'unknown field "props"'),
])
def test_an_invalid_correction_names_the_cause(client, content, message):
    assert message in client.correct(client.capture(), content, status=400)["message"]
    assert client.mutations() == []


def test_keys_and_projects_see_only_what_is_theirs(client):
    event, other = client.capture(), Client(client.server, client.sql)
    assert "event" not in client.get(event, key=client.key("events:read"))
    assert "event" in client.get(event, key=client.key("events:read", "query:read"))
    other.get(event, 404)
    other.delete(event, status=404)
    client.get("not-a-uuid", 404)
    other.capture(uuid=event)
    revision = client.correct(event, {"event": "fixed"}, key=client.key("events:edit"), reason="typo")["revision"]
    client.delete(client.capture())
    client.settle()
    other.settle()
    [entry] = client.mutations(f"uuid={event}")
    assert entry["actor"].endswith(":support") and entry["reason"] == "typo" and entry["applied_at"]
    assert client.call("list-mutations", "mutations?limit=1", 200)["next_after_revision"] == revision
    assert [m["kind"] for m in client.mutations(f"after_revision={revision}")] == ["deletion"]
    assert other.mutations() == [] and other.rows("event") == [{"event": "original"}]


def test_erase_finds_events_everywhere_and_can_be_run_again(client):
    def shown(erasure):
        return client.call("get-user-erasure", f"user-erasures/{erasure['erasure_id']}", 200)

    user, other = "o'brien\\ é\t{x}", Client(client.server, client.sql)
    client.capture_all([{"event": "e", "distinct_id": user}] * 1100)
    kept, moved = client.capture(distinct_id="bob"), client.capture(distinct_id="bob")
    client.settle()
    invalid = [{"distinct_id": user}, {"properties": {"distinct_id": user}}, {"distinct_id": "bob"}]
    assert client.request("POST", "/batch/", {"api_key": client.token, "batch": invalid}).status == 200
    with client.paused():
        client.capture(distinct_id=user)
        other.capture(distinct_id=user)
        client.correct(moved, {"event": "e", "distinct_id": user})
        started = client.call("erase-user", "user-erasures", 202,
                              {"user": user, "by": "distinct_id", "physical": False})
        wait_for(lambda: shown(started)["step"] == "delivered", "the search of the queue")
        assert shown(started)["deleted"] == 2 and client.delivery()["pending"] == 0
    wait_for(lambda: shown(started)["state"] == "done", "the erasure")
    assert (shown(started)["deleted"], shown(started)["rejected_removed"]) == (1102, 2)
    assert client.rows("uuid") == [{"uuid": kept}]
    assert [json.loads(row["text"]) for row in client.request("GET", "rejected").json["rejected"]] == invalid[2:]
    again = json.loads(client.erase(user, "--reason", "request 7").stdout)
    assert again == shown(again) and again["places"]
    assert (again["deleted"], again["rejected_removed"]) == (0, 0)
    assert (again["whole_person"], again["reason"]) == (False, "request 7")
    other.settle()
    assert len(other.rows()) == 1


def test_mixed_mutations_take_one_insert_per_kind(client):
    events = client.capture_all([{"event": "e"}] * 40)
    client.settle()
    client.sql(f"SYSTEM STOP MERGES {TABLE}")
    try:
        with client.paused():
            for n, event in enumerate(events):
                client.delete(event["uuid"]) if n % 2 else client.correct(event["uuid"], {"event": "fixed"})
        client.settle()
        assert client.sql(f"SELECT uniqExact(_part) FROM {TABLE}"
                          f" WHERE project = '{client.name}' AND revision > 0").strip() == "2"
    finally:
        client.sql(f"SYSTEM START MERGES {TABLE}")
    assert client.rows("uuid, event") == [{"uuid": event["uuid"], "event": "fixed"} for event in events[::2]]


@pytest.mark.parametrize("call", [{"type": "identify", "traits": {"card": "6011"}}, {"type": "page"},
                                  {"type": "track", "event": "é" * 150, "userId": "é" * 150}])
def test_what_show_prints_of_a_segment_call_is_a_valid_correction(client, call):
    body = {"writeKey": client.token, "batch": [{"userId": "u", **call}]}
    assert client.request("POST", "/v1/batch", body).status == 200
    client.settle()
    [row] = client.rows("uuid")
    content = client.get(row["uuid"])["event"] | {"properties": {}}
    client.correct(row["uuid"], {"type": "track"}, status=400)
    client.correct(row["uuid"], content)
    client.settle()
    assert client.get(row["uuid"])["event"] == content


def test_erase_follows_corrections(client):
    user = 'a"n/n é'
    anonymous, reassigned = client.capture(distinct_id=user), client.capture(distinct_id=user)
    client.correct(anonymous, {"event": "e"})
    client.correct(reassigned, {"event": "e", "distinct_id": "bob"})
    nobodys = client.capture()
    client.settle()
    assert "so far: 1" in client.erase(user).stderr
    assert [row["uuid"] for row in client.rows()] == [reassigned, nobodys]


@pytest.mark.parametrize("body", [{}, {"user": ""}, {"user": "a", "by": "email"}])
def test_erase_refuses_invalid_input(client, body):
    assert client.call("erase-user", "user-erasures", 400, body)["error"] == "invalid_request"


def test_erase_removes_refused_requests_that_name_the_user(client):
    def refuse(events, encoding="utf-8"):
        body = f'{{"api_key":"{client.token}","batch":[{events}'
        assert client.request("POST", "/batch/", body.encode(encoding)).status == 400
        return body

    def listed():
        return [row["text"] for row in client.request("GET", "rejected").json["rejected"]]

    refuse('{"distinct_id":"bob"},{"properties":{"distinct_id" : 42}}')
    refuse(r'{"event":"cut o{"userId":"4\u0032"}]}')
    refuse('{"distinct_id":"42"}]}', "utf-16")
    refuse('{"user_id":"42"}')
    kept = refuse('{"distinct_id":421,"total":42,"42":"420"},{"distinct_id":"42')
    client.request("POST", "events", {"events": [{"distinct_id": "42"}]})
    client.capture()
    client.settle()
    wait_for(lambda: len(listed()) == 6)
    client.erase("42")
    assert listed() == [kept]

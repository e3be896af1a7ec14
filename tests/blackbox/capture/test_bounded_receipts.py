"""Bounded receipt mode: duplicates and mutations behave as they do with all receipts stored."""
import concurrent.futures
import shutil
import uuid

import pytest

from capture_world import Far
from conftest import tallyman, verify
from mutation_client import Client, edit_database
from waiting import wait_for


def bounded(limit):
    return ["--receipts-max", str(limit), "--receipts-min-age-ms", "1s"]


def new_events(count):
    return [{"event": "first", "distinct_id": "u", "uuid": str(uuid.uuid4())} for _ in range(count)]


def stored(client):
    return client.request("GET", "/api/v1/status").json["queue"]["receipts"]


def duplicates(results):
    return [{**result, "status": "duplicate"} for result in results]


def test_duplicates_and_mutations_after_pruning(make_server):
    server = make_server(*bounded(100))
    client, other = Client(server, Far(server).ask), Client(server)
    events = new_events(300)
    first = client.capture_all(events)
    client.delete(events[0]["uuid"])
    client.settle()
    wait_for(lambda: stored(client) == 90)
    assert other.capture_all(events[:1])[0]["status"] == "accepted"
    assert client.capture_all(events[-1:])[0]["status"] == "duplicate"
    assert server.metric("tallyman_receipt_lookups_total") == 0

    assert client.get(events[1]["uuid"])["event_id"] == first[1]["event_id"]
    client.correct(events[1]["uuid"], {"event": "corrected", "distinct_id": "u"})
    client.delete(events[2]["uuid"])
    client.settle()
    *again, twice, new = client.capture_all([*events, events[3], *new_events(1)])
    assert again == duplicates(first)
    assert (twice["event_id"], new["status"]) == (first[3]["event_id"], "accepted")
    assert server.metric("tallyman_receipt_lookups_total") == 1
    client.settle()
    assert [row["event"] for row in client.rows("event")] == ["corrected", *["first"] * 298]
    client.erase("u")
    client.settle()
    assert client.rows() == []
    assert verify(server.data)["ok"]
    client.delete_project()
    assert stored(other) == 1
    assert verify(server.data)["ok"]


@pytest.mark.integration
def test_only_lookups_fail_in_an_outage_and_unconfirmed_events_keep_their_receipts(make_server, clickhouse):
    server = make_server("--clickhouse-url", clickhouse.url, *bounded(1))
    client = Client(server, clickhouse.sql)
    with client.constraint("event != 'bad' AND is_deleted = 0"):
        kept = [{"event": "bad", "uuid": client.capture("bad")} for _ in range(2)]
        client.delete(kept[1]["uuid"])
        pruned = new_events(20)
        client.capture_all(pruned)
        client.settle()
        wait_for(lambda: stored(client) == 2)
    fresh = new_events(1)
    clickhouse.kill()
    try:
        refused = client.request("POST", "/batch", {"api_key": client.token, "batch": fresh + pruned})
        assert (refused.status, refused.headers["retry-after"]) == (503, "30")
        assert [result["status"] for result in client.capture_all(kept + fresh)] == ["duplicate"] * 2 + ["accepted"]
        client.delete(pruned[0]["uuid"], status=503)
        client.delete(uuid.uuid4(), status=404)
        client.delete(fresh[0]["uuid"])
    finally:
        clickhouse.start()
    assert {result["status"] for result in client.capture_all(pruned)} == {"duplicate"}


@pytest.mark.integration
def test_young_receipts_stay_above_the_limit(make_server, clickhouse):
    server = make_server("--clickhouse-url", clickhouse.url)
    client = Client(server)
    server.cli("sinks", "pause", check=0)
    client.capture_all(new_events(30))
    server.stop()
    edit_database(server, "UPDATE events SET checksum = NULL,"
                          " received_ms = received_ms - iif(id <= 10, 8, 6) * 86400000")
    server.start().cli("sinks", "resume", check=0)
    client.settle()
    server.stop()
    server.args += ["--receipts-max", "1"]
    server.start()
    wait_for(lambda: stored(client) == 20)
    assert "pruning up to event 10\n" in server.log


@pytest.mark.integration
def test_detection_survives_kills_a_restore_and_a_damaged_filter(make_server, clickhouse, workdir):
    server = make_server("--clickhouse-url", clickhouse.url)
    client, events, plain = Client(server), new_events(6000), server.args

    def send():
        return client.request("POST", "/batch", {"api_key": client.token, "batch": events}).json

    send()
    client.settle()
    server.cli("backup", str(workdir / "backup"), check=0)
    server.kill()
    server.args = plain + bounded(1)
    for point in ("INSERT ON receipt_filter WHEN new.block = 20", "INSERT ON meta",
                  "UPDATE ON receipts_pruned WHEN new.receipts = 5000"):
        edit_database(server, f"CREATE TRIGGER stop BEFORE {point} BEGIN SELECT raise(ABORT, '{point}'); END")
        server.start()
        wait_for(lambda point=point: point in server.log)
        assert send()["duplicates"] == 6000
        server.kill()
        edit_database(server, "DROP TRIGGER stop")
        assert verify(server.data)["ok"]
    server.start()
    wait_for(lambda: stored(client) == 0)
    server.cli("backup", str(workdir / "backup"), check=0)
    server.stop()
    shutil.rmtree(server.data)
    server.cli("restore", str(workdir / "backup"), check=0)
    server.args = plain
    server.start()
    assert send()["duplicates"] == 6000

    server.stop()
    edit_database(server, "UPDATE receipt_filter SET bits = zeroblob(65536);"
                          "DELETE FROM receipt_filter WHERE block < 9")
    result = tallyman("verify", "--data", str(server.data))
    assert result.returncode != 0 and "32 damaged blocks" in result.stdout + result.stderr
    server.start()
    assert send()["duplicates"] == 6000
    # Every new UUID is now a false positive.
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        results = [result for result, in pool.map(client.capture_all, [new_events(1)] * 8)]
    assert sorted(result["status"] for result in results) == ["accepted"] + ["duplicate"] * 7

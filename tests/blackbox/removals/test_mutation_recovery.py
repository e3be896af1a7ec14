"""Mutations across outages, lost acknowledgements and restores, and what `verify` checks."""
import json
import uuid

import pytest
from clickhouse_relay import Relay
from conftest import free_port, tallyman, verify
from fake_clickhouse import DROP_AFTER_COMMIT, Error, script
from mutation_client import MONTH_START_MS, Client, edit_database
from waiting import wait_for


def test_mutations_are_accepted_while_clickhouse_is_down(make_server, clickhouse):
    client = Client(make_server("--clickhouse-url", clickhouse.url), clickhouse.sql)
    corrected, deleted, refused = (client.capture() for _ in range(3))
    client.settle()
    client.server.stop()
    client.server = make_server("--clickhouse-url", f"http://127.0.0.1:{free_port()}", "--queue-events-max", "2")
    client.correct(corrected, {"event": "fixed"})
    revision = client.correct(deleted, {"event": "fixed"})["revision"]
    full = client.request("DELETE", f"events/{refused}?expected_revision=0")
    assert (full.status, full.json["error"], full.headers["retry-after"]) == (429, "outbox_full", "1")
    client.delete(deleted, revision)  # takes the place of the correction
    client.get(corrected, 503)
    client.get(uuid.uuid4(), 404)
    wait_for(lambda: "error" in client.delivery())
    client.server.kill()
    client.server = make_server("--clickhouse-url", clickhouse.url)
    client.settle()
    assert [row["event"] for row in client.rows()] == ["fixed", "original"]


def test_a_stored_correction_is_not_set_aside_when_its_retry_is_rejected(make_server, clickhouse):
    with Relay(clickhouse) as relay:
        client = Client(make_server("--clickhouse-url", relay.url), clickhouse.sql)
        event = client.capture(properties={"url": "https://example.com/é"})
        client.settle()
        relay.faults.append(script(DROP_AFTER_COMMIT, Error(469), Error(469)))
        client.correct(event, {"event": "fixed"})
        client.settle()
        assert [m["state"] for m in client.mutations()] == ["applied"]
        assert [insert.rows for insert in relay.inserts[2:]] == [relay.inserts[1].rows] * 2


def test_a_correction_of_an_event_that_clickhouse_lost_is_rejected(make_server, clickhouse):
    client = Client(make_server("--clickhouse-url", clickhouse.url), clickhouse.sql)
    event = client.capture()
    client.settle()
    clickhouse.sql("TRUNCATE TABLE tallyman.events_v2")
    revision = client.correct(event, {"event": "fixed"})["revision"]
    client.settle()
    assert client.mutations()[0]["error"] == "ClickHouse does not have the event"
    client.delete(event, revision)
    assert client.settle()["pending_mutations"] == 0


def test_restore_beside_a_surviving_clickhouse(make_server, clickhouse, workdir):
    client = Client(make_server("--clickhouse-url", clickhouse.url), clickhouse.sql)
    deleted, corrected, in_outbox = (client.capture() for _ in range(3))
    client.settle()
    with client.paused():
        client.correct(in_outbox, {"event": "from the backup"})
        client.server.cli("backup", str(workdir / "backup"), check=0)
    unknown, resent = client.capture(), client.capture()
    client.delete(deleted)
    revision = client.correct(corrected, {"event": "lost by the restore"})["revision"]
    client.settle()
    highest_id = int(client.get(resent)["event_id"])
    client.server.stop()
    restored = tallyman("restore", str(workdir / "backup"), "--data", str(workdir / "restored"), "--verify")
    assert restored.returncode == 0 and "erasures" in restored.stderr

    client.server = make_server("--clickhouse-url", f"http://127.0.0.1:{free_port()}", name="restored")
    assert int(client.capture_all([{"event": "second copy", "uuid": resent}])[0]["event_id"]) > highest_id
    assert int(client.correct(deleted, {"event": "back again"})["revision"]) > int(revision)
    client.delete(unknown, status=503)
    client.server.stop()
    edit_database(client.server, f"UPDATE events SET checksum = NULL, received_ms = {MONTH_START_MS}")

    client.server = make_server("--clickhouse-url", clickhouse.url, name="restored")
    client.server.cli("sinks", "resume", check=0)
    assert client.settle()["rejected_mutations"] == 1
    assert client.get(deleted)["state"] == "deleted"
    assert client.correct(corrected, {"event": "fixed"}, status=409)["current_revision"] == revision
    client.correct(corrected, {"event": "fixed"}, revision)
    client.delete(unknown)
    client.delete(resent)
    client.settle()
    rows = client.merged_rows()
    assert [row["event"] for row in rows if not row["is_deleted"]] == ["fixed", "from the backup"]
    assert [row["is_deleted"] for row in rows if row["uuid"] == resent] == [1, 1]
    assert verify(client.server.data)["ok"]


@pytest.mark.no_engine
@pytest.mark.parametrize(("damage", "message"), [
    ("DELETE FROM mutation_outbox", "it is pending but not in the outbox"),
    ("DELETE FROM mutation_audit", "it is in the outbox but not in the audit"),
    ("UPDATE mutation_outbox SET payload = x'7b'", "its payload is damaged"),
    ("UPDATE mutation_audit SET kind = 'deletion'", "the deleted event is still queued"),
    ("DELETE FROM meta WHERE name = 'last_revision'", "it is above the revision counter"),
])
def test_verify_reports_damaged_mutations(server, damage, message):
    client = Client(server)
    client.correct(client.capture(), {"event": "fixed"})
    server.stop()
    assert verify(server.data)["ok"]
    edit_database(server, damage)
    assert f"mutation 1: {message}" in json.dumps(verify(server.data))


@pytest.mark.no_engine
@pytest.mark.slow
def test_the_outbox_holds_at_most_64_mib(server):
    client = Client(server)
    content = {"event": "large", "properties": {"text": "x" * 1_000_000}}
    for _ in range(67):
        client.correct(client.capture(), content)
    assert client.correct(client.capture(), content, status=429)["error"] == "outbox_full"
    client.delete(client.capture())


@pytest.mark.integration
def test_rejected_mutations_fill_the_outbox_only_for_their_own_project(make_server, clickhouse):
    client = Client(make_server("--clickhouse-url", clickhouse.url, "--queue-events-max", "2"), clickhouse.sql)
    other = Client(client.server, clickhouse.sql)
    with client.constraint("event != 'bad'"):
        for status in (202, 202, 429):
            client.correct(client.capture(), {"event": "bad"}, status=status)
            client.settle()
        other.delete(other.capture())
        assert other.settle()["pending_mutations"] == 0


@pytest.mark.integration
def test_a_correction_that_causes_a_parse_error_is_set_aside(make_server, clickhouse):
    client = Client(make_server("--clickhouse-url", clickhouse.url), clickhouse.sql)
    with client.constraint("toUUID(event) != uuid"):
        revision = client.correct(client.capture(str(uuid.uuid4())), {"event": "text"})["revision"]
        wait_for(lambda: client.mutations("state=rejected"))
        client.resolve("cancel", revision)

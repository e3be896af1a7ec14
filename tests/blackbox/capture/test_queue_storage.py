"""How queued events are stored: compressed, with a checksum, in a file that shrinks after a backlog."""
import contextlib
import hashlib
import json
import random
import sqlite3

import pytest
from conftest import verify
from mutation_client import Client, edit_database
from queued_text import DICTIONARY, queued_text
from waiting import HANG_SECONDS, wait_for

MIB = 1 << 20


def ask(server, sql):
    with contextlib.closing(sqlite3.connect(f"file:{server.data}/tallyman.sqlite?mode=ro", uri=True,
                                            timeout=HANG_SECONDS)) as db:
        return db.execute(sql).fetchall()


def problems(server):
    return {problem["code"] for problem in server.request("GET", "/api/v1/status", unix=True).json["problems"]}


def file_size(server):
    return (server.data / "tallyman.sqlite").stat().st_size


def page_view(n):
    return {"event": "$pageview", "distinct_id": f"user-{n}", "properties": {"n": n, "trail": "/products/é " * 100}}


def test_the_dictionary_is_that_of_released_queues():
    assert hashlib.sha256(DICTIONARY).hexdigest() == "c41e7a6d7079bad7261cfcc5ab78e6f70795b3abb64357747783963b5221bdb6"


@pytest.mark.no_engine
def test_compressed_events_count_and_read_as_they_were_sent(make_server):
    server = make_server()
    client = Client(server)
    sent = client.capture_all([page_view(n) for n in range(3)])
    rows = ask(server, "SELECT text, text_bytes FROM events ORDER BY id")
    assert all(len(text) < size / 2 for text, size in rows)
    assert [json.loads(queued_text(*row)) for row in rows] == [page_view(n) for n in range(3)]
    assert client.get(sent[1]["uuid"])["event"]["properties"] == page_view(1)["properties"]
    client.delete(sent[0]["uuid"])
    assert client.delivery()["pending_bytes"] == rows[1][1] + rows[2][1]
    assert verify(server.data)["ok"]
    server.stop()
    edit_database(server, "UPDATE events SET layout = iif(id = 2, layout + 8, NULL)")
    assert all(f"event {n}: its checksum is wrong" in json.dumps(verify(server.data)) for n in (2, 3))


def test_damaged_events_are_quarantined_and_the_rest_is_delivered(make_server):
    server = make_server(env={"TALLYMAN_ENGINE": "off"})
    client, other = Client(server), Client(server)
    sent = client.capture_all([page_view(n) for n in range(400)])
    server.stop()
    changes = ["text = CAST(substr(text, 1, length(text) - 3) || '9}}' AS BLOB)", "distinct_id = 'user-x'",
               "checksum = NULL, received_ms = 5", "timestamp_us = timestamp_us + 1", "sent_at_ms = 0",
               "uuid = zeroblob(16)",
               "checksum = checksum + 1", f"project = (SELECT id FROM projects WHERE name = '{other.name}'), type = ''"]
    edit_database(server, "".join(f"UPDATE events SET {change} WHERE id = {n};" for n, change in enumerate(changes, 1))
                  + "UPDATE events SET event = 'lost' WHERE id > 100 AND id < 400")
    assert "event 1: its checksum is wrong" in json.dumps(verify(server.data))
    server = client.server = other.server = make_server()
    assert client.settle()["quarantined"] == len(changes) + 299
    query = {"sql": "SELECT JSONExtractInt(properties, 'n') AS n FROM events"}
    rows = wait_for(lambda: client.request("POST", "query", query).json.get("data"))
    assert sorted(int(row["n"]) for row in rows) == [*range(len(changes), 100), 399]
    listed = client.request("GET", "quarantined-events").json["events"][:8]
    assert [(row["uuid"], row["error_code"]) for row in listed] == [(event["uuid"], 40) for event in sent[:8]]
    wait_for(lambda: "queued_events_damaged" in problems(server))
    server.cli("status", check=1)
    assert "Queued events are damaged" in server.cli("status", client.name, check=1).stderr
    server.cli("status", other.name, check=0)

    server.stop()
    edit_database(server, "UPDATE events SET event = '$pageview'")
    server.start()
    assert "queued_events_damaged" in problems(server)
    server.cli("quarantine", "retry", client.name, "--all", check=0)
    wait_for(lambda: client.delivery()["pending"] == client.delivery()["quarantined"] == 7)  # the UUID was restored
    for n in (0, 1, 2, 3, 4, 6, 7):
        client.delete(sent[n]["uuid"])
    wait_for(lambda: "queued_events_damaged" not in problems(server))
    assert verify(server.data)["ok"]


def make_older(server, used_mib, free_mib):
    """Leaves the file as a backlog left that of an earlier release."""
    edit_database(server, "PRAGMA auto_vacuum=NONE; VACUUM")
    leave_backlog(server, used_mib, free_mib)


def leave_backlog(server, used_mib, free_mib):
    """`meta` stands for data that stays."""
    edit_database(server, f"""PRAGMA synchronous=OFF;
        INSERT INTO meta VALUES(printf('%.*c', {used_mib * MIB + 1}, 'x'), 0);
        CREATE TABLE backlog AS SELECT zeroblob({free_mib * MIB}); DROP TABLE backlog""")


@pytest.mark.integration
def test_the_file_shrinks_after_a_backlog(make_server):
    server = make_server()
    client, rng = Client(server), random.Random(1)
    with client.paused():
        for _ in range(72):  # enough for a checkpoint
            client.capture_all([{"event": "e", "properties": {"x": rng.randbytes(15_000).hex()}} for _ in range(25)])
        wait_for(lambda: ask(server, "PRAGMA page_count")[0][0] * 4096 > 22 * MIB and file_size(server) > 12 * MIB)
    assert client.settle()["pending"] == 0
    wait_for(lambda: file_size(server) < 8 * MIB)
    client.capture()
    assert verify(server.data)["ok"]


@pytest.mark.integration
@pytest.mark.no_engine
@pytest.mark.parametrize(("used_mib", "rewrites"), [(0, 1), (33, 0)])
def test_after_a_large_backlog_only_a_file_with_little_in_it_is_rewritten(make_server, used_mib, rewrites):
    server = make_server()
    client = Client(server)
    queued = client.capture(**page_view(1))
    server.stop()
    leave_backlog(server, used_mib, 70)
    assert file_size(server) > (used_mib + 70) * MIB
    server.start()
    wait_for(lambda: file_size(server) < (used_mib + 6) * MIB)
    assert server.log.count("shrinking tallyman.sqlite") == rewrites
    assert client.get(queued)["event"]["properties"]["n"] == 1
    assert client.capture_all([{"event": "e", "uuid": queued}])[0]["status"] == "duplicate"
    client.capture()
    assert verify(server.data)["ok"]


@pytest.mark.integration
@pytest.mark.no_engine
@pytest.mark.parametrize("used_mib", [0, 33], ids=["small", "large"])
def test_an_older_file_is_converted_and_shrinks(make_server, used_mib):
    server = make_server()
    client = Client(server)
    queued = client.capture(**page_view(1))
    server.stop()
    make_older(server, used_mib, 40)
    assert file_size(server) > (used_mib + 40) * MIB
    server.start()
    wait_for(lambda: file_size(server) < (used_mib + 2) * MIB)
    assert ask(server, "PRAGMA auto_vacuum") == [(2,)]
    assert client.get(queued)["event"]["properties"]["n"] == 1
    identify = {"api_key": client.token, "event": "$set", "distinct_id": "ann", "properties": {"$set": {"a": 1}}}
    assert client.request("POST", "/capture", identify).status == 200
    server.stop()
    assert verify(server.data)["ok"]

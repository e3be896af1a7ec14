"""Rows that intake has prepared give the same columns as rows that delivery has to parse."""
import base64
import contextlib
import os
import random
import sqlite3
import uuid

import pytest
from both_engines import engines, serving
from conftest import verify
from mutation_client import Client
from queued_text import queued_text

USUAL = [b"$current_url", b"$browser", rb"\u0024os", b"$host", b"utm_source", b"utm_medium"]
SOUND = [b'"a"', b'""', b'"null"', b'"annulled"', rb'"\null"', b'"true"', b'"false"', b'"1"', rb'"\"\\\/\u0000"',
         '"é\u2028"'.encode(), b"null", b"false", b"-1.50", b"1e3", b"{ }", b'{"$browser":[1, "x"]}',
         b'"' + b"/page" * 200 + b'"']
FLAWED = [rb'"\ud800"', b'"\xff"', b'"\x01"', b"NaN", b"1e999", b"100000000000000000000", b'{"a":1,"a":2}']
MEMBERS = [b"context", b"traits", b"$set", b"$set_once", b"options", b"integrations", b"other"]
COLUMNS = "uuid, type, event, distinct_id, hex(properties) AS p, hex(context) AS c, hex(raw) AS r"


def joined(rng, pairs):
    space = rng.choice([b"", b"", b" ", b"\n"])
    return b"{" + b",".join(b'%s"%s":%s%s' % (space, name, space, value) for name, value in pairs) + space + b"}"


def some_object(rng):
    names = rng.sample(USUAL + [b"plan", b"$set"], rng.randrange(6))
    names += names[:rng.random() < 0.03]
    pairs = [(name, rng.choice(FLAWED if rng.random() < 0.03 else SOUND)) for name in names]
    return joined(rng, pairs + [(b"long", b'"%s"' % (b"x" * 40_000))] * (rng.random() < 0.01))


def some_event(rng, segment):
    key = b'"%s"' % str(uuid.UUID(int=rng.getrandbits(128))).encode()
    kind = rng.choice([b'"track"', b'"page"', b'"identify"'])
    pairs = [(b"messageId", key), (b"userId", b'"ann"'), (b"type", kind)] if segment else [
        (b"uuid", key), (b"distinct_id", b'"ann"')]
    pairs += [(b"event", b'"e"')] + [(b"properties", some_object(rng))] * (rng.random() < 0.9)
    pairs += [(name, some_object(rng)) for name in MEMBERS if rng.random() < 0.1]
    rng.shuffle(pairs)
    return joined(rng, pairs)


def send(client, rng):
    key = client.request("POST", "keys", {"kind": "segment", "name": "web"}).json["token"]
    for count in 1, 5, 150, 150:
        for segment in False, True:
            events = b"[" + b",".join(some_event(rng, segment) for _ in range(count)) + b"]"
            shared = [(b"context", some_object(rng))] * (segment and rng.random() < 0.5)
            token = [(b"api_key", b'"%s"' % client.token.encode())] * (not segment)
            body = joined(rng, [(b"batch", events), *shared, *token])
            headers = {"Content-Type": "application/json"}
            if segment:
                headers["Authorization"] = "Basic " + base64.b64encode(key.encode() + b":").decode()
            response = client.server.request("POST", "/v1/batch" if segment else "/batch", body, headers, unix=True)
            assert response.status == 200, response.body


@pytest.mark.integration
@pytest.mark.parametrize("engine", engines(pytest.mark.integration))
def test_prepared_rows_and_those_of_the_first_release_store_the_same_columns(engine):
    seed = int(os.environ.get("SEED", 1))
    print("SEED", seed)
    with serving(engine) as server:
        new, old = (Client(server, server.sql) for _ in range(2))
        server.settle()
        with new.paused():
            for client in new, old:
                send(client, random.Random(seed))
            server.stop()
            with contextlib.closing(sqlite3.connect(server.data / "tallyman.sqlite")) as db, db:
                db.create_function("queued_text", 2, queued_text)
                count = db.execute(
                    "UPDATE events SET text = queued_text(text, text_bytes), text_bytes = NULL, checksum = NULL,"
                    " layout = NULL WHERE project = (SELECT id FROM projects WHERE name = ?)", [old.name]).rowcount
                flags = db.execute("SELECT DISTINCT layout & 7 FROM events WHERE checksum IS NOT NULL").fetchall()
            assert count > 500 and set(flags) == {(None,), (1,), (3,), (7,)}
            assert verify(server.data)["ok"]
            server.start()
        server.settle()
        stored = new.rows(COLUMNS)
        assert len(stored) == count and stored == old.rows(COLUMNS)
        server.cli("query-table", "verify", check=0)  # compares the property columns with `properties`

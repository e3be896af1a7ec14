"""A busy server, whose workers prepare small requests, stores and refuses what a quiet one does, in the same order."""
import base64
import contextlib
import gzip
import json
import os
import random
import signal
import socket
import sqlite3
import uuid
import zlib
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import verify
from mutation_client import Client
from waiting import HANG_SECONDS

pytestmark = pytest.mark.no_engine

JOBS_PER_TRANSACTION = 512


def request(target, body=b"", headers="", method="POST"):
    return f"{method} {target} HTTP/1.1\r\nHost: a\r\n{headers}Content-Length: {len(body)}\r\n\r\n".encode() + body


def view(token, n, count=1):
    properties = {"$set": {"last": n}, "$set_once": {"first": n}, "$browser": f"b{n}", "text": str(list(range(300)))}
    events = [{"event": "$pageview", "distinct_id": "ann", "uuid": str(uuid.UUID(int=1000 * n + i + 1)),
               "properties": properties} for i in range(count)]
    return json.dumps({"api_key": token, "batch": events}).encode()


def read_response(stream):
    status = int(stream.readline().split()[1])
    headers = dict(line.lower().split(b":", 1) for line in iter(stream.readline, b"\r\n"))
    return status, stream.read(int(headers.get(b"content-length", 0)))


@contextlib.contextmanager
def connection(server):
    with socket.socket(socket.AF_UNIX) as sock, sock.makefile("rwb") as stream:
        sock.settimeout(HANG_SECONDS)
        sock.connect(server.socket_path)
        yield stream


def exchange(stream, text):
    stream.write(text)
    stream.flush()
    return read_response(stream)


def at_once(server, requests, per_connection=1, leaving=False):
    """The server finds all the requests in one iteration of its loop, in this order."""
    groups = [requests[at:at + per_connection] for at in range(0, len(requests), per_connection)]
    with contextlib.ExitStack() as stack:
        streams = [stack.enter_context(connection(server)) for _ in range(len(groups) + 1)]
        for stream in reversed(streams):  # the last exchange takes the other connections off the ready list
            assert exchange(stream, request("/healthz", method="GET"))[0] == 200
        server.process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, server.process.pid, os.WSTOPPED)
        for stream, group in zip(streams[1:], groups):
            stream.write(b"".join(group))
            stream.flush()
        if leaving:
            stack.close()
            server.process.terminate()
        server.process.send_signal(signal.SIGCONT)
        return [read_response(stream) for stream, group in zip(streams[1:], groups) for _ in group if not leaving]


def rows(site, columns, table="events"):
    with contextlib.closing(sqlite3.connect(f"file:{site.server.data}/tallyman.sqlite?mode=ro", uri=True)) as db:
        return db.execute(f"SELECT {columns} FROM {table} WHERE project = (SELECT id FROM projects WHERE name = ?)"
                          " ORDER BY id", [site.name]).fetchall()


def enriched(server):
    site = Client(server)
    server.cli("project", "set", site.name, "--enrich", check=0)
    return site


@pytest.mark.essential
def test_requests_are_stored_in_the_order_in_which_their_bodies_ended(server):
    seed = int(os.environ.get("SEED", "1").split()[0])
    print(f"SEED={seed}")
    rng, site = random.Random(seed), enriched(server)
    encodings = [bytes, gzip.compress, lambda text: b"data=" + base64.urlsafe_b64encode(gzip.compress(text))]
    counts = [rng.choice([1, 1, 1, 5, 20]) for _ in range(100)]
    bodies = [rng.choice(encodings)(view(site.token, n, count)) for n, count in enumerate(counts)]

    assert set(at_once(server, [request("/e/", body) for body in bodies])) == {(200, b'{"status":"Ok"}')}
    assert [int.from_bytes(row[0]) // 1000 for row in rows(site, "uuid")] == [
        n for n, count in enumerate(counts) for _ in range(count)]
    profile = site.request("GET", "persons?distinct_id=ann").json["properties"]
    assert profile == {"first": 0, "last": 99, "$initial_browser": "b0", "$browser": "b99"}


def unusual_requests(site):
    token, typed = site.token, "Content-Type: application/json\r\n"
    deflate = "Content-Encoding: deflate\r\n"
    tiny = {"event": "e", "distinct_id": 1}
    return [
        *(request("/e/", gzip.compress(view(token, n % 6))) for n in range(8)),  # with duplicates
        request("/e/?beacon=1", view(token, 10)),
        request("/e/", gzip.compress(view(token, 11))[:-3]),
        request("/e/", view(token, 12)[:-5]),
        request("/e/", view("tmc_unknown", 13)),
        request("/e/", view(token, 14), "Content-Encoding: br\r\n"),
        request("/e/", view(token, 15, count=0)),
        request("/e/", json.dumps({"api_key": token, "event": "no user"}).encode()),
        request("/e/", json.dumps({"api_key": token, "batch": [tiny, 7]}).encode()),
        request("/e/"),
        request("/i/v9/new", view(token, 16)),
        request("/v1/track", json.dumps({"writeKey": token, "event": "e", "userId": "bob"}).encode()),
        request(f"/api/v1/projects/{site.name}/events", b'{"source": "s", "events": [{}]}', typed),
        # These only look small.
        request("/e/", zlib.compress(view(token, 17, count=60)), deflate),
        request("/e/", gzip.compress(view(token, 18, count=60)) + gzip.compress(b" ")),
        request("/e/", zlib.compress(b"[" + b" " * (5 << 20)), deflate),
        request("/e/", json.dumps({"api_key": token, "batch": [tiny] * 2001}, separators=",:").encode()),
    ]


@pytest.mark.essential
@pytest.mark.parametrize("per_connection", [1, 12])
def test_responses_and_rows_equal_those_of_a_quiet_server(server, per_connection):
    quiet, busy = enriched(server), enriched(server)
    with connection(server) as stream:
        expected = [exchange(stream, text) for text in unusual_requests(quiet)]
    assert {status for status, _ in expected} == {200, 204, 400, 401, 404, 413, 415}

    def without_lengths(responses):
        """The compressed length depends on the token."""
        return [(status, text.split(b" at byte ")[0]) for status, text in responses]

    assert without_lengths(at_once(server, unusual_requests(busy), per_connection)) == without_lengths(expected)
    assert server.stop() == 0
    for query in ("event, distinct_id, source, text_bytes", "events"), ("position, reason", "rejected"):
        assert sorted(rows(busy, *query), key=str) == sorted(rows(quiet, *query), key=str) != []


@pytest.mark.essential
def test_a_key_is_checked_when_its_request_is_stored(server):
    site = Client(server)
    key = site.request("POST", "keys", {"kind": "capture", "name": "old"}).json
    revocation = request(f"/api/v1/projects/{site.name}/keys/{key['id']}", method="DELETE")
    event = request("/e/", json.dumps({"api_key": key["token"], "event": "e", "distinct_id": "u"}).encode())

    requests = [event] * 49 + [revocation] + [event] * (JOBS_PER_TRANSACTION + 50)
    statuses = [status for status, _ in at_once(server, requests, 50)]
    assert statuses[:50] == [200] * 49 + [204]
    assert set(statuses[49 + JOBS_PER_TRANSACTION:]) == {401}
    assert len(rows(site, "id")) == statuses.count(200)
    assert rows(site, "id", "rejected") == []


def test_a_store_that_cannot_begin_refuses_only_the_valid_requests_temporarily(server):
    site = Client(server)
    requests = [request("/e/", view(site.token, n)[:None if n % 2 else -5]) for n in range(40)]
    with contextlib.closing(sqlite3.connect(server.data / "tallyman.sqlite", timeout=HANG_SECONDS)) as db:
        db.execute("BEGIN IMMEDIATE")
        assert [status for status, _ in at_once(server, requests)] == [400, 503] * 20
    assert rows(site, "id") == []
    assert [status for status, _ in at_once(server, requests)] == [400, 200] * 20


def test_clients_leave_and_the_server_stops_while_workers_have_their_requests(server):
    site = enriched(server)
    at_once(server, unusual_requests(site) * 3, leaving=True)
    assert server.process.wait(HANG_SECONDS) == 0
    assert len(rows(site, "id")) > 6 and verify(server.data)["ok"]


def test_projects_and_keys_change_during_the_load(server):
    site = enriched(server)

    def send(first):
        with connection(server) as stream:
            for start in range(first, first + 400, 40):
                stream.write(b"".join(request("/e/", gzip.compress(view(site.token, start + n), 1)) for n in range(40)))
                stream.flush()
                assert {read_response(stream)[0] for _ in range(40)} == {200}

    with ThreadPoolExecutor(4) as pool:
        senders = [pool.submit(send, first) for first in range(0, 1600, 400)]
        for n in range(40):
            assert site.request("POST", "keys", {"kind": "capture", "name": f"key{n}"}).status == 201
    for sender in senders:
        sender.result()
    assert sorted(int.from_bytes(row[0]) // 1000 for row in rows(site, "uuid")) == list(range(1600))

"""Requests that are refused before their body has been read still appear in the rejected list."""
import socket

import pytest
from mutation_client import Client

pytestmark = pytest.mark.no_engine


def reasons(client):
    client.capture()  # commits after any earlier refusal
    return [row["reason"] for row in client.request("GET", "rejected").json["rejected"]]


def test_a_forbidden_request_is_listed_in_the_project_of_its_key(server):
    client, other = Client(server), Client(server)
    body = {"events": [{"event": "e"}]}
    assert client.request("POST", "events", body, client.key("query:read")).status == 403
    assert other.request("POST", "events", body, client.key("events:write")).status == 403
    assert reasons(client) == ["request refused: this needs the scope events:write",
                               "request refused: this key belongs to a different project"]
    assert reasons(other) == []


def test_an_oversized_chunked_body_is_listed(server):
    client = Client(server)
    for path, start in [("/batch/", '{"api_key":"unknown",'), ("/batch/", f'{{"api_key":"{client.token}",'),
                        (f"/v1/batch?writeKey={client.token}", "{")]:
        with socket.create_connection(("127.0.0.1", server.port), timeout=30) as connection:
            connection.sendall(f"POST {path} HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n"
                               f"{len(start):x}\r\n{start}\r\n40000000\r\n".encode())
            assert connection.recv(4096).startswith(b"HTTP/1.1 413")
    assert ["chunked body has more than" in reason for reason in reasons(client)] == [True, True]

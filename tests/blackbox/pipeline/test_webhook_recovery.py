"""Managing a webhook, and getting it past an item that its receiver does not accept."""
import json
import socket
import threading

import pytest
import webhook_kit
from mutation_client import Client
from waiting import wait_for
from webhook_kit import Hook

receiver, start = webhook_kit.receiver, webhook_kit.start
pytestmark = pytest.mark.integration


def names(items):
    return [item["data"]["event"] for item in items]


def refusing(status, *bad):
    return lambda items: status if set(bad) & set(names(items)) else 204


def problems(client):
    return {p["code"]: p for p in client.request("GET", "/api/v1/status").json["problems"]}


def blocked_item(hook):
    return wait_for(lambda: [b for b in hook.show()["blocked"] if b["position"]])[0]


def pipeline(hook, command, *arguments, check=0):
    return hook.client.server.cli("pipeline", command, hook.client.name, hook.path.split("/")[1], *arguments,
                                  check=check)


@pytest.mark.no_engine
def test_a_failing_batch_is_narrowed_to_an_item_that_can_be_skipped(start, receiver):
    client = Client(start())
    receiver.respond = refusing(500, "e5")
    hook = Hook(client, receiver.url, batch_max=10)
    sent = client.capture_all([{"event": f"e{n}"} for n in range(9)])
    item = blocked_item(hook)
    assert (item["lane"], item["uuid"]) == ("live", sent[5]["uuid"])
    assert names(receiver.items) == ["e0", "e1", "e2", "e3", "e4"]
    assert f"position {item['position']}" in wait_for(lambda: problems(client).get("webhook_blocked"))["detail"]

    hook.do("pause")
    client.server.stop()
    client.server.start()
    client.call("skip-pipeline-item", f"{hook.path}/skip", 409, {"position": "1"})
    pipeline(hook, "skip", item["position"])
    hook.do("resume")
    hook.wait(delivered=8, dead_letters=1, blocked=[], error=None)
    wait_for(lambda: "webhook_blocked" not in problems(client))

    # A retry that fails can be skipped too, and does not depend on the current filter.
    hook.update(names=["other"])
    client.call("retry-dead-letters", f"{hook.path}/dead-letters/retry", 202, {})
    assert blocked_item(hook)["lane"] == "retry"
    client.call("skip-pipeline-item", f"{hook.path}/skip", 200, {"position": item["position"]})
    receiver.respond = lambda items: 204
    client.call("retry-dead-letters", f"{hook.path}/dead-letters/retry", 202, {})
    hook.wait(delivered=9, dead_letters=0)
    assert names(receiver.items) == ["e0", "e1", "e2", "e3", "e4", "e6", "e7", "e8", "e5"]


@pytest.mark.no_engine
@pytest.mark.parametrize("batch_max", [1, 4])
def test_a_400_counts_against_an_item_only_if_a_later_one_is_accepted(start, receiver, batch_max):
    client = Client(start())
    receiver.respond = lambda items: 400
    hook = Hook(client, receiver.url, batch_max=batch_max)
    hook.do("pause")
    client.capture_all([{"event": f"e{n}"} for n in range(8)])
    hook.do("resume")
    wait_for(lambda: hook.show()["attempts"] >= 2)
    assert hook.show()["dead_letters"] == 0
    receiver.respond = refusing(400, "e2", "e3")
    hook.wait(delivered=6, dead_letters=2, error=None, cursor="8")
    assert names(receiver.items) == ["e0", "e1", "e4", "e5", "e6", "e7"]


@pytest.mark.no_engine
def test_a_failing_replay_has_its_own_backoff_and_can_be_cancelled(start, receiver):
    client = Client(start())
    client.capture("old")
    receiver.respond, receiver.response_headers = refusing(500, "old"), {"Retry-After": "3000"}
    hook = Hook(client, receiver.url)
    hook.do("replay", 202)
    assert blocked_item(hook)["lane"] == "replay"
    client.capture("new")
    hook.wait(delivered=1, attempts=0, error=None)
    assert [client.call("cancel-replay", f"{hook.path}/replay", 200)["cancelled"] for _ in range(2)] == [True, False]
    assert hook.show()["blocked"] == []
    receiver.respond = lambda items: 204
    hook.do("replay", 202)
    hook.wait(delivered=3)
    assert names(receiver.items) == ["new", "old", "new"]


@pytest.mark.no_engine
def test_the_status_line_decides_even_if_the_body_never_ends(start):
    client, connections = Client(start()), []

    def serve():
        for _ in range(2):
            connections.append(listener.accept()[0])
            connections[-1].recv(65536)
            connections[-1].sendall(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n")

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=serve, daemon=True).start()
        hook = Hook(client, f"http://127.0.0.1:{listener.getsockname()[1]}/")
        client.capture_all([{"event": "a"}, {"event": "b"}])
        hook.wait(delivered=2, error=None)
    for connection in connections:
        connection.close()
    assert "error" in hook.do("test")


@pytest.mark.no_engine
def test_name_filter_headers_and_test_delivery(start, receiver, workdir):
    client = Client(start())
    hook = Hook(client, receiver.url, name="crm", names=["paid"], headers={"Authorization": "Bearer hidden-token"})
    assert hook.do("test") == {"delivered": True, "status": 204}
    headers, _, [item] = receiver.requests[0]
    assert (headers["authorization"], item["type"]) == ("Bearer hidden-token", "webhook.test")
    assert hook.show()["header_names"] == ["Authorization"]
    assert not any(b"hidden-token" in f.read_bytes() for f in client.server.data.glob("tallyman.sqlite*"))

    for bad in ({"X": "a\r\nY: b"}, {"X\n": "a"}, {"X": 1}, {"X": " "}, {"Host": "a"}, {"Webhook-ID": "a"},
                {"X": "a" * 5000}, {f"X{n}": "a" for n in range(17)}):
        hook.update(400, headers=bad)
    hook.update(400, name="a\x1b[2J")
    hook.update(400, url="http://127.0.0.1:9/")
    hook.update(url=receiver.url + "2")

    (workdir / "headers").write_text(json.dumps({"X-Key": "second"}, indent=2), encoding="utf-8-sig")
    pipeline(hook, "update", "--name", "billing", "--names", "signup", "--headers-file", str(workdir / "headers"))
    listed = client.server.cli("pipeline", "list", client.name, check=0).stdout
    assert "billing" in listed and "signup" in listed
    client.capture_all([{"event": "paid"}, {"event": "signup"}])
    hook.wait(delivered=1)
    headers, _, items = receiver.requests[-1]
    assert (headers["x-key"], headers["authorization"], names(items)) == ("second", None, ["signup"])

    assert hook.update(headers={}, names=[], name=None).items() >= {"header_names": [], "name": None}.items()
    hook.do("pause")
    receiver.respond = lambda items: 401
    assert "401" in pipeline(hook, "test", check=1).stdout
    assert receiver.requests[-1][0]["x-key"] is None
    with client.paused():
        hook.do("test", 409)


def test_content_that_was_corrected_away_is_not_sent(start, receiver):
    client = Client(start())
    hook = Hook(client, receiver.url)
    hook.do("pause")
    sent = client.capture_all([{"event": name, "distinct_id": "ann"} for name in ("first", "held", "read", "last")])
    client.server.settle()
    client.correct(sent[1]["uuid"], {"event": "fixed 1", "distinct_id": "bob"})
    client.server.settle()

    def correct_during_the_first_request(items):
        if names(items) == ["first"]:
            client.correct(sent[2]["uuid"], {"event": "fixed 2", "distinct_id": "bob"})
            client.server.settle()
        return 204

    receiver.respond = correct_during_the_first_request
    hook.do("resume")
    hook.wait(delivered=4, state="active")
    assert names(receiver.items) == ["first", "fixed 1", "fixed 2", "last"]
    client.server.cli("verify", check=0)

"""A history webhook sends only its creator's sources, and can name SOURCE/STREAM."""
import pytest
import test_webhooks
from conftest import batch, event
from mutation_client import Client
from test_webhooks import Hook
from waiting import wait_for

pytestmark = pytest.mark.no_engine
start, receiver = test_webhooks.start, test_webhooks.receiver


def limited_key(client, *sources):
    body = {"kind": "service", "name": "connector", "scopes": ["project:manage", "history:read"], "sources": sources}
    return client.call("create-key", "keys", 201, body)["token"]


def fill(server):
    for source in "payroll", "shop":
        assert server.append(batch("b", event(stream="orders"), event(stream="users"), source=source)).status == 200


def received(receiver, count):
    wait_for(lambda: len(receiver.items) >= count)
    return [f"{item['data']['source']}/{item['data']['stream']}" for item in receiver.items]


def test_a_name_can_have_a_source(start, receiver):
    server = start()
    Hook(Client(server), receiver.url, source="history", names=["shop/users", "orders"])
    fill(server)
    assert received(receiver, 3) == ["payroll/orders", "shop/orders", "shop/users"]


def test_a_webhook_keeps_its_sources_whoever_changes_it(start, receiver):
    server = start()
    client = Client(server)
    hook = Hook(client, receiver.url, limited_key(client, "shop"), source="history")
    hook.update(batch_max=5)
    hook.update(403, names=["payroll/users"])
    hook.do("pause")
    client.call("rotate-pipeline-secret", f"{hook.path}/secret", 200, {})
    assert hook.do("resume")["sources"] == ["shop"]
    fill(server)
    server.cli("retire", "payroll", "--yes", check=0)
    server.cli("erase", "--source", "shop", "--record-key", "k0", "--yes", check=0)
    expected = ["shop/orders", "shop/users", "system/tallyman.erasures"]
    assert received(receiver, 3) == expected
    hook.wait(delivered=3)
    hook.do("replay", 202)
    assert received(receiver, 6) == expected * 2


def test_a_limited_key_cannot_change_a_wider_webhook(start, receiver):
    client = Client(start())
    narrow, wide = limited_key(client, "shop"), limited_key(client, "shop", "payroll")
    for creator in None, wide:
        hook = Hook(client, receiver.url, creator, source="history")
        client.call("update-pipeline", hook.path, 403, {"url": receiver.url}, narrow)
        for action in "pause", "resume", "replay", "secret", "dead-letters/retry":
            assert client.request("POST", f"{hook.path}/{action}", {}, narrow).status == 403
        assert client.request("DELETE", hook.path, key=narrow).status == 403
    hook = Hook(client, receiver.url, narrow, source="history")
    for key in narrow, wide:
        assert client.call("update-pipeline", hook.path, 200, {"names": ["shop/users"]}, key)["sources"] == ["shop"]

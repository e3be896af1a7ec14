"""A history webhook sends only the sources that it was created with, and can name SOURCE/STREAM."""
import pytest
import webhook_kit
from conftest import batch, event
from mutation_client import Client
from waiting import wait_for
from webhook_kit import Hook

pytestmark = pytest.mark.no_engine
start, receiver = webhook_kit.start, webhook_kit.receiver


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
    server.cli("erase", "--source", "shop", "--stream", "orders", "--record-key", "k0", "--yes", check=0)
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


def test_an_administrator_chooses_the_sources(start, receiver, workdir):
    server = start()
    client = Client(server)
    (workdir / "url").write_text(receiver.url)
    create = "pipeline", "create", client.name, "--url-file", str(workdir / "url")
    assert "--source history" in server.cli(*create, "--sources", "shop", check=1).stderr
    assert server.cli(*create, "--source", "history", "--sources", "shop, crm,shop", check=0).stderr == ""
    assert [p["sources"] for p in client.call("list-pipelines", "pipelines", 200)["pipelines"]] == [["shop", "crm"]]
    header, row = server.cli("pipeline", "list", client.name, check=0).stdout.splitlines()
    assert header.endswith("SOURCES") and row.endswith("shop,crm")
    conflict = server.cli(*create, "--source", "history", "--sources", "shop", "--names", "hr/orders", check=1)
    assert "\"hr\", which is not among this webhook's sources" in conflict.stderr
    assert 'the name "shop/*"' in server.cli(*create, "--source", "history", "--names", "shop/*", check=1).stderr
    fill(server)
    assert received(receiver, 2) == ["shop/orders", "shop/users"]


def test_the_chosen_sources_must_be_valid_and_the_callers_own(start, receiver):
    client = Client(start())
    key, body = limited_key(client, "shop", "crm"), {"url": receiver.url, "source": "history"}
    for sources, status in [(["shop", "payroll"], 403), (["payroll", "shop"], 403), (["sho"], 403), ([], 400),
                            ([""], 400), (["shop payroll"], 400), (["shop/*"], 400), (["system"], 400)]:
        assert client.request("POST", "pipelines", {**body, "sources": sources}, key).status == status, sources
    assert client.call("list-pipelines", "pipelines", 200)["pipelines"] == []
    hook = Hook(client, receiver.url, key, source="history", sources=["crm"])
    assert client.request("PATCH", hook.path, {"sources": ["payroll"]}).status == 400
    assert client.call("update-pipeline", hook.path, 200, {"batch_max": 2}, key)["sources"] == ["crm"]


def test_a_name_that_no_stream_can_have_is_refused(start, receiver):
    client = Client(start())
    hook = Hook(client, receiver.url, source="history")
    for name in "shop/", "shop/*", "/orders", "Orders", "a/b/c", 'say "hi"', "é" * 100:
        assert f'the name "{name[:50]}' in hook.update(400, names=["orders", name, "*"])["message"]
    assert hook.show()["names"] == []
    client.call("create-pipeline", "pipelines", 400, {"url": receiver.url, "source": "history", "names": ["shop/*"]})
    hook.update(names=["orders", "shop/order-1", "system/tallyman.erasures"])
    Hook(client, receiver.url).update(names=["Order Completed"])


def test_a_system_stream_that_the_sources_hide_is_refused(start, receiver):
    server = start()
    client, retirements = Client(server), "system/groundhog.source_lifecycle"
    wide = Hook(client, receiver.url, source="history")
    wide.update(names=[retirements])
    wide.do("pause")
    hook = Hook(client, receiver.url, source="history", sources=["shop"])
    hook.update(names=["system", "shop/groundhog.source_lifecycle", "system/tallyman.erasures"])
    assert f'"{retirements}" matches nothing' in hook.update(400, names=["orders", retirements])["message"]
    hook.update(names=["orders", "tallyman.erasures"])
    fill(server)
    server.cli("retire", "shop", "--yes", check=0)
    server.cli("erase", "--source", "shop", "--stream", "orders", "--record-key", "k0", "--yes", check=0)
    assert received(receiver, 2) == ["shop/orders", "system/tallyman.erasures"]


def test_erasures_pass_the_names(start, receiver):
    server = start()
    Hook(Client(server), receiver.url, source="history", names=["shop/orders"])
    fill(server)
    server.cli("retire", "shop", "--yes", check=0)
    server.cli("erase", "--source", "shop", "--stream", "orders", "--record-key", "k0", "--yes", check=0)
    assert received(receiver, 2) == ["shop/orders", "system/tallyman.erasures"]

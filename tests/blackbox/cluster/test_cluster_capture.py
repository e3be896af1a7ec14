"""Capture on three real PostgreSQL servers: commits and takeovers, under failures of nodes and of PostgreSQL."""
import concurrent.futures
import contextlib
import json
import resource
import shutil
import signal
import threading
import uuid

import capture_cluster
import cluster_kit
import pytest
import webhook_kit
from capture_cluster import has_receipt, pageview, send, tables_of, uuid_of
from cluster_kit import SOON, LateStatement, Proxy, locked
from conftest import tallyman, verify
from mutation_client import Client, edit_database
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.integration
slow = pytest.mark.slow
postgres, proxy, instance = cluster_kit.postgres, cluster_kit.proxy, capture_cluster.instance
receiver = webhook_kit.receiver


def watched_event(proxy):
    """The proxy's plan applies to the entry that has this event."""
    event = pageview()
    proxy.marker = uuid_of(event)
    return event


def test_a_standby_takes_over_with_everything_that_was_acknowledged(instance):
    a, b = instance.first(), instance.node("b")
    client = instance.client()
    events = [pageview(f"user-{n}", **{"$set": {"n": n}}) for n in range(50)]
    assert send(a, client, *events).status == 200
    client.settle()
    client.correct(events[0]["uuid"], {"event": "corrected"})
    kept, revoked = client.key("events:read"), client.request(
        "POST", "keys", {"kind": "service", "name": "old", "scopes": ["events:read"]}).json
    assert client.request("DELETE", f"keys/{revoked['id']}").status in (200, 204)
    client.settle()
    assert b.status["cluster"].items() >= {"state": "standby", "capture": True}.items()
    for path in "/batch/", "/e/", "/i/v1/analytics/events", "/v1/batch":
        response = b.request("POST", path, "{}", {"Origin": "https://example.com"})
        assert (response.status, response.headers["retry-after"]) == (503, "1800"), path  # takeover_ms
    response = b.get("/api/v1/projects", headers={"Authorization": f"Bearer {kept}"})
    assert (response.status, response.headers["retry-after"]) == (503, "1")
    response = a.request("POST", "/files/", None, {"Tus-Resumable": "1.0.0", "Upload-Length": "1"})
    assert response.status == 501 and b"files are not replicated" in response.body
    a.cli("sinks", "pause", "--reason", "maintenance", check=0)
    late = pageview("late")
    assert send(a, client, late).status == 200
    assert len(instance.compare(a, b)["events"]) == 1
    assert "another place" not in b.log
    instance.lose(a)

    client.server = instance.active()
    assert client.server is b and b.get("/api/v1/sinks").json["reason"] == "maintenance"
    assert send(b, client, *events, late).status == 200
    assert client.delivery()["pending"] == 1
    path = f"/api/v1/projects/{client.name}/events/{late['uuid']}"
    assert [b.over_tcp().get(path, headers={"Authorization": f"Bearer {key}"}).status
            for key in (kept, revoked["token"])] == [200, 401]
    b.cli("sinks", "resume", check=0)
    client.settle()
    assert sorted(row["event"] for row in client.rows("event")) == ["$pageview"] * 50 + ["corrected"]
    a = instance.node("a")
    instance.compare(b, a)
    for node in a, b:
        assert node.stop() == 0
        assert verify(node.data)["ok"]


@pytest.mark.parametrize("step, wipe", [
    ("statement", False), ("confirmation response", True), pytest.param("statement", True, marks=slow),
    pytest.param("confirmation response", False, marks=slow),
    *(pytest.param(step, wipe, marks=slow) for step in ("commit response", "response") for wipe in (False, True))])
def test_a_node_killed_at_each_step_of_a_commit(instance, proxy, step, wipe):
    a, b = instance.first(via=proxy.via), instance.node("b")
    client, event, process = instance.client(), watched_event(proxy), a.process
    instance.capture(client)
    if step != "response":
        proxy.at(step, lambda *_: process.kill())
    assert (send(a, client, event) is not None) == (step == "response")
    a.kill()
    assert not proxy.plan and has_receipt(a, event) == (step == "response")
    if wipe:
        a.wipe()
    instance.vacate()
    assert instance.active() is b and has_receipt(b, event) == (step != "statement")
    instance.capture(client, pageview(), event)
    a.start()
    instance.check_events(client)


def test_lost_and_late_messages_store_an_event_once(instance, proxy):
    def capture(*plan):
        event = watched_event(proxy)
        for interruption in plan:
            proxy.at(*interruption)
        assert send(a, client, event).status == 200 and not proxy.plan
        instance.events.append(event)

    a, _ = instance.first(via=proxy.via), instance.node("b")
    client, late = instance.client(), LateStatement()
    for step in Proxy.STEPS:
        capture([step])
    capture(["statement", late.hold], ["statement", late.deliver, True])  # just before the retry
    capture(["statement", late.hold])
    capture()
    late.deliver()
    instance.check_events(client)


def test_lookups_wait_for_a_transaction_that_is_not_confirmed(instance, proxy):
    a, held, released = instance.first(via=proxy.via), threading.Event(), threading.Event()
    client, event = instance.client(), watched_event(proxy)
    event["properties"]["$set"] = {"plan": "pro"}
    proxy.at("statement", lambda *_: (held.set(), released.wait(HANG_SECONDS)), True)
    with contextlib.ExitStack() as stack:
        stack.callback(released.set)

        def start(*request):
            connection = stack.enter_context(contextlib.closing(a.connection()))
            connection.request(*request)
            return connection

        started = [start("POST", "/batch/", json.dumps({"api_key": client.token, "batch": [event]}))]
        assert held.wait(HANG_SECONDS)
        for path in f"events/{event['uuid']}", f"persons?distinct_id={event['distinct_id']}":
            started.append(start("GET", f"/api/v1/projects/{client.name}/{path}"))
        assert a.status["cluster"]["state"] == "active"
        released.set()
        assert [connection.getresponse().status for connection in started] == [200] * 3


def test_a_suspended_node_commits_nothing_after_a_takeover(instance, proxy):
    a, late, held = instance.first(via=proxy.via), LateStatement(), threading.Event()
    client, fenced = instance.client(), watched_event(proxy)
    instance.capture(client)
    proxy.at("statement", lambda *message: (a.process.send_signal(signal.SIGSTOP), late.hold(*message), held.set()))
    with contextlib.closing(a.connection()) as connection:
        connection.request("POST", "/batch/", json.dumps({"api_key": client.token, "batch": [fenced]}))
        assert held.wait(HANG_SECONDS)
        wait_for(instance.node("b", takeover=SOON).ready, "the takeover")
        late.deliver()
        a.process.send_signal(signal.SIGCONT)
        assert connection.getresponse().status == 503
    a.fails_with("has taken over")
    assert not has_receipt(a, fenced)
    a.start()
    instance.capture(client)
    instance.check_events(client)


@slow
def test_one_of_two_racing_standbys_gets_both_logs(instance, postgres):
    assert instance.adopt().returncode == 0
    with locked(postgres, "SELECT FROM tm_head FOR UPDATE") as wait_for_claims:
        nodes = [instance.node("a"), instance.node("b")]
        wait_for_claims(2)
    client = instance.client()
    instance.capture(client)
    assert sorted(node.status["cluster"]["state"] for node in nodes) == ["active", "standby"]
    instance.check_events(client)


def test_a_node_killed_between_its_two_claims_has_served_nothing(instance, postgres):
    a, b = instance.first(), instance.node("b")
    client = instance.client()
    instance.capture(client)
    instance.compare(a, b)
    a.kill()
    with locked(postgres, f"SELECT FROM tm_head WHERE instance = '{instance.name}/queue' FOR UPDATE") as wait_for_claim:
        instance.vacate()
        wait_for_claim()
        assert instance.head_row("owner IS NULL") == "f" and b.status["cluster"]["state"] == "standby"
        assert {b.get(path).status for path in ("/readyz", "/v1/head")} == {503} and not send(b, client, pageview())
        b.kill()
    instance.node("a", takeover=SOON)
    instance.capture(client)
    b.start()
    instance.check_events(client)


@pytest.mark.parametrize("ending", ["replicas return", pytest.param("SIGTERM", marks=slow)])
def test_nothing_unconfirmed_leaves_the_node(instance, postgres, proxy, receiver, workdir, ending):
    def cancel_the_wait():
        return postgres.sql("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")

    def attempt():
        """A slow machine can cause a 503 before the event is read."""
        response = send(a, client, event)
        return [response] if response or not proxy.plan else None

    assert tallyman("pipeline", "keygen", str(workdir / "key")).returncode == 0
    flags = "--pipeline-key-file", str(workdir / "key"), "--pipeline-allow", "127.0.0.1:*", "--grace-ms", "200ms"
    first = instance.first(*flags)
    client = instance.client()
    webhook_kit.Hook(client, receiver.url)
    instance.capture(client)
    client.settle()
    wait_for(lambda: receiver.items, "the webhook")
    assert first.stop() == 0
    a = instance.node("a", *flags, takeover="3s", via=proxy.via)
    instance.active()
    b, event, stopped = instance.node("b", *flags), watched_event(proxy), threading.Event()
    instance.compare(a, b)
    proxy.at("statement", lambda *_: (postgres.stop(*postgres.replicas), stopped.set()), forward=True)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        try:
            pending = pool.submit(wait_for, attempt, "the commit")
            assert stopped.wait(HANG_SECONDS)
            wait_for(cancel_the_wait, "the commit to wait")  # it now succeeds on the primary alone
            wait_for(lambda: not a.ready() and a.status["cluster"]["error"], "the node to give up an attempt")
            assert a.get("/healthz").status == 200 and a.metric("tallyman_queue_events") == 0
            assert send(a, client, event) is None and a.get(f"/api/v1/projects/{client.name}/status").status == 503
            assert not pending.done() and not has_receipt(a, event) and not has_receipt(b, event)
            if ending == "SIGTERM":
                assert a.stop() == 0 and pending.result() == [None] and not has_receipt(a, event)
            assert len(client.rows("uuid")) == 1 and event["uuid"] not in json.dumps(receiver.items)
        finally:
            postgres.start_replicas()
        if ending == "SIGTERM":
            instance.vacate()
            instance.capture(client, event)
        else:
            assert pending.result()[0].status == 200
            instance.events.append(event)
    wait_for(lambda: event["uuid"] in json.dumps(receiver.items), "the webhook")
    instance.check_events(client)


def test_a_local_write_that_fails_after_the_commit_hands_over(instance, proxy):
    a, b = instance.first(via=proxy.via), instance.node("b")
    client, event = instance.client(), watched_event(proxy)
    proxy.at("confirmation response",
             lambda *_: resource.prlimit(a.process.pid, resource.RLIMIT_FSIZE, (16000, 16000)), forward=True)
    assert send(a, client, event) is None and not proxy.plan
    assert a.process.wait(HANG_SECONDS) == 1 and "cannot write its queue" in a.log
    a.stop()
    assert instance.active() is b and has_receipt(b, event) and not has_receipt(a, event)
    instance.events.append(event)
    a.start()
    instance.check_events(client)


@slow
def test_a_pause_that_never_reached_the_log_is_undone(instance, proxy):
    a, b = instance.first(via=proxy.via), instance.node("b")
    client, process = instance.client(), a.process
    instance.capture(client)
    client.settle()
    proxy.marker = b"never logged"
    proxy.at("statement", lambda *_: process.kill())
    assert a.cli("sinks", "pause", "--reason", "never logged").returncode != 0 and not proxy.plan
    a.kill()
    assert (a.data / "paused").exists()
    instance.vacate()
    instance.capture(client)
    instance.compare(b, a.start())
    assert not (a.data / "paused").exists()


@slow
def test_a_takeover_during_a_receipt_merge(instance, proxy, make_server):
    single, count = make_server("--engine", "off", name="a"), 270000  # a merge starts at RECEIPTS_RUN
    client = Client(single)
    assert single.stop() == 0
    edit_database(single, f"""
        WITH RECURSIVE ids(id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM ids WHERE id < {count})
        INSERT INTO receipts_recent SELECT id, 1, randomblob(16) FROM ids;
        UPDATE project_counters SET receipts = {count};
        UPDATE meta SET value = {count + 1} WHERE name = 'next_event_id'""")
    receipts = sorted((project, key, number) for number, project, key in tables_of(single.data)["receipts_recent"])
    assert instance.adopt().returncode == 0
    proxy.marker, killed = b"receipts\0", threading.Event()
    for _ in range(2):
        proxy.at("statement", forward=True)
    proxy.at("commit response", lambda *_: (instance.nodes[0].process.kill(), killed.set()))
    a = instance.node("a", via=proxy.via, wait=False)
    assert killed.wait(HANG_SECONDS)
    a.kill()
    assert 0 < len(tables_of(a.data)["receipts"]) < count
    instance.vacate()
    b = instance.node("b")
    instance.active()
    wait_for(lambda: not tables_of(b.data)["receipts_recent"], "the merge")
    assert sorted(instance.compare(b, a.start())["receipts"]) == receipts
    repeats = [{**pageview(), "uuid": str(uuid.UUID(bytes=key))} for _, key, _ in receipts[::700]]
    assert send(b, client, *repeats).status == 200 and not tables_of(b.data)["receipts_recent"]
    instance.capture(client)
    instance.check_events(client)


@slow
def test_promoting_a_lagging_replica_halts_the_instance(instance, postgres):
    a = instance.first()
    client = instance.client()
    lagging, current = postgres.replicas
    wait_for(lambda: postgres.sql(f"SELECT 1 FROM tm_entry WHERE instance = '{instance.name}/queue'", lagging),
             "the replica")
    postgres.stop(lagging)
    instance.capture(client)
    postgres.destroy(postgres.primary, current)
    postgres.start(lagging)
    postgres.promote(lagging)
    a.fails_with("is halted")
    instance.node("b", wait=False).fails_with("is halted")
    instance.node("a", wait=False).fails_with("is halted")
    a.cli("cluster", "leave", "--yes", check=0)
    shutil.rmtree(instance.workdir / "b")
    instance.name += "-2"
    instance.first()
    instance.node("b")
    instance.capture(client)
    instance.check_events(client)

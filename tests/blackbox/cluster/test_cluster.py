"""The history on three real PostgreSQL servers, under failures of nodes, connections and PostgreSQL itself."""
import concurrent.futures
import contextlib
import json
import os
import random
import re
import resource
import shutil
import signal
import socket
import threading

import cluster_kit
import groundhog_dir
import pytest
from cluster_kit import SMALL, SOON, Instance, LateStatement, Proxy, locked
from conftest import batch, event, replay_all, tallyman
from erasure_kit import SECRET, decompress, holders, ids_of, personal, request_erasure, state_of
from mutation_client import Client
from proof_kit import Auditor
from waiting import HANG_SECONDS, wait_for

pytestmark = [pytest.mark.integration, pytest.mark.no_engine]
postgres, proxy = cluster_kit.postgres, cluster_kit.proxy


@pytest.fixture
def instance(postgres, proxy, workdir):
    made = Instance(postgres, workdir)
    yield made
    for node in made.running():
        node.kill()
    for log in workdir.glob("*.log"):
        print(f"--- {log.name}\n{log.read_text()[-3000:]}")


def append_until_interrupted(node, proxy, body):
    """A slow machine can cause a 503 before the batch is read."""
    def attempt():
        assert node.try_request("POST", "/v1/events", json.dumps(body)) is None
        return not proxy.plan

    wait_for(attempt, "the commit to reach the proxy")


def test_roles_endpoints_and_a_planned_handover(instance, workdir):
    (workdir / "token").write_text("secret")
    a, b = instance.first("--token-file", str(workdir / "token"), *SMALL), instance.node("b")
    instance.append()
    assert a.request("POST", "/v1/sources/retire", '{"source":"nobody"}').status == 404
    assert [node.status["cluster"]["state"] for node in (a, b)] == ["active", "standby"]
    assert [node.metric("tallyman_cluster_active") for node in (a, b)] == [1, 0]
    assert b.get("/readyz").json["cause"] == "standby"
    for response in b.append(batch("x")), b.get("/v1/events"), b.get("/v1/head"), b.request("POST", "/api/v1/seal"):
        assert (response.status, response.json["error"]) == (503, "cluster_unavailable")
        assert response.headers["retry-after"] == "1"
    for method, path in [("POST", "/batch/"), ("POST", "/files/"), ("GET", "/api/v1/projects"), ("POST", "/mcp"),
                         ("GET", "/")]:
        response = a.request(method, path, "{}" if method == "POST" else None)
        assert response.status == 501 and b"serves only the history" in response.body, path
    tcp = a.over_tcp()
    for refused in tcp.append(batch("x")), tcp.get("/metrics", headers={"Authorization": "Bearer tms_key"}):
        assert refused.status == 401 and "token_file" in refused.json["message"]
    assert tcp.get("/api/v1/status").status in (401, 403)
    assert tcp.get("/v1/head", headers={"Authorization": "Bearer secret"}).status == 200
    assert a.stop() == 0
    instance.append()
    instance.check()
    assert instance.postgres.password_file.read_text() not in a.log


def test_checkpoints_survive_a_takeover_and_leaving_changes_the_origin(instance, workdir, make_server):
    a, b = instance.first(), instance.node("b", takeover=SOON)
    instance.append(instance.batch(300))
    saved = []
    with instance.load():
        for _ in range(3):
            instance.wait_for_appends()
            saved.append(instance.request("GET", "/v1/checkpoint").body.decode())
        a.kill()
        instance.wait_for_appends()
    assert saved[0].split("\n")[0].endswith("/" + instance.name)
    for old in saved:
        assert Auditor(b, workdir).since(old).stderr == ""
    instance.check()
    b.cli("cluster", "leave", "--yes", check=0)
    assert "the origin changed" in Auditor(make_server(*SMALL, name="b"), workdir).since(saved[-1]).stderr


def test_a_checkpoint_does_not_cover_an_unconfirmed_group(instance, proxy):
    a = instance.first(via=proxy.via)
    instance.append()
    before, held, release = instance.request("GET", "/v1/checkpoint").body, threading.Event(), threading.Event()
    proxy.at("confirmation response", lambda *_: (held.set(), release.wait(HANG_SECONDS)), forward=True)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        appended = pool.submit(instance.append)
        assert held.wait(HANG_SECONDS)
        try:
            with contextlib.suppress(TimeoutError):
                assert a.get("/v1/checkpoint", timeout=0.3).body == before
        finally:
            release.set()
        appended.result()
    assert instance.request("GET", "/v1/checkpoint").body.split(b"\n")[1] == b"4"


def rows_hold_the_secret(instance):
    frames = instance.postgres.sql(
        f"SELECT encode(string_agg(body, ''), 'hex') FROM tm_entry WHERE instance = '{instance.name}'")
    lines = decompress(bytes.fromhex(frames))
    assert lines.count(b"\n") >= 3
    return SECRET.encode() in lines


def test_an_erasure_reaches_postgresql_and_every_node(instance):
    a, b, down = instance.first(), instance.node("b"), instance.node("down")
    with instance.load():
        for n in range(3):
            instance.append(personal(f"personal{n}"))
            instance.wait_for_appends()
        wait_for(lambda: holders(down.data), "the standby to have the payload")
        assert down.stop() == 0 and rows_hold_the_secret(instance)
        assert request_erasure(b, ids_of(a)).json["error"] == "cluster_unavailable"
        a.cli("erase", "--source", "test", "--record-key", "kim", "--yes", check=0)
        assert holders(a.data) == [] and not rows_hold_the_secret(instance)
    assert instance.head_row("format") == "2"
    instance.other_events = 1
    empty = instance.node("empty")
    down.start()
    for node in b, down, empty:
        wait_for(lambda: "applied the erasures" in node.log, "the standby's erasure")
        assert holders(node.data) == [] and '"type":"erasure"' in (node.data / "journal/manifest.jsonl").read_text()
    instance.check()


def test_a_takeover_finishes_an_erasure(instance, postgres):
    a = instance.first()
    instance.append(personal("personal"))
    postgres.sql("CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';"
                 "CREATE TRIGGER refuse BEFORE UPDATE ON tm_entry FOR EACH ROW EXECUTE FUNCTION refuse()")
    try:
        erasure = instance.request("POST", "/api/v1/erasures", {"event_ids": ids_of(a)}).json["erasure_event_id"]
        wait_for(lambda: "cluster_erasure_stalled" in json.dumps(a.status), "the failure")
        wait_for(lambda: "applied the erasures" in a.log, "the local erasure")
        assert state_of(a, erasure)["state"] == "pending" and rows_hold_the_secret(instance)
        a.kill()
    finally:
        postgres.sql("DROP FUNCTION refuse CASCADE")
    b = instance.node("b", takeover=SOON)
    wait_for(lambda: instance.request("GET", f"/api/v1/erasures/{erasure}").json["state"] == "erased", "the erasure")
    assert holders(b.data) == [] and not rows_hold_the_secret(instance)
    instance.other_events = 1
    instance.check()


def test_pipelined_requests_keep_their_order_across_full_groups(instance):
    a = instance.first("--group-bytes", "64KiB", *SMALL)
    b = instance.node("b", "--generation-bytes", "64KiB", "--seal-after-generations", "1")
    bodies = [instance.batch(1200 if n == 7 else 40) for n in range(20)]
    writes = [("/v1/events", body) for body in [*bodies, bodies[-1], batch("b19")]]
    writes += [("/v1/sources/retire", {"source": "test"}), ("/v1/events", batch("late"))]
    with socket.socket(socket.AF_UNIX) as client:
        client.settimeout(HANG_SECONDS)
        client.connect(a.socket_path)
        client.sendall("".join(f"POST {path} HTTP/1.1\r\nHost: x\r\nContent-Length: {len(json.dumps(body))}\r\n\r\n"
                               + json.dumps(body) for path, body in writes).encode()
                       + b"GET /v1/head HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
        text = client.makefile().read()
    assert re.findall(r'"(?:status|error)":"(\w+)"', text) == \
        ["committed"] * 20 + ["duplicate", "batch_id_conflict", "retired", "source_retired"]
    assert '"frontier_event_count":1961' in text
    events, streams = replay_all(a), a.get("/v1/streams").json
    assert [(e["batch_id"], e["payload"]) for e in events[:-1]] == \
        [(body["batch_id"], e["payload"]) for body in bodies for e in body["events"]]
    assert a.stop() == 0
    instance.active()
    assert (replay_all(b), b.get("/v1/streams").json) == (events, streams)
    assert b.append(batch("late")).json["error"] == "source_retired"
    b.cli("seal", check=0)
    assert b.stop() == 0
    b.cli("verify", "--chain", check=0)


@pytest.mark.parametrize("wipe", [True, pytest.param(False, marks=pytest.mark.slow)])
@pytest.mark.parametrize("step", ["statement", "commit response", "confirmation response", "receipt"])
def test_a_node_killed_at_each_step_of_a_commit(instance, proxy, step, wipe):
    a = instance.first(via=proxy.via)
    instance.append()
    body = instance.batch()
    if step == "receipt":
        instance.append(body)
    else:
        process = a.process
        proxy.at(step, lambda *_: process.kill())
        append_until_interrupted(a, proxy, body)
    a.kill()
    if wipe:
        a.wipe()
    instance.node("b", takeover=SOON)
    assert instance.request("GET", "/v1/head").json["frontier_event_count"] == (2 if step == "statement" else 4)
    instance.append(body)
    a.start()
    instance.check()


@pytest.mark.parametrize("rounds", [3, pytest.param(100, marks=[pytest.mark.slow, pytest.mark.no_asan])])
def test_takeovers_under_load_lose_and_double_nothing(instance, rounds):
    seed = int(os.environ.get("SEED", random.randrange(1 << 32)))
    print(f"SEED={seed}")
    chance = random.Random(seed)
    nodes = [instance.first(takeover=SOON), instance.node("b", takeover=SOON)]

    def supervise_until(receipts):
        for node in nodes:
            if node.process is not None and node.process.poll() is not None:
                node.fails_with("has taken over")
            if node.process is None:
                node.start(wait=False)
        return len(instance.receipts) >= receipts

    with instance.load():
        for _ in range(rounds):
            victim = instance.active()
            victim.kill()
            if chance.random() < 0.2:
                victim.wipe()
            target = len(instance.receipts) + chance.randrange(5, 30)
            wait_for(lambda: supervise_until(target), "service after a takeover")
    for node in nodes:
        node.stop()
    instance.node("a", takeover=SOON)
    instance.node("b")
    instance.check()
    print(f"{len(instance.receipts)} batches")


@pytest.mark.parametrize("failure", ["cancel", "setting", pytest.param("restart", marks=pytest.mark.slow)])
def test_nothing_is_acknowledged_without_a_replica(instance, postgres, proxy, failure):
    def end_the_wait():
        stopped.wait(HANG_SECONDS)
        waiting = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
        wait_for(lambda: postgres.sql(f"SELECT pid {waiting}"), "the commit to wait")
        if failure == "cancel":
            postgres.sql(f"SELECT pg_cancel_backend(pid) {waiting}")
        elif failure == "setting":
            postgres.set("synchronous_standby_names", "")
        else:
            postgres.stop(postgres.primary, crash=False)
            postgres.start(postgres.primary)

    a, b = instance.first(takeover="4s", via=proxy.via), instance.node("b")
    instance.append()
    frontier, stopped = a.frontier, threading.Event()
    wait_for(lambda: b.frontier == frontier, "the standby")
    proxy.at("statement", lambda *_: (postgres.stop(*postgres.replicas), stopped.set()), forward=True)
    try:
        with concurrent.futures.ThreadPoolExecutor() as pool:
            follower = pool.submit(a.get, "/v1/events?follow=true")
            disruption = pool.submit(end_the_wait)
            append_until_interrupted(a, proxy, batch("unconfirmed"))
            disruption.result()
            wait_for(lambda: a.status["cluster"]["error"] or a.frontier != frontier, "the node to give up an attempt")
            assert a.frontier == b.frontier == frontier
            assert b"unconfirmed" not in follower.result().body
        assert {a.get(path).status for path in ("/readyz", "/v1/head", "/v1/events")} == {503}
        assert a.get("/healthz").status == 200
        a.cli("status", check=1)
    finally:
        postgres.set("synchronous_standby_names", "ANY 1 (*)")
        postgres.start_replicas()
    assert instance.append(batch("unconfirmed"))["status"] == "duplicate"
    instance.check()


@pytest.mark.parametrize("receiver, setting, replicas_left", [
    ("archiver", "ANY 1 (*)", 0), ("subscriber", "ANY 1 (*)", 0), ("archiver", "any 2(*)", 1),
    pytest.param("archiver", "2 (pg_receivewal, *)", 1, marks=pytest.mark.slow)])
def test_only_promotable_replicas_confirm_a_commit(instance, postgres, receiver, setting, replicas_left):
    a = instance.first(takeover="4s")
    with getattr(postgres, receiver)() as name, concurrent.futures.ThreadPoolExecutor() as pool:
        try:
            postgres.set("synchronous_standby_names", setting)
            instance.append()
            frontier = a.frontier
            postgres.stop(*postgres.replicas[replicas_left:])
            append = pool.submit(instance.append, batch("unconfirmed"))
            error = (f"({replicas_left + 1} required, {replicas_left} connected); "
                     f"ignoring receivers that cannot be promoted: {name}")
            wait_for(lambda: append.done() or error in a.status["cluster"]["error"], "the refusal")
            assert not append.done() and a.frontier == frontier
            assert a.get("/readyz").status == 503
        finally:
            postgres.set("synchronous_standby_names", "ANY 1 (*)")
            postgres.start_replicas()
        append.result()
    instance.check()


def test_replicas_confirm_while_an_archiver_has_the_first_priority(instance, postgres):
    instance.first()
    with postgres.archiver() as name:
        try:
            for setting in (f"{name}, *", f"FIRST 2 ({name}, *)"):
                postgres.set("synchronous_standby_names", setting)
                wait_for(lambda: postgres.sql("SELECT 1 FROM pg_stat_replication WHERE sync_state = 'potential'"),
                         "the priorities")
                instance.append()
        finally:
            postgres.set("synchronous_standby_names", "ANY 1 (*)")
    instance.check()


def test_lost_and_late_messages_store_a_batch_once(instance, proxy):
    instance.first(via=proxy.via)
    for step in Proxy.STEPS:
        proxy.at(step)
        assert instance.append()["status"] == "committed" and not proxy.plan
    late = LateStatement()
    proxy.at("statement", late.hold)
    proxy.at("statement", late.deliver, forward=True)  # just before the retry
    assert instance.append()["status"] == "committed" and not proxy.plan
    proxy.at("statement", late.hold)
    instance.append()
    instance.append()
    late.deliver()
    instance.check()


def test_a_suspended_node_commits_nothing_after_a_takeover(instance, proxy):
    a, late = instance.first(via=proxy.via), LateStatement()
    instance.append()
    held = threading.Event()
    proxy.at("statement", lambda *message: (a.process.send_signal(signal.SIGSTOP), late.hold(*message), held.set()))
    with contextlib.closing(a.connection()) as client:
        client.request("POST", "/v1/events", json.dumps(batch("fenced")))
        assert held.wait(HANG_SECONDS)
        wait_for(instance.node("b", takeover=SOON).ready, "the takeover")
        late.deliver()
        a.process.send_signal(signal.SIGCONT)
        assert client.getresponse().status == 503
    a.fails_with("has taken over")
    a.start()
    instance.check()


def test_a_node_that_is_cut_off_from_postgresql_serves_no_stale_read(instance, proxy):
    a = instance.first(via=proxy.via, takeover=SOON)
    with instance.load():
        instance.wait_for_appends()
        proxy.partitioned = True
        b = instance.node("b", takeover=SOON)  # not earlier, or a slow machine could cause the takeover
        wait_for(b.ready, "the takeover")
        instance.wait_for_appends()
        stale = a.get("/v1/events?last=1")
        assert (stale.status, stale.json["error"]) == (503, "cluster_unavailable")
        proxy.partitioned = False
        a.fails_with("has taken over")
    a.start()
    instance.check()


def test_a_standby_waits_as_long_as_the_active_node_expects(instance):
    a = instance.first(takeover="5min")  # a heartbeat each second
    b = instance.node("b", takeover="200ms")
    beat = int(instance.head_row("beat"))
    wait_for(lambda: int(instance.head_row("beat")) >= beat + 2, "two heartbeats")
    assert (a.status["cluster"]["state"], b.status["cluster"]["state"]) == ("active", "standby")


@pytest.mark.slow
def test_an_outage_is_blamed_on_the_missing_replicas(instance, postgres):
    def reported(node):
        return {p["code"]: p["detail"] for p in node.status["problems"]}

    a = instance.first(takeover="3s")
    try:
        postgres.stop(*postgres.replicas)
        wait_for(lambda: "1 required, 0 connected" in reported(a).get("cluster_unavailable", ""), "the cause")
        a.kill()
        b = instance.node("b", takeover=SOON)
        wait_for(lambda: "1 required, 0 connected" in reported(b).get("cluster_failing", ""), "the standby's cause")
        failures = b.metric("tallyman_cluster_failures_total")
        wait_for(lambda: b.metric("tallyman_cluster_failures_total") > failures + 5, "more attempts")
        assert "available again" not in b.log and "lock timeout" not in a.log + b.log
    finally:
        postgres.start_replicas()
    wait_for(lambda: b.ready() and not reported(b), "the takeover")


def test_without_a_primary_every_host_is_named(instance, postgres):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        ports = [closed.getsockname()[1], *(postgres.ports[n] for n in postgres.replicas)]
        error = instance.adopt("a", *ports).stderr
    assert "no host is available as primary" in error and all(f"port {port}" in error for port in ports), error


def test_adoption_counts_what_is_not_delivered(instance, make_server, workdir):
    server = make_server("--no-deliver", name="a")
    (workdir / "out").mkdir()
    (workdir / "file").write_text("content")
    server.cli("project", "create", "scans", "--directory", str(workdir / "out"), check=0)
    server.cli("put", str(workdir / "file"), "--project", "scans", check=0)
    Client(server).capture_all([{"event": "a"}, {"event": "b"}])
    server.stop()
    result = instance.adopt()
    assert result.returncode == 0 and "2 events and 1 file in this directory are not delivered" in result.stderr


def test_one_of_two_racing_standbys_wins(instance, postgres):
    assert instance.adopt().returncode == 0
    with locked(postgres, "SELECT FROM tm_head FOR UPDATE") as wait_for_claims:
        nodes = [instance.node("a"), instance.node("b")]
        wait_for_claims(2)
    instance.append()
    wait_for(lambda: nodes[0].frontier == nodes[1].frontier, "the loser to follow")
    assert sorted(node.status["cluster"]["state"] for node in nodes) == ["active", "standby"]
    instance.check()


def test_a_local_write_that_fails_after_the_commit_hands_over(instance):
    a = instance.first()
    instance.node("b")
    instance.append(instance.batch(100))
    resource.prlimit(a.process.pid, resource.RLIMIT_FSIZE, (20000, 20000))
    response = a.append(batch("stored"))
    assert (response.status, response.json["error"]) == (503, "writer_poisoned")
    a.fails_with("cannot write its journal")
    assert instance.append(batch("stored"))["status"] == "duplicate"
    a.start()
    instance.check()


def test_adoption_resumes_and_a_backup_joins_inside_an_entry(instance, proxy, make_server, workdir):
    server = make_server(*SMALL, name="a")
    for n in range(8):
        body = batch(f"old{n}", event(payload={"text": "x" * 400000}), event(1))
        instance.receipts[body["batch_id"]] = body, server.append(body).json
        if n == 3:
            server.cli("seal", check=0)
            server.cli("backup", str(workdir / "backup"), check=0)
    assert "stop the server first" in instance.adopt().stderr
    assert server.stop() == 0
    proxy.at("commit response")
    assert instance.adopt("a", *proxy.via).returncode == 1 and not proxy.plan
    instance.node("a", wait=False).fails_with("cluster adopt")
    assert "cluster leave" in server.cli("serve", "--listen", "", check=1).stderr
    assert "already exists" in instance.adopt("other").stderr
    assert "has 16 events" in instance.adopt().stdout
    instance.first()
    assert tallyman("restore", str(workdir / "backup"), "--data", str(workdir / "b")).returncode == 0
    instance.node("b")
    c = instance.node("c")
    instance.append()
    wait_for(lambda: c.frontier["event_id"], "the import to begin")
    c.kill()
    c.start().cli("backup", str(workdir / "of-standby"), check=0)
    assert tallyman("restore", str(workdir / "of-standby"), "--data", str(workdir / "d")).returncode == 0
    assert "cluster leave" in tallyman("serve", "--listen", "", "--data", str(workdir / "d")).stderr
    instance.node("d")
    instance.check()
    assert "18 events" in server.cli("cluster", "leave", "--yes", check=0).stdout
    assert server.start().append(batch("alone")).status == 200
    assert server.stop() == 0
    instance.node("a", wait=False).fails_with("differs from instance")
    assert instance.head_row("halted") == ""


def test_a_groundhog_history_is_adopted(instance, workdir):
    events = groundhog_dir.make(workdir / "a/log", [[batch("x"), batch("y")], [batch("z")]], random.Random(1))
    assert instance.adopt().returncode == 0
    b = instance.node("b")
    instance.append()
    assert [e["event_hash"] for e in replay_all(b)[:-2]] == [e["event_hash"] for e in events]
    b.cli("verify", "--chain", check=0)


def test_a_wrong_key_format_or_entry_stops_the_node(instance, postgres, workdir):
    instance.first()
    instance.append()
    instance.check()
    (workdir / "b").mkdir()
    instance.node("b", wait=False).fails_with("head.key is missing")
    assert "already exists" in instance.adopt("b").stderr
    instance.node("b", wait=False).fails_with("head.key is not the key")
    shutil.rmtree(workdir / "b")
    postgres.sql("UPDATE tm_entry SET body = set_byte(body, 99, get_byte(body, 99) # 255)"
                 f" WHERE instance = '{instance.name}'")
    instance.node("b", wait=False).fails_with("is damaged")
    postgres.sql(f"UPDATE tm_head SET format = 4 WHERE instance = '{instance.name}'")
    instance.node("a", wait=False).fails_with("has format 4")


def test_an_unsafe_cluster_is_refused_with_the_remedy(instance, postgres):
    assert instance.adopt().returncode == 0
    for name, unsafe, safe in [("synchronous_standby_names", "", "ANY 1 (*)"),
                               ("synchronous_commit", "remote_write", "on"),
                               ("fsync", "off", "on"), ("full_page_writes", "off", "on")]:
        postgres.set(name, unsafe)
        try:
            instance.node("a", wait=False).fails_with(f"set {name}")
        finally:
            postgres.set(name, safe)
    postgres.sql("REVOKE pg_read_all_stats FROM tallyman")
    refusal = instance.adopt().stderr
    postgres.sql("GRANT pg_read_all_stats TO tallyman")
    assert "GRANT pg_read_all_stats TO tallyman" in refusal
    instance.node("a", via=[postgres.ports[postgres.replicas[0]]], wait=False).fails_with("read-only")


def test_tls_is_verified_inside_the_sandbox(instance, postgres, monkeypatch):
    for name in "ours", "other":
        postgres.run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
                     "-subj", "/CN=127.0.0.1", "-keyout", f"{name}.key", "-out", f"{name}.crt")
    postgres.configure(postgres.primary, "ssl_cert_file = '../ours.crt'\nssl_key_file = '../ours.key'")
    postgres.set("ssl", "on")
    options = f"connect_timeout=30&sslmode=verify-full&sslrootcert={postgres.root}"
    monkeypatch.setattr(postgres, "options", f"{options}/ours.crt")
    instance.first()
    instance.node("b")
    instance.append(instance.batch(3000))
    instance.check()
    monkeypatch.setattr(postgres, "options", f"{options}/other.crt")
    instance.node("a", wait=False).fails_with("certificate verify failed")


def test_a_passfile_is_readable_inside_the_sandbox(instance, postgres, workdir, monkeypatch):
    passfile = workdir / "pgpass"
    passfile.touch(0o600)
    passfile.write_text(f"*:*:*:tallyman:{postgres.password_file.read_text()}\n")
    monkeypatch.setattr(postgres, "flags",
                        lambda name: ["--store", f"{postgres.url()}&passfile={passfile}", "--instance", name])
    instance.first()
    instance.append(instance.batch(1))
    instance.check()


@pytest.mark.parametrize("store, name, message", [
    ("postgres://u:hunter2@127.0.0.1/db", "x", "store_password_file"),
    ("postgres://127.0.0.1/db?password=hunter2", "x", "store_password_file"),
    ("postgres://u:hunter2@[/db", "x", "libpq URL"),
    ("postgres://127.0.0.1/db", "", "set together"),
    ("postgres://127.0.0.1/db", "it's", "may contain only"),
])
def test_invalid_settings(store, name, message):
    result = tallyman("serve", "--print-config", "--store", store, "--instance", name)
    assert result.returncode == 2 and message in result.stderr
    assert "hunter2" not in result.stdout + result.stderr


def test_losing_the_primary_under_load_loses_nothing(instance, postgres):
    instance.first()
    instance.node("b")
    with instance.load():
        instance.wait_for_appends()
        postgres.destroy(postgres.primary)
        postgres.promote(postgres.most_advanced_replica())
        instance.wait_for_appends()
    instance.check()


def test_promoting_a_lagging_replica_halts_the_instance(instance, postgres):
    a = instance.first()
    instance.append()
    lagging, current = postgres.replicas
    wait_for(lambda: postgres.sql(f"SELECT 1 FROM tm_entry WHERE instance = '{instance.name}'", lagging), "the replica")
    postgres.stop(lagging)
    instance.append()
    postgres.destroy(postgres.primary, current)
    postgres.start(lagging)
    postgres.promote(lagging)
    a.fails_with("is halted")
    instance.node("b", wait=False).fails_with("is halted")
    a.cli("cluster", "leave", "--yes", check=0)
    instance.name += "-2"
    instance.first()
    instance.node("b")
    instance.check()

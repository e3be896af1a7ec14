"""Webhooks through the public interface, with receivers on loopback."""
import base64
import contextlib
import datetime
import email.utils
import hmac
import json
import os
import pathlib
import signal
import sqlite3
import ssl
import subprocess
import threading
import time
import uuid

import pytest
import webhook_kit
from conftest import ROOT, batch, event, tallyman, verify
from mutation_client import Client, edit_database
from waiting import HANG_SECONDS, wait_for
from webhook_kit import Hook, receiving, wait_for_metrics

receiver, start = webhook_kit.receiver, webhook_kit.start


@pytest.mark.no_engine
def test_filtered_events_are_signed_with_both_secrets_after_a_rotation(start, receiver):
    client = Client(start())
    client.capture("paid")
    hook = Hook(client, receiver.url, names=["paid"])
    rotated = client.call("rotate-pipeline-secret", f"{hook.path}/secret", 200, {})["secret"]
    client.capture("other")
    uuid = client.capture("paid", properties={"n": 2**63})
    hook.wait(delivered=1, lag_seconds=0)
    [(headers, body, [item])] = receiver.requests
    assert (item["data"]["uuid"], item["data"]["properties"]) == (uuid, {"n": 2**63})
    signed = f"{item['id']}.{headers['webhook-timestamp']}.".encode() + body
    assert headers["webhook-signature"].split() == [
        "v1," + base64.b64encode(hmac.digest(base64.b64decode(secret[6:]), signed, "sha256")).decode()
        for secret in (rotated, hook.secret)]
    assert "active" in client.server.cli("pipeline", "list", client.name, check=0).stdout
    assert not any(b"hidden-path" in f.read_bytes() for f in client.server.data.glob("tallyman.sqlite*"))
    assert "pipeline list" in client.call("delete-pipeline", "pipelines/none", 404)["message"]
    assert client.request("DELETE", hook.path).status == 204
    assert client.server.stop() == 0


@pytest.mark.integration
@pytest.mark.no_engine
def test_a_refused_item_becomes_a_dead_letter_and_can_be_retried(start, receiver):
    client = Client(start())
    receiver.respond = lambda items: 422 if any(i["data"]["event"] == "e3" for i in items) else 204
    hook = Hook(client, receiver.url, batch_max=8)
    client.capture_all([{"event": f"e{n}"} for n in range(8)])
    hook.wait(delivered=7, dead_letters=1)
    [letter] = client.call("list-dead-letters", f"{hook.path}/dead-letters", 200)["dead_letters"]
    receiver.respond = lambda items: 204
    client.call("retry-dead-letters", f"{hook.path}/dead-letters/retry", 202, {})
    hook.wait(delivered=8, dead_letters=0)
    assert receiver.items[-1]["id"] == letter["item_id"]
    receiver.respond = lambda items: 410
    client.capture()
    hook.wait(reason="gone")


@pytest.mark.integration
@pytest.mark.no_engine
def test_the_guard_a_lost_key_and_a_revoked_grant_stop_delivery(start, receiver, workdir):
    client = Client(start(allow=""))
    url = f"https://localhost:{receiver.server_port}/"
    for bad in (receiver.url, "nonsense", url.replace("//", "//user@")):
        client.call("create-pipeline", "pipelines", 400, {"url": bad})
    client.call("create-pipeline", "pipelines", 403, {"url": url}, client.key("projects:admin"))
    key = client.request("POST", "keys", {"kind": "service", "name": "k", "scopes": ["projects:admin", "query:read"]})
    hook = Hook(client, url, key.json["token"])
    client.capture()
    hook.wait_for_error("pipeline_allow")
    original = (workdir / "key").read_text()
    (workdir / "key").write_text("0" * 64)
    hook.wait(reason="key_unavailable")
    (workdir / "key").write_text(original)
    hook.wait(state="active")
    client.request("DELETE", f"keys/{key.json['id']}")
    hook.wait(reason="grant_revoked")
    assert "delete the pipeline unless you still trust" in hook.show()["error"]
    remedies = {p["code"]: p["remedy"] for p in client.request("GET", "/api/v1/status").json["problems"]}
    assert "`grant_revoked`, run `tallyman pipeline delete" in remedies["pipeline_halted"]


@pytest.mark.integration
@pytest.mark.no_engine
def test_history_and_files_are_sent_and_a_restore_needs_review(start, receiver, workdir):
    server = start()
    client = Client(server)
    (workdir / "out").mkdir()
    server.cli("project", "set", client.name, "--sink", "directory", "--directory", str(workdir / "out"), check=0)
    hooks = [Hook(client, receiver.url, source=source) for source in ("history", "artifacts")]
    server.append(batch("b", event(7)))
    server.cli("put", __file__, "--project", client.name, check=0, env={**os.environ, "XDG_STATE_HOME": str(workdir)})
    for hook in hooks:
        hook.wait(delivered=1)
        hook.do("replay", 202)
        hook.wait(delivered=2)
    data = {item["type"]: item["data"] for item in receiver.items}
    assert len({item["id"] for item in receiver.items}) == 2
    assert data["history.appended"]["payload"] == {"n": 7}
    assert data["artifact.verified"]["filename"] == "test_webhooks.py"
    server.stop()
    server.cli("backup", str(workdir / "backup"), check=0)
    client.server = start(name="restored", start=False)
    client.server.cli("restore", str(workdir / "backup"), "--verify", check=0)
    client.server.start().cli("sinks", "resume", check=0)
    for hook in hooks:
        assert hook.do("pause")["reason"] == "restored"
        hook.do("resume", 409)
        hook.do("test", 409)
        assert hook.do("resume", reviewed=True)["state"] == "active"


@pytest.mark.no_engine
def test_a_history_replay_waits_at_damage_and_continues_after_the_repair(start, receiver):
    server = start()
    for n in range(4):
        server.append(batch(f"b{n}", event(n)))
    hook = Hook(Client(server), receiver.url, source="history")
    server.stop()
    tail = server.data / "journal/tail.ndjson"
    whole = tail.read_bytes()
    tail.write_bytes(whole.replace(b'{"n":2}', b'{"n":9}'))
    server.start()
    hook.do("replay", 202)
    hook.wait_for_error("damage")
    server.stop()
    tail.write_bytes(whole)
    server.start()
    wait_for(lambda: {item["data"]["payload"]["n"] for item in receiver.items} == {0, 1, 2, 3})


@pytest.mark.integration
@pytest.mark.no_engine
def test_a_history_payload_that_is_erased_before_its_turn_is_not_sent(start, receiver):
    server, receiving_first, erased = start(), threading.Event(), threading.Event()
    receiver.respond = lambda items: (receiving_first.set(), erased.wait(HANG_SECONDS), 204)[-1]
    hook = Hook(Client(server), receiver.url, source="history", batch_max=1)
    second = server.append(batch("b", event(1), event(2))).json["last_event_id"]
    try:
        assert receiving_first.wait(HANG_SECONDS)
        server.cli("erase", second, "--yes", check=0)
    finally:
        erased.set()
    hook.wait(delivered=3)
    assert [item["data"]["payload"] for item in receiver.items[-2:]] == [None, {"event_ids": [second], "v": 1}]


@pytest.mark.integration
@pytest.mark.parametrize("held", ["0", "1GiB"])
def test_a_backlog_is_the_same_from_either_store_and_skips_deleted_events(start, receiver, held):
    client = Client(start("--webhook-held-bytes-max", held))
    first, late = Hook(client, receiver.url, batch_max=9), Hook(client, receiver.url, batch_max=9)
    late.do("pause")
    sent = client.capture_all([{"event": 'é"', "timestamp": "1950-02-03T04:05:06.123456Z"}] * 20)
    first.wait(delivered=20)
    client.server.settle()
    client.delete(sent[0]["uuid"])
    receiver.respond = lambda items: 503
    late.do("resume")
    late.wait(state="catching_up" if held == "0" else "active")
    client.server.cli("verify", check=0)
    receiver.respond = lambda items: 204
    late.wait(delivered=19, state="active")
    data = [item["data"] for item in receiver.items]
    assert data[20:] == data[1:20]
    assert data[0]["timestamp_sent"] == "1950-02-03T04:05:06.123456Z"


@pytest.mark.integration
def test_a_damaged_held_event_is_read_from_clickhouse(start, receiver):
    client = Client(start())
    hook = Hook(client, receiver.url, batch_max=9)
    hook.do("pause")
    sent = [{"n": n, "trail": "/products " * 100} for n in range(5)]
    client.capture_all([{"event": "e", "properties": properties} for properties in sent])
    client.server.settle()
    client.server.stop()
    edit_database(client.server, "UPDATE events_held SET event = 'f' WHERE id IN (2, 3)")
    assert "held event 2: its checksum is wrong" in json.dumps(verify(client.server.data))
    client.server.start()
    hook.do("resume")
    hook.wait(delivered=5)
    assert [(item["data"]["event"], item["data"]["properties"]) for item in receiver.items] == [("e", p) for p in sent]
    assert "held_event_damaged" in [p["code"] for p in client.request("GET", "/api/v1/status").json["problems"]]


@pytest.mark.integration
def test_every_event_arrives_under_one_id_despite_kills_lost_responses_and_outages(start, receiver):
    server = start()
    client = Client(server)
    faults, killed = ["relay", 204, None, 204, "tallyman-engine", 204, 503, 204, "server"], threading.Event()

    def respond(_items):
        fault = faults.pop(0) if faults else 204
        if fault == "server":
            server.kill()
            killed.set()
        elif isinstance(fault, str):
            listed = subprocess.check_output(["pgrep", "-P", str(server.process.pid)], text=True).split()
            [pid] = [p for p in listed if fault in pathlib.Path(f"/proc/{p}/cmdline").read_text().split("\0")]
            os.kill(int(pid), signal.SIGKILL)
        return None if isinstance(fault, str) else fault

    receiver.respond = respond
    hook = Hook(client, receiver.url, batch_max=10)
    sent = client.capture_all([{"event": "before"}] * 45)
    assert killed.wait(HANG_SECONDS)
    server.start()
    sent += client.capture_all([{"event": "after"}] * 45)
    hook.wait(delivered=90)
    assert [item["data"]["uuid"] for item in receiver.items] == [e["uuid"] for e in sent]
    assert len({item["id"] for _, _, items in receiver.requests for item in items}) == 90
    assert len({headers["webhook-id"] for headers, _, _ in receiver.requests}) == 10


@pytest.mark.integration
@pytest.mark.no_engine
def test_the_example_receiver_verifies_with_the_reference_library(start, workdir):
    subprocess.run([ROOT / "scripts/npm-install", "build/webhook-receiver", "examples/webhook-receiver"], check=True)
    command = ["node", ROOT / "build/webhook-receiver/receive.mjs", workdir / "secret"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as node:
        try:
            client = Client(start())
            hook = Hook(client, node.stdout.readline().strip(), batch_max=5)
            (workdir / "secret").write_text(hook.secret)
            uuid = client.capture("größe")
            hook.wait(delivered=1)
            assert json.loads(node.stdout.readline())["data"]["uuid"] == uuid
        finally:
            node.kill()


@pytest.mark.integration
def test_deleting_the_project_removes_its_pipelines_and_held_events(start, receiver):
    client = Client(start())
    Hook(client, receiver.url).do("pause")
    client.capture()
    client.server.settle()

    def counts():
        with contextlib.closing(sqlite3.connect(f"file:{client.server.data}/tallyman.sqlite?mode=ro", uri=True)) as db:
            return [db.execute(f"SELECT count(*) FROM {table}").fetchone()[0]
                    for table in ("pipelines", "pipeline_secrets", "webhooks", "events_held", "held_totals")]

    assert counts() == [1, 2, 1, 1, 1]
    wait_for(lambda: client.request("DELETE", f"/api/v1/projects/{client.name}").status == 204)
    assert counts() == [0] * 5


@pytest.mark.integration
@pytest.mark.no_engine
def test_https_needs_a_matching_certificate_and_an_update_keeps_the_backlog(start, workdir):
    cert, key = workdir / "cert.pem", workdir / "cert.key"
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
                    "-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost", "-keyout", key, "-out", cert],
                   check=True, capture_output=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(cert, key)
    with receiving(tls) as receiver:
        client = Client(start(env={"SSL_CERT_FILE": str(cert), "CURL_CA_BUNDLE": ""}))
        hook = Hook(client, receiver.url.replace("http:", "https:"), names=["paid"])
        client.capture_all([{"event": name} for name in ("paid", "other", "paid")])
        hook.wait_for_error("certificate")
        hook.update(400, url="nonsense")
        hook.update(batch_max=5)
        origin = f"https://localhost:{receiver.server_port}"
        hook.update(url=f"{origin}/hidden-path")
        hook.wait(delivered=2, error=None, origin=origin, names=["paid"], batch_max=5)
        assert len(receiver.requests) == 1
        assert "hidden-path" not in client.server.log


@pytest.mark.integration
@pytest.mark.no_engine
def test_redirects_fail_and_retry_after_is_honoured_up_to_an_hour(start, receiver):
    client = Client(start())
    hook = Hook(client, receiver.url)
    with receiving() as target:
        for status, retry_after, seconds in [(307, "600", 600), (429, "999999", 3600),
                                             (503, email.utils.formatdate(time.time() + 1200, usegmt=True), 1200)]:
            receiver.respond = lambda items, status=status: status
            receiver.response_headers = {"Location": target.url, "Retry-After": retry_after}
            hook.do("resume")
            client.capture()
            hook.wait_for_error(str(status))
            due = datetime.datetime.fromisoformat(hook.show()["next_attempt_at"]).timestamp()
            assert seconds - 120 < due - time.time() <= seconds
        wait_for_metrics(client.server, pipelines=1, pipelines_failing=1, pipelines_halted=0)
        assert (len(receiver.requests), target.requests) == (3, [])
    receiver.respond = lambda items: 204
    hook.do("resume")
    wait_for_metrics(client.server, pipelines_failing=0, webhook_delivered_total=3)


@pytest.mark.integration
@pytest.mark.no_engine
def test_an_empty_filter_with_whitespace_sends_everything(start, receiver):
    client = Client(start())
    client.call("create-pipeline", "pipelines", 201, f'{{"url": "{receiver.url}", "names": [\n ]}}'.encode())
    uuid = client.capture()
    assert wait_for(lambda: receiver.items)[0]["data"]["uuid"] == uuid


@pytest.mark.integration
@pytest.mark.no_engine
def test_failure_limits_pause_and_dead_letters_can_be_discarded(start, receiver):
    server = start()
    client = Client(server)
    in_a_row, in_all, below = (Hook(client, receiver.url, names=["422"]) for _ in range(3))
    three_days, two_days = (Hook(client, receiver.url, names=["503"]) for _ in range(2))
    receiver.respond = lambda items: int(items[0]["data"]["event"])
    server.stop()
    edit_database(server, """
        UPDATE webhooks SET dead_in_a_row = iif(pipeline = 1, 99, 98);
        WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 9999)
        INSERT INTO dead_letters(pipeline, item, previous, position, status, failed_ms)
        SELECT 2, 'msg_' || i, '', '0', 422, 1 FROM n;
        UPDATE pipelines SET attempts = 50, failing_since_ms = (unixepoch() - iif(id = 4, 3, 2) * 86400) * 1000
        WHERE id > 3""")
    server.start()
    client.capture_all([{"event": "503"}, {"event": "422"}])
    in_a_row.wait(reason="dead_letters", dead_letters=1)
    in_all.wait(reason="dead_letters", dead_letters=10000)
    below.wait(state="active", dead_letters=1, error=None)
    three_days.wait(reason="failing")
    two_days.wait(state="active", attempts=51)
    wait_for_metrics(server, pipelines_halted=3, pipelines_failing=1, webhook_dead_letters=10002)

    client.call("discard-dead-letters", f"{below.path}/dead-letters?dead_letter=1", 404)
    for query, count in [("?dead_letter=1", 1), ("", 9999)]:
        assert client.call("discard-dead-letters", f"{in_all.path}/dead-letters{query}", 200)["discarded"] == count
    assert [hook.show()["dead_letters"] for hook in (in_all, below)] == [0, 1]
    receiver.respond = lambda items: 204
    three_days.do("resume")
    three_days.wait(delivered=1, state="active")


@pytest.mark.integration
def test_replays_and_retries_read_clickhouse_and_keep_their_ids(start, receiver):
    client = Client(start("--webhook-held-bytes-max", "0"))
    hooks = [Hook(client, receiver.url, batch_max=4) for _ in range(6)]  # more than may query at once
    receiver.respond = lambda items: 422 if any(i["data"]["event"] == "e9" for i in items) else 204
    client.capture_all([{"event": f"e{n}"} for n in range(10)])
    for hook in hooks:
        hook.wait(delivered=9, dead_letters=1)
    client.server.settle()
    wait_for_metrics(client.server, pipelines=6, webhook_held_bytes=0)
    originals = {item["id"]: item for _, _, items in receiver.requests for item in items}
    ids = {item["data"]["event"]: item["data"]["event_id"] for item in receiver.items}
    receiver.respond, receiver.items = lambda items: 204, []
    for bad in ({"after": "x"}, {"through": "999"}, {"after": ids["e3"], "through": ids["e3"]}):
        hooks[0].do("replay", 400, **bad)
    with client.paused():
        for hook in hooks:
            hook.do("replay", 202, after=ids["e1"], through=ids["e6"])
            hook.do("replay", 409)
            client.call("retry-dead-letters", f"{hook.path}/dead-letters/retry", 202, {})
    for hook in hooks:
        hook.wait(delivered=15, dead_letters=0)
        assert "replay" not in hook.show()
    assert sorted(item["data"]["event"] for item in receiver.items) == sorted(["e2", "e3", "e4", "e5", "e6", "e9"] * 6)
    assert all(item == originals[item["id"]] for item in receiver.items)


@pytest.mark.integration
@pytest.mark.no_engine
def test_an_absent_or_rebuilt_feed_loses_no_file_notice(start, receiver, workdir):
    server = start()
    client = Client(server)
    (workdir / "out").mkdir()
    server.cli("project", "set", client.name, "--sink", "directory", "--directory", str(workdir / "out"), check=0)
    hook = Hook(client, receiver.url, source="artifacts", batch_max=5)

    def put(name):
        (workdir / name).write_text(name)
        server.cli("put", str(workdir / name), "--project", client.name, check=0,
                   env={**os.environ, "XDG_STATE_HOME": str(workdir)})

    put("sent")
    hook.wait(delivered=1)
    receiver.respond = lambda items: 503
    put("unsent")
    hook.wait_for_error("503")
    (server.data / "delivery.sqlite").unlink()
    hook.wait_for_error("delivery.sqlite is missing")
    server.stop()
    for file in server.data.glob("delivery.sqlite*"):
        file.unlink()
    receiver.respond = lambda items: 204
    server.start()
    hook.wait(delivered=3, error=None)
    assert sorted(item["data"]["filename"] for item in receiver.items) == ["sent", "sent", "unsent"]
    assert len({item["id"] for _, _, items in receiver.requests for item in items}) == 2


@pytest.mark.integration
def test_events_resent_after_a_restore_have_no_effects(start, receiver, clickhouse, workdir):
    client = Client(start("--clickhouse-url", clickhouse.url), clickhouse.sql)
    hook = Hook(client, receiver.url)
    client.server.cli("backup", str(workdir / "backup"), check=0)
    hook.do("pause")
    ann = {"event": "e", "distinct_id": "ann", "properties": {"$set": {"email": "ann@example.com"}}}
    erased, kept = client.capture(**ann), client.capture("first")
    client.server.settle()
    client.erase("ann")
    client.server.stop()
    assert tallyman("restore", str(workdir / "backup"), "--data", str(workdir / "restored")).returncode == 0
    client.server = start("--clickhouse-url", clickhouse.url, name="restored")
    client.server.cli("sinks", "resume", check=0)
    hook.do("resume", reviewed=True)

    def send(*events):
        return client.request("POST", "/batch", {"api_key": client.token, "batch": events}).json.get("duplicates", 0)

    def new_event_needs_no_lookup():
        before = client.server.metric("tallyman_receipt_lookups_total")
        assert send({"event": "new", "distinct_id": "bob", "uuid": str(uuid.uuid4())}) == 0
        return client.server.metric("tallyman_receipt_lookups_total") == before

    resent = {**ann, "uuid": erased}, {"event": "second", "distinct_id": "bob", "uuid": kept}
    assert send(*resent) == 2
    wait_for(new_event_needs_no_lookup)
    assert send(*resent, {"event": "last", "distinct_id": "bob", "uuid": str(uuid.uuid4())}) == 2
    client.server.settle()
    wait_for(lambda: '"last"' in json.dumps(receiver.items))
    assert erased not in json.dumps(receiver.items) and kept not in json.dumps(receiver.items)
    assert clickhouse.sql(f"SELECT event FROM tallyman.events_v2 FINAL WHERE uuid = '{kept}'").strip() == "first"
    client.server.stop()
    with contextlib.closing(sqlite3.connect(f"{client.server.data}/tallyman.sqlite")) as db:
        dump = "".join(db.iterdump())
    assert "ann@example.com" not in dump and b"ann@example.com".hex().upper() not in dump


@pytest.mark.integration
def test_deletions_repeated_after_a_restore_remove_held_events(start, receiver, clickhouse, workdir):
    client = Client(start("--clickhouse-url", clickhouse.url), clickhouse.sql)
    Hook(client, receiver.url).do("pause")
    client.capture("erased", distinct_id="ann")
    deleted = client.capture("deleted")
    client.correct(client.capture("reassigned", distinct_id="ann"), {"event": "e", "distinct_id": "bob"})
    client.server.settle()
    client.server.cli("backup", str(workdir / "backup"), check=0)
    client.delete(deleted)
    client.erase("ann")
    client.server.stop()
    assert tallyman("restore", str(workdir / "backup"), "--data", str(workdir / "restored")).returncode == 0
    client.server = start("--clickhouse-url", clickhouse.url, name="restored")
    client.server.cli("sinks", "resume", check=0)

    def held():
        with contextlib.closing(sqlite3.connect(f"file:{client.server.data}/tallyman.sqlite?mode=ro", uri=True)) as db:
            return [name for (name,) in db.execute("SELECT event FROM events_held ORDER BY id")]

    client.erase("ann")
    assert held() == ["deleted"]
    client.delete(deleted)
    assert held() == []
    client.delete(deleted, status=409)
    client.server.cli("verify", check=0)


@pytest.mark.integration
def test_a_replay_sends_only_the_current_revisions(start, receiver):
    client = Client(start())
    corrected, deleted, kept = (client.capture() for _ in range(3))
    client.server.settle()
    client.correct(corrected, {"event": "corrected"})
    client.delete(deleted)
    client.server.settle()
    hook = Hook(client, receiver.url)
    hook.do("replay", 202)
    wait_for(lambda: "replay" not in hook.show())
    assert [(item["data"]["uuid"], item["data"]["event"]) for item in receiver.items] == [
        (corrected, "corrected"), (kept, "original")]


@pytest.mark.integration
def test_a_replay_to_a_slow_receiver_lets_new_events_pass(start, receiver):
    client, passed = Client(start()), threading.Event()

    def respond(items):
        if items[0]["data"]["event"] == "new":
            passed.set()
        passed.wait(0.2)
        return 204

    past = [item["uuid"] for item in client.capture_all([{"event": "past"}] * 200)]
    client.server.settle()
    receiver.respond = respond
    hook = Hook(client, receiver.url)
    hook.do("replay", 202)
    wait_for(lambda: receiver.items)
    new = client.capture("new")
    wait_for(lambda: passed.is_set() and "replay" not in hook.show())
    received = [item["data"]["uuid"] for item in receiver.items]
    assert [key for key in received if key != new] == past and new in received[:-1]


@pytest.mark.integration
def test_background_work_waits_for_a_starting_engine_without_a_warning(start, receiver):
    server = start("--receipts-max", "1", "--receipts-min-age-ms", "1s")
    client, doomed = Client(server), Client(server)
    client.capture()
    doomed.capture()
    server.settle()
    hook = Hook(client, receiver.url)
    server.cli("sinks", "pause", check=0)
    client.capture_all([{"event": "e"}] * 3)
    hook.do("replay", 202)
    server.cli("limit", "set", client.name, "--stored-size", "1GB", check=0)
    assert doomed.request("DELETE", f"/api/v1/projects/{doomed.name}").status == 202
    assert server.stop() == 0
    server.cli("sinks", "resume", check=0)
    server.log_path.unlink()
    server.start()
    engine = int(wait_for(lambda: subprocess.run(["pgrep", "-P", str(server.process.pid), "tallyman-engine"],
                                                 capture_output=True).stdout))
    os.kill(engine, signal.SIGSTOP)
    try:
        time.sleep(2.5)  # pipelines start at the server's first tick
    finally:
        os.kill(engine, signal.SIGCONT)
    wait_for(lambda: "replay" not in hook.show())
    server.settle()
    assert doomed.request("DELETE", f"/api/v1/projects/{doomed.name}").status == 204
    warned = {line.split()[2] for line in server.log.splitlines() if " warn " in line and "engine.sock" in line}
    assert not warned or "clickhouse:" in warned  # a very slow start is an outage, which delivery reports too

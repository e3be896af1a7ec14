"""Erasing payloads on one server. tests/unit/history/journal/test_erase.c cuts the power and injects faults."""
import contextlib
import fcntl
import json
import os
import subprocess
import sys

import pytest
from conftest import BINARY, ROOT, batch, event, replay_all, tallyman, verify
from contract import Contract
from erasure_kit import SECRET, holders, ids_of, personal, request_erasure, state_of
from proof_kit import Auditor, fill
from waiting import wait_for

pytestmark = pytest.mark.no_engine
SMALL = ("--generation-bytes", "64KiB", "--no-deliver")
ERASE_KIM = ("erase", "--source", "test", "--record-key", "kim", "--yes")


@pytest.fixture
def server(make_server):
    return make_server(*SMALL)


def verify_independently(journal):
    return subprocess.run([sys.executable, ROOT / "examples/verify.py", journal], capture_output=True, text=True)


def test_payloads_go_and_hashes_receipts_and_proofs_stay(server, workdir):
    sent = [personal(name) for name in ("sealed", "closed", "active")]
    receipts = [server.append(sent[0]).json]
    server.cli("seal", check=0)
    receipts.append(server.append(sent[1]).json)
    fill(server, 300, step=50)
    receipts.append(server.append(sent[2]).json)
    assert {path.parent.name for path in holders(server.data)} == {"segments", "pending", "journal"}
    auditor, before = Auditor(server, workdir), replay_all(server)
    checkpoint, proof, head = auditor.checkpoint(), auditor.proof(before[1]), auditor.save(server.get("/v1/head").body)

    assert "erased the payloads of 3 events" in server.cli(*ERASE_KIM, check=0).stdout
    assert holders(server.data) == []
    *after, erasure = replay_all(server)
    assert after == [{**e, "payload": None} if e["record_key"] == "kim" else e for e in before]
    assert (erasure["source"], erasure["stream"], erasure["kind"]) == ("system", "tallyman.erasures", "payloads_erased")
    assert erasure["payload"] == {"event_ids": ids_of(server), "v": 1}
    assert erasure["batch_id"] == "groundhog/erase/" + erasure["content_hash"]
    assert erasure["record_key"] == erasure["content_hash"]
    assert [json.loads(line) for line in server.cli("replay", "--record-key", "kim", check=0).stdout.splitlines()] == \
        [e for e in after if e["payload"] is None]
    assert "matches its content_hash" in auditor.check(proof)
    assert "absent" in auditor.check(auditor.proof(before[1], len(before)), since=checkpoint)

    assert server.stop() == 0
    server.cli("reindex", check=0)
    server.start()
    assert [server.append(body).json for body in sent] == [{**receipt, "status": "duplicate"} for receipt in receipts]
    shuffled = [*reversed(ids_of(server)), ids_of(server)[0]]
    assert erasure["event_id"] in server.cli("erase", *shuffled, "--yes", check=0).stdout
    assert auditor.checkpoint(len(before)) == checkpoint
    auditor.since(checkpoint)
    server.cli("verify", "--chain", "--head", head, check=0)
    assert server.stop() == 0 and holders(server.data) == []
    assert verify(server.data)["orphans"] == []
    assert verify_independently(server.data / "journal").returncode == 0


def test_a_refused_request_records_nothing(server):
    server.append(personal("b"))
    old = server.append(batch("b", source="old")).json["last_event_id"]
    retirement = json.loads(server.cli("retire", "old", "--yes", check=0).stdout)["retirement_event_id"]
    marker = server.append(batch("b", {
        "stream": "groundhog.source_lineage", "record_key": "old", "kind": "source_succeeded",
        "payload": {"v": 1, "predecessor_source": "old", "predecessor_final_frontier": old}}, source="new")).json
    before, [kim], contract = replay_all(server), ids_of(server), Contract(server)
    for ids, status in (([], 400), ([kim, "x"], 400), ([kim] * 1001, 400), ([kim, retirement], 400), ([1], 400),
                        ([kim, marker["first_event_id"]], 400), ([kim, "ffffffff-ffff-7fff-bfff-ffffffffffff"], 404)):
        assert contract.check("erase-payloads", request_erasure(server, ids)).status == status
    for erasure in kim, "x":
        assert state_of(server, erasure)["error"] == "not_found"
    assert "--yes" in server.cli("erase", kim, check=2).stderr
    server.cli("erase", "--source", "test", "--yes", check=2)
    server.cli("erase", "--source", "test", "--record-key", "nobody", "--yes", check=1)
    assert replay_all(server) == before
    erasure = contract.check("erase-payloads", request_erasure(server, [kim])).json["erasure_event_id"]
    contract.check("get-erasure", server.get(f"/api/v1/erasures/{erasure}", unix=True))


def test_a_key_in_several_streams(server):
    streams = ("customers", "orders", "orders")
    server.append(batch("b", *[{**event(key="kim", payload=SECRET), "stream": stream} for stream in streams]))
    shown = server.cli(*ERASE_KIM, check=2).stderr
    assert [e["payload"] for e in replay_all(server)] == [SECRET] * 3
    assert "several streams" in shown and "in customers: 1" in shown and "in orders: 2" in shown
    server.cli(*ERASE_KIM, "--stream", "", check=2)
    assert 'in the stream "other"' in server.cli(*ERASE_KIM, "--stream", "other", check=1).stderr
    server.cli("erase", replay_all(server)[1]["event_id"], "--stream", "customers", "--yes", check=2)
    assert "orders" not in server.cli(*ERASE_KIM, "--stream", "customers", check=0).stderr
    assert [e["payload"] for e in replay_all(server, source="test")] == [None, SECRET, SECRET]
    assert "in orders: 2" in server.cli(*ERASE_KIM, "--stream", "orders", check=0).stderr


def test_a_readable_key_file_gets_one_warning_for_all_requests(server, tmp_path):
    server.append(batch("b", event(key="kim", payload=SECRET)))
    key = server.cli("key", "create", "--instance", "--scopes", "history:read,history:erase", "--json", check=0)
    key_file = tmp_path / "erase.key"
    key_file.write_text(json.loads(key.stdout)["token"])
    key_file.chmod(0o644)
    done = tallyman(*ERASE_KIM, "--url", server.url, "--token-file", str(key_file))
    assert done.returncode == 0, done.stderr
    assert done.stderr.count("can be read by others") == 1


def test_near_and_distant_ids_in_one_request(server):
    fill(server, 600, step=100)
    ids = [e["event_id"] for e in replay_all(server)]
    chosen = [ids[at] for at in (0, 1, 5, 99, 100, 599)]
    between_batches = ids[99][:-4] + "ffff"
    assert ids[99] < between_batches < ids[100]
    refused = request_erasure(server, [*chosen, between_batches])
    assert refused.status == 404 and between_batches in refused.json["message"]
    server.cli("erase", *chosen, "--yes", check=0)
    assert [e["event_id"] for e in replay_all(server) if e["payload"] is None] == chosen


def test_a_record_with_many_events_and_short_payloads(server):
    key = "a&b é"
    server.append(batch("b", *[event(key=key, payload=payload) for payload in [None, 1234, 12345, *[SECRET] * 1100]]))
    assert server.cli("erase", "--source", "test", "--record-key", key, "--yes", check=0).stdout.count("recorded") == 2
    assert [e["payload"] for e in replay_all(server, source="test")] == [None, 1234] + [None] * 1101
    assert verify(server.data)["ok"]


def test_a_blank_made_by_hand_fails_verification(server, workdir):
    server.append(personal("other", key="other"))
    server.cli("erase", *ids_of(server, "other"), "--yes", check=0)
    server.append(personal("b"))
    assert server.stop() == 0
    tail, payload = server.data / "journal/tail.ndjson", f'{{"email":"{SECRET}","fill":""}}'.encode()
    tail.write_bytes(tail.read_bytes().replace(payload, b"null".ljust(len(payload))))
    report = verify(server.data)
    assert not report["ok"] and "content_hash_mismatch" in json.dumps(report)
    assert "content_hash_mismatch" in verify_independently(server.data / "journal").stderr
    assert "no erasure names it" in server.cli("backup", str(workdir / "backup")).stderr


def test_a_follower_that_joins_later_gets_the_blank(server):
    with contextlib.closing(server.connection()) as first, contextlib.closing(server.connection()) as second:
        start = server.append(batch("start")).json["last_event_id"]
        first.request("GET", "/v1/events?follow=true")
        stream = first.getresponse()
        assert any(b"caught_up" in line for line in stream)
        server.append(personal("b"))
        assert SECRET.encode() in stream.readline()
        server.cli(*ERASE_KIM, check=0)
        assert b"payloads_erased" in stream.readline()
        second.request("GET", f"/v1/events?follow=true&after={start}")
        assert json.loads(second.getresponse().readline())["events"][1]["payload"] is None
        server.append(batch("end"))
        assert b'"end"' in stream.readline()


def test_a_replay_in_progress_continues_with_the_blank(make_server):
    server = make_server("--generation-bytes", "8MiB", "--no-deliver")
    server.append(batch("large", *[event(n, payload="x" * 50000) for n in range(80)]))
    server.append(personal("b"))
    with contextlib.closing(server.connection(unix=True)) as connection:
        connection.request("GET", "/v1/events")
        response = connection.getresponse()
        beginning = response.read(100)
        server.cli(*ERASE_KIM, check=0)
        events = json.loads(beginning + response.read())["events"]
    assert len(events) == 83 and events[-2]["payload"] is None


def test_an_erasure_waits_for_a_reader_of_the_files_and_survives_a_kill(server):
    server.append(personal("b"))
    lock = os.open(server.data / "journal/segments", os.O_RDONLY)
    try:
        fcntl.flock(lock, fcntl.LOCK_SH)
        erasure = request_erasure(server, ids_of(server)).json["erasure_event_id"]
        wait_for(lambda: "waiting for a backup" in (state_of(server, erasure)["error"] or ""), "the erasure to wait")
        assert "still pending" in server.cli(*ERASE_KIM, "--wait", "0", check=1).stderr
        server.kill()
    finally:
        os.close(lock)
    server.start()
    wait_for(lambda: state_of(server, erasure)["state"] == "erased", "the erasure")
    assert holders(server.data) == []


def test_backups_during_and_after_an_erasure(server, make_server, workdir):
    for n in range(8):
        server.append(personal(f"b{n}", fill="x" * 40000))
    place = workdir / "backup"
    server.cli("backup", str(workdir / "old"), check=0)
    with subprocess.Popen([BINARY, *ERASE_KIM, "--data", server.data], stdout=subprocess.DEVNULL) as erase:
        for _ in range(20):
            server.cli("backup", str(place), check=0)
            assert verify(server.data)["ok"]
            if erase.poll() is not None:
                break
    assert erase.returncode == 0
    server.cli("backup", str(place), "--keep", "1", check=0)
    assert holders(place) == []
    assert '"type":"erasure"' in next(place.glob("tree-*/journal/manifest.jsonl")).read_text()
    for name, backup in ("new", place), ("revived", workdir / "old"):
        assert tallyman("restore", str(backup), "--data", str(workdir / name), "--verify").returncode == 0
        assert bool(holders(workdir / name)) == (name == "revived")
        make_server(*SMALL, name=name).cli(*ERASE_KIM, check=0)
        assert holders(workdir / name) == []


def test_a_failure_keeps_the_erasure_pending_and_is_reported(server):
    server.append(personal("b"))
    server.cli("seal", check=0)
    ids, blocker = ids_of(server), server.data / "remnants/directory"
    blocker.mkdir(parents=True)
    erasure = request_erasure(server, ids).json["erasure_event_id"]
    wait_for(lambda: "history_erasure_stalled" in server.get("/api/v1/status", unix=True).body.decode(), "the problem")
    assert state_of(server, erasure)["state"] == "pending" and server.append(batch("more")).status == 200
    blocker.rmdir()
    server.cli(*ERASE_KIM, check=0)
    wait_for(lambda: server.get("/api/v1/status", unix=True).json["problems"] == [], "the problem to clear")

"""Checkpoints, inclusion and consistency proofs, and `tallyman check`."""
import concurrent.futures
import contextlib
import datetime
import http.client
import itertools
import json
import os
import random
import subprocess

import pytest
from conftest import ROOT, batch, event, replay_all, tallyman, verify
from proof_kit import Auditor, fill, root_of
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.no_engine
SMALL = ("--generation-bytes", "256KiB", "--no-deliver")
RECORD = 52


@pytest.fixture
def auditor(make_server, workdir):
    return Auditor(make_server(*SMALL), workdir)


def flip(text, at):
    return text[:at] + ("B" if text[at] == "A" else "A") + text[at + 1:]


def with_line(proof, number, change):
    lines = proof["proof"].split("\n")
    lines[number] = change(lines[number])
    return {**proof, "proof": "\n".join(lines)}


def altered(proof):
    """Copies of a proof with another entry, index, hash, size, root or signature, and with one hash too few."""
    lines = proof["proof"].split("\n")
    return [{**proof, "event": {**proof["event"], "event_hash": "0" * 64}},
            with_line(proof, 1, lambda line: f"index {int(line[6:]) ^ 1}"),
            with_line(proof, 2, lambda line: flip(line, 5)),
            with_line(proof, -5, lambda line: str(int(line) + 1)),
            with_line(proof, -4, lambda line: flip(line, 5)),
            with_line(proof, -2, lambda line: flip(line, len(line) - 20)),
            {**proof, "proof": "\n".join(lines[:2] + lines[3:])}]


@pytest.mark.integration
@pytest.mark.slow
def test_sizes_at_block_and_page_boundaries_across_generations(make_server, workdir):
    server = make_server("--generation-bytes", "4MiB", "--no-deliver")
    auditor = Auditor(server, workdir)
    empty = auditor.checkpoint()
    fill(server, 20000)
    server.cli("seal", check=0)
    fill(server, 46000, "c")
    assert list(server.data.glob("journal/segments/*")) and list(server.data.glob("journal/pending/*"))
    events = replay_all(server, 10000)
    sizes = [0, 1, 255, 256, 257, 65535, 65536, 65537, 66000]
    checkpoints = {size: auditor.checkpoint(size) for size in sizes}
    assert (checkpoints[0], checkpoints[66000]) == (empty, auditor.checkpoint())
    for size, text in checkpoints.items():
        assert text.split("\n")[:3] == [auditor.vkey.split("+")[0], str(size), root_of(events[:size])]
        for index in {0, 255, 256, size // 2, size - 1} & set(range(size)):
            proof = auditor.proof(events[index], size)
            assert json.loads(proof)["event"] == events[index] and json.loads(proof)["proof"].endswith("\n\n" + text)
            assert f"index       {index}\n" in auditor.check(proof)
    for old, size in itertools.combinations_with_replacement(sizes, 2):
        auditor.check(auditor.get(f"/v1/consistency?old={old}&size={size}"), since=checkpoints[old])

    # The first page is now read from the file, so damage to it must be noticed while the server runs.
    tree = server.data / "index/tree"
    wait_for(lambda: tree.stat().st_size == 66000 // 256 * RECORD, "the file")
    whole = tree.read_bytes()
    tree.write_bytes(whole[:20] + bytes(8) + whole[28:])
    assert auditor.checkpoint(257) == checkpoints[257]
    wait_for(lambda: tree.read_bytes() == whole, "the repair")


def test_requests_and_their_errors(auditor):
    server = auditor.server
    assert not (server.data / "index/tree").exists()
    fill(server, 256)
    events = replay_all(server)
    last = f"/v1/proofs/{events[-1]['event_id']}"
    response = server.cli("proof", events[-1]["event_id"], "--size", "256", check=0)
    text = server.get(last)
    assert text.headers["content-type"] == "text/plain; charset=utf-8"
    assert text.body.decode() == json.loads(response.stdout)["proof"]
    assert text.body.startswith(b"c2sp.org/tlog-proof@v1\nindex 255\n")
    assert "without its event" in auditor.check(text.body, code=3)
    for target in ("/v1/checkpoint?size=257", "/v1/checkpoint?size=-1", "/v1/checkpoint?size=", "/v1/checkpoint?old=1",
                   "/v1/checkpoint?size=1&size=1", f"/v1/checkpoint?size={1 << 64}", "/v1/consistency", "/v1/proofs/x",
                   "/v1/consistency?old=257", "/v1/consistency?old=3&size=2", f"{last}?size=1.0"):
        assert server.get(target).json["error"] == "invalid_request", target
    for target in (f"{last}?size=255", f"{last}?size=0", "/v1/proofs/ffffffff-ffff-7fff-bfff-ffffffffffff",
                   "/v1/proofs/00000000-0000-7000-8000-000000000000"):
        assert server.get(target).status == 404, target


def test_proofs_need_the_same_access_as_the_head(make_server, workdir):
    (workdir / "token").write_text("secret")
    server = make_server("--token-file", str(workdir / "token"), *SMALL, start=False).start(wait=False)
    stored = json.loads(wait_for(lambda: server.cli(
        "append", "--source", "s", "--prefix", "p", "--json", "-", input=json.dumps(event())).stdout, "an append"))
    for target in "/v1/checkpoint", "/v1/consistency?old=0", f"/v1/proofs/{stored['first_event_id']}":
        wait_for(lambda: server.get(target, headers={"Authorization": "Bearer secret"}).status == 200, target)
        assert server.get(target).status == 401


def test_a_damaged_or_foreign_tree_does_not_change_the_checkpoint(auditor, make_server, workdir):
    server, other = auditor.server, make_server(*SMALL, name="other")
    fill(server, 1100)
    fill(other, 1400)
    checkpoint = auditor.checkpoint()
    Auditor(other, workdir).checkpoint()
    assert other.stop() == server.stop() == 0
    tree = server.data / "index/tree"
    whole, foreign = tree.read_bytes(), (other.data / "index/tree").read_bytes()
    assert len(whole) == 4 * RECORD
    for content in (None, whole[:70], whole[:60] + bytes(8) + whole[68:], foreign[:RECORD] + whole[RECORD:],
                    foreign, whole + foreign[4 * RECORD:]):
        tree.unlink() if content is None else tree.write_bytes(content)
        assert verify(server.data)["ok"] == (content is None or content[:RECORD] == whole[:RECORD])
        server.start()
        assert auditor.checkpoint() == checkpoint
        assert server.stop() == 0 and tree.read_bytes() == whole
    tree.write_bytes(foreign)
    assert "tree_mismatch" in json.dumps(verify(server.data))
    server.cli("reindex", check=0)
    assert not tree.exists() and verify(server.data)["ok"]


def test_checkpoints_stay_consistent_after_kills_under_load(auditor):
    server, numbers, saved = auditor.server, itertools.count(), []

    def write():
        with contextlib.suppress(OSError, http.client.HTTPException):
            while True:
                server.append(batch(f"b{next(numbers)}", *map(event, range(40))))

    for _ in range(3):
        with concurrent.futures.ThreadPoolExecutor() as pool:
            pool.submit(write), pool.submit(write)
            try:
                for _ in range(3):
                    target = server.metric("tallyman_journal_events") + 100
                    wait_for(lambda: server.metric("tallyman_journal_events") >= target, "appends")
                    saved.append(auditor.checkpoint())
            finally:
                server.kill()
        server.start()
    for old in saved:
        assert auditor.since(old).stderr == ""


def test_a_restore_changes_the_origin_and_shows_what_was_lost(auditor, make_server, workdir):
    fill(auditor.server, 300)
    kept, proof = auditor.checkpoint(), auditor.proof(replay_all(auditor.server)[7])
    auditor.server.cli("backup", str(workdir / "backup"), check=0)
    fill(auditor.server, 10, "lost")
    lost = auditor.checkpoint()
    origins = {kept.split("\n")[0]}
    for name in "first", "second":
        assert tallyman("restore", str(workdir / "backup"), "--data", str(workdir / name)).returncode == 0
        restored = Auditor(make_server(*SMALL, name=name), workdir)
        origins.add(restored.checkpoint().split("\n")[0])
    assert len(origins) == 3 and restored.vkey == auditor.vkey
    assert "whether events were lost" in restored.check(restored.server.cli("replay", "--proof", check=0).stdout)
    assert "lost" not in auditor.check(lost)
    for more in 0, 10, 5:  # shorter than the lost history, as long, and longer
        fill(restored.server, more, f"new{more}")
        result = restored.since(lost, code=3)
        assert result.stdout == "" and "the origin changed" in result.stderr
        assert "the origin changed" in restored.since(kept).stderr
    assert "does not extend" in restored.check(restored.get("/v1/consistency?old=310"), since=lost, code=3)
    restored.since(proof)
    restored.server.cli("backup", str(workdir / "again"), check=0)
    epoch = restored.server.data / "epoch"
    assert (workdir / "again/tree-000001/epoch").read_text() == epoch.read_text()
    assert restored.checkpoint().split("\n")[0].endswith("/" + epoch.read_text().strip())
    epoch.write_text("damaged")
    assert "epoch is damaged" in restored.server.get("/v1/checkpoint").json["message"]


def test_check_refuses_every_alteration(auditor, make_server, workdir):
    fill(auditor.server, 20)
    proof, checkpoint = json.loads(auditor.proof(replay_all(auditor.server)[5])), auditor.checkpoint()
    assert "matches its content_hash" in auditor.check(proof)
    for changed in altered(proof):
        auditor.check(changed, code=3)
    for name in [*proof["event"], "occurred_at", "approved_by"]:
        auditor.check({**proof, "event": {**proof["event"], name: "x"}}, code=3)
    auditor.check({**proof, "note": "x"}, code=3)
    auditor.check({**proof, "proof": checkpoint}, code=3)
    assert "twice" in auditor.check(json.dumps(proof).replace('"payload"', '"payload":1,"payload"'), code=3)
    assert "absent" in auditor.check({**proof, "event": {**proof["event"], "payload": None}})

    other = Auditor(make_server(*SMALL, name="other"), workdir)
    assert "not signed by the key" in auditor.check(proof, vkey=other.vkey, code=3)
    assert "--vkey" in auditor.check(proof, vkey=flip(auditor.vkey, 50), code=2)
    auditor.check(checkpoint + other.checkpoint().splitlines()[-1] + "\n")
    assert "--since" in auditor.check(auditor.get("/v1/consistency?old=3"), code=2)
    assert "no consistency proof" in auditor.check(checkpoint, since=auditor.checkpoint(3), code=2)
    auditor.check(auditor.get("/v1/consistency?old=3"), since=auditor.checkpoint(4), code=2)
    for content, cause in (("", "empty"), ("hello", "does not begin"), ("{", "invalid JSON"),
                           (checkpoint[:70], "no signature"), ("old 1\n" + ("A" * 43 + "=\n") * 65, "64 hashes"),
                           ("old 1\n" * 20000, "too large")):
        assert cause in auditor.check(content, code=3)
    endless = tallyman("check", "/dev/zero", "--vkey", auditor.vkey)
    assert endless.returncode == 3 and "/dev/zero" in endless.stderr


def test_require_payload_refuses_whatever_does_not_prove_one(auditor):
    fill(auditor.server, 1)
    proof = json.loads(auditor.proof(replay_all(auditor.server)[0]))
    nulled = {**proof, "event": {**proof["event"], "payload": None}}
    removed = {**proof, "event": {name: value for name, value in proof["event"].items() if name != "payload"}}
    assert [auditor.check(content).splitlines()[0].endswith("without its payload")
            for content in (proof, nulled, removed)] == [False, True, True]
    for content, code, cause in ((proof, 0, ""), (nulled, 3, "absent"), (removed, 3, "absent"),
                                 (auditor.checkpoint(), 3, "not the proof of an event")):
        result = tallyman("check", auditor.save(content), "--vkey", auditor.vkey, "--require-payload")
        assert result.returncode == code and cause in result.stderr and bool(result.stdout) == (code == 0)


def test_check_names_the_remedy_for_the_wrong_file(auditor):
    fill(auditor.server, 9)
    events, old = replay_all(auditor.server), auditor.checkpoint(4)
    assert "swapped" in auditor.check(old, since=auditor.checkpoint(), code=3)
    assert "--size 4`" in auditor.check(auditor.proof(events[3]), since=old, code=2)
    assert "extends" in auditor.check(auditor.proof(events[3], 4), since=old)
    assert "event is newer" in auditor.check(auditor.proof(events[4]), since=old, code=2)
    assert "verify --head" in auditor.check(auditor.get("/v1/head"), code=3)
    assert "tallyman proof" in auditor.check(events[0], code=3)


def test_check_accepts_files_as_people_save_them(auditor):
    payload = '{"name":"Zoë \\u0000 😀","numbers":[1e20,1.2345678901234567e20,1e21,1e-7,-0.0,9007199254740992]}'
    stored = event(key='"é"\u001b', occurred_at="2026-01-01T00:00:00Z", payload="PAYLOAD")
    assert auditor.server.append(json.dumps(batch("b", stored)).replace('"PAYLOAD"', payload)).status == 200
    proof, checkpoint = auditor.proof(replay_all(auditor.server)[0]), auditor.checkpoint()
    key_file = auditor.save(f"\ufeff{auditor.vkey}\r\n")
    for text in proof, json.dumps(json.loads(proof), indent=2), checkpoint:
        for content in text.replace("\n", " \r\n"), f"\ufeff\n{text.rstrip()}", text.encode("utf-16"):
            assert "\u001b" not in auditor.check(content, vkey=key_file)
    assert tallyman("check", "-", "--vkey", auditor.vkey, input=proof).returncode == 0


def signed_receipt(auditor):
    (auditor.directory / "out").mkdir()
    auditor.server.cli("project", "create", "files", "--directory", str(auditor.directory / "out"), check=0)
    environment = {**os.environ, "XDG_STATE_HOME": str(auditor.directory)}
    receipt = auditor.server.cli("put", auditor.save("content"), "--project", "files", env=environment, check=0).stdout
    note = auditor.server.cli("receipt", json.loads(receipt)["object_id"], "--signed", check=0).stdout
    assert note.startswith(f"tallyman/receipt/v1\n{receipt}\n")
    return note


def test_a_signed_receipt_is_not_a_checkpoint(auditor):
    note, checkpoint = signed_receipt(auditor), auditor.checkpoint()
    receipt = json.loads(note.split("\n")[1])
    accepted = datetime.datetime.fromtimestamp(receipt["accepted_at"], datetime.timezone.utc)
    assert "7 bytes" in auditor.check(note) and f"accepted    {accepted:%Y-%m-%dT%H:%M:%SZ}\n" in auditor.check(note)
    assert "--signed" in auditor.check(receipt, code=3)
    auditor.check(note.replace('"size_bytes":7', '"size_bytes":8'), code=3)
    assert "not a checkpoint" in auditor.check(checkpoint, since=note, code=3)
    assert "not a checkpoint" in auditor.check(note, since=checkpoint, code=3)
    assert "not a checkpoint" in auditor.check("old 0\n\n" + note, since=checkpoint, code=3)
    assert auditor.server.get(f"/api/v1/receipts/{'0' * 32}/note").status == 404


@pytest.mark.integration
def test_go_and_sigstore_accept_our_proofs_and_refuse_altered_ones(auditor):
    subprocess.run([ROOT / "scripts/npm-install", "build/proofs", "tests/proofs"], check=True, timeout=HANG_SECONDS)
    program = ROOT / "build/proofs/check-proof"
    build = ["go", "build", "-o", program, ROOT / "examples/check-proof/main.go"]
    subprocess.run(build, check=True, timeout=HANG_SECONDS, env={
        **os.environ, "GO111MODULE": "off", "GOPATH": "/usr/share/gocode", "GOCACHE": str(ROOT / "build/proofs/cache")})

    def go_accepts(*contents):
        code = subprocess.run([program, auditor.vkey, *map(auditor.save, contents)], capture_output=True).returncode
        assert code in (0, 1)
        return code == 0

    fill(auditor.server, 1500)
    events, chance = replay_all(auditor.server), random.Random(1)
    sizes = [2, 255, 256, 257, 1024, 1500, *chance.sample(range(2, 1500), 14)]
    good = [json.loads(auditor.proof(events[index], size))
            for size in sizes for index in (size - 1, chance.randrange(size))]
    bad = [changed for proof in good[::4] for changed in altered(proof)]
    expected = [True] * len(good) + [False] * len(bad)
    assert [go_accepts(proof) for proof in good + bad] == expected
    sigstore = ["node", ROOT / "build/proofs/verify.mjs", auditor.vkey, *map(auditor.save, good + bad)]
    assert json.loads(subprocess.check_output(sigstore, timeout=HANG_SECONDS)) == expected
    for old, size in [(1, 2), (256, 257), (512, 1500), *[(chance.randrange(1, size), size) for size in sizes]]:
        text, checkpoint = auditor.get(f"/v1/consistency?old={old}&size={size}"), auditor.checkpoint(old)
        assert go_accepts(text, checkpoint) and not go_accepts(flip(text, 15), checkpoint)
    first, second = auditor.get("/v1/consistency?old=0&size=7"), auditor.get("/v1/consistency?old=7")
    assert go_accepts(first, auditor.checkpoint(0)) and go_accepts(second, first)
    assert not go_accepts(second.replace("old 7", "old 8"), first) and not go_accepts(second)

    unusual = event(key='"é<\u2028', occurred_at="2026-01-01T00:00:00Z", payload={"a b": ["Zoë <&>\n", 1e21]})
    auditor.server.append(batch("unusual", unusual))
    text = auditor.proof(replay_all(auditor.server)[-1])
    proof = json.loads(text)
    assert go_accepts(text) and not go_accepts(text.replace('"payload"', '"payload":1,"payload"'))

    def with_field(name, value):
        return json.dumps({**proof, "event": {**proof["event"], name: value}}, ensure_ascii=False, indent=2)

    assert go_accepts(with_field("payload", proof["event"]["payload"])) and go_accepts(with_field("payload", None))
    assert [name for name in [*proof["event"], "approved_by"] if go_accepts(with_field(name, "x"))] == []
    note = signed_receipt(auditor)
    assert go_accepts(note) and not go_accepts(flip(note, 30))

"""`replay --proof` and `check` on its exports. The verifier written from the reference must agree with `check`."""
import contextlib
import gzip
import http.server
import itertools
import json
import os
import pathlib
import re
import subprocess
import threading

import pytest
from conftest import BINARY, ROOT, batch, event, replay_all, tallyman
from export_verifier import Refused, jcs, sha256, verify_export
from proof_kit import Auditor, fill
from waiting import HANG_SECONDS

pytestmark = pytest.mark.no_engine
SMALL = ("--generation-bytes", "256KiB", "--no-deliver")


@pytest.fixture
def auditor(make_server, workdir):
    return Auditor(make_server(*SMALL), workdir)


def export(auditor, *options):
    return auditor.server.cli("replay", "--proof", *map(str, options), check=0).stdout


def events_in(text):
    return [json.loads(line) for line in text.split("\n")[1:-2]]


def accepted(auditor, text):
    """The first and last indexes and the number of absent payloads."""
    report = auditor.check(text)
    found = re.search(r"first +index (\d+),.*\nlast +index (\d+),.*\npayloads +\d+ verified, (\d+) absent\n", report)
    assert tuple(map(int, found.groups())) == verify_export(text, auditor.vkey)
    return tuple(map(int, found.groups()))


def refused(auditor, text, vkey=None):
    with pytest.raises(Refused):
        verify_export(text, vkey or auditor.vkey)
    return auditor.check(text, code=3, vkey=vkey)


def test_every_period_of_small_trees_verifies(auditor):
    fill(auditor.server, 7)
    events = replay_all(auditor.server)
    for size in 1, 2, 5, 7:
        for first, last in itertools.combinations_with_replacement(range(size), 2):
            start = ["--after", events[first - 1]["event_id"]] if first > 0 else []
            text = export(auditor, *start, "--limit", last - first + 1, "--size", size)
            assert events_in(text) == events[first:last + 1] and accepted(auditor, text) == (first, last, 0)


def test_each_option_selects_what_a_plain_replay_prints(make_server, workdir):
    server = make_server(*SMALL, "--replay-max-limit", "300", "--replay-default-limit", "300")
    auditor = Auditor(server, workdir)
    fill(server, 600, step=200)
    server.cli("seal", check=0)
    fill(server, 177, "tail")
    events = replay_all(server, 300)
    ids = [e["event_id"] for e in events]
    for options in ([], ["--last", "1"], ["--last", "300"], ["--limit", "513"], ["--limit", "9999"],
                    ["--since", events[200]["observed_at"], "--until", "9000-01-01"],
                    ["--until", events[-1]["observed_at"]], ["--after", ids[254], "--before", ids[601]],
                    ["--before", ids[5], "--last", "9"], ["--after", ids[-2]]):
        plain, text = server.cli("replay", *options, check=0).stdout, export(auditor, *options)
        assert text.splitlines()[1:-1] == plain.splitlines(), options
        inside = events_in(text)
        assert accepted(auditor, text) == (events.index(inside[0]), events.index(inside[-1]), 0), options
    report = auditor.check(export(auditor, "--after", ids[2], "--limit", 300))
    assert f"index 3, observed {events[3]['observed_at']}, event {ids[3]}\n" in report
    assert f"index 302, observed {events[302]['observed_at']}, event {ids[302]}\n" in report
    assert "export of 300 consecutive events\n" in report and "events      777\n" in report
    assert "two ends are the right ones" in report and "withheld" not in report


def forged(line, **changes):
    """An event with other fields, whose own hashes are right."""
    fields = {**json.loads(line), **changes}
    fields["content_hash"] = sha256(jcs(fields["payload"]).encode()).hex()
    covered = {name: value for name, value in fields.items() if name not in ("event_hash", "payload")}
    return jcs({**fields, "event_hash": sha256(jcs(covered).encode()).hex()}) + "\n"


@pytest.mark.essential
def test_every_alteration_of_an_export_is_refused(auditor, make_server, workdir):
    fill(auditor.server, 21)
    whole = export(auditor).splitlines(keepends=True)
    text = export(auditor, "--after", json.loads(whole[5])["event_id"], "--limit", 9)
    lines = text.splitlines(keepends=True)
    assert accepted(auditor, text) == (5, 13, 0)

    def edit(at, *new, remove=1):
        return refused(auditor, "".join([*lines[:at], *new, *lines[at + remove:]]))

    for at, line in enumerate(lines):
        edit(at)
        edit(at, line, remove=0)
        edit(at, remove=len(lines))
        message = edit(at, line[:150], remove=len(lines))
        assert at == 0 or "middle of this line" in message
        edit(at, json.dumps({**json.loads(line), "note": "x"}) + "\n")
    for at in range(1, 10):
        edit(at, lines[at + 1], lines[at], remove=2)
        edit(at, forged(lines[at], payload="forged"))
        assert f":{at + 1}: the payload does not match" in edit(at, lines[at].replace('{"n":', '{"m":'))
    for name in [*json.loads(lines[4]), "occurred_at"]:
        edit(4, json.dumps({**json.loads(lines[4]), name: "x"}) + "\n")
    assert "removed or added: the export has 8" in edit(4)
    assert "out of order" in edit(4, lines[5], lines[4], remove=2)
    assert "one of them was replaced" in edit(4, forged(lines[4], kind="deleted"))
    assert "incomplete" in edit(10)
    assert "replay --proof" in edit(0)
    assert "no events" in edit(1, remove=9)
    assert "continues after" in edit(11, *lines)
    assert ":5: another export begins here" in edit(4, *lines, remove=len(lines))
    assert "twice" in edit(4, lines[4].replace('"payload"', '"payload":1,"payload"'))
    edit(1, whole[5], remove=0)  # the true neighbours, which the proofs do not cover
    edit(10, whole[15], remove=0)
    beyond = forged(whole[-2], event_id="ffffffff-ffff-7fff-bfff-ffffffffffff")
    assert "more events than" in refused(auditor, "".join([*whole[:-1], beyond, whole[-1]]))
    earlier = export(auditor, "--limit", 14, "--size", 20).splitlines(keepends=True)
    assert "different checkpoints" in edit(10, earlier[-1])
    for at, field in (0, "first_proof"), (10, "last_proof"):
        rows = json.loads(lines[at])[field].split("\n")
        for row in (row for row, content in enumerate(rows) if len(content) >= 44):
            changed = rows[row][:-9] + ("B" if rows[row][-9] == "A" else "A") + rows[row][-8:]
            proof = "\n".join([*rows[:row], changed, *rows[row + 1:]])
            edit(at, json.dumps({**json.loads(lines[at]), field: proof}) + "\n")
    other = Auditor(make_server(*SMALL, name="other"), workdir)
    assert "not signed by the key" in refused(auditor, text, vkey=other.vkey)


def test_an_integer_cannot_be_changed_to_one_with_the_same_double(auditor):
    assert auditor.server.append(batch("b", event(payload={"account": 2**53}))).status == 200
    text = export(auditor)
    assert accepted(auditor, text) == (0, 0, 0)
    assert "integer" in refused(auditor, text.replace(str(2**53), str(2**53 + 1)))


def test_absent_payloads_are_counted(auditor):
    fill(auditor.server, 5)
    auditor.server.append(batch("null", event(payload=None)))
    before = export(auditor)
    auditor.server.cli("erase", "--source", "test", "--record-key", "k2", "--yes", check=0)
    erased = export(auditor)
    withheld = erased.replace('"payload":{"n":0}', '"payload":null').replace('"payload":{"n":4},', "")
    assert [accepted(auditor, text) for text in (before, erased)] == [(0, 5, 0), (0, 6, 1)]
    assert "accounts for 2 absent payloads" in refused(auditor, withheld)
    assert verify_export(withheld, auditor.vkey, allow_absent=True) == (0, 6, 3)
    for text, code, message in (before, 0, ""), (erased, 3, "1 of 7 payloads are absent"):
        result = tallyman("check", auditor.save(text), "--vkey", auditor.vkey, "--require-payload")
        assert result.returncode == code and message in result.stderr and bool(result.stdout) == (code == 0)


def test_an_export_verifies_as_people_save_it(auditor):
    payload = '{"😀":"Zoë \\u0000\\r\\n\\u2028","\\uffff":[1e20,1.2345678901234567e20,1e21,1e-7,-0.0,-12.50,0.001]}'
    stored = [event(key='"é"\u001b', occurred_at="1969-01-01T00:00:00Z", payload="PAYLOAD"),
              event(payload={"first_proof": "x" * 200000, "last_proof": 1})]
    assert auditor.server.append(json.dumps(batch("b", *stored)).replace('"PAYLOAD"', payload).encode()).status == 200
    text = export(auditor)
    objects = [json.loads(line) for line in text.split("\n")[:-1]]
    reordered = "".join(json.dumps(dict(reversed(one.items()))) + "\n" for one in objects)
    for content in text, text.replace("\n", "\r\n"), text.rstrip(), "\n" + text.replace("\n", " \n\n"), reordered:
        assert accepted(auditor, content) == (0, 1, 0)
    for content in "\ufeff" + text, text.replace("\n", "\r\n").encode("utf-16"), gzip.compress(text.encode()):
        assert auditor.check(content) == auditor.check(text)
    assert tallyman("check", "-", "--vkey", auditor.vkey, input=text).stdout == auditor.check(text)
    assert "truncated" in auditor.check(gzip.compress(text.encode())[:-4], code=3)
    assert "jq -c" in auditor.check("".join(json.dumps(one, indent=2) for one in objects), code=3)


def test_an_export_may_be_larger_than_other_files(auditor):
    fill(auditor.server, 3)
    first, *rest = export(auditor).splitlines(keepends=True)
    auditor.check(first + (" " * 2**20 + "\n") * 65 + "".join(rest))


def test_an_export_is_tied_to_checkpoints(auditor):
    fill(auditor.server, 10)
    march, held = export(auditor), auditor.checkpoint()
    fill(auditor.server, 10, "april")
    assert "extends     the checkpoint of 10 events" in auditor.check(export(auditor, "--size", 10), since=held)
    assert "--size 10`" in auditor.check(export(auditor, "--limit", 10), since=held, code=2)
    assert "ends later" in auditor.check(export(auditor), since=held, code=2)
    link = auditor.since(march).stdout
    april = export(auditor, "--after", events_in(march)[-1]["event_id"], "--size", 20)
    assert "index 10," in auditor.check(april, since=link)
    auditor.check(link, since=march.replace('{"n":3}', '{"n":4}'), code=3)
    for options in ["--limit", "11"], ["--until", "9000-01-01"], ["--last", "1"]:
        result = auditor.server.cli("replay", "--proof", "--size", "10", *options, check=1)
        assert "does not cover" in result.stderr
        refused(auditor, result.stdout)


def test_gaps_and_empty_periods_are_refused(make_server, workdir):
    server = make_server(*SMALL)
    assert "no events" in server.cli("replay", "--proof", check=1).stderr
    fill(server, 3)
    assert server.cli("replay", "--proof", "--until", "2000-01-01", check=1).stdout == ""
    assert "--proof" in server.cli("replay", "--size", "3", check=2).stderr
    for option in "source", "stream", "kind", "record-key", "contains", "occurred-since", "occurred-until":
        result = server.cli("replay", "--proof", f"--{option}", "2000-01-01", check=2)
        assert f"--{option}, which leaves gaps" in result.stderr and result.stdout == ""
    create = ["key", "create", "--instance", "--scopes", "history:read", "--json"]
    assert server.cli(*create, "--sources", "*").returncode != 0  # replay detects a limited key by asking for it
    for sources, code in ([], 0), (["--sources", "test"], 2), (["--sources", "other"], 2):
        (workdir / "key").write_text(json.loads(server.cli(*create, *sources, check=0).stdout)["token"])
        result = tallyman("replay", "--proof", "--url", server.url, "--token-file", str(workdir / "key"))
        assert result.returncode == code and bool(result.stdout) == (code == 0), result.stderr
        assert code == 0 or "all sources" in result.stderr


def export_through_proxy(server, change, *options):
    """Passes each response's body through change(path, body)."""
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            response = server.get(self.path, headers={"Accept": self.headers["Accept"]})
            body = change(self.path, response.body)
            with contextlib.suppress(OSError):
                self.send_response(response.status)
                self.send_header("Content-Length", str(len(body)))
                self.send_header("Connection", "close")
                self.end_headers()
                self.wfile.write(body)

        def log_message(self, *_):
            pass

    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as proxy:
        threading.Thread(target=proxy.serve_forever, args=[0.01]).start()
        try:
            return tallyman("replay", "--proof", "--url", f"http://127.0.0.1:{proxy.server_port}", *options)
        finally:
            proxy.shutdown()


@pytest.mark.parametrize("part, pattern, replacement, message", [
    ("/v1/events", rb'.*"k4".*\n', b"", "received 8 events"),
    ("/v1/events", rb'(?s)"k4".*', b"", "truncated"),
    ("size=", rb"\ntallyman/\w+", rb"\g<0>/0123456789abcdef", "checkpoint changed"),
    ("size=", rb"index", b"<html>", "malformed")], ids=["gap", "cut", "restored", "no proof"])
def test_a_faulty_export_fails_and_never_verifies(auditor, part, pattern, replacement, message):
    fill(auditor.server, 9)
    auditor.checkpoint()
    result = export_through_proxy(auditor.server,
                                  lambda path, body: re.sub(pattern, replacement, body) if part in path else body,
                                  "--retry", "0")
    assert result.returncode == 1 and message in result.stderr and "--after" not in result.stderr
    assert "incomplete" in refused(auditor, result.stdout)


def test_an_export_to_a_full_disk_fails(auditor):
    fill(auditor.server, 1)
    with open("/dev/full", "wb") as full:
        result = subprocess.run([BINARY, "replay", "--proof", "--data", auditor.server.data], stdout=full,
                                stderr=subprocess.PIPE, timeout=HANG_SECONDS)
    assert result.returncode == 1 and result.stderr


def test_appends_during_an_export_do_not_spoil_it(auditor):
    fill(auditor.server, 5)
    auditor.checkpoint()
    numbers = itertools.count()

    def append_more(_, body):
        fill(auditor.server, 3, f"more{next(numbers)}-")
        return body

    for options in [], ["--last", "4"], ["--last", "1000"], ["--until", "9000-01-01"]:
        newest = len(replay_all(auditor.server)) - 1
        result = export_through_proxy(auditor.server, append_more, *options)
        assert result.returncode == 0, result.stderr
        first, last, _ = accepted(auditor, result.stdout)
        assert (first, last) == (newest - 3, newest) if "4" in options else first == 0 and last >= newest


def test_a_list_of_ids_is_read_as_people_save_it_and_checked_first(auditor):
    server = auditor.server
    fill(server, 3)
    ids = [e["event_id"] for e in replay_all(server)]
    assert '"event_id" is not' in server.cli("erase", "--yes", "-", input=f"{ids[0]}\nevent_id\n", check=2).stderr
    assert "--yes" in server.cli("erase", "-", input=ids[0], check=2).stderr
    assert "nothing was erased" in server.cli("erase", "--yes", "-", input="\n", check=0).stderr
    assert len(replay_all(server)) == 3
    listed = f"\ufeff{ids[0]} \r\n\r\n{ids[2]}\r\n{ids[0]}"
    assert "of 2 events" in server.cli("erase", "--yes", "-", input=listed, encoding="utf-8", check=0).stdout
    assert [e["payload"] for e in replay_all(server)[:3]] == [None, {"n": 1}, None]


def test_the_manuals_recipe_expires_only_old_payloads(auditor, workdir):
    server, old = auditor.server, {"occurred_at": "1999-01-01T00:00:00Z"}
    frontier = server.append(batch("b", event(**old), source="before")).json["last_event_id"]
    server.cli("retire", "before", "--yes", check=0)
    marker = event(stream="groundhog.source_lineage", key="before", kind="source_succeeded",
                   payload={"v": 1, "predecessor_source": "before", "predecessor_final_frontier": frontier})
    log = {"kind": "noted", **old}
    kept = [marker, event(1, kind="noted"), event(payload=1234, **log), event(payload=None, **log)]
    expired = [event(payload="€", **log), *(event(n, **log) for n in range(1100)), event(key="live\tone", **old),
               event(key="gone", **old), event(key="gone", kind="deleted", **old)]
    current = [event(7, key="live\tone", **old), event(8, "other", key="gone", **old)]
    assert server.append(batch("b", *kept, *expired, *current, source="crm")).status == 200
    section = (ROOT / "docs/guides/erasure.md").read_text().split("## Expire payloads by age")[1]
    recipe = re.search(r"```sh\n(.*?)```", section, re.S)[1]

    def run(script):
        subprocess.run(["bash", "-c", script], cwd=workdir, check=True, timeout=HANG_SECONDS,
                       env={**os.environ, "PATH": f"{pathlib.Path(BINARY).resolve().parent}:{os.environ['PATH']}"})
        return replay_all(server)

    key = server.cli("key", "create", "--instance", "--scopes", "history:read,history:erase", "--sources", "crm",
                     "--json", check=0)
    (workdir / "crm.key").write_text(json.loads(key.stdout)["token"])
    after = run(re.sub("tallyman (replay|erase)", rf"\g<0> --url {server.url} --token-file crm.key", recipe))
    payloads = [e["payload"] for e in after if e["source"] in ("before", "crm")]
    assert payloads == [{"n": 0}, *(e["payload"] for e in kept), *[None] * len(expired), {"n": 7}, {"n": 8}]
    assert run(recipe) == after
    with pytest.raises(subprocess.CalledProcessError):
        run(recipe.replace("SOURCE=crm", "SOURCE=crn"))
    assert f" {len(expired)} absent" in auditor.check(export(auditor))
    after = run(recipe.replace("--occurred-until", "--until").replace("2 years ago", "2 days"))
    assert [e["payload"] for e in after if e["source"] == "crm"][:4] == [marker["payload"], None, 1234, None]

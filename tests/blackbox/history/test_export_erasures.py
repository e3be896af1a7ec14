"""An export proves an erasure of each absent payload. The independent verifier must agree with `check`."""
import json

import pytest
from conftest import batch, event, replay_all, tallyman
from export_verifier import Refused, verify_export
from proof_kit import Auditor, fill
from waiting import wait_for

pytestmark = pytest.mark.no_engine


@pytest.fixture
def auditor(make_server, workdir):
    return Auditor(make_server("--generation-bytes", "256KiB", "--no-deliver"), workdir)


def erase(server, *indexes):
    """Returns the erasure event's ID."""
    events = replay_all(server)
    return server.cli("erase", "--yes", *(events[at]["event_id"] for at in indexes), check=0).stdout.split()[2]


def export(auditor, *options):
    text = auditor.server.cli("replay", "--proof", *map(str, options), check=0).stdout
    return [json.loads(line) for line in text.splitlines()]


def text_of(lines):
    return "".join(json.dumps(line) + "\n" for line in lines)


def carried(lines):
    return ["later" if "consistency_proof" in line else line["event"]["event_id"]
            for line in lines[1:-1] if "event_id" not in line]


def accepted(auditor, lines):
    verify_export(text_of(lines), auditor.vkey)
    return auditor.check(text_of(lines))


def refused(auditor, lines):
    with pytest.raises(Refused):
        verify_export(text_of(lines), auditor.vkey)
    return auditor.check(text_of(lines), code=3)


def check(auditor, lines, *options, code=0):
    result = tallyman("check", auditor.save(text_of(lines)), "--vkey", auditor.vkey, *options)
    assert result.returncode == code, result.stderr
    return result.stdout + result.stderr


def withhold(lines, select):
    return [{name: value for name, value in line.items() if name != "payload"}
            if "event_id" in line and select(line) else line for line in lines]


@pytest.mark.costly
def test_an_export_carries_only_the_erasures_that_it_needs(auditor):
    server = auditor.server
    fill(server, 6)
    inside = erase(server, 1)
    fill(server, 3, "later")
    outside, needed, _, last = erase(server, 8), erase(server, 0, 2, 9), erase(server, 1, 2), erase(server, 5)
    for options, erasures, erased in [(["--limit", 7], [needed, last], 4), (["--limit", 6], [inside, needed, last], 4),
                                      (["--limit", 1], [needed], 1), (["--limit", 9], [outside, needed, last], 5),
                                      ([], [], 6)]:
        lines = export(auditor, *options)
        assert carried(lines) == erasures
        assert f"erased      {erased} of the absent" in accepted(auditor, lines)
    lines = export(auditor, "--limit", 7)
    assert f"verified    event {last}\n" in auditor.check(lines[-2])
    assert "4 of 7 payloads are absent" in check(auditor, lines, "--require-payload", code=3)
    for at, count in (-2, "1 absent payload,"), (-3, "2 absent payloads"):
        assert count in refused(auditor, lines[:at] + lines[at + 1:])
    assert lines[2]["event_id"] in refused(auditor, withhold(lines, lambda e: e["event_id"] == inside))


@pytest.mark.essential
def test_a_withheld_payload_needs_the_option(auditor):
    server = auditor.server
    for source in "billing", "payroll", "crm":
        server.append(batch("b", event(0), event(1), event(payload=None), source=source))
    erase(server, 0, 7)
    lines = export(auditor, "--limit", 9)
    assert "for 3 absent payloads" in refused(auditor, withhold(lines, lambda e: e["event_id"] != lines[2]["event_id"]))
    assert "not needed  4 of" in accepted(auditor, withhold(lines, lambda e: e["payload"] is None))
    others = withhold(lines, lambda e: e["source"] != "billing")
    assert "--allow-absent" in refused(auditor, others)
    report = check(auditor, others, "--allow-absent")
    assert "whether 3 of the absent" in report and 'their sources are "payroll", "crm"\n' in report
    check(auditor, others, "--allow-absent", "--require-payload", code=2)
    auditor.since(text_of(others))  # only its checkpoint is used


def test_the_report_admits_sources_that_it_cannot_name(auditor):
    for n in range(36):
        auditor.server.append(batch("b", source=f"s{n}"))
    assert '"s32", further sources\n' in check(auditor, withhold(export(auditor), bool), "--allow-absent")


def test_a_later_neighbour_that_is_an_erasure_is_carried(auditor):
    server = auditor.server
    fill(server, 3)
    numbers = iter(range(1000))
    since = wait_for(lambda: server.append(batch(f"t{next(numbers)}")) and replay_all(server)[-1]["observed_at"]
                     > replay_all(server)[0]["observed_at"] and replay_all(server)[-1]["observed_at"])
    count = len(replay_all(server))
    erasure = erase(server, count - 2, count - 1)
    until = replay_all(server)[-1]["observed_at"]
    lines = export(auditor, "--neighbours", "--since", since, "--until", until)
    assert carried(lines) == [erasure] == [lines[-3]["event_id"]] and "payload" not in lines[-3]
    report = check(auditor, lines, "--period-since", since, "--period-until", until)
    assert "0 verified, 1 absent" in report and "erased      1 of" in report and "not needed" not in report
    accepted(auditor, lines)


@pytest.mark.costly
def test_erasures_after_the_checkpoint_are_proved_under_a_later_one(auditor):
    server = auditor.server
    fill(server, 5)
    early = erase(server, 0)
    fill(server, 3, "more")
    held = auditor.checkpoint()
    late = [erase(server, 1), erase(server, 3)]
    for size in range(4, 12):
        lines = export(auditor, "--limit", 4, "--size", size)
        covered = (size > 5) + max(size - 9, 0)
        assert carried(lines) == [*[early, *late][:covered], *["later"] * (covered < 3), *[early, *late][covered:]]
        assert ("later, consistent checkpoint of 11 events" in accepted(auditor, lines)) == (covered < 3)
    assert "extends" in auditor.check(text_of(export(auditor, "--size", 9)), since=held)


@pytest.mark.costly
def test_every_alteration_of_the_erasures_is_refused(auditor, make_server, workdir):
    server = auditor.server
    fill(server, 5)
    erase(server, 0)
    server.cli("backup", str(workdir / "backup"), check=0)
    erase(server, 1)
    first, *events, early, link, late, last = export(auditor, "--limit", 4, "--size", 6)

    def with_erasures(*lines):
        return refused(auditor, [first, *events, *lines, last])

    assert "another checkpoint" in with_erasures(early, late)
    assert "another checkpoint" in with_erasures(link, early, late)
    assert "second consistency" in with_erasures(early, link, link, late)
    assert "follows the proofs" in refused(auditor, [first, *events[:-1], early, events[-1], link, late, last])
    refused(auditor, [first, early, *events, link, late, last])
    refused(auditor, [first, *events, early, last, link, late])
    wider = {**early["event"], "payload": {"event_ids": [e["event_id"] for e in events], "v": 1}}
    assert "content_hash" in with_erasures({**early, "event": wider})
    assert "signed root" in with_erasures(early, {**early, "event": late["event"]})
    assert "with its payload" in with_erasures({**early, "event": {**early["event"], "payload": None}}, link, late)
    with_erasures({**early, "type": link["type"]}, link, late)
    with_erasures(early, {**link, "consistency_proof": late["proof"]}, late)
    rows = link["consistency_proof"].split("\n")
    for changed in [rows[0], rows[2], rows[1], *rows[3:]], [rows[0], *rows[2:]], ["old 5", *rows[1:]]:
        assert "does not extend" in with_erasures(early, {**link, "consistency_proof": "\n".join(changed)}, late)

    # An application's event with the payload of an erasure
    named = {"event_ids": [events[1]["event_id"]], "v": 1}
    server.append(batch("b", event(stream="tallyman.erasures", payload=named), source="app"))
    link = {**link, "consistency_proof": auditor.get("/v1/consistency?old=6")}
    assert "not an erasure" in with_erasures(early, link, json.loads(auditor.proof(replay_all(server)[-1])))

    # A restored copy, which extends the checkpoint under another origin
    assert tallyman("restore", str(workdir / "backup"), "--data", str(workdir / "copy")).returncode == 0
    copy = Auditor(make_server("--no-deliver", name="copy"), workdir)
    erase(copy.server, 1)
    restored = export(copy, "--limit", 4, "--size", 6)
    accepted(copy, restored)
    assert "does not extend" in with_erasures(early, *restored[-3:-1])


def test_a_blank_without_an_erasure_fails_the_export(auditor):
    server = auditor.server
    server.append(batch("b", event(payload="secret"), event(payload={"payload": None, "a": ' ,"record_key":"'})))
    assert carried(export(auditor)) == []
    assert server.stop() == 0
    tail = server.data / "journal/tail.ndjson"
    tail.write_bytes(tail.read_bytes().replace(b'"secret"', b"null    "))
    result = server.start().cli("replay", "--proof", check=1)
    assert "no erasure names it" in result.stderr and "last_proof" not in result.stdout

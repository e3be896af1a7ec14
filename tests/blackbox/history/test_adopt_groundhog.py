"""tallyman adopt on a Groundhog directory with Parquet segments. Groundhog itself is not run."""
import fcntl
import functools
import json
import os
import random
import shutil
import subprocess

import pytest
from conftest import BINARY, batch, event, replay_all, tallyman, verify
from groundhog_dir import head_of, make, sha
from groundhog_sealed import parquet, seal

reads_parquet = pytest.mark.no_asan  # the command loads libchdb, which crashes under a sanitizer
AWKWARD = {"stream": "s", "record_key": 'ü/"\\\0\x1f\x7f\u2028😀', "kind": "a\tb",
           "occurred_at": "2024-02-29T00:00:00.50Z",
           "payload": {"text": "</\n\u2028é\\u0041", "n": [None, 9007199254740991]}}
CUSTOMER = {"stream": "customers", "record_key": "cus_1", "kind": "upserted",
            "payload": {"id": "cus_1", "email": "kim@example.com", "balance": 12.5}}


def write_log(data, many=0):
    """Two generations to seal, one to stay pending, and a tail. Returns the events and their lines."""
    events = make(data / "log", [[batch("a\n", AWKWARD, CUSTOMER, event(1)), *(batch(f"m{n}") for n in range(many))],
                                 [batch("b", {**event(), "payload": None}), batch("b", source="other")],
                                 [batch("c")], [batch("d", {**event(), "payload": "x" * 100000})]], random.Random(1))
    return events, lines_in(data / "log")


def lines_in(journal):
    segments = [subprocess.check_output(["zstd", "-dc", path]) for path in sorted(journal.glob("segments/*"))]
    plain = [*sorted(journal.glob("pending/*")), journal / "tail.ndjson"]
    return b"".join(segments + [path.read_bytes() for path in plain])


def files_in(folder):
    return {path.relative_to(folder): path.read_bytes() for path in folder.rglob("*")
            if path.is_file() and "lock" not in path.name}


def adopt(data, code=0):
    result = tallyman("adopt", "--data", str(data))
    assert result.returncode == code, result.stderr
    return result.stdout + result.stderr


@pytest.mark.no_engine
@pytest.mark.parametrize("many, annotate_uuid", [(1500, True), (0, False)])
@reads_parquet
def test_the_original_lines_come_back_and_the_history_continues(make_server, many, annotate_uuid):
    server = make_server(start=False)
    log = server.data / "log"
    events, lines = write_log(server.data, many)
    assert events[1]["content_hash"] == "1f3bd02b1d38c4cb9fe4002da9c9f5e43ca05930b54b7e872b4e55dbdfb6baf6"
    assert "uses it as it is" in adopt(server.data)
    leftover = min((log / "pending").iterdir())
    content = leftover.read_bytes()
    seal(log, 2, functools.partial(parquet, annotate_uuid=annotate_uuid))
    leftover.write_bytes(content)
    for name, torn in ("manifest.jsonl", b'{"batches":[{"ba'), ("tail.ndjson", lines[:200]):
        with open(log / name, "ab") as file:
            file.write(torn)
    before = files_in(log)
    assert "tallyman adopt --data" in server.cli("serve", "--listen", "", check=1).stderr

    assert f"{len(events)} events. The chain head is {head_of(events)}" in adopt(server.data)
    assert lines_in(server.data / "journal") == lines
    assert files_in(server.data / "log.groundhog") == before
    assert "already" in adopt(server.data)
    report = verify(server.data)
    assert report["ok"] and report["orphans"] == []
    server.start()
    assert replay_all(server) == events
    assert replay_all(server, record_key="cus_1") == [events[1]]
    assert server.append(batch("a\n", AWKWARD, CUSTOMER, event(1))).json["status"] == "duplicate"
    assert server.append(batch("new")).json["status"] == "committed"
    assert "rebuilding" not in server.log and "log/" not in server.log


def rows(change):
    return {"write": lambda events: parquet(change(events))}


def first_row(**changes):
    return rows(lambda events: [{**events[0], **changes}, *events[1:]])


FAULTS = {
    "payload": (first_row(payload=7), "rows 1 to 3: "),
    "blank": (first_row(payload=b"null    "), "row 1 has a missing or invalid column"),
    "rehashed payload": (first_row(payload=7, content_hash=sha(b"7")), "rows 1 to 3: "),
    "lost row": (rows(lambda events: events[:-1]), "rows are not those that the manifest lists"),
    "extra row": (rows(lambda events: events + events[-1:]), "no valid batch for row 4"),
    "digest": ({"edit": lambda record: record["batches"][0].update(batch_digest="0" * 64)}, "digest"),
    "head": ({"edit": lambda record: record.update(head="0" * 64)}, "does not end at the manifest's head"),
    "path": ({"edit": lambda record: record.update(path="../x.parquet")}, "line 2: it is not a valid record"),
    "compaction": ({"edit": lambda record: record.update(replaces=[])}, "newer than"),
    "not parquet": ({"write": lambda events: b"PAR1"}, "cannot read the Parquet file"),
}


@pytest.mark.integration
@pytest.mark.parametrize("fault", FAULTS)
@reads_parquet
def test_a_wrong_row_or_record_changes_nothing(workdir, fault):
    options, message = FAULTS[fault]
    write_log(workdir)
    seal(workdir / "log", 2, **options)
    before = files_in(workdir)
    assert message in adopt(workdir, 1)
    assert files_in(workdir) == before


@pytest.mark.parametrize("sealed", [1, 2])
@reads_parquet
def test_a_segment_that_lost_its_record_is_not_dropped(workdir, sealed):
    write_log(workdir)
    seal(workdir / "log", sealed)
    manifest = workdir / "log" / "manifest.jsonl"
    manifest.write_bytes(manifest.read_bytes()[:-1])
    assert "the only copy of its events" in adopt(workdir, 1)
    assert tallyman("serve", "--data", str(workdir), "--listen", "", "--engine", "off").returncode == 1
    with open(manifest, "ab") as file:
        file.write(b"\n")
    assert "Adopted" in adopt(workdir)


def test_preconditions(workdir):
    write_log(workdir)
    seal(workdir / "log", 2)
    with open(workdir / "log" / ".lock", "wb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert "stop Groundhog first" in adopt(workdir, 1)
    segment = min((workdir / "log" / "segments").iterdir())
    segment.write_bytes(segment.read_bytes() + b" ")
    assert "does not match the SHA-256" in adopt(workdir, 1)
    segment.unlink()
    assert "is missing" in adopt(workdir, 1)
    manifest = workdir / "log" / "manifest.jsonl"
    manifest.write_bytes(manifest.read_bytes().replace(b'"min_reader":1', b'"min_reader":9'))
    assert "does not support its format" in adopt(workdir, 1)
    make(workdir / "journal", [[batch("ours")]], random.Random(2))
    assert "journal/ already has events" in adopt(workdir, 1)


@pytest.mark.slow
@reads_parquet
def test_a_segment_larger_than_a_generation_is_split(workdir):
    big = [batch(f"b{n}", *({**event(k), "payload": f"{n}" * 50000} for k in range(100))) for n in range(10, 18)]
    make(workdir / "log", [big, []], random.Random(1))
    lines = lines_in(workdir / "log")
    seal(workdir / "log", 1)
    adopt(workdir)
    assert lines_in(workdir / "journal") == lines
    records = (workdir / "journal" / "manifest.jsonl").read_text().splitlines()
    assert [json.loads(record).get("events") for record in records] == [None, 700, 100]


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["rename:signal=KILL", "pwrite64:error=ENOSPC"])
@reads_parquet
def test_an_interrupted_adoption_can_be_repeated(workdir, fault):
    _, lines = write_log(workdir / "original")
    seal(workdir / "original" / "log", 2)
    data = workdir / "data"
    for count in range(1, 200, 1 if "KILL" in fault else 5):
        shutil.rmtree(data, ignore_errors=True)
        shutil.copytree(workdir / "original", data)
        result = subprocess.run(["strace", "-o", os.devnull, "-e", f"inject={fault}:when={count}+",
                                 BINARY, "adopt", "--data", data], capture_output=True, check=False,
                                env={**os.environ, "ASAN_OPTIONS": "detect_leaks=0"})
        adopt(data)
        assert lines_in(data / "journal") == lines and verify(data)["ok"]
        assert not (data / "log").exists() and not (data / "adopting").exists()
        if result.returncode == 0:
            break
    assert result.returncode == 0 and count > 1

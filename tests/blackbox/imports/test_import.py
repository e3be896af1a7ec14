"""tallyman import: formats, invalid lines, repeats, pacing and failures."""
import contextlib
import gzip
import json
import os
import subprocess
import tarfile
import time

import pytest

from capture_kit import rfc3339, serving
from conftest import BINARY, tallyman
from export_client import ENV, Export, server_flags
from mutation_client import Client
from person_client import Persons, event, identify
from real_minio import S3Relay
from waiting import HANG_SECONDS, wait_for
from import_kit import SAMPLES, line, run


@pytest.fixture(scope="module")
def shared():
    with serving() as running:
        yield running


def test_exports_keep_their_times_and_ids_and_are_imported_once(shared, workdir):
    project = shared.project()
    assert run(shared.server, project, *SAMPLES)[0] == (6, 0, 0)
    rows = project.rows()
    assert [json.loads(row["properties"])["n"] for row in rows] == [1, 2, 3, 4, 5, 6]
    assert {(row["timestamp"], row["distinct_id"], row["library"]) for row in rows} == {
        ("2024-01-31 12:00:00.123456", "zoë", "web")}
    assert [row["type"] for row in rows] == ["capture"] * 3 + ["track", "identify", "page"]
    assert [row["source"] for row in rows] == ["import"] * 5 + ["site"]
    assert all(rows[n - 1]["uuid"] == f"018d5f3a-0000-7000-8000-00000000000{n}" for n in (1, 2, 3, 6))
    assert json.loads(rows[0]["raw"])["elements_chain"] == "a.buy"

    text = "\r\n".join(path.read_text().strip() for path in reversed(SAMPLES))
    (workdir / "packed").write_bytes(gzip.compress(text[:99].encode()) + gzip.compress(text[99:].encode()))
    (workdir / "wide").write_text(text, "utf-16")
    assert run(shared.server, project, workdir / "packed", workdir / "wide", "-", input=text)[0] == (0, 18, 0)


def test_times_are_not_corrected_again(shared):
    project = shared.project()
    run(shared.server, project, "-", input=line(offset=5, sent_at=rfc3339(time.time() - 3600)))
    assert (project.row()["timestamp"], project.row()["time_note"]) == ("2024-01-31 12:00:00.000000", "")


def test_the_source_matches_events_that_were_also_sent_live(shared):
    project = shared.project()
    project.segment("/v1/track", SAMPLES[1].read_bytes().splitlines()[0], project.key("segment", "site"))
    assert run(shared.server, project, SAMPLES[1], "--source", "site")[0] == (1, 1, 0)
    assert "source must be" in run(shared.server, project, SAMPLES[1], "--source", "my site", check=1)[1]


def test_invalid_lines_are_reported_with_their_numbers(shared, workdir):
    project, path = shared.project(), workdir / "events.jsonl"
    invalid = [('{"event":\n', "invalid JSON"), ("[1]\n", "not a JSON object"), ('"é"\n', "UTF-8"),
               (line(timestamp=None), "timestamp is missing"), (line(timestamp="01/02/2024"), "ambiguous"),
               (line(timestamp="1800-01-01"), "1900"), (line(uuid="7"), "uuid"), ('{"type":"page"}\n', "userId"),
               (line(properties='{},"a":1'), "properties"), (line("x" * 2**20), "bytes"),
               (line("x" * 2**24), "16 MiB"), *[(line(distinct_id=None), "distinct_id")] * 600]
    path.write_text("".join(line(n) + "\n" + text for n, (text, _) in enumerate(invalid)), "latin-1")
    totals, messages = run(shared.server, project, path, check=4)
    assert totals == (len(invalid), 0, len(invalid))
    assert messages.count("distinct_id") == 11 and "the last of 600 such messages" in messages
    numbered = list(enumerate(invalid, 1))
    for n, (_, reason) in numbered[:21] + numbered[-1:]:
        assert reason in messages.split(f"import: {path}:{3 * n}: ")[1].split("\n")[0]
    assert project.rejected() == []


def test_an_unreadable_file_does_not_stop_the_others(shared, workdir):
    files = {"cut": gzip.compress((line() + line("partial")).encode(), 0)[:-20],
             "flipped": gzip.compress(line("a1").encode(), 0).replace(b"a1", b"a2"),
             "list": f"[{line('listed')},{{".encode()}
    for name, content in files.items():
        (workdir / name).write_bytes(content)
    totals, messages = run(shared.server, shared.project(), *(workdir / name for name in [*files, "absent"]),
                           SAMPLES[0], check=1)
    assert totals == (4, 0, 0)
    causes = "gzip data is truncated", "gzip data is damaged", "list is truncated", "absent"
    assert all(cause in messages for cause in causes), messages


def test_archives_and_tables_are_named_instead_of_being_read_as_lines(shared, workdir):
    with tarfile.open(workdir / "events.tgz", "w:gz") as archive:
        archive.add(SAMPLES[0], "events.jsonl")
    (workdir / "events.CSV").write_text('event,properties\r\norder,"{}"\r\n', "utf-8-sig")
    (workdir / "misnamed.csv").write_text(line())
    files = [workdir / name for name in ("events.tgz", "events.CSV", "misnamed.csv")]
    totals, messages = run(shared.server, shared.project(), *files, check=1)
    assert totals == (1, 0, 0)
    assert "events.tgz is a tar archive" in messages and "events.CSV is CSV" in messages


def test_it_needs_the_right_to_write_events_to_the_project(shared):
    def send(key, *flags):
        return tallyman("import", "--project", project.name, "--url", shared.server.url, SAMPLES[1], *flags,
                        env={**os.environ, "TALLYMAN_TOKEN": key})

    project = shared.project()
    for key in (project.token, project.key("service", "r", ["query:read"]),
                shared.project().key("service", "w", ["events:write"])):
        refused = send(key)
        assert refused.returncode == 1 and "returned 40" in refused.stderr
    writer = project.key("service", "a", ["events:write"])
    assert send(writer, "--yes").stdout == "2 imported, 0 duplicates, 0 invalid\n"
    assert send(project.key("service", "b", ["events:write"])).stdout == "0 imported, 2 duplicates, 0 invalid\n"


def test_without_an_engine_only_events_from_before_the_project_pass(shared):
    project = shared.project()
    assert run(shared.server, project, "-", input=line())[0] == (1, 0, 0)
    recent = {"type": "page", "userId": "u", "messageId": "m", "timestamp": rfc3339(time.time() + 1)}
    totals, messages = run(shared.server, project, "-", input=json.dumps(recent), check=2)
    assert totals == (0, 0, 0) and "may overlap live events" in messages and "pass --source with" in messages
    assert run(shared.server, project, "-", "--yes", input=json.dumps(recent))[0] == (1, 0, 0)


@pytest.mark.no_engine
def test_it_builds_persons_without_undoing_newer_changes(server):
    client, past = Persons(server), 1_700_000_000
    client.send(event("ann", set={"plan": "live"}), identify("gone", "phone"))
    client.remove("gone")
    segment = {"type": "identify", "timestamp": rfc3339(past), "traits": {"plan": "old", "segment": 1}}
    for user in ("ann", "gone"):
        own = {**json.loads(SAMPLES[2].read_text()), "uuid": event(user)["uuid"], "type": "identify",
               "distinct_id": user, "anonymous_id": f"{user}-3", "properties": '{"plan":"old","own":1}'}
        lines = [identify(user, f"{user}-1", at=past, set={"plan": "old", "posthog": 1}),
                 {**segment, "userId": user, "anonymousId": f"{user}-2"}, own]
        assert run(server, client, "-", input="\n".join(map(json.dumps, lines)))[0] == (3, 0, 0)
    for suffix in ("", "-1", "-2", "-3"):
        assert client.find("ann" + suffix)["properties"] == {"plan": "live", "posthog": 1, "segment": 1, "own": 1}
        client.find("gone" + suffix, 404)


@contextlib.contextmanager
def waiting_import(server, project, path):
    log = path.with_suffix(".log")
    command = [BINARY, "import", "--data", server.data, "--project", project.name, path]
    with log.open("w") as errors, subprocess.Popen(command, stderr=errors) as process:
        try:
            wait_for(lambda: "the queue must drain" in log.read_text(), "a full queue")
            yield process
        finally:
            process.kill()


@pytest.mark.integration
def test_it_leaves_space_for_live_events_and_survives_kills(workdir):
    path = workdir / "events.jsonl"
    path.write_text("".join(map(line, range(2500))))
    with serving("--queue-events-max", "2400", "--capture-batch-events-max", "300") as running:
        server, project = running.server, running.project()
        server.cli("sinks", "pause", check=0)
        with waiting_import(server, project, path):
            assert project.batch([project.event("live")] * 300).status == 200
        with waiting_import(server, project, path) as process:
            assert server.metric("tallyman_capture_queue_full_total") == 0
            server.kill()
            server.start().cli("sinks", "resume", check=0)
            assert process.wait(HANG_SECONDS) == 0
        assert sorted(int(row["event"]) for row in project.rows() if row["event"] != "live") == list(range(2500))


@pytest.mark.integration
def test_pruned_and_deleted_events_stay_duplicates(make_server, clickhouse):
    server = make_server("--clickhouse-url", clickhouse.url, "--receipts-max", "1", "--receipts-min-age-ms", "1s")
    client = Client(server, clickhouse.sql)
    run(server, client, *SAMPLES)
    client.settle()
    client.delete(client.rows()[4]["uuid"])
    client.settle()
    wait_for(lambda: client.request("GET", "/api/v1/status").json["queue"]["receipts"] <= 2)
    assert run(server, client, *SAMPLES)[0] == (0, 6, 0)
    assert server.metric("tallyman_receipt_lookups_total") > 0


def test_our_own_export_gives_the_same_rows(make_server, workdir, minio, clickhouse):
    server = make_server(*server_flags(workdir), "--clickhouse-url", clickhouse.url, env=ENV)
    with S3Relay(minio) as relay:
        origin, copy = Export(server, minio, relay, clickhouse.sql), Client(server, clickhouse.sql)
        origin.capture("käuf", session_id="s", properties={"text": 'a\n"b" \0 日本', "number": 2**63})
        calls = [{"type": kind, "userId": "u", "anonymousId": "a", "groupId": "g", "traits": {"plan": "pro"},
                  "messageId": kind, "timestamp": "2024-01-01T00:00:00Z"} for kind in ("identify", "alias", "group")]
        origin.request("POST", "/v1/batch", {"writeKey": origin.token, "batch": calls, "context": {"library": "x"},
                                             "sentAt": rfc3339(time.time() - 3600)})
        origin.request("POST", "/e", line(api_key=origin.token, **{"$set": {"a": 1}}).encode())
        origin.create()
        origin.exported()
        parts = [origin.bucket.get(key) for key in origin.bucket.keys() if "/part-" in key]
    (workdir / "parts.gz").write_bytes(b"".join(parts))
    assert run(server, origin, workdir / "parts.gz")[0] == (0, 5, 0)
    assert run(server, copy, workdir / "parts.gz")[0] == (5, 0, 0)
    copy.settle()
    columns = "* EXCEPT (project, event_id, received_at, raw)"
    assert sorted(copy.rows(columns), key=str) == sorted(origin.rows(columns), key=str)

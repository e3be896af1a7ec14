"""`tallyman append` on live pipes, and the command line on files as people save them."""
import contextlib
import gzip
import json
import select
import signal
import subprocess

import pytest

from conftest import BINARY, event, replay_all, tallyman
from waiting import HANG_SECONDS

pytestmark = pytest.mark.no_engine

APPEND = ("append", "--source", "s", "--prefix", "p", "--json")
LINES = [json.dumps(event(n)) + "\n" for n in range(5)]


@contextlib.contextmanager
def live_append(server):
    with subprocess.Popen([BINARY, *APPEND, "-", "--data", server.data], bufsize=0,
                          stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        try:
            yield process
        finally:
            process.kill()


def send(process, text):
    process.stdin.write(text.encode())
    assert select.select([process.stdout], [], [], HANG_SECONDS)[0], "no receipt"
    return json.loads(process.stdout.readline())


def test_pipe_is_flushed_when_idle_and_on_a_signal(server):
    with live_append(server) as process:
        assert send(process, LINES[0] + LINES[1] + LINES[2][:20])["events"] == 2
        process.stdin.write((LINES[2][20:] + LINES[3][:20]).encode())
        process.send_signal(signal.SIGTERM)
        assert process.wait(HANG_SECONDS) == 1
        assert b"events stored: 3; an incomplete event was not sent" in process.stderr.read()
    rerun = server.cli(*APPEND, "-", input="".join(LINES), check=0)
    assert [(r["batch_id"], r["status"]) for r in map(json.loads, rerun.stdout.splitlines())] == [
        ("p@0", "duplicate"), ("p@2", "duplicate"), ("p@3", "committed")]
    assert len(replay_all(server)) == 5
    assert "new --prefix" in server.cli(*APPEND, "-", input="".join(LINES[1:]), check=1).stderr


def test_slow_rerun_waits_for_the_stored_batch(server):
    server.cli(*APPEND, "-", input="".join(LINES), check=0)
    with live_append(server) as process:
        process.stdin.write(LINES[0].encode())
        assert not select.select([process.stdout], [], [], 2.5)[0]
        receipt = send(process, "".join(LINES[1:]))
    assert (receipt["status"], receipt["events"]) == ("duplicate", 5)


def test_signal_while_the_server_is_down_names_the_unsent_lines(server):
    with live_append(server) as process:
        send(process, LINES[0])
        server.stop()
        process.stdin.write(LINES[1].encode())
        process.send_signal(signal.SIGTERM)
        assert process.wait(60) == 1  # before the retries end
        assert b"events from line 2 on have no receipt" in process.stderr.read()


def test_every_encoding_gives_the_same_batch(server, workdir):
    events = [event(n, key="Größe 😀") for n in range(3)]
    server.cli(*APPEND, "-", input=json.dumps(events), check=0)
    pretty = "\n".join(json.dumps(e, indent=2, ensure_ascii=False) for e in events).replace("\n", "\r\n")
    for content in (pretty.encode(), pretty.encode("utf-8-sig"), pretty.encode("utf-16"),
                    gzip.compress(pretty.encode())):
        (workdir / "events").write_bytes(content)
        assert json.loads(server.cli(*APPEND, workdir / "events", check=0).stdout)["status"] == "duplicate"


def test_nothing_of_a_damaged_compressed_file_is_stored(server, workdir):
    whole = gzip.compress("".join(json.dumps(event(n)) + "\n" for n in range(3000)).encode(), compresslevel=0)
    for content, cause in (whole.replace(b'"n": 7}', b'"n": 8}'), "damaged"), (whole[:-9], "truncated"):
        (workdir / "events.gz").write_bytes(content)
        assert cause in server.cli(*APPEND, workdir / "events.gz", check=1).stderr
    assert replay_all(server) == []


def test_pretty_printed_head_and_receipts(server, workdir):
    output = server.cli(*APPEND, "--batch-events", "2", "-", input="".join(LINES), check=0).stdout
    receipts = [json.loads(line) for line in output.splitlines()]
    head = json.loads(server.cli("head", "--json", check=0).stdout)
    (workdir / "head").write_text(json.dumps(head, indent=2), "utf-16")
    for exit_code in (0, 3):
        (workdir / "receipts").write_text(json.dumps(receipts, indent=2), "utf-16")
        server.cli("verify", "--head", workdir / "head", "--receipt", workdir / "receipts", check=exit_code)
        receipts[-1]["batch_digest"] = "0" * 64


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_settings_and_secret_files(workdir, encoding):
    settings = {"token_file": "token", "clickhouse_url": "http://127.0.0.1:1", "clickhouse_user": "u",
                "clickhouse_password_file": "password", "partial_upload_retention_ms": "24h"}
    for name, text in {"settings": json.dumps(settings), "token": "secret", "password": "correct horse"}.items():
        (workdir / name).write_text(text + "\r\n", encoding)
    check = ("serve", "--config", workdir / "settings", "--print-config")
    assert json.loads(tallyman(*check).stdout)["partial_upload_retention_ms"]["value"] == 86_400_000
    (workdir / "password").write_text("two\nlines", encoding)
    assert f"clickhouse_password_file {workdir}/password: the password must be one line" in tallyman(*check).stderr


def test_commands_find_the_server_through_its_settings(server, workdir):
    settings = workdir / "settings.json"
    settings.write_text('{"data": "data", "token_file": "not needed by clients"}')
    for command in (["status", "--timeout", "2m"], ["streams"], ["verify"], ["backup", workdir / "copy"]):
        result = tallyman(*command, "--config", settings, cwd="/")
        assert result.returncode == 0, result.stderr
    lost = tallyman("status", "--config", settings, "--data", workdir)
    assert lost.returncode == 1 and "--data, --config or TALLYMAN_DATA" in lost.stderr
    assert tallyman("status", "--config", workdir / "missing").returncode == 2


@pytest.mark.parametrize("text", ['"tms_hidden"', "TALLYMAN_TOKEN=tms_hidden"])
def test_a_wrapped_service_key_is_refused_before_any_request(workdir, text):
    (workdir / "key").write_text(text + "\n")
    result = tallyman("status", "--url", "http://127.0.0.1:1", "--token-file", str(workdir / "key"), "--retry", "0")
    assert result.returncode == 2 and "write the key alone" in result.stderr and "hidden" not in result.stderr


def test_times_with_an_offset_are_stored_in_utc(server):
    times = {"2024-03-09T08:15:00+00:00": "2024-03-09T08:15:00Z", "2024-03-09T08:15:00Z": "2024-03-09T08:15:00Z",
             "2024-03-01T00:15:00.120+01:00": "2024-02-29T23:15:00.120Z",
             "1969-12-31T23:59:59.123456789-05:30": "1970-01-01T05:29:59.123456789Z",
             "1901-01-01T00:00:00.0+12:45": "1900-12-31T11:15:00.0Z",
             "2024-03-04 10:00:00Z": "2024-03-04T10:00:00Z", "2024-03-04 10:00:00.25Z": "2024-03-04T10:00:00.25Z",
             "2024-03-09 09:15:00+01": "2024-03-09T08:15:00Z", "2024-03-09T09:15:00.5-0130": "2024-03-09T10:45:00.5Z"}
    text = "".join(json.dumps(event(occurred_at=time, payload={"occurred_at": time})) + "\n" for time in times)
    for status in "committed", "duplicate":
        assert json.loads(server.cli(*APPEND, "-", input=text, check=0).stdout)["status"] == status
    assert {e["payload"]["occurred_at"]: e["occurred_at"] for e in replay_all(server)} == times
    for time in ("2024-03-09T08:15:00", "2024-03-09", "2024-03-09T08:15:00+24:00", "2024-02-30T08:15:00+01:00",
                 "9999-12-31T23:30:00-01:00", "2024-03-09T08:15:00.1234567890+01:00"):
        refused = server.cli("append", "--source", "s", "--prefix", "q", "-", check=1,
                             input=json.dumps(event(occurred_at=time)))
        assert "occurred_at" in refused.stderr, time

"""`tallyman put` and `resume` keep several small files in flight."""
import json
import signal
import threading

import pytest
from fake_tus import FakeTus, Instead, text
from put_sender import Sender, receipts
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.no_engine


@pytest.fixture
def sender(workdir):
    return Sender(workdir)


def small_files(sender, count):
    return [sender.file(f"f{n:03}", b"x" * (n + 1)) for n in range(count)]


@pytest.mark.parametrize("command", ["put", "resume"])
def test_eight_are_in_flight_and_receipts_stay_in_order(sender, command):
    files, all_arrived, answered = small_files(sender, 9), threading.Barrier(8), threading.Event()

    def hold(request):
        size = request.headers["content-length"] if request.method == "PATCH" else "1"
        if size != "1":
            all_arrived.wait(HANG_SECONDS)
        if size == "2":
            answered.wait(HANG_SECONDS)
        if size == "9":
            answered.set()

    with FakeTus() as fake:
        if command == "resume":
            fake.faults.extend([("POST", Instead(500, text("ERR_INTERNAL")))] * 100)
            assert sender.put(fake, "--retry", "0", *files).returncode == 1
            fake.faults.clear()
            fake.requests.clear()
        fake.before_body = hold
        result = sender.put(fake, *files) if command == "put" else sender.run("resume")
    assert result.returncode == 0 and [r["size_bytes"] for r in receipts(result)] == list(range(1, 10))
    assert sorted(fake.log()) == ["PATCH"] * 9 + ["POST"] * 9 and sender.left() == []
    assert not any(request.headers.get("expect") for request in fake.requests)


def test_a_refusal_is_repeated_alone_and_uses_no_retry(sender):
    files = small_files(sender, 30)
    busy = Instead(503, text("ERR_TOO_MANY_UPLOADS"), [("Retry-After", "3600")])
    with FakeTus() as fake:
        fake.before_body = lambda request: len(fake.requests) == 2 and fake.faults.append(("PATCH", busy))
        result = sender.put(fake, "--retry", "0", *files)
    assert result.returncode == 0 and [r["size_bytes"] for r in receipts(result)] == list(range(1, 31))
    assert (len(fake.uploads), fake.log().count("PATCH"), sender.left()) == (30, 31, [])


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
@pytest.mark.parametrize("again", ["put", "resume"])
def test_an_interrupted_command_sends_no_file_twice(sender, number, again):
    files, stalled, go = small_files(sender, 20), threading.Event(), threading.Event()

    def hold(request):
        if request.headers.get("content-length") == "3":
            stalled.set()
            go.wait(HANG_SECONDS)

    with FakeTus() as fake:
        fake.before_body = hold
        with sender.start("put", "--project", "demo", *fake.options, *files) as process:
            wait_for(lambda: stalled.is_set() and len(fake.accepted) == 9)
            process.send_signal(number)
            process.communicate(timeout=HANG_SECONDS)
        go.set()
        wait_for(lambda: len(fake.accepted) == 10)
        result = sender.put(fake, *files) if again == "put" else sender.run("resume")
    assert process.returncode != 0 and result.returncode == 0, result.stderr
    assert sorted(len(upload.data) for upload in fake.accepted) == list(range(1, 21)) and sender.left() == []


@pytest.mark.parametrize("spelling", ["{0}/./{1}", "{0}/folder/../{1}", "{0}/link/{1}", "{0}//{1}"])
def test_a_repeated_command_may_spell_its_paths_differently(sender, spelling):
    files = small_files(sender, 3)
    (sender.path / "folder").mkdir()
    (sender.path / "link").symlink_to(".")
    with FakeTus() as fake:
        fake.faults.append(("POST", Instead(500, text("ERR_INTERNAL"))))
        assert sender.put(fake, "--retry", "0", *files).returncode == 1 and len(fake.accepted) == 2
        result = sender.put(fake, *(spelling.format(file.parent, file.name) for file in files))
    assert result.returncode == 0, result.stderr
    assert sorted(len(upload.data) for upload in fake.accepted) == [1, 2, 3] and sender.left() == []


def test_failures_keep_their_place_and_a_repeated_file_is_sent_once(sender):
    files = small_files(sender, 6)
    (sender.path / "latest").symlink_to("gone")
    listed = [*files[:3], files[2], sender.path / "latest", sender.file("large", bytes(2**20)), *files[3:]]
    with FakeTus() as fake:
        result = sender.put(fake, "--json", *listed)
        assert b"without operands" not in sender.run("resume").stderr
    lines = receipts(result)
    assert result.returncode == 1 and [line["file"] for line in lines] == list(map(str, listed))
    assert "link without a target" in lines[4]["error"]["message"] and lines[2] == lines[3]
    assert len(fake.uploads) == 7


def test_a_server_that_takes_one_upload_at_a_time_gets_every_file(make_server, sender):
    server = make_server("--uploads-max", "1", "--no-deliver")
    (sender.path / "destination").mkdir()
    server.cli("project", "create", "demo", "--directory", str(sender.path / "destination"), check=0)
    files = small_files(sender, 40)
    sender.env.pop("TALLYMAN_TOKEN")
    result = sender.run("put", "demo", "--data", server.data, "--json", *files)
    assert result.returncode == 0, result.stderr
    assert [json.loads(line)["receipt"]["size_bytes"] for line in result.stdout.splitlines()] == list(range(1, 41))
    assert len(list((server.data / "uploads").glob("*.info"))) == 40

"""`tallyman put` of many files, folders and standard input."""
import json
import os
import signal

import pytest

from conftest import tallyman
from fake_tus import FakeTus, Instead, Stall, Tweak
from put_sender import Sender, receipts
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.no_engine


@pytest.fixture
def sender(workdir):
    return Sender(workdir)


def interrupt_third_of_six(sender, fake, number=signal.SIGKILL, options=()):
    """The files are large, so that they go one at a time."""
    files = [sender.file(f"f{n}", (b"content %d" % n).ljust(2**20)) for n in range(6)]
    fake.faults = [("PATCH", Tweak(lambda reply: reply))] * 2 + [("PATCH", Stall(2))]
    with sender.start("put", "--project", "demo", *fake.options, *options, *files) as process:
        try:
            wait_for(lambda: any(len(upload.data) == 2 for upload in list(fake.uploads.values())))
        finally:
            process.send_signal(number)
        return files, process.communicate(timeout=HANG_SECONDS)[1]


def assert_each_stored_once(sender, fake, files):
    assert sorted(bytes(upload.data) for upload in fake.accepted) == sorted(file.read_bytes() for file in files)
    assert sender.left() == []


def test_resume_finishes_the_list(sender):
    with FakeTus() as fake:
        files, message = interrupt_third_of_six(sender, fake, signal.SIGTERM)
        assert b"4 of 6 files were not uploaded" in message
        assert b"files still to upload: 3" in sender.run("resume", files[2]).stderr
        result = sender.run("resume", cwd="/")
    assert (result.returncode, len(receipts(result))) == (0, 3)
    assert_each_stored_once(sender, fake, files)


@pytest.mark.parametrize("expired", [False, True])
def test_resume_keeps_the_metadata(sender, expired):
    with FakeTus() as fake:
        files, _ = interrupt_third_of_six(sender, fake, options=["--meta", "user=Zoë", "--meta", "note=a=b, c"])
        if expired:
            fake.uploads.popitem()
        assert sender.run("resume").returncode == 0
    assert_each_stored_once(sender, fake, files)
    assert [(u.metadata["user"].decode(), u.metadata["note"]) for u in fake.accepted] == [("Zoë", b"a=b, c")] * 6


def test_other_metadata_makes_another_upload(sender):
    with FakeTus() as fake:
        files, _ = interrupt_third_of_six(sender, fake, options=["--meta=user=1"])
        assert sender.put(fake, "--meta=user=2", *files).returncode == 0
        assert sender.put(fake, "--meta=user=1", *files).returncode == 0
    assert sorted(upload.metadata["user"] for upload in fake.accepted) == [b"1"] * 6 + [b"2"] * 6
    assert sender.left() == []


def test_invalid_metadata_is_refused_before_any_upload(sender):
    with FakeTus() as fake:
        for pairs, cause in [(["user"], b"KEY=VALUE"), (["=1"], b"KEY=VALUE"), (["a,b=1"], b"visible ASCII"),
                             (["a\nb=1"], b"visible ASCII"), (["é=1"], b"visible ASCII"), (["project=x"], b"reserved"),
                             (["a=1", "a=2"], b"twice"), (["abc=" + "x" * 4605, "b="], b"exceed 6144")]:
            result = sender.put(fake, *(f"--meta={pair}" for pair in pairs), sender.file("f"))
            assert result.returncode == 2 and cause in result.stderr
    assert not fake.uploads


def test_resume_restarts_an_expired_upload(sender):
    with FakeTus() as fake:
        files, _ = interrupt_third_of_six(sender, fake)
        fake.uploads.popitem()
        assert sender.run("resume").returncode == 0
    assert_each_stored_once(sender, fake, files)


def test_repeating_the_command_sends_nothing_twice(sender):
    with FakeTus() as fake:
        files, _ = interrupt_third_of_six(sender, fake)
        files.append(sender.file("matched by the glob since"))
        result = sender.put(fake, *files)
    assert result.returncode == 0 and receipts(result) == [upload.receipt for upload in fake.accepted]
    assert_each_stored_once(sender, fake, files)


def test_file_that_changed_since_its_receipt_is_sent_again(sender):
    with FakeTus() as fake:
        files, _ = interrupt_third_of_six(sender, fake)
        files[0].write_bytes(b"content X".ljust(2**20))
        assert sender.put(fake, *files).returncode == 0
    assert len(fake.accepted) == 7 and fake.accepted[3].data.rstrip() == b"content X"


def test_resume_sends_a_file_that_changed_since_its_receipt(sender):
    with FakeTus() as fake:
        files, _ = interrupt_third_of_six(sender, fake)
        files[0].write_bytes(b"content X".ljust(2**20))
        files[1].touch()
        assert sender.run("resume").returncode == 0
    assert len(fake.accepted) == 7 and fake.accepted[6].data.rstrip() == b"content X" and sender.left() == []


def test_resume_keeps_waiting_for_a_changed_file_that_it_could_not_send(sender):
    with FakeTus() as fake:
        files, _ = interrupt_third_of_six(sender, fake)
        files[0].write_bytes(b"content X")
        fake.faults = [("POST", Tweak(lambda reply: reply))] * 3 + [("POST", Instead(507))]
        assert sender.run("resume").returncode == 1 and len(fake.accepted) == 6
        assert sender.run("resume").returncode == 0
    assert fake.accepted[-1].data == b"content X" and sender.left() == []


def meanwhile(action):
    def change(reply):
        action()
        return reply
    return Tweak(change)


def rewrite_keeping_the_time(file):
    before = file.stat()
    file.write_bytes(b"xyz")
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))


@pytest.mark.parametrize("change, code", [(lambda file: file.write_bytes(b"abcdef"), 1),
                                          (lambda file: os.utime(file, (1, 1)), 0), (os.unlink, 0)])
def test_file_that_changes_during_its_upload_fails(sender, change, code):
    file = sender.file()
    with FakeTus(None, [("PATCH", meanwhile(lambda: change(file)))]) as fake:
        result = sender.put(fake, file)
    assert (result.returncode, len(receipts(result))) == (code, 1 - code)


def test_verified_fails_for_files_that_change_while_it_waits(sender, server, workdir):
    files = [sender.file(name) for name in "abc"]
    server.cli("sinks", "pause", check=0)
    with sender.start("put", "--project", "demo", "--url", server.url, "--verified", "--json", *files) as process:
        try:
            assert b"; waiting" in process.stderr.readline()
            rewrite_keeping_the_time(files[0])
            server.cli("sinks", "resume", check=0)
            lines = [json.loads(line) for line in process.communicate(timeout=HANG_SECONDS)[0].splitlines()]
        finally:
            process.kill()
    assert process.returncode == 1 and [line.get("error", {}).get("code") for line in lines] == ["file", None, None]
    result = sender.run("resume")
    (receipt,) = receipts(result)
    assert (workdir / "out" / receipt["object_id"] / "a").read_bytes() == b"xyz"
    assert result.returncode == 0 and sender.left() == []


def test_verified_fails_for_a_file_that_changes_while_it_waits_for_the_next(sender):
    first, second = sender.file("a"), sender.file("b")
    with FakeTus() as fake:
        verified = Instead(200, b'{"delivery":{"state":"verified"}}')
        pending = Instead(200, b'{"delivery":{"state":"pending"}}')
        fake.faults = [("GET", verified)] + [("GET", pending)] * 1000
        with sender.start("put", "--project", "demo", *fake.options, "--verified", first, second) as process:
            try:
                assert b"; waiting" in process.stderr.readline()
                first.write_bytes(b"xyz")
                fake.faults = [("GET", verified)] * 2
                message = process.communicate(timeout=HANG_SECONDS)[1]
            finally:
                process.kill()
        assert process.returncode == 1 and b"/a: the file changed after it was read" in message
        assert sender.run("resume").returncode == 0
    assert [upload.data for upload in fake.accepted] == [b"abc", b"abc", b"xyz"] and sender.left() == []


def test_resume_reports_a_missing_file_and_a_damaged_state(sender):
    with FakeTus() as fake:
        files, _ = interrupt_third_of_six(sender, fake)
        files[4].unlink()
        result = sender.run("resume")
        assert result.returncode == 1 and b"f4: No such file" in result.stderr and len(fake.accepted) == 5
        (sender.sessions / "folders.sqlite").write_bytes(b"\1" * 300)
        result = sender.run("resume")
        assert result.returncode == 1 and b"repeat any put that was not finished" in result.stderr
        assert sender.run("resume").returncode == 0 and sender.left() == []


def test_wrong_project_leaves_nothing_to_resume(sender):
    with FakeTus(None, [("POST", Instead(404))] * 3) as fake:
        assert sender.put(fake, sender.file("a"), sender.file("b")).returncode == 1
    assert sender.left() == []


def test_folder(sender, workdir):
    (workdir / "sub" / "empty").mkdir(parents=True)
    names = [".hidden", "a\nb", "sub/z", "z"]
    files = [sender.file(name, name.encode()) for name in names]
    (workdir / "sub" / "loop").symlink_to(workdir)
    os.mkfifo(workdir / "pipe")
    with FakeTus() as fake:
        result = sender.put(fake, f"{workdir}/")
        assert b"contains no files" in sender.put(fake, workdir / "sub" / "empty").stderr
        assert sender.put(fake, workdir, "--filename", "x").returncode == 2
    assert result.returncode == 0 and b"pipe: skipped: " in result.stderr and b"skipped 1 link" in result.stderr
    uploads = [fake.uploads[receipt["object_id"]] for receipt in receipts(result)]
    assert [upload.metadata["filename"].decode() for upload in uploads] == names
    assert_each_stored_once(sender, fake, files)


def test_standard_input_survives_a_failure(sender):
    text = "line\r\n" * 30_000
    with FakeTus(None, [("PATCH", Instead(403))]) as fake:
        result = tallyman("put", "-", "--filename", "dump.sql", "--project", "demo", *fake.options,
                          "--session", sender.sessions, input=text)
        assert result.returncode == 1 and "standard input is kept in" in result.stderr
        assert sender.run("resume").returncode == 0
    assert [(u.metadata["filename"], u.data) for u in fake.accepted] == [(b"dump.sql", text.encode())]
    assert sender.left() == []


def test_an_empty_pipe_gets_no_receipt_but_an_empty_file_does(sender):
    with FakeTus() as fake:
        result = tallyman("put", "-", "--verified", "--project", "demo", *fake.options, "--session", sender.sessions,
                          input="")
        assert (result.returncode, result.stdout) == (1, "") and "standard input is empty" in result.stderr
        assert fake.accepted == [] and sender.left() == []
        assert sender.put(fake, sender.file("empty.txt", b"")).returncode == 0
    assert [upload.data for upload in fake.accepted] == [b""]


def test_size_limit_is_checked_before_reading_everything(sender, make_server, workdir):
    server = make_server("--upload-bytes-max", "1MiB")
    (workdir / "out").mkdir()
    server.cli("project", "create", "demo", "--no-require-key", "--directory", workdir / "out", check=0)
    put = ("put", "--project", "demo", "--session", sender.sessions)
    huge = sender.file()
    os.truncate(huge, 1 << 30)
    with huge.open("rb") as stream:
        for operand in (huge, "-"):
            assert "server's limit of 1048576 bytes" in server.cli(*put, operand, stdin=stream, check=1).stderr
        assert stream.tell() <= 1 << 25
    assert json.loads(server.cli(*put, "-", input="abc", check=0).stdout)["size_bytes"] == 3
    assert sender.left() == []


@pytest.mark.parametrize("glob", [False, True])
@pytest.mark.parametrize("repaired", [False, True])
def test_bad_file_in_a_folder_duplicates_nothing(sender, workdir, glob, repaired):
    folder = workdir / "scans"
    folder.mkdir()
    files = [sender.file("scans/a.txt", b"a")]
    (folder / "b.txt").symlink_to("nowhere")
    with FakeTus() as fake:
        def put():
            return sender.put(fake, "--follow-links", *(sorted(folder.iterdir()) if glob else [folder])).returncode

        assert [put(), put()] == [1, 1]
        (folder / "b.txt").unlink()
        assert sender.run("resume").returncode == 1
        if repaired:
            files.append(sender.file("scans/b.txt", b"b"))
        assert put() == 0
    assert_each_stored_once(sender, fake, files)


@pytest.mark.parametrize("piped", [False, True])
def test_resume_finishes_a_put_that_never_reached_the_server(sender, workdir, piped):
    file = sender.file()
    for _ in range(2):
        result = tallyman("put", "-" if piped else file, "--filename", "db.sql", "--project", "demo", "--data", workdir,
                          "--session", sender.sessions, "--json", input="abc")
        assert result.returncode == 1 and json.loads(result.stdout)["error"]["code"] == "failed"
    assert sender.run("resume").returncode == 1
    with FakeTus(workdir) as fake:
        assert sender.run("resume").returncode == 0
    assert fake.accepted[0].metadata["filename"] == b"db.sql"
    assert_each_stored_once(sender, fake, [file])


def test_resume_reports_input_that_no_command_lists(sender):
    sender.sessions.mkdir(parents=True)
    kept = sender.sessions / "tallyman-stdin-0123456789abcdef"
    kept.write_text("dump")
    result = sender.run("resume")
    assert result.returncode == 1 and bytes(kept) in result.stderr
    with FakeTus() as fake:
        assert sender.put(fake, kept).returncode == 0
    assert sender.left() == []


def test_changed_file_leaves_no_session_behind(sender):
    with FakeTus() as fake:
        files, _ = interrupt_third_of_six(sender, fake)
        files[2].write_bytes(b"changed")
        assert sender.run("resume").returncode == 0
    assert_each_stored_once(sender, fake, files)


def test_resume_recognizes_a_name_that_is_not_utf8(sender):
    file = sender.file("caf\udce9.txt")
    with FakeTus(None, [("PATCH", Instead(403))]) as fake:
        assert b"the name is not UTF-8" in sender.put(fake, file).stderr
        assert sender.run("resume").returncode == 0
    assert_each_stored_once(sender, fake, [file])


@pytest.fixture
def server(make_server, workdir):
    server = make_server()
    (workdir / "out").mkdir()
    server.cli("project", "create", "demo", "--no-require-key", "--directory", workdir / "out", check=0)
    return server


def test_unusual_names_are_delivered_and_shown_safely(sender, server, workdir):
    files = [sender.file("caf\udce9.txt"), sender.file("a\u202eb\u2067.txt")]
    result = sender.run("put", "--project", "demo", "--url", server.url, "--verified", *files)
    latin, reordered = (receipt["object_id"] for receipt in receipts(result))
    assert (workdir / "out" / latin / "caf_.txt").read_bytes() == b"abc"
    assert "a???b???.txt (project" in server.cli("artifact", reordered, check=0).stdout
    assert sender.left() == []


def test_verified_withholds_receipts_until_delivery(sender, server, workdir):
    files = [sender.file(name, name.encode()) for name in "ab"]
    server.cli("sinks", "pause", check=0)
    with sender.start("put", "--project", "demo", "--url", server.url, "--verified", *files) as process:
        try:
            assert b"its delivery is pending; waiting, because deliveries are paused" in process.stderr.readline()
        finally:
            process.terminate()
        printed, message = process.communicate(timeout=HANG_SECONDS)
    assert (printed, process.returncode) == (b"", 1) and b"partial upload" not in message
    assert len(sender.partial()) == 2
    with sender.start("resume") as process:
        try:
            assert b"; waiting" in process.stderr.readline()
            server.cli("sinks", "resume", check=0)
            printed = process.communicate(timeout=HANG_SECONDS)[0]
        finally:
            process.kill()
    ids = [json.loads(line)["object_id"] for line in printed.splitlines()]
    assert [(workdir / "out" / id / name).read_text() for id, name in zip(ids, "ab", strict=True)] == ["a", "b"]
    assert process.returncode == 0 and sender.left() == [] and len(list((workdir / "out").glob("*/[ab]"))) == 2


@pytest.mark.parametrize("hold, cause", [({"error": "check the secret key"}, b"check the secret key"),
                                         ({}, b"it is held because another delivery failed")])
def test_verified_names_the_cause_of_a_hold(sender, hold, cause):
    held = Instead(200, json.dumps({"delivery": {"state": "pending", "hold": hold}}).encode())
    verified = Instead(200, b'{"delivery":{"state":"verified"}}')
    with FakeTus(None, [("GET", held)] * 5 + [("GET", verified)]) as fake:
        result = sender.put(fake, sender.file(), "--verified")
    assert result.returncode == 0 and b"pending: " + cause in result.stderr


def test_verified_fails_for_a_parked_delivery(sender):
    parked = Instead(200, b'{"delivery":{"state":"parked","error":"no such bucket"}}')
    with FakeTus(None, [("GET", parked), ("GET", Instead(410, b'{"record":{}}'))]) as fake:
        result = sender.put(fake, sender.file(), "--verified")
        assert (result.returncode, result.stdout) == (1, b"") and b"parked: no such bucket" in result.stderr
        assert receipts(sender.run("resume")) == [upload.receipt for upload in fake.accepted]
    assert len(fake.accepted) == 1 and sender.left() == []


def test_different_files_with_one_name_cause_a_warning(sender):
    for box in "a", "b":
        (sender.path / "scans" / box).mkdir(parents=True)
        for page in "1", "2":
            sender.file(f"scans/{box}/{page}")
    with FakeTus() as fake:
        for operands, count in [("scans/a scans/b", 1), ("scans/a/1 scans/b/1", 1), ("scans", 0),
                                ("scans/a scans/a/1", 0)]:
            result = sender.put(fake, *operands.split(), cwd=sender.path)
            assert (result.returncode, result.stderr.count(b"`tallyman put PARENT`")) == (0, count), result.stderr


def test_commands_share_a_session_directory(sender):
    files = [sender.file(f"f{n}", b"%d" % n) for n in range(8)]
    with FakeTus() as fake:
        commands = [sender.start("put", "demo", *fake.options, file) for file in files]
        messages = [command.communicate(timeout=HANG_SECONDS)[1] for command in commands]
    assert [message.count(b"\n") for message in messages] == [1] * 8, messages
    assert_each_stored_once(sender, fake, files)

"""`tallyman put` of many files, folders and standard input."""
import json
import os
import signal

import pytest

from conftest import tallyman
from fake_tus import FakeTus, Instead, Stall, Tweak
from test_put import Sender, receipts, until

pytestmark = pytest.mark.no_engine


@pytest.fixture
def sender(workdir):
    return Sender(workdir)


def interrupt_third_of_six(sender, fake, number=signal.SIGKILL):
    files = [sender.file(f"f{n}", b"content %d" % n) for n in range(6)]
    fake.faults = [("PATCH", Tweak(lambda reply: reply))] * 2 + [("PATCH", Stall(2))]
    with sender.start("put", "--project", "demo", *fake.options, *files) as process:
        try:
            until(lambda: any(len(upload.data) == 2 for upload in list(fake.uploads.values())), process)
        finally:
            process.send_signal(number)
        return files, process.communicate(timeout=30)[1]


def assert_each_stored_once(sender, fake, files):
    assert [bytes(upload.data) for upload in fake.accepted] == [file.read_bytes() for file in files]
    assert sender.left() == []


def test_resume_finishes_the_list(sender):
    with FakeTus() as fake:
        files, message = interrupt_third_of_six(sender, fake, signal.SIGTERM)
        assert b"4 of 6 files were not uploaded" in message
        assert b"files still to upload: 3" in sender.run("resume", files[2]).stderr
        result = sender.run("resume", cwd="/")
    assert (result.returncode, len(receipts(result))) == (0, 3)
    assert_each_stored_once(sender, fake, files)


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
        files[0].write_bytes(b"content X")
        assert sender.put(fake, *files).returncode == 0
    assert len(fake.accepted) == 7 and fake.accepted[3].data == b"content X"


def test_resume_reports_a_missing_file_and_a_damaged_list(sender):
    with FakeTus() as fake:
        files, _ = interrupt_third_of_six(sender, fake)
        files[4].unlink()
        result = sender.run("resume")
        assert result.returncode == 1 and b"f4: No such file" in result.stderr and len(fake.accepted) == 5
        (saved,) = sender.sessions.glob("*.list")
        saved.write_bytes(saved.read_bytes()[:-1])
        assert b"cannot read this list" in sender.run("resume").stderr
        saved.unlink()
        assert sender.run("resume").returncode == 0 and sender.left() == []


def test_wrong_project_leaves_nothing_to_resume(sender):
    with FakeTus(None, [("POST", Instead(404))] * 2) as fake:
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
    assert result.returncode == 0 and result.stderr.count(b": skipped: ") == 2
    assert [upload.metadata["filename"].decode() for upload in fake.accepted] == names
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


def test_size_limit_is_checked_before_reading_everything(sender, make_server, workdir):
    server = make_server("--upload-bytes-max", "1MiB")
    (workdir / "out").mkdir()
    server.cli("project", "create", "demo", "--directory", workdir / "out", check=0)
    put = ("put", "--project", "demo", "--session", sender.sessions)
    huge = sender.file()
    os.truncate(huge, 1 << 30)
    with huge.open("rb") as stream:
        for operand in (huge, "-"):
            assert "server's limit of 1048576 bytes" in server.cli(*put, operand, stdin=stream, check=1).stderr
        assert stream.tell() <= 1 << 25
    assert json.loads(server.cli(*put, "-", input="abc", check=0).stdout)["size_bytes"] == 3
    assert sender.left() == []

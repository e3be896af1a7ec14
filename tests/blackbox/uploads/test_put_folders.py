"""Repeating `tallyman put` on a folder stores each file once."""
import contextlib
import json
import os
import shutil
import threading

import pytest
from fake_tus import FakeTus, Instead, Lost, text
from put_sender import Sender, receipts
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.no_engine


@pytest.fixture
def sender(workdir):
    (workdir / "scans" / "sub").mkdir(parents=True)
    sender = Sender(workdir)
    for name, content in ("a", b"a"), ("empty", b""), ("sub/z", b"z"):
        sender.file(f"scans/{name}", content)
    return sender


@pytest.fixture
def scans(sender):
    return sender.path / "scans"


def names(fake):
    return sorted(upload.metadata["filename"].decode() for upload in fake.accepted)


def recorded(sender):
    return [name.decode() for name, in sender.in_records("SELECT name FROM files ORDER BY name")]


def test_a_repeat_sends_only_new_and_changed_files(sender, scans):
    with FakeTus() as fake:
        first = receipts(sender.put(fake, scans))
        fake.requests.clear()
        again = sender.put(fake, "./scans/", cwd=sender.path)
        assert (again.returncode, receipts(again), fake.log()) == (0, first, ["POST"])
        assert b"skipped 3 of 3 files" in again.stderr
        before = (scans / "a").stat()
        (scans / "a").write_bytes(b"A")
        os.utime(scans / "a", ns=(before.st_atime_ns, before.st_mtime_ns))
        os.utime(scans / "sub" / "z", (1, 1))
        sender.file("scans/new", b"new")
        result = sender.put(fake, "--json", scans)
    lines = receipts(result)
    assert [line["file"] for line in lines] == [str(scans / name) for name in ("a", "empty", "new", "sub/z")]
    assert [line["receipt"] in first for line in lines] == [False, True, False, True]
    assert names(fake) == ["a", "a", "empty", "new", "sub/z"] and b"skipped 2 of 4" in result.stderr
    assert sender.left() == []


def test_an_unchanged_file_is_not_read(sender, scans):
    with FakeTus() as fake:
        wait_for(lambda: sender.put(fake, scans).returncode == 0
                 and not sender.in_records("SELECT 1 FROM files WHERE stamp = ''"))
        os.utime(scans / "a", (0, (scans / "a").stat().st_mtime))  # only its ctime changes
        sender.in_records("UPDATE files SET checksum = 'blake3:0'")
        sender.put(fake, scans)
    assert names(fake) == ["a", "a", "empty", "sub/z"]


def test_another_target_has_its_own_records(sender, scans):
    with FakeTus() as fake, FakeTus() as other:
        for _ in range(2):
            for server, options in ((fake, []), (other, []), (fake, ["--meta=a=1"]),
                                    (fake, ["--session", sender.path / "second"])):
                assert sender.put(server, *options, scans).returncode == 0
            assert sender.run("put", "second", *fake.options, scans).returncode == 0
        assert (len(fake.accepted), len(other.accepted)) == (12, 3)
        assert sender.put(fake, scans / "a").returncode == 0 and len(fake.accepted) == 13


def test_a_file_that_is_named_in_two_ways_is_sent_once(sender, scans):
    with FakeTus() as fake:
        assert sender.put(fake, "sub/z", "a", "./a", cwd=scans).returncode == 0
        assert names(fake) == ["a", "z"]
    with FakeTus() as fake:
        for _ in range(2):
            assert len(receipts(sender.put(fake, "scans/sub", "scans", "./scans/a", cwd=sender.path))) == 5
        assert names(fake) == ["a", "empty", "sub/z", "z"]


def test_two_commands_at_once_store_nothing_twice(sender, scans):
    go = threading.Event()
    with FakeTus() as fake, contextlib.ExitStack() as stack:
        stack.callback(go.set)
        fake.before_body = lambda request: go.wait(HANG_SECONDS)
        first = stack.enter_context(sender.start("put", "demo", *fake.options, scans))
        wait_for(lambda: fake.requests)
        second = stack.enter_context(sender.start("put", "demo", *fake.options, scans))
        assert b"waiting for another command" in second.stderr.readline()
        assert b"another tallyman is working on it" in sender.run("resume").stderr
        fake.before_body = None
        assert sender.put(fake, scans / "sub").returncode == 0  # another folder does not wait
        go.set()
        printed = [process.communicate(timeout=HANG_SECONDS)[0] for process in (first, second)]
    assert (first.returncode, second.returncode) == (0, 0) and names(fake) == ["a", "empty", "sub/z", "z"]
    assert [json.loads(line) for line in printed[0].splitlines()] == list(map(json.loads, printed[1].splitlines()))


@pytest.mark.parametrize("fault", ["lost", "kill and repeat", "kill and resume"])
@pytest.mark.parametrize("number", range(1, 8))
def test_a_fault_at_any_request_stores_each_file_once(sender, scans, fault, number):
    started, counting, seen = threading.Event(), threading.Lock(), []

    def take_fault(method):
        with counting:
            seen.append(method)
            if len(seen) != number:
                return None
        if fault != "lost":
            started.wait(HANG_SECONDS)
            process.kill()
        return Lost()

    with FakeTus() as fake:
        fake.take_fault = take_fault
        with sender.start("put", "demo", *fake.options, scans) as process:
            started.set()
            process.communicate(timeout=HANG_SECONDS)
        assert process.returncode == (0 if fault == "lost" else -9)
        if fault == "kill and resume":
            assert sender.run("resume").returncode == 0 and len(fake.accepted) == 3
        for _ in range(2):
            assert len(receipts(sender.put(fake, scans))) == 3
    assert names(fake) == ["a", "empty", "sub/z"] and sender.left() == []


def test_resume_does_not_vouch_for_a_put_that_was_killed_while_it_compared(sender, scans):
    go = threading.Event()
    with FakeTus() as fake:
        sender.put(fake, scans)
        sender.file("scans/new")
        fake.requests.clear()
        fake.before_body = lambda request: go.wait(HANG_SECONDS)
        with sender.start("put", "demo", *fake.options, scans) as process:
            wait_for(lambda: fake.requests)
            process.kill()
        go.set()
        result = sender.run("resume")
        assert result.returncode == 1 and b"repeat it" in result.stderr
        assert sender.put(fake, scans).returncode == sender.run("resume").returncode == 0


def test_an_unreadable_folder_stops_no_other_file(sender, scans):
    (scans / "lost+found").mkdir(mode=0)
    command = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"] if os.geteuid() == 0 else []
    plain = sender.command
    sender.command = lambda *args: (command + plain(*args)[0], plain(*args)[1])
    with FakeTus() as fake:
        for _ in range(2):
            result = sender.put(fake, "--json", scans)
            assert result.returncode == 1 and b"lost+found: Permission denied" in result.stderr
            assert [line.get("error", {}).get("code") for line in receipts(result)] == [None] * 3 + ["file"]
    assert names(fake) == ["a", "empty", "sub/z"] and sender.left() == []


def test_a_file_that_always_fails_piles_up_no_state(sender, scans):
    (scans / "broken").symlink_to("nowhere")
    with FakeTus() as fake:
        for night in range(4):
            sender.file(f"scans/night-{night}")
            assert sender.put(fake, "--follow-links", scans).returncode == 1
        assert len(fake.accepted) == 7 and sender.left() == ["accepted", "wanted"]
        assert sender.put(fake, "--follow-links", "--exclude", "broken", scans).returncode == 0
    assert len(fake.accepted) == 7 and sender.left() == []


def test_records_go_with_their_files_but_not_with_an_absent_disk(sender, scans):
    with FakeTus() as fake:
        sender.put(fake, scans)
        for disk, code in (scans, 1), (scans / "sub", 0):
            disk.rename(sender.path / "away")
            disk.mkdir()
            assert sender.put(fake, scans).returncode == code
            (sender.path / "away").rename(disk)
            assert b"skipped 3 of 3" in sender.put(fake, scans).stderr
        (scans / "empty").unlink()
        shutil.rmtree(scans / "sub")
        sender.put(fake, scans)
        assert recorded(sender) == ["a", "sub/z"]
        sender.in_records("UPDATE files SET missing_since_day = missing_since_day - 401 WHERE missing_since_day")
        sender.put(fake, scans)
        assert recorded(sender) == ["a"]
        (scans / "a").rename(scans / "b")
        sender.in_records("UPDATE folders SET used_day = used_day - 401")
        sender.put(fake, scans.rename(sender.path / "moved"))
        assert recorded(sender) == ["b"]


def test_damaged_records_cost_a_second_copy(sender, scans):
    with FakeTus() as fake:
        sender.put(fake, scans)
        with (sender.sessions / "folders.sqlite").open("r+b") as records:
            records.seek(4096)
            records.write(b"\xff" * 20000)
        assert b"is damaged and was reset" in sender.put(fake, scans).stderr
        assert b"skipped 3 of 3" in sender.put(fake, scans).stderr and len(fake.accepted) == 6


def test_a_server_that_cannot_confirm_files_gets_only_the_new_ones(sender, scans):
    with FakeTus() as fake:
        sender.put(fake, scans)
        sender.file("scans/new")
        fake.faults = [("POST", Instead(405, text("ERR_METHOD_NOT_ALLOWED")))]
        result = sender.put(fake, "--json", scans)
    assert result.returncode == 1 and b"upgrade the server" in result.stderr and len(fake.accepted) == 4
    assert [line.get("error", {}).get("code") for line in receipts(result)] == ["failed", "failed", None, "failed"]


class Site:
    """A real server, which the sender reaches with a key that can only upload."""

    def __init__(self, server, sender, *options):
        self.server, self.sender = server, sender
        (sender.path / "out").mkdir()
        self.create(*options)

    def create(self, *options):
        self.server.cli("project", "create", "demo", "--directory", self.sender.path / "out", *options, check=0)
        key = self.server.cli("key", "create", "demo", "--name", "k", "--scopes", "artifacts:write", "--json", check=0)
        self.sender.env["TALLYMAN_TOKEN"] = json.loads(key.stdout)["token"]

    def put(self, *options, code=0):
        result = self.sender.run("put", "demo", "--url", self.server.url, *options, self.sender.path / "scans")
        assert result.returncode == code, result.stderr
        self.message = result.stderr
        return [receipt["object_id"] for receipt in receipts(result)]


def test_a_missing_key_is_reported_once(make_server, sender, scans):
    site = Site(make_server(), sender)
    token = sender.env.pop("TALLYMAN_TOKEN")
    for _ in range(2):  # before the folder has records, and after
        sender.env.pop("TALLYMAN_TOKEN", None)
        site.put(code=1)
        assert site.message.count(b"401") == 1 and b"3 of 3 files were not uploaded" in site.message
        sender.env["TALLYMAN_TOKEN"] = token
        assert len(site.put()) == 3
    assert len(list((site.server.data / "uploads").glob("*.info"))) == 3 and sender.left() == []


@pytest.mark.costly
def test_a_restored_server_gets_what_it_lacks(make_server, sender, scans):
    site = Site(make_server(), sender)
    kept = site.put("--verified")
    site.server.cli("backup", sender.path / "backup", check=0)
    sender.file("scans/x-deleted")
    sender.file("scans/y-lost")
    deleted, lost = site.put("--verified")[3:]
    site.server.cli("artifact", "delete", deleted, "--yes", check=0)
    assert site.put() == [*kept, lost] and b"was deleted" in site.message
    assert site.put("--verified", code=1) == [*kept, lost] and b"was deleted" in site.message
    site.server.cli("backup", sender.path / "backup", check=0)
    site.server.stop()
    shutil.rmtree(site.server.data)
    site.server.cli("restore", sender.path / "backup", "--number", "1", check=0)
    site.server.start()
    after = site.put()
    assert after[:3] == kept and after[-1] != lost and b"skipped 3 of 5" in site.message
    assert site.put() == after


@pytest.mark.costly
def test_a_recreated_project_gets_everything(make_server, sender):
    site = Site(make_server(), sender)
    old = site.put("--verified")
    site.server.cli("project", "delete", "demo", "--yes", check=0)
    wait_for(lambda: site.server.cli("project", "show", "demo").returncode != 0)
    site.create()
    new = site.put()
    assert len({*old, *new}) == 6 and site.put() == new


@pytest.mark.costly
def test_an_archived_file_stays_skipped(make_server, sender):
    site = Site(make_server(), sender, "--retention=1s", "--metadata-retention=1s", "--release-grace=1s")
    ids = site.put("--verified")
    site.server.cli("release", ",".join(ids), check=0)
    wait_for(lambda: all(site.server.get(f"/api/v1/receipts/{id}").status == 410 for id in ids))
    assert site.put() == site.put("--verified") == ids


def test_the_check_of_many_files_refuses_bad_requests(make_server, sender):
    server = Site(make_server(), sender, "--no-require-key").server

    def check(body):
        return server.request("POST", "/files/receipts", body=json.dumps(body).encode())

    assert check({"project": "demo", "object_ids": ["a" * 32] * 1000}).json == {"files": [{"state": "absent"}] * 1000}
    for body in ([], {"project": "demo"}, {"project": "other", "object_ids": []},
                 *({"project": "demo", "object_ids": ids} for ids in (1, [1], ["../x"], ["a" * 32] * 1001))):
        assert check(body).status == 400, body

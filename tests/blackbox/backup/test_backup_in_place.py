"""Bucket backups overwrite their local copies of the databases, and still refuse a directory that has lost data."""
import contextlib
import itertools
import os
import random
import sqlite3
import subprocess

import pytest
import tracer
from artifact_world import ENV
from backup_kit import Remote, append, upload
from conftest import BINARY
from mutation_client import Client, edit_database
from person_client import Persons, identify
from real_minio import S3Relay
from stored_text import holders
from waiting import HANG_SECONDS, wait_for

STORE, DELIVERY = "tallyman.sqlite", "delivery.sqlite"


def queued_events(path):
    with contextlib.closing(sqlite3.connect(f"file:{path}?mode=ro", uri=True)) as db:
        return db.execute("SELECT * FROM events ORDER BY id").fetchall()


class Site:
    def __init__(self, server, remote):
        self.server, self.data, self.remote, self.client = server, server.data, remote, Client(server)
        self.trace = remote.workdir / "trace"

    def capture(self, count=1):
        self.client.capture_all([{"event": "e", "properties": {"noise": os.urandom(2000).hex()}} for _ in range(count)])

    def copy(self, name=STORE):
        path, = self.data.glob(f"offsite/copy/*/{name}")
        return path

    def traced_backup(self, calls, *injects, paths=()):
        wrapper = [word for word in tracer.wrapper(self.trace, *injects, calls=calls, paths=paths) if word != "-D"]
        command = [*wrapper, "-y", BINARY, "backup", *self.remote.args(), "--data", self.data]
        return subprocess.run(command, timeout=HANG_SECONDS).returncode

    def written_shares(self):
        """Makes a backup. Returns the part of each database's copy that it wrote."""
        assert self.traced_backup("pwrite64") == 0
        calls = tracer.parse(self.trace)
        return {name: sum(call.result for call in calls if f"/{name}>" in call.args) / self.copy(name).stat().st_size
                for name in (STORE, DELIVERY)}

    def assert_restores(self):
        assert queued_events(self.remote.restore()[0] / STORE) == queued_events(self.data / STORE)

    def assert_backs_up(self):
        self.remote.backup(self.data)
        self.assert_restores()

    @contextlib.contextmanager
    def with_other_projects(self):
        edit_database(self.server, "UPDATE projects SET created_ms = created_ms + 1")
        yield
        edit_database(self.server, "UPDATE projects SET created_ms = created_ms - 1")

    def assert_refused_twice(self, reason="has different projects"):
        numbers = self.remote.numbers()
        for _ in range(2):
            assert reason in self.remote.fails(self.data)
        assert self.remote.numbers() == numbers

    def survives_kill(self, call, count, name=None):
        """Kills a run at that call, on that file of the new tree. Returns False if the run ended before."""
        tree = self.copy().parent
        paths = [tree.with_name(f"tree-{int(tree.name[-6:]) + 1:06}") / name] if name else []
        self.capture()
        code = self.traced_backup(call, f"{call}:signal=KILL:when={count}", paths=paths)
        assert code in (0, -9)
        with self.with_other_projects():
            self.assert_refused_twice()
        self.assert_backs_up()
        return code != 0


@pytest.fixture
def site(make_server, minio, workdir):
    made = Site(make_server(env={**ENV, "TALLYMAN_ENGINE": "off"}), Remote(minio, workdir))
    upload(made.server, workdir, b"content")
    wait_for(lambda: "deliver: ready" in made.server.log)
    append(made.server, "first")
    made.capture(200)
    made.remote.backup(made.data)
    return made


def test_only_changed_pages_are_written(site):
    site.capture()
    assert 0 < site.written_shares()[STORE] < 0.1
    site.assert_restores()
    site.server.stop()  # nothing changes from here on, and runs are full
    site.remote.backup(site.data)
    assert site.written_shares() == {STORE: 0, DELIVERY: 0}
    site.assert_restores()


@pytest.mark.costly
def test_a_refusal_leaves_the_copy_and_its_record_unchanged(site):
    site.server.stop()
    older = (site.data / STORE).read_bytes()
    site.server.start()
    site.capture()
    site.server.stop()
    site.remote.backup(site.data)
    before = {name: site.copy(name).read_bytes() for name in (STORE, DELIVERY, "lineage")}
    (site.data / "queue-mark").unlink()  # which would refuse the older database before the copy is opened
    for name, content, reason in [("journal/tail.ndjson", b"", "its history has 0 events"),
                                  ("head.key", b"0" * 64, "head.key is missing or different"),
                                  (STORE, older, "lacks captured events")]:
        original = (site.data / name).read_bytes()
        (site.data / name).write_bytes(content)
        site.assert_refused_twice(reason)
        assert before == {name: site.copy(name).read_bytes() for name in before}
        (site.data / name).write_bytes(original)
    site.assert_refused_twice("an earlier run")  # new events could have made up the count as well
    assert before == {name: site.copy(name).read_bytes() for name in before}
    site.remote.backup(site.data, "--replace")
    site.assert_backs_up()


@pytest.mark.costly
def test_a_kill_while_overwriting_keeps_the_check(site):
    assert site.survives_kill("pwrite64", 2, STORE)
    assert site.survives_kill("fsync", 1, STORE)
    assert site.survives_kill("pwrite64", 1, "lineage.tmp")
    with site.with_other_projects():  # a run that was going to be refused
        assert site.traced_backup("rename", "rename:signal=KILL:when=1") == -9
        site.assert_refused_twice()


@pytest.mark.slow
@pytest.mark.parametrize("call", ["rename", "fsync", "fdatasync", "pwrite64"])
def test_a_kill_at_every_step(site, call):
    assert next(count for count in itertools.count(1) if not site.survives_kill(call, count)) > 3


@pytest.mark.costly
def test_a_garbled_copy_is_repaired_and_waives_nothing(site):
    size, noise = site.copy().stat().st_size, random.Random(1).randbytes
    for garble in (lambda old: noise(size + 70_001), lambda old: old[:5000],
                   lambda old: old[:9000] + noise(9000) + old[18_000:]):
        for name in STORE, DELIVERY:
            site.copy(name).write_bytes(garble(site.copy(name).read_bytes()))
        with site.with_other_projects():
            site.assert_refused_twice()
        site.assert_backs_up()
        assert site.copy().stat().st_size == size


@pytest.mark.costly
def test_a_damaged_list_of_the_copy_names_its_remedy(site):
    for damage in os.unlink, lambda path: path.write_bytes(path.read_bytes().replace(b"tallyman.", b"tallymen.")):
        damage(site.data / "offsite/copy/backup.json")
        message = site.remote.fails(site.data, code=3)
        assert "offsite/copy/backup.json is missing or damaged" in message and "--replace" in message
        site.remote.backup(site.data, "--replace")
        site.assert_backs_up()


@pytest.mark.costly
def test_a_copy_without_a_record_is_compared_and_not_overwritten(site):
    """Version 0.7.0 left the same tree, but no record."""
    for lose in os.unlink, lambda path: path.write_bytes(bytes(path.stat().st_size)):
        lose(site.copy("lineage"))
        assert site.survives_kill("pwrite64", 2, STORE)
        assert site.written_shares()[STORE] < 0.1


@pytest.mark.costly
def test_a_copy_with_another_name_is_not_overwritten(site, workdir):
    for other in workdir / "hard", workdir / "symbolic":
        copy = site.copy()
        before = copy.read_bytes()
        os.link(copy, other)
        if other.name == "symbolic":
            copy.unlink()
            copy.symlink_to(other)
        site.capture()
        site.assert_backs_up()
        assert other.read_bytes() == before


def test_a_copy_that_is_being_uploaded_is_not_overwritten(site, minio, workdir):
    second, messages = Remote(minio, workdir), []

    def back_up_meanwhile(request):
        if request.command == "PUT" and "/files/" in request.path:
            messages.append(second.fails(site.data))
        return request.forward()

    site.capture()
    with S3Relay(minio) as relay:
        relay.intercept, site.remote.endpoint = back_up_meanwhile, relay.url
        site.assert_backs_up()
    assert "another off-site backup" in messages[0]


def test_the_copy_follows_a_database_that_shrinks_or_goes(site):
    site.server.stop()
    edit_database(site.server, "CREATE TABLE padding AS SELECT randomblob(1000000)")
    edit_database(site.server, "DROP TABLE padding")
    site.remote.backup(site.data)
    large = site.copy().stat().st_size
    edit_database(site.server, "VACUUM")
    for path in site.data.glob(DELIVERY + "*"):
        path.unlink()
    site.assert_backs_up()
    assert site.copy().stat().st_size == (site.data / STORE).stat().st_size < large
    assert not any(site.data.glob(f"offsite/copy/*/{DELIVERY}"))


def test_an_erased_user_leaves_the_overwritten_copy(server, minio, workdir):
    site, persons = Site(server, Remote(minio, workdir)), Persons(server)
    user, device, email = markers = [os.urandom(12).hex() for _ in range(3)]
    persons.send(identify(user, device, set={"email": email}))
    server.settle()
    site.remote.backup(site.data)
    with open(site.copy(), "rb") as first:
        assert email.encode() in first.read()
        persons.cli("erase", user, "--yes", "--physical")
        site.remote.backup(site.data)
        assert os.path.samestat(os.fstat(first.fileno()), site.copy().stat())
    assert holders(site.data / "offsite", markers) == holders(site.remote.restore()[0], markers) == set()

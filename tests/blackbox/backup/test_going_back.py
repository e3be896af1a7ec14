"""A mistake is undone from a backup, and neither that nor a restore undoes an erasure or a revocation."""
import fcntl
import json
import os
import shutil
import subprocess
import time
import zlib

import pytest
from backup_kit import DAY_MS, Remote, append, problems, run
from both_engines import EAGER
from capture_world import Far
from conftest import BINARY, replay_all, tallyman, verify
from erasure_kit import holders as payload_holders, personal
from mutation_client import TABLE, Client, edit_database
from person_client import Persons, event, identify
from session_checks import ask, stored_events
from stored_text import holders
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.integration
ANN, EVE = "ann-7d41c09e", "eve-52b8e6f3"  # Ann has a person, and Eve has only events


class Shop(Persons):
    """Each event is named after its age in days. Another project has the same users."""

    def __init__(self, make_server, workdir):
        self.make_server, self.place = make_server, [workdir / "backup"]
        super().__init__(make_server("--engine", "off"), lambda sql: Far(self.server).ask(sql).strip())
        self.other = Client(self.server, self.sql)
        self.other.capture("100", distinct_id="bob")
        self.old = {user: self.capture("100", distinct_id=user) for user in (ANN, EVE, "bob", "fixed", "deleted")}
        self.capture("20", distinct_id="bob")
        self.send(identify(ANN, "device", set={"name": ANN}))
        self.request("POST", "/batch", {"api_key": self.token, "batch": [{"distinct_id": EVE}]})
        self.server.stop()
        edit_database(self.server, f"UPDATE events SET checksum = NULL, received_ms = received_ms - event * {DAY_MS};"
                                   "UPDATE projects SET created_ms = 1")
        self.start()
        self.server.settle()

    def start(self, *flags, name="data"):
        self.server = self.other.server = self.make_server(*flags, name=name, env=EAGER)

    def move_to(self, clickhouse):
        """Deliveries are paused afterwards."""
        self.run("clickhouse", "copy", "--clickhouse-url", clickhouse.url, "--final")
        self.server.stop()
        shutil.rmtree(self.server.data / "engine")
        self.sql = clickhouse.sql
        self.start("--clickhouse-url", clickhouse.url, "--query-table", "on", name=self.server.data.name)

    def run(self, *args, code=0):
        result = self.server.cli(*map(str, args), check=code)
        return result.stdout + result.stderr

    def recover(self, *flags, code=0):
        return self.run("engine", "recover", *self.place, "--project", self.name, *flags, code=code)

    def expire(self):
        self.run("event-retention", "set", self.name, "--days", 3, "--yes")
        self.server.settle()

    def users(self, name=None):
        self.server.settle()
        self.run("query-table", "verify")
        name = name or self.name
        return self.sql(f"SELECT distinct_id FROM {TABLE} FINAL WHERE project = '{name}' ORDER BY 1").split()

    def reported(self):
        """The events in the traffic report, which must all come from the session table."""
        self.server.settle()
        count = ask(self, "traffic", {"days": 200})["current"]["events"]
        assert stored_events(self) == count
        return count

    def decide(self):
        """Ann and Eve have no old events left when they are erased."""
        self.correct(self.old["fixed"], {"event": "fixed", "distinct_id": "fixed"})
        self.delete(self.old["deleted"])
        self.server.settle()
        self.expire()
        self.run("person", "erase", self.name, ANN, "--no-physical", "--yes")
        self.run("person", "erase", self.name, EVE, "--physical", "--yes")


@pytest.fixture
def shop(make_server, workdir):
    return Shop(make_server, workdir)


def test_a_wrong_retention_and_a_wrong_project_deletion_are_undone(shop, minio, workdir):
    shop.place = Remote(minio, workdir).args()
    shop.run("backup", *shop.place)
    assert "8 captured events" in run("restore", *shop.place, "--list").stdout
    # A held retention stands in for a deletion that has not reached the rows yet.
    edit_database(shop.server, "INSERT INTO event_retention SELECT id, 3, 0, 0, 0, 0, 0 FROM projects"
                               f" WHERE name = '{shop.name}'")
    assert "still deleting" in shop.recover("--yes", code=1)
    shop.decide()
    shop.capture("0", distinct_id="newer")
    assert "retention would delete" in shop.recover("--yes", code=1)
    shop.run("event-retention", "clear", shop.name)
    assert "2 events to recover, 0 already there, 5 erased, deleted or corrected since" in shop.recover(code=2)
    assert shop.users() == ["newer"] and shop.reported() == 1
    day = shop.sql("SELECT toString(today() - 50)")
    assert "recovered 1 events" in shop.recover("--from", day, "--yes")
    assert "1 events to recover, 1 already there" in shop.recover("--yes")
    lock, log = os.open(shop.server.data / "offsite", os.O_RDONLY), workdir / "recover.log"
    fcntl.flock(lock, fcntl.LOCK_EX)  # as a running backup does
    command = [BINARY, "engine", "recover", *shop.place, "--project", shop.name, "--data", shop.server.data]
    with log.open("w") as out, subprocess.Popen(command, stdout=out, stderr=out) as repeated:
        try:
            wait_for(lambda: "waiting for the off-site backup" in log.read_text())
        finally:
            os.close(lock)
        assert repeated.wait(HANG_SECONDS) == 0 and "recovered 0 events" in log.read_text()
    assert shop.users() == ["bob", "bob", "newer"] and shop.users(shop.other.name) == ["bob"]
    assert shop.reported() == 3
    assert "no such events" in shop.recover("--until", "2001-01-01", code=1)

    shop.delete_project()
    assert "there is no project" in shop.recover("--yes", code=1)
    shop.run("project", "create", shop.name)
    assert "a deleted project with this ID" in shop.recover("--yes", code=1)
    shop.run("project", "create", "second")
    for name in "second", shop.name:
        assert f"recovered 2 events into {name}" in shop.recover("--into", name, "--yes")
        assert shop.users(name) == ["bob", "bob"]
    assert holders(shop.server.data / "engine", [ANN, EVE]) == set()

    # The recovered events are the new project's own, although they are older than it.
    shop.delete(shop.old["bob"])
    shop.server.settle()
    shop.run("backup", workdir / "later")
    shop.server.stop()
    shutil.rmtree(shop.server.data / "engine")
    shop.start()
    shop.run("engine", "recover", workdir / "later")
    assert shop.users() == ["bob"] and shop.reported() == 1
    shop.run("verify")


@pytest.mark.costly
def test_events_that_are_resent_to_a_recovered_project_end_up_once(shop):
    shop.run("backup", *shop.place)
    shop.delete_project()
    shop.run("project", "create", shop.name)
    shop.recover("--into", shop.name, "--yes")
    shop.correct(shop.old["fixed"], {"event": "100", "distinct_id": "corrected"})
    shop.delete(shop.old["deleted"])
    shop.server.settle()

    shop.capture_all([{"event": "100", "distinct_id": user, "uuid": uuid} for user, uuid in shop.old.items()])
    shop.server.settle()
    shop.server.stop()
    shop.start()  # A start ends the pause between two searches for duplicates.
    shop.server.settle()
    wait_for(lambda: shop.sql(f"SELECT count() FROM {TABLE} FINAL WHERE project = '{shop.name}'") == "6")
    assert shop.users() == [ANN, ANN, "bob", "bob", "corrected", EVE]
    assert problems(shop.server) == set()


@pytest.mark.costly
def test_a_recovery_builds_persons_and_reports_queued_events_and_keys(shop):
    shop.capture("0", distinct_id="device")
    shop.server.settle()
    with shop.paused():
        for _ in range(3):
            shop.send(*(event("o'queued\\") for _ in range(500)), event(EVE))
        shop.run("backup", *shop.place)
    shop.run("person", "erase", shop.name, EVE, "--no-physical", "--yes")
    output = shop.recover("--into", shop.name, "--yes")  # The queued events were delivered since.
    assert "not recovered" not in output and "key create" not in output

    shop.delete_project()
    shop.run("project", "create", shop.name)
    output = shop.recover("--into", shop.name, "--yes", code=4)
    assert "recovered 7 events" in output and ": 1500 events were not recovered" in output
    [command] = [line.split("run: tallyman ")[1] for line in output.splitlines() if "key create" in line]
    shop.run(*command.split())
    shop.send(event("newer"))
    shop.run("person", "erase", shop.name, ANN, "--no-physical", "--yes")
    assert shop.users() == ["bob", "bob", "deleted", "fixed", "newer"]

    [database] = shop.place[0].glob("*/tallyman.sqlite")
    database.unlink()
    output = shop.recover("--into", shop.other.name, "--yes", code=4)
    assert "recovered 4 events" in output and "cannot be counted: tallyman.sqlite is missing" in output


@pytest.mark.slow
def test_the_recovery_of_a_lost_engine_leaves_out_users_whose_events_had_expired(shop):
    shop.run("backup", *shop.place)
    shop.decide()
    shop.run("event-retention", "clear", shop.name)
    shop.server.stop()
    shutil.rmtree(shop.server.data / "engine")
    shop.start()
    shop.run("engine", "recover", *shop.place, code=3)
    assert shop.sql(f"SELECT count() FROM {TABLE} WHERE distinct_id IN ('{ANN}', '{EVE}', 'deleted')") == "0"
    assert shop.sql(f"SELECT count() FROM {TABLE} WHERE distinct_id = 'bob' AND event = '100'") == "2"


def test_recovery_into_an_external_clickhouse(shop, clickhouse):
    shop.run("backup", *shop.place)
    shop.move_to(clickhouse)
    assert "deliveries are paused" in shop.recover("--yes", code=1)
    shop.run("sinks", "resume")
    before = [row for row in shop.rows() if row["distinct_id"] != EVE]
    shop.expire()
    shop.run("person", "erase", shop.name, EVE, "--no-physical", "--yes")
    shop.run("event-retention", "clear", shop.name)
    assert "5 events to recover, 1 already there, 1 erased" in shop.recover("--yes")
    assert len(shop.users()) == 6 and shop.rows() == before
    assert not (shop.server.data / "recovery").exists()
    shop.run("backup", *shop.place, "--replace")
    assert "does not include the engine's data" in shop.recover("--yes", code=1)


@pytest.mark.costly
def test_a_restore_carries_erasures_and_revocations_forward(shop, workdir):
    leaked, kept = shop.key("events:read"), shop.key("events:read")
    shop.run("backup", *shop.place, "--keep", 2)
    shop.decide()
    shop.run("key", "revoke", shop.name, shop.request("GET", "keys").json["keys"][-2]["id"], "--yes")
    shop.run("backup", *shop.place)
    shop.server.stop()
    result = run("restore", *shop.place, "--number", 1, "--data", workdir / "restored", "--verify")
    assert "0 history events and 8 captured events" in result.stdout
    assert "revoked keys and grants: 1, erased user IDs: 3, deleted events: 2" in result.stderr
    assert "corrections of events are undone: 1" in result.stderr
    assert verify(workdir / "restored")["ok"]

    shop.start(name="restored")
    assert [shop.request("GET", "mutations", key=key).status for key in (leaked, kept)] == [401, 200]
    shop.find(ANN, 404)
    assert shop.server.get("/api/v1/status", unix=True).json["backup"]["age_seconds"] > 0
    shop.send(identify("device", "tablet"))  # An erased user may come back.
    shop.run("sinks", "resume")
    assert shop.users() == ["bob", "bob", "device", "fixed"] and shop.find("device")
    [erasure] = shop.request("GET", "user-erasures").json["erasures"]
    assert (erasure["state"], erasure["physical"], erasure["erasure_id"]) == ("done", True, "3")
    assert holders(shop.server.data, [ANN, EVE]) == set() and problems(shop.server) == set()


@pytest.mark.costly
@pytest.mark.parametrize("engine", ["embedded", "external"])
def test_an_event_is_recovered_if_a_restore_had_undone_its_correction(shop, workdir, engine, request):
    def correct(user):
        shop.correct(shop.old[user], {"event": "fixed", "distinct_id": user})

    with shop.paused():  # Another event's correction, which is never applied, makes no difference.
        correct("deleted")
        shop.delete(shop.old["deleted"], shop.get(shop.old["deleted"])["revision"])
    shop.server.settle()
    shop.run("backup", *shop.place, "--keep", 2)
    correct("fixed")
    correct(EVE)
    shop.run("backup", *shop.place)
    shop.server.stop()
    run("restore", *shop.place, "--number", 1, "--data", workdir / "restored")
    shop.start(name="restored")
    shop.run("sinks", "resume")
    shop.server.settle()
    shop.place = [workdir / "later"]
    shop.run("backup", *shop.place)
    if engine == "external":
        shop.move_to(request.getfixturevalue("clickhouse"))
        shop.run("sinks", "resume")
    correct(EVE)  # This one is repeated, so the backup's version must not return.
    shop.server.settle()

    shop.expire()
    shop.run("event-retention", "clear", shop.name)
    shop.recover("--yes")
    assert shop.users() == [ANN, ANN, "bob", "bob", "fixed"]
    if engine == "external":
        shop.run("project", "delete", shop.name, "--yes", "--wait", str(HANG_SECONDS), "--reviewed")
    shop.delete_project()
    shop.run("project", "create", "second")
    shop.recover("--into", "second", "--yes")
    assert shop.users("second") == [ANN, ANN, "bob", "bob", "fixed"]


@pytest.mark.costly
def test_a_correction_that_was_pending_at_a_restore_is_not_undone(shop, workdir):
    with shop.paused():
        shop.correct(shop.old["fixed"], {"event": "fixed", "distinct_id": "fixed"})
        shop.run("backup", *shop.place)
    shop.server.stop()
    run("restore", *shop.place, "--data", workdir / "restored")
    shop.start(name="restored")
    wait_for(lambda: shop.request("POST", "query", {"sql": "SELECT 1"}).status == 200)
    shop.place = [workdir / "later"]
    shop.run("backup", *shop.place)
    shop.run("sinks", "resume")
    shop.delete_project()
    shop.run("project", "create", "second")
    shop.recover("--into", "second", "--yes")
    assert shop.users("second") == [ANN, ANN, "bob", "bob", "deleted", EVE]


@pytest.mark.costly
def test_a_restore_undoes_erasures_from_a_given_time(shop, workdir):
    leaked = shop.key("events:read")
    shop.server.append(personal("a"), unix=True)
    shop.run("backup", *shop.place, "--keep", 3)
    shop.run("person", "erase", shop.name, EVE, "--no-physical", "--yes")
    shop.run("backup", *shop.place)
    leak = json.loads(run("restore", *shop.place, "--list", "--json").stdout.splitlines()[0])["made_at"]
    shop.delete(shop.old["deleted"])
    shop.run("person", "erase", shop.name, ANN, "--no-physical", "--yes")
    shop.run("erase", "--source", "test", "--record-key", "kim", "--yes")
    shop.run("key", "revoke", shop.name, shop.request("GET", "keys").json["keys"][-1]["id"], "--yes")
    shop.run("backup", *shop.place)
    shop.server.stop()

    command = "restore", *shop.place, "--data", workdir / "restored", "--undo-from"
    assert "RFC 3339" in run(*command, "yesterday", code=2).stderr
    assert "choose an earlier one" in run(*command, leak, code=2).stderr
    assert "erased user IDs: 1, deleted events: 1, erased history payloads: 0" in run(
        *command, leak, "--number", 1).stderr
    shop.start(name="restored")
    shop.run("sinks", "resume")
    assert shop.users() == [ANN, ANN, "bob", "bob", "deleted", "fixed"] and shop.find("device")
    assert payload_holders(shop.server.data) and shop.request("GET", "mutations", key=leaked).status == 401


@pytest.mark.no_engine
@pytest.mark.parametrize("field, value", [("page_groups", ["/reset/:key"]), ("exclude", {"paths": ["/admin"]})])
def test_a_restore_keeps_what_reports_hide(make_server, workdir, field, value):
    server, place = make_server(), workdir / "backup"
    changed, cleared, other = (Client(server) for _ in range(3))

    def change(client, to):
        response = client.request("PATCH", f"/api/v1/projects/{client.name}", {field: to})
        assert response.status == 200, response.json
        return response.json.get(field)

    stored = change(cleared, value)
    server.cli("backup", str(place), "--keep", "2", check=0)
    assert change(changed, value) == stored != change(cleared, type(value)())
    change(Client(server), value)
    server.cli("backup", str(place), check=0)
    run("restore", place, "--number", 1, "--data", workdir / "restored", "--verify")
    new = Client(make_server(name="restored"))
    assert [new.request("GET", f"/api/v1/projects/{client.name}").json.get(field)
            for client in (changed, cleared, other, new)] == [stored, stored, None, None]


@pytest.mark.no_engine
def test_a_restore_keeps_both_halves_of_a_key_rotation(make_server, workdir):
    client, place = Client(make_server()), workdir / "backup"

    def create(kind, **more):
        return client.request("POST", "keys", {"kind": kind, "name": "k", **more}).json

    readopted = create("capture")
    client.server.cli("backup", str(place), "--keep", "2", check=0)
    old, new = client.request("GET", "keys").json["keys"], create("capture")
    for key in old:
        assert client.request("DELETE", f"keys/{key['id']}").status == 204
    create("capture", token=readopted["token"])
    create("segment")
    public = client.request("GET", "keys").json["keys"]
    client.key("events:read")
    later = Client(client.server)
    client.server.cli("backup", str(place), check=0)
    notes = run("restore", place, "--number", 1, "--data", workdir / "restored").stderr
    assert "public keys carried forward: 3" in notes and "no longer work: 2" in notes
    assert verify(workdir / "restored")["ok"]
    client.server = make_server(name="restored")
    assert client.request("GET", "keys").json["keys"] == public
    assert [client.request("POST", "/batch", {"api_key": token, "batch": [event("ann")]}).status
            for token in (new["token"], readopted["token"], client.token, later.token)] == [200, 200, 401, 401]


@pytest.mark.no_engine
def test_erased_payloads_and_a_newest_backup_that_cannot_be_read(make_server, minio, workdir):
    server, remote = make_server(), Remote(minio, workdir)
    server.append(personal("a"))
    remote.backup(server.data)
    server.append(personal("b"))
    server.cli("erase", "--source", "test", "--record-key", "kim", "--yes", check=0)
    append(server, "later")
    server.cli("seal", check=0)
    remote.backup(server.data)
    listed = run("restore", *remote.args(), "--list", "--json").stdout.splitlines()
    assert [json.loads(line)["number"] for line in listed] == [2, 1]

    data, _ = remote.restore("--number", 1)
    assert payload_holders(data) == [] and verify(data)["ok"]
    made_at = json.loads(listed[1])["made_at"]
    (data / "restoring").write_text(f'{{"backup":"tree-000001 {made_at}"}}\n')  # as if it was killed at the end
    run("restore", *remote.args(), "--number", 1, "--data", data)
    restored = make_server(name=data.name)
    assert replay_all(restored)[-1]["kind"] == "payloads_erased"
    assert problems(restored) == {("deliveries_paused", "")}
    assert payload_holders(data) == [] and verify(data)["ok"]

    remote.bucket.put(remote.keys("backups/")[-1], b"damaged")
    assert "backup 1 of" in run("restore", *remote.args(), "--list", code=3).stdout
    restored = make_server(name=remote.restore("--number", 1, code=4)[0].name)
    restored.cli("sinks", "resume", check=0)
    assert problems(restored) == {("restore_unreviewed", "")}
    restored.cli("backup", str(workdir / "next"), check=0)
    run("restore", workdir / "next", "--data", workdir / "again", code=4)
    assert (workdir / "again/restore-unreviewed").exists()
    run("sinks", "resume", "--reviewed", "--data", workdir / "again")
    assert not (workdir / "again/restore-unreviewed").exists()
    restored.cli("sinks", "resume", "--reviewed", check=0)
    wait_for(lambda: problems(restored) == set())


@pytest.mark.no_engine
def test_more_deletions_than_the_outbox_holds_are_carried_forward(make_server, clickhouse, workdir):
    client = Client(make_server("--clickhouse-url", clickhouse.url), clickhouse.sql)
    with client.paused():
        for _ in range(6):
            client.capture_all([{"event": "e", "distinct_id": "ann"}] * 1000)
        client.server.cli("backup", str(workdir / "b"), "--keep", "2", check=0)
    client.erase("ann")
    client.server.cli("backup", str(workdir / "b"), check=0)
    client.server.stop()
    clickhouse.reset()
    assert "deleted events: 6000" in run("restore", workdir / "b", "--number", 1, "--data", workdir / "r").stderr
    run("sinks", "resume", "--data", workdir / "r")
    client.server = make_server("--clickhouse-url", clickhouse.url, name="r")
    client.server.settle()
    assert clickhouse.sql(f"SELECT count(), sum(is_deleted) FROM {TABLE}").split() == ["6000", "6000"]


@pytest.mark.no_engine
def test_a_directory_keeps_the_last_backup_before_a_replacement(make_server, workdir):
    server, place = make_server(), workdir / "backup"
    append(server, "a")
    for _ in range(2):
        server.cli("backup", str(place), "--replace", "--keep", "1", check=0)  # This replaces nothing.
    empty = make_server(name="empty")
    for flags in ["--replace"], [], []:
        empty.cli("backup", str(place), *flags, check=0)
    assert [line.split()[1] for line in tallyman("restore", str(place), "--list").stdout.splitlines()] == ["5", "2"]
    notes = run("restore", place, "--number", 2, "--data", workdir / "r", "--verify", code=4).stderr
    assert "another instance" in notes and "repeat this command" not in notes


def set_start(remote, number, started_ms):
    key = f"site/one/backups/{number:010}"
    text = subprocess.run(["zstd", "-d"], input=remote.bucket.get(key), capture_output=True, check=True).stdout
    line, rest = text.split(b"\n", 1)
    header = json.loads(line) | {"started_ms": started_ms}
    del header["crc32"]
    start = json.dumps(header, separators=(",", ":")).encode()[:-1]
    text = start + b',"crc32":%d}\n' % zlib.crc32(start) + rest
    command = ["zstd", f"--stream-size={len(text)}"]
    remote.bucket.put(key, subprocess.run(command, input=text, capture_output=True, check=True).stdout)


@pytest.mark.no_engine
def test_a_bucket_keeps_hourly_backups_and_the_last_one_before_a_replacement(server, minio, workdir):
    remote, hour = Remote(minio, workdir), 3_600_000
    for number in range(1, 11):
        remote.backup(server.data, *(["--replace"] if number == 3 else []))
    today = int(time.time() * 1000) // DAY_MS * DAY_MS
    for number, (days, hours) in enumerate([(5, 1), (5, 1), (5, 1), (5, 2), (5, 3), (1, 1), (1, 1), (1, 2), (1, 3)], 1):
        set_start(remote, number, today - days * DAY_MS + hours * hour + number)
    remote.backup(server.data, "--verify-every", 0)  # only a full run reads the changed times
    for _ in range(10):
        remote.backup(server.data)
    assert [n for n in remote.numbers() if n < 10] == [2, 3, 5, 7, 8, 9]
    remote.backup(server.data, "--verify-every", 0)
    assert [n for n in remote.numbers() if n < 10] == [2, 3, 5, 7, 8, 9]
    remote.backup(server.data, "--verify-every", 0, "--keep-days", 4)
    assert [n for n in remote.numbers() if n < 10] == [7, 8, 9]

"""Damage to the embedded engine's data is reported, kept out of backups and repaired."""
import fcntl
import json
import os
import shutil

import pytest
from backup_kit import Remote
from conftest import tallyman
from engine_site import LOST, Site, cut, flip
from import_kit import line, run
from live_files import live_paths
from mutation_client import TABLE, Client, edit_database
from stored_text import holders
from waiting import wait_for

pytestmark = pytest.mark.integration


@pytest.fixture
def site(make_server, workdir):
    return Site(make_server, workdir)


def remove_engine(part):
    shutil.rmtree(part.parents[4])


slow = pytest.mark.slow


@pytest.mark.parametrize("damage", [cut, pytest.param(remove_engine, marks=slow)])
def test_a_loss_is_recovered_from_a_bucket(site, minio, workdir, damage):
    remote, download = Remote(minio, workdir), site.server.data / "offsite/recovery"
    remote.encrypt("ab" * 32)
    site.visit("ann")
    site.visit("bob")
    remote.backup(site.server.data)
    site.stop()
    damage(site.parts()[0])
    shutil.rmtree(site.server.data / "offsite/copy")
    site.start()
    assert "needs --endpoint" in site.run("engine", "recover", remote.url, code=2)
    assert "has no backup 2" in site.run("engine", "recover", *remote.args(), "--number", 2, code=1)
    assert LOST in site.problems()
    (download / "left-by-an-interrupted-run").mkdir(parents=True)
    assert "no events are missing" in site.run("engine", "recover", *remote.args())
    assert not download.exists()
    site.expect(ann=10, bob=10)
    site.expect_healthy()
    download.mkdir()
    assert remote.backup(site.server.data)["number"] == 2 and not download.exists()


@pytest.mark.parametrize("damage", [
    cut, remove_engine, *(pytest.param(damage, marks=slow) for damage in (flip, shutil.rmtree))])
@pytest.mark.costly
def test_a_loss_is_reported_until_it_is_recovered(site, damage):
    site.visit("ann")
    site.visit("bob")
    site.backup()
    listing = (site.place / "backup.json").read_text()
    site.stop()
    damage(site.parts()[0])
    assert "violation: engine: part" in site.run("verify", code=3)
    assert "engine recover" in site.backup(code=3)

    site.start()
    wait_for(lambda: LOST in site.problems())
    site.visit("cy")
    site.server.kill()
    site.start()
    assert LOST in site.problems() and "engine recover" in site.server.log
    assert "engine recover" in site.run("status", code=1)
    assert "engine recover" in site.run("status", "--project", site.name, code=1)
    assert "engine recover" in site.run("wait", code=1)
    failed = site.request("POST", "/api/v1/wait", {"project": site.name})
    assert (failed.status, [item["what"] for item in failed.json["waiting"]]) == (409, ["lost events"])
    assert site.delivery()["events_lost"] is True
    assert "has lost events" in site.run("query", site.name, "SELECT 1")
    assert site.server.metric("tallyman_problems_critical") == 1
    assert not json.loads(site.server.cli("verify", "--json", check=3).stdout)["engine"]["ok"]
    site.backup(code=3)
    site.backup("--replace", code=3)
    assert "engine recover" in site.run("backup", site.place.with_name("second"), code=3)
    assert (site.place / "backup.json").read_text() == listing
    assert "erasure is incomplete" in site.run("event", "erase", site.name, "--distinct-id", "ann", "--yes", code=1)

    assert "no events are missing" in site.recover()
    site.expect(ann=10, bob=10, cy=10)
    assert site.users("person_distinct_ids") == {"ann": 1, "bob": 1, "cy": 1}
    site.expect_healthy()
    site.backup()
    assert tallyman("verify", "--backup", str(site.place)).returncode == 0


@slow
@pytest.mark.parametrize("damage", [remove_engine, shutil.rmtree, cut])
def test_accepting_a_loss_keeps_a_new_part_with_the_lost_name(site, damage):
    site.visit("ann")
    site.stop()
    lost, = site.parts()
    damage(lost)
    site.start()
    site.visit("bob")
    assert [part.name for part in site.parts()] == [lost.name]
    site.run("engine", "accept-loss", "--yes")
    site.expect(bob=10)
    site.expect_healthy()


@pytest.mark.parametrize("noticed", [True, False])
def test_a_new_part_with_the_same_name_does_not_hide_a_loss(site, workdir, noticed):
    """A starting engine can detach a broken part and use its name again between two checks."""
    site.visit("ann")
    site.visit("bob")
    broken, new = site.parts()
    if noticed:
        cut(broken)
        site.run("engine", "check", code=3)
        shutil.copytree(new, broken, dirs_exist_ok=True)
    else:
        cut(shutil.copytree(broken, workdir / "part"))
        (workdir / "part").rename(site.table() / "detached" / f"broken-on-start_{broken.name}")
    # The count of events would report the loss too, but a recovery needs to know the part.
    assert json.loads(site.server.cli("engine", "check", "--json", check=3).stdout)["lost_parts"] == 1
    assert LOST in site.problems() and "no rows are lost" not in site.server.log


def test_parts_that_vanish_while_the_engine_runs(site):
    site.visit("ann")
    site.visit("bob")
    site.backup()
    site.run("engine", "check")
    for table in "events_v2", "persons_v1":
        shutil.rmtree(site.parts(table)[0])
    assert "no events are missing" in site.recover()
    site.sql("SYSTEM START MERGES")
    site.expect(ann=10, bob=10)
    assert site.query("SELECT properties FROM persons").json.get("rows") == 2
    site.backup()
    site.expect_healthy()


def test_a_physical_erasure_removes_abandoned_copies(site):
    """As a killed backup and killed recoveries leave them."""
    site.visit("ann-4f9c1e7b")
    data = site.server.data
    site.sql(f"ALTER TABLE {TABLE} FREEZE WITH NAME 'tallyman_backup'")
    site.sql("CREATE DATABASE recovery ENGINE = Atomic")
    site.sql(f"CREATE TABLE recovery.events ENGINE = MergeTree ORDER BY uuid AS SELECT * FROM {TABLE}")
    for folder in "offsite/recovery", "recovery", "engine/cold-backup":
        shutil.copytree(site.parts()[0], data / folder / "engine/part")
    site.sql("SYSTEM START MERGES")
    lock = os.open(data / "engine/data", os.O_RDONLY)
    fcntl.flock(lock, fcntl.LOCK_EX)  # a backup that is still running
    job = site.call("erase-user", "user-erasures", 202, {"user": "ann-4f9c1e7b", "physical": True})
    path = f"user-erasures/{job['erasure_id']}"
    wait_for(lambda: "a backup" in (site.request("GET", path).json["waiting_for"] or ""))
    assert (data / "engine/data/shadow/tallyman_backup").exists()
    os.close(lock)
    site.server.settle()
    assert holders(data, ["ann-4f9c1e7b"]) == set()
    site.backup()


@pytest.mark.costly
@pytest.mark.parametrize("has_id_bound", [True, False], ids=["current", "earlier release"])
def test_recovery_brings_back_nothing_that_was_deleted(site, has_id_bound):
    gone, reused = Client(site.server, site.sql), Client(site.server, site.sql)
    for client in gone, reused:
        client.capture(distinct_id="old")
        client.settle()
    for user in "ann", "bob", "o'hara":
        site.visit(user)
    site.sql("SYSTEM START MERGES")
    site.sql(f"OPTIMIZE TABLE {TABLE} FINAL")
    assert site.sql(f"SELECT uniqExact(_part) FROM {TABLE}") == "1"  # so the recovery reads all of these events
    site.backup()
    site.erase("ann")
    site.settle()
    site.sql(f"ALTER TABLE {TABLE} DELETE WHERE distinct_id = 'o\\'hara' SETTINGS mutations_sync = 1")
    for client in gone, reused:
        site.request("DELETE", f"/api/v1/projects/{client.name}")
        site.server.settle()
        assert site.request("DELETE", f"/api/v1/projects/{client.name}").status == 204
    site.run("project", "create", reused.name)
    site.stop()
    if not has_id_bound:
        edit_database(site.server, "UPDATE project_deletions SET purged_below = 0")
    for part in site.parts():
        shutil.rmtree(part)
    for mutation in site.table().glob("mutation_*.txt"):
        if "project" in mutation.read_text():
            mutation.unlink()
    logged = len(site.server.log)
    site.start()
    assert "may still be missing" in site.recover(code=3)
    site.expect(bob=10)
    assert site.sql(f"SELECT DISTINCT project, distinct_id FROM {TABLE} WHERE is_deleted = 0") == f"{site.name}\tbob"
    assert "reason: the deletion of project" not in site.server.log[logged:]  # nothing returned even for a moment

    assert LOST in site.problems()
    site.run("engine", "accept-loss", "--yes")
    site.expect_healthy()
    assert "--replace" in site.backup(code=1)
    site.backup("--replace")
    site.backup()


def insert_days(site, **days):
    """Ten events for each user, received on that day of January 2025."""
    for user, day in days.items():
        site.sql(f"INSERT INTO {TABLE} (project, uuid, distinct_id, received_at) SELECT '{site.name}', "
                 f"generateUUIDv4(), '{user}', '2025-01-{day:02}' FROM numbers(10)")


def test_a_table_in_uuid_order_is_recovered(make_server, workdir):
    site = Site(make_server, workdir, "--query-table", "off")
    insert_days(site, ann=1, bob=2)
    site.backup()
    site.run("engine", "check")
    shutil.rmtree(site.parts()[0])
    assert "no events are missing" in site.recover()
    site.expect(ann=10, bob=10)


def test_a_backup_from_before_the_migration(make_server, workdir):
    site = Site(make_server, workdir, "--query-table", "off")
    insert_days(site, ann=1, bob=1, cy=2, dee=3)
    site.backup()
    site.stop()
    site.start()
    site.ready()
    site.sql(f"ALTER TABLE {TABLE} DELETE WHERE distinct_id = 'bob' SETTINGS mutations_sync = 1")
    site.sql(f"ALTER TABLE {TABLE} DROP PARTITION 20250102")
    site.run("engine", "check")
    site.stop()
    for part in site.table().glob("20250101_*"):
        shutil.rmtree(part)
    site.start()
    assert "may still be missing" in site.recover(code=3)
    site.expect(ann=10, dee=10)
    site.run("engine", "accept-loss", "--yes")
    period = "--from", "2025-01-02", "--until", "2025-01-03"
    assert "recovered 10 events" in site.run("engine", "recover", site.place, "--project", site.name, *period, "--yes")
    site.expect(ann=10, cy=10, dee=10)


def test_a_backup_from_after_the_migration_for_a_table_in_uuid_order(make_server, workdir):
    site = Site(make_server, workdir, "--query-table", "off")
    insert_days(site, ann=1, bob=2)
    site.stop()
    shutil.copytree(site.server.data, workdir / "copy", symlinks=True, ignore=shutil.ignore_patterns("*.sock"))
    site.start()
    site.ready()
    site.backup()
    site.stop()
    site.make_server = lambda *flags: make_server(*flags, name="copy")
    site.start("--query-table", "off")
    site.run("engine", "check")
    for part in site.parts():
        shutil.rmtree(part)
    assert "may still be missing" in site.recover(code=3)
    site.expect(ann=10, bob=10)


def test_a_recovered_row_does_not_undo_a_revision_under_another_receipt_time(site):
    insert_days(site, ann=1)
    site.backup()
    site.sql("SYSTEM START MERGES")
    site.run("engine", "check")
    site.sql(f"CREATE TABLE default.later ENGINE = Memory AS SELECT * FROM {TABLE} LIMIT 1")
    shutil.rmtree(site.parts()[0])
    site.sql(f"INSERT INTO {TABLE} (project, uuid, revision, distinct_id, received_at) "
             "SELECT project, uuid, 1, 'bob', '2025-02-01' FROM default.later")
    site.recover()
    assert site.users() == {"ann": 9, "bob": 1}


@pytest.mark.costly
def test_a_recovered_row_of_an_undone_import_does_not_displace_the_new_import(site):
    def load(user):
        run(site.server, site, "-", "--yes", input=line(distinct_id=user, uuid=one))
        site.wait()

    one = "00000000-0000-4000-8000-000000000001"
    site.sql("SYSTEM START MERGES")
    site.visit("ann")
    load("wrong")
    site.correct(one, {"event": "e", "distinct_id": "corrected"})
    site.wait()
    site.sql(f"OPTIMIZE TABLE {TABLE} FINAL")
    site.backup()
    site.run("import", "undo", site.name, 1, "--yes")
    site.sql("SYSTEM STOP MERGES")
    load("right")
    part = site.sql(f"SELECT any(_part) FROM {TABLE} WHERE distinct_id = 'ann'")
    wait_for(lambda: len(site.parts()) == 2)  # while the part from before the undo remains, nothing is lost
    site.run("engine", "check")
    shutil.rmtree(site.table() / part)
    site.recover()
    site.expect(ann=10, right=1)


@pytest.mark.parametrize("query_table", ["off", "on"])
def test_a_project_is_recovered_and_erased_in_pages(make_server, workdir, query_table):
    site = Site(make_server, workdir, "--query-table", query_table)
    site.sql(f"INSERT INTO {TABLE} (project, uuid, event_id, distinct_id, received_at) SELECT '{site.name}', "
             "generateUUIDv4(), number + 1, if(number < 1100, 'ann', 'bob'), "
             "toDateTime('2025-01-30', 'UTC') + number % 7 * 30000 FROM numbers(9000)")
    site.sql(f"INSERT INTO {TABLE} (project, uuid, revision, is_deleted, received_at) "
             f"SELECT project, uuid, 1, 1, '2025-03-01' FROM {TABLE} WHERE event_id = 9000")
    site.backup()
    site.sql("SYSTEM START MERGES")
    site.sql(f"TRUNCATE TABLE {TABLE}")
    assert "recovered 8999 events" in site.run("engine", "recover", site.place, "--project", site.name, "--yes")
    site.expect(ann=1100, bob=7899)
    site.erase("ann")
    site.expect(bob=7899)
    site.server.cli("person", "erase", site.name, "bob", "--no-physical", "--yes", check=0)
    site.expect()


def test_a_query_that_hits_damage_and_the_rows_that_can_still_be_read(site):
    erased = site.capture(distinct_id="ann")
    site.settle()
    site.delete(erased)
    site.settle()
    site.sql(f"ALTER TABLE {TABLE} MODIFY SETTING min_bytes_for_wide_part = 10000000")
    site.sql(f"INSERT INTO {TABLE} (project, uuid, received_at, distinct_id, raw) SELECT '{site.name}', "
             "generateUUIDv4(), now(), 'bob', repeat('x', 400) FROM numbers(32768)")
    site.run("engine", "check")
    _, tombstone, large = site.parts()
    flip(large, "raw.bin", at=0.6)
    response = site.query("SELECT sum(length(concat(raw, 'x'))) FROM raw_events")
    assert (response.status, "damaged" in response.body.decode()) == (503, True), response.body
    wait_for(lambda: LOST in site.problems())
    site.backup(code=3)
    site.stop()
    shutil.rmtree(tombstone)
    site.start()
    site.ready()
    site.run("engine", "check", code=3)
    site.run("engine", "accept-loss", "--yes")
    site.expect(bob=32768 - 8192)
    site.expect_healthy()


def test_damaged_copies_are_filled_again(site):
    site.visit("ann")
    site.visit("bob")
    assert len(site.parts("persons_v1")) == 2
    site.stop()
    flip(site.parts("persons_v1")[0])
    shutil.rmtree(site.parts("person_ids_v1")[0])
    assert site.run("verify", code=3).count("violation: engine") == 2
    site.start()
    wait_for(lambda: site.server.log.count("is being filled again") == 2)
    site.expect(ann=10, bob=10)
    assert site.users("person_distinct_ids") == {"ann": 1, "bob": 1}
    assert site.query("SELECT properties FROM persons").json.get("rows") == 2
    site.expect_healthy()
    assert not live_paths(site.server.data, "engine/data/store/*/*/detached/*")


def test_empty_definitions_of_copies_do_not_stop_the_engine(site):
    """As a CREATE leaves them on a full disk."""
    site.visit("ann")
    site.stop()
    engine = site.server.data / "engine/data"
    (engine / "metadata/recovery.sql").touch()
    for name in "person_ids_v1", "persons_v1":
        next(engine.glob(f"store/*/*/{name}.sql")).write_text("")
    site.start()
    site.visit("bob")
    site.expect(ann=10, bob=10)
    assert site.users("person_distinct_ids") == {"ann": 1, "bob": 1}
    site.expect_healthy()


def test_leftovers_and_deletions_raise_no_alarm(site):
    site.sql(f"ALTER TABLE {TABLE} MODIFY SETTING old_parts_lifetime = 600")  # a merge's sources must outlast the test
    site.visit("ann")
    site.visit("bob")
    for month in 1, 2, 3:
        site.sql(f"INSERT INTO {TABLE} (project, received_at) VALUES ('x', '2025-0{month}-01')")
    site.run("engine", "check")
    site.sql("SYSTEM START MERGES")
    site.sql(f"ALTER TABLE {TABLE} DROP PARTITION 20250101")
    site.sql(f"ALTER TABLE {TABLE} DETACH PARTITION 20250201")
    site.sql(f"ALTER TABLE {TABLE} DELETE WHERE project = 'x' SETTINGS mutations_sync = 1")
    site.visit("cy")
    site.visit("cy")
    site.sql(f"OPTIMIZE TABLE {TABLE} FINAL")
    site.run("engine", "check")
    site.stop()
    merged = max((p for p in site.parts() if (p / "count.txt").read_text() == "40"),
                 key=lambda p: int(p.name.split("_")[3]))
    cut(merged)
    (site.table() / "tmp_insert_202501_99_99_0").mkdir()
    site.run("verify")
    site.start()
    site.expect(ann=10, bob=10, cy=20)
    site.run("engine", "check")
    assert LOST not in site.problems()
    site.backup()


def test_a_backup_from_after_the_restored_one_is_not_taken_as_complete(site, make_server, workdir):
    site.visit("ann")
    site.backup("--keep", 2)
    site.visit("bob")
    site.backup()
    site.stop()
    assert tallyman("restore", str(site.place), "--number", "1", "--data", str(workdir / "restored")).returncode == 0
    site.server = make_server(name="restored")
    site.run("sinks", "resume")
    site.ready()
    site.sql("SYSTEM STOP MERGES")
    site.visit("cy")  # in the block that holds bob's events in backup 2
    site.stop()
    for part in site.parts():
        shutil.rmtree(part)
    site.server = make_server(name="restored")
    assert "may still be missing" in site.recover(code=3)
    site.run("engine", "recover", site.place, "--number", 1, code=3)
    assert site.run("engine", "check", code=3).split()[3] == "1"  # ann's part is settled, cy's is not


@slow
def test_a_removed_engine_can_be_left_out_on_purpose(site):
    site.visit("ann")
    site.backup()
    site.stop()
    remove_engine(site.parts()[0])
    site.backup("--replace")


@slow
@pytest.mark.parametrize("damage", [lambda file: file.write_text(""), os.unlink], ids=["empty", "removed"])
def test_putting_back_the_table_definition_keeps_newer_events(site, damage):
    site.visit("ann")
    site.backup()
    site.visit("bob")
    site.stop()
    [definition] = site.server.data.glob("engine/data/store/*/*/events_v2.sql")
    damage(definition)
    site.start()
    assert LOST in site.problems()
    wait_for(lambda: "child_failing" in site.problems() or site.query("SELECT 1").status == 200)
    site.stop()
    shutil.copy(site.place / "tree-000001" / definition.relative_to(site.server.data), definition)
    site.start()
    site.expect(ann=10, bob=10)
    site.expect_healthy()


@slow
@pytest.mark.parametrize("counted", [True, False])
def test_recovery_repeats_a_lightweight_delete(site, counted):
    """Unless the server has counted the deleted events before the loss, it cannot tell them from lost ones."""
    site.visit("ann")
    site.visit("bob")
    site.backup()
    site.sql("SYSTEM START MERGES")
    site.sql(f"DELETE FROM {TABLE} WHERE distinct_id = 'ann'")
    if counted:
        site.wait()
    site.stop()
    for part in site.parts():
        shutil.rmtree(part)
    site.start()
    site.recover(code=0 if counted else 3)
    site.expect(bob=10)


def test_checksums_of_real_parts_in_every_case_of_the_hash(site):
    for rows in range(1, 9):
        site.sql(f"INSERT INTO {TABLE} (project, received_at, uuid) SELECT 'x', '2025-0{rows}-01', "
                 f"reinterpretAsUUID(sipHash128(number)) FROM numbers({rows ** 3})")
    site.stop()
    assert len(site.parts()) == 8
    site.run("verify")
    files = [file for part in site.parts() for file in part.iterdir()
             if file.suffix not in (".txt", ".json") or file.name == "count.txt"]
    for low, high in (1, 3), (4, 8), (9, 16), (17, 127), (128, 2048), (2049, 1 << 20):
        file = next(file for file in files if low <= file.stat().st_size <= high)
        flip(file.parent, file.name)
        assert f"{file.parent.name} of events_v2 is damaged" in site.run("verify", code=3)
        flip(file.parent, file.name)


@slow
def test_an_older_engine_directory_and_putting_the_right_one_back(site, workdir):
    engine = site.server.data / "engine"
    site.visit("ann")
    site.stop()
    shutil.copytree(engine, workdir / "older", symlinks=True, ignore=shutil.ignore_patterns("*.sock"))
    site.start()
    site.visit("bob")
    site.stop()
    engine.rename(workdir / "right")
    (workdir / "older").rename(engine)
    site.run("sinks", "pause")
    site.start()
    assert LOST in site.problems()
    site.stop()
    shutil.rmtree(engine)
    (workdir / "right").rename(engine)
    site.run("sinks", "resume")
    site.start()
    site.expect(ann=10, bob=10)
    site.expect_healthy()


@slow
def test_a_new_table_without_an_inventory_and_a_backup_of_another_instance(site, make_server, workdir):
    other = make_server(name="other")
    other.settle()
    other.cli("backup", str(workdir / "foreign"), check=0)
    site.visit("ann")
    site.backup()
    site.stop()
    shutil.rmtree(site.server.data / "engine")
    (site.server.data / "engine-parts").unlink()
    site.start()
    assert LOST in site.problems()
    assert "another instance" in site.run("engine", "recover", workdir / "foreign", code=1)
    site.recover(code=3)
    site.expect(ann=10)


def test_a_backup_survives_transport_but_not_a_changed_part(site, make_server, workdir):
    site.visit("ann")
    site.backup("--keep", 2)
    site.backup()
    copy = workdir / "copy"
    for path in site.place.rglob("*"):
        assert not path.is_symlink()
        if path.is_file():
            target = copy / path.relative_to(site.place)
            target.parent.mkdir(parents=True, exist_ok=True)
            target.write_bytes(path.read_bytes())
            target.chmod(0o644)
    assert not (copy / "tree-000002/journal/pending").exists()
    for args in ("verify", "--backup", copy), ("restore", copy, "--data", workdir / "restored", "--verify"):
        result = tallyman(*map(str, args))
        assert result.returncode == 0, result.stdout + result.stderr
    assert (workdir / "restored/head.key").stat().st_mode & 0o777 == 0o600
    site.run("backup", copy)

    flip(site.parts()[0])
    assert "is damaged" in site.backup(code=3)
    assert LOST in site.problems(), "the server learns what the backup has found"
    site.stop()
    site.server = make_server(name="restored")
    site.run("sinks", "resume")
    site.expect(ann=10)
    site.expect_healthy()
    next(copy.glob("tree-000003/engine/data/store/*/*/20*/data.bin")).unlink()
    assert tallyman("verify", "--backup", str(copy)).returncode == 3


@pytest.mark.costly
def test_wait_names_a_loss_that_blocks_a_repeated_erasure(site, workdir):
    site.visit("ann")
    site.stop()
    shutil.copytree(site.server.data / "engine", workdir / "older", symlinks=True,
                    ignore=shutil.ignore_patterns("*.sock"))
    site.start()
    site.visit("bob")
    site.run("person", "erase", site.name, "ann", "--physical", "--yes")
    site.stop()
    shutil.rmtree(site.server.data / "engine")
    (workdir / "older").rename(site.server.data / "engine")
    site.start()
    assert "cannot wait for erasures" in (message := site.run("wait", code=1)) and "lost events" in message
    site.run("engine", "accept-loss", "--yes")
    site.expect()

"""A damaged file of the engine, which all backups can share, costs a restore only the events of its part."""
import hashlib
import json
import shutil

import pytest
from backup_kit import Remote, run
from engine_site import LOST, Site, cut, flip
from stored_text import holders
from waiting import wait_for

pytestmark = pytest.mark.integration
ANN = "ann-4f9c1e7b"


@pytest.fixture
def site(make_server, workdir):
    site = Site(make_server, workdir)
    site.visit(ANN)
    site.visit("bob")
    return site


def copy_of(site, part, number):
    return site.place / f"tree-{number:06}" / part.relative_to(site.server.data)


def lose_machine_and_restore(site, *arguments):
    site.stop()
    shutil.rmtree(site.server.data)
    done = run("restore", *arguments, "--data", site.server.data, code=4)
    site.start()
    site.run("sinks", "resume")
    return done


def accept_loss(site):
    wait_for(lambda: LOST in site.problems())
    site.run("engine", "accept-loss", "--yes")
    site.expect(bob=10)
    site.expect_healthy()


@pytest.mark.parametrize("options", [[], ["--verify"]], ids=["plain", "verify"])
def test_the_rest_is_restored_if_all_backups_share_the_damage(site, options):
    site.backup()
    site.backup()
    part = site.parts()[0]
    flip(copy_of(site, part, 2))
    for number in 1, 2:
        run("verify", "--backup", site.place, "--number", number, code=3)

    done = lose_machine_and_restore(site, site.place, "--json", *options)
    assert json.loads(done.stdout).items() >= {
        "incomplete": True, "verified": False,
        "damaged_files": [str(part.relative_to(site.server.data) / "data.bin")]}.items()
    assert "engine accept-loss" in done.stderr and "park give-up" not in done.stderr
    site.backup(code=3)
    site.recover(code=3)
    accept_loss(site)
    site.backup("--replace")


def test_an_earlier_backup_supplies_the_part(site):
    site.backup()
    site.visit("cy")
    site.backup()
    (copy_of(site, site.parts()[0], 2) / "data.bin").unlink()
    lose_machine_and_restore(site, site.place)
    assert "no events are missing" in site.run("engine", "recover", site.place, "--number", 1)
    site.expect(**{ANN: 10, "bob": 10, "cy": 10})
    site.expect_healthy()


def test_a_later_erasure_also_removes_the_damaged_part(site):
    site.backup()
    cut(copy_of(site, site.parts()[0], 1))
    site.sql("SYSTEM START MERGES")
    site.run("person", "erase", site.name, ANN, "--yes")
    site.backup()
    assert "erased user IDs: 1" in lose_machine_and_restore(site, site.place, "--number", 1).stderr
    accept_loss(site)
    wait_for(lambda: holders(site.server.data / "engine", [ANN]) == set())


@pytest.mark.parametrize("table", ["persons_v1", "person_ids_v1"])
def test_the_tables_of_persons_are_filled_again(site, table):
    site.backup()
    flip(copy_of(site, site.parts(table)[0], 1))
    lose_machine_and_restore(site, site.place, "--verify")
    site.expect(**{ANN: 10, "bob": 10})
    site.expect_healthy()
    assert site.users("person_distinct_ids") == {ANN: 1, "bob": 1}
    assert site.query("SELECT properties FROM persons").json["rows"] == 2


def test_a_damaged_block_in_a_bucket(site, minio, workdir):
    remote = Remote(minio, workdir)
    remote.backup(site.server.data)
    digest = hashlib.sha256((site.parts()[0] / "data.bin").read_bytes()).hexdigest()
    remote.bucket.put(f"site/one/blocks/{digest}", b"damaged")
    assert "data.bin is damaged or missing" in lose_machine_and_restore(site, *remote.args(), "--verify").stderr
    accept_loss(site)


@pytest.mark.slow
def test_no_file_of_a_part_can_go_missing_unnoticed(site, make_server):
    site.backup()
    site.stop()
    files = sorted(copy_of(site, site.parts()[0], 1).iterdir())
    assert {"checksums.txt", "count.txt", "columns.txt", "data.bin"} <= {file.name for file in files}
    for number, file in enumerate(files):
        aside = file.rename(site.place.with_name("aside"))
        run("restore", site.place, "--data", site.place.with_name(f"data{number}"), "--verify", code=4)
        aside.rename(file)
        site.server = make_server(name=f"data{number}")
        site.run("sinks", "resume")
        site.wait()
        assert LOST in site.problems() or site.users() == {ANN: 10, "bob": 10}, file.name
        site.stop()


def test_a_damaged_definition_of_a_table_is_refused(site, workdir):
    site.backup()
    definition, = site.place.glob("tree-000001/engine/data/store/*/*/events_v2.sql")
    flip(definition.parent, definition.name)
    assert "events_v2.sql" in run("restore", site.place, "--data", workdir / "new", code=3).stderr

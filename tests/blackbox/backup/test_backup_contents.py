"""A backup reports the events that it holds, and a site with its own ClickHouse can rehearse a restore."""
import json
import shutil

import pytest
from both_engines import serving
from conftest import free_port, tallyman
from mutation_client import TABLE
from real_clickhouse import RealClickHouse
from real_shards import RealShards
from shard_site import Site, crowd

pytestmark = pytest.mark.integration


def back_up_with_a_queue(site, place):
    site.server.cli("sinks", "pause", check=0)
    site.send(*crowd()[:3])
    site.server.cli("backup", place, check=0)
    listed = json.loads(tallyman("restore", place, "--list", "--json").stdout)
    return listed["captured_events"], listed["event_rows"], listed.get("events_elsewhere")


def test_deleted_rows_are_not_counted(workdir):
    with serving("embedded") as server:
        site = Site(server)
        site.deliver(crowd())
        server.sql(f"ALTER TABLE {TABLE} DELETE WHERE event_id > 10 SETTINGS mutations_sync = 1")
        assert back_up_with_a_queue(site, workdir / "backup") == (51, 13, None)
    assert tallyman("restore", workdir / "backup", "--list").stdout.endswith(", holds 13 event rows\n")
    restored = tallyman("restore", workdir / "backup", "--data", workdir / "restored", "--json")
    assert json.loads(restored.stdout)["event_rows"] == 13 and "external" not in restored.stderr


@pytest.mark.parametrize("engine", ["external", "shards"])
def test_the_drill_runs_on_a_copy_of_clickhouse(engine, make_server, workdir):
    with serving(engine) as server:
        site = Site(server)
        site.deliver(crowd())
        assert back_up_with_a_queue(site, workdir / "backup") == (51, 3, True)
        server.stop()
        server.clickhouse.kill()
        if engine == "shards":
            spare = RealShards(workdir / "spare", 2, free_port, defined=False)
            flags, copies = spare.flags, zip(server.clickhouse, spare)
        else:
            spare = RealClickHouse(workdir / "spare", free_port())
            flags, copies = ["--clickhouse-url", spare.url], [(server.clickhouse, spare)]
        for original, copy in copies:
            shutil.copytree(original.path / "data", copy.path / "data", symlinks=True)
    notes = tallyman("restore", workdir / "backup", "--data", workdir / "drill", "--verify").stderr
    assert "holds 3 event rows" in notes and "external ClickHouse are not in this backup" in notes
    with spare:
        site.server = make_server(*flags, "--clickhouse-readers", "file", name="drill")
        spare.install_readers(site.server)
        assert site.query("SELECT count() FROM events") == [(48,)]
        site.server.cli("engine", "check", check=0)
        assert "engine_events_lost" not in site.problems()
        copy.sql("TRUNCATE TABLE tallyman.events_v2")
        site.server.cli("engine", "check", check=3)

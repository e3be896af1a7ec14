"""Fixtures and checks that the tests of several releases share."""
import json

import pytest

import piped_output
import upgrade_support as support
from site_0_1_0 import destinations
from site_0_2_0 import bucket_options
from site_0_8_0 import run_setup
from stored_text import holders
from upgrade_support import assert_contains
from waiting import wait_for

both_copies = pytest.mark.parametrize("upgraded", ["data", "restored"], indirect=True)


@pytest.fixture
def proxy():
    with destinations() as started:
        yield started


@pytest.fixture
def bucket(minio):
    """Each release's data directory knows its bucket by the same name."""
    created = minio.bucket("backups")
    yield created
    for key in [*created.keys(), ""]:
        created.delete(key)


def check_documents(server, released):
    """Receipts, proofs and checkpoints stay as they were signed, and the auditor's copies still verify."""
    for command, output in released["documents"].items():
        if command in ("head --checkpoint", "proof {proven}") and server.data.name != "data":
            continue  # A restore changes the checkpoint's origin. check_history_continues compares the roots.
        actual = piped_output.run(server, command.format(**released))
        assert piped_output.difference(actual, output, may_grow=False) is None, command
    for name in "proof.json", "checkpoint.txt":
        server.offline("check", name, "--vkey", "vkey.txt", check=0)


def check_finished_work(site, released):
    """What every fixture since 0.2.0 has from `write_finished_work`."""
    rejected, = site.request("GET", "rejected").json["rejected"]
    assert json.loads(rejected["text"]) == {"distinct_id": "nameless"}
    webhook = f"pipelines/{released['pipeline']}"
    assert site.request("GET", webhook).json["names"] == ["refused"]
    assert [row["status"] for row in site.request("GET", f"{webhook}/dead-letters").json["dead_letters"]] == [422]
    assert site.find("ann")["properties"]["name"] == "Zoë 雪"
    assert site.erasures()[released["finished"]] == "done"


def open_whole(server, site_class, released, verify_code=0):
    server.cli("verify", "--chain", check=verify_code)
    server.offline("verify", "--backup", "backup", check=0)
    site = site_class(server.start(), released).open()
    for path, expected in released["reads"].items():
        assert_contains(site.request("GET", path).json, expected, path)
    assert_contains(site.contents(), released["contents"], "contents")
    assert site.erasures()[released["unfinished"]] != "done"
    check_documents(server, released)
    check_finished_work(site, released)
    return site


def check_work_finishes(site, released):
    assert holders(site.server.data, ["device-2"])
    site.finish_work()
    assert_contains(site.contents(), released["final_contents"], "contents")
    site.find("bob", 404)
    site.server.cli("query-table", "verify", check=0)
    assert not holders(site.server.data, ["device-2"])


def check_the_visits_lack_the_erased_user(site, released):
    """The released table of visits counts Bob. A backup has no such table, so it is built."""
    expected = released["final_contents"]["traffic"]
    assert expected["current"] != released["contents"]["traffic"]["current"]
    wait_for(lambda: site.approximate_traffic()["current"]["visitors"] == expected["current"]["visitors"])
    assert_contains(site.approximate_traffic(), expected, "traffic")


def check_imported_orders(site):
    """The release delivered the first order, and left the second in the queue."""
    assert site.table("SELECT JSONExtractString(properties, 'note'), JSONExtractRaw(raw, 'properties') "
                      "FROM tallyman.events_v2 FINAL WHERE event = 'order'") == ["Zoë 雪\t{}"] * 2
    assert [site.import_order(number)["duplicates"] for number in (1, 2)] == [1, 1]


def check_exports_with_an_erasure(upgraded):
    workdir = upgraded.data.parent
    for name in "export.ndjson", "short-export.ndjson":
        upgraded.offline("check", name, "--vkey", "vkey.txt", check=0)
    *start, consistency, erasure, last = (workdir / "short-export.ndjson").read_bytes().splitlines(keepends=True)
    assert b"consistency_proof" in consistency and b"tallyman.erasures" in erasure
    (workdir / "short-export.ndjson").write_bytes(b"".join([*start, last]))
    upgraded.offline("check", "short-export.ndjson", "--vkey", "vkey.txt", check=3)


def check_history_continues(server):
    proof = server.cli("head", "--checkpoint", "--since", "checkpoint.txt", check=0).stdout
    (server.data.parent / "later.txt").write_text(proof)
    server.offline("check", "later.txt", "--vkey", "vkey.txt", "--since", "checkpoint.txt", check=0)


def check_the_deleted_file_stays_deleted(server, released):
    support.wait_for_delivery(server, [released["waiting_file"]])
    delivered = support.delivered_files(server.data.parent).values()
    assert "trailer" in delivered and "outtake" not in delivered
    id = released["deleted_file"]["object_id"]
    assert server.get(f"/api/v1/receipts/{id}").json == released["deleted_file"]
    assert support.send(server, "DELETE", f"/api/v1/artifacts/{id}").status == 204
    assert holders(server.data, ["trailer"]) and not holders(server.data, ["outtake"])


def check_bucket_backups(upgraded, site_class, released, minio, bucket):
    """The release made two backups to the bucket, and the current build adds a third."""
    workdir = upgraded.data.parent
    support.load_bucket(bucket, workdir)
    options = bucket_options(minio, bucket, workdir)
    support.wait_for_engine(upgraded.start())
    assert json.loads(upgraded.cli("backup", *options, "--json", check=0).stdout)["number"] == 3
    assert upgraded.stop() == 0
    upgraded.offline("verify", "--backup", *options, "--number", "1", check=0)
    for number in "23":
        restored = support.FixtureServer(workdir, f"restored-{number}", upgraded.args)
        restored.cli("restore", *options, "--number", number, "--verify", check=0)
        try:
            check_work_finishes(open_whole(restored, site_class, released), released)
            check_history_continues(restored)
        finally:
            restored.stop()


def check_setup_replaces(workdir, proxy_name, files):
    """Over a release's files, `setup` writes the same site as without them, and keeps the settings."""
    for name, text in files.items():
        (workdir / name).write_text(text)
    updated = run_setup(workdir, proxy_name)
    (workdir / "site").unlink()
    assert updated == run_setup(workdir, proxy_name) and updated["tallyman.json"] == files["tallyman.json"]
    return updated

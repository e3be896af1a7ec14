"""The current build opens and restores the data of release 0.13.0."""
import shutil

import pytest

import checks
import upgrade_support as support
from mutation_client import edit_database
from site_0_8_0 import PROXIES
from site_0_13_0 import BACKUP, REFUNDS, Site
from visit_checks import EAGER
from waiting import wait_for

RELEASED = support.recording("0.13.0")
proxy, bucket, both_copies = checks.proxy, checks.bucket, checks.both_copies


@pytest.fixture
def upgraded(workdir, proxy, request):
    yield from support.released_server("0.13.0", workdir, request.param, proxy.flags)


def check_first_claims(site):
    """Reports count a claimed daily ID's view for its user, but the user's own activity is only the sign-in."""
    for user, ids in {"lena": 2, "milo": 2, "nora": 1}.items():
        assert len(site.find(user)["distinct_ids"]) == ids, user
    daily_id = site.find("milo")["distinct_ids"][1]
    for name in "milo", daily_id:
        assert site.request("GET", f"persons/activity?distinct_id={name}").json["event_count"] == 1, name
    assert site.table("SELECT countIf(expires < 65535) FROM tallyman.person_ids_v1 FINAL") == ["2"]


def imported(site):
    site.server.settle()
    return site.table("SELECT concat(event, ' ', JSONExtractString(properties, 'import')) AS name, count() "
                      "FROM tallyman.events_v2 FINAL WHERE event IN ('order', 'refund') AND NOT is_deleted "
                      "GROUP BY name ORDER BY name")


def check_imports_continue_and_can_be_undone(site):
    before = [row["import_id"] for row in site.imports()]
    assert [row["state"] for row in site.imports()] == ["complete", "unfinished", "undone", "undone", "complete"]
    assert site.import_refund("unfinished", 14)["accepted"] == 1
    assert [row["import_id"] for row in site.imports()] == before
    assert imported(site) == ["order \t2", "refund unfinished\t2"]
    site.undo("unfinished")
    site.undo("orders.jsonl")
    assert imported(site) == ["order \t1"]
    assert [site.import_order(number)["duplicates"] for number in (1, 2)] == [1, 0]
    assert [site.import_refund(name)["accepted"] for name in REFUNDS] == [1, 1, 1], "each undo freed its UUIDs"


def check_the_project_s_deletion_finishes(site):
    server, file = site.server, RELEASED["closed_file"]["object_id"]
    wait_for(lambda: support.send(server, "POST", "/api/v1/projects", {"id": "closed"}).status == 201, "a free ID")
    assert site.table("SELECT count() FROM tallyman.events_v2 WHERE project = 'closed'") == ["0"]
    assert not (server.data / "uploads" / file).exists()
    assert support.delivered_files(server.data.parent)[f"{file}/farewell.txt"] == "farewell"


@pytest.mark.costly
@both_copies
def test_released_data_is_whole_and_unfinished_work_resumes(upgraded):
    upgraded.env |= EAGER
    site = checks.open_whole(upgraded, Site, RELEASED)
    if not upgraded.is_restored:
        shutil.rmtree(upgraded.data / "offsite/copy")  # it keeps erased data until the next backup to the bucket
    checks.check_work_finishes(site, RELEASED)
    checks.check_the_visits_lack_the_erased_user(site, RELEASED)
    checks.check_imported_orders(site)
    check_first_claims(site)
    check_imports_continue_and_can_be_undone(site)
    check_the_project_s_deletion_finishes(site)
    checks.check_the_deleted_file_stays_deleted(upgraded, RELEASED)
    checks.check_history_continues(upgraded)
    upgraded.cli("backup", "backup", check=0)
    upgraded.cli("verify", "--chain", check=0)


@pytest.mark.costly
@pytest.mark.parametrize("upgraded", ["data"], indirect=True)
def test_the_backups_in_the_bucket_restore_whole_and_continue(upgraded, minio, bucket):
    checks.check_bucket_backups(upgraded, Site, RELEASED, minio, bucket)


@pytest.mark.parametrize("upgraded", ["data"], indirect=True)
def test_released_exports_of_the_history_verify_with_their_erasure(upgraded):
    checks.check_exports_with_an_erasure(upgraded)


@pytest.mark.parametrize("upgraded", ["data"], indirect=True)
def test_the_released_mark_reveals_an_older_database(upgraded):
    edit_database(upgraded, "UPDATE meta SET value = value - 1 WHERE name = 'marked_commits'")
    assert "is older than its data directory" in upgraded.cli("serve", "--listen", "", check=1).stderr


@pytest.mark.parametrize("upgraded", ["data"], indirect=True)
def test_the_status_keeps_the_released_backup_targets(upgraded):
    def records():
        targets = support.send(upgraded, "GET", "/api/v1/status").json["backup"]["targets"]
        return {target["target"].partition(" at ")[0]: target["record"] for target in targets}

    upgraded.env["TALLYMAN_ENGINE"] = "off"
    upgraded.start()
    released = records()
    assert sorted(released) == [BACKUP, "s3://backups/site"]
    assert upgraded.stop() == 0
    upgraded.cli("backup", BACKUP, check=0)
    upgraded.start()
    assert records() == released


@pytest.mark.parametrize("name", PROXIES)
def test_setup_replaces_the_released_site(workdir, name):
    checks.check_setup_replaces(workdir, name, RELEASED["setup"][name])

"""The current build opens and restores the data of release 0.11.0."""
import shutil

import pytest

import checks
import upgrade_support as support
from site_0_8_0 import PROXIES
from site_0_11_0 import Site
from visit_checks import EAGER

RELEASED = support.recording("0.11.0")
proxy, bucket, both_copies = checks.proxy, checks.bucket, checks.both_copies


@pytest.fixture
def upgraded(workdir, proxy, request):
    yield from support.released_server("0.11.0", workdir, request.param, proxy.flags)


@pytest.mark.costly
@both_copies
def test_released_data_is_whole_and_unfinished_work_resumes(upgraded):
    upgraded.env |= EAGER
    site = checks.open_whole(upgraded, Site, RELEASED)
    assert [(row["events"], row["persons"]) for row in site.contents()["accounts"]] == [(3, 2)]
    if not upgraded.is_restored:
        shutil.rmtree(upgraded.data / "offsite/copy")  # it keeps erased data until the next backup to the bucket
    checks.check_work_finishes(site, RELEASED)
    checks.check_the_visits_lack_the_erased_user(site, RELEASED)
    checks.check_the_deleted_file_stays_deleted(upgraded, RELEASED)
    checks.check_history_continues(upgraded)
    for _ in range(2):
        upgraded.cli("backup", "backup", check=0)
    assert upgraded.offline("restore", "backup", "--list", check=0).stdout.count("\n") == 2, "its --keep still holds"
    upgraded.cli("verify", "--chain", check=0)


@pytest.mark.costly
@pytest.mark.parametrize("upgraded", ["data"], indirect=True)
def test_the_backups_in_the_bucket_restore_whole_and_continue(upgraded, minio, bucket):
    checks.check_bucket_backups(upgraded, Site, RELEASED, minio, bucket)


@pytest.mark.parametrize("upgraded", ["data"], indirect=True)
def test_a_released_export_of_the_history_verifies(upgraded):
    assert "export" in upgraded.offline("check", "export.ndjson", "--vkey", "vkey.txt", check=0).stdout


@both_copies
def test_only_the_projects_that_were_opened_take_uploads_without_a_key(upgraded):
    upgraded.env["TALLYMAN_ENGINE"] = "off"
    site, receipt = Site(upgraded.start(), RELEASED), RELEASED["anonymous_file"]
    assert upgraded.get(f"/api/v1/receipts/{receipt['object_id']}").json == receipt
    assert [site.upload_without_key(project, "reply").status for project in ("inbox", "films")] == [201, 401]


@pytest.mark.parametrize("name", PROXIES)
def test_setup_replaces_the_released_site(workdir, name):
    checks.check_setup_replaces(workdir, name, RELEASED["setup"][name])

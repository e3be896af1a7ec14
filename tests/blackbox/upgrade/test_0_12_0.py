"""The current build opens and restores the data of release 0.12.0."""
import shutil

import pytest

import checks
import upgrade_support as support
from site_0_8_0 import PROXIES
from site_0_12_0 import Site
from visit_checks import EAGER

RELEASED = support.recording("0.12.0")
proxy, bucket, both_copies = checks.proxy, checks.bucket, checks.both_copies


@pytest.fixture
def upgraded(workdir, proxy, request):
    yield from support.released_server("0.12.0", workdir, request.param, proxy.flags)


def check_daily_ids(site):
    assert [len(site.find(user)["distinct_ids"]) for user in ("lena", "milo", "nora")] == [2, 1, 1]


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
    check_daily_ids(site)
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


@pytest.mark.parametrize("name", PROXIES)
def test_setup_replaces_the_released_site(workdir, name):
    checks.check_setup_replaces(workdir, name, RELEASED["setup"][name])

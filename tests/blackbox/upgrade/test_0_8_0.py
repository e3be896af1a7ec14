"""The current build opens and restores the data of releases 0.8.0 and 0.9.0, which have the same formats."""
import shutil

import pytest

import checks
import upgrade_support as support
from checks import check_history_continues, check_the_deleted_file_stays_deleted, check_work_finishes, open_whole
from site_0_1_0 import StoredHook
from site_0_5_0 import Site
from site_0_8_0 import PROXIES, append_orders
from waiting import wait_for

proxy, bucket, both_copies = checks.proxy, checks.bucket, checks.both_copies


@pytest.fixture(params=["0.9.0", "0.8.0"])
def release(request):
    return request.param


@pytest.fixture
def released(release):
    return support.recording(release)


@pytest.fixture
def upgraded(release, workdir, proxy, request):
    yield from support.released_server(release, workdir, request.param, proxy.flags)


@pytest.mark.costly
@both_copies
def test_released_data_is_whole_and_unfinished_work_resumes(upgraded, released):
    site = open_whole(upgraded, Site, released)
    if not upgraded.is_restored:
        shutil.rmtree(upgraded.data / "offsite/copy")  # it keeps erased data until the next backup to the bucket
    check_work_finishes(site, released)
    check_the_deleted_file_stays_deleted(upgraded, released)
    check_history_continues(upgraded)
    upgraded.cli("backup", "backup", check=0)
    upgraded.cli("verify", "--chain", check=0)


@pytest.mark.costly
@pytest.mark.parametrize("upgraded", ["data"], indirect=True)
def test_the_backups_in_the_bucket_restore_whole_and_continue(upgraded, released, minio, bucket):
    checks.check_bucket_backups(upgraded, Site, released, minio, bucket)


@pytest.mark.integration
@both_copies
def test_a_webhook_stays_limited_to_its_sources(upgraded, released, proxy):
    upgraded.args += ["--no-engine"]
    hook = StoredHook(Site(upgraded.start(), released), released["limited_webhook"])
    upgraded.cli("sinks", "resume", check=0)
    assert hook.do("resume", reviewed=True)["sources"] == ["invoices", "payments"]
    append_orders(upgraded, "later")

    def orders():
        return [(item["data"]["batch_id"], item["data"]["source"]) for item in proxy.receiver.items
                if item["data"].get("stream") == "orders"]

    wait_for(lambda: ("later", "payments") in orders())
    assert orders() == [(name, source) for name in ("backlog", "later") for source in ("invoices", "payments")]


@pytest.mark.parametrize("name", PROXIES)
def test_setup_replaces_the_released_site(workdir, release, released, name):
    files = released["setup"][name]
    updated = checks.check_setup_replaces(workdir, name, files)
    assert "400ms" in updated["site"] and ("400ms" in files["site"]) == (release == "0.9.0")

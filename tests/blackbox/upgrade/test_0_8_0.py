"""The current build opens and restores the data of releases 0.8.0 and 0.9.0, which have the same
stored formats, and keeps what their commands print.

Each make_REVISION.py recorded the expected values from the released binary. Additions pass; removals and changes fail.
"""
import json
import shutil

import pytest

import test_0_1_0
import upgrade_support as support
from test_0_7_0 import check_the_deleted_file_stays_deleted
from test_0_2_0 import check_history_continues, check_interface, check_status_fields, check_work_finishes, open_whole
from waiting import wait_for
from site_0_1_0 import StoredHook
from site_0_5_0 import Site
from site_0_8_0 import PROXIES, append_orders, run_setup
from site_0_2_0 import bucket_options

proxy, both_copies = test_0_1_0.proxy, test_0_1_0.both_copies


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
def test_released_data_and_interface_are_whole_and_unfinished_work_resumes(upgraded, released):
    site = open_whole(upgraded, Site, released)
    if not upgraded.is_restored:
        check_interface(upgraded, released, later_scopes=())
        shutil.rmtree(upgraded.data / "offsite/copy")  # it keeps erased data until the next backup to the bucket
    check_work_finishes(site, released)
    if not upgraded.is_restored:  # a restored directory has made no backup to the bucket
        check_status_fields(site, released)
    check_the_deleted_file_stays_deleted(upgraded, released)
    check_history_continues(upgraded)
    upgraded.cli("backup", "backup", check=0)
    upgraded.cli("verify", "--chain", check=0)


@pytest.fixture
def bucket(minio):
    """Each release's data directory knows its bucket by the same name."""
    created = minio.bucket("backups")
    yield created
    for key in [*created.keys(), ""]:
        created.delete(key)


@pytest.mark.costly
@pytest.mark.parametrize("upgraded", ["data"], indirect=True)
def test_the_backups_in_the_bucket_restore_whole_and_continue(upgraded, released, minio, bucket, proxy, workdir):
    support.load_bucket(bucket, workdir)
    options = bucket_options(minio, bucket, workdir)
    support.wait_for_engine(upgraded.start())
    assert json.loads(upgraded.cli("backup", *options, "--json", check=0).stdout)["number"] == 3
    assert upgraded.stop() == 0
    upgraded.offline("verify", "--backup", *options, "--number", "1", check=0)
    for number in "23":
        restored = support.FixtureServer(workdir, f"restored-{number}", proxy.flags)
        restored.cli("restore", *options, "--number", number, "--verify", check=0)
        try:
            check_work_finishes(open_whole(restored, Site, released), released)
            check_history_continues(restored)
        finally:
            restored.stop()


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
    for file, text in files.items():
        (workdir / file).write_text(text)
    updated = run_setup(workdir, name)
    (workdir / "site").unlink()
    assert updated == run_setup(workdir, name) and updated["tallyman.json"] == files["tallyman.json"]
    assert "400ms" in updated["site"] and ("400ms" in files["site"]) == (release == "0.9.0")

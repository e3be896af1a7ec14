"""The current build opens and restores the data of release 0.5.0."""
import pytest

import checks
import upgrade_support as support
from checks import check_history_continues, check_work_finishes, open_whole
from conftest import free_port
from real_minio import chosen_store
from site_0_1_0 import S3_ADDRESS
from site_0_5_0 import Site
from upgrade_support import assert_contains

RELEASED = support.recording("0.5.0")
proxy, both_copies = checks.proxy, checks.both_copies


@pytest.fixture
def upgraded(workdir, proxy, request):
    yield from support.released_server("0.5.0", workdir, request.param, proxy.flags)


def check_imports_add_nothing_twice(site):
    for name, totals in site.import_files().items():
        assert (totals["imported"], totals["duplicates"]) == (0, RELEASED["imports"][name]["imported"]), name
    assert site.imported() == RELEASED["imported"]


@pytest.mark.costly
@both_copies
def test_released_data_is_whole_and_unfinished_work_resumes(upgraded, proxy):
    site = open_whole(upgraded, Site, RELEASED)
    check_work_finishes(site, RELEASED)
    check_imports_add_nothing_twice(site)
    assert site.file_notices(proxy.receiver, reviewed=upgraded.is_restored) == RELEASED["metadata"]
    check_history_continues(upgraded)
    upgraded.cli("backup", "backup", check=0)
    upgraded.cli("verify", "--chain", check=0)


@pytest.mark.integration
@both_copies
def test_the_export_continues_with_each_event_once(upgraded, proxy, workdir):
    minio = chosen_store()(workdir / "minio", free_port())
    minio.secret_key = RELEASED["s3_secret"]
    with minio:
        blog = Site(upgraded.start(), RELEASED).open().project("blog")
        proxy.ports[S3_ADDRESS], blog.bucket = minio.port, minio.bucket("exports")
        objects = support.load_bucket(blog.bucket, workdir)
        upgraded.cli("sinks", "resume", check=0)
        blog.resume(reviewed=upgraded.is_restored, adopt=upgraded.is_restored)
        _, rows = blog.published(RELEASED["last_write"])
        assert {key: blog.bucket.get(key) for key in objects} == objects
    assert [row["event"] for row in rows] == ["exported", "delivered", "queued"]
    assert_contains(rows, RELEASED["exported"], "rows")

"""The current build opens and restores the data of release 0.2.0."""
import json

import pytest

import upgrade_support as support
from checks import check_history_continues, check_work_finishes, open_whole
from site_0_1_0 import destinations
from site_0_2_0 import Site, bucket_options
from waiting import wait_for

RELEASED = support.recording("0.2.0")


@pytest.fixture
def upgraded(workdir, request):
    """A server that is not yet started."""
    support.unpack("0.2.0", workdir)
    with destinations() as proxy:
        server = support.FixtureServer(workdir, getattr(request, "param", "data"), proxy.flags)
        yield server
        server.stop()
    print(server.log[-8000:])


def check_summaries_are_rebuilt(server):
    summaries = list((server.data / "index").glob("*.sum"))
    wait_for(lambda: {path.read_bytes()[8] for path in summaries} == {3})


def test_released_data_is_whole_and_unfinished_work_resumes(upgraded):
    site = open_whole(upgraded, Site, RELEASED)
    check_summaries_are_rebuilt(upgraded)
    check_work_finishes(site, RELEASED)
    check_history_continues(upgraded)
    upgraded.cli("backup", "backup", check=0)


@pytest.mark.parametrize("upgraded", ["restored"], indirect=True)
def test_the_off_site_backup_restores_whole_and_continues(upgraded, minio, workdir):
    bucket = minio.bucket()
    support.load_bucket(bucket, workdir)
    options = bucket_options(minio, bucket, workdir)
    upgraded.cli("restore", *options, "--verify", check=0)
    check_work_finishes(open_whole(upgraded, Site, RELEASED), RELEASED)
    check_history_continues(upgraded)
    assert json.loads(upgraded.cli("backup", *options, "--json", check=0).stdout)["number"] == 2
    for number in "12":
        upgraded.offline("verify", "--backup", *options, "--number", number, check=0)

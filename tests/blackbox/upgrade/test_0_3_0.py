"""The current build opens and restores the data of release 0.3.0."""
import pytest

import upgrade_support as support
from checks import check_history_continues, check_work_finishes, open_whole
from site_0_1_0 import destinations
from site_0_3_0 import Site

RELEASED = support.recording("0.3.0")


@pytest.fixture
def upgraded(workdir, request):
    """A server that is not yet started."""
    support.unpack("0.3.0", workdir)
    with destinations() as proxy:
        server = support.FixtureServer(workdir, getattr(request, "param", "data"), proxy.flags)
        yield server
        server.stop()
    print(server.log[-8000:])


def check_suppressions_hold(server):
    server.cli("project", "create", "blog", check=0)
    server.cli("engine", "recover", "older", "--project", "blog", "--into", "blog", "--yes", check=0)
    assert server.cli("query", "blog", "select distinct_id from events", check=0).stdout == '{"distinct_id":"kept"}\n'


def test_released_data_is_whole(upgraded):
    site = open_whole(upgraded, Site, RELEASED)
    site.call("query-events", "query", 403, {"sql": "select 1"}, RELEASED["viewer"])
    assert "rebuilding the index" not in upgraded.log
    check_work_finishes(site, RELEASED)
    check_history_continues(upgraded)
    check_suppressions_hold(upgraded)
    upgraded.cli("backup", "backup", check=0)


@pytest.mark.costly
@pytest.mark.parametrize("upgraded", ["restored"], indirect=True)
def test_the_backup_restores_whole_and_continues(upgraded):
    upgraded.cli("restore", "backup", "--verify", check=0)
    check_work_finishes(open_whole(upgraded, Site, RELEASED), RELEASED)
    check_history_continues(upgraded)
    check_suppressions_hold(upgraded)

"""The current build opens and restores the data of release 0.7.0."""
import pytest

import checks
import upgrade_support as support
from checks import check_history_continues, check_the_deleted_file_stays_deleted, check_work_finishes, open_whole
from conftest import batch
from site_0_5_0 import Site

RELEASED = support.recording("0.7.0")
proxy, both_copies = checks.proxy, checks.both_copies


@pytest.fixture
def upgraded(workdir, proxy, request):
    yield from support.released_server("0.7.0", workdir, request.param, proxy.flags)


@pytest.mark.costly
@both_copies
def test_released_data_is_whole_and_unfinished_work_resumes(upgraded):
    site = open_whole(upgraded, Site, RELEASED)
    check_work_finishes(site, RELEASED)
    check_the_deleted_file_stays_deleted(upgraded, RELEASED)
    check_history_continues(upgraded)
    upgraded.cli("backup", "backup", check=0)
    upgraded.cli("verify", "--chain", check=0)


@pytest.mark.integration
@both_copies
def test_a_key_stays_limited_to_its_sources(upgraded):
    upgraded.args += ["--no-engine"]
    upgraded.start()
    key = {"Authorization": f"Bearer {RELEASED['limited_key']}"}
    for source, status in ("payments", 200), ("test", 403):
        assert support.send(upgraded, "POST", "/v1/events", batch("later", source=source), key).status == status
        assert upgraded.get(f"/v1/events?source={source}", headers=key).status == status
    events = upgraded.get("/v1/events", headers=key).json["events"]
    assert [event["source"] for event in events] == ["system", "invoices", "payments"]

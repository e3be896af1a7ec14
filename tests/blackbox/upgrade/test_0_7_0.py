"""The current build opens and restores the data of release 0.7.0, and keeps what its commands print.

make_a29c86f3.py recorded the expected values from the released binary. Additions pass; removals and changes fail.
"""
import pytest

import test_0_1_0
import upgrade_support as support
from conftest import batch
from stored_text import holders
from test_0_2_0 import check_history_continues, check_interface, check_status_fields, check_work_finishes, open_whole
from site_0_5_0 import Site

RELEASED = support.recording("0.7.0")
proxy, both_copies = test_0_1_0.proxy, test_0_1_0.both_copies


@pytest.fixture
def upgraded(workdir, proxy, request):
    yield from support.released_server("0.7.0", workdir, request.param, proxy.flags)


def check_the_deleted_file_stays_deleted(server, released):
    support.wait_for_delivery(server, [released["waiting_file"]])
    delivered = support.delivered_files(server.data.parent).values()
    assert "trailer" in delivered and "outtake" not in delivered
    id = released["deleted_file"]["object_id"]
    assert server.get(f"/api/v1/receipts/{id}").json == released["deleted_file"]
    assert support.send(server, "DELETE", f"/api/v1/artifacts/{id}").status == 204
    assert holders(server.data, ["trailer"]) and not holders(server.data, ["outtake"])


@pytest.mark.costly
@both_copies
def test_released_data_and_interface_are_whole_and_unfinished_work_resumes(upgraded):
    site = open_whole(upgraded, Site, RELEASED)
    if not upgraded.is_restored:
        check_interface(upgraded, RELEASED, later_scopes=())
    check_work_finishes(site, RELEASED)
    check_status_fields(site, RELEASED)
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

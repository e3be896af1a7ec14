"""The current build opens and restores the data of release 0.6.0."""
import time

import pytest

import checks
import upgrade_support as support
from checks import check_history_continues, check_work_finishes, open_whole
from site_0_6_0 import ORIGIN, Site
from waiting import wait_for
from wrong_clock import restart_with_clock

RELEASED = support.recording("0.6.0")
proxy, both_copies = checks.proxy, checks.both_copies


@pytest.fixture
def upgraded(workdir, proxy, request):
    yield from support.released_server("0.6.0", workdir, request.param, proxy.flags)


def check_the_waiting_file_is_delivered(server, delivered_before):
    support.wait_for_delivery(server, [RELEASED["waiting_file"]])
    delivered = support.delivered_files(server.data.parent)
    assert "reel" in delivered_before.values() and "trailer" not in delivered_before.values()
    assert delivered_before.items() <= delivered.items() and "trailer" in delivered.values()


def check_the_retention_is_held_until_it_is_set_again(site):
    assert site.retention() == ["held", "expired"]
    site.server.cli("event-retention", "set", "logs", "--days", "7", "--yes", check=0)
    wait_for(lambda: site.retention() == ["active"], site.retention)


@pytest.mark.costly
@both_copies
def test_released_data_is_whole_and_unfinished_work_resumes(upgraded, workdir):
    delivered = support.delivered_files(workdir)
    site = open_whole(upgraded, Site, RELEASED)
    check_work_finishes(site, RELEASED)
    check_the_waiting_file_is_delivered(upgraded, delivered)
    check_the_retention_is_held_until_it_is_set_again(site)
    check_history_continues(upgraded)
    upgraded.cli("backup", "backup", check=0)
    upgraded.cli("verify", "--chain", check=0)


@pytest.mark.integration
@both_copies
def test_a_kept_sign_in_survives_the_upgrade_but_not_a_restore(upgraded):
    """It lasts 30 days, so the server runs on the day after the sign-in."""
    upgraded.args += ["--public-url", ORIGIN, "--no-engine"]
    restart_with_clock(upgraded, RELEASED["signed_in_at"] + 86400 - time.time())
    statuses = [upgraded.get(f"/api/v1/projects/{path}", headers=RELEASED["sign_in"]).status
                for path in ("shop/rejected", "shop/keys", "logs/rejected")]
    assert statuses == ([401, 401, 401] if upgraded.is_restored else [200, 403, 403])

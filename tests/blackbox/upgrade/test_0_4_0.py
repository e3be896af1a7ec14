"""The current build opens and restores the data of release 0.4.0."""
import json

import pytest

import upgrade_support as support
from checks import check_history_continues, check_work_finishes, open_whole
from site_0_1_0 import destinations
from site_0_4_0 import LOST, Site
from upgrade_support import assert_contains

RELEASED = support.recording("0.4.0")


@pytest.fixture
def upgraded(workdir, request):
    """A server that is not yet started."""
    support.unpack("0.4.0", workdir)
    with destinations() as proxy:
        server = support.FixtureServer(workdir, getattr(request, "param", "data"), proxy.flags)
        yield server
        server.stop()
    print(server.log[-8000:])


def check_later_events_survive(site, contents, erasures):
    """Carl returned after his erasure, and `blog` has the ID of a deleted project."""
    site.server.cli("engine", "check", check=0)
    site.server.settle()
    site.server.cli("backup", "backup", check=0)  # Otherwise the status reports the age of the restored backup.
    site.server.cli("status", check=0)
    site.server.cli("verify", "--chain", check=0)
    assert site.is_sorted_by_time()
    assert site.table("SELECT event FROM tallyman.events_v2 FINAL WHERE project = 'blog' OR distinct_id = 'carl' "
                      "ORDER BY event_id") == ["later", "returned", "lost", "lost"]
    assert site.erasures() == {RELEASED[name]: "done" for name in erasures}
    assert_contains(site.contents(), contents, "contents")


@pytest.mark.costly
def test_released_data_is_whole_and_the_loss_can_be_made_up(upgraded):
    site = open_whole(upgraded, Site, RELEASED, verify_code=3)
    assert not site.is_sorted_by_time()
    loss, = site.losses()
    assert "blog" in loss and f"lacks {len(LOST)} of the events" in loss
    check_work_finishes(site, RELEASED)
    site.send_to_blog(LOST)  # They are duplicates now.
    check_later_events_survive(site, RELEASED["final_contents"], ["finished", "unfinished"])
    check_history_continues(upgraded)


@pytest.mark.parametrize("upgraded", ["restored"], indirect=True)
def test_the_backup_restores_whole_and_continues(upgraded):
    upgraded.cli("restore", "backup", "--verify", check=0)
    site = Site(upgraded.start(), RELEASED).open()
    assert_contains(site.contents(), RELEASED["backup_contents"], "contents")
    upgraded.cli("sinks", "resume", "--reviewed", check=0)
    site.finish_work()
    check_later_events_survive(site, RELEASED["backup_contents"], ["finished"])
    check_history_continues(upgraded)


@pytest.mark.costly
@pytest.mark.parametrize("upgraded", ["restored"], indirect=True)
def test_later_page_groups_are_carried_into_the_released_backup(upgraded, workdir):
    upgraded.cli("restore", "backup", check=0)
    support.wait_for_engine(upgraded.start())
    upgraded.cli("project", "set", "shop", "--page-groups", '["/reset/:key"]', check=0)
    number = json.loads(upgraded.cli("backup", "backup", "--keep", "2", "--json", check=0).stdout)["number"]
    upgraded.stop()
    restored = support.FixtureServer(workdir, "again", upgraded.args)
    restored.cli("restore", "backup", "--number", str(number - 1), "--verify", check=0)
    try:
        site = Site(restored.start(), RELEASED).open()
        assert support.send(restored, "GET", "/api/v1/projects/shop").json["page_groups"] == ["/reset/:key"]
        assert_contains(site.contents(), RELEASED["backup_contents"], "contents")
    finally:
        restored.stop()


@pytest.mark.costly
def test_a_report_can_take_the_name_of_a_released_query(upgraded):
    upgraded.start()
    upgraded.cli("saved-report", "save", "shop", "plans", "trend", "--request", "{}", check=0)
    assert upgraded.cli("saved-query", "list", "shop", check=0).stdout.split()[2:] == [
        "plans", "2026-12-30T08:14:11.939Z"]
    upgraded.cli("saved-report", "delete", "shop", "plans", "--yes", check=0)
    assert "group by plan" in upgraded.cli("saved-query", "show", "shop", "plans", check=0).stdout

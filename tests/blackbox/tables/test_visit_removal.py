"""Once a removal is applied, no report reads the old rows of the table of visits."""
import contextlib
import threading

import pytest
from both_engines import engines, serving
from mutation_client import edit_database
from stored_text import holders
from visit_checks import EAGER, VISITS, Site, relayed_sites, view
from waiting import HANG_SECONDS, wait_for

SECRET = "/only-ann-was-here"
pytestmark = [pytest.mark.integration, pytest.mark.costly]


@pytest.fixture(scope="module", params=engines(pytest.mark.slow))
def server(request):
    with serving(request.param, "--query-table", "on", env=EAGER) as running:
        running.sites = [Site(running) for _ in range(6)]
        running.allow_queries()
        yield running


def pages(report):
    return [row["value"] for row in report["pages"]]


def fill(site, path=SECRET):
    """Returns the UUID of Ann's view."""
    ann = view("ann", "03-25T10:00", path)
    site.send(view("cid", "03-27T10:00"))  # a slice of its own, which no repair replaces
    site.send(ann, view("bob", "03-25T11:00"))
    assert path in pages(site.check())
    return ann["uuid"]


def apply(site, change, event):
    if change == "deletion":
        site.delete(event)
    elif change == "correction":
        site.correct(event, {"event": "$pageview", "distinct_id": "ann", "timestamp": "2025-04-02T10:00:00Z",
                             "properties": {"$pathname": "/corrected"}})
    else:
        site.server.cli("person", "erase", site.name, "ann", "--no-physical", "--yes", check=0)
    site.settle()


@pytest.mark.parametrize("change", ["deletion", "correction", "erasure"])
def test_a_change_reaches_the_next_report(server, change):
    site = server.sites.pop()
    event = fill(site, "/old")
    untouched = site.parts()["2025-03-27"]
    apply(site, change, event)
    assert "/old" not in pages(site.check_at_once())
    assert site.check() and site.parts()["2025-03-27"] == untouched


def test_a_physical_erasure_removes_the_files(server):
    site = server.sites.pop()
    fill(site)
    untouched = site.parts()["2025-03-27"]
    site.sql(f"CREATE TABLE {VISITS}_staging AS {VISITS}")  # as a crash leaves it
    site.sql(f"INSERT INTO {VISITS}_staging SELECT * FROM {VISITS}")
    assert holders(server.data.parent, [SECRET])
    if server.clickhouse:  # it would keep the other tables' replaced parts for minutes
        for table in "events_v2", "sessions_v1", "persons_v1", "person_ids_v1":
            site.sql(f"ALTER TABLE tallyman.{table} MODIFY SETTING old_parts_lifetime = 1")
    server.cli("person", "erase", site.name, "ann", "--physical", "--yes", check=0)
    assert not holders(server.data.parent, [SECRET])
    assert site.sql(f"SELECT count() FROM {VISITS} WHERE has(pages, '{SECRET}')") == "0"
    assert pages(site.check()) == ["/"] and site.parts()["2025-03-27"] == untouched


def test_a_physical_erasure_removes_a_part_that_was_detached():
    with serving("embedded", env=EAGER) as server:
        site = Site(server)
        fill(site)
        site.sql(f"ALTER TABLE {VISITS} DETACH PART '{site.parts()['2025-03-25']}'")
        server.cli("person", "erase", site.name, "ann", "--physical", "--yes", check=0)
        assert not holders(server.data, [SECRET])
        assert pages(site.check()) == ["/"]


def test_a_physical_erasure_keeps_other_projects_days_with_clickhouse_s_own_cleanup_periods(workdir):
    with relayed_sites(workdir, count=2, slow_cleanup=True) as (site, other):
        fill(site)
        fill(other, "/other")
        for table in "events_v2", "sessions_v1", "persons_v1", "person_ids_v1":  # or they would take minutes
            site.sql(f"ALTER TABLE tallyman.{table} MODIFY SETTING old_parts_lifetime = 1, cleanup_delay_period = 1, "
                     "max_cleanup_delay_period = 1, cleanup_delay_period_random_add = 0")
        site.server.allow_queries()  # its restart ends the waits that began under the old periods
        identity = "SELECT uuid FROM system.tables WHERE database = 'tallyman' AND name = 'visits_v1'"
        before = other.check() and other.parts(), site.sql(identity)
        site.server.cli("person", "erase", site.name, "ann", "--physical", "--yes", check=0)
        assert not holders(workdir, [SECRET])
        assert (other.parts(), site.sql(identity)) == before


def test_a_project_that_a_deletion_makes_too_small_loses_its_rows_without_a_listing(workdir):
    """The relay leaves the listing of projects alone, as in the hour between two of them."""
    is_small = threading.Event()

    def rewrite(_, body):
        return body.replace(b"period.1 AS event_total", b"0 AS event_total") if is_small.is_set() else body

    with relayed_sites(workdir, rewrite) as (site,):
        event = fill(site)
        is_small.set()
        apply(site, "deletion", event)
        wait_for(lambda: not site.parts())


def test_a_deleted_project_leaves_no_rows(server):
    site, other = server.sites.pop(), server.sites.pop()
    fill(site, "/old")
    fill(other, "/old")
    parts = other.parts()
    site.delete_project()
    assert not site.parts() and other.parts() == parts


def test_a_retention_reaches_the_next_report():
    with serving("embedded", env=EAGER) as server:
        site = Site(server)
        server.settle()
        server.cli("sinks", "pause", check=0)
        site.request("POST", "/batch", {"api_key": site.token, "batch": [view("ann", "03-25T10:00", "/old")]})
        assert server.stop() == 0
        edit_database(server, "UPDATE events SET checksum = NULL, received_ms = received_ms - 100 * 86400000; "
                              "UPDATE projects SET created_ms = 1")
        server.start()
        server.cli("sinks", "resume", check=0)
        site.send(view("bob", "03-25T11:00"))
        assert pages(site.check()) == ["/", "/old"]
        server.cli("event-retention", "set", site.name, "--days", "30", "--yes", check=0)
        server.settle()
        assert pages(site.check_at_once()) == ["/"]
        assert pages(site.check()) == ["/"]


def test_an_operator_s_deletion_reaches_the_reports():
    with serving("embedded", env=EAGER) as server:
        site = Site(server)
        fill(site)
        site.sql("ALTER TABLE tallyman.events_v2 DELETE WHERE distinct_id = 'ann' SETTINGS mutations_sync = 1")
        # A working set can show the deletion before the job has noticed it.
        wait_for(lambda: site.sql("SELECT count() FROM tallyman.sessions_v1 WHERE distinct_id = 'ann'") == "0")
        assert pages(site.check_at_once()) == ["/"]


class Brake:
    """Holds the statement that follows the filling of the staging table, while it is closed."""

    def __init__(self):
        self.open, self.holds = threading.Event(), threading.Event()
        self.open.set()

    def __call__(self, _, body):
        if body.startswith(b"SELECT count() AS n FROM tallyman.visits_v1_staging") and not self.open.is_set():
            self.holds.set()
            assert self.open.wait(HANG_SECONDS)
        return body


@contextlib.contextmanager
def braked(workdir):
    brake = Brake()
    with relayed_sites(workdir, brake) as (site,):
        try:
            yield site, brake
        finally:
            brake.open.set()


def test_nobody_waits_for_a_build_and_its_rows_do_not_outlive_a_deletion(workdir):
    with braked(workdir) as (site, brake):
        site.send(view("bob", "03-25T11:00"))
        site.approximate()
        brake.open.clear()
        ann = view("ann", "03-25T10:00", SECRET)
        site.send(ann)
        wait_for(lambda: site.traffic(approximate=True, lists=[]) and brake.holds.is_set())
        assert site.sql(f"SELECT count() FROM {VISITS}_staging WHERE has(pages, '{SECRET}')") == "1"
        site.delete(ann["uuid"])
        site.server.settle()
        assert "as_of" not in site.check_at_once()
        brake.open.set()
        wait_for(lambda: "as_of" in site.check_at_once())
        assert pages(site.check()) == ["/"]


def test_a_physical_erasure_waits_for_a_running_build(workdir):
    with braked(workdir) as (site, brake):
        brake.open.clear()
        site.send(view("ann", "03-25T10:00", SECRET), view("bob", "03-25T11:00"))
        assert brake.holds.wait(HANG_SECONDS)
        for table in "events_v2", "sessions_v1", "persons_v1", "person_ids_v1":
            site.sql(f"ALTER TABLE tallyman.{table} MODIFY SETTING old_parts_lifetime = 1")
        erasure = threading.Thread(
            target=lambda: site.server.cli("person", "erase", site.name, "ann", "--physical", "--yes", check=0))
        erasure.start()
        wait_for(lambda: site.sql(f"SELECT count() FROM tallyman.sessions_v1 WHERE has(pages, '{SECRET}')") == "0")
        assert erasure.is_alive() and site.sql(f"SELECT count() FROM {VISITS}_staging") == "2"
        brake.open.set()
        erasure.join()
        assert site.sql(f"SELECT count() FROM merge(tallyman, '^visits') WHERE has(pages, '{SECRET}')") == "0"
        assert pages(site.check()) == ["/"]

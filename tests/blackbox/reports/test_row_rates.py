"""A row's bounce rate and session length are the totals of the traffic report that selects only that row."""
import contextlib
import csv
import os
import pty
import subprocess

import pytest
from both_engines import EAGER, engines, serving
from conftest import BINARY
from mutation_client import Client
from sample_visits import ORIGINS, Sample
from session_checks import LISTS, LISTS_WITH_RATES, RATES, STORED, too_many_events
from waiting import HANG_SECONDS

pytestmark = pytest.mark.costly
PERIOD = {"from": "2025-03-10", "to": "2025-04-08", "timezone": "Europe/Berlin"}
FILTERS = {plural: name for name, plural in ORIGINS.items()} | {"entry_pages": "entry_page"}


@pytest.fixture(scope="module", params=[*engines(pytest.mark.slow), pytest.param("shards", marks=pytest.mark.slow)])
def site(request):
    with serving(request.param, "--query-table", "on", env=EAGER) as server:
        site = Client(server, server.clickhouse.everywhere if request.param == "shards" else server.sql)
        server.allow_queries()
        sample = Sample(seed=4, people=160)
        # Every report reads this event's part, because it is near the period, but does not count it.
        ballast = {"event": "ballast", "distinct_id": "ballast", "timestamp": "2025-04-09T12:00:00Z"}
        batch = [*sample.posthog, ballast]
        assert site.request("POST", "/batch", {"api_key": site.token, "batch": batch}).status == 200
        assert site.request("POST", "/v1/batch", {"writeKey": site.token, "batch": sample.segment}).status == 200
        server.settle()
        server.cli("project", "set", site.name, "--page-groups", '["/:page"]', check=0)
        yield site


@contextlib.contextmanager
def seeming(site, events):
    """The size of a project is the sum of part_size. A pause keeps the job from rebuilding the table."""
    def resize(size):
        site.sql(f"ALTER TABLE {STORED} UPDATE part_size = {size} WHERE project = '{site.name}' AND is_state = 0 "
                 "AND distinct_id = 'ballast' SETTINGS mutations_sync = 1")

    with site.paused():
        resize(events)
        try:
            yield
        finally:
            resize(1)


def check_rows(site, lists, **filters):
    """Checks each list's last row, and its last with a length, since in a sample the former may be one bounce."""
    def traffic(**more):
        return site.call("get-traffic", "traffic", 200, PERIOD | {"filters": filters | more})

    report = traffic()
    for name in lists:
        lasting = [row for row in report[name] if row["session_seconds"] > 0]
        assert lasting, name
        for row in {row["value"]: row for row in (lasting[-1], report[name][-1])}.values():
            selected = traffic(**{FILTERS[name]: row["value"]})
            assert selected["sample_share"] == report["sample_share"]
            assert [row[rate] for rate in RATES] == [selected["current"][rate] for rate in RATES], (name, row)
    assert "failed on the session table" not in site.server.log
    return report


def test_each_list_by_origin_and_the_entry_pages_have_rates(site):
    report = check_rows(site, FILTERS)
    assert {name for name in LISTS if RATES[0] in report[name][0]} == set(FILTERS) == LISTS_WITH_RATES
    assert "/:page" in [row["value"] for row in report["entry_pages"]]
    assert len({row["bounce_rate"] for row in report["referrers"]}) > 1


@pytest.mark.parametrize("filters", [{"page": "/:page", "device": "Mobile"}, {"event": "purchase"},
                                     {"host": "a.example", "event": {"is_not": "invoice"}}])
def test_with_filters(site, filters):
    check_rows(site, ["referrers", "entry_pages"], **filters)


def test_with_many_parts(site):
    exact = check_rows(site, [])
    with seeming(site, 500_000):
        report = check_rows(site, ["channels", "entry_pages"])
        check_rows(site, ["referrers"], page="/")
    assert [report[name] for name in FILTERS] == [exact[name] for name in FILTERS]


def test_in_a_sample(site):
    with seeming(site, too_many_events(site.server.sql("SELECT getSetting('max_threads')"))):
        assert check_rows(site, ["devices", "entry_pages"])["sample_share"] < 1
        check_rows(site, ["devices"], page="/:page")


def test_the_command_prints_them_as_last_columns(site):
    def analyze(*flags):
        period = (f"--{name}={value}" for name, value in PERIOD.items())
        return site.server.cli("analyze", "traffic", site.name, *period, *flags, check=0).stdout.splitlines()

    row = site.call("get-traffic", "traffic", 200, PERIOD)["referrers"][0]
    expected = [str(row[name]) for name in ("value", "visitors", "count", *RATES)]
    lines = [line.split() for line in analyze()]
    assert lines[lines.index(["REFERRERS", "VISITORS", "COUNT", "BOUNCE_RATE", "SESSION_SECONDS"]) + 1] == expected
    assert ["PAGES", "VISITORS", "COUNT"] in lines
    assert list(csv.reader(analyze("--format", "csv", "--table", "referrers")))[:2] == [
        ["value", "visitors", "count", *RATES], expected]


def test_a_terminal_shows_the_bounce_rate_in_percent(site):
    row = site.call("get-traffic", "traffic", 200, PERIOD)["referrers"][0]
    screen, terminal = pty.openpty()
    with open(screen) as lines:
        subprocess.run([BINARY, "analyze", "traffic", site.name, "--table", "referrers", "--data", site.server.data,
                        *(f"--{name}={value}" for name, value in PERIOD.items())],
                       stdout=terminal, check=True, timeout=HANG_SECONDS)
        os.close(terminal)
        assert [lines.readline().split()[-2:] for _ in range(2)] == [
            ["BOUNCE_RATE", "SESSION_SECONDS"], [f"{row['bounce_rate']:.0%}", str(row["session_seconds"])]]

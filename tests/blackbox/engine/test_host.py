"""The host's time zone, locale and ClickHouse configuration change no answer."""
import os
import subprocess

import pytest
from both_engines import engines, serving
from mutation_client import Client
from waiting import HANG_SECONDS


def test_the_zone_and_locale_of_the_tests_exist():
    assert subprocess.check_output(["date", "-d@1782864000", "+%z %B"], text=True,
                                   timeout=HANG_SECONDS) == "+1245 Juli\n"


@pytest.mark.parametrize("engine", engines(pytest.mark.integration))
def test_queries_run_in_utc(engine):
    with serving(engine) as server:
        project = Client(server)
        project.capture_all([{"event": "late", "timestamp": "2026-07-01T23:30:00Z"}])
        server.allow_queries()
        server.settle()
        if server.clickhouse:
            assert server.sql("SELECT timezone()") == os.environ["TZ"]
        body = {"sql": "SELECT timezone() AS zone, today() = toDate(now(), 'UTC') AS today, "
                       "countIf(timestamp >= toDateTime('2026-07-02 00:00:00')) AS literal, "
                       "countIf(timestamp >= {t:DateTime}) AS parameter, count() / 2 AS half FROM events",
                "params": {"t": "2026-07-02 00:00:00"}}
        assert project.request("POST", "query", body).json["data"] == [
            {"zone": "UTC", "today": 1, "literal": 0, "parameter": 0, "half": 0.5}]

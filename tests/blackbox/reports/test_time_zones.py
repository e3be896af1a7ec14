"""Which rules a report's time zone follows, and which names are accepted. The system's zones are built here."""
import contextlib
import re
import sqlite3
import subprocess
import sys

import pytest
from both_engines import EAGER, engines, serving
from conftest import ROOT
from engine_world import LIBCHDB
from mutation_client import Client
from waiting import wait_for

BUILT_IN = re.search(r'LIBRARY_TZDATA_VERSION "(.*)"', (ROOT / "src/events/engine/library.h").read_text())[1]
ZONE = "America/Vancouver"  # really 8 hours behind UTC on these days
PERIOD = {"from": "2024-01-14", "to": "2024-01-15", "timezone": ZONE}
ORDERS = "event,distinct_id,timestamp\n" + "".join(f"$pageview,u{h},2024-01-15 {h:02}:30:00\n" for h in range(24))


def install(directory, version, hours=-7, more=""):
    source = f"# version {version}\nZone {ZONE} {hours} - TEST\nZone Europe/Berlin 1 - CET\n{more}"
    subprocess.run(["/usr/sbin/zic", "-d", directory, "-"], input=source, text=True, check=True)
    (directory / "tzdata.zi").write_text(source)


def import_orders(site, zone, check=0):
    return site.server.cli("import", site.name, "-", "--timezone", zone, input=ORDERS, env=site.server.env, check=check)


def shop_of(server):
    site = Client(server)
    server.allow_queries()
    import_orders(site, ZONE)
    server.settle()
    return site


def daily(site, **request):
    """The events of each day, which the report's SQL must give too."""
    trend = site.call("get-trend", "trend", 200, PERIOD | request)
    rows = site.call("query-events", "query", 200, {"sql": trend["sql"]})["data"]
    counts = [point["events"] for point in trend["points"]]
    assert [row["event_count"] for row in rows if row["start"]] == counts
    return counts


@pytest.mark.costly
@pytest.mark.parametrize("engine", [*engines(pytest.mark.slow), pytest.param("shards", marks=pytest.mark.slow)])
def test_only_embedded_reports_follow_the_system_and_only_if_it_is_newer(engine, tmp_path):
    install(tmp_path, "2999a")
    with serving(engine, env={"TZDIR": str(tmp_path), **EAGER}) as server:
        site, count = shop_of(server), 24 if engine == "embedded" else 23
        assert daily(site) == [24 - count, count]
        day = PERIOD | {"from": PERIOD["to"]}
        assert site.call("get-traffic", "traffic", 200, day)["current"]["views"] == count
        assert site.call("get-retention", "retention", 200, day)["cohorts"][0]["persons"] == count
        funnel = day | {"steps": ["$pageview", "paid"], "list_persons": True, "step": 1}
        assert site.call("get-funnel", "funnel", 200, funnel)["persons_total"] == count
        first_hour = site.call("get-trend", "trend", 200, day | {"interval": "hour"})["points"][0]
        assert first_hour["start"] == "2024-01-15T00:00:00" + ("-07:00" if engine == "embedded" else "-08:00")
        assert daily(site, timezone="America/Los_Angeles") == [1, 23]  # the system lacks it
        own = {"sql": f"SELECT countIf(toDate(timestamp, '{ZONE}') = '2024-01-15') AS n FROM events"}
        assert site.call("query-events", "query", 200, own)["data"] == [{"n": 23}]
        for version in "2020a", BUILT_IN, "unknown":
            install(tmp_path, version)
            assert daily(site) == [1, 23], version
        assert "failed on the session table" not in server.log


@pytest.mark.costly
@pytest.mark.integration
def test_an_upgrade_of_the_rules_reaches_a_running_server(tmp_path):
    install(tmp_path, "2999a")
    with serving("embedded", env={"TZDIR": str(tmp_path)}) as server:
        site = shop_of(server)
        assert daily(site) == [0, 24]
        install(tmp_path, "2999b", hours=-10)
        wait_for(lambda: site.request("GET", "/api/v1/status").json["engine"]["restarts"])
        assert daily(site) == [3, 21]


@pytest.mark.integration
def test_the_recorded_version_is_that_of_the_library(tmp_path):
    """The engine drops the table that has it, so this asks the library directly."""
    program = """import ctypes, sys
arguments = [b"clickhouse", b"--query=SELECT value FROM system.build_options WHERE name = 'TZDATA_VERSION'"]
library = ctypes.CDLL(sys.argv[1])
library.chdb_query_cmdline.restype = library.chdb_result_buffer.restype = ctypes.c_void_p
result = ctypes.c_void_p(library.chdb_query_cmdline(2, (ctypes.c_char_p * 2)(*arguments)))
print(ctypes.string_at(library.chdb_result_buffer(result), library.chdb_result_length(result)).decode())"""
    printed = subprocess.check_output([sys.executable, "-c", program, LIBCHDB], cwd=tmp_path, text=True,
                                      stdin=subprocess.DEVNULL)
    assert printed.strip() == BUILT_IN


@pytest.mark.no_engine
@pytest.mark.no_engine
def test_a_report_names_a_stored_zone_that_is_no_longer_accepted(make_server):
    site = Client(make_server())
    site.server.stop()
    with contextlib.closing(sqlite3.connect(site.server.data / "tallyman.sqlite")) as db, db:
        db.execute("INSERT INTO project_time_zones SELECT id, 'Europe//Berlin' FROM projects")
    site.server.start()
    assert "the project's time zone Europe//Berlin" in site.request("POST", "trend", {}).json["message"]


def test_a_name_has_one_spelling_and_a_missing_zone_names_its_package(make_server, tmp_path):
    def store(zone):
        return [site.request("PATCH", f"/api/v1/projects/{site.name}", {"timezone": zone}),
                site.request("POST", "saved-reports", {"name": "a", "kind": "traffic", "request": {"timezone": zone}})]

    site = Client(make_server(env={"TZDIR": str(tmp_path)}))
    assert import_orders(site, ZONE, check=2).stderr.count("install the package tzdata\n") == 1
    install(tmp_path, "2999a")
    for zone in "America//Vancouver", f"{ZONE}/", "America/./Vancouver", f"Asia/../{ZONE}", f"file:{ZONE}", f"/{ZONE}":
        for response in *store(zone), site.request("POST", "trend", {"timezone": zone}):
            assert response.status == 400 and "timezone must be a name like" in response.json["message"], zone
        import_orders(site, zone, check=2)

    for response in store("Asia/Calcutta"):
        assert response.status == 400 and "install the package tzdata-legacy" in response.json["message"]
    assert "install the package tzdata-legacy" in import_orders(site, "Asia/Calcutta", check=2).stderr
    install(tmp_path, "2999a", more="Zone Asia/Calcutta 5:30 - IST\n")
    assert [response.status for response in store("Asia/Calcutta")] == [200, 200]
    assert "upgrade the package tzdata" in store("Mars/Olympus")[0].json["message"]

"""The embedded engine restarts to free memory that it holds while idle, and only then."""
import re
import zoneinfo
from pathlib import Path

import pytest
from both_engines import serving
from engine_world import Engine
from mutation_client import Client
from waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.no_asan, pytest.mark.costly]

ZONES = sorted(name for name in zoneinfo.available_timezones() if "/" in name)  # each takes 4.6 MiB
EXIT_MEMORY = 8
BUSY_SECONDS = 16  # longer than the engine waits before a restart
MAY_SLEEP = "SETTINGS function_sleep_max_microseconds_per_block = 0"


def times_in(zones):
    return ", ".join(f"toString(now(), '{zone}')" for zone in zones)


def engine_of(site):
    return site.request("GET", "/api/v1/status").json["engine"]


@pytest.fixture
def site():
    with serving("embedded", "--engine-memory-bytes", "1GiB") as server:
        yield Client(server)


@pytest.fixture
def engine(tmp_path):
    running = Engine(tmp_path / "engine", "--memory-bytes", str(512 << 20)).start()
    yield running
    running.stop()


@pytest.mark.parametrize("capturing", [False, True])
def test_an_engine_full_of_time_zones_recovers_and_loses_nothing(site, capturing):
    def has_restarted():
        if capturing:
            sent.append(site.capture())
        return engine_of(site)["restarts"] > 0

    sent, viewer = [site.capture()], site.key("reports:read")
    site.server.settle()
    site.server.sql(f"SELECT {times_in(ZONES[:140])}")  # quicker than as many reports
    for zone in ZONES[140:]:
        if site.request("POST", "trend", {"timezone": zone}, viewer).status != 200 or has_restarted():
            break
    wait_for(has_restarted)
    wait_for(lambda: site.request("POST", "traffic", {"timezone": "Asia/Tokyo"}, viewer).status == 200)
    site.server.settle()
    rows = site.call("query-events", "query", 200, {"sql": "SELECT uuid FROM events"})["data"]
    assert sorted(row["uuid"] for row in rows) == sorted(sent)
    assert engine_of(site)["restarts"] == 1 and "exit code 8: its memory stayed near" in site.server.log
    site.server.cli("status", check=0)


def test_an_engine_past_its_limit_exits(engine):
    engine.ask(f"SELECT {times_in(ZONES[:130])}")
    assert wait_for(engine.process.poll) == EXIT_MEMORY


def test_the_restart_waits_for_a_statement(engine):
    engine.value(f"SELECT {times_in(ZONES[:85])}, sleep({BUSY_SECONDS}) {MAY_SLEEP}")
    assert wait_for(engine.process.poll) == EXIT_MEMORY


def test_the_restart_waits_for_a_mutation(engine):
    engine.value("CREATE TABLE tallyman.slow ENGINE = MergeTree ORDER BY () AS SELECT 1 AS n")
    pauses = " + ".join(f"sleepEachRow(2.0{n}1)" for n in range(BUSY_SECONDS // 2))
    engine.value(f"ALTER TABLE tallyman.slow UPDATE n = n + 1 + {pauses} WHERE 1")
    engine.value(f"SELECT {times_in(ZONES[:85])}")
    assert wait_for(engine.process.poll) == EXIT_MEMORY
    assert list(engine.data.glob("data/store/*/*/all_1_1_0_2")), "the mutated part was not finished"


@pytest.mark.slow
def test_heavy_reports_cause_no_restart(site):
    site.capture()
    site.server.settle()
    site.server.sql(f"""INSERT INTO tallyman.events_v2
            (project, uuid, event_id, received_at, timestamp, type, event, distinct_id, properties, context)
        SELECT '{site.name}', generateUUIDv4(), number + 1e12, now(), now() - number % 86400, 'capture', '$pageview',
            toString(number), concat('{{"$pathname":"/', toString(number), '"}}'), '{{}}'
        FROM numbers(400000) SETTINGS min_insert_block_size_rows = 50000""")
    for kind, request in (("traffic", {}), ("trend", {"breakdown": "$page"}), ("funnel", {"steps": ["$pageview"] * 3})):
        site.call(f"get-{kind}", kind, 200, request)
    site.call("query-events", "query", 422, {"sql": "SELECT length(groupArray(number)) FROM numbers(1e9)"})
    # A restart needs the memory to stay above three quarters of the limit.
    [pid] = re.findall(r"tallyman-engine: started, process (\d+)", site.server.log)
    wait_for(lambda: int(re.search(r"RssAnon:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) < 384 << 10)
    assert engine_of(site)["restarts"] == 0

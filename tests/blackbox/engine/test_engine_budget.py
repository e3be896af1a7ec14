"""The embedded engine's memory and threads: settings, spilling, and errors that name the setting."""
import pytest
from conftest import tallyman
from engine_world import Engine
from mutation_client import Client
from test_full_disk import small_disk  # noqa: F401 (a fixture)

pytestmark = [pytest.mark.integration, pytest.mark.no_asan]

DISK_MIB = 4096
SMALL = ["--memory-bytes", str(1536 << 20), "--query-memory-bytes", str(256 << 20), "--threads", "2"]
ROWS = 1_500_000
SLOW = {"x-tallyman-time-ms": "55000"}
WIDE = f"(SELECT number AS n, concat(repeat('x', 200), toString(number)) AS s FROM numbers({ROWS}))"
SPILLING = {
    "group": f"SELECT count() FROM (SELECT s, min(n) AS m FROM {WIDE} GROUP BY s) WHERE m >= 0",
    "sort": f"SELECT {ROWS} + length(s) * 0 FROM {WIDE} ORDER BY s LIMIT 1 OFFSET {ROWS - 1}",
    "join": f"SELECT countIf(s != '') FROM numbers({ROWS}) AS a LEFT ANY JOIN {WIDE} AS b ON a.number = b.n",
}


@pytest.fixture(scope="module")
def small(tmp_path_factory):
    engine = Engine(tmp_path_factory.mktemp("budget") / "engine", *SMALL).start()
    yield engine
    engine.stop()


@pytest.mark.parametrize("kind", SPILLING)
def test_a_query_larger_than_its_memory_spills(small, kind):
    assert small.value(SPILLING[kind], project="p", headers=SLOW, default_format="CSV") == f"{ROWS}\n"


@pytest.mark.parametrize("small_disk", ["tmpfs"], indirect=True)
def test_spilling_stops_at_its_share_of_the_disk(small_disk):  # noqa: F811
    """A sort is limited through the free space, so no other test may free any on this disk."""
    engine = Engine(small_disk / "engine", *SMALL).start()
    try:
        for kind in "group", "sort":
            no_room = engine.ask(SPILLING[kind], project="p", headers={**SLOW, "x-tallyman-spill-bytes-max": "1"})
            assert no_room.status != 200 and b"temporary" in no_room.body, kind
        assert engine.value(SPILLING["sort"], project="p", headers=SLOW, default_format="CSV") == f"{ROWS}\n"
    finally:
        engine.stop()


def test_errors_name_the_setting_and_inserts_go_on(make_server):
    site = Client(make_server("--engine-memory-bytes", "1GiB", "--query-memory-bytes", "100MiB",
                              "--engine-threads", "3"))
    site.capture()
    site.server.settle()  # a query waits only briefly for an engine that is starting
    response = site.request("POST", "query", {"sql": "SELECT length(groupArray(number)) FROM numbers(1e9)"})
    assert response.status == 422
    assert b"100.00 MiB" in response.body and b"query_memory_bytes" in response.body
    response = site.request("POST", "query", {"sql": "SELECT number FROM numbers(1e6)"})
    assert b"query_rows_max" in response.body
    count = {"sql": "SELECT count() AS n FROM events"}
    site.server.settle()
    assert site.request("POST", "query", count).json["data"] == [{"n": 1}]


@pytest.mark.parametrize("flags, message", [
    (["--engine-memory-bytes", "2GiB", "--query-memory-bytes", "2GiB"], "query_memory_bytes can be at most 1280 MiB"),
    (["--engine-memory-bytes", "512"], "engine_memory_bytes must be 0 or at least 1GiB"),
    (["--query-memory-bytes", "512"], "query_memory_bytes must be 0 or at least 64MiB"),
])
def test_impossible_settings_are_refused(flags, message):
    result = tallyman("serve", "--check-config", *flags)
    assert result.returncode == 2 and message in result.stderr

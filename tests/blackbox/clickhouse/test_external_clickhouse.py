"""Delivery to ClickHouse's own HTTP server: proxies, several nodes, tables made by operators, constrained users."""
import json
import re

import pytest
from capture_kit import skip_backoff
from clickhouse_relay import Relay
from conftest import free_port, tallyman
from fake_clickhouse import CUT, DROP_AFTER_COMMIT, Answer, script
from real_clickhouse import TABLE, RealClickHouse
from sink_world import World
from waiting import wait_for

pytestmark = pytest.mark.integration

PROFILES = {
    "always_async": "<async_insert>1</async_insert><constraints><async_insert><readonly/></async_insert></constraints>",
    "no_fsync": "<constraints><merge_tree_fsync_after_insert><readonly/></merge_tree_fsync_after_insert></constraints>",
}


@pytest.fixture(scope="module")
def second_server(tmp_path_factory):
    with RealClickHouse(tmp_path_factory.mktemp("clickhouse"), free_port(), PROFILES) as started:
        yield started


@pytest.fixture
def second(second_server):
    second_server.reset()
    return second_server


@pytest.fixture
def world(make_server, clickhouse):
    """A server that has delivered five events through a relay."""
    with Relay(clickhouse) as relay:
        made = World(make_server("--clickhouse-url", relay.url), relay)
        made.project("demo")
        made.put("demo", 5, text='ünï\u2028 "quoted"')
        made.drained()
        assert made.sink()["error"] == ""
        yield made


def wait_error(world, text):
    wait_for(lambda: text in world.sink()["error"], what=text)


def finish(world):
    """Skips the backoff, and checks that every event arrives."""
    skip_backoff(world.server)
    world.drained()
    world.check()


@pytest.mark.parametrize("fault", [DROP_AFTER_COMMIT, CUT], ids=["lost", "cut"])
def test_a_repeated_insert_is_one_logical_row(world, clickhouse, fault):
    clickhouse.sql(f"SYSTEM STOP MERGES {TABLE}")
    world.far.faults = [script(fault)]
    world.put("demo", 50)
    finish(world)
    assert clickhouse.physical() == 105


def test_an_empty_200_from_a_proxy_is_not_a_delivery(world, clickhouse):
    world.far.route = lambda sql: None
    world.put("demo", 50)
    wait_error(world, "cannot be checked: the response has no valid X-ClickHouse-Summary")
    assert world.delivery("demo")["pending"] == 50
    world.far.route = lambda sql: clickhouse
    finish(world)


def test_inserts_never_reach_a_node_that_was_not_checked(world, clickhouse, second):
    second.sql("CREATE DATABASE tallyman")
    second.sql(clickhouse.sql(f"SHOW CREATE TABLE {TABLE} FORMAT TSVRaw"))
    world.far.route = lambda sql: second if sql.startswith("INSERT") else clickhouse
    world.put("demo", 50)
    wait_error(world, "different servers")
    world.far.route = lambda sql: second
    wait_error(world, "is not the table that received earlier events")
    assert second.physical() == 0
    world.far.route = lambda sql: clickhouse
    finish(world)


def test_a_replaced_server_blocks_delivery_until_it_is_adopted(world, second):
    world.server.kill()
    world.far.backend, world.sent["demo"] = second, {}
    world.server.start()
    world.put("demo", 50)
    wait_error(world, "tallyman sinks adopt")
    assert second.sql(f"EXISTS {TABLE}") == "0"
    world.server.cli("sinks", "adopt", "--yes", check=0)
    world.drained()
    world.check()
    assert "lacks 5 of the events" in world.server.cli("wait", check=1).stderr
    world.server.cli("engine", "accept-loss", "--yes", check=0)
    world.server.settle()  # until then, it creates tables in the database
    second.reset()
    world.put("demo", 1)
    wait_error(world, "is missing now")


def test_a_new_url_is_accepted_and_so_is_a_restart_of_clickhouse(world, second):
    world.server.kill()
    world.server.args = ["--clickhouse-url", second.url]
    world.far, world.sent["demo"] = second, {}
    world.server.start()
    world.put("demo", 5)
    world.drained()
    second.kill()
    second.start()
    world.put("demo", 5)
    finish(world)
    assert world.sink()["failures"] == 0


def test_a_restored_instance_delivers_to_a_rebuilt_server(world, second, make_server, workdir):
    world.server.cli("sinks", "pause", check=0)
    world.sent["demo"] = {}
    world.put("demo", 20)
    world.server.cli("backup", str(workdir / "backup"), check=0)
    world.server.kill()
    result = tallyman("restore", str(workdir / "backup"), "--data", str(workdir / "restored"))
    assert result.returncode == 0, result.stderr
    world.far.backend = second
    world.server = make_server("--clickhouse-url", world.far.url, name="restored")
    finish(world)


def test_tables_made_by_operators(world, clickhouse):
    original = clickhouse.sql(f"SHOW CREATE TABLE {TABLE} FORMAT TSVRaw")
    key, time = "(project, uuid)", "`timestamp` DateTime64(6, 'UTC')"
    for old, new, expected in [
        (key, "(project, xxHash32(uuid))", "blocked: .* lacks uuid"),
        (key, "(project, cityHash64(project, uuid, 1) % 16)", "blocked: .* lacks uuid"),
        (key, "(project = 'a', uuid)", "blocked: .* lacks project"),
        (time, "`timestamp` DateTime64(6, 'Asia/Tokyo')", "blocked: .* column timestamp, not .*Tokyo.*"),
        (time, "`timestamp` DateTime64(3, 'UTC')", "blocked: .* column timestamp,.*"),
        ("`event_id` UInt64", "`event_id` UInt32", "blocked: .* UInt64 for the column event_id, not UInt32"),
        ("toYYYYMM(received_at)", "toYYYYMM(timestamp)", "warning: corrections and deletions .*received_at"),
        ("fsync_after_insert = 1", "fsync_after_insert = false", "warning: .* fsync_after_insert.*"),
        ("fsync_after_insert = 1", "fsync_after_insert = true", ""),
        ("LowCardinality(String)", "String", ""),
        ("'UTC'", "'Etc/UTC'", ""),
        (key, "(project, toDate(received_at), uuid)", ""),
    ]:
        assert old in original
        world.server.kill()
        clickhouse.sql(original.replace(old, new).replace("CREATE", "CREATE OR REPLACE"))
        (world.server.data / "clickhouse-identity").unlink(missing_ok=True)
        world.server.start()
        wait_for(lambda: world.sink()["connected"] or world.sink()["error"])
        assert re.fullmatch(expected, world.sink()["error"]), new


def test_an_asynchronous_table_that_reports_no_rows_blocks_with_the_remedy(world, clickhouse):
    """The relay supplies the zero count that ClickHouse reported before 26.4."""
    clickhouse.sql(f"ALTER TABLE {TABLE} MODIFY SETTING async_insert = 1")
    summary = json.dumps({"written_rows": "0"})
    response = f"HTTP/1.1 200 OK\r\nX-ClickHouse-Summary: {summary}\r\nContent-Length: 0\r\n\r\n"
    world.far.faults = [script(Answer(response.encode(), committed=True, keep=True))]
    world.put("demo", 5)
    wait_error(world, "ALTER TABLE")
    assert len(world.far.inserts) == 2
    clickhouse.sql(world.sink()["error"].split("run ")[1])
    finish(world)


@pytest.mark.parametrize(("user", "expected"), [("always_async", "in INSERT: Setting async_insert"),
                                                ("no_fsync", "in CREATE TABLE: Setting fsync_after_insert")])
def test_a_settings_constraint_is_named(make_server, second, user, expected):
    world = World(make_server("--clickhouse-url", second.url, "--clickhouse-user", user), second)
    world.project("demo")
    world.put("demo", 5)
    wait_error(world, expected)
    assert "SETTING_CONSTRAINT_VIOLATION" in world.sink()["error"]


def test_a_starting_engine_is_not_an_error(make_server):
    world = World(make_server(), None)
    world.project("demo")
    world.put("demo", 5)
    assert "error" not in world.delivery("demo")
    world.drained()
    assert world.sink()["failures"] == 0
    assert "cannot connect" not in world.server.log


def test_instances_with_their_own_databases_share_a_server(world, make_server, clickhouse):
    server = make_server("--clickhouse-url", clickhouse.url, "--clickhouse-database", "order", name="b")
    other = World(server, clickhouse)
    other.project("tallyman")
    other.put("tallyman", 3)
    other.drained()
    assert clickhouse.sql("SELECT project, count() FROM order_q.events GROUP BY project") == "tallyman\t3"
    assert clickhouse.sql("SELECT project, count() FROM q.events GROUP BY project") == "demo\t5"
    clickhouse.sql("DROP TABLE order.events_v2")
    other.put("tallyman", 1)
    wait_error(other, "blocked: order.events_v2 received earlier events")


@pytest.mark.parametrize("name", ["a`b", "a.b", "q", "eu_q", "system"])
def test_an_unusable_database_name_is_refused(workdir, name):
    result = tallyman("serve", "--data", str(workdir), "--clickhouse-url", "http://127.0.0.1:1",
                      "--clickhouse-database", name)
    assert result.returncode == 2 and "clickhouse_database" in result.stderr

"""Moving from the embedded engine to an external ClickHouse, and restoring both stores."""
import concurrent.futures
import shutil
import subprocess
import threading
import uuid

import pytest
from both_engines import serving
from capture_world import Far
from clickhouse_relay import Relay
from conftest import BINARY, free_port, tallyman, verify
from mutation_client import TABLE, Client
from person_client import Persons, event, identify
from real_clickhouse import RealClickHouse
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.integration


def copy(server, url, *flags, check=0):
    return server.cli("clickhouse", "copy", "--clickhouse-url", url, *flags, check=check)


def merged(sql, table=TABLE):
    """Every byte of the rows that a merge keeps, including tombstones."""
    sql(f"OPTIMIZE TABLE {table} FINAL")
    return sorted(sql(f"SELECT hex(toString(tuple(*))) FROM {table}").split())


def sorting_key(sql):
    return sql("SELECT sorting_key FROM system.tables WHERE name = 'events_v2'").strip()


@pytest.fixture(scope="module")
def engine(request):
    with serving("embedded", "--query-table", getattr(request, "param", "off")) as server:
        server.settle()
        yield server


@pytest.fixture
def source(engine, clickhouse):
    """`fill(n)` stores rows of about 1,200 bytes that are not valid UTF-8."""
    def fill(count):
        engine.sql(f"INSERT INTO {TABLE} (project, uuid, event_id, received_at, raw) "
                   "SELECT 'shop', reinterpretAsUUID(sipHash128(number)), number, '2025-06-01 00:00:00', "
                   f"randomString(1000) FROM numbers({count})")

    engine.sql(f"TRUNCATE TABLE {TABLE}")
    engine.cli("sinks", "adopt", "--yes", check=0)
    engine.cli("sinks", "resume", check=0)
    engine.fill = fill
    return engine


both_orders = pytest.mark.parametrize("engine", ["off", "on"], ids=["by-uuid", "by-time"], indirect=True)


@both_orders
def test_an_interrupted_copy_resumes_in_bounded_batches(source, clickhouse):
    source.fill(3000)
    clickhouse.reset()
    sizes = []

    def measure(parameters, body):
        if parameters.get("query", "").startswith("INSERT"):
            sizes.append(len(body))
        return body

    with Relay(clickhouse) as relay:
        relay.rewrite, relay.route = measure, lambda sql: clickhouse if len(sizes) < 2 else None
        flags = relay.url, "--final", "--batch-bytes", "1500000"
        assert "Run this again" in copy(source, *flags, check=1).stderr
        stored = clickhouse.physical()
        assert 0 < stored < 3000
        relay.route = lambda sql: clickhouse
        assert f"Sent {3000 - stored} of 3000 rows, and all match" in copy(source, *flags).stdout
    assert max(sizes) <= 1500000
    assert merged(clickhouse.sql) == merged(source.sql)
    assert sorting_key(clickhouse.sql) == sorting_key(source.sql)


@both_orders
def test_a_destination_in_the_other_order(source, clickhouse):
    if sorting_key(source.sql) == "project, uuid":
        with serving("embedded") as other:
            other.settle()
            clickhouse.sql(other.sql(f"SHOW CREATE {TABLE} FORMAT TSVRaw"))
    source.sql(f"INSERT INTO {TABLE} (project, uuid, received_at, raw) SELECT 'shop', generateUUIDv4(), "
               "toDateTime('2025-06-26', 'UTC') + number % 10 * 86400, randomString(1000) FROM numbers(600)")
    flags = clickhouse.url, "--batch-bytes", "100000"
    assert "Sent 600 of 600 rows" in copy(source, *flags).stdout
    assert sorting_key(clickhouse.sql) != sorting_key(source.sql)
    source.sql(f"INSERT INTO {TABLE} SELECT * REPLACE (1 AS revision) FROM {TABLE} ORDER BY received_at LIMIT 1")
    output = copy(source, *flags, "--final").stdout
    assert "202506 shop: 300 rows match, 300 sent" in output and "202507 shop: 300 rows match, 0 sent" in output
    assert merged(clickhouse.sql) == merged(source.sql)


def test_the_rows_that_a_merge_keeps_are_copied(source, clickhouse):
    source.sql(f"SYSTEM STOP MERGES {TABLE}")
    source.fill(3)
    for number, change in [(0, "5 AS revision, 1 AS is_deleted"), (1, "'later' AS event"),
                           (2, "received_at - INTERVAL 1 DAY AS received_at")]:
        source.sql(f"INSERT INTO {TABLE} SELECT * REPLACE ({change}) FROM {TABLE} WHERE event_id = {number}")
    source.fill(1)  # arrives after its tombstone
    assert "Sent 4 of 4 rows" in copy(source, clickhouse.url, "--batch-bytes", "1").stdout
    assert source.cli("sinks", "show").stdout == "not paused\n"
    source.sql(f"SYSTEM START MERGES {TABLE}")
    assert merged(clickhouse.sql) == merged(source.sql)
    assert "Sent 0 of 4 rows, and all match" in copy(source, clickhouse.url, "--final").stdout


def test_differences_are_repaired_or_reported(source, clickhouse):
    def add(change):
        clickhouse.sql(f"INSERT INTO {TABLE} SELECT * REPLACE ({change}) FROM {TABLE} LIMIT 1")

    source.fill(5)
    copy(source, clickhouse.url)
    add("toDateTime64(0, 3) AS corrected_at")
    assert "Sent 5 of 5 rows, and all match" in copy(source, clickhouse.url, "--final").stdout
    add("9 AS revision")
    add("'other\\e' AS project")
    errors = copy(source, clickhouse.url, "--final", check=3).stderr
    assert "202506 shop differs: 5 rows in the engine, 5 at the destination" in errors
    assert "202506 other? differs: 0 rows in the engine, 1 at the destination" in errors
    clickhouse.reset()
    assert "sinks adopt" in copy(source, clickhouse.url, check=1).stderr


def test_a_resume_during_the_final_copy_fails_it(source, clickhouse):
    def route(sql):
        if sql.startswith("INSERT"):
            source.cli("sinks", "resume", check=0)
        return clickhouse

    source.fill(1)
    with Relay(clickhouse) as relay:
        relay.route = route
        assert "deliveries were resumed" in copy(source, relay.url, "--final", check=1).stderr


def test_mistakes_do_not_pause_deliveries(source, clickhouse, workdir):
    assert "--clickhouse-url is missing" in source.cli("clickhouse", "copy", "--final", check=2).stderr
    assert "reserved" in copy(source, clickhouse.url, "--final", "--clickhouse-database", "q", check=2).stderr
    assert "destination: refused" in copy(source, clickhouse.url, "--final", "--clickhouse-user", "x", check=1).stderr
    stopped = tallyman("clickhouse", "copy", "--clickhouse-url", clickhouse.url, "--data", str(workdir))
    assert stopped.returncode == 1 and "must be running" in stopped.stderr
    assert source.cli("sinks", "show").stdout == "not paused\n"


def test_an_engine_that_is_not_running_is_explained(make_server, clickhouse, workdir):
    for n, (flags, cause) in enumerate([
            (["--engine", "off"], "engine is off: switched off"),
            (["--engine-library", str(workdir / "none.so")], "engine is absent: libchdb.so is missing"),
            (["--clickhouse-url", clickhouse.url], "engine is off: events go to clickhouse_url")]):
        error = copy(make_server(*flags, name=f"data{n}"), clickhouse.url, check=1).stderr
        assert cause in error and ("clickhouse_url" in error) == ("clickhouse_url" in cause)


def test_a_copy_waits_for_the_engine(source, clickhouse):
    """The engine's socket is missing, as just after a start."""
    source.fill(1)
    socket = source.data / "engine/engine.sock"
    hidden = socket.rename(socket.with_name("hidden"))
    command = [BINARY, "clickhouse", "copy", "--clickhouse-url", clickhouse.url, "--data", source.data]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        message = process.stderr.readline()
        hidden.rename(socket)
        assert "waiting for the embedded engine" in message
        assert "Sent 1 of 1 rows" in process.communicate(timeout=HANG_SECONDS)[0] and process.returncode == 0


def test_wait_returns_after_the_insert_in_progress(make_server, clickhouse):
    arrived, released = threading.Semaphore(0), threading.Semaphore(0)

    def route(sql):
        if sql.startswith("INSERT"):
            arrived.release()
            released.acquire(timeout=HANG_SECONDS)
        return clickhouse

    with Relay(clickhouse) as relay, concurrent.futures.ThreadPoolExecutor() as pool:
        relay.route = route
        client, name = Client(make_server("--clickhouse-url", relay.url)), str(uuid.uuid4())
        for write, rows in (lambda: client.capture(uuid=name), 1), (lambda: client.delete(name), 0):
            write()
            assert arrived.acquire(timeout=HANG_SECONDS)
            waiting = pool.submit(client.call, "wait-for-sinks", "/api/v1/sinks/wait", 200, {})
            returned_early = concurrent.futures.wait([waiting], 0.2).done
            released.release()
            waiting.result()
            assert not returned_early and len(clickhouse.logical()) == rows
            client.settle()


def test_switch_then_restore_both_stores(make_server, workdir):
    def names():
        response = client.request("POST", "query", {"sql": "SELECT event FROM events ORDER BY event_id"})
        assert response.status == 200, response.body
        return [row["event"] for row in response.json["data"]]

    def resume():
        server.cli("sinks", "resume", check=0)
        client.settle()

    server = make_server("--receipts-max", "1", "--receipts-min-age-ms", "1s")
    client = Persons(server)
    events = [{"event": name, "uuid": str(uuid.uuid4())} for name in "abcd"]
    a, b, c, d = (item["uuid"] for item in events)
    duplicates = [{**result, "status": "duplicate"} for result in client.capture_all(events)]
    client.send(identify("ann", "device", set={"v": 1}), event("bob", set={"v": 1}))
    client.remove("bob")
    with RealClickHouse(workdir / "clickhouse", free_port()) as clickhouse:
        client.settle()
        copy(server, clickhouse.url, "--clickhouse-database", "eu")
        client.delete(a)
        revision = client.correct(b, {"event": "b2"})["revision"]
        client.settle()
        wait_for(lambda: client.request("GET", "/api/v1/status").json["queue"]["receipts"] <= 1)
        copy(server, clickhouse.url, "--clickhouse-database", "eu", "--final")
        assert merged(clickhouse.sql, "eu.events_v2") == merged(Far(server).ask)
        assert clickhouse.sql("EXISTS DATABASE tallyman") == "0"
        client.capture("queued")
        client.delete(c)
        server.stop()
        shutil.rmtree(server.data / "engine")
        server.args += ["--clickhouse-url", clickhouse.url, "--clickhouse-database", "eu",
                        "--clickhouse-readers", "file"]
        clickhouse.install_readers(server.start())
        assert client.capture_all(events) == duplicates
        assert server.metric("tallyman_receipt_lookups_total") > 0
        client.correct(b, {"event": "b3"}, revision)
        resume()
        wait_for(lambda: clickhouse.sql("EXISTS eu.persons_v1") == "1"
                 and clickhouse.sql("SELECT count() FROM eu.persons_v1") != "0")
        assert names() == ["b3", "d", "$identify", "e", "queued"]
        assert client.profiles() == {"ann device": {"v": 1}}

        # Back up Tallyman, then ClickHouse, and lose both.
        with client.paused():
            client.capture("in both backups")
            server.cli("backup", str(workdir / "backup"), check=0)
        client.delete(d)
        newest = client.capture_all([{"event": "between the backups"}])[0]["event_id"]
        client.settle()
        server.kill()
        clickhouse.kill()
        shutil.copytree(clickhouse.path, workdir / "snapshot", symlinks=True)
        shutil.rmtree(clickhouse.path)
        shutil.rmtree(server.data)
        (workdir / "snapshot").rename(clickhouse.path)
        clickhouse.start()
        server.cli("restore", str(workdir / "backup"), "--verify", check=0)
        server.start()
        assert client.capture_all(events) == duplicates
        assert int(client.capture_all([{"event": "new"}])[0]["event_id"]) > int(newest)
        resume()
        assert names() == ["b3", "$identify", "e", "queued", "in both backups", "between the backups", "new"]
        assert client.profiles() == {"ann device": {"v": 1}}
        assert [client.get(name)["state"] for name in (a, c, d)] == ["deleted"] * 3
        server.stop()
    assert verify(server.data)["ok"]


def refusal(server, *flags):
    server.stop()
    return server.cli("serve", "--listen", "", *flags, check=2).stderr


@pytest.mark.costly
def test_a_start_without_the_external_clickhouse_is_refused_until_it_is_confirmed(make_server, clickhouse):
    client = Client(make_server("--clickhouse-url", clickhouse.url))
    client.capture()
    client.settle()
    for _ in range(2):
        assert "clickhouse_url is not set" in refusal(client.server)
    (client.server.data / "clickhouse-identity").unlink()
    server = client.server = make_server()
    client.capture("embedded")
    client.settle()
    server.cli("engine", "accept-loss", "--yes", check=0)
    assert server.cli("query", client.name, "select event from events", check=0).stdout == '{"event":"embedded"}\n'
    assert "move engine/" in refusal(server, "--clickhouse-url", clickhouse.url)
    shutil.rmtree(server.data / "engine")
    make_server("--clickhouse-url", clickhouse.url).settle()


@pytest.mark.costly
def test_only_a_complete_final_copy_allows_the_move(make_server, clickhouse):
    external = "--clickhouse-url", clickhouse.url
    server = make_server()
    client = Client(server, clickhouse.sql)
    client.capture()
    client.settle()
    copy(server, clickhouse.url)
    clickhouse.sql(f"INSERT INTO {TABLE} SELECT * REPLACE (generateUUIDv4() AS uuid) FROM {TABLE}")
    copy(server, clickhouse.url, "--final", check=3)
    shards = "--clickhouse-shards", f"{clickhouse.url},http://127.0.0.1:{free_port()}", "--clickhouse-cluster", "c"
    for flags in external, shards:
        assert "clickhouse copy --final" in refusal(server, *flags)
    clickhouse.sql(f"TRUNCATE {TABLE}")
    copy(server.start(), clickhouse.url, "--final")
    assert "clickhouse copy --final" in refusal(server, *external, "--clickhouse-database", "misspelt")
    for flags in external, ():  # Until deliveries resume, the move can be cancelled.
        make_server(*flags).stop()
    client.server = make_server(*external)
    client.server.cli("sinks", "resume", check=0)
    client.capture()
    client.settle()
    assert len(client.rows()) == 2
    client.server.cli("sinks", "pause", check=0)
    client.server.cli("sinks", "adopt", "--yes", check=0)
    assert "clickhouse_url is not set" in refusal(client.server)

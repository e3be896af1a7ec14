"""`tallyman clickhouse ddl --migrate` sorts a table that the server does not replace itself."""
import pytest
from both_engines import engines, serving
from conftest import tallyman, verify
from mutation_client import TABLE, Client
from waiting import wait_for

pytestmark = pytest.mark.integration

TTL = "TTL toDateTime(received_at) + toIntervalYear(10)"
OWN_COLUMN = "own String MATERIALIZED upper(event)"


def printed(column=True):
    create = f"CREATE TABLE {TABLE}_sorted ("
    text = tallyman("clickhouse", "ddl", "--migrate").stdout.replace(" SETTINGS fsync", f" {TTL} SETTINGS fsync")
    return text.replace(create, create + f"{OWN_COLUMN}, " * column).splitlines()


def run_all(server, statements):
    """Continues after errors, as some clients do. Returns them."""
    errors = []
    for sql in statements:
        try:
            server.sql(sql)
        except AssertionError as error:
            errors.append(str(error))
    return errors


def problems(client):
    return [problem["code"] for problem in client.request("GET", "/api/v1/status").json["problems"]]


def tables(server):
    return server.sql("SELECT name FROM system.tables WHERE startsWith(name, 'events_v2') ORDER BY name").split()


def fill_own_table(server):
    client = Client(server, server.sql)
    events = [client.capture(properties={"$os": "Linux"}) for _ in range(4)]
    server.settle()
    client.correct(events[0], {"event": "fixed", "properties": {"$os": "BSD"}})
    client.delete(events[1])
    server.settle()
    server.sql(f"ALTER TABLE {TABLE} MODIFY {TTL} SETTINGS mutations_sync = 1")
    server.sql(f"ALTER TABLE {TABLE} ADD COLUMN {OWN_COLUMN}")
    return client


@pytest.mark.parametrize("engine", engines(pytest.mark.integration))
def test_a_table_with_the_operators_changes_is_migrated(engine):
    with serving(engine, "--query-table", "off") as server:
        client = fill_own_table(server)
        server.sql(f"CREATE MATERIALIZED VIEW tallyman.own ENGINE = Log AS SELECT event FROM {TABLE}")
        before = client.rows()
        server.stop()
        server.args[server.args.index("off")] = "on"
        server.start()
        wait_for(lambda: "query_table_unused" in problems(client))
        assert tables(server) == ["events_v2"] and TTL in server.sql(f"SHOW CREATE {TABLE}")

        with client.paused():
            assert run_all(server, printed()) == []
            if engine == "external":
                server.cli("sinks", "adopt", "--yes", check=0)
        wait_for(lambda: client.request("GET", "/api/v1/query-table").json["state"] == "ready")
        assert len(before) == 3 and client.rows() == before and tables(server) == ["events_v2"]
        assert server.sql(f"SELECT count() FROM {TABLE} WHERE is_deleted").strip() == "1"
        assert TTL in server.sql(f"SHOW CREATE {TABLE}")

        client.capture("later", properties={"$os": "iOS"})
        server.settle()
        assert [row["os"] for row in client.rows("_property_18 AS os")] == ['"BSD"', '"Linux"', '"Linux"', '"iOS"']
        assert server.sql("SELECT event FROM tallyman.own").split() == ["later"]
        server.cli("query-table", "verify", check=0)
        assert problems(client) == []
        server.stop()
        assert verify(server.data)["ok"]
        server.start().settle()
        assert problems(client) == [] and len(client.rows()) == 4


@pytest.mark.costly
@pytest.mark.parametrize("engine", engines(pytest.mark.integration))
def test_detached_parts_survive(engine):
    with serving(engine, "--query-table", "off") as server:
        client = fill_own_table(server)
        server.sql(f"INSERT INTO {TABLE} (project, received_at) VALUES ('old', '2025-01-15')")
        server.sql(f"ALTER TABLE {TABLE} DETACH PARTITION 202501")
        with client.paused():
            errors = run_all(server, printed())
            server.sql(f"ALTER TABLE {TABLE}_sorted ATTACH PARTITION 202501")
            assert server.sql(f"SELECT count() FROM {TABLE}_sorted WHERE project = 'old'").strip() == "1"
            assert "Exception: The old table has detached parts" in errors[0]


def test_no_statement_renames_two_tables():
    """ClickHouse Cloud and Replicated databases refuse that."""
    assert not [sql for sql in printed() if sql.startswith("RENAME") and "," in sql]


def test_a_forgotten_adoption_is_named(make_server, clickhouse):
    server = make_server("--clickhouse-url", clickhouse.url, "--query-table", "off")
    server.sql = clickhouse.sql
    client = fill_own_table(server)
    server.stop()
    server.args[server.args.index("off")] = "on"
    server.start()
    wait_for(lambda: "query_table_unused" in problems(client))
    with client.paused():
        assert run_all(server, printed()) == []
        clickhouse.kill()  # ends the sessions, as an idle minute does, so that the table is checked again
        clickhouse.start()
    client.capture("later")

    def details():
        return [problem["detail"] for problem in client.request("GET", "/api/v1/status").json["problems"]]

    advice = "if all its statements succeeded, run tallyman sinks adopt"
    wait_for(lambda: {advice in detail for detail in details()} == {True}, details)
    server.cli("sinks", "adopt", "--yes", check=0)
    server.settle()
    wait_for(lambda: not details(), details)
    assert len(client.rows()) == 4


def test_the_old_table_survives_a_client_that_ignores_a_failed_check():
    def without(rows):
        return [sql.replace("SELECT *, 0 FROM", "SELECT *, 0 FROM (SELECT * FROM").replace(
            "is_deleted = 1) SETTINGS", f"is_deleted = 1) WHERE NOT ({rows})) SETTINGS") for sql in printed()]

    with serving("external", "--query-table", "off") as server:
        client = fill_own_table(server)
        before = client.rows()
        server.stop()
        no_ttl = [sql.replace(TTL, "") for sql in printed()]
        for statements in without("event = 'fixed'"), without("is_deleted"), printed(column=False), no_ttl:
            errors = run_all(server, statements)
            assert "FUNCTION_THROW_IF" in errors[0] and "FUNCTION_THROW_IF" in errors[1]
            assert tables(server) == ["events_v2", "events_v2_sorted"]
            server.sql(f"EXCHANGE TABLES {TABLE} AND {TABLE}_sorted")
            server.sql(f"DROP TABLE {TABLE}_sorted SYNC")
            assert client.rows() == before

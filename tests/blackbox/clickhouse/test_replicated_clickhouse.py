"""Replicated tables. ClickHouse's library creates them but keeps them read-only, so the rows of these tests go to a
plain table on a second server, and replication itself is not tested."""
import itertools
import re
import urllib.parse

import pytest
from clickhouse_relay import Relay
from conftest import tallyman
from fake_clickhouse import Error, script
from mutation_client import Client
from waiting import wait_for
import simulated_replica
from simulated_replica import create

replica = simulated_replica.replica

pytestmark = pytest.mark.integration

TABLES = "SHOW TABLES FROM tallyman"
REPLICATION = r" ON CLUSTER 'main'|Replicated|'/clickhouse/[^']*', '{replica}'(, )?"


def warning(make_server, replica, name):
    server = make_server("--clickhouse-url", replica.url, "--clickhouse-database", "eu", name=name)
    wait_for(lambda: server.get("/api/v1/status", unix=True).json["sink"]["connected"])
    text = server.get("/api/v1/status", unix=True).json["sink"]["error"]
    server.stop()
    return text


def test_the_printed_tables_pass_the_check_and_status_warns_of_less(make_server, replica):
    create(replica, "eu")
    assert "1 of the 3 replicas" in warning(make_server, replica, "one")
    for sql in tallyman("clickhouse", "ddl", "--cluster", "main", "--database", "eu").stdout.splitlines():
        for name in "bc" if sql.startswith("CREATE TABLE") else "":
            replica.sql(sql.replace(" ON CLUSTER 'main'", name).replace("{replica}", name))
    assert warning(make_server, replica, "three") == ""
    replica.sql("RENAME TABLE eu.persons_v1 TO eu.moved")
    replica.sql("CREATE TABLE eu.persons_v1 AS eu.moved ENGINE = ReplacingMergeTree ORDER BY person_id")
    assert "persons_v1 is not replicated" in warning(make_server, replica, "mixed")


def test_readers_add_no_unreplicated_tables(make_server, replica):
    create(replica, "us")
    replica.sql("RENAME TABLE us.persons_v1 TO us.moved")
    replica.sql("DROP VIEW us_q.persons")
    client = Client(make_server("--clickhouse-url", replica.url, "--clickhouse-database", "us",
                                "--clickhouse-readers", "file"))
    assert "reader is missing" in client.request("POST", "query", {"sql": "SELECT 1"}).json["message"]
    assert replica.sql("EXISTS us.persons_v1") == "0"


def test_a_first_start_that_meets_an_empty_server_creates_no_table_there(make_server, replica, clickhouse):
    """That server has no macro, so the status has its host name."""
    def route(sql):
        if sql.startswith("CREATE TABLE") or (sql.startswith("SELECT engine") and next(checks) == 0):
            return clickhouse
        return next(turns)

    checks, turns = itertools.count(), itertools.cycle([clickhouse, replica])
    with Relay(replica) as relay:
        relay.route = route
        server = make_server("--clickhouse-url", relay.url)
        wait_for(lambda: server.get("/api/v1/status", unix=True).json["sink"]["connected"] or clickhouse.sql(TABLES))
        assert clickhouse.sql(TABLES) == ""
        assert f"replica {clickhouse.sql('SELECT hostName()')} lacks events_v2" in server.cli("status").stderr
        server.stop()


@pytest.mark.parametrize("options, path", [
    ([], "tallyman"), (["--migrate"], "tallyman"),
    (["--database", "eu", "--shard", "2", "--clickhouse-cluster", "all"], "eu-2")])
def test_the_printed_statements_begin_by_refusing_the_tables_of_another_cluster(replica, options, path):
    """The server is the replica `a`. It knows no cluster, so the statement can ask no other server."""
    def run(*registered):
        for name in registered:
            replica.sql(f"INSERT INTO system.zookeeper VALUES "
                        f"('/clickhouse/tables/{path}/persons_v1/replicas', '{name}')")
        try:
            return replica.sql(printed.splitlines()[0])
        finally:
            replica.sql("TRUNCATE TABLE system.zookeeper")

    printed = tallyman("clickhouse", "ddl", "--cluster", "main", *options).stdout
    assert f"'/clickhouse/tables/{path}/persons_v1', " in printed
    assert run() == run("a") == run("a", "b") == "0"
    for registered in ["x"], ["x", "y"]:
        with pytest.raises(AssertionError, match="DB::Exception: Keeper lists replicas"):
            run(*registered)


class FilteringProxy(Relay):
    """Passes on only the parameters in `allowed`, as chproxy does, or all if that is None."""
    allowed = {"query", "database", "default_format", "session_id", "query_id"}

    def _answer(self, conn, line, headers, body):
        method, target, version = line.split(" ")
        sent = urllib.parse.parse_qsl(urllib.parse.urlsplit(target).query, keep_blank_values=True)
        kept = [pair for pair in sent if self.allowed is None or pair[0] in self.allowed]
        return super()._answer(conn, f"{method} /?{urllib.parse.urlencode(kept)} {version}", headers, body)


def test_the_status_blames_a_proxy_that_drops_settings(make_server, clickhouse):
    with FilteringProxy(clickhouse) as proxy:
        server = make_server("--clickhouse-url", proxy.url, "--clickhouse-user", "operator")  # with the usual settings
        Client(server).capture()
        wait_for(lambda: "a proxy that drops URL parameters" in server.cli("status").stderr,
                 lambda: server.cli("status").stderr)
        assert not proxy.inserts
        proxy.allowed = None
        server.settle()
        assert clickhouse.sql("SELECT count() FROM tallyman.events_v2") == "1"


def test_ddl_refuses_bad_options():
    for flags, cause in (([], "--cluster"), (["--cluster", "c", "--database", "a;b"], "--database"),
                         (["--migrate", "--shard", "1", "--clickhouse-cluster", "all"], "--cluster is missing")):
        result = tallyman("clickhouse", "ddl", *flags)
        assert (result.returncode, result.stdout) == (2, "") and cause in result.stderr


def test_a_quorum_in_the_profile_is_kept(make_server, replica):
    inserts = []

    def record(parameters, body):
        if parameters.get("query", "").startswith("INSERT"):
            inserts.append(parameters)
        return body

    with Relay(replica) as relay:
        relay.rewrite, relay.faults = record, [lambda insert: Error(code=285, status=500)]
        Client(make_server("--clickhouse-url", relay.url, "--clickhouse-user", "strict")).capture()
        assert "insert_quorum" not in wait_for(lambda: inserts)[0]


def test_inserts_need_a_quorum_and_reads_a_replica_that_caught_up(make_server, replica, clickhouse):
    plain = make_server("--clickhouse-url", clickhouse.url, "--query-table", "on", name="plain")
    wait_for(lambda: clickhouse.sql("EXISTS tallyman.events_v2") == "1")
    plain.stop()
    quorums, synced, reads, turns = [], set(), [], itertools.count(1)

    def balance(parameters, body):
        if parameters.get("query", "").startswith("INSERT"):
            quorums.append(parameters.get("insert_quorum"))
        elif body.startswith(b"SYSTEM SYNC REPLICA"):
            synced.add(parameters["session_id"])
            return b"SELECT formatQuery($s$%s$s$) FORMAT Null" % body
        elif b"FROM tallyman.events_v2" in body:
            reads.append(parameters.get("session_id") in synced and "session_check" in parameters)
            if next(turns) % 3:  # two of three requests reach a server without the session
                return b"SELECT throwIf(1, '', toInt32(372)) SETTINGS allow_custom_error_code_in_throwif = 1"
        return body

    with Relay(clickhouse) as relay:
        relay.route = lambda sql: replica if "system.tables" in sql else clickhouse
        relay.rewrite, relay.faults = balance, [script(Error(code=285, status=500))]
        client = Client(make_server("--clickhouse-url", relay.url, "--query-table", "off"), clickhouse.sql)
        event, untouched = client.capture(), client.capture()
        client.settle()
        client.correct(event, {"event": "fixed"})
        client.settle()
        assert client.rows("event") == [{"event": "fixed"}, {"event": "original"}]
        assert client.get(untouched)["event"]["event"] == "original"
        assert set(quorums) == {"auto"} and set(reads) == {True}
        relay.rewrite = lambda parameters, body: body  # the plain table refuses to sync
        client.get(untouched, 503)


def test_a_project_is_deleted_only_once_every_replica_confirms(make_server, replica, clickhouse):
    plain = make_server("--clickhouse-url", clickhouse.url, "--query-table", "on", name="plain")
    wait_for(lambda: clickhouse.sql("EXISTS tallyman.events_v2") == "1")
    plain.stop()
    lagging, confirmed = [True], []

    def lag(parameters, body):
        if body.startswith(b"SYSTEM SYNC REPLICA"):
            return b"SELECT 1 FORMAT Null"
        if body.endswith(b"mutations_sync = 2") and lagging:
            return b"SELECT throwIf(1, '', toInt32(341)) SETTINGS allow_custom_error_code_in_throwif = 1"
        if body.endswith(b"mutations_sync = 2"):
            confirmed.append(body.split()[2])
        return body

    with Relay(clickhouse) as relay:
        relay.route = lambda sql: replica if "system.tables" in sql else clickhouse
        relay.rewrite = lag
        client = Client(make_server("--clickhouse-url", relay.url, "--query-table", "off"), clickhouse.sql)
        path = f"/api/v1/projects/{client.name}"
        client.capture()
        client.settle()
        wait_for(lambda: "not every replica" in client.call("delete-project", path, 202).get("last_error", ""))
        assert client.rows() == []
        assert client.request("POST", "/api/v1/projects", {"id": client.name}).status == 409
        lagging.clear()
        wait_for(lambda: client.request("DELETE", path).status == 204)
        assert {b"tallyman.events_v2", b"tallyman.persons_v1", b"tallyman.person_ids_v1"} <= set(confirmed)


def test_the_printed_migration_gives_replicas_the_property_columns(make_server, clickhouse):
    """The statements run unreplicated, and the proxy makes the server's job take the tables for replicas."""
    drops = []

    def as_cluster(parameters, body):
        if body.startswith(b"DROP") and b"events_by_time" in body:
            drops.append(b" ON CLUSTER 'main'" in body)
        return body.replace(b" ON CLUSTER 'main'", b"").replace(b"'Replicated')", b"'Replacing')").replace(
            b"^(Replicated|Shared)')) AS replicated", b"^Replacing')) AS replicated")

    with Relay(clickhouse) as relay:
        relay.rewrite = as_cluster
        client = Client(make_server("--clickhouse-url", relay.url, "--query-table", "off"), clickhouse.sql)
        client.capture(properties={"$os": "Linux"})
        client.server.settle()
        client.server.stop()
        clickhouse.sql("ALTER TABLE tallyman.events_v2 MODIFY SETTING min_compressed_bytes_to_fsync_after_fetch = 1")
        clickhouse.sql("CREATE TABLE tallyman.events_by_time AS tallyman.events_v2 COMMENT 'cluster main'")
        client.server.args[-1] = "on"
        client.server.start()
        wait_for(lambda: b"ddl --migrate" in client.request("GET", "/api/v1/status").body)
        assert set(drops) == {True} and clickhouse.sql("EXISTS tallyman.events_by_time") == "0"

        with client.paused():
            for sql in tallyman("clickhouse", "ddl", "--migrate", "--cluster", "main").stdout.splitlines()[1:]:
                assert "ON CLUSTER main" in clickhouse.sql(f"SELECT formatQuery($s${sql}$s$)") or \
                    sql.startswith(("INSERT", "SELECT"))
                if not sql.startswith("SYSTEM SYNC"):
                    clickhouse.sql(re.sub(REPLICATION, "", sql))
            client.server.cli("sinks", "adopt", "--yes", check=0)
        wait_for(lambda: client.request("GET", "/api/v1/query-table").json == {"state": "ready"})
        assert clickhouse.sql("SELECT _property_18 FROM q_columns.events") == '"Linux"'
        assert client.request("POST", "columns", {"property": "plan"}).status == 409


def test_a_migrated_table_has_the_keeper_path_of_a_new_one():
    text = tallyman("clickhouse", "ddl", "--migrate", "--cluster", "second", "--shard", "2",
                    "--clickhouse-cluster", "all").stdout
    paths = re.findall(r"'(/clickhouse/[^']*events_v2[^']*)'", text)
    assert paths == ["/clickhouse/tables/tallyman-2/events_v2_sorted"] * 2

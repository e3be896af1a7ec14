"""Per-project readers on ClickHouse's own HTTP server: isolation, limits, the self-test and provisioning by SQL."""
import concurrent.futures
import contextlib
import functools
import hmac
import os
import re
import sqlite3
import struct
import threading
import urllib.parse
import uuid
from xml.etree import ElementTree

import pytest
from both_engines import EAGER, serving
from clickhouse_relay import OldVersion, Relay, forward
from conftest import free_port, tallyman
from mutation_client import Client
from real_clickhouse import RealClickHouse
from real_shards import cluster_entry
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.integration

TABLE = "eu.events_v2"
ACCESS = re.compile(r"(CREATE|ALTER|DROP) (USER|ROW POLICY|QUOTA)|GRANT")
# Mistakes in a user's definition: the text to replace, its replacement, and what a query then reports.
MISTAKES = {
    "no user": (r".*", "", "tallyman clickhouse readers"),
    "no policies": (r"<databases>.*</databases>", "", "foreign rows in reader_marker"),
    "open events": (r"<events_v2>.*</events_v2>", "", "foreign rows in events_v2"),
    "open persons": (r"<persons_v1>.*</persons_v1>", "", "foreign rows in persons_v1"),
    "open sessions": (r"<sessions_v1>.*</sessions_v1>", "", "foreign rows in sessions_v1"),
    "open sizes": (r"<columns>.*</columns>", "", "the sizes of the tables"),
    "no profile": (r"<profile>\w+", "<profile>operator", "readonly is not 1"),
    "all columns": (r"SELECT\(.*?\)", "SELECT", "it can read the column original"),
}

ADDED_SINCE_RELEASE = (r"SELECT ON `eu`.sessions_v1, |<sessions_v1>.*</sessions_v1>|"
                       r"<query>GRANT SELECT ON `eu_q_columns`.*?</query>")


class Reader(Client):
    def query(self, sql, status=200):
        response = self.request("POST", "query", {"sql": sql})
        assert response.status == status, response.body
        return response.json["data"] if status == 200 else response.json

    def refusal(self, sql):
        response = self.request("POST", "query", {"sql": sql})
        assert 400 <= response.status < 500, response.body
        return response.json

    def credentials(self):
        """Installed users files depend on this derivation."""
        with contextlib.closing(sqlite3.connect(f"file:{self.server.data}/tallyman.sqlite?mode=ro", uri=True)) as db:
            words = db.execute("SELECT value FROM meta WHERE name GLOB 'reader_secret_?' ORDER BY name").fetchall()
        secret = b"".join(struct.pack("<q", word) for word, in words)
        user = "tallyman_" + hmac.digest(secret, f"eu/{self.name}".encode(), "sha256").hex()[:24]
        return user, hmac.digest(secret, user.encode(), "sha256").hex()

    def direct(self, sql, on=None, **parameters):
        """Bypasses Tallyman and its gate. Returns the output, or the error's name."""
        headers = dict(zip(("X-ClickHouse-User", "X-ClickHouse-Key"), self.credentials()))
        target = "/?" + urllib.parse.urlencode({"wait_end_of_query": 1, **parameters})
        status, text, _ = forward(on or self.server.nodes[0], target, headers, sql.encode())
        return text.strip() if status == 200 else re.findall(r"\(([A-Z_]+)\)", text)[-1]


def edit_user(xml, client, pattern, replacement):
    user = client.credentials()[0]
    block = re.search(f"<{user}>.*</{user}>", xml, re.S)[0]
    return xml.replace(block, re.sub(pattern, replacement, block, flags=re.S))


def user_of_last_node(server):
    probe = Client(server, server.nodes[-1].sql)
    probe.capture_all([{"event": "probe", "distinct_id": str(n)} for n in range(32)])
    server.settle()
    return probe.rows("distinct_id", TABLE)[0]["distinct_id"]


@pytest.fixture(scope="module", params=["external", pytest.param("shards", marks=pytest.mark.slow)])
def projects(request):
    """With shards, the first runs the queries and the second has the events."""
    with serving(request.param, "--clickhouse-database", "eu", "--query-table", "on", "--query-rows-max", "5",
                 "--query-bytes-max", "64KiB", "--query-time-ms", "60s", env=EAGER) as server:
        server.nodes = server.clickhouse if request.param == "shards" else [server.clickhouse]
        last = server.nodes[-1]
        made = {name: Reader(server, last.sql) for name in ["mine", "other", "greedy", "modest", "released", *MISTAKES]}

        def edit(xml):
            for name, (pattern, replacement, _) in MISTAKES.items():
                xml = edit_user(xml, made[name], pattern, replacement)
            xml = edit_user(xml, made["released"], ADDED_SINCE_RELEASE, "")
            for name in ("greedy", "modest"):
                xml = edit_user(xml, made[name], r"<quota>\w+", "<quota>small")
            quota = re.search("<quotas>(.*)</quotas>", xml, re.S)[1]
            small = quota.replace("readers_of_eu", "small").replace(">100000<", ">20<")
            small = small.replace(">3600<", ">1000000000<")  # the interval must not end during a test
            return xml.replace(quota, quota + small)

        server.allow_queries(edit)
        mine, other, user = made["mine"], made["other"], user_of_last_node(server)
        last.sql(f"SYSTEM STOP MERGES {TABLE}")
        with mine.paused():  # both projects share a part
            _, corrected, deleted = (client.capture("secret", distinct_id=user) for client in (other, mine, mine))
        mine.settle()
        mine.correct(corrected, {"event": "visible"})
        mine.delete(deleted)
        server.settle()
        assert other.query("SELECT event FROM events") == [{"event": "secret"}]
        assert last.sql(f"SELECT names FROM eu.sessions_v1 WHERE project = '{other.name}' AND is_state = 0")
        for node in server.nodes:
            node.sql(f"INSERT INTO eu.persons_v1 (project, properties) VALUES ('{other.name}', 'secret')")
        yield made


@pytest.fixture
def mine(projects):
    return projects["mine"]


def test_views_hold_only_the_current_rows_of_the_project(projects, mine):
    for view in ("events", "q.events", "raw_events", "person_events"):
        assert mine.query(f"SELECT q.event AS e, 'q' AS s FROM {view} AS q") == [{"e": "visible", "s": "q"}]
    assert mine.query("SELECT properties FROM persons") == []
    assert projects["other"].query("SELECT properties FROM persons") == [{"properties": "secret"}]
    for table in ("system.tables", "system.tables AS t", "(SELECT * FROM system.columns)"):
        assert mine.query(f"SELECT DISTINCT database FROM {table}") == [{"database": "eu_q"}]
    assert mine.query("SELECT count() AS n FROM system.tables") == [{"n": 7}]
    early = mine.request("POST", "query", {"sql": "SELECT event FROM raw_events PREWHERE revision = 0"})
    assert b"secret" not in early.body


def test_a_reader_without_the_later_grants_is_refused_with_the_remedy(projects, mine):
    sql = "SELECT JSONExtractString(properties, '$os') AS os FROM events"
    refused = projects["released"].request("POST", "query", {"sql": sql})
    assert refused.status == 503 and "tallyman clickhouse readers" in refused.json["message"]
    assert mine.query(sql) == [{"os": ""}]
    assert mine.query(f"SELECT project FROM q_columns.session_parts WHERE project != '{mine.name}'") == []


def test_concurrent_queries_keep_to_their_projects(projects):
    clients = [projects["mine"], projects["other"]] * 6
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        results = pool.map(lambda client: client.query("SELECT project FROM events"), clients)
    assert list(results) == [[{"project": client.name}] for client in clients]


@pytest.mark.parametrize("sql", [
    # ClickHouse lets a reader see index entries of all projects, and its own replaced rows. Only the gate stops these.
    "SELECT project FROM mergeTreeIndex('eu', 'events_v2')", "SELECT 1 IN mergeTreeIndex('eu', 'events_v2')",
    f"SELECT * FROM (SELECT event FROM {TABLE} SETTINGS final = 0)", f"SELECT event FROM {TABLE} PREWHERE revision = 0",
    f"WITH t AS (SELECT event FROM {TABLE}) SELECT 1 IN t", f"SELECT * FROM view(SELECT revision FROM {TABLE})",
    "SELECT event FROM `eu`.`events_v2`", f"SELECT event FROM cluster('tallyman', {TABLE})",
    "SELECT event FROM merge('eu', 'events')", "SELECT * FROM information_schema.tables", "SELECT 1 IN system.settings",
    "SELECT hostName()", "SELECT * FROM (SELECT 1 SETTINGS final = 0)", "SELECT 1 FORMAT CSV", f"DROP TABLE {TABLE}",
])
def test_the_gate_applies(mine, sql):
    assert mine.refusal(sql)["code"] == 497


def test_trailing_clauses_are_refused(mine):
    for rest in ("SETTINGS final = 0", "; SELECT 2", "INTO OUTFILE 'out'", "PARALLEL WITH SELECT hostName()"):
        assert mine.refusal(f"SELECT 1 {rest}")["error"] == "invalid_query"


def test_the_row_policy_holds_without_the_gate(projects, mine):
    other, local = projects["other"].name, functools.partial(mine.direct, on=mine.server.nodes[-1])
    tables = TABLE, f"view(SELECT project, event FROM {TABLE})"
    for ask, source in (*((local, table) for table in tables), (mine.direct, "eu_q.events")):
        assert ask(f"SELECT event FROM {source} WHERE 1 OR project = '{other}'") == "visible"
        assert ask(f"SELECT count() FROM {source}") == "1"
        assert ask(f"SELECT count() FROM {source} WHERE NOT throwIf(project = '{other}')") == "1"
        assert ask(f"SELECT event, '{mine.name}' AS project FROM {source}") == f"visible\t{mine.name}"
    assert local(f"SELECT event FROM {TABLE} PREWHERE project = '{other}'") == ""
    for source in ("merge('eu', '^events')", f"loop({TABLE})"):
        seen = local(f"SELECT DISTINCT project FROM (SELECT project FROM {source} LIMIT 9)")
        assert seen in (mine.name, "ACCESS_DENIED", "READONLY"), source
    for setting in ("final = 0", "readonly = 0", "additional_table_filters = {}", "apply_row_policy_after_final = 0"):
        seen = local(f"SELECT DISTINCT * FROM (SELECT project FROM {TABLE} SETTINGS {setting})")
        assert seen in (mine.name, "READONLY")
    assert local(f"SELECT original FROM {TABLE}") == "ACCESS_DENIED"


def test_errors_reveal_no_foreign_or_erased_values(mine):
    for view in ("events", "raw_events", "person_events"):
        assert mine.query(f"SELECT count() AS n FROM {view} WHERE NOT throwIf(event = 'secret')") == [{"n": 1}]


def test_read_only_mode_holds_without_the_gate(mine):
    user = mine.credentials()[0]
    refused = ("READONLY", "ACCESS_DENIED", "SETTING_CONSTRAINT_VIOLATION")
    for sql in (f"INSERT INTO {TABLE} (project) VALUES ('x')", f"ALTER TABLE {TABLE} DELETE WHERE 1",
                "DROP VIEW eu_q.persons", "DROP TABLE eu_q.events", "CREATE TEMPORARY TABLE t (a Int8)",
                f"SYSTEM START MERGES {TABLE}",
                f"GRANT ALL ON *.* TO {user}", f"DROP ROW POLICY {user} ON {TABLE}", "SET readonly = 0",
                "SELECT 1 SETTINGS max_execution_time = 0", f"TRUNCATE {TABLE}"):
        assert mine.direct(sql) in refused, sql
    # ClickHouse accepts a value that changes nothing, and max_result_rows is 0 on shards.
    for setting, value in {"readonly": 0, "final": 0, "max_result_rows": 10**12, "max_memory_usage": 0}.items():
        assert mine.direct("SELECT 1", **{setting: value}) in refused
    assert mine.direct("SELECT getSetting('readonly')", profile="default") in ("1", *refused)


def test_a_quota_stops_one_project_and_cannot_be_reset(projects):
    greedy, sql = projects["greedy"], "SELECT count() AS n FROM eu_q.events"
    results = [greedy.direct(sql, quota_key=n, session_id=n) for n in range(22)]
    assert results == ["0"] * 20 + ["QUOTA_EXCEEDED"] * 2
    assert greedy.refusal(sql)["error"] == "query_limit"
    assert projects["modest"].query(sql) == [{"n": 0}]


def test_result_limits(mine):
    assert len(mine.query("SELECT * FROM numbers(5)")) == 5
    for sql in ("SELECT * FROM numbers(6)", "SELECT repeat(char(1), 20000)", "SELECT repeat('ab', 1000000)"):
        assert mine.refusal(sql)["error"] == "query_limit"
    assert mine.direct("SELECT getSetting('max_execution_time')") == "60"


@pytest.mark.parametrize("mistake", MISTAKES)
def test_a_faulty_reader_is_not_used(projects, mistake):
    for _ in range(2):
        assert MISTAKES[mistake][2] in projects[mistake].query("SELECT event FROM events", 503)["message"]


def test_passwords_are_neither_printed_nor_logged(mine):
    xml = mine.call("get-clickhouse-readers", "/api/v1/clickhouse/readers", 200)["text"]
    user, password = mine.credentials()
    assert ElementTree.fromstring(xml).find(f"users/{user}") is not None
    sql = mine.server.cli("clickhouse", "readers", "--format", "sql", check=0).stdout
    assert password not in xml + sql + mine.server.log


def test_a_missing_secret_or_a_mistake_on_a_later_shard_fails_the_self_test():
    """Without the secret, the second shard would run a query as its default user."""
    sql, mistakes = "SELECT event FROM events", ("no user", "no policies", "open events")
    with serving("shards", "--clickhouse-database", "eu", "--query-table", "off") as server:
        shards = server.nodes = server.clickhouse
        mine, *faulty = (Reader(server) for _ in range(1 + len(mistakes)))
        user_of_last_node(server)  # "open events" needs foreign rows
        server.allow_queries()
        xml = (shards[1].path / "users.d/tallyman.xml").read_text()
        for client, mistake in zip(faulty, mistakes):
            xml = edit_user(xml, client, *MISTAKES[mistake][:2])
        shards[1].write("users.d", xml)
        shards[1].restart()
        assert mine.query(sql) == []
        for client, mistake in zip(faulty, mistakes):
            message = client.query(sql, 503)["message"]
            assert "shard 2" in message and MISTAKES[mistake][2] in message, mistake
        shards.define(cluster_entry(shards, secret=None))
        assert mine.query(sql) == []  # a default user with few rights goes unnoticed, but the row policies still apply
        users = shards[1].path / "users.xml"
        users.write_text(re.sub("<grants>.*</grants>", "", users.read_text()))
        shards[1].restart()
        assert "needs a secret" in mine.query(sql, 503)["message"]


@pytest.mark.slow
def test_a_removed_policy_an_outage_and_a_restore(make_server, workdir):
    with serving("external", "--clickhouse-database", "eu") as server:
        mine, other = Reader(server), Reader(server)
        other.capture()
        other.settle()
        server.allow_queries()
        assert mine.query("SELECT event FROM events") == []
        server.allow_queries(lambda xml: edit_user(xml, mine, *MISTAKES["open events"][:2]))
        assert "foreign rows" in mine.query("SELECT event FROM events", 503)["message"]
        server.clickhouse.kill()
        assert "127.0.0.1" not in other.query("SELECT 1", 503)["message"]
        server.clickhouse.start()
        server.cli("backup", str(workdir / "backup"), check=0)
        server.stop()
        assert tallyman("restore", str(workdir / "backup"), "--data", str(workdir / "data")).returncode == 0
        other.server = make_server(*server.args, "--query-time-ms", "2s")
        assert other.query("SELECT event FROM events") == [{"event": "original"}]
        assert other.refusal("SELECT sum(sipHash64(number)) FROM numbers(1e15)")["error"] == "query_limit"


@pytest.fixture
def clickhouse(workdir):
    """With a user `writer` that has only the documented grants."""
    grants = ["SELECT ON tallyman.*, SELECT ON q.* WITH GRANT OPTION", "INSERT, ALTER DELETE ON tallyman.*",
              "SELECT ON system.processes", "TABLE ENGINE ON ReplacingMergeTree",
              *(f"CREATE DATABASE, CREATE TABLE, CREATE VIEW ON {name}.*" for name in ("tallyman", "q")),
              *(f"CREATE {kind}, ALTER {kind}, DROP {kind} ON *.*" for kind in ("USER", "ROW POLICY", "QUOTA"))]
    queries = "".join(f"<query>GRANT {grant}</query>" for grant in grants)
    (workdir / "clickhouse/users.d").mkdir(parents=True)
    (workdir / "clickhouse/users.d/writer.xml").write_text(
        f"<clickhouse><users><writer><password/><grants>{queries}</grants></writer></users></clickhouse>")
    with RealClickHouse(workdir / "clickhouse", free_port()) as started:
        yield started


def test_outdated_views_are_replaced_or_not_used(make_server, clickhouse):
    with Relay(clickhouse) as relay:
        server = make_server("--clickhouse-url", relay.url, "--clickhouse-user", "writer",
                             "--clickhouse-readers", "file")
        client = Reader(server)
        client.capture()
        client.settle()
        clickhouse.sql("CREATE OR REPLACE VIEW q.raw_events AS SELECT project, event FROM tallyman.events_v2 FINAL")
        replace = b"CREATE OR REPLACE VIEW q.raw_events AS SELECT 1"
        assert "DROP VIEW" in forward(clickhouse, "/", {"X-ClickHouse-User": "writer"}, replace)[1]
        clickhouse.install_readers(server)

        def problems():
            return [problem["code"] for problem in client.request("GET", "/api/v1/status").json["problems"]]

        server.stop()
        server.start()
        wait_for(lambda: problems() == ["views_outdated"])
        assert "grant clickhouse_user DROP VIEW" in client.query("SELECT 1", 503)["message"]
        writer = clickhouse.path / "users.d/writer.xml"
        writer.write_text(writer.read_text().replace("CREATE VIEW", "CREATE VIEW, DROP VIEW"))
        clickhouse.install_readers(server)
        assert client.query("SELECT event, revision FROM raw_events") == [{"event": "original", "revision": 0}]
        assert "views_outdated" not in problems()
        wait_for(lambda: problems() == [])  # a delivery job may have met ClickHouse's restart


def test_missing_rights_leave_out_the_query_table_or_its_columns(make_server, clickhouse):
    flags = "--clickhouse-url", clickhouse.url, "--clickhouse-user", "writer", "--clickhouse-readers", "file"
    client = Reader(make_server(*flags))

    def state():
        client.server.settle()
        return (client.request("GET", "/api/v1/query-table").json,
                [problem["code"] for problem in client.request("GET", "/api/v1/status").json["problems"]])

    client.capture(properties={"$os": "Linux"})
    assert state() == ({"state": "off"}, [])
    assert clickhouse.sql("SELECT count() FROM q.persons") == "0"
    writer = clickhouse.path / "users.d/writer.xml"
    more = "INSERT, DROP VIEW, DROP TABLE, ALTER TABLE, TRUNCATE, OPTIMIZE"
    writer.write_text(writer.read_text().replace("CREATE VIEW", f"CREATE VIEW, {more}"))
    clickhouse.install_readers(client.server)
    assert state() == ({"state": "ready"}, ["query_table_unused"])
    assert client.query("SELECT JSONExtractString(properties, '$os') AS os FROM person_events") == [{"os": "Linux"}]


def test_readers_of_a_release_are_a_problem_until_they_may_read_the_property_columns():
    def problems():
        assert client.query("SELECT JSONExtractString(properties, '$os') AS os FROM events") == [{"os": "Linux"}]
        assert client.request("POST", "traffic", {"days": 2}).json["current"]["events"] == 1
        return [problem["code"] for problem in client.request("GET", "/api/v1/status").json["problems"]]

    with serving("external", env=EAGER) as server:
        client = Reader(server)
        client.capture(properties={"$os": "Linux"})
        server.allow_queries(lambda xml: re.sub(r", _property_\d+", "", xml))
        server.settle()
        assert set(problems()) == {"query_table_unused"}
        server.allow_queries()
        assert problems() == []


def test_a_start_replaces_outdated_views_unless_deliveries_are_paused(make_server, clickhouse):
    server = make_server("--clickhouse-url", clickhouse.url, "--clickhouse-readers", "file")
    client = Reader(server)
    client.capture()
    client.settle()

    def is_current():
        return "tallyman-strict-" in clickhouse.sql("SELECT as_select FROM system.tables WHERE name = 'raw_events'")

    server.cli("sinks", "pause", check=0)
    server.stop()
    clickhouse.sql("CREATE OR REPLACE VIEW q.raw_events AS SELECT project, event FROM tallyman.events_v2 FINAL")
    server.start()
    clickhouse.install_readers(server)
    assert not is_current()
    server.cli("sinks", "resume", check=0)
    server.stop()
    server.start()
    wait_for(is_current)


def test_clickhouse_can_load_the_settings_that_it_stores(make_server, clickhouse):
    """A server keeps a user as the text that SHOW CREATE prints."""
    server = make_server("--clickhouse-url", clickhouse.url, "--clickhouse-readers", "file")
    client = Reader(server)
    admin = "<admin><password/><access_management>1</access_management></admin>"
    clickhouse.install_readers(server, lambda xml: xml.replace("<users>", "<users>" + admin))
    status, stored, _ = forward(clickhouse, "/", {"X-ClickHouse-User": "admin"},
                                b"SHOW CREATE SETTINGS PROFILE readers_of_tallyman FORMAT TSVRaw")
    assert status == 200 and "readonly = 1" in clickhouse.sql(f"SELECT formatQuery($s${stored}$s$)")
    sql = server.cli("clickhouse", "readers", "--format", "sql", check=0).stdout
    assert set(re.findall(r"(\w+) = '[^']*' CONST", sql)) == set(re.findall(r"(\w+) = \S+ CONST", stored))
    assert client.query("SELECT DISTINCT database FROM system.tables") == [{"database": "q"}]


def test_readers_name_only_the_settings_of_their_server(make_server, clickhouse):
    new = ("use_query_condition_cache", "cast_string_to_date_time_mode")
    with Relay(clickhouse) as relay:
        relay.rewrite = OldVersion(clickhouse)
        server = make_server("--clickhouse-url", relay.url, "--clickhouse-readers", "file")
        client = Reader(server)
        for form in ("xml", "sql"):
            text = server.cli("clickhouse", "readers", "--format", form, check=0).stdout
            assert "session_timezone" in text and not any(name in text for name in (*new, "25.6"))
        clickhouse.install_readers(server)
        assert relay.rewrite.refused == []
        relay.rewrite = lambda _, body: body  # ClickHouse has been upgraded since
        assert "use_query_condition_cache is on" in client.query("SELECT 1", 503)["message"]

        relay.route = lambda sql: None
        for form in ("sql", "xml"):
            text = server.cli("clickhouse", "readers", "--format", form, check=0).stdout
            assert "needs ClickHouse 25.6" in text.splitlines()[0] and all(name in text for name in new)
        clickhouse.install_readers(server)
        relay.route = lambda sql: clickhouse
        assert client.query("SELECT 1 AS x") == [{"x": 1}]


def test_status_rows_of_a_replicated_database_are_ignored(make_server, clickhouse):
    class ReplicatedDatabase(Relay):
        last = threading.local()

        def _answer(self, conn, line, headers, body):
            self.last.is_ddl = "query=CREATE" in line or body.startswith((b"CREATE", b"ALTER", b"DROP"))
            return super()._answer(conn, line, headers, body)

        def _send(self, conn, status, body="", headers=()):
            rows = "s1\tr1\tOK\t0\t0\n" if self.last.is_ddl and status == 200 else body
            return super()._send(conn, status, rows, headers)

    with ReplicatedDatabase(clickhouse) as relay:
        server = make_server("--clickhouse-url", relay.url, "--clickhouse-readers", "file", "--query-table", "on")
        client = Reader(server)
        client.capture()
        server.settle()
        assert "unexpected body" not in server.log
        clickhouse.install_readers(server)
        assert client.query("SELECT event FROM person_events") == [{"event": "original"}]
        server.cli("project", "delete", client.name, "--yes", "--wait", str(HANG_SECONDS), check=0)
        client.delete_project()
        assert clickhouse.physical() == 0 and "unexpected body" not in server.log


def test_provisioning_statements_parse_and_run_in_a_safe_order(make_server, clickhouse):
    """This build of ClickHouse cannot store users, so it only parses their statements."""
    seen = []

    def parse_only(parameters, body):
        seen.append(body.decode(errors="replace"))
        if body.startswith(b"GRANT SELECT ON `q_columns`"):  # denied to this writer, which must do no harm
            return body
        return b"SELECT formatQuery($s$%s$s$) FORMAT Null" % body if ACCESS.match(body.decode("latin-1")) else body

    with Relay(clickhouse) as relay:
        server = make_server("--clickhouse-url", relay.url, "--clickhouse-user", "writer",
                             "--clickhouse-readers", "sql")
        client = Reader(server)
        client.capture()
        client.settle()
        assert "set clickhouse_readers to file" in client.query("SELECT 1", 503)["message"]
        clickhouse.install_readers(server)
        relay.rewrite = parse_only
        for _ in range(2):
            assert client.query("SELECT event FROM events") == [{"event": "original"}]
        sent = list(filter(ACCESS.match, seen))
        printed = server.cli("clickhouse", "readers", "--format", "sql", check=0).stdout
        assert sent == printed.replace("'UTC' CONST", "'UTC' CHANGEABLE_IN_READONLY").splitlines()
        assert [sql for sql in sent if sql.startswith("GRANT")] == sent[-2:]
        tables = re.findall(r"ON (`tallyman`\.\w+)", sent[-2])
        for kind in ("permissive", "restrictive"):
            assert re.findall(rf"ON (\S+) AS {kind} USING project = '{client.name}'", "".join(sent)) == tables
        for sql in sent[:-1]:  # each passes the check of privileges, and fails only for lack of storage
            status, text, _ = forward(clickhouse, "/", {"X-ClickHouse-User": "writer"}, sql.encode())
            assert status == 200 or re.search("ACCESS_STORAGE_|UNKNOWN_QUOTA", text), (sql, text)
        settings = sent[1].replace("ALTER USER ", "CREATE USER new_").encode()
        assert "ACCESS_STORAGE_" in forward(clickhouse, "/", {"X-ClickHouse-User": "writer"}, settings)[1]
        seen.clear()
        server.cli("project", "delete", client.name, "--yes", "--wait", str(HANG_SECONDS), check=0)
        client.delete_project()
        changes = [sql for sql in seen if sql.startswith(("DROP", "ALTER"))]
        assert changes[0].startswith("DROP USER") and clickhouse.physical() == 0


@pytest.mark.integration
def test_a_server_without_changeable_settings_gets_a_reader_in_utc(make_server, workdir):
    seen = []

    def run_only_changeable(parameters, body):
        seen.append(body)
        if b"CHANGEABLE_IN_READONLY" in body:
            return body.replace(b"ALTER USER ", b"CREATE USER new_")
        return b"SELECT 1 FORMAT Null" if ACCESS.match(body.decode(errors="replace")) else body

    old = "<settings_constraints_replace_previous>0</settings_constraints_replace_previous>"
    admin = "<admin><password/><access_management>1</access_management></admin>"
    with RealClickHouse(workdir / "clickhouse", free_port(), access=old) as clickhouse, Relay(clickhouse) as relay:
        (clickhouse.path / "users.d").mkdir()
        (clickhouse.path / "users.d/admin.xml").write_text(f"<clickhouse><users>{admin}</users></clickhouse>")
        server = make_server("--clickhouse-url", relay.url, "--clickhouse-user", "admin", "--clickhouse-readers", "sql")
        client = Reader(server)
        clickhouse.install_readers(server)
        relay.rewrite = run_only_changeable
        assert client.query("SELECT timezone() AS zone") == [{"zone": "UTC"}]
        assert [b"'UTC' CONST" in sql for sql in seen if sql.startswith(b"ALTER USER")] == [False, True]


@pytest.mark.slow
@pytest.mark.skipif("CLICKHOUSE_TEST_URL" not in os.environ, reason="no CLICKHOUSE_TEST_URL")
def test_provisioning_on_a_full_server(make_server):
    """Needs a disposable server whose default user has no password and may manage access."""
    server = make_server("--clickhouse-url", os.environ["CLICKHOUSE_TEST_URL"], "--clickhouse-readers", "sql",
                         "--clickhouse-database", "test_" + uuid.uuid4().hex)
    clients = [Reader(server), Reader(server)]
    for client in clients:
        client.capture()
        client.settle()
    for client in clients:
        assert client.query("SELECT project FROM person_events") == [{"project": client.name}]
        server.cli("project", "delete", client.name, "--yes", "--wait", str(HANG_SECONDS), check=0)
        client.delete_project()

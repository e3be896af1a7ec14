"""The other features in a cluster that captures: on the active node, on a standby and across a takeover."""
import contextlib
import json
import os
import re
import shutil
import signal
import sqlite3
import subprocess
import sys
import threading

import pytest
from backup_kit import Remote
from capture_cluster import CaptureInstance, tables_of
from clickhouse_relay import Relay
from cluster_kit import Proxy
from conftest import ROOT, tallyman, verify
from export_client import Export, server_flags
from mutation_client import MONTH_START_MS, TABLE, Client, edit_database
from person_client import event
from real_minio import S3Relay
from real_postgres import Postgres
from stored_text import holders
from user_erasures import Erasures, places
from waiting import HANG_SECONDS, wait_for
from webhook_kit import Hook, receiving

pytestmark = pytest.mark.integration
TABLES = ("events_v2", "persons_v1", "person_ids_v1")
BODIES = dict.fromkeys(("query-artifacts", "release-artifacts"), {"object_ids": ["0" * 32]})
SECRET = "kim-7f3a9c51@example.com"


@pytest.fixture(scope="module")
def postgres():
    in_memory = os.access("/dev/shm", os.W_OK) and shutil.disk_usage("/dev/shm").free > 1 << 30
    with Postgres(parent="/dev/shm" if in_memory else "/var/tmp") as started:
        yield started


@pytest.fixture
def instance(postgres, workdir, clickhouse):
    made = CaptureInstance(postgres, workdir, clickhouse)
    yield made
    for node in made.running():
        node.kill()
    for log in workdir.glob("*.log"):
        print(f"--- {log.name}\n{log.read_text()[-4000:]}")


class Holder(Relay):
    """Keeps back the requests whose SQL matches `pattern`, as a slow proxy does."""

    def __init__(self, backend):
        super().__init__(backend)
        self.sql, self.pattern, self.held, self.released = backend.sql, None, [], threading.Event()
        self.rewrite = self.hold

    def hold(self, parameters, body):
        sql = parameters.get("query") or body.decode()
        if self.pattern and re.search(self.pattern, sql):
            self.held.append(body)
            self.released.wait(HANG_SECONDS)
        return body


@pytest.fixture
def holder(instance, clickhouse):
    with Holder(clickhouse) as instance.clickhouse:
        yield instance.clickhouse
        instance.clickhouse.released.set()


@pytest.fixture
def proxy(postgres):
    with Proxy(postgres) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=[0.02]).start()
        yield server
        server.shutdown()


def follow(node, *clients):
    for client in clients:
        client.server = node


def delete_project(client):
    return client.request("DELETE", f"/api/v1/projects/{client.name}")


def erased_entry(node):
    """The entry that the next snapshot must contain."""
    return dict(tables_of(node.data)["node_state"]).get(b"erased", 0)


def test_unfinished_work_continues_after_a_takeover(instance, make_server, workdir, minio, clickhouse):
    flags = server_flags(workdir)
    single = make_server("--engine", "off", name="a")
    with S3Relay(minio) as bucket, receiving() as receiver:
        shop, doomed = Export(single, minio, bucket, clickhouse.sql), Client(single, clickhouse.sql)
        may, june, _ = (shop.capture(month, distinct_id=user)
                        for month, user in (("may", "bob"), ("june", "bob"), ("june", "ann")))
        doomed.capture("may"), doomed.capture("june")
        single.stop()
        edit_database(single, f"UPDATE events SET checksum = NULL, received_ms = {MONTH_START_MS} - (event = 'may');"
                              "UPDATE projects SET created_ms = 1; INSERT INTO cookieless_keys VALUES(1, zeroblob(32))")
        a, b = instance.first(*flags), instance.node("b", *flags)
        follow(a, shop, doomed)
        wait_for(lambda: erased_entry(a))  # the expired cookieless key
        receiver.respond = lambda items: 503
        hook = Hook(shop, receiver.url)
        held = [shop.capture(distinct_id=user) for user in ("bob", "ann", "bob")]
        shop.settle(), doomed.settle()
        shop.create(start="2025-05-31T00:00:00Z", every="1d")
        refused = threading.Event()
        bucket.intercept = lambda request: (refused.set() if request.command == "PUT" and "manifest" in request.path
                                            else request.forward())
        assert refused.wait(HANG_SECONDS)
        a.cli("sinks", "pause", check=0)
        erasure = shop.call("erase-user", "user-erasures", 202, {"user": "ann", "physical": False})
        assert delete_project(doomed).status == 202
        wait_for(lambda: delete_project(doomed).json["step"] == "clickhouse")
        assert len(instance.compare(a, b)["events_held"]) >= 2
        instance.lose(a)

        follow(instance.active(), shop, doomed)
        b.cli("sinks", "resume", check=0)
        wait_for(lambda: shop.request("GET", f"user-erasures/{erasure['erasure_id']}").json["state"] == "done")
        wait_for(lambda: delete_project(doomed).status == 204)
        bucket.intercept, receiver.respond = lambda request: request.forward(), lambda items: 204
        hook.do("resume"), shop.resume()
        hook.wait(delivered=2)
        assert [item["data"]["uuid"] for item in receiver.items] == [held[0], held[2]]
        shop.wait_status(lambda status: (status["cursor"] or "") >= "2025-06-02")
        windows = list(shop.manifests().values())[:2]
        assert [[row["uuid"] for file in window["files"] for row in shop.read_file(window, file)]
                for window in windows] == [[may], [june]]
        assert [row["uuid"] for row in shop.rows("uuid")] == [may, june, held[0], held[2]]
        assert doomed.rows(source=TABLE) == []
        for delivered in 3, 4, 5:  # An idle webhook must be woken after the commit, not before.
            shop.capture()
            hook.wait(delivered=delivered)
        assert b.stop() == 0 and verify(b.data)["ok"]


def test_a_node_with_the_wrong_pipeline_key_ends_as_a_standby(instance, workdir):
    flags, other = server_flags(workdir), str(workdir / "other.key")
    assert tallyman("pipeline", "keygen", other).returncode == 0
    instance.first(*flags)
    early = instance.node("b", "--pipeline-key-file", other)
    with receiving() as receiver:
        Hook(instance.client(), receiver.url)
    early.fails_with("pipeline_key_file holds a different key")
    instance.node("b", wait=False).fails_with("pipeline_key_file is not set")
    instance.node("c", "--pipeline-key-file", other, wait=False).fails_with("pipeline_key_file holds a different key")
    instance.node("d", "--pipeline-key-file", other + "x", wait=False).fails_with("pipeline_key_file does not exist")


def test_late_inserts_of_a_suspended_node_bring_nothing_back(instance, holder, make_server):
    def stored(table, text):
        return text in holder.sql(f"SELECT * FROM tallyman.{table} FORMAT JSONEachRow")

    flags = "--query-table", "on"
    single = make_server("--engine", "off", name="a")
    clients = shop, doomed, aged = [Erasures(single, holder.sql) for _ in range(3)]
    shop.send(event("ann", set={"email": SECRET}), event("bob"))
    doomed.send(event("cat", set={"a": 1}))
    aged.capture("expired")
    single.cli("sinks", "pause", check=0)
    single.stop()
    edit_database(single, f"UPDATE events SET checksum = NULL, received_ms = {MONTH_START_MS};"
                          "UPDATE projects SET created_ms = 1")
    a = instance.first(*flags)
    holder.pattern = "^INSERT INTO tallyman.(events_v2|persons_v1) "
    a.cli("sinks", "resume", check=0)
    wait_for(lambda: len(holder.held) == 2)
    assert all(doomed.name.encode() in body and SECRET.encode() in body for body in holder.held)
    assert any(b"expired" in body for body in holder.held)
    a.process.send_signal(signal.SIGSTOP)
    holder.pattern = None

    instance.nodes.remove(a)  # it would not respond
    try:
        instance.settle = "1h"
        instance.postgres.sql(f"UPDATE tm_head SET owner = NULL WHERE instance = '{instance.name}'")
        b = instance.node("b", *flags)
        follow(instance.active(), *clients)
        aged.call("set-event-retention", "event-retention", 200, {"days": 30})
        delete_project(doomed)
        erasure = shop.start("ann", physical=True)
        wait_for(lambda: "takeover_settle_ms" in (shop.show(erasure).get("waiting_for") or ""))
        wait_for(lambda: delete_project(doomed).json["step"] == "clickhouse")
        inserts = len(holder.inserts)
        holder.released.set()
        wait_for(lambda: set(holder.held) <= {insert.body for insert in holder.inserts[inserts:] if insert.committed})
    finally:
        instance.nodes.append(a)
    a.process.send_signal(signal.SIGCONT)
    a.fails_with("another node has taken over")
    assert delete_project(doomed).json["step"] == "clickhouse" and shop.show(erasure)["step"] == "replaced_rows"
    assert "ann" not in shop.users() and stored("events_v2", doomed.name)
    assert holder.sql(f"SELECT count() FROM tallyman.persons_v1 FINAL WHERE project = '{shop.name}'"
                      " AND properties LIKE '%kim%'") == "0"

    for table in "events_v2", "persons_v1", "person_ids_v1":
        holder.sql(f"ALTER TABLE tallyman.{table} MODIFY SETTING old_parts_lifetime = 1")
    instance.settle = "300ms"
    instance.lose(b)
    instance.node("b", *flags)
    follow(instance.active(), *clients)
    wait_for(lambda: shop.show(erasure)["step"] in ("replaced_parts", "free_pages", "database", "done"))
    wait_for(lambda: delete_project(doomed).status == 204)
    wait_for(lambda: shop.request("GET", "/api/v1/query-table").json["state"] == "ready")
    wait_for(lambda: not stored("events_v2", "expired"))
    assert not [(table, text) for table in TABLES for text in (SECRET, doomed.name) if stored(table, text)]
    assert shop.users() == ["bob"]


@pytest.mark.slow
def test_a_deposed_node_does_not_delete_the_next_project_of_a_name(instance, holder, postgres, proxy):
    a, client = instance.first(), instance.client()
    client.capture()
    client.settle()
    holder.pattern = f"AS highest FROM {TABLE} WHERE project = '{client.name}' SETTINGS final = 0"
    delete_project(client)
    wait_for(lambda: holder.held)
    a.stop()
    a = instance.node("a", takeover="2s", via=proxy.via)
    wait_for(lambda: len(holder.held) == 2)
    proxy.finish_request = lambda *_: None
    postgres.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'tallyman'")
    holder.pattern = None
    b = instance.node("b", takeover="2s")
    wait_for(b.ready)
    b.stop()
    client.server = instance.node("b")  # whose lease does not lapse under load
    wait_for(lambda: delete_project(client).status == 204)
    assert erased_entry(client.server) > 0
    assert client.request("POST", "/api/v1/projects", {"id": client.name}).status == 201
    kept = client.capture()
    client.settle()
    statements, holder.pattern = len(holder.statements), "ALTER"
    holder.released.set()  # The old node cannot learn of the takeover, and its bound now covers the new row.
    wait_for(lambda: len(holder.statements) >= statements + 2)
    assert a.status["cluster"]["state"] == "unavailable"
    del proxy.finish_request
    a.fails_with("another node has taken over")
    assert len(holder.held) == 2 and [row["uuid"] for row in client.rows("uuid")] == [kept]


@pytest.mark.parametrize("physical", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_an_erasure_names_the_copies_of_a_cluster_and_has_the_log_pruned(instance, postgres, clickhouse, physical):
    def first_entry():
        return int(postgres.sql(f"SELECT min(events) FROM tm_entry WHERE instance = '{instance.name}/queue'"))

    a, b = instance.first(), instance.node("b")
    shop = Erasures(a, clickhouse.sql)
    shop.send(event("ann", set={"email": SECRET}), event("bob"))
    wait_for(lambda: shop.status()["pending"] == 0 and shop.users())
    for table in ("events_v2", "persons_v1", "person_ids_v1") if physical else ():
        clickhouse.sql(f"ALTER TABLE tallyman.{table} MODIFY SETTING old_parts_lifetime = 1")
    sent = int(instance.queue_row("events"))
    report = shop.erase_user("ann", physical=physical)
    assert places(report, "pending") == {"cluster_log": None}
    assert {"postgres_server", "other_nodes"} <= places(report, "kept").keys()
    assert first_entry() <= sent  # the last snapshot is too recent
    postgres.sql("UPDATE tm_snapshot SET taken = now() - interval '61 minutes'"
                 f" WHERE instance = '{instance.name}/queue'")
    wait_for(lambda: first_entry() > sent + 1)
    postgres.sql("VACUUM FULL tm_entry, tm_snapshot_chunk")  # the manual's remedy for postgres_server
    shop.send(event("cat"))
    instance.compare(a, b)
    assert b.stop() == 0
    for path in b.data.glob("tallyman.sqlite*"):  # the manual's remedy for other_nodes
        path.unlink()
    instance.compare(a, instance.node("b"))
    assert not holders(b.data, [SECRET]) and bool(holders(a.data, [SECRET])) != physical


def test_every_operation_and_command_responds_on_both_nodes(instance, workdir):
    a, b = instance.first(), instance.node("b")
    client = instance.client()
    client.capture()
    instance.compare(a, b)
    operations = sorted(client.contract.operations.values(), key=lambda op: op["operationId"] == "delete-project")
    for op in operations:
        path = re.sub(r"\{\w+\}", "0" * 32, op["path"].replace("projects/{id}", f"projects/{client.name}"))
        body = json.dumps(BODIES.get(op["operationId"], {})) if "requestBody" in op else None
        on_a, on_b = (node.request(op["method"], path, body, {"Content-Type": "application/json"}) for node in (a, b))
        assert on_a.status != 500, (op["operationId"], on_a.body)
        assert on_b.status == (200 if path == "/api/v1/status" else 503), (op["operationId"], on_b.body)
        assert on_a.status != 400 or op["operationId"] not in BODIES, on_a.body
    assert "active" in a.cli("status", check=0).stdout and "standby" in b.cli("status", check=0).stdout
    for command in ("console",), ("project", "list"):
        assert "this node is a standby" in b.cli(*command, "--retry", "0", check=1).stderr
    assert b.stop() == 0
    for command in "show", "pause", "resume":
        assert "run the command there" in b.cli("sinks", command, check=1).stderr
    refused = b.cli("clickhouse", "copy", "--clickhouse-url", instance.clickhouse.url, check=1)
    assert "node of a cluster" in refused.stderr
    with contextlib.closing(sqlite3.connect(b.data / "tallyman.sqlite")) as db:
        db.execute("VACUUM")
    instance.client().capture()
    instance.compare(a, instance.node("b"))


@pytest.mark.slow
def test_either_node_can_be_backed_up(instance, workdir, minio):
    a, b = instance.first(), instance.node("b")
    client = instance.client()
    instance.append()
    a.cli("sinks", "pause", check=0)
    queued = client.capture()
    instance.compare(a, b)
    for node in a, b:
        (folder := workdir / f"of-{node.data.name}").mkdir()
        node.cli("backup", str(folder / "local"), check=0)
        remote = Remote(minio, folder)
        remote.backup(node.data)
        restored, _ = remote.restore()
    assert tallyman("restore", str(folder / "local"), "--data", str(workdir / "c")).returncode == 0
    instance.compare(a, instance.node("c"))
    assert tallyman("cluster", "leave", "--yes", "--data", str(restored)).returncode == 0
    with contextlib.closing(sqlite3.connect(restored / "tallyman.sqlite")) as db:
        assert [row[0].hex() for row in db.execute("SELECT uuid FROM events")] == [queued.replace("-", "")]


@pytest.mark.slow
def test_adoption_refuses_events_in_the_embedded_engine_until_they_are_moved(instance, make_server, clickhouse):
    client = Erasures(make_server(name="a"), clickhouse.sql)
    single = client.server
    client.send(event("ann", set={"a": 1}))
    wait_for(lambda: client.delivery()["pending"] == 0)
    single.stop()
    refused = instance.adopt()
    assert refused.returncode == 1 and "tallyman clickhouse copy" in refused.stderr
    single.start()
    wait_for(lambda: single.cli("clickhouse", "copy", "--final", "--clickhouse-url", clickhouse.url).returncode == 0)
    single.stop()
    shutil.rmtree(single.data / "engine")
    client.server = instance.first()
    client.server.cli("sinks", "resume", check=0)
    client.send(event("bob"))
    wait_for(lambda: client.users() == ["ann", "bob"] and clickhouse.sql("EXISTS q.persons") == "1"
             and clickhouse.sql("SELECT properties FROM q.persons") == json.dumps({"a": 1}, separators=(",", ":")))
    assert client.server.status["problems"] == []


# The omitted tests need files, the embedded engine, no ClickHouse at all, damaged data, a lost key or a restore.
SUITES = {
    "removals/test_project_deletion.py": "kill_at_each_step or during_capture or files_block",
    "capture/test_capture.py": "embedded",
    "capture/test_cookieless.py": "embedded",
    "capture/test_enrichment.py": "embedded",
    "removals/test_event_retention.py": "restore or False",
    "removals/test_mutations.py": "embedded",
    "persons/test_person_identity.py": "embedded",
    "persons/test_persons.py": "embedded or restore_keeps or live_backup or stay_indexed",
    "capture/test_project_limits.py": "the_size_limit",
    "capture/test_shared_commits.py": "kill",
    "removals/test_user_erasure.py": "embedded or engine_that_is_starting",
    "pipeline/test_exports.py": "each_process_is_killed or restored or from_after_the_backup",
    "pipeline/test_webhook_recovery.py": "restore",
    "pipeline/test_webhooks.py": "lost_key or restore or damaged_held or despite_kills or rebuilt_feed "
                                 "or starting_engine or waits_at_damage",
}


@pytest.mark.slow
@pytest.mark.parametrize("suite", SUITES)
def test_the_suites_of_a_single_server_pass_with_a_standby(suite):
    env = {name: value for name, value in os.environ.items() if name != "PYTEST_CURRENT_TEST"}
    result = subprocess.run([sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "--tb=short",
                             "-k", f"not ({SUITES[suite]})", ROOT / "tests/blackbox" / suite],
                            env=env | {"IN_CLUSTER": "1"}, capture_output=True, text=True)
    assert result.returncode == 0 and re.search("both nodes [1-9]", result.stdout), result.stdout[-8000:]

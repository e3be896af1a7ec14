"""Renaming and deleting projects, and clearing their rejected lists."""
import concurrent.futures
import contextlib
import json
import shutil
import sqlite3
import threading

import pytest

from artifact_world import BODY, ENV, TUS, Artifacts
from capture_world import Far
from clickhouse_relay import Relay
from conftest import tallyman, verify
from mutation_client import TABLE, Client, delete_as_in_earlier_releases, edit_database
from person_client import Persons, identify
from waiting import HANG_SECONDS, wait_for

STEPS = ["uploads", "queue", "senders", "clickhouse", "files", "tables", "remnants", "local_files", "name"]


def delete(server, name):
    return server.request("DELETE", f"/api/v1/projects/{name}", unix=True)


def wait_deleted(server, name):
    wait_for(lambda: delete(server, name).status == 204)


def create_again(client):
    return client.request("POST", "/api/v1/projects", {"id": client.name})


def send_batch(client, events):
    return client.request("POST", "/batch", {"api_key": client.token, "batch": events})


def row_counts(server, project):
    """The number of rows of an internal project id, for each table that has any."""
    with contextlib.closing(sqlite3.connect(f"file:{server.data}/tallyman.sqlite?mode=ro", uri=True)) as db:
        tables = db.execute("SELECT t.name FROM sqlite_master t, pragma_table_info(t.name) c WHERE c.name = 'project'"
                            " AND t.name NOT IN ('project_deletions', 'delivery_cursor')").fetchall()
        return {table: count for table, in tables
                if (count := db.execute(f"SELECT count(*) FROM {table} WHERE project = {project}").fetchone()[0])}


def fill(client):
    """Gives the project delivered, corrected, deleted and rejected events. Returns an unchanged one."""
    events = [event["uuid"] for event in client.capture_all([{"event": "old"}] * 600)]
    client.correct(events[0], {"event": "corrected"})
    client.delete(events[1])
    assert send_batch(client, [{"event": "no user"}] * 2).json["rejected"] == 2
    client.settle()
    return events[2]


def test_a_deleted_project_leaves_nothing_and_its_id_can_be_reused(server):
    sql = Far(server).ask
    client, other = Client(server, sql), Client(server, sql)
    event, key = fill(client), client.key("events:read")
    fill(other)
    before = other.rows()
    tables = sql("SELECT table FROM system.columns WHERE database = 'tallyman' AND name = 'project'"
                 " AND table IN (SELECT name FROM system.tables WHERE engine LIKE '%MergeTree')").split()
    assert "events_v2" in tables
    for table in tables:
        sql(f"INSERT INTO tallyman.{table} (project) SELECT '{client.name}'")

    assert "--yes" in server.cli("project", "delete", client.name, check=2).stderr
    assert server.cli("project", "delete", "misspelt", "--yes", check=1).stderr.count("no such project") == 1
    server.cli("project", "delete", client.name, "--yes", "--wait", str(HANG_SECONDS), check=0)
    server.settle()
    assert delete(server, client.name).status == 204
    for table in tables:
        count = sql(f"SELECT count() FROM tallyman.{table} WHERE project = '{client.name}'")
        assert int(count) == 0, f"add {table} to project_tables in events/cleanup/project_rows.c"
    assert row_counts(server, 1) == {}
    assert other.rows() == before
    queue = other.request("GET", "/api/v1/status").json["queue"]
    assert (queue["receipts"], queue["rejected"], queue["pending"]) == (600, 2, 0)

    assert create_again(client).status == 201
    assert client.request("GET", "status", key=key).status == 401
    assert send_batch(client, [{"event": "e", "distinct_id": "u"}]).status == 401
    assert client.mutations() == []
    client.capture("new", uuid=event)
    server.settle()
    assert client.rows("event") == [{"event": "new"}]
    assert verify(server.data)["ok"]


@pytest.mark.no_engine
def test_rename_and_clear_a_full_rejected_list(server):
    client, other = Client(server), Client(server)
    server.cli("project", "set", client.name, "--name", "Café", check=0)
    assert "control characters" in server.cli("project", "set", client.name, "--name", "a\nb", check=1).stderr
    projects = client.request("GET", "/api/v1/projects").json["projects"]
    assert [project["name"] for project in projects] == ["Café", other.name]

    send_batch(other, [{"event": "no user"}] * 2)
    send_batch(client, [{"event": "no user"}] * 10_005)
    third = client.request("GET", "rejected").json["rejected"][2]["id"]
    assert client.call("clear-rejected-events", f"rejected?through_id={third}", 200) == {"removed": 3}
    # The full list dropped a twentieth of its entries to make room for the last five.
    assert server.cli("rejected", "clear", client.name, "--yes", check=0).stdout.split() == ["removed", "9502"]
    send_batch(client, [{"event": "no user"}] * 4)
    assert [len(c.request("GET", "rejected").json["rejected"]) for c in (client, other)] == [4, 2]
    assert verify(server.data)["ok"]


@pytest.mark.integration
def test_a_kill_at_each_step(make_server, clickhouse, workdir):
    server = make_server("--clickhouse-url", clickhouse.url)
    client, other = Client(server, clickhouse.sql), Client(server, clickhouse.sql)
    (workdir / "place").mkdir()
    server.cli("project", "set", client.name, "--directory", str(workdir / "place"), check=0)
    event, other_event = fill(client), fill(other)
    with client.constraint("event != 'bad'"):
        for project, uuid in ((client, event), (other, other_event)):
            project.capture("bad")
            project.correct(uuid, {"event": "bad"})
            assert project.settle()["quarantined"] == 1
    before = other.rows(), other.delivery(), other.mutations()
    server.cli("backup", str(workdir / "backup"), check=0)
    server.kill()
    for step in STEPS:
        # The step does its work, but its checkpoint is never written.
        edit_database(server, f"CREATE TRIGGER stop BEFORE UPDATE ON project_deletions WHEN old.step = '{step}' AND"
                              f" (new.step <> old.step OR new.finished_ms) BEGIN SELECT raise(ABORT, 'at {step}'); END")
        server.start()
        if step == STEPS[0]:
            client.call("delete-project", f"/api/v1/projects/{client.name}", 202)
        wait_for(lambda step=step: f"at {step}" in server.log)
        assert delete(server, client.name).json["step"] == step
        assert "being deleted" in create_again(client).json["message"]
        assert client.request("GET", "status").status == 404
        server.kill()
        edit_database(server, "DROP TRIGGER stop")
        assert verify(server.data)["ok"], step
    server.cli("backup", str(workdir / "backup"), check=0)
    server.start()
    wait_deleted(server, client.name)
    assert (row_counts(server, 1), client.rows(source=TABLE)) == ({}, [])
    assert (other.rows(), other.delivery(), other.mutations()) == before


@pytest.mark.slow  # the command waits ten seconds
def test_the_command_says_that_a_pause_blocks_the_clean_up(make_server, clickhouse):
    server = make_server("--clickhouse-url", clickhouse.url)
    client = Client(server, clickhouse.sql)
    server.cli("sinks", "pause", check=0)
    wait_for(lambda: "paused" in delete(server, client.name).json.get("last_error", ""))
    blocked = server.cli("project", "delete", client.name, "--yes", check=1)
    assert "sinks resume" in blocked.stdout and "not deleted yet" in blocked.stderr
    assert f"{clickhouse.url}/tallyman" in blocked.stderr
    assert "deletion pending" in blocked.stdout and "queue.project_deletions" in blocked.stderr
    status = server.cli("status", "--all", check=0).stdout.splitlines()
    assert any(line.startswith("queue.project_deletions") and client.name in line for line in status)
    assert "still pending" in server.cli("project", "delete", client.name, "--yes", "--wait", "1", check=1).stderr
    server.cli("sinks", "resume", check=0)
    assert "deleted" in server.cli("project", "delete", client.name, "--yes", "--wait", str(HANG_SECONDS),
                                   check=0).stdout


@pytest.mark.integration
def test_an_outage_delays_the_clean_up_and_a_failed_batch_is_not_resent(make_server, clickhouse):
    with Relay(clickhouse) as relay:
        server = make_server("--clickhouse-url", relay.url)
        client, other = Client(server, clickhouse.sql), Client(server, clickhouse.sql)
        event = fill(client)
        relay.route = lambda sql: None
        client.capture_all([{"event": "queued"}] * 700)
        client.correct(event, {"event": "queued"})
        other.capture()
        wait_for(lambda: server.metric("tallyman_sink_failures_total"))
        wait_for(lambda: delete(server, client.name).json.get("last_error"))
        queue = other.request("GET", "/api/v1/status").json["queue"]
        assert (queue["pending"], queue["pending_mutations"]) == (1, 0)
        assert [(d["id"], d["step"]) for d in queue["project_deletions"]] == [(client.name, "clickhouse")]
        wait_for(lambda: server.metric("tallyman_project_deletions_pending") == 1)
        relay.route = lambda sql: clickhouse
        wait_for(lambda: server.metric("tallyman_project_deletions_pending") == 0)
        other.settle()
        assert delete(server, client.name).status == 204
        assert not any(row.get("event") == "queued" for row in relay.rows)
        assert (client.rows(source=TABLE), len(other.rows())) == ([], 1)


@pytest.mark.integration
@pytest.mark.parametrize("kind", ["original", "mutation"])
def test_the_clean_up_waits_for_an_insert_in_flight(make_server, clickhouse, kind):
    held, released = threading.Event(), threading.Event()

    def hold_inserts(sql):
        if sql.startswith("INSERT"):
            held.set()
            released.wait(HANG_SECONDS)
        return clickhouse

    with Relay(clickhouse) as relay:
        server = make_server("--clickhouse-url", relay.url)
        client = Client(server, clickhouse.sql)
        event = client.capture()
        client.settle()
        relay.route = hold_inserts
        if kind == "original":
            client.capture()
        else:
            client.correct(event, {"event": "late"})
        assert held.wait(HANG_SECONDS)
        wait_for(lambda: delete(server, client.name).json["step"] == "senders")
        assert {delete(server, client.name).json["step"] for _ in range(50)} == {"senders"}
        released.set()
        server.settle()
        assert delete(server, client.name).status == 204
        assert (len(relay.rows), client.rows(source=TABLE)) == (2, [])


@pytest.mark.integration
def test_the_clean_up_waits_for_an_insert_that_outlived_its_sender(make_server, clickhouse):
    server = make_server("--clickhouse-url", clickhouse.url)
    client = Client(server, clickhouse.sql)
    client.capture()
    client.settle()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        insert = pool.submit(clickhouse.sql, f"INSERT INTO {TABLE} (project,event_id) SELECT '{client.name}', sleep(2)",
                             user="default")
        wait_for(lambda: insert.done() or clickhouse.sql("SELECT 1 FROM system.processes WHERE query LIKE 'INSERT%'"))
        wait_deleted(server, client.name)
        insert.result()
    assert client.rows(source=TABLE) == []


@pytest.mark.integration
def test_a_statement_that_a_proxy_delivers_late_spares_a_new_project(make_server, clickhouse):
    tables, statements = ("events_v2", "persons_v1", "person_ids_v1"), []

    def record(_, body):
        if b"DELETE WHERE" in body:
            statements.append(body.decode())
        return body

    def counts():
        return [int(clickhouse.sql(f"SELECT count() FROM tallyman.{table} FINAL")) for table in tables]

    with Relay(clickhouse) as relay:
        server = make_server("--clickhouse-url", relay.url)
        client = Persons(server, clickhouse.sql)
        client.send(identify("ann", "phone", set={"plan": "old"}))
        client.settle()
        relay.rewrite = record
        wait_deleted(server, client.name)
        assert counts() == [0, 0, 0]
        assert {statement.split()[2] for statement in statements} == {f"tallyman.{table}" for table in tables}

        client.token = create_again(client).json["capture_token"]
        client.send(identify("ann", "phone", set={"plan": "new"}))
        client.settle()
        before = counts()
        for statement in statements:
            clickhouse.sql(statement.replace("mutations_sync = 0", "mutations_sync = 1"))
        assert counts() == before and all(before)


@pytest.mark.integration
def test_a_reviewed_deletion_reaches_ids_and_versions_that_this_server_never_used(make_server, clickhouse):
    server = make_server("--clickhouse-url", clickhouse.url)
    client = Persons(server, clickhouse.sql)
    client.send(identify("ann", "phone"))
    client.settle()
    for table, column in ("events_v2", "event_id"), ("persons_v1", "version"):
        clickhouse.sql(f"INSERT INTO tallyman.{table} (project, {column}) SELECT '{client.name}', {2**64 - 1}")
    server.cli("project", "delete", client.name, "--yes", "--reviewed", "--wait", str(HANG_SECONDS), check=0)
    assert clickhouse.sql("SELECT count() FROM merge(tallyman, '^(events_v2|persons_v1)$')") == "0"


@pytest.mark.integration
@pytest.mark.no_engine
def test_deletion_during_capture(server):
    client = Client(server)

    def send_until_refused():
        while (status := send_batch(client, [{"event": "e", "distinct_id": "u"}] * 2100).status) == 200:
            pass
        return status

    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        senders = [pool.submit(send_until_refused) for _ in range(4)]
        wait_for(lambda: client.delivery()["pending"])
        wait_deleted(server, client.name)
        assert {sender.result() for sender in senders} == {401}
    assert row_counts(server, 1) == {}
    assert verify(server.data)["ok"]


@pytest.mark.integration
def test_files_block_deletion_until_verified_and_never_pass_to_a_new_project(make_server, workdir):
    server = make_server(env=ENV)
    files = Artifacts(server, workdir)
    old, partial, receiving, new = (files.new(b"content %d" % n, "name") for n in range(4))

    def deliveries(query):
        return server.get(f"/api/v1/deliveries?{query}", unix=True).json["deliveries"]

    server.cli("sinks", "pause", check=0)
    files.create(old, old.content)
    files.create(partial, partial.content[:3])
    files.create(receiving)
    refusal = delete(server, "files")
    assert refusal.status == 409 and "1 accepted file not" in refusal.json["message"]
    assert files.head(partial) == 3
    server.cli("sinks", "resume", check=0)
    wait_for(lambda: deliveries("state=verified"))
    with contextlib.closing(server.connection()) as connection:
        connection.request("PATCH", receiving.path, b"c", {**BODY, "Upload-Offset": "0", "Content-Length": "9"})
        wait_deleted(server, "files")
    assert [server.request("HEAD", file.path, headers=TUS).status for file in (partial, receiving)] == [404, 404]
    assert (files.place / old.id / old.name).read_bytes() == old.content
    files.receipt_is(old)
    server.cli("project", "create", "files", "--no-require-key", "--directory", str(files.place), check=0)
    files.create(old := files.new(b"kept", "name"), old.content)
    wait_for(lambda: deliveries("state=verified"))
    delete_as_in_earlier_releases(server, "files")

    place = workdir / "new-place"
    place.mkdir()
    server.cli("project", "create", "files", "--no-require-key", "--directory", str(place), check=0)
    key = server.cli("key", "create", "files", "--name", "k", "--scopes", "deliveries:read", "--json", check=0)
    headers = {"Authorization": f"Bearer {json.loads(key.stdout)['token']}", "Content-Type": "application/json"}
    files.create(new, new.content)
    assert server.stop() == 0
    server.cli("backup", str(workdir / "backup"), check=0)
    shutil.rmtree(server.data)
    server.cli("restore", str(workdir / "backup"), check=0)
    # Without its plan, the old file would be planned again from the project's settings.
    for path in [*server.data.glob("delivery.sqlite*"), *server.data.glob(f"packages/{old.package}*")]:
        path.unlink()
    server.start()
    server.cli("sinks", "resume", check=0)
    wait_for(lambda: deliveries("state=verified") and "project was deleted" in str(deliveries("limit=9")))
    assert [path.name for path in place.glob("[!.]*")] == [new.id]
    assert [d["object_id"] for d in server.get("/api/v1/deliveries", headers=headers).json["deliveries"]] == [new.id]
    found = server.request("POST", "/api/v1/artifacts/query", json.dumps({"object_ids": [old.id, new.id]}), headers)
    assert [result.get("error") for result in found.json["artifacts"]] == ["not_found", None]

    wait_deleted(server, "files")
    (server.data / "deleted-projects/files").write_text("damaged")
    result = tallyman("verify", "--data", str(server.data))
    assert result.returncode != 0 and "deleted-projects/files" in result.stdout + result.stderr

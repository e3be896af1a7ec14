"""Physical passes: the default, erasures that share one, and what a pass may not hold up."""
import json
import re
import threading

import pytest
from clickhouse_relay import Relay
from conftest import verify
from mutation_client import TABLE
from person_client import event
from ports import free_port
from real_clickhouse import RealClickHouse
from user_erasures import Erasures, places
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.integration


class Outside:
    """A relay's `rewrite`. It holds the merges of persons, and says whether ClickHouse keeps replaced parts."""

    def __init__(self):
        self.merging, self.may_merge, self.parts = threading.Event(), threading.Event(), b"SELECT 0 AS n"
        self.may_merge.set()

    def __call__(self, parameters, body):
        if body.startswith(b"OPTIMIZE TABLE tallyman.persons_v1"):
            self.merging.set()
            assert self.may_merge.wait(HANG_SECONDS)
        return self.parts or body if b"remove_time" in body else body


@pytest.fixture
def outside():
    return Outside()


@pytest.fixture
def client(make_server, clickhouse, outside):
    with Relay(clickhouse) as relay:
        relay.rewrite = outside
        made = Erasures(make_server("--clickhouse-url", relay.url), clickhouse.sql)
        made.send(*(event(user, set={"name": user}) for user in ("ann", "bob", "cat", "Zoë Z", "eve")))
        made.server.settle()
        yield made
        outside.may_merge.set()


def stored(client):
    """The users in any row, hidden or not."""
    return sorted(row["distinct_id"] for row in client.rows("distinct_id", TABLE) if row["distinct_id"])


def passes(client):
    return [int(n) for n in re.findall(r"a physical pass of project \S+ begins; erasures: (\d+)", client.server.log)]


def await_step(client, erasure, step):
    wait_for(lambda: client.show(erasure)["step"] == step, lambda: client.show(erasure))


def test_erasures_are_physical_unless_the_request_says_false(client):
    for body, physical in ({}, True), ({"physical": None}, True), ({"physical": False}, False):
        assert client.call("erase-user", "user-erasures", 202, {"user": str(body), **body})["physical"] == physical
    done = client.server.cli("event", "erase", client.name, "--distinct-id", "ann", "--yes", "--json", check=0)
    assert "the user is hidden from all queries" in done.stderr
    assert "replaced_rows" in places(json.loads(done.stdout), "removed") and "ann" not in stored(client)


def test_a_list_of_users_shares_a_pass(client):
    def erase(*words, check, **more):
        return client.server.cli("person", "erase", client.name, *words, check=check, **more)

    assert 'unexpected argument "4711"' in erase("ann", "--reason", "request", "4711", "--yes", check=2).stderr
    assert "lists no user" in erase("-", "--yes", input="\n", check=2).stderr
    assert "NUL" in erase("-", "--yes", input="ann\0bob", check=2).stderr
    assert "UTF-8" in erase("-", "--yes", input="Zo\udceb Z", errors="surrogateescape", check=2).stderr
    assert "add --yes" in erase("-", input="ann\n", check=2).stderr
    shown = erase("ann", "bob", check=2).stderr
    assert 'events of "ann"' in shown and 'events of "bob"' in shown and len(client.users()) == 5
    done = erase("ann", "bob", "-", "--yes", input='\ufeffcat\r\n\r\n"eve"\rann\neve \rZoë Z', check=4)
    assert (stored(client), passes(client)) == (["eve"], [6])
    erased = "events deleted: 1, rejected events removed: 0"
    assert re.findall(r"(.*) \(erasure \d+\)", done.stdout) == [
        f'"ann": {erased}', f'"bob": {erased}', f'"cat": {erased}', r'"\"eve\"": matched nothing',
        '"eve ": matched nothing', f'"Zoë Z": {erased}']
    said = [line.split(": ")[1] for line in done.stderr.splitlines()]
    unmatched = [r'nothing matches "\"eve\""', 'nothing matches "eve "']
    assert said[:2] == unmatched and said[-6:-3] == ["users erased", *unmatched]
    assert done.stderr.count('erased nobody, but the user "eve" remains') == 2, "although this server has no readers"
    assert "4 of 6 users are hidden" in done.stderr and "4 of 6; IDs that matched nothing: 2" in done.stderr
    assert done.stdout.count("local_backups") == 1
    refused = erase(client.person_id("eve"), "no-uuid", "--by", "person_id", "--yes", check=1).stderr
    assert 'the first 1 of 2 users; "no-uuid"' in refused


def test_an_id_that_matches_nothing_is_not_called_hidden(client):
    assert client.erase_user("ann")["matched"]
    for user in "bob@example.com", "ann":
        done = client.cli("erase", user, "--yes", check=0)
        assert f'nothing matches "{user}"' in done.stderr.splitlines()[0]
        assert f"person search {client.name}" in done.stderr and "hidden" not in done.stderr
        assert "events deleted: 0" in done.stdout and "local_backups" in done.stdout
        assert not re.search(r"^\w+ +removed", done.stdout, re.MULTILINE)
    assert "ann" not in stored(client) and not client.erase_user("ann")["matched"]


def test_a_profile_without_events_is_a_match(client):
    uuid, = (row["uuid"] for row in client.rows("uuid, distinct_id") if row["distinct_id"] == "ann")
    client.server.cli("event", "delete", client.name, uuid, "--expected-revision", "0", "--yes", check=0)
    client.server.settle()
    report = client.erase_user("ann")
    assert (report["deleted"], report["matched"]) == (0, True)


def test_a_backup_mentions_an_unfinished_erasure(client, outside, tmp_path):
    outside.may_merge.clear()
    erasure = client.start("ann", physical=True)
    assert outside.merging.wait(HANG_SECONDS)
    assert "unfinished erasures: 1" in client.server.cli("backup", tmp_path / "backup", check=0).stderr
    outside.may_merge.set()
    client.wait(erasure)
    assert "erasures" not in client.server.cli("backup", tmp_path / "backup", check=0).stderr
    assert "A backup that starts before the erasure is done" in client.cli("erase", "bob", "--yes").stderr


def test_users_are_hidden_during_a_pass_and_get_the_next_one(client, outside):
    outside.may_merge.clear()
    first = client.start("ann", physical=True)
    assert outside.merging.wait(HANG_SECONDS)
    later = [client.start(user, physical=True) for user in ("bob", "cat")]
    client.erase_user("eve")
    for erasure in later:
        await_step(client, erasure, "replaced_rows")
    assert client.users() == ["Zoë Z"]
    assert "physical erasures (3)" in client.server.cli("wait", "--timeout", "1", check=1).stderr
    outside.may_merge.set()
    for erasure in first, *later:
        client.wait(erasure)
    assert (stored(client), passes(client)) == (["Zoë Z"], [1, 2])


@pytest.mark.slow
def test_a_repeated_request_leaves_the_pass(client, outside):
    outside.may_merge.clear()
    erasure = client.start("ann", physical=True)
    assert outside.merging.wait(HANG_SECONDS)
    client.send(event("ann"))
    wait_for(lambda: "ann" in client.users())
    assert client.start("ann")["erasure_id"] == erasure["erasure_id"]
    await_step(client, erasure, "replaced_rows")
    outside.may_merge.set()
    assert client.wait(erasure)["deleted"] == 2 and "ann" not in stored(client)


def test_replaced_parts_hold_up_neither_other_passes_nor_wait(client, outside, clickhouse):
    outside.parts = None
    other = Erasures(client.server, client.sql)
    other.send(event("ann"))
    first = client.start("ann", physical=True)
    client.server.settle()
    second = other.start("ann", physical=True)
    client.server.settle()
    assert "ann" not in stored(client) + stored(other)
    client.server.kill()
    assert verify(client.server.data)["ok"]
    client.server.start()
    client.server.settle()
    assert [client.show(first)["step"], other.show(second)["step"]] == ["replaced_parts"] * 2
    assert "about eight minutes" in client.cli("erasure", first["erasure_id"]).stdout
    for table in "events_v2", "persons_v1", "person_ids_v1":
        clickhouse.sql(f"ALTER TABLE tallyman.{table} MODIFY SETTING old_parts_lifetime = 1")
    for report in client.wait(first), other.wait(second):
        assert "sqlite_free_space" in places(report, "removed") and "sqlite_fragments" not in places(report, "kept")
        assert "note" not in report


@pytest.mark.slow
def test_rows_that_return_during_that_wait_get_another_pass(client, outside, clickhouse):
    outside.parts = b"SELECT 1 AS n, 1 AS oldest"
    clickhouse.sql(f"CREATE TABLE tallyman.saved ENGINE = MergeTree ORDER BY uuid AS SELECT * FROM {TABLE}")
    erasure = client.start("ann", physical=True)
    client.server.settle()
    clickhouse.sql(f"TRUNCATE TABLE {TABLE}")
    clickhouse.sql(f"INSERT INTO {TABLE} SELECT * FROM tallyman.saved")
    clickhouse.kill()
    clickhouse.start()
    outside.parts = b"SELECT 0 AS n"
    client.wait(erasure)
    assert "ann" not in stored(client) and len(passes(client)) > 1


@pytest.mark.parametrize("right", ["OPTIMIZE", pytest.param("ALTER DELETE", marks=pytest.mark.slow)])
def test_without_a_right_the_user_is_hidden_and_the_status_names_it(make_server, workdir, right):
    with RealClickHouse(workdir / "ch", free_port()) as clickhouse:
        users = clickhouse.path / "users.xml"
        granted = users.read_text()

        def restart_with(text):
            users.write_text(text)
            clickhouse.kill()
            clickhouse.start()

        restart_with(granted.replace("</grants>", f"<query>REVOKE {right} ON tallyman.*</query></grants>"))
        client = Erasures(make_server("--clickhouse-url", clickhouse.url, "--query-table", "off"), clickhouse.sql)
        client.send(event("ann", set={"a": 1}), event("bob"))
        client.server.settle()
        clickhouse.sql(f"SYSTEM STOP MERGES {TABLE}" if right != "OPTIMIZE" else "SELECT 1")
        said = client.cli("erase", "ann", "--yes", check=1).stderr
        assert "the user is hidden, but the bytes remain" in said and "names the grant" in said
        assert client.users() == ["bob"]
        wait_for(lambda: f"grant {right}" in client.request("GET", "/api/v1/status").body.decode(),
                 lambda: client.request("GET", "/api/v1/status").json["problems"])
        restart_with(granted)
        client.server.settle()
        assert stored(client) == ["bob"]

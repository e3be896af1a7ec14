"""Three real replicas behind a round-robin balancer, of which one dies during an insert."""
import json
import pathlib
import re
import uuid

import pytest
from both_engines import EAGER
from clickhouse_relay import Relay
from import_kit import line, run
from mutation_client import TABLE, edit_database
from person_client import Persons, event
from real_clickhouse import ROOT
from reconciliation_kit import check_clean
from replica_kit import NEEDS_REPLICAS, connect, replicas_fixture  # noqa: F401
from shard_site import run_verify
from waiting import wait_for

pytestmark = NEEDS_REPLICAS


def send_event(client):
    key = client.capture()
    return f"SELECT count() FROM {TABLE} FINAL WHERE uuid = '{key}'"


def send_person(client):
    client.send(event("ann", set={"plan": "second"}))
    return "SELECT count() FROM tallyman.persons_v1 FINAL WHERE properties LIKE '%second%'"


def send_correction(client):
    client.correct(client.first, {"event": "corrected"})
    return f"SELECT count() FROM {TABLE} FINAL WHERE event = 'corrected'"


def lose_the_only_copy(client, replicas, send, table):
    """One replica stores the insert, and dies before another has fetched it. The retry must store it again."""
    *others, doomed = replicas
    client.first = client.capture()
    client.send(event("ann", set={"plan": "first"}))
    client.server.settle()
    replicas.heal()
    for each in others:
        each.stop_fetches(table)
    with replicas.only(doomed):
        count = send(client)
        wait_for(lambda: doomed.sql(count) == "1")
        doomed.kill()
    for each in others:
        each.start_fetches()
    client.server.settle()
    for each in others:
        each.sync()
        assert each.sql(count) == "1"
    replicas.heal()
    assert replicas.each(count) == ["1"] * 3


@pytest.mark.parametrize("replicas, send, table", [
    pytest.param("default", send_event, TABLE, id="event"),
    pytest.param("hostile", send_person, "tallyman.persons_v1", id="person"),
    pytest.param("default", send_correction, TABLE, id="correction")], indirect=["replicas"])
def test_a_replica_that_dies_during_an_insert_loses_nothing(make_server, replicas, send, table):
    lose_the_only_copy(connect(make_server, replicas), replicas, send, table)


@pytest.mark.parametrize("replicas", ["default"], indirect=True)
def test_a_replica_that_is_newer_than_the_checked_one_stores_a_retry(make_server, replicas):
    with Relay(replicas) as relay:
        relay.route = lambda sql: None if "deduplicate_insert" in sql else replicas
        relay.rewrite = lambda parameters, body: sent.update(parameters) or body
        sent = {}
        lose_the_only_copy(connect(make_server, replicas, url=relay.url), replicas, send_event, TABLE)
    assert sent["insert_deduplicate"] == "0" and "deduplicate_insert" not in sent


def test_the_upgrade_sends_all_persons_again_once(make_server, replicas):
    def restart_without_persons(change=""):
        client.server.stop()
        edit_database(client.server, change)
        replicas[0].sql("ALTER TABLE tallyman.persons_v1 DELETE WHERE 1 SETTINGS mutations_sync = 2")
        client.server.start().settle()
        replicas[0].sync()
        return [json.loads(row["properties"]) for row in Persons.view(client, "persons")]

    # A replica that started later than any seen so far looks like a restart, after which all persons are sent too.
    oldest, _, newest = replicas
    wait_for(lambda: int(oldest.sql("SELECT uptime()")) > 3)
    newest.restart()
    replicas.heal()
    with replicas.only(newest):
        client = connect(make_server, replicas)
        client.send(event("ann", set={"plan": "paid"}))
        client.server.settle()
        released = replicas[0].sql("SELECT 1 + sum(bitShiftRight(cityHash64(engine_full), 4)) FROM system.tables "
                                   "WHERE database = 'tallyman' AND name IN ('persons_v1', 'person_ids_v1')")
        assert restart_without_persons(f"UPDATE meta SET value = {released} WHERE name = 'persons_target'") == [
            {"plan": "paid"}]
    for each in oldest, newest:  # Meeting the newest again is no restart.
        with replicas.only(each):
            assert restart_without_persons() == []


def test_session_rows_need_a_quorum_too(make_server, replicas):
    """Otherwise every later sync would wait for a part that only the dead replica has."""
    client = connect(make_server, replicas, env=EAGER)
    *others, doomed = replicas
    for each in others:
        each.stop_fetches("tallyman.sessions_v1")
    with replicas.only(doomed):
        client.send(event("ann", "$pageview"))
        wait_for(lambda: doomed.sql("SELECT count() FROM tallyman.sessions_v1") != "0")
        doomed.kill()
    for each in others:
        each.start_fetches()
    client.server.settle()
    run_verify(client.server, check=0)
    others[0].sync()
    assert others[0].sql("SELECT sum(part_size) FROM tallyman.sessions_v1 WHERE is_state = 0") == "1"


@pytest.mark.slow
def test_an_undo_waits_for_a_dead_replica_before_it_frees_the_uuids(make_server, replicas):
    def load(name, **expected):
        lines = "".join(line(name, distinct_id=f"u{n}", uuid=str(uuid.UUID(int=n + 1))) for n in range(10))
        return run(client.server, client, "-", "--yes", "--retry", "0", input=lines, **expected)

    def events(replica):
        return replica.sql(f"SELECT event, count() FROM {TABLE} GROUP BY 1 ORDER BY 1").split()

    client = connect(make_server, replicas, env=EAGER)
    client.capture("live")
    load("wrong")
    client.server.settle()
    replicas.heal()
    *others, dead = replicas
    with replicas.fault(dead, "is dead"):
        replicas.wait_for_balancer()
        client.call("undo-import", "imports/1/undo", 202, {})
        wait_for(lambda: all(events(each) == ["live", "1"] for each in others))
        assert "is still being undone" in load("right", check=1)[1]
    replicas.heal()
    wait_for(lambda: client.call("get-import", "imports/1", 200)["state"] == "undone")
    assert [events(each) for each in replicas] == [["live", "1"]] * 3
    assert load("right")[0] == (10, 0, 0)
    check_clean(client)
    run_verify(client.server, check=0)
    replicas.heal()
    assert [events(each) for each in replicas] == [["live", "1", "right", "10"]] * 3


def test_a_part_without_a_quorum_recovers_its_events_as_the_manual_says(make_server, replicas):
    client = connect(make_server, replicas)
    *others, doomed = replicas
    for each in others:
        each.stop_fetches(TABLE)
    with replicas.only(doomed):
        count = send_event(client)
        wait_for(lambda: doomed.sql(count) == "1")
        doomed.kill()
    for each in others:
        each.start_fetches()
    client.server.settle()
    replicas.heal()
    doomed.sql(f"TRUNCATE TABLE {TABLE} SETTINGS alter_sync = 2")  # the retry's copy is lost
    client.server.cli("engine", "check", check=3)

    manual = (ROOT / "docs/operations/lost-events.md").read_text()
    listing, attach = re.findall(r"^(?:SELECT|ALTER) .*(?:detached_parts|ATTACH PART).*", manual, re.MULTILINE)
    name, path = wait_for(lambda: doomed.sql(listing)).split("\t")
    name = name.removeprefix("noquorum_")
    pathlib.Path(path).rename(pathlib.Path(path).with_name(name))
    doomed.sql(re.sub("'.*'", f"'{name}'", attach))
    replicas.heal()
    client.server.cli("wait", check=0)
    assert replicas.each(count) == ["1"] * 3


def test_a_repair_does_not_wait_for_the_session_rows_of_a_dead_replica(make_server, replicas):
    """ClickHouse gives up that part, but the later mutations of its partition never count as finished."""
    client, ann = connect(make_server, replicas, env=EAGER), event("ann", "$pageview")
    *others, doomed = replicas
    for each in others:
        each.stop_fetches("tallyman.sessions_v1")
    with replicas.only(doomed):
        client.send(ann)
        wait_for(lambda: doomed.sql("SELECT count() FROM tallyman.sessions_v1") != "0")
        # The first state passes, and the project's first parts do not.
        others[0].start_fetches()
        wait_for(lambda: others[0].sql("SELECT count() FROM tallyman.sessions_v1") != "0")
        others[0].stop_fetches("tallyman.sessions_v1")
        wait_for(lambda: doomed.sql("SELECT count() FROM tallyman.sessions_v1 WHERE is_state = 0") != "0")
        doomed.kill()
    for each in others:
        each.start_fetches()
    client.server.settle()
    client.change(ann, event="corrected")
    client.server.settle()
    run_verify(client.server, check=0)

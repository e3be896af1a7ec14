"""Events on three real shards: their homes, outages of a shard, and removals that every shard must confirm."""
import contextlib
import itertools
import json
import uuid

import pytest
from both_engines import EAGER, serving
from conftest import free_port, verify
from export_client import ENV, now, server_flags
from mutation_client import TABLE, edit_database
from person_client import event, identify
from session_checks import STORED, stored_events, too_many_events
from shard_site import Site, crowd, remove_old_parts_soon, retry_now, run_verify, uuids
from stored_text import holders
from test_clickhouse_listener import Project as Dashboard
from stored_rows import overwrite
from waiting import HANG_SECONDS, wait_for
from webhook_kit import Hook, receiving

pytestmark = pytest.mark.integration
slow = pytest.mark.slow

REPORTS = {"traffic": {}, "trend": {}, "funnel": {"steps": ["$pageview", "signup"]}, "retention": {}}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    port = free_port()
    with serving("shards", *server_flags(tmp_path_factory.mktemp("key")), "--clickhouse-listen", f"127.0.0.1:{port}",
                 "--query-table", "on", env=ENV | EAGER, shards=3) as running:
        running.listener = port
        running.sites = [Site(running, running.clickhouse) for _ in range(24)]  # readers are installed once
        running.allow_queries()
        yield running
        assert running.stop() == 0 and verify(running.data)["ok"]


@pytest.fixture
def site(server):
    return server.sites.pop()


@contextlib.contextmanager
def outage(site, number):
    try:
        with site.shards[number - 1].down():
            yield
    finally:
        retry_now(site.server)


@contextlib.contextmanager
def stalled_mutations(site, number):
    """The shard responds, and accepts ALTER DELETE, but does not carry it out."""
    site.shards[number - 1].sql("SYSTEM STOP MERGES")
    try:
        yield
    finally:
        site.shards[number - 1].sql("SYSTEM START MERGES")
        retry_now(site.server)


def twins(events):
    """Sent in one request, each has the same home as its event."""
    return [item | {"uuid": str(uuid.uuid4()), "event": "twin"} for item in events]


def dashboard(site, sql):
    site.password = site.key("query:read")
    return Dashboard.send(site, sql)


def test_every_revision_of_an_event_goes_to_its_home(site):
    events = crowd()
    others = twins(events)
    with site.paused():
        site.send(*events, *others)
        revisions = [site.change(item, distinct_id=f"queued{n}") for n, item in enumerate(events[:12])]
        for item in events[12:18]:
            site.delete(item["uuid"])
    site.server.settle(site.name)
    homes = site.homes()
    assert set(homes.values()) == {1, 2, 3}
    assert [homes[item["uuid"]] for item in events] == [homes[item["uuid"]] for item in others]

    resent = site.request("POST", "/batch", {"api_key": site.token,
                                             "batch": [item | {"distinct_id": "resent"} for item in others]})
    assert resent.json["duplicates"] == len(others)
    for item, revision in zip(events[:6], revisions):
        site.delete(item["uuid"], revision)
    for n, (item, revision) in enumerate(zip(events[6:12], revisions[6:])):
        site.change(item, revision, distinct_id=f"again{n}")
    for n, item in enumerate(events[18:30]):
        site.change(item, distinct_id=f"delivered{n}", event="corrected")
    for item in events[30:36]:
        site.delete(item["uuid"])
    site.server.settle(site.name)
    current = [*events[6:12], *events[18:30], *events[36:], *others]
    assert site.homes() == homes
    site.check_events(current)
    assert [site.get(item["uuid"])["event"]["distinct_id"] for item in events[18:30]] == [
        f"delivered{n}" for n in range(12)]
    assert stored_events(site) == len(current)
    run_verify(site.server, check=0)
    assert dashboard(site, "SELECT count(), uniqExact(project) FROM events").data == b"%d\t1\n" % len(current)


def test_result_limits_apply_to_the_result_and_not_to_a_shards_share(site):
    site.shards[1].sql(f"INSERT INTO {TABLE} (project, uuid, received_at, timestamp, event) "
                       f"SELECT '{site.name}', generateUUIDv4(), now(), now(), 'many' FROM numbers(100100)")
    try:
        assert site.query("SELECT uniqExact(uuid) FROM (SELECT uuid FROM events)") == [(100100,)]
        for sql in ("SELECT 1 FROM events", "SELECT repeat('x', 1000) FROM events LIMIT 40000"):
            assert site.call("query-events", "query", 422, {"sql": sql})["error"] == "query_limit"
        assert b"more than" in dashboard(site, "SELECT 1 FROM events").data
    finally:
        site.server.cli("project", "delete", site.name, "--yes", "--wait", str(HANG_SECONDS), "--reviewed", check=0)


@slow
def test_one_shard_quarantines_events_and_gets_them_later(site):
    events = crowd("bad")
    others, strict = twins(events), site.shards[1]
    strict.sql(f"ALTER TABLE {TABLE} ADD CONSTRAINT c_test CHECK event != 'bad'")
    try:
        site.send(*events, *others)
        state, homes = site.settle(), site.homes()
        refused = [item for item, twin in zip(events, others) if homes[twin["uuid"]] == 2]
        assert uuids(site.request("GET", "quarantined-events").json["events"]) == uuids(refused)
        assert state["quarantined"] == len(refused) == len(events + others) - len(homes)
        for n, item in enumerate(refused[1:4]):
            site.change(item, event="repaired", distinct_id=f"other{n}")
        site.delete(refused[0]["uuid"])
        site.settle()
    finally:
        strict.sql(f"ALTER TABLE {TABLE} DROP CONSTRAINT c_test")
        site.server.cli("quarantine", "retry", site.name, "--all", check=0)
    site.server.settle(site.name)
    assert site.homes() == homes | dict.fromkeys(uuids(refused), 2)
    site.check_events([item for item in events + others if item is not refused[0]])


@pytest.mark.parametrize("number", [3, pytest.param(1, marks=slow), pytest.param(2, marks=slow)])
def test_while_a_shard_is_down_the_others_get_their_events_and_no_answer_is_partial(site, number):
    name, others = f"shard {number}", [shard for n, shard in enumerate(site.shards, 1) if n != number]
    with receiving() as receiver:
        hook = Hook(site, receiver.url, batch_max=10, names=["$pageview"])
        before, during = site.deliver(crowd()), crowd("signup", set={"plan": "pro"})
        hook.wait(delivered=len(before))
        lost = min(site.stored(site.shards[number - 1]))
        with outage(site, number):
            site.send(*during)

            def delivered_elsewhere():
                found = [site.stored(shard) & set(uuids(during)) for shard in others]
                arrived = set.union(*found)
                return all(found) and site.delivery()["pending"] == len(during) - len(arrived) and arrived

            arrived = wait_for(delivered_elsewhere)
            wait_for(lambda: name in site.problems().get("shards_unavailable", ""), site.problems)
            assert name in site.delivery()["error"]
            for sql in ("SELECT count() FROM events", "SELECT uuid FROM raw_events LIMIT 1", "SELECT * FROM sessions"):
                assert name in site.failure("POST", "query", {"sql": sql}), sql
            for kind, body in REPORTS.items():
                assert name in site.failure("POST", kind, body), kind
            assert name in site.failure("GET", "catalog")
            assert name in site.failure("GET", f"events/{lost}")
            response = dashboard(site, "SELECT count() FROM events")
            assert response.status == 503 and name.encode() in response.data
            assert name in site.server.cli("wait", site.name, "--timeout", "1", check=1).stderr
            hook.do("replay", 202)
            wait_for(lambda: name in json.dumps(hook.show()), hook.show)
            assert len(receiver.items) == len(before)
        hook.do("resume")
        site.server.settle()
        hook.wait(delivered=2 * len(before))
        assert [item["data"]["uuid"] for item in receiver.items] == [item["uuid"] for item in before] * 2
        assert site.request("DELETE", hook.path).status == 204
    homes = site.homes()
    assert {item["uuid"] for item in during if homes[item["uuid"]] != number} == arrived
    site.check_events(before + during)
    persons = site.shards.each(f"SELECT count() FROM q.persons WHERE project = '{site.name}'")
    assert persons == [str(len(during))] * 3
    wait_for(lambda: "shards_unavailable" not in site.problems())


@slow
def test_an_export_waits_for_a_shard(site, minio):
    start, before, during = now(), site.deliver(crowd()), crowd()
    with outage(site, 2):
        site.export(minio, format="jsonl", every="1s", start=start)
        wait_for(lambda: "shard 2" in json.dumps(site.show()), site.show)
        site.send(*during)
        assert not any(manifest["files"] for manifest in site.manifests().values())
    site.resume()
    site.check_exported(uuids(before, during))
    site.delete_project()


@slow
def test_reports_and_sql_read_each_shard_s_session_table_and_property_columns(site):
    """Only those hold the values that this test expects."""
    events, last = site.deliver(crowd(browser="Firefox", pathname="/a")), site.shards[-1]
    there = len(site.stored(last))
    last.sql(f"ALTER TABLE {STORED} UPDATE browser = 'stored', origins = replaceOne(origins, 'Firefox', 'stored') "
             f"WHERE project = '{site.name}' SETTINGS mutations_sync = 1")
    browsers = site.call("get-traffic", "traffic", 200, {"days": 2})["browsers"]
    assert {row["value"]: row["count"] for row in browsers} == {"stored": there, "Firefox": len(events) - there}
    assert "session table differs" in run_verify(site.server, check=1).stderr
    for shard in site.shards:
        overwrite(shard.sql, site.name, properties="''")
    sql = "SELECT JSONExtractString(properties, '$browser') AS browser, count() FROM events GROUP BY browser"
    assert site.query(sql) == [("Firefox", len(events))]
    site.delete_project()


# Each kind of removal is a context manager. It asks for the removal while deliveries are paused, yields a function
# that tells whether it has ended, and finally checks the result.


@contextlib.contextmanager
def erasure(site, physical=False):
    secret = uuid.uuid4().hex
    erased = crowd(pathname=secret) + [identify("ann", item["distinct_id"], set={"email": secret}) for item in crowd()]
    kept = [event(f"kept{n}", "$pageview", set={"n": n}) for n in range(9)]
    site.deliver(erased + kept)
    assert set(site.homes(without=kept).values()) == {1, 2, 3}
    for shard in site.shards if physical else ():
        remove_old_parts_soon(shard)
        assert holders(shard.path, [secret])
        shard.restart()  # Its cleanup may be asleep for minutes.
    site.server.cli("sinks", "pause", check=0)
    job = site.call("erase-user", "user-erasures", 202, {"user": "ann", "physical": physical})
    yield lambda: site.request("GET", f"user-erasures/{job['erasure_id']}").json["state"] == "done"
    assert not physical or holders(site.server.data.parent, [secret]) == set()
    site.check_events(kept)
    assert site.shards.each(f"SELECT count() FROM q.persons WHERE project = '{site.name}'") == [str(len(kept))] * 3


def physical_erasure(site):
    return erasure(site, physical=True)


@contextlib.contextmanager
def retention(site):
    server, old = site.server, crowd()
    server.cli("sinks", "pause", check=0)
    site.send(*old)
    server.stop()
    edit_database(server, "UPDATE projects SET created_ms = 1; UPDATE events SET checksum = NULL, received_ms = "
                          f"received_ms - 100 * 86400000 WHERE id > (SELECT max(id) - {len(old)} FROM events)")
    server.start().cli("sinks", "resume", check=0)
    kept = site.deliver(crowd())
    server.cli("sinks", "pause", check=0)
    assert site.call("set-event-retention", "event-retention", 200, {"days": 30})["events"] == len(old)
    yield lambda: site.call("get-event-retention", "event-retention", 200)["state"] == "active"
    assert sorted(site.homes()) == uuids(kept) and stored_events(site) == len(kept)
    site.check_events(kept)


@contextlib.contextmanager
def project_deletion(site):
    path = f"/api/v1/projects/{site.name}"
    site.deliver(crowd(set={"plan": "pro"}))
    site.server.cli("sinks", "pause", check=0)
    assert site.request("DELETE", path).status == 202
    yield lambda: site.request("DELETE", path).status == 204
    for table in ("events_v2", "sessions_v1", "persons_v1", "person_ids_v1"):
        assert site.shards.each(f"SELECT count() FROM tallyman.{table} WHERE project = '{site.name}'") == ["0"] * 3


@contextlib.contextmanager
def refused_tombstone(site, number):
    shard = site.shards[number - 1]
    key = shard.sql(f"SELECT any(uuid) FROM {TABLE} WHERE project = '{site.name}' AND distinct_id LIKE 'user%'")
    shard.sql(f"ALTER TABLE {TABLE} ADD CONSTRAINT c_test CHECK uuid != '{key}'")
    try:
        yield
        site.settle()
    finally:
        shard.sql(f"ALTER TABLE {TABLE} DROP CONSTRAINT c_test")
        site.call("erase-user", "user-erasures", 202, {"user": "ann", "physical": False})


@slow
@pytest.mark.parametrize("removal, fault", [
    *itertools.product([physical_erasure, retention, project_deletion], [outage, stalled_mutations]),
    (erasure, outage), (erasure, refused_tombstone)])
def test_a_removal_ends_only_when_every_shard_confirms_it(site, removal, fault):
    with removal(site) as ended:
        with fault(site, 3):
            site.server.cli("sinks", "resume", check=0)
            if fault is outage:
                wait_for(lambda: "shard 3" in site.server.cli("wait", site.name, "--timeout", "1", check=1).stderr)
            else:
                site.server.cli("wait", site.name, "--timeout", "10", check=1)
            assert not ended()
        wait_for(ended)


@slow
def test_persons_are_rebuilt_from_all_shards(site):
    site.deliver([identify(f"user{n % 5}", f"device{n}", set={"n": n}) for n in range(48)] + crowd(set={"last": 1}))
    profiles = site.profiles()
    site.cli("rebuild", "--yes")
    site.server.settle(site.name)
    assert site.profiles() == profiles and len(profiles) == 48
    assert len(set(site.shards.each(f"SELECT * FROM q.persons WHERE project = '{site.name}' ORDER BY ALL"))) == 1


@slow
def test_pruned_receipts_are_looked_up_on_every_shard(make_server, server):
    shards = server.clickhouse
    bounded = make_server(*shards.flags, "--clickhouse-database", "eu", "--query-table", "off",
                          "--receipts-max", "1", "--receipts-min-age-ms", "1s")
    site, events = Site(bounded, shards), crowd()

    def resend():
        return site.request("POST", "/batch", {"api_key": site.token,
                                               "batch": [item | {"distinct_id": "other"} for item in events]})

    def prune():
        bounded.settle()
        wait_for(lambda: site.request("GET", "/api/v1/status").json["queue"]["receipts"] <= 1)

    site.send(*events)
    prune()
    homes = [site.stored(shard, "eu.events_v2") for shard in shards]
    revisions = [site.change(item, distinct_id=f"moved{n}") for n, item in enumerate(events[:9])]
    prune()
    for item, revision in zip(events, revisions):
        site.delete(item["uuid"], revision)
    prune()
    with outage(site, 2):
        assert resend().status == 503
        lost = min(homes[1] - set(uuids(events[:9], events[-1:])))
        assert "shard 2" in site.failure("DELETE", f"events/{lost}?expected_revision=0")
    assert wait_for(lambda: (response := resend()).status == 200 and response).json["duplicates"] == len(events)
    assert [site.stored(shard, "eu.events_v2") for shard in shards] == homes and all(homes)
    assert sorted(shards.everywhere("SELECT uuid FROM eu.events_v2 FINAL").split()) == uuids(events[9:])


@slow
def test_a_large_report_samples_whole_persons_on_every_shard(site):
    people = 320
    site.deliver([item for n in range(people) for item in (
        event(f"device{n}", "$pageview"), identify(f"user{n}", f"device{n}"))])

    def traffic(**request):
        return site.call("get-traffic", "traffic", 200, request)

    def set_sizes(size):
        site.shards.each(f"ALTER TABLE {STORED} UPDATE part_size = {size} WHERE project = '{site.name}' "
                         "AND is_state = 0 SETTINGS mutations_sync = 1")

    [(expected,)] = site.query("SELECT uniqExact(person_id) * 8 FROM person_events WHERE cityHash64(person_id) % 8 = 0")
    assert sum(map(int, site.shards.each(f"SELECT sum(part_size) FROM {STORED} WHERE project = '{site.name}'"))) == 640
    with site.paused():  # or a comparison with the events could notice the false sizes, and rebuild the table
        # The estimate is the sum of part_size.
        set_sizes(too_many_events(site.shards[0].sql("SELECT getSetting('max_threads')")) // (2 * people))
        sampled = traffic()
        assert sampled["sample_share"] == 1 / 8
        assert sampled["current"]["visitors"] == sampled["events"][0]["visitors"] == expected > 0
        assert traffic(filters={"event": "$identify"})["current"]["visitors"] == expected
        assert traffic(exact=True)["current"]["visitors"] == people
        assert "failed on the session table" not in site.server.log
        set_sizes("length(offsets)")


@slow
def test_a_user_whom_an_erasure_missed_is_found_on_any_shard_and_named_once(site):
    events = crowd()
    site.deliver([*events, identify("ann", "phone", set={"email": "ann@example.org"})])
    meant = {item["distinct_id"].upper(): item["distinct_id"] for item in events[:12]} | {"ann@example.org": "ann"}
    said = site.cli("erase", *meant, "--yes", "--no-physical", check=4).stderr
    assert [said.count(f'"{given}" erased nobody, but the user "{user}" remains')
            for given, user in meant.items()] == [1] * len(meant)

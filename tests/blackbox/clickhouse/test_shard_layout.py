"""How a site gets shards and more of them, which layouts are refused, and restores across a change of layout."""
import shutil

import pytest
from both_engines import EAGER
from conftest import free_port, tallyman, verify
from mutation_client import TABLE
from person_client import identify
from real_shards import CLUSTER, LossyLink, RealShards, cluster_entry
from session_checks import stored_events
from shard_site import Site, crowd, retry_now, run_verify, uuids
from waiting import QUERY_TIME, wait_for

pytestmark = pytest.mark.integration
slow = pytest.mark.slow

FLAGS = ["--clickhouse-readers", "file"]
COUNT = {"sql": "SELECT count() FROM events"}


@pytest.fixture
def start(make_server, workdir):
    """Starts a number of shards, whose cluster is not defined yet, and a server with one project."""
    shards = []

    def make(count, flags=lambda shards: shards.flags, time_limit=QUERY_TIME):
        shards.append(RealShards(workdir / "clickhouse", count, free_port, defined=False))
        shards[0].start()
        env = EAGER | {"TALLYMAN_QUERY_TIME_MS": time_limit}
        site = Site(make_server(*FLAGS, *flags(shards[0]), env=env), shards[0])
        shards[0].install_readers(site.server)
        retry_now(site.server)
        return site

    yield make
    for started in shards:
        started.kill()


def one_server(shards):
    return ["--clickhouse-url", shards[0].url]


def listing(*shards):
    return ["--clickhouse-shards", ",".join(shard.url for shard in shards), "--clickhouse-cluster", CLUSTER]


def restart(site, *flags):
    site.server.stop()
    site.server.args = [*FLAGS, *flags]
    site.server.start()


def add_shard(site, *flags):
    site.shards.add()
    restart(site, *site.shards.flags, *flags)
    site.shards.install_readers(site.server)
    retry_now(site.server)


def refusal(site, *flags):
    result = tallyman("serve", "--data", str(site.server.data), "--listen", f"127.0.0.1:{free_port()}", *flags)
    assert result.returncode == 2, (flags, result.stderr)
    return result.stderr


def restore(site, backup):
    site.server.stop()
    shutil.rmtree(site.server.data)
    site.server.cli("restore", str(backup), "--verify", check=0)


def change_and_delete(site, events, tombstones=()):
    """Returns the events that remain. None of them gets a second home."""
    homes = site.homes(without=tombstones)
    for n, item in enumerate(events[:8]):
        site.change(item, site.get(item["uuid"])["revision"], distinct_id=f"moved{n}")
    for item in events[8:16]:
        site.delete(item["uuid"], site.get(item["uuid"])["revision"])
    site.server.settle()
    assert site.homes(without=tombstones) == homes
    return events[:8] + events[16:]


def check_all(site, events):
    site.check_events(events)
    assert site.call("get-trend", "trend", 200, {"days": 2})["totals"][0]["events"] == len(events)
    assert stored_events(site) == len(events)
    run_verify(site.server, check=0)
    wait_for(lambda: not site.problems(), site.problems)


@slow
def test_a_single_server_becomes_the_first_shard_and_the_layout_is_then_fixed(start):
    site = start(1, one_server)
    old, queued = site.deliver(crowd(session_id="s") + [identify("ann", "user0", set={"plan": "pro"})]), crowd()
    site.server.cli("sinks", "pause", check=0)
    site.send(*queued)
    add_shard(site, *one_server(site.shards))
    new = site.deliver(crowd(session_id="s"))
    homes, (first, second) = site.homes(), site.shards
    assert {homes[key] for key in uuids(old, queued)} == {1} and {homes[key] for key in uuids(new)} == {1, 2}
    assert site.query("SELECT event_count FROM sessions WHERE session_id = 's'") == [(96,)]
    ann = site.find("ann")["person_id"]
    assert site.query(f"SELECT count() FROM person_events WHERE person_id = '{ann}'") == [(4,)]
    assert site.shards.each("SELECT properties FROM q.persons") == ['{"plan":"pro"}'] * 2
    events = change_and_delete(site, old) + queued + new
    check_all(site, events)

    site.server.stop()
    for flags, named in [(one_server(site.shards), "shard 2"), (listing(first), "shard 2"), ([], "shard"),
                         (listing(second), "shard 2"), (listing(second, first), "reordered"),
                         (["--clickhouse-url", second.url, *site.shards.flags], "clickhouse_url")]:
        assert named in refusal(site, *flags), flags
    restart(site, *(flag.replace("127.0.0.1", "localhost") for flag in site.shards.flags))
    site.check_events(events + site.deliver(crowd()))
    assert site.server.stop() == 0 and verify(site.server.data)["ok"]


@slow
def test_mistakes_in_adding_a_shard_are_named_and_can_be_undone(start):
    site = start(1, one_server)
    events, (first,) = site.deliver(crowd()), site.shards
    single = (first.path / "users.d/tallyman.xml").read_text()
    restart(site, "--clickhouse-shards", f"{first.url},{first.url.replace('127.0.0.1', 'localhost')}",
            "--clickhouse-cluster", CLUSTER)
    wait_for(lambda: "is the table of shard 1" in site.problems().get("shards_unavailable", ""), site.problems)
    queued = crowd()
    site.send(*queued)
    restart(site, *one_server(site.shards))
    site.server.settle()
    site.check_events(events + queued)

    add_shard(site)
    site.server.settle()
    second = site.shards[1]
    second.write("users.d", single)
    second.restart()
    message = site.failure("POST", "query", COUNT)
    assert message.startswith("shard 2: ") and "tallyman clickhouse readers" in message
    second.write("config.d", "<clickhouse/>")
    second.restart()
    wait_for(lambda: "shard 2 has no entry" in site.problems().get("shards_unavailable", ""), site.problems)


def test_invalid_settings_are_refused(workdir):
    def urls(*ports):
        return "--clickhouse-shards", ",".join(f"http://127.0.0.1:{port}" for port in ports)

    cluster, (a, b) = ("--clickhouse-cluster", CLUSTER), (free_port(), free_port())
    for flags, named in [(urls(a, b), "clickhouse_cluster"), ((*urls(a, a), *cluster), "clickhouse_shards"),
                         ((*urls(*(f"{a}/{n}" for n in range(33))), *cluster), "32"),
                         ((*urls(a, b), "--clickhouse-cluster", "a'b"), "clickhouse_cluster"),
                         (("--clickhouse-shards", f"http://127.0.0.1:{a},,", *cluster), "clickhouse_shards"),
                         (("--clickhouse-shards", f"http://127.0.0.1:{a},http://u:hunter2@127.0.0.1:{b}", *cluster),
                          "clickhouse_shards")]:
        result = tallyman("serve", "--data", str(workdir), "--listen", f"127.0.0.1:{free_port()}", *flags)
        assert result.returncode == 2 and named in result.stderr and "hunter2" not in result.stderr, flags


ENTRIES = {"reordered": lambda a, b, c: cluster_entry([b, a]), "short": lambda a, b, c: cluster_entry([a]),
           "repeated": lambda a, b, c: cluster_entry([a, a]), "long": lambda a, b, c: cluster_entry([a, b, b]),
           "foreign": lambda a, b, c: cluster_entry([a, c]), "absent": lambda a, b, c: "<clickhouse/>"}


@slow
def test_an_entry_that_leads_to_other_tables_is_named_and_gives_no_answer(start, make_server, workdir):
    site = start(2)
    events = site.deliver(crowd())
    with RealShards(workdir / "other", 1, free_port) as (foreign,):
        make_server("--clickhouse-url", foreign.url, name="other-data").settle()
        for name, entry in ENTRIES.items():
            site.check_events(events)
            site.shards.define(entry(*site.shards, foreign))
            assert "tallyman status" in site.failure("POST", "query", COUNT), name
            assert "tallyman status" in site.failure("POST", "traffic", {}), name
            wait_for(lambda: "remote_servers" in site.problems().get("shards_unavailable", ""), name)
            site.send(*(more := crowd()))
            events += more
            wait_for(lambda: site.delivery()["pending"] == 0, name)
            site.shards.define(cluster_entry(site.shards))
            retry_now(site.server)
            site.server.settle()
            wait_for(lambda: "shards_unavailable" not in site.problems(), name)
    check_all(site, events)


@slow
def test_a_shard_with_another_table_is_blocked_until_it_is_adopted(start):
    site = start(2)
    before, during, (first, second) = site.deliver(crowd(set={"a": 1})), crowd(), site.shards
    kept = [item for item in before if item["uuid"] in site.stored(first)]
    second.reset()
    site.send(*during)
    wait_for(lambda: all(text in str(site.problems()) for text in ("shard 2", "sinks adopt")), site.problems)
    assert "shard 2" in site.failure("POST", "query", COUNT)
    wait_for(lambda: site.stored(first) & set(uuids(during)))
    assert site.delivery()["pending"] > 0 and second.physical() == 0
    site.server.cli("sinks", "adopt", "--yes", check=0)
    assert f"lacks {len(before) - len(kept)} of the events" in site.server.cli("wait", check=1).stderr
    site.server.cli("engine", "accept-loss", "--yes", check=0)
    site.server.settle()
    check_all(site, kept + during)
    assert site.shards.each("SELECT count() FROM q.persons") == [str(len(before))] * 2


@slow
def test_a_shard_that_does_not_respond_holds_up_neither_the_others_nor_a_restart(start):
    site = start(2, time_limit="10s")
    events, (first, second) = site.deliver(crowd()), site.shards
    second.freeze()
    for again in (False, True):
        if again:
            assert site.server.stop(60) == 0  # before the insert times out
            site.server.start()
        site.send(*(more := crowd()))
        events += more
        wait_for(lambda more=more: site.stored(first) & set(uuids(more)), seconds=20)
        assert "shard 2" in site.failure("POST", "query", COUNT)
    wait_for(lambda: "shard 2" in site.problems().get("shards_unavailable", ""), site.problems)
    second.thaw()
    retry_now(site.server)
    site.server.settle()
    check_all(site, events)


@slow
@pytest.mark.parametrize("count", [1, 2])
def test_a_backup_from_before_a_shard_was_added_still_reaches_the_later_events(start, workdir, count):
    site = start(count, one_server) if count == 1 else start(count)
    old = site.deliver(crowd())
    site.server.cli("backup", str(workdir / "backup"), check=0)
    between = site.deliver(crowd())
    add_shard(site)
    later = site.deliver(crowd())
    restore(site, workdir / "backup")
    site.server.start().cli("sinks", "resume", check=0)
    site.server.settle()
    resent = site.request("POST", "/batch", {"api_key": site.token, "batch": old + between + later})
    assert resent.json["duplicates"] == len(old + between + later)
    events = [item for part in (old, between, later) for item in change_and_delete(site, part)]
    check_all(site, events + site.deliver(crowd()))


@slow
@pytest.mark.parametrize("grown", [False, True])
def test_a_uuid_that_is_stored_twice_after_a_restore_counts_once(start, workdir, grown):
    """With ClickHouse down, a restored server accepts an event from after the backup again. Another distinct ID or
    another layout then gives it a second home."""
    site = start(2)
    old = site.deliver(crowd())
    site.server.cli("backup", str(workdir / "backup"), check=0)
    lost = site.deliver(crowd("first"))
    erased = lost[-12:]
    for item in erased:
        site.delete(item["uuid"])
    site.server.settle()
    homes = site.homes()
    restore(site, workdir / "backup")
    if grown:
        site.shards.add()
        site.server.args = [*FLAGS, *site.shards.flags]
    site.shards.kill()
    site.server.start()
    again = [item | {"event": "second", "distinct_id": item["distinct_id"] + ("" if grown else "b")} for item in lost]
    site.send(*again)
    assert site.delivery()["pending"] == len(again)
    site.shards.start()
    if grown:
        site.shards.install_readers(site.server)
    site.server.cli("sinks", "resume", check=0)
    site.server.settle()
    # The first home keeps the event, or its tombstone. Only there does the second payload replace the first.
    current = {row.split()[0]: (number, row.split()[1]) for number, shard in enumerate(site.shards, 1)
               for row in shard.sql(f"SELECT uuid, event FROM {TABLE} FINAL").splitlines()}
    assert {key: number for key, (number, _) in current.items()} == {key: homes[key] for key in uuids(old, lost[:-12])}
    again = [first if current[first["uuid"]][1] == "first" else second for first, second in zip(lost[:-12], again)]
    assert {item["event"] for item in again} == {"first", "second"}
    # The second copies were acknowledged too, so their removal must lower the expected counts.
    site.server.cli("engine", "check", check=0)
    assert site.problems() == {}
    check_all(site, old + again)
    for item in again[:12]:
        site.delete(item["uuid"])
    for n, item in enumerate(again[12:24]):
        site.change(item, distinct_id=f"moved{n}")
    site.server.settle()
    site.check_events(old + again[12:])


@slow
def test_the_embedded_engine_s_events_are_copied_to_shards(make_server, workdir):
    server = make_server(env=EAGER)
    with RealShards(workdir / "clickhouse", 3, free_port) as shards:
        site = Site(server, shards)
        events, queued = site.deliver(crowd(set={"a": 1})), crowd()
        server.cli("clickhouse", "copy", *shards.flags, check=0)
        for n, item in enumerate(events[4:20]):
            site.change(item, distinct_id=f"early{n}")
        deleted, events = events[-8:], events[:-8]
        for item in deleted:
            site.delete(item["uuid"])
        server.settle()
        with shards[2].down():
            assert "shard 3" in server.cli("clickhouse", "copy", *shards.flags, "--final", check=1).stderr
        assert "all match" in server.cli("clickhouse", "copy", *shards.flags, "--final", check=0).stdout
        assert "Sent 0 of" in server.cli("clickhouse", "copy", *shards.flags, "--final", check=0).stdout
        homes = site.homes(without=deleted)
        assert sorted(homes) == uuids(events) and set(homes.values()) == {1, 2, 3}
        assert all(site.stored(shard) >= set(uuids(deleted)) for shard in shards)
        site.send(*queued)
        site.change(events[-1], distinct_id="between")
        site.delete(events.pop(-2)["uuid"])
        server.stop()
        shutil.rmtree(server.data / "engine")
        restart(site, *shards.flags)
        shards.install_readers(server)
        server.cli("sinks", "resume", check=0)
        server.settle()
        check_all(site, change_and_delete(site, events, deleted) + queued)
        assert shards.each("SELECT count() FROM q.persons") == ["48"] * 3


@pytest.mark.costly
def test_a_lost_connection_to_a_healthy_shard_is_not_blamed_on_the_query(start):
    site = start(2)
    with LossyLink(site.shards[1]) as link:
        site.shards.install_readers(site.server, link.reroute)
        retry_now(site.server)
        events = site.deliver(crowd())
        site.check_events(events)
        link.marker, query = b"session_id", {"sql": "SELECT uuid, session_id FROM events"}
        for link.allowed in (0, 1, 3, 40, 200, 600, 1000):  # between packets, and within their headers and data
            assert "the connection to a shard was lost" in site.failure("POST", "query", query), link.allowed
        link.marker = None
        site.check_events(events)

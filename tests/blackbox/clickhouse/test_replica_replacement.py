"""A real replica loses its disk and returns empty, while the load balancer uses it."""
import concurrent.futures
import contextlib
import itertools
import os
import random
import re
import threading

import pytest
from person_client import event
from real_replicas import printed_statements
from replica_kit import NEEDS_REPLICAS, connect, replicas_fixture  # noqa: F401
from replica_replacement import drop_from_keeper, fill, lose_disk, repair, replace, unreplicated
from shard_site import remove_old_parts_soon, retry_now
from waiting import wait_for

pytestmark = NEEDS_REPLICAS

REPLACEMENTS = int(os.environ.get("REPLACEMENTS", "20"))


def visit(user):
    return event(user, "$pageview", set={"name": user})


def profiles(replica):
    return sorted(replica.sql("SELECT JSONExtractString(properties, 'name') FROM q.persons").split())


def check_everywhere(site, replicas, users):
    """Each user has sent one event."""
    site.server.settle()
    replicas.heal()
    for each in replicas:
        assert unreplicated(each) == []
        assert profiles(each) == sorted(users)
        assert sorted(each.sql("SELECT distinct_id FROM q.events").split()) == sorted(users)
    wait_for(lambda: site.server.settle() or site.problems() == {}, site.problems)
    site.server.cli("engine", "check", check=0)


def finding(site):
    return site.problems().get("clickhouse_degraded", "")


def erase(site, user, physical):
    return site.call("erase-user", "user-erasures", 202, {"user": user, "physical": physical})["erasure_id"]


@pytest.mark.parametrize("replicas", ["hostile"], indirect=True)
def test_an_empty_replica_is_named_and_gets_no_table_until_it_is_replaced(make_server, replicas):
    def send_some():
        for _ in range(3):
            users.append(f"user{next(numbers)}")
            site.send(visit(users[-1]))
            wait_for(lambda: site.delivery()["pending"] == 0)
        site.server.settle()

    site, users, numbers, new = connect(make_server, replicas), [], itertools.count(), replicas[1]
    send_some()
    lose_disk(replicas, new)
    new.sql("CREATE DATABASE tallyman")  # the printed statements get this far before the old replica is dropped
    send_some()
    wait_for(lambda: f"replica {new.name} lacks events_v2, persons_v1, person_ids_v1, sessions_v1" in finding(site),
             site.problems)
    assert "SYSTEM DROP REPLICA 'NAME' FROM DATABASE tallyman" in site.request("GET", "/api/v1/status").body.decode()
    with replicas.only(new):
        users.append("queued")
        site.send(visit("queued"))
        wait_for(lambda: "the server that responds lacks it" in str(site.problems()), site.problems)
        assert "adopt" not in str(site.problems())
    site.server.cli("sinks", "adopt", "--yes", check=0)
    send_some()
    site.server.stop()
    (site.server.data / "clickhouse-identity").unlink()  # as in a new or restored data directory
    site.server.start()
    site.server.cli("sinks", "adopt", "--yes", check=0)
    erase(site, users.pop(0), physical=False)
    send_some()
    assert new.sql("SELECT name FROM system.tables WHERE database = 'tallyman'") == ""
    assert "query_table_unused" not in site.server.log

    drop_from_keeper(replicas, new)
    fill(replicas, new)
    check_everywhere(site, replicas, users)


@pytest.mark.parametrize("replicas", ["default"], indirect=True)
def test_unreplicated_person_tables_are_named_avoided_and_repaired(make_server, replicas):
    """Release 0.10.0 left such tables, and the erasure of a profile could reach them alone."""
    site, bad, good = connect(make_server, replicas), replicas[2], replicas[:2]
    site.deliver([visit("ann"), visit("bob"), visit("cat")])
    good[0].sync()
    good[0].sql("CREATE TABLE default.before ENGINE = Memory AS SELECT * FROM tallyman.persons_v1")
    erase(site, "ann", physical=False)
    site.server.settle()
    site.server.stop()
    for statement in printed_statements():
        if name := re.match(r"CREATE TABLE IF NOT EXISTS (tallyman.person\w+)", statement):
            bad.sql(f"DROP TABLE {name[1]} SYNC")
            bad.sql(re.sub(r"Replicated(\w+\()'[^']*', '[^']*'(, )?", r"\1", statement))
    good[0].sql("TRUNCATE TABLE tallyman.persons_v1 SETTINGS alter_sync = 2")
    good[0].sql("INSERT INTO tallyman.persons_v1 SELECT * FROM default.before SETTINGS insert_deduplicate = 0")
    assert profiles(good[0]) == ["ann", "bob", "cat"]

    with replicas.only(good[0]):
        site.server.start()
        wait_for(lambda: f"replica {bad.name} does not replicate persons_v1, person_ids_v1" in finding(site),
                 site.problems)
    wait_for(lambda: f"replica {bad.name} has an unreplicated persons_v1, person_ids_v1" in finding(site),
             site.problems)
    users = ["bob", "cat", *(f"user{n}" for n in range(6))]
    for user in users[2:]:
        site.send(visit(user))
        wait_for(lambda: user in profiles(good[0]) + profiles(bad))
    site.server.settle()
    replicas.heal()
    assert [profiles(each) for each in replicas] == [users, users, []]

    for each in replicas:
        remove_old_parts_soon(each)
    erase(site, users.pop(0), physical=True)
    wait_for(lambda: f"replica {bad.name} has an unreplicated" in site.problems().get("erasure_stalled", ""),
             site.problems)
    repair(replicas, bad)
    remove_old_parts_soon(bad)
    check_everywhere(site, replicas, users)


@contextlib.contextmanager
def traffic(site):
    """Yields the growing list of users whose event was acknowledged."""
    def send():
        for n in itertools.count():
            site.send(visit(f"user{n}"))
            users.append(f"user{n}")
            if ended.wait(0.3):
                return

    users, ended = [], threading.Event()
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        sender = pool.submit(send)
        try:
            yield users
        finally:
            ended.set()
        sender.result()


@pytest.mark.slow
@pytest.mark.parametrize("replicas", ["default"], indirect=True)
def test_replacements_under_traffic_lose_nothing_and_keep_no_erased_user(make_server, replicas):
    """The balancer uses each new server from its start, against the manual's advice."""
    rng, site = random.Random(1), connect(make_server, replicas)
    with traffic(site) as users:
        for _ in range(REPLACEMENTS):
            replace(replicas, rng.choice(replicas))
            retry_now(site.server)
    site.server.settle()
    for each in replicas:
        remove_old_parts_soon(each)
    erased = rng.sample(users, 10)
    for number, user in enumerate(erased):
        erase(site, user, physical=number < 3)
    check_everywhere(site, replicas, set(users) - set(erased))
    assert "engine_events_lost" not in site.server.log
    print(f"{REPLACEMENTS} replacements, {len(users)} events and persons")

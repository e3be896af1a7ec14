"""The failures that the settings of examples/patroni.yml were chosen for."""
import json
import signal

import pytest
from cluster_kit import Instance
from patroni_kit import Patroni, send_signal
from waiting import HANG_SECONDS, wait_for

pytestmark = [pytest.mark.slow, pytest.mark.no_engine]


@pytest.fixture
def postgres():
    with Patroni() as started:
        yield started
        print(started.logs())


@pytest.fixture
def instance(postgres, workdir):
    made = Instance(postgres, workdir)
    made.first(takeover="6s")
    yield made
    for node in made.running():
        node.kill()
        print(node.log[-3000:])


def lose(postgres, *servers):
    postgres.destroy(*servers)
    for n in servers:
        postgres.expire_lease(n)


def test_without_replicas_nothing_is_acknowledged(postgres, instance):
    instance.append()
    lose(postgres, *postgres.replicas)
    wait_for(lambda: postgres.sql("SHOW synchronous_standby_names") == "*", "Patroni to give up both replicas")
    body = instance.batch()
    assert instance.nodes[0].request("POST", "/v1/events", json.dumps(body)).status == 503
    postgres.start_replicas()
    instance.append(body)
    instance.check()


def test_a_replica_that_missed_writes_is_not_promoted(postgres, instance):
    stale, current = postgres.replicas
    postgres.stop(stale)
    with instance.load():
        instance.wait_for_appends()
    postgres.stop(current)
    lose(postgres, postgres.primary)
    log = postgres.root / f"{stale}.log"
    log.write_text("")
    postgres.start(stale)
    wait_for(lambda: log.read_text().count("not the healthiest node") >= 3, "three elections")
    assert postgres.roles()[0] is None
    postgres.start_replicas()
    assert postgres.primary == current
    instance.check()


def test_a_restart_of_patroni_keeps_the_synchronous_replicas(postgres, instance):
    """Patroni 3.0 then let any replica confirm, including one that it would not promote."""
    primary, names = postgres.primary, postgres.sql("SHOW synchronous_standby_names")
    assert names.startswith("2 (")
    postgres.processes[primary].kill()
    postgres.processes[primary].wait(HANG_SECONDS)
    log = postgres.root / f"{primary}.log"
    log.write_text("")
    postgres.start(primary)
    wait_for(lambda: log.read_text().count("the leader with the lock") >= 3, "three cycles")
    assert postgres.sql("SHOW synchronous_standby_names") == names and 'changed to "*"' not in log.read_text()
    instance.append()
    instance.check()


def test_the_most_advanced_replica_is_promoted(postgres, instance):
    """Any replica may confirm here. With synchronous_node_count 1, only the lagging one would be a candidate."""
    primary, lagging = postgres.primary, min(postgres.roles()[1])
    postgres.processes[primary].send_signal(signal.SIGSTOP)
    postgres.sql("ALTER SYSTEM SET synchronous_standby_names = '*'")
    postgres.sql("SELECT pg_reload_conf()")
    receiver = [int(postgres.sql("SELECT pid FROM pg_stat_wal_receiver", lagging))]
    send_signal(receiver, signal.SIGSTOP)
    postgres.sql("SELECT pg_terminate_backend(pid, 30000) FROM pg_stat_replication"
                 f" WHERE application_name = 'db{lagging}'")
    for _ in range(10):
        instance.append()
    postgres.destroy(primary)
    send_signal(receiver, signal.SIGCONT)
    postgres.wait_until_healthy()
    instance.check()
    assert postgres.primary != lagging


@pytest.mark.parametrize("suspended", ["machine", "database"])
def test_a_primary_that_resumes_after_a_failover_rejoins(postgres, instance, suspended):
    """While only the database hangs, Patroni waits in a query. Version 3.0.2 then takes the new leader's key."""
    old = postgres.primary
    with instance.load():
        instance.wait_for_appends()
        pids = postgres.freeze(old)
        if suspended == "database":
            postgres.processes[old].send_signal(signal.SIGCONT)
        wait_for(lambda: postgres.roles()[0] not in (None, old), "a new leader")
        instance.wait_for_appends()
        send_signal(pids, signal.SIGCONT)
        postgres.wait_until_healthy()
        instance.wait_for_appends()
    assert postgres.primary != old
    instance.check()


def test_a_planned_switchover(postgres, instance):
    assert postgres.patronictl("list").count("Sync Standby") == 2
    candidate = postgres.replicas[0]
    with instance.load():
        instance.wait_for_appends()
        postgres.patronictl("switchover", "--force", "--candidate", f"db{candidate}")
        postgres.wait_until_healthy()
        instance.wait_for_appends()
    assert postgres.primary == candidate
    instance.check()

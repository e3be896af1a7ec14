"""Seeded runs that mix the product's features with outages, crashes and an operator's mistakes.

No step may remove an event that no request covers. At the end, every destination is compared with a model.
"""
import contextlib
import os
import random
import sys

import pytest
from both_engines import EAGER
from capture_cluster import CaptureInstance
from export_client import ENV, now
from model_external import ClusterRun, ShardRun
from model_project import USERS
from model_replicas import ReplicaRun
from model_run import RELEASED, TIME_ORDER, UUID_ORDER, Run
from real_postgres import Postgres
from replica_kit import ON_X86

WRITES = [Run.capture, Run.identify, Run.send_invalid, Run.import_file, Run.append_history, Run.correct, Run.delete]
OTHERS = [Run.erase, Run.erase_physically, Run.expire, Run.quarantine, Run.poison, Run.replay,
          Run.recreate, Run.back_up, Run.restore, Run.pause, Run.lose_receivers, Run.lose_bucket, Run.kill_engine,
          Run.crash, Run.recover, Run.revoke, Run.undo_retention, Run.roll_back, Run.sort_by_time,
          Run.set_clock_back, Run.set_clock_forward, Run.detach_part, *[Run.reassign] * 4]
# No other instance can reach an embedded engine, and its server refuses to start with another ClickHouse.
WRONG_STARTS = [Run.use_wrong_database, Run.admit_neighbour]
# The other steps need a backup that holds the events, or replace the data directory, which no single node may do.
IN_CLUSTER = [step for step in OTHERS if step not in (Run.undo_retention, Run.back_up, Run.restore, Run.roll_back)]
IN_CLUSTER += WRONG_STARTS
# The other steps need the embedded engine, or a backup that holds the events.
ON_SHARDS = [step for step in OTHERS if step not in (Run.kill_engine, Run.back_up, Run.undo_retention, Run.roll_back)]
ON_SHARDS += [ShardRun.recover_project, *WRONG_STARTS]
OUTAGES = [ShardRun.stop_shard, ShardRun.kill_shard]
# A detached part is attached before any other step, because a loss makes `wait` and backups fail.
WHILE_DETACHED = [*WRITES, *OUTAGES, Run.reassign, Run.poison, Run.pause, Run.lose_receivers, Run.lose_bucket,
                  Run.kill_engine, Run.crash, Run.revoke, Run.sort_by_time, Run.set_clock_back]
REPLICA_FAULTS = [*[ReplicaRun.kill_during_insert] * 2, *[ReplicaRun.lag_replica] * 2, ReplicaRun.restart_replica,
                  ReplicaRun.cut_replica_from_keeper, ReplicaRun.lose_keeper, ReplicaRun.replace_replica]
# Each run on replicas takes some of these, to leave its time to the faults.
ON_REPLICAS = [Run.erase_physically, Run.expire, Run.quarantine, Run.poison, Run.replay, Run.recreate, Run.restore,
               Run.pause, Run.lose_receivers, Run.lose_bucket, Run.crash, Run.revoke, Run.reassign]
NEW_SEEDS = dict(zip(("embedded", "shards", "cluster", "replicas", "replicated shards"),
                     map(int, os.environ.get("NEW_SEEDS", "18 3 3 4 2").split())))
# All pytest workers must draw the same seeds. They are consecutive, so each layout gets a third of them.
FIRST_NEW_SEED = random.Random(os.environ.get("PYTEST_XDIST_TESTRUNUID")).randrange(1000, 10**9)


def seeds(kind, *arguments, fixed=()):
    """The parameters of a test: the seeds in SEED, or else the fixed ones and, in the full tier, new ones."""
    chosen = [int(seed) for seed in os.environ.get("SEED", "").split()]
    new = pytest.mark.slow, pytest.mark.new_seed
    return [pytest.param(seed, *arguments, id=str(seed), marks=() if seed in fixed and not chosen else new)
            for seed in chosen or [*fixed, *range(FIRST_NEW_SEED, FIRST_NEW_SEED + NEW_SEEDS.get(kind, 0))]]


@pytest.fixture
def repeatable(request, seed):
    """pytest shows this output if the test fails."""
    print(f"To repeat: SEED={seed} {sys.executable} -m pytest '{os.path.relpath(__file__)}::{request.node.name}'")


def play_in_order(run, steps):
    run.send_old(*run.projects)
    run.deliver()
    for step in [*[Run.identify, Run.capture] * 4, *steps, Run.recover, Run.lose_unsent_events, Run.lose_events]:
        project = run.rng.choice(run.projects)
        user = project.model.users[run.rng.choice(USERS)]
        print(now(), step.__name__, project.name, user)
        if step not in WHILE_DETACHED:
            run.attach_part()
        getattr(run, step.__name__)(project, user)
        run.census.check()
    print(now(), "check")
    run.check()


def play(run, steps, halfway=()):
    run.rng.shuffle(steps)
    steps[len(steps) // 2:len(steps) // 2] = halfway
    upgrade = run.rng.choice([Run.upgrade, Run.upgrade, Run.upgrade_with_detached_part])
    play_in_order(run, [*WRITES, upgrade, *steps] if run.layout == RELEASED else steps)


@pytest.mark.usefixtures("repeatable")
@pytest.mark.parametrize("seed", seeds("embedded", fixed=[1]))
def test_every_destination_agrees_with_the_model(seed, make_server, workdir, minio):
    """Every run has every kind of step, in an order of its own."""
    with contextlib.ExitStack() as stack:
        play(Run(seed, make_server, workdir, minio, stack), WRITES * 5 + OTHERS)


@pytest.mark.parametrize("seed, query_table, steps", [
    pytest.param(1, "off", WRITES + OUTAGES + [Run.erase, Run.quarantine, Run.replay, Run.crash, Run.restore,
                                               ShardRun.recover_project], id="short"),
    *seeds("shards", "on", WRITES * 5 + OUTAGES * 3 + ON_SHARDS)])
@pytest.mark.usefixtures("repeatable")
def test_shards_agree_with_the_model_through_outages_and_growth(seed, query_table, steps, make_server, workdir,
                                                                minio):
    """The query table and the reports would be most of the short run's time."""
    with contextlib.ExitStack() as stack:
        play(ShardRun(seed, query_table, make_server, workdir, minio, stack), list(steps), halfway=[ShardRun.add_shard])


def play_on_replicas(seed, shard_count, *fixtures):
    with contextlib.ExitStack() as stack:
        run = ReplicaRun(seed, shard_count, *fixtures, stack)
        play(run, WRITES * 2 + REPLICA_FAULTS + [Run.erase] * 2 + run.rng.sample(ON_REPLICAS, 5))


@ON_X86
@pytest.mark.usefixtures("repeatable")
@pytest.mark.parametrize("seed", seeds("replicas"))
def test_replicas_agree_with_the_model_through_kills_and_lags(seed, make_server, workdir, minio):
    play_on_replicas(seed, 1, make_server, workdir, minio)


@ON_X86
@pytest.mark.usefixtures("repeatable")
@pytest.mark.parametrize("seed", seeds("replicated shards"))
def test_replicas_within_shards_agree_with_the_model(seed, make_server, workdir, minio):
    play_on_replicas(seed, 2, make_server, workdir, minio)


@pytest.fixture
def cluster_run(seed, make_server, workdir, minio, clickhouse, monkeypatch):
    for name, value in (ENV | EAGER).items():
        monkeypatch.setenv(name, value)
    with Postgres() as postgres, contextlib.ExitStack() as stack:
        instance = CaptureInstance(postgres, workdir, clickhouse)
        stack.callback(lambda: [node.kill() for node in instance.running()])
        run = ClusterRun(seed, instance, make_server, workdir, minio, stack)
        yield run
        print(f"--- log of the active node\n{run.server.log[-8000:]}")


@pytest.mark.usefixtures("repeatable")
@pytest.mark.parametrize("seed", seeds("cluster"))
def test_a_cluster_agrees_with_the_model_through_takeovers(cluster_run):
    """The mistakes cause further takeovers."""
    play(cluster_run, WRITES * 5 + IN_CLUSTER + [Run.crash] * 2)


# A release loses events in each of the following runs. They are left out when seeds are chosen or counted.
fixed_run = pytest.mark.skipif(bool(os.environ.keys() & {"SEED", "NEW_SEEDS"}), reason="seeds were chosen")


@fixed_run
@pytest.mark.slow
@pytest.mark.parametrize("seed, steps", [
    pytest.param(RELEASED, [Run.upgrade_with_detached_part], id="migration-with-a-detached-part"),
    pytest.param(UUID_ORDER, [Run.erase_with_clock_ahead, Run.check_engine, Run.sort_by_time],
                 id="erasure-with-the-clock-ahead"),
    pytest.param(TIME_ORDER, [], id="snapshot-from-before-a-reassignment"),
    pytest.param(TIME_ORDER, [Run.set_clock_back, Run.check_engine, Run.crash, Run.check_engine],
                 id="retention-with-the-clock-behind"),
    pytest.param(TIME_ORDER, [Run.expire], id="retention-before-an-export"),
    pytest.param(TIME_ORDER, [Run.set_clock_forward], id="retention-with-the-clock-ahead")])
def test_a_mistake_deletes_no_event(seed, steps, make_server, workdir, minio):
    with contextlib.ExitStack() as stack:
        play_in_order(Run(seed, make_server, workdir, minio, stack), steps)


@fixed_run
@pytest.mark.slow
@pytest.mark.parametrize("seed, steps", [
    pytest.param(TIME_ORDER, [Run.recreate, Run.erase, Run.check_engine, Run.use_wrong_database], id="of-the-cluster"),
    pytest.param(TIME_ORDER, [Run.admit_neighbour], id="of-the-neighbour")])
def test_a_wrong_start_deletes_no_event(steps, cluster_run):
    play_in_order(cluster_run, steps)

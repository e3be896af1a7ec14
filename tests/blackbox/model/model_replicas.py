"""The model test's runs on real replicas, alone or within two shards.

At most one replica has a fault at a time. It lasts through the following steps, until one needs all replicas.
"""
import contextlib

from model_run import CANARY, Run
from mutation_client import TABLE, Client
from real_replicas import RealReplicas, Replica, cluster_entry, start_keeper
from real_shards import CLUSTER, in_parallel
from replica_replacement import copy_definition, drop_from_keeper, fill, lose_disk
from shard_site import remove_old_parts_soon, retry_now
from stored_text import holders
from waiting import wait_for


class ReplicaRun(Run):
    export_window = "15s"
    layouts = ()

    def __init__(self, seed, shard_count, make_server, workdir, minio, stack):
        self.keeper = start_keeper(workdir)
        stack.callback(self.keeper.kill)
        self.shards = [RealReplicas(workdir / f"engine/shard{n + 1}", hostile=seed % 2 == 1, keeper=self.keeper)
                       for n in range(shard_count)]
        self.replicas = [each for shard in self.shards for each in shard]
        self.fault, self.faulty, self.has_keeper = stack.enter_context(contextlib.ExitStack()), None, True
        for each in self.replicas:
            each.write("config.d", cluster_entry(self.shards))
        for shard in self.shards:
            stack.enter_context(shard)
        stack.callback(lambda: self.fault.pop_all())  # a failed run needs no repair
        urls = ",".join(shard.url for shard in self.shards)
        target = ["--clickhouse-shards", urls, "--clickhouse-cluster", CLUSTER] if shard_count > 1 else [
            "--clickhouse-url", urls]
        for number, shard in enumerate(self.shards, 1):
            shard.create_tables(*(["--shard", str(number), "--clickhouse-cluster", CLUSTER] if shard_count > 1 else []))
        in_parallel(remove_old_parts_soon, self.replicas)
        target += "--clickhouse-readers", "file"
        super().__init__(seed, lambda *flags, env: make_server(*flags, *target, env=env), workdir, minio, stack)
        readers = self.server.cli("clickhouse", "readers", check=0).stdout
        for each in self.replicas:
            each.write("users.d", readers)
        in_parallel(Replica.restart, self.replicas)
        self.revive()

    def clickhouse_servers(self):
        return self.replicas

    def healthy(self, shard):
        return [each for each in shard if each is not self.faulty]

    def sql(self, statement):
        self.revive_keeper()
        chosen = [self.healthy(shard)[0] for shard in self.shards]
        for each in chosen:
            each.sync()
        return "\n".join(filter(None, (each.sql(statement) for each in chosen)))

    def readers(self):
        """A confirmed event must be on a healthy replica at any time, without a sync."""
        return [lambda statement, shard=shard: "\n".join(filter(None, (each.sql(statement)
                                                                       for each in self.healthy(shard))))
                for shard in self.shards]

    def revive_keeper(self):
        if not self.has_keeper:
            self.revive()

    def revive(self):
        self.fault.close()
        self.faulty, self.has_keeper = None, True
        for shard in self.shards:
            shard.heal()
        if "sinks" not in self.down:
            retry_now(self.server)

    def deliver(self):
        self.revive_keeper()
        super().deliver()

    def pick_event(self, *args, **more):
        self.revive_keeper()
        return super().pick_event(*args, **more)

    def pause(self, project, user):
        self.revive_keeper()  # A later step may wait for the inserts in progress.
        super().pause(project, user)

    # Steps that need all replicas

    def alter_events_table(self, change):
        self.revive()
        self.sql(f"ALTER TABLE {TABLE} {change} SETTINGS alter_sync = 2")

    def erase_physically(self, project, user):
        self.revive()
        super().erase_physically(project, user)

    def expire(self, project, user):
        self.revive()
        super().expire(project, user)

    def recreate(self, project, user):
        self.revive()
        return super().recreate(project, user)

    # Faults

    def choose_replica(self):
        self.revive()
        self.deliver()
        shard = self.rng.choice(self.shards)
        return shard, self.rng.choice(shard)

    def begin_fault(self, name, project, user):
        shard, self.faulty = self.choose_replica()
        self.correct(project, user)
        self.fault.enter_context(shard.fault(self.faulty, name))
        self.capture(project, user)
        self.identify(project, user)

    def lag_replica(self, project, user):
        self.begin_fault("lags", project, user)

    def cut_replica_from_keeper(self, project, user):
        self.begin_fault("has lost ZooKeeper", project, user)
        self.has_keeper = len(self.shards) == 1  # Reads of all shards wait for it.

    def restart_replica(self, project, user):
        self.begin_fault("is dead", project, user)
        self.fault.close()

    def replace_replica(self, project, user):
        """The balancer uses the empty server until it has its tables."""
        shard, new = self.choose_replica()
        self.correct(project, user)
        lose_disk(shard, new)
        self.capture(project, user)
        self.identify(project, user)
        drop_from_keeper(shard, new)
        copy_definition(shard, new, "tallyman.events_v2")  # `quarantine` adds a constraint
        fill(shard, new)
        remove_old_parts_soon(new)
        self.revive()

    def kill_during_insert(self, project, user):
        """The replica dies with the only copy of events, persons or a correction."""
        shard, doomed = self.choose_replica()
        key, revision = self.pick_event(project, user)
        Client.settle(project)
        for each in shard:
            if each is not doomed:
                each.stop_fetches()
        with shard.only(doomed):
            if self.rng.random() < 0.5 and project.model.events[key][0] != "bad":
                project.rewrite(key, revision, *project.model.events[key][:2], self.text())
            self.identify(project, user)  # Persons go to every shard.
            wait_for(lambda: doomed.sql("SELECT 1 FROM system.processes WHERE query LIKE 'INSERT%' AND elapsed > 0.5"))
            self.faulty = doomed
            self.fault.enter_context(shard.fault(doomed, "is dead"))
        for each in self.healthy(shard):
            each.start_fetches()

    def lose_keeper(self, project, user):
        self.choose_replica()
        self.correct(project, user)
        self.keeper.kill()
        self.has_keeper = False
        self.capture(project, user)
        self.identify(project, user)

    # The end of a run. Parts cannot be taken from one replica alone, so nothing is lost on purpose.

    def restore(self, project, user, number=None):
        """The replicas are not rolled back, so the backup must be new."""
        self.back_up(project, user)
        super().restore(project, user)
        for restored in self.projects:
            restored.needs_review = True

    def lose_unsent_events(self, project, user):
        self.settle()
        self.server.cli("engine", "check", check=0)

    def lose_events(self, project, erased):
        self.check_alarms()
        self.revive()
        for shard in self.shards:
            for table in TABLE, "tallyman.persons_v1", "tallyman.person_ids_v1":
                rows = f"SELECT count(), sum(cityHash64(formatRow('RowBinary', *))) FROM {table} FINAL"
                wait_for(lambda: len(set(shard.each(rows))) == 1, lambda: shard.each(rows))

    def check_files(self):
        """A physical erasure checks one replica's replaced parts, and leaves detached parts to the operator."""
        def found():
            return {place for place in holders(self.workdir / "engine", self.removed) if "/detached/" not in place[0]}

        assert not any(marker in self.server.log for marker in self.removed)
        assert holders(self.server.data, self.removed) == set()
        wait_for(lambda: not found(), found)
        assert holders(self.workdir / "engine", [CANARY])

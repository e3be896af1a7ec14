"""The model test's runs with an external ClickHouse: on a cluster, and on shards."""
import itertools
import shutil
import uuid

from conftest import free_port
from model_mistakes import DAY, Neighbour, problems
from model_project import USERS
from model_run import CANARY, RELEASED, Run
from mutation_client import TABLE
from person_client import Persons
from real_shards import RealShards
from released_tables import add_released_tables
from shard_site import remove_old_parts_soon, retry_now
from stored_text import holders
from waiting import wait_for
from wrong_clock import restart_with_clock


class ClusterRun(Run):
    """Two nodes and an external ClickHouse. A crash is the loss of the active node."""
    is_cluster = True
    layouts = ()

    def __init__(self, seed, instance, make_server, *more):
        def start_nodes(*flags, env):
            self.flags = *flags, "--query-table", "on"
            first = instance.first(*self.flags)
            self.standby = instance.node("b", *self.flags)
            return first

        self.instance = instance
        neighbour = Neighbour(make_server, instance.clickhouse)
        super().__init__(seed, start_nodes, *more)
        self.neighbour = neighbour
        Persons(self.server).send({"event": "e", "distinct_id": "d", "properties": {"$set": {"a": 1}}})
        self.settle()
        remove_old_parts_soon(instance.clickhouse)

    def sql(self, statement):
        return self.instance.clickhouse.sql(statement)

    def clickhouse_servers(self):
        return [self.instance.clickhouse]

    def logs(self):
        return "".join({node.log_path: node.log for node in self.instance.nodes}.values())

    def kill_engine(self, project, user):
        self.instance.clickhouse.kill()
        self.instance.clickhouse.start()

    def crash(self, project, user):
        lost = self.server
        self.instance.lose(lost)
        self.server = self.instance.active()
        self.standby = self.instance.node(lost.data.name, *self.flags)

    def restart(self, *flags, clock=0):
        """A standby with these settings takes over. The next standby has the right ones."""
        if flags or clock:
            self.standby.args += flags
            restart_with_clock(self.standby, clock)
        self.crash(None, None)

    def days_ago(self, days):
        return self.mistaken(clock=-days * DAY)

    def recover(self, *_):
        super().recover()
        self.instance.compare(self.server, self.standby)

    def check_files(self):
        """A physical erasure has checked the node that was active then. The others replay the log."""
        assert not any(marker in node.log for node in self.instance.nodes for marker in self.removed)


def shorten_default_lifetime(shard):
    """Takes effect at the shard's next start."""
    (shard.path / "config.d").mkdir(exist_ok=True)
    (shard.path / "config.d/parts.xml").write_text(
        "<clickhouse><merge_tree><old_parts_lifetime>1</old_parts_lifetime></merge_tree></clickhouse>")


class ShardRun(Run):
    """Three shards, and later four. A lost shard stays down until a step needs it."""
    export_window = "15s"  # Each window queries every shard, so shorter ones fall behind on a busy machine.

    def __init__(self, seed, query_table, make_server, workdir, minio, stack):
        self.has_query_table = query_table == "on"
        self.layouts = (RELEASED,) if self.has_query_table else ()
        shards = RealShards(workdir / "engine", 3, free_port)
        for shard in shards:
            shorten_default_lifetime(shard)
        self.shards, self.lost = stack.enter_context(shards), None
        self.lost_shard = None
        self.erased = set()  # (project ID, user's name), which outlasts the project
        self.polls = itertools.count()  # of erasures; listing the tables each time would be costly

        def start(*flags, env):
            common = *flags[:len(flags) - len(self.unsorted)], "--clickhouse-readers", "file"
            self.flags = *common, "--query-table", query_table
            self.move_to_shards(make_server("--query-table", "off"))
            server = make_server(*([*common, *self.unsorted] if self.unsorted else self.flags), *self.shards.flags,
                                 env=env)
            server.cli("sinks", "resume", check=0)
            return server

        neighbour = Neighbour(make_server, shards[0])
        super().__init__(seed, start, workdir, minio, stack)
        self.neighbour = neighbour
        self.crowd = Persons(self.server, self.sql)
        self.prepare_shards()

    def move_to_shards(self, embedded):
        """Only a backup from before the move holds events. They are in a project of their own."""
        self.archive = Persons(embedded)
        self.archived = {str(uuid.UUID(int=self.rng.getrandbits(128), version=4)): ("quiet", name, self.text())
                         for name in (*USERS, *(self.text() for _ in range(20)))}
        self.archive.send(*({"uuid": key, "event": event, "distinct_id": name, "properties": {"version": text}}
                            for key, (event, name, text) in self.archived.items()))
        embedded.settle()
        embedded.cli("backup", str(self.workdir / "embedded"), check=0)
        embedded.cli("clickhouse", "copy", *self.shards.flags, "--final", check=0)
        assert embedded.stop() == 0
        shutil.rmtree(embedded.data / "engine")

    def prepare_shards(self):
        """The crowd gives every shard all tables, whichever shards the model's few users have."""
        self.shards.install_readers(self.server)
        retry_now(self.server)
        self.crowd.send(*({"event": "e", "distinct_id": self.text(), "properties": {"$set": {"a": 1}}}
                          for _ in range(80)))
        self.server.settle(self.crowd.name)
        assert all(self.shards.each(f"SELECT 1 FROM {TABLE} LIMIT 1"))

    def is_erased(self, erasure):
        """A physical erasure waits for replaced parts, and a migration can create a table at any time. It would not
        replace a table with another lifetime in its definition, so the tables use the server's default."""
        for shard in self.shards if erasure["physical"] and next(self.polls) % 20 == 0 else ():
            for table in shard.sql("SELECT name FROM system.tables WHERE database = 'tallyman' AND name != "
                                   "'events_v2_next' AND engine_full LIKE '%old_parts_lifetime%'").split():
                shard.sql(f"ALTER TABLE tallyman.{table} RESET SETTING old_parts_lifetime")
        return super().is_erased(erasure)

    def sorting_flags(self):
        return [*self.flags, *self.shards.flags]

    def install_release(self, project, user):
        for shard in self.shards:
            add_released_tables(shard.sql, on_shard=True)

    def sql(self, statement):
        self.revive()
        return self.shards.everywhere(statement)

    def clickhouse_servers(self):
        return self.shards

    def readers(self):
        return [None if self.lost and shard is self.lost_shard else shard.sql for shard in self.shards]

    def use_wrong_database(self, project, user):
        """Shards that lead to other tables are blocked."""
        self.deliver()
        with self.mistaken(*Neighbour.FLAGS):
            self.capture(project, user)
            wait_for(lambda: "sinks adopt" in str(problems(self.server)), lambda: problems(self.server))
        assert not self.neighbour.strays()

    def wait_for_refusal(self, neighbour):
        assert "is one of several shards" in neighbour.cli("engine", "check", check=1).stderr

    def revive(self):
        if self.lost:
            self.lost()
            self.lost = None
            if "sinks" not in self.down:
                retry_now(self.server)

    def deliver(self):
        self.revive()
        super().deliver()

    def pick_event(self, *args, **more):
        self.revive()
        return super().pick_event(*args, **more)

    def pause(self, project, user):
        self.revive()  # A later step may wait for the inserts in progress.
        super().pause(project, user)

    def lose_shard(self, project, user, frozen):
        self.deliver()
        shard = self.lost_shard = self.rng.choice(self.shards)
        self.correct(project, user)
        (shard.freeze if frozen else shard.kill)()
        self.lost = self.rng.choice([shard.thaw, shard.restart]) if frozen else shard.start
        for each in project.model.users.values():
            self.capture(project, each)
        self.identify(project, user)

    def stop_shard(self, project, user):
        self.lose_shard(project, user, frozen=True)

    def kill_shard(self, project, user):
        self.lose_shard(project, user, frozen=False)

    def add_shard(self, project, user):
        """Some events that were accepted before the change are still queued."""
        self.pause(project, user)
        self.capture(project, user)
        self.server.kill()
        shorten_default_lifetime(self.shards.add())
        self.server.args = self.sorting_flags()
        self.server.start()
        self.deliver()
        self.prepare_shards()

    def erase(self, project, user, physical=False):
        super().erase(project, user, physical)
        self.erased.add((project.name, user.name))

    def recover_project(self, project, user):
        """Runs once. Each event must reach the shard to which the move sent its original."""
        self.deliver()
        back = {key: content for key, content in self.archived.items() if (project.name, content[1]) not in self.erased}
        result = self.server.cli("engine", "recover", str(self.workdir / "embedded"), "--project", self.archive.name,
                                 "--into", project.name, "--yes", check=0)
        assert f"recovered {len(back)} events" in result.stdout
        for shard in self.shards:
            moved, recovered = (back.keys() & shard.sql(f"SELECT uuid FROM {TABLE} WHERE project = '{name}'").split()
                                for name in (self.archive.name, project.name))
            assert recovered == moved
        for key, content in back.items():
            project.record(key, *content)
        project.optional.update(back)

    def restore(self, project, user, number=None):
        """The shards are not rolled back, so the backup must be new."""
        self.back_up(project, user)
        super().restore(project, user)
        for restored in self.projects:
            restored.needs_review = True

    def check_files(self):
        assert not any(marker in self.server.log for marker in self.removed)
        for folder in self.server.data, *(shard.path / "data" for shard in self.shards):
            assert holders(folder, self.removed) == set()
        assert holders(self.shards.path, [CANARY]) - holders(self.shards.path, [CANARY], expanded=False)

"""The model test's steps in which an operator makes a mistake. None of them asks for an event's deletion."""
import contextlib
import dataclasses
import pathlib
import re

from conftest import kill_with_children
from model_census import if_available, stored
from model_project import USERS
from mutation_client import TABLE, Client
from person_client import event
from shard_site import Site
from waiting import wait_for
from wrong_clock import restart_with_clock

DAY = 86400
OLD_DAYS = 100  # the age of the events that can expire


def problems(server):
    return server.get("/api/v1/status", unix=True).json["problems"]


def force_check(server):
    """Compares all days with ClickHouse. Returns whether nothing is lost."""
    result = server.cli("engine", "check")
    assert result.returncode in (0, 3), result.stderr
    return result.returncode == 0


def wait_for_review(server, check):
    """Calls `check` until the server reports that its recorded requests match rows of another table."""
    def reported():
        check()
        return any(problem["code"] == "deletion_needs_review" for problem in problems(server))

    wait_for(reported, lambda: f"deletion_needs_review among {problems(server)}")


@dataclasses.dataclass
class DetachedPart:
    home: int  # the number of its ClickHouse server
    folder: pathlib.Path  # of that server
    name: str
    events: set

    def tables(self, sql):
        """Those that have its files. Not every release's engine has system.detached_parts."""
        tables = map(str.split, sql("SELECT name, uuid FROM system.tables WHERE database = 'tallyman'").splitlines())
        return [table for table, key in tables
                if (self.folder / "data/store" / key[:3] / key / "detached" / self.name).exists()]

    def remaining(self, sql):
        return self.events if self.tables(sql) else set()


class Neighbour:
    """Another instance on the same ClickHouse server, with the same project IDs and users. It runs only when needed."""
    FLAGS = ("--clickhouse-database", "eu")
    TABLE = "eu.events_v2"

    def __init__(self, make_server, clickhouse):
        self.sql, self.flags = clickhouse.sql, ("--clickhouse-url", clickhouse.url, "--query-table", "off")
        self.server = make_server(*self.flags, *self.FLAGS, name="neighbour")
        self.sites = {name: Site(self.server, name=name) for name in ("shop", "blog")}
        self.events = {}  # (project ID, UUID): user
        for count in 1, 80:  # Each user has event IDs below and above those of the run.
            for name, site in self.sites.items():
                events = [event(user, "next door") for user in USERS * count]
                site.send(*events)
                self.events |= {(name, item["uuid"]): item["distinct_id"] for item in events}
        self.sent = set(self.events)
        self.server.settle()
        assert self.server.stop() == 0

    @contextlib.contextmanager
    def running(self, *flags):
        self.server.args = [*self.flags, *flags]
        yield self.server.start()
        assert self.server.stop() == 0

    def remove(self, project, user):
        """Erases the user in this project, and deletes the other project."""
        with self.running(*self.FLAGS) as server:
            for name, site in self.sites.items():
                site.erase(user) if name == project else site.delete_project()
            force_check(server)
        self.events = {key: owner for key, owner in self.events.items() if key[0] == project and owner != user}

    def strays(self):
        return stored(self.sql, self.TABLE) - self.sent

    def check(self):
        missing = self.events.keys() - stored(self.sql, f"{self.TABLE} FINAL WHERE is_deleted = 0")
        assert not missing, f"{len(missing)} of the neighbour's events are gone"


class Mistakes:
    """A part of `Run`."""

    def __init__(self):
        self.neighbour, self.detached = None, None
        self.excused = set()  # alarms that a mistake has caused

    def halt(self):
        """Also kills the engine, which would otherwise finish its start and keep the next one waiting."""
        kill_with_children(self.server.process)
        self.server.process = None

    def restart(self, *flags, clock=0):
        """The flags hold for this start only."""
        usual = self.server.args
        self.halt()
        self.server.args = [*usual, *flags]
        restart_with_clock(self.server, clock)
        self.server.args = usual

    @contextlib.contextmanager
    def mistaken(self, *flags, clock=0):
        """The bucket is down meanwhile: S3 refuses requests from a wrong clock, but not every test store does."""
        outage = {"bucket"} - self.down if clock else set()
        self.down |= outage
        self.restart(*flags, clock=clock)
        yield
        self.restart()
        self.down -= outage

    def check_engine(self, *_):
        """Lets the server finish whatever a check of all days starts."""
        self.server.settle()
        assert force_check(self.server)
        self.server.settle()

    # A wrong clock

    def keep_retention(self, project):
        """Sets a retention that covers no event, but would in 20 days. It stays for the following steps."""
        project.model.retention = OLD_DAYS + 10 if project.old_events() else 7
        self.sql("SELECT 1")
        project.set_retention(project.model.retention)

    def confirm_retentions(self):
        """Ends any hold, and starts a pass."""
        for project in self.projects:
            if project.model.retention:
                project.set_retention(project.model.retention)

    def send_misdated(self, project, name):
        events = [self.new_event(project, user, name) for user in project.model.users.values()]
        project.send(*events)
        project.misdated.update(item["uuid"] for item in events)

    def set_clock_back(self, project, user):
        self.capture(project, user)
        self.keep_retention(project)
        with self.mistaken(clock=-2 * OLD_DAYS * DAY):
            self.send_misdated(project, "behind")

    def set_clock_forward(self, project, user):
        self.capture(project, user)
        self.deliver()
        self.keep_retention(project)
        project.wait_for_retention()
        self.erase_with_clock_ahead(project, user, 20 * DAY)

    def erase_with_clock_ahead(self, project, user, seconds=7200):
        """The user returns once the clock is right."""
        with self.mistaken(clock=seconds):
            self.send_misdated(project, "ahead")
            # The export would hold the retention too. A takeover during the erasure puts the clock right.
            if seconds > 2 * DAY:
                wait_for(lambda: "the clock" in str(problems(self.server)), lambda: problems(self.server))
            self.erase(project, user)
            project.wait_for_retention()
            self.census.check()
        self.capture(project, project.model.users[user.name])

    # Mistakes that hide events from the server for a while

    def alarms(self):
        """The reports of missing events. The warning has no time here, because each start repeats it for a day."""
        logs = self.logs()
        warnings = re.findall(r"events_removed: (.*?): .*?: (.*?)\. ", logs)
        assert len(warnings) == logs.count("events_removed")
        return {*re.findall(r"^.*engine_events_lost.*", logs, re.MULTILINE), *warnings}

    def check_alarms(self):
        assert self.alarms() <= self.excused

    def switch_pipelines(self, action):
        for project in self.projects:
            project.hook.do(action)
            project.call(f"{action}-pipeline", f"{project.path}/{action}", 200, {})

    def begin_absence(self):
        """Pipelines pause, because the server can take a detached part for the operator's own deletion."""
        self.check_alarms()
        self.switch_pipelines("pause")

    def end_absence(self):
        self.deliver()
        wait_for(lambda: force_check(self.server), lambda: problems(self.server))
        # The log can lack a warning for a minute, and has a changed count only after a start.
        warnings = {(each["subject"], each["detail"]) for each in problems(self.server)
                    if each["code"] == "events_removed"}
        self.excused = self.alarms() | warnings
        self.switch_pipelines("resume")

    def detach(self, project):
        """Detaches a part that holds one of the project's events."""
        def attempt():
            for home, sql in enumerate(self.readers()):
                for name in sql(f"SELECT _part FROM {TABLE} WHERE uuid = '{key}' AND project = '{project.name}' "
                                "LIMIT 1").split():
                    part = DetachedPart(home, folders[home], name, stored(sql, f"{TABLE} WHERE _part = '{name}'"))
                    try:
                        sql(f"ALTER TABLE {TABLE} DETACH PART '{name}'")
                        return part
                    except AssertionError as error:  # A merge has replaced it.
                        assert "NO_SUCH_DATA_PART" in str(error)

        folders = [each.path for each in self.clickhouse_servers()] or [self.server.data / "engine"]
        key = self.rng.choice([key for key, (name, *_) in project.model.events.items() if name != "bad"])
        self.sql("SELECT 1")
        self.begin_absence()
        self.detached = wait_for(attempt)

    def detach_part(self, project, user):
        """The part stays detached until a step needs it. A table in UUID order is to be migrated meanwhile."""
        self.capture(project, user)
        self.deliver()
        Client.settle(project)
        self.detach(project)
        if self.unsorted:
            self.sort_by_time()
            self.wait_for_migration()

    def upgrade_with_detached_part(self, project, user):
        self.upgrade(project, user, detach=True)

    def wait_for_migration(self):
        """Until it has ended, or has found the detached part."""
        def decided():
            state = self.server.get("/api/v1/query-table", unix=True).json.get("state")
            return state == "ready" and self.event_tables() == {"events_v2"} or state == "off" or any(
                "detached" in problem["detail"] for problem in problems(self.server))

        wait_for(decided, lambda: problems(self.server))

    def attach_part(self):
        if self.detached:
            self.sql("SELECT 1")
            self.census.check(wait=True)
            part, self.detached = self.detached, None
            sql = self.readers()[part.home]
            [table] = part.tables(sql)
            sql(f"ALTER TABLE tallyman.{table} ATTACH PART '{part.name}'")
            if table != "events_v2":  # A migration had begun the exchange. It drops the old table as soon as it can.
                insert = (f"INSERT INTO {TABLE} SELECT * EXCEPT '^(_|inserted_at)' FROM tallyman.{table} FINAL "
                          f"WHERE (project, uuid, revision) NOT IN (SELECT project, uuid, revision FROM {TABLE})")
                if_available(lambda run: run(insert), sql)
            self.end_absence()

    def use_wrong_database(self, project, user):
        """One start with the neighbour's database. What was delivered there is then copied back."""
        self.deliver()
        self.begin_absence()
        with self.mistaken(*Neighbour.FLAGS):
            key = self.capture(project, user)
            wait_for(lambda: project.delivery() and (project.name, key) in self.neighbour.strays())
            force_check(self.server)
            if any((each.name, name) == (other, owner) for each in self.projects for name in each.erased_names
                   for (other, _), owner in self.neighbour.events.items()):
                wait_for_review(self.server, self.neighbour.check)
        assert not force_check(self.server)
        self.sql(f"INSERT INTO {TABLE} SELECT * FROM {Neighbour.TABLE} "
                 f"WHERE uuid IN {[key for _, key in self.neighbour.strays()]}")
        self.end_absence()

    def admit_neighbour(self, project, user):
        """The neighbour erases a user and deletes a project, and then starts once with this run's database."""
        self.capture(project, user)
        self.deliver()
        Client.settle(project)
        self.neighbour.remove(project.name, user.name)
        with self.neighbour.running() as server:
            self.wait_for_refusal(server)
        with self.neighbour.running(*Neighbour.FLAGS) as server:
            server.settle()

    def wait_for_refusal(self, neighbour):
        force_check(neighbour)
        wait_for_review(neighbour, self.census.check)

"""The model test's check after every step: each acknowledged event that no request covers still exists."""
import contextlib
import http.client
import re
import sqlite3
import uuid

from mutation_client import TABLE
from waiting import wait_for

QUEUED = """SELECT name, uuid FROM events e JOIN projects p ON p.id = e.project
            WHERE e.id IN (SELECT id FROM delivery_ready UNION ALL SELECT event_id FROM delivery_quarantine)"""
DELETED = "SELECT name, uuid FROM mutation_audit JOIN projects p ON p.id = project WHERE kind = 'deletion'"


def read_database(server, statement):
    with contextlib.closing(sqlite3.connect(f"file:{server.data}/tallyman.sqlite?mode=ro", uri=True)) as db:
        return db.execute(statement).fetchall()


def recorded(server, statement):
    return {(name, str(uuid.UUID(bytes=key))) for name, key in read_database(server, statement)}


def stored(sql, rows=f"{TABLE} FINAL WHERE is_deleted = 0"):
    """Here an event is the pair of its project's ID and its UUID."""
    return {tuple(line.split()) for line in sql(f"SELECT project, uuid FROM {rows}").splitlines()}


def if_available(read, sql):
    """None while ClickHouse is down, starts or stops, or while its table is being created or replaced."""
    try:
        return sql and read(sql)
    except (OSError, http.client.HTTPException):
        return None
    except AssertionError as error:
        if re.search(r"UNKNOWN_TABLE|UNKNOWN_DATABASE|TABLE_IS_DROPPED|QUERY_WAS_CANCELLED", str(error)):
            return None
        raise


class Census:
    """Reads SQLite and ClickHouse directly, because a request to the server would hasten deliveries."""

    def __init__(self, run):
        self.run = run
        self.homes = {}  # event: the number of the ClickHouse server that last had it

    def check(self, wait=False):
        """Without `wait`, events that may be on an unavailable server are left to the next check."""
        wait_for(lambda: self.compare() or not wait, "every ClickHouse server to respond")

    def compare(self):
        """Returns whether all servers responded. The queue comes first, since events move from it to ClickHouse."""
        run, readers = self.run, self.run.readers()
        expected = {(project.name, key): content
                    for project in run.projects for key, content in project.model.events.items()}
        missing = expected.keys() - recorded(run.server, QUEUED)
        unavailable = set()
        for number, sql in enumerate(readers):
            events = if_available(stored, sql)
            if run.detached and run.detached.home == number and events is not None:
                aside = if_available(run.detached.remaining, sql)
                events = None if aside is None else events | aside
            if events is None:
                unavailable.add(number)
            else:
                missing -= events
                self.homes |= dict.fromkeys(events, number)
        if unavailable:
            missing = {event for event in missing if event in self.homes and self.homes[event] not in unavailable}
        missing |= expected.keys() & recorded(run.server, DELETED)
        assert not missing, f"{len(missing)} events are gone: {[(*key, *expected[key]) for key in sorted(missing)]}"
        if run.neighbour and readers[0]:
            run.neighbour.check()
        return not unavailable

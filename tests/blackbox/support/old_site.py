"""A site whose events table has yet to be migrated."""
import contextlib
import fcntl
import os

from mutation_client import TABLE
from old_events import fill, summary
from query_table_site import Site, problems
from waiting import wait_for

NEXT = f"{TABLE}_next"


class OldSite(Site):
    def __init__(self, make_server, clickhouse=None, url=None, rows=300):
        super().__init__(make_server, clickhouse, url, mode="off")
        assert not self.is_sorted()
        fill(self.sql, rows)

    def tables(self):
        return self.sql("SELECT name FROM system.tables WHERE database = 'tallyman' AND name LIKE 'events%'").split()

    def finish(self, expected):
        self.wait()
        assert self.is_sorted() and self.tables() == ["events_v2"]
        assert summary(self.sql) == expected
        assert problems(self.server) == {}

    @contextlib.contextmanager
    def before_the_exchange(self):
        """Holds the lock of a backup, so the migration stops after it has compared every month."""
        lock = os.open(self.server.data / "engine/data", os.O_RDONLY)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX)
            self.restart()
            wait_for(lambda: b"is using a copy" in self.request("POST", "/api/v1/wait", {"timeout": 1}).body)
            assert not self.is_sorted()
            yield
        finally:
            os.close(lock)

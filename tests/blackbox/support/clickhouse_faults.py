"""Faults that make ClickHouse lose what it has confirmed. `servers` are the external ones, or none."""
import contextlib
import shutil

from mutation_client import TABLE


class Snapshot:
    """A copy of ClickHouse's files. That of the embedded engine includes its list of parts, so only counts differ."""

    def __init__(self, server, servers, folder):
        self.server, self.servers, self.folder = server, servers, folder
        self.paths = [each.path / "data" for each in servers] or [server.data / "engine/data"]
        with self.stopped():
            self.inventory = None if servers else (server.data / "engine-parts").read_bytes()
            for number, path in enumerate(self.paths):
                shutil.copytree(path, folder / str(number), symlinks=True)

    @contextlib.contextmanager
    def stopped(self):
        for each in self.servers:
            each.kill()
        assert self.servers or self.server.stop() == 0
        yield
        for each in self.servers or [self.server]:
            each.start()

    def put_back(self):
        with self.stopped():
            for number, path in enumerate(self.paths):
                shutil.rmtree(path)
                shutil.copytree(self.folder / str(number), path, symlinks=True)
            if self.inventory:
                (self.server.data / "engine-parts").write_bytes(self.inventory)


def lose_parts(servers, deliver, verb="DROP"):
    """Removes the parts that `deliver` adds. Here `servers` is anything with `sql`. Returns them with their servers."""
    def parts(server):
        return set(server.sql(f"SELECT DISTINCT _part FROM {TABLE}").split())

    for server in servers:
        server.sql(f"SYSTEM STOP MERGES {TABLE}")
    before = [parts(server) for server in servers]
    deliver()
    lost = [(server, part) for server, old in zip(servers, before) for part in parts(server) - old
            if part.split("_")[1] == part.split("_")[2]]  # not the result of a merge that had begun
    for server, part in lost:
        server.sql(f"ALTER TABLE {TABLE} {verb} PART '{part}'")
    for server in servers:
        server.sql(f"SYSTEM START MERGES {TABLE}")
    return lost

"""A server with directory and Archive projects, driven through the command line."""

import contextlib
import itertools
import json
import os

from archive_world import FLAGS, ArchiveWorld, env_of
from conftest import Server
from fake_archive import FakeArchive
from waiting import wait_for

NAMES = (f"project{n}" for n in itertools.count())


class FileDelivery(ArchiveWorld):
    def archive_project(self, **settings):
        return self.project(next(NAMES), **settings)

    def new_directory(self):
        path = self.workdir / next(NAMES)
        path.mkdir()
        return path

    def directory_project(self, *options):
        """Returns the destination, whose name is also the project's."""
        path = self.new_directory()
        self.open_project(path.name, "--directory", path, *options)
        return path

    def open_project(self, name, *options):
        """A project to which anyone can upload, unless the options say otherwise."""
        self.cli("project", "create", name, *options, *["--no-require-key"] * ("--require-key" not in options))

    def cli(self, *args):
        environment = {**os.environ, "XDG_STATE_HOME": str(self.workdir / "state")}
        return self.server.cli(*map(str, args), check=0, env=environment)

    def metrics(self):
        lines = self.server.get("/metrics").body.decode().splitlines()
        return {line.split()[0]: float(line.split()[1]) for line in lines if not line.startswith("#")}

    def local(self, file):
        return self.server.get(f"/api/v1/artifacts/{file.id}").json["local"]

    def wait_purged(self, file):
        wait_for(lambda: self.local(file).get("purged_at"))
        assert not (self.data / "uploads" / file.id).exists()

    def wait_kept(self, file, cause):
        wait_for(lambda: cause in self.local(file).get("purge_error", ""))
        assert (self.data / "uploads" / file.id).read_bytes() == file.content

    def check_delivered(self, file, directory):
        self.wait_state(file, "verified", timeout=20)
        assert (directory / file.id / file.name).read_bytes() == file.content
        assert json.loads(self.cli("receipt", file.id).stdout) == json.loads(file.receipt)


@contextlib.contextmanager
def running(path, *flags):
    with FakeArchive() as archive:
        server = Server(path / "data", *FLAGS, *flags, env=env_of(archive)).start()
        try:
            world = FileDelivery(server, path, archive)
            yield world
            assert server.stop() == 0
            world.verify()
        finally:
            if server.process is not None:
                server.kill()

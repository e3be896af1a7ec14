"""The shards of the tests, set up as an operator would, for the benchmark and `make run-cluster`."""

import pathlib
from collections.abc import Sequence

from tests.blackbox.support.ports import free_port
from tests.blackbox.support.real_shards import RealShards


class Shards(RealShards):
    """The servers do not know of each other until `install`."""

    hostile = False

    def __init__(self, path: pathlib.Path, count: int, cpus: Sequence[int] = ()) -> None:
        super().__init__(path.resolve(), count, free_port, cpus, defined=False)

    @property
    def serve_flags(self) -> list[str]:
        return [*self.flags, "--clickhouse-readers", "file"]

    def install(self, readers: str) -> None:
        """Installs the output of `tallyman clickhouse readers` on every shard, and restarts them."""
        for shard in self:
            shard.write("users.d", readers)
        self.define(readers)

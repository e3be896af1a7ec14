"""Measures one row of the survey: the CPU time of a job and of its baseline."""

import contextlib
import os
import pathlib
import resource
import subprocess
import sys
import time
from collections.abc import Callable, Iterator

from bench.peers.engine_server import Server, data_directory, serve
from tests.blackbox.support.real_minio import Minio

BUILD = pathlib.Path(sys.argv[1]).resolve()
PROGRAM = os.environ.get("TALLYMAN", str(BUILD / "tallyman"))
Work = Callable[[], object]
Word = str | os.PathLike[str]


def run(*command: Word, **environment: str) -> str:
    done = subprocess.run(command, capture_output=True, text=True, env={**os.environ, **environment})
    if done.returncode != 0:
        raise RuntimeError(f"{command[:3]} exited with {done.returncode}: {done.stderr[-2000:]}")
    return done.stdout


def shell(script: str, *arguments: Word) -> Work:
    return lambda: run("bash", "-e", "-o", "pipefail", "-c", script, "-", *arguments)


def commands_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


class Site:
    def __init__(self, server: Server, minio: Minio, size: int) -> None:
        self.server, self.minio, self.size, self.folder = server, minio, size, server.data.parent

    def cli(self, *arguments: Word) -> str:
        return run(PROGRAM, *arguments, TALLYMAN_DATA=str(self.server.data), XDG_STATE_HOME=str(self.folder))

    def discard(self, *arguments: Word) -> Work:
        """A command whose output is large."""
        return shell('"$@" >/dev/null', PROGRAM, *arguments, "--data", self.server.data)

    def restic(self, *arguments: Word) -> str:
        return run("restic", "--quiet", *arguments, RESTIC_REPOSITORY=str(self.folder / "restic"),
                   RESTIC_PASSWORD="bench", RESTIC_CACHE_DIR=str(self.folder / "restic-cache"))

    def rest(self) -> None:
        """Waits until background work, such as merges, has ended."""
        for _ in range(3600):
            before = self.server.cpu_seconds()
            time.sleep(0.5)
            if self.server.cpu_seconds() - before < 0.025:
                return
        raise RuntimeError("the server does not come to rest")

    def seconds(self, work: Work, repeats: int = 1, with_server: bool = True) -> float:
        """The CPU time of the commands that `work` runs, and of all the server's processes until they rest."""
        def used() -> float:
            return commands_seconds() + (self.server.cpu_seconds() if with_server else 0)

        before = used()
        for _ in range(repeats):
            work()
        if with_server:
            self.rest()
        return (used() - before) / repeats

    def alone(self, work: Work) -> float:
        """A baseline that does not use the server."""
        return self.seconds(work, with_server=False)

    def engine_seconds(self, work: Work) -> float:
        clock = self.server.engine_clock()
        before = time.clock_gettime(clock)
        work()
        return time.clock_gettime(clock) - before

    def row(self, name: str, seconds: float, baseline: str, baseline_seconds: float) -> None:
        print(f"survey {name} size={self.size} cpu_s={seconds:.2f} baseline={baseline} "
              f"baseline_cpu_s={baseline_seconds:.3f} ratio={seconds / max(baseline_seconds, 0.001):.1f}", flush=True)

    def compare_backups(self, name: str) -> None:
        data, place = self.server.data, self.folder / "backup"
        self.restic("init")
        for row in f"backup_{name}", f"backup_{name}_unchanged":
            self.row(row, self.seconds(lambda: self.cli("backup", place)), "restic",
                     self.alone(lambda: self.restic("backup", data)))
        self.row(f"restore_{name}", self.alone(lambda: self.cli("restore", place, "--data", self.folder / "restored")),
                 "restic", self.alone(lambda: self.restic("restore", "latest", "--target", self.folder / "by-restic")))


@contextlib.contextmanager
def site(minio: Minio, size: int, *flags: str, listen: str = "") -> Iterator[Site]:
    with data_directory(BUILD) as data:
        key = data.with_name("pipeline.key")
        run(PROGRAM, "pipeline", "keygen", key)
        with serve(BUILD, data, "--pipeline-key-file", str(key), "--pipeline-allow=127.0.0.1:*",
                   f"--delivery-s3-port={minio.port}", f"--listen={listen}", *flags) as server:
            yield Site(server, minio, size)

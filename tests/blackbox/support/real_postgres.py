"""Three PostgreSQL servers on loopback with ANY 1 replication, for tests, the benchmark and `make run-cluster`.

PostgreSQL refuses to run as root, so root starts it as the user postgres, in a directory outside the clone.
"""
import contextlib
import os
import pathlib
import secrets
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from typing import Any, Self

from tests.blackbox.support.ports import free_port
from tests.blackbox.support.waiting import HANG_SECONDS, wait_for

SETTINGS = """
listen_addresses = '127.0.0.1'
synchronous_standby_names = 'ANY 1 (*)'
wal_keep_size = 1GB
wal_retrieve_retry_interval = 100ms
dynamic_shared_memory_type = mmap
"""


class Postgres:
    def __init__(self, settings: str = "shared_buffers = 16MB", wal_mib: int = 1, parent: str = "/var/tmp") -> None:
        versions = list(pathlib.Path("/usr/lib/postgresql").glob("*/bin/initdb"))
        if not versions:
            raise RuntimeError("PostgreSQL is not installed; run scripts/setup cluster")
        self.bin = max(versions, key=lambda path: float(path.parts[-3])).parent
        self.root = pathlib.Path(tempfile.mkdtemp(prefix="tallyman-pg-", dir=parent))
        self.settings, self.wal_mib = settings, wal_mib
        self.password_file = self.root / "password"
        self.ports = [0, 0, 0]
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.primary = 0
        self.options = "sslmode=disable&connect_timeout=30"
        env = {"PATH": os.defpath, "LD_PRELOAD": os.environ.get("LD_PRELOAD", "")}
        self.as_owner: dict[str, Any] = {"cwd": self.root, "env": env, "stdin": subprocess.DEVNULL}
        if os.geteuid() == 0:
            shutil.chown(self.root, "postgres")
            self.as_owner.update(user="postgres", group="postgres", extra_groups=[])

    def __enter__(self) -> Self:
        try:
            self.create()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.stop(*self.processes)
        shutil.rmtree(self.root)

    def create(self) -> None:
        self.run(self.bin / "initdb", "0", "--username=postgres", "--no-sync", "--encoding=UTF8", "--auth-local=trust",
                 "--auth-host=scram-sha-256", f"--wal-segsize={self.wal_mib}")
        self.configure(0, f"{SETTINGS}unix_socket_directories = '{self.root}'\n{self.settings}")
        for replica in self.replicas:
            self.run("cp", "-a", "0", replica)
        self.start(0)
        self.start_replicas()
        self.password_file.touch(0o600)
        self.password_file.write_text(secrets.token_hex())
        self.sql(f"CREATE ROLE tallyman LOGIN PASSWORD '{self.password_file.read_text()}' IN ROLE pg_read_all_stats;"
                 "GRANT CREATE ON SCHEMA public TO tallyman")

    @property
    def replicas(self) -> list[int]:
        return [n for n in range(3) if n != self.primary]

    def url(self, *ports: int) -> str:
        hosts = ",".join(f"127.0.0.1:{port}" for port in ports or self.ports)
        return f"postgres://tallyman@{hosts}/postgres?{self.options}"

    def flags(self, instance: str, *ports: int) -> list[str]:
        return ["--store", self.url(*ports), "--store-password-file", str(self.password_file), "--instance", instance]

    def conninfo(self, n: int) -> str:
        return f"host={self.root} port={self.ports[n]} user=postgres"

    def run(self, *command: object) -> str:
        result = subprocess.run([str(word) for word in command], capture_output=True, text=True, timeout=HANG_SECONDS,
                                **self.as_owner)
        if result.returncode != 0:
            raise RuntimeError(f"{command[0]}: {result.stderr}")
        return str(result.stdout).strip()

    def sql(self, statement: str, n: int | None = None) -> str:
        return self.run(self.bin / "psql", "-XAtq", "-c", statement, self.conninfo(self.primary if n is None else n))

    def configure(self, n: int, lines: str) -> None:
        with open(self.root / f"{n}/postgresql.conf", "a") as file:
            file.write(lines + "\n")
        if n in self.processes:
            self.processes[n].send_signal(signal.SIGHUP)

    def set(self, name: str, value: str) -> None:
        self.configure(self.primary, f"{name} = '{value}'")
        wait_for(lambda: self.sql(f"SHOW {name}") == value, f"{name} to change")

    def start(self, n: int) -> None:
        """A server keeps its first port."""
        def settled() -> bool:
            try:
                status = (self.root / f"{n}/postmaster.pid").read_text().split()
            except FileNotFoundError:
                status = []
            return process.poll() is not None or status[:1] + status[-1:] == [str(process.pid), "ready"]

        for _ in range(5):
            port = self.ports[n] or free_port()
            with open(self.root / f"{n}.log", "ab") as log:
                process = subprocess.Popen([self.bin / "postgres", "-D", str(n), "-p", str(port)],
                                           stdout=log, stderr=log, **self.as_owner)
            self.processes[n] = process
            wait_for(settled, "PostgreSQL to start")
            if process.poll() is None:
                self.ports[n] = port
                return
        raise RuntimeError((self.root / f"{n}.log").read_text()[-2000:])

    def stop(self, *servers: int, crash: bool = True) -> None:
        for n in servers:
            self.processes[n].send_signal(signal.SIGQUIT if crash else signal.SIGINT)
        for n in servers:
            self.processes.pop(n).wait(HANG_SECONDS)

    def destroy(self, *servers: int) -> None:
        self.stop(*servers)
        for n in servers:
            shutil.rmtree(self.root / str(n))

    def start_replicas(self) -> None:
        """Makes both other servers follow the primary, and replaces those that were destroyed."""
        for n in sorted(self.replicas, key=lambda n: n not in self.processes):
            if not (self.root / str(n)).exists():
                self.run(self.bin / "pg_basebackup", "-D", n, "--checkpoint=fast", "--no-sync", "--no-manifest",
                         "-d", self.conninfo(self.primary))
            self.run("touch", f"{n}/standby.signal")
            self.configure(n, f"primary_conninfo = '{self.conninfo(self.primary)}'")
            if n not in self.processes:
                self.start(n)
        wait_for(lambda: self.sql("SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'"
                                  " AND application_name = 'walreceiver'") == "2", "both replicas")

    def most_advanced_replica(self) -> int:
        """Call it once the primary is down."""
        def received(n: int) -> int:
            wait_for(lambda: not self.sql("SELECT 1 FROM pg_stat_wal_receiver WHERE status = 'streaming'", n),
                     "the last WAL")
            return int(self.sql("SELECT greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) - '0/0'", n))

        return max(self.replicas, key=received)

    def promote(self, n: int) -> None:
        self.sql("SELECT pg_promote(true, 150)", n)
        self.primary = n
        self.start_replicas()

    @contextlib.contextmanager
    def archiver(self) -> Iterator[str]:
        """Attaches pg_receivewal to the primary, as a backup tool does. Yields its application_name."""
        directory = self.run("mktemp", "-d", "wal-XXXXXX")
        process = subprocess.Popen([self.bin / "pg_receivewal", "--synchronous", "-D", directory,
                                    "-d", self.conninfo(self.primary)], **self.as_owner)
        try:
            yield self.wait_for_receiver("pg_receivewal")
        finally:
            process.kill()
            process.wait(HANG_SECONDS)

    @contextlib.contextmanager
    def subscriber(self) -> Iterator[str]:
        """Subscribes a fourth server to a table in another database. Yields its application_name."""
        source = f"{self.conninfo(self.primary)} dbname=template1"
        self.run(self.bin / "psql", "-Xq", source,
                 "-c", "CREATE TABLE orders (); CREATE PUBLICATION orders FOR TABLE orders")
        self.run(self.bin / "initdb", "3", "--username=postgres", "--no-sync", "--auth=trust", "--wal-segsize=1")
        self.configure(3, f"listen_addresses = ''\nunix_socket_directories = '{self.root}'\nshared_buffers = 1MB\n"
                          "dynamic_shared_memory_type = mmap")
        self.ports.append(0)
        self.start(3)
        try:
            self.sql(f"CREATE TABLE orders (); CREATE SUBSCRIPTION reports CONNECTION '{source}' PUBLICATION orders"
                     " WITH (connect = false)", 3)
            self.run(self.bin / "psql", "-Xq", source,
                     "-c", "SELECT pg_create_logical_replication_slot('reports', 'pgoutput')")
            self.sql("ALTER SUBSCRIPTION reports ENABLE", 3)
            yield self.wait_for_receiver("reports")
        finally:
            self.destroy(3)
            self.ports.pop()

    def wait_for_receiver(self, name: str) -> str:
        wait_for(lambda: self.sql(f"SELECT 1 FROM pg_stat_replication WHERE application_name = '{name}'"
                                  " AND state = 'streaming' AND sync_state <> 'async'"), name)
        return name

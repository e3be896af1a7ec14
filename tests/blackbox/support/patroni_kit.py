"""Three PostgreSQL servers under Patroni on loopback, configured by examples/patroni.yml, with one etcd member."""
import base64
import contextlib
import http.client
import json
import os
import pathlib
import secrets
import shutil
import signal
import subprocess
from typing import Any

from tests.blackbox.support.ports import free_port
from tests.blackbox.support.real_postgres import Postgres
from tests.blackbox.support.waiting import HANG_SECONDS, wait_for

ROOT = pathlib.Path(__file__).resolve().parents[3]
ETCD = "etcd=3.4.16"
SERVERS = range(3)


def call(host: str, port: int, path: str, body: object = None) -> Any:
    with contextlib.closing(http.client.HTTPConnection(host, port, timeout=HANG_SECONDS)) as connection:
        connection.request("POST" if body else "GET", path, json.dumps(body) if body else None)
        return json.load(connection.getresponse())


def send_signal(pids: list[int], number: int) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


def children(pid: int) -> list[int]:
    found: list[int] = []
    for path in pathlib.Path(f"/proc/{pid}/task").glob("*/children"):
        with contextlib.suppress(OSError):
            found.extend(map(int, path.read_text().split()))
    return found


def has_exited(pid: int) -> bool:
    try:
        return pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
    except OSError:
        return True


class Patroni(Postgres):
    """`processes` holds each server's Patroni, and `primary` the leader as of the last `wait_until_healthy`."""

    def __init__(self, shared_buffers: str = "16MB", wal_mib: int = 1, parent: str = "/var/tmp") -> None:
        if not shutil.which("patroni"):
            raise RuntimeError("Patroni's libraries are not installed; run scripts/setup patroni")
        self.package = subprocess.check_output([ROOT / "scripts/patroni"], text=True, timeout=HANG_SECONDS).strip()
        install = [str(ROOT / "scripts/conda-install"), "etcd", ETCD]
        self.etcd_program = subprocess.check_output(install, text=True, timeout=HANG_SECONDS).strip() + "/etcd"
        super().__init__(wal_mib=wal_mib, parent=parent)
        self.shared_buffers = shared_buffers
        self.options = "sslmode=disable"
        self.secret = secrets.token_hex()
        self.etcd: list[subprocess.Popen[bytes]] = []
        self.etcd_port, self.peer_port, *ports = (free_port() for _ in range(8))
        self.ports, self.api_ports = ports[:3], ports[3:]

    def __exit__(self, *_: object) -> None:
        try:
            self.stop(*self.processes)
        finally:
            for member in self.etcd:
                member.kill()
                member.wait(HANG_SECONDS)
            shutil.rmtree(self.root)

    def create(self) -> None:
        shutil.copytree(self.package, self.root / "usr", symlinks=True)  # postgres may not reach the checkout
        self.start_etcd()
        # Patroni merges the files of a directory. The second one changes nothing about replication.
        (self.root / "config").mkdir()
        shutil.copy(ROOT / "examples/patroni.yml", self.root / "config/1-example.yml")
        (self.root / "config/2-local.yml").write_text(json.dumps({
            "watchdog": {"mode": "off"},
            "bootstrap": {"initdb": [{"encoding": "UTF8"}, "data-checksums", "no-sync",
                                     {"wal-segsize": str(self.wal_mib)}]},
            "postgresql": {"parameters": {"unix_socket_directories": str(self.root), "max_wal_size": "4GB",
                                          "shared_buffers": self.shared_buffers,
                                          "dynamic_shared_memory_type": "mmap"}}}))
        self.start_replicas()
        self.password_file.touch(0o600)
        self.password_file.write_text(secrets.token_hex())
        self.sql(f"CREATE ROLE tallyman LOGIN PASSWORD '{self.password_file.read_text()}' IN ROLE pg_read_all_stats;"
                 "GRANT CREATE ON SCHEMA public TO tallyman")

    def start_etcd(self) -> None:
        self.start_etcd_member("127.0.0.1", ["127.0.0.1"])
        wait_for(self.etcd_is_healthy, "etcd")

    def start_etcd_member(self, host: str, hosts: list[str]) -> None:
        client, peer = (f"http://{host}:{port}" for port in (self.etcd_port, self.peer_port))
        members = ",".join(f"{member}=http://{member}:{self.peer_port}" for member in hosts)
        with open(self.root / f"etcd-{host}.log", "ab") as log:
            self.etcd.append(subprocess.Popen(
                [self.etcd_program, f"--name={host}", f"--data-dir=etcd-{host}", f"--initial-cluster={members}",
                 f"--listen-client-urls={client}", f"--advertise-client-urls={client}",
                 f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"],
                cwd=self.root, env={}, stdin=subprocess.DEVNULL, stdout=log, stderr=log))

    def call_etcd(self, path: str, body: object = None) -> Any:
        return call("127.0.0.1", self.etcd_port, path, body)

    def etcd_is_healthy(self) -> bool:
        with contextlib.suppress(OSError):
            return bool(self.call_etcd("/health")["health"] == "true")
        return False

    def host(self, n: int) -> str:
        return "127.0.0.1"

    def conninfo(self, n: int) -> str:
        return f"host={self.host(n)} port={self.ports[n]} user=postgres password={self.secret} connect_timeout=30"

    def environment(self, n: int) -> dict[str, str]:
        """The variables that docs/operations/patroni.md lists."""
        database, api = f"{self.host(n)}:{self.ports[n]}", f"{self.host(n)}:{self.api_ports[n]}"
        variables = {"NAME": f"db{n}", "ETCD3_HOSTS": f"127.0.0.1:{self.etcd_port}",
                     "POSTGRESQL_LISTEN": database, "POSTGRESQL_CONNECT_ADDRESS": database,
                     "RESTAPI_LISTEN": api, "RESTAPI_CONNECT_ADDRESS": api,
                     "POSTGRESQL_BIN_DIR": self.bin, "POSTGRESQL_DATA_DIR": self.root / str(n),
                     "POSTGRESQL_PGPASS": self.root / f"{n}.pgpass", "RESTAPI_USERNAME": "patroni",
                     **{f"{role}_PASSWORD": self.secret for role in ("SUPERUSER", "REPLICATION", "RESTAPI")}}
        return {"PATH": os.defpath, "PYTHONPATH": str(self.root / "usr/lib/python3/dist-packages"),
                **{f"PATRONI_{name}": str(value) for name, value in variables.items()}}

    def start(self, n: int) -> None:
        with open(self.root / f"{n}.log", "ab") as log:
            self.processes[n] = subprocess.Popen([self.root / "usr/bin/patroni", self.root / "config"], stdout=log,
                                                 stderr=log, **{**self.as_owner, "env": self.environment(n)})

    def start_replicas(self) -> None:
        """Starts every server that is not running. Patroni rebuilds those that were destroyed."""
        for n in SERVERS:
            if n not in self.processes:
                self.start(n)
        self.wait_until_healthy()

    def etcd_key(self, name: str) -> dict[str, str]:
        key = base64.b64encode(f"/service/tallyman/{name}".encode()).decode()
        return dict(self.call_etcd("/v3/kv/range", {"key": key}).get("kvs", [{}])[0])

    def patronictl(self, *args: str) -> str:
        command = [f"{self.root}/usr/bin/patronictl", "-c", f"{self.root}/config/1-example.yml", *args]
        return subprocess.check_output(command, env=self.environment(0), text=True, timeout=HANG_SECONDS)

    def roles(self) -> tuple[int | None, set[int]]:
        """The leader, and the replicas that Patroni may promote."""
        leader, sync = (base64.b64decode(self.etcd_key(name).get("value", "")) for name in ("leader", "sync"))
        names = json.loads(sync or "{}").get("sync_standby") or ""
        return int(leader[2:]) if leader else None, {int(name[2:]) for name in names.split(",") if name}

    def wait_until_healthy(self) -> None:
        """Waits until one running server leads and the others are its synchronous replicas."""
        def healthy() -> bool:
            leader, replicas = self.roles()
            if leader is None or leader in replicas or {leader, *replicas} != set(self.processes):
                return False
            self.primary = leader
            return True

        try:
            wait_for(healthy, "a primary with synchronous replicas")
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self.logs()}") from None

    def logs(self) -> str:
        def tail(path: pathlib.Path) -> str:
            return "\n".join([line for line in path.read_text().splitlines() if "no action" not in line][-40:])

        return "\n".join(f"--- {path.name}\n{tail(path)}" for path in sorted(self.root.glob("?.log")))

    def postmaster(self, n: int) -> list[int]:
        """Patroni detaches it, so it is not among Patroni's children. A single-user server records a negative id."""
        with contextlib.suppress(OSError, IndexError):
            pid = int((self.root / f"{n}/postmaster.pid").read_text().split()[0])
            if pid > 0 and pathlib.Path(f"/proc/{pid}/cwd").resolve() == (self.root / str(n)).resolve():
                return [pid]
        return []

    def freeze(self, n: int) -> list[int]:
        """Suspends all the server's processes and returns their ids. Connections stay open, as after a power cut."""
        self.processes[n].send_signal(signal.SIGSTOP)
        pids = [self.processes[n].pid, *self.postmaster(n)]
        for pid in pids:
            send_signal([pid], signal.SIGSTOP)
            pids.extend(children(pid))
        return pids

    def stop(self, *servers: int, crash: bool = True) -> None:
        """Always a crash: Patroni has no chance to hand over. The postmaster only frees its shared memory."""
        for n in servers:
            pids, postmaster = self.freeze(n), self.postmaster(n)
            send_signal(postmaster, signal.SIGQUIT)
            send_signal([pid for pid in pids if pid not in postmaster], signal.SIGKILL)
            send_signal(postmaster, signal.SIGCONT)
            self.processes.pop(n).wait(HANG_SECONDS)
            wait_for(lambda: all(map(has_exited, pids)), "PostgreSQL to exit")

    def expire_lease(self, n: int) -> None:
        """Does at once what etcd does `ttl` seconds after a server's last sign of life."""
        if lease := self.etcd_key(f"members/db{n}").get("lease"):
            self.call_etcd("/v3/lease/revoke", {"ID": lease})

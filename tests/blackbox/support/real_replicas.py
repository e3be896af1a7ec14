"""Real ClickHouse replicas on loopback: ZooKeeper, copies of the engine library's server, and a round-robin HAProxy.

That server cannot replicate by itself, so replica_hooks.c patches the loaded library. It has no `ON CLUSTER`, so each
replica gets each statement of `tallyman clickhouse ddl`. The users and profiles are those of real_clickhouse.py.
"""
import contextlib
import os
import pathlib
import platform
import re
import socket
import subprocess

from ports import free_port
from real_clickhouse import LIBCHDB, ROOT
from real_shards import CLUSTER, Shard, in_parallel
from waiting import HANG_SECONDS, wait_for

SUPPORTED = platform.machine() == "x86_64"
BUILD_ID = "d3d8f5517577ad52775b52318a193784b2fb5317"  # 26.7.3-stable.1
BINARY = os.environ.get("TALLYMAN", str(ROOT / "build/tallyman"))
# A dead replica's unconfirmed part blocks the others' syncs until its session expires. ClickHouse's default is 30 s.
SESSION_MS = int(os.environ.get("KEEPER_SESSION_MS", "8000"))
KEEPER = """dataDir={path}/keeper
clientPortAddress=127.0.0.1
clientPort={port}
tickTime=500
maxSessionTimeout=60000
admin.enableServer=false
maxClientCnxns=0
forceSync=no
"""
# The second address serves parts to the other replicas. With one sessions_path, each would end the others' sessions.
# A kill can leave a part that ZooKeeper lacks. By default the table then stays read-only if that is most of its rows.
REPLICA = """<listen_host>127.0.0.1</listen_host><listen_host>127.0.0.2</listen_host>
<macros><replica>{name}</replica></macros>
<replicated_merge_tree><replicated_max_ratio_of_wrong_parts>1</replicated_max_ratio_of_wrong_parts>
</replicated_merge_tree>
<zookeeper><node><host>127.0.0.1</host><port>{keeper}</port></node><session_timeout_ms>{session_ms}</session_timeout_ms>
<sessions_path>/sessions/{name}</sessions_path></zookeeper>"""
# Each replica also reaches ZooKeeper through it, so that a test can cut that link alone.
BALANCER = """global
  stats socket ipv4@127.0.0.1:{admin} level admin
defaults
  timeout connect 5s
  timeout client 1h
  timeout server 1h
listen replicas
  bind 127.0.0.1:{port}
  mode http
  balance roundrobin
  option httpchk GET /ping
  option redispatch 1
  timeout check 10s
  default-server check inter 1s on-marked-down shutdown-sessions
"""
MEMBER = "  server {name} 127.0.0.1:{port}\n"
# The test server lacks this table, which the first printed statement reads.
KEEPER_TABLE = "CREATE TABLE IF NOT EXISTS system.zookeeper (path String, name String) ENGINE = Memory"
LINK = "listen {name}\n  bind 127.0.0.1:{port}\n  server keeper 127.0.0.1:{keeper}\n"


class Program:
    """A server with one configuration file and one port."""

    def __init__(self, path, name, port, config, *command):
        self.port, self.log, self.process = port, path / f"{name}.log", None
        self.command = [*command, path / f"{name}.cfg"]
        self.command[-1].write_text(config)

    def is_ready(self, connection):
        return True

    def start(self):
        def listens():
            assert self.process.poll() is None, self.log.read_text()
            with socket.socket() as probe, contextlib.suppress(ConnectionError, TimeoutError):
                probe.settimeout(1)  # a connection from early in the start may never be served
                return probe.connect_ex(("127.0.0.1", self.port)) == 0 and self.is_ready(probe)

        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *self.command], stdout=log, stderr=log)
        wait_for(listens)
        return self

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait(HANG_SECONDS)


class Keeper(Program):
    def is_ready(self, connection):
        """ZooKeeper listens before it has loaded its data, and closes its clients' connections until then."""
        connection.sendall(b"srvr")
        with connection.makefile("rb") as response:
            return b"Mode: standalone" in response.read()


def start_keeper(path):
    port = free_port()
    return Keeper(path, "keeper", port, KEEPER.format(path=path, port=port), "java", "-Xmx512m", "-XX:-UsePerfData",
                  "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", "/usr/share/java/zookeeper.jar",
                  "org.apache.zookeeper.server.ZooKeeperServerMain").start()


def build_hooks(path):
    with open(LIBCHDB, "rb") as library:
        assert bytes.fromhex(BUILD_ID) in library.read(4096), (
            f"the offsets in replica_hooks.c are those of the build {BUILD_ID}; find them again for {LIBCHDB}")
    source = pathlib.Path(__file__).with_name("replica_hooks.c")
    subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", path / "hooks.so", source, "-Wl,--no-as-needed", LIBCHDB,
                    f"-Wl,-rpath,{os.path.dirname(LIBCHDB)}"], check=True, timeout=HANG_SECONDS)
    return str(path / "hooks.so")


def printed_statements(*options):
    """Those of `clickhouse ddl`, for one server."""
    ddl = subprocess.check_output([BINARY, "clickhouse", "ddl", "--cluster", "main", *options], text=True)
    return [KEEPER_TABLE, *re.findall(r"^(?!--).+", ddl.replace(" ON CLUSTER 'main'", ""), re.MULTILINE)]


class Replica(Shard):
    def __init__(self, path, hooks, hostile):
        self.name, self.keeper_port = f"{path.parent.name}-{path.name}", free_port()
        config = REPLICA.format(name=self.name, keeper=self.keeper_port, session_ms=SESSION_MS)
        super().__init__(path, free_port(), config=config, tcp_port=free_port(), hostile=hostile)
        self.env["LIBCHDB"] = hooks

    @property
    def is_up(self):
        return self.process is not None and self.process.poll() is None

    def wait_until_writable(self):
        wait_for(lambda: self.sql("SELECT count() FROM system.replicas WHERE is_readonly OR is_session_expired") == "0",
                 lambda: f"{self.name} to be writable:\n{self.sql('SELECT last_error_message FROM system.errors')}")

    def sync(self):
        self.wait_until_writable()
        for table in self.sql("SELECT concat(database, '.', table) FROM system.replicas").split():
            self.sql(f"SYSTEM SYNC REPLICA {table} LIGHTWEIGHT")

    def stop_fetches(self, table=""):
        self.sql(f"SYSTEM STOP FETCHES {table}")

    def start_fetches(self):
        self.sql("SYSTEM START FETCHES")


class RealReplicas(list):
    """A context manager, and the list of its replicas. `url` is the balancer's. Several sets can share a `keeper`."""

    def __init__(self, path, count=3, hostile=True, keeper=None):
        self.path, self.keeper, self.owns_keeper, self.balancer = pathlib.Path(path), keeper, keeper is None, None
        self.path.mkdir(parents=True, exist_ok=True)
        hooks = build_hooks(self.path)
        super().__init__(Replica(self.path / f"r{n}", hooks, hostile) for n in range(count))
        self.port, self.admin_port, self.ddl_options = free_port(), free_port(), ()
        self.url = f"http://127.0.0.1:{self.port}"

    def __enter__(self):
        try:
            self.keeper = self.keeper or start_keeper(self.path)
            self.start_balancer()
            in_parallel(Replica.start, self)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        for program in *self, self.balancer, self.owns_keeper and self.keeper:
            if getattr(program, "process", None):
                program.kill()

    def start_balancer(self):
        config = BALANCER.format(port=self.port, admin=self.admin_port)
        config += "".join(MEMBER.format(name=each.name, port=each.port) for each in self)
        config += "".join(LINK.format(name=each.name, port=each.keeper_port, keeper=self.keeper.port) for each in self)
        self.balancer = Program(self.path, "balancer", self.port, config, "haproxy", "-db", "-f").start()

    def tell_balancer(self, command):
        with socket.create_connection(("127.0.0.1", self.admin_port), HANG_SECONDS) as admin:
            admin.sendall(f"{command}\n".encode())
            return admin.makefile().read().strip()

    def wait_for_balancer(self):
        """Until it uses exactly the replicas that run."""
        def in_use():
            rows = [line.split(",") for line in self.tell_balancer("show stat").splitlines()]
            return {row[1] for row in rows if row[0] == "replicas" and row[17] == "UP"} - {"BACKEND"}

        wait_for(lambda: in_use() == {each.name for each in self if each.is_up})

    def create_tables(self, *options):
        """`options` are those of `clickhouse ddl`."""
        self.ddl_options = options
        for statement in printed_statements(*options):
            self.each(statement)
        self.wait_for_balancer()
        return self

    @contextlib.contextmanager
    def only(self, replica):
        """The balancer sends new requests to this replica alone."""
        others = [f"replicas/{each.name}" for each in self if each is not replica]
        assert not self.tell_balancer("; ".join(f"set server {name} state drain" for name in others))
        try:
            yield
        finally:
            assert not self.tell_balancer("; ".join(f"set server {name} state ready" for name in others))

    def link_to_keeper(self, replica, linked):
        link = f"{replica.name}/keeper"
        assert not self.tell_balancer(f"enable server {link}" if linked else
                                      f"disable server {link}; shutdown sessions server {link}")

    @contextlib.contextmanager
    def fault(self, replica, name):
        begin, end = {
            "lags": (replica.stop_fetches, replica.start_fetches),
            "is dead": (replica.kill, replica.start),
            "is frozen": (replica.freeze, replica.thaw),
            "has lost ZooKeeper": (lambda: self.link_to_keeper(replica, False),
                                   lambda: self.link_to_keeper(replica, True))}[name]
        begin()
        yield
        end()

    def install_readers(self, server):
        self.install(server.cli("clickhouse", "readers", check=0).stdout)

    def install(self, users_file):
        """This build of ClickHouse reads the file only when it starts."""
        for each in self:
            each.write("users.d", users_file)
            each.kill()
        in_parallel(Replica.start, self)
        self.heal()

    def sql(self, statement):
        """Runs a statement on the first replica, once it has every row."""
        self[0].sync()
        return self[0].sql(statement)

    def each(self, statement):
        """Runs a statement on every replica, and returns the outputs."""
        return [each.sql(statement) for each in self]

    def heal(self):
        """Afterwards, everything runs, and every replica has every row."""
        if self.keeper.process.poll() is not None:
            self.keeper.start()
        for each in self:
            each.thaw() if each.is_up else each.start()
            each.start_fetches()
        for each in self:
            each.sync()
        self.wait_for_balancer()


def cluster_entry(shards):
    """The `remote_servers` entry for shards that are each a set of replicas."""
    member = "<replica><host>127.0.0.1</host><port>{}</port></replica>"
    members = "".join(f"<shard>{''.join(member.format(each.tcp_port) for each in shard)}</shard>" for shard in shards)
    return (f"<clickhouse><remote_servers><{CLUSTER}><secret>shared by the shards</secret>{members}</{CLUSTER}>"
            "</remote_servers></clickhouse>")

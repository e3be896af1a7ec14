"""Several of ClickHouse's own servers as the shards of one cluster, for tests of `clickhouse_shards`."""
import concurrent.futures
import contextlib
import os
import pathlib
import select
import signal
import socket
import socketserver
import subprocess
import threading

from real_clickhouse import RealClickHouse
from waiting import HANG_SECONDS

CLUSTER = "tallyman"
SHARD = "<shard><replica><host>127.0.0.1</host><port>{port}</port></replica></shard>"


def cluster_entry(shards, secret="shared by the shards"):
    """A `remote_servers` entry, as an operator would write it."""
    members = "".join(SHARD.format(port=shard.tcp_port) for shard in shards)
    secret = f"<secret>{secret}</secret>" if secret else ""
    return f"<clickhouse><remote_servers><{CLUSTER}>{secret}{members}</{CLUSTER}></remote_servers></clickhouse>"


def in_parallel(function, shards):
    with concurrent.futures.ThreadPoolExecutor(len(shards)) as pool:
        list(pool.map(function, shards))


class Shard(RealClickHouse):
    pages = ("clickhouse.md", "shards.md")

    def __init__(self, *args, **options):
        super().__init__(*args, **options)
        library = self.path.resolve() / "reset_as_eof.so"
        self.env = {"LD_PRELOAD": f"{library} {os.environ.get('LD_PRELOAD', '')}"}
        subprocess.run(["cc", "-shared", "-fPIC", f"-DTCP_PORT={self.tcp_port}", "-o", library,
                        pathlib.Path(__file__).with_name("reset_as_eof.c")], check=True, timeout=HANG_SECONDS)

    def write(self, folder, xml):
        """Takes effect at the next start. This build of ClickHouse does not reload its configuration."""
        (self.path / folder).mkdir(exist_ok=True)
        (self.path / folder / "tallyman.xml").write_text(xml)

    def restart(self):
        if self.process:
            self.kill()
        self.start()

    def freeze(self):
        """The server accepts connections, but does not respond until `thaw`."""
        self.process.send_signal(signal.SIGSTOP)

    def thaw(self):
        self.process.send_signal(signal.SIGCONT)

    @contextlib.contextmanager
    def down(self):
        self.kill()
        try:
            yield
        finally:
            self.start()


class LossyLink(socketserver.ThreadingTCPServer):
    """Forwards to a shard's native port. After a query with `marker`, it passes `allowed` bytes back and closes."""

    daemon_threads = True  # ClickHouse keeps idle connections

    def __init__(self, shard):
        super().__init__(("127.0.0.1", 0), None)
        self.shard, self.marker, self.allowed = shard, None, 0

    def __enter__(self):
        threading.Thread(target=self.serve_forever).start()
        return self

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def reroute(self, xml):
        return xml.replace(f"<port>{self.shard.tcp_port}<", f"<port>{self.server_address[1]}<")

    def finish_request(self, client, _):
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.shard.tcp_port)) as upstream:
            sent, passed = b"", 0
            while message := (source := select.select([client, upstream], [], [])[0][0]).recv(1 << 16):
                if source is client:
                    sent += message if self.marker else b""
                    upstream.sendall(message)
                elif not self.marker or self.marker not in sent:
                    client.sendall(message)
                else:
                    client.sendall(message[:max(self.allowed - passed, 0)])
                    passed += len(message)
                    if passed >= self.allowed:
                        client.shutdown(socket.SHUT_WR)


class RealShards(list):
    """A context manager, and the list of its shards. `free_port()` gives a port, and `cpus` has a CPU for each shard.
    The shards start with a `remote_servers` entry that lists them all, unless `defined` is false."""

    hostile = True

    def __init__(self, path, count, free_port, cpus=(), defined=True):
        super().__init__()
        self.path, self.free_port, self.cpus, self.defined = pathlib.Path(path), free_port, cpus, defined
        for _ in range(count):
            self._append()

    def _append(self):
        self.append(Shard(self.path / f"shard{len(self) + 1}", self.free_port(), tcp_port=self.free_port(),
                          cpu=self.cpus[len(self)] if self.cpus else None, hostile=self.hostile))

    def __enter__(self):
        try:
            return self.start()
        except BaseException:
            self.kill()
            raise

    def __exit__(self, *_):
        self.kill()

    @property
    def flags(self):
        """The flags of `tallyman serve` and `tallyman clickhouse copy`."""
        return ["--clickhouse-shards", ",".join(shard.url for shard in self), "--clickhouse-cluster", CLUSTER]

    def start(self):
        """Starts or restarts every shard."""
        if self.defined:
            self.define(cluster_entry(self))
        else:
            in_parallel(Shard.restart, self)
        return self

    def kill(self):
        for shard in self:
            if shard.process:
                shard.kill()

    def define(self, xml):
        """Restarts every shard with this `remote_servers` entry."""
        for shard in self:
            shard.write("config.d", xml)
        in_parallel(Shard.restart, self)

    def add(self):
        """Starts one more shard. The others learn of it from `start`, `define` or `install_readers`."""
        self._append()
        return self[-1].start()

    def install_readers(self, server, edit=lambda xml: xml):
        """Installs what `tallyman clickhouse readers` prints: the readers and the cluster's entry."""
        xml = edit(server.cli("clickhouse", "readers", check=0).stdout)
        self.defined = False
        for shard in self:
            shard.write("users.d", xml)
        self.define(xml)

    def sql(self, statement):
        """Runs a statement on the first shard."""
        return self[0].sql(statement)

    def each(self, statement):
        """Runs a statement on every shard, and returns the outputs."""
        return [shard.sql(statement) for shard in self]

    def everywhere(self, statement):
        """The outputs of `each`, as one text."""
        return "\n".join(filter(None, self.each(statement)))

"""Fixtures of the black-box suite: a real server on a temporary directory and a free loopback port.

TALLYMAN names the binary (default build/tallyman). Every server that a test starts is stopped, by its process id, when the
test ends; its log is shown when the test failed.
"""
import contextlib
import gc
import http.client
import json
import os
import pathlib
import shutil
import signal
import socket
import stat
import subprocess
import sys
import tempfile
import time

import cpu_time
import pytest
from ports import free_port
from waiting import HANG_SECONDS, QUERY_TIME, wait_for

pytest_plugins = ["tiers", "resume"]
pytest.register_assert_rewrite("model_external", "model_mistakes", "model_project", "model_replicas", "model_run")

ROOT = pathlib.Path(__file__).resolve().parents[2]
BINARY = os.environ.get("TALLYMAN", str(ROOT / "build" / "tallyman"))
# Test data belongs on a real disk. A Unix socket path is limited to 107 bytes, so a deep clone cannot hold it.
# Nor can a clone in a private folder, because some tests act as another user.
SCRATCH = ROOT / "build" / "tmp"
SCRATCH.mkdir(parents=True, exist_ok=True)
if len(bytes(ROOT)) > 35 or not all(path.stat().st_mode & stat.S_IXOTH for path in (SCRATCH, *SCRATCH.parents)):
    SCRATCH = pathlib.Path("/var/tmp")
HISTORY_INTERFACE = {"test_erase", "test_filters", "test_groundhog", "test_head", "test_history", "test_proofs", "test_retire",
                     "test_rollback"}
REPLICATED_HISTORY = {"test_cluster", "test_patroni"}
# The host must not change an answer, so every program that a test starts gets a zone far from UTC and a decimal comma.
# The messages of other programs stay English.
HOST = {"TZ": "Pacific/Chatham", "LANG": "de_DE.UTF-8", "LC_MESSAGES": "C"}


class UnixConnection(http.client.HTTPConnection):
    """http.client over a Unix socket."""

    def __init__(self, path, timeout=HANG_SECONDS):
        super().__init__("localhost", timeout=timeout)
        self.path = path

    def connect(self):
        self.sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self.path)


class Answer:
    """Status, headers and body of one answer."""

    def __init__(self, response):
        self.status, self.reason = response.status, response.reason
        self.headers = {k.lower(): v for k, v in response.getheaders()}
        self.body = response.read()

    @property
    def json(self):
        return json.loads(self.body)

    @property
    def lines(self):
        return [json.loads(line) for line in self.body.splitlines()]


class Server:
    """One `tallyman serve`. start() waits until it is ready to be asked (or has ended).

    Unless it has a token or a settings file, it runs with proxy_authenticates, so that tests of other subjects need no key
    for the history and /metrics. Tests of access turn that off, with `default_access=True` or the marker of that name.
    """

    defaults = {}

    def __init__(self, data, *args, wrapper=(), env=None, port=0, default_access=False):
        self.data = pathlib.Path(data)
        self.binary = BINARY
        self.args = list(args)
        self.wrapper = list(wrapper)
        access = {} if default_access or {"--token-file", "--config"} & set(args) else {"TALLYMAN_PROXY_AUTHENTICATES": "on"}
        self.env = {"TALLYMAN_QUERY_TIME_MS": QUERY_TIME, **access, **self.defaults, **os.environ, **(env or {})}
        self.port = port or free_port()
        self.host = "127.0.0.1"
        self.log_path = self.data.parent / f"serve-{self.data.name}.log"
        self.process = None

    @property
    def url(self):
        return f"http://{self.host}:{self.port}"

    @property
    def socket_path(self):
        return str(self.data / "tallyman.sock")

    @property
    def log(self):
        return self.log_path.read_text(errors="replace") if self.log_path.exists() else ""

    def command(self):
        return [*self.wrapper, self.binary, "serve", "--data", str(self.data),
                "--listen", f"{self.host}:{self.port}", *self.args]

    def start(self, wait=True, timeout=HANG_SECONDS):
        with open(self.log_path, "ab") as log:
            self.process = subprocess.Popen(self.command(), stdout=log, stderr=log,
                                            stdin=subprocess.DEVNULL, env=self.env)
        if wait:
            self.wait_alive(timeout)
        return self

    def wait_alive(self, timeout=HANG_SECONDS):
        def responds():
            assert self.process.poll() is None, f"the server ended with {self.process.returncode}:\n{self.log}"
            with contextlib.suppress(OSError):
                return self.request("GET", "/healthz", timeout=2).status == 200

        wait_for(responds, lambda: f"the server:\n{self.log}", timeout)

    def stop(self, timeout=HANG_SECONDS):
        """SIGTERM, and the exit code."""
        if self.process is None:
            return None
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGTERM)
        try:
            return self.process.wait(timeout)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait(HANG_SECONDS)
            raise AssertionError(f"the server did not stop:\n{self.log}")
        finally:
            self.process = None

    def kill(self):
        """SIGKILL."""
        cpu_time.before_kill(self.process.pid)
        self.process.kill()
        self.process.wait(HANG_SECONDS)
        self.process = None

    def connection(self, unix=False, timeout=HANG_SECONDS):
        if unix:
            return UnixConnection(self.socket_path, timeout)
        return http.client.HTTPConnection(self.host, self.port, timeout=timeout)

    def request(self, method, target, body=None, headers=None, unix=False, timeout=HANG_SECONDS):
        conn = self.connection(unix, timeout)
        try:
            conn.request(method, target, body=body, headers=headers or {})
            return Answer(conn.getresponse())
        finally:
            conn.close()

    def get(self, target, **kw):
        return self.request("GET", target, **kw)

    def append(self, batch, unix=False, headers=None, timeout=HANG_SECONDS):
        """POST of a batch (dict) or raw body (bytes or str)."""
        body = batch if isinstance(batch, (bytes, str)) else json.dumps(batch)
        if isinstance(body, str):
            body = body.encode()
        return self.request("POST", "/v1/events", body,
                            {"Content-Type": "application/json", **(headers or {})}, unix, timeout)

    def settle(self, project=None, seconds=HANG_SECONDS):
        """`tallyman wait`: returns once the engine is ready and everything accepted so far is applied."""
        body = json.dumps({"timeout": seconds, **({"project": project} if project else {})})
        response = self.request("POST", "/api/v1/wait", body, {"Content-Type": "application/json"}, True, seconds + 30)
        assert response.status == 200, response.body

    def metric(self, name):
        for line in self.get("/metrics", unix="TALLYMAN_PROXY_AUTHENTICATES" not in self.env).body.decode().splitlines():
            if line.startswith(name + " "):
                return int(line.split()[1])
        raise KeyError(name)

    def cli(self, *args, check=None, **kw):
        """Runs a client verb on this server's data directory."""
        result = tallyman(*args, "--data", str(self.data), **kw)
        if check is not None:
            assert result.returncode == check, result.stderr
        return result


def tallyman(*args, timeout=HANG_SECONDS, **kw):
    kw.setdefault("stdin", subprocess.DEVNULL) if "input" not in kw else None
    return subprocess.run([BINARY, *args], capture_output=True, text=True, timeout=timeout, **kw)


def event(n=0, stream="s", key=None, **more):
    return {"stream": stream, "record_key": key or f"k{n}", "kind": "upserted",
            "payload": {"n": n}, **more}


def batch(batch_id, *events, source="test", **more):
    return {"batch_id": batch_id, "source": source, "events": list(events) or [event()], **more}


def replay_all(server, limit=1000, **filters):
    """Every event, page by page."""
    events, after = [], None
    while True:
        query = f"/v1/events?limit={limit}" + (f"&after={after}" if after else "")
        query += "".join(f"&{k}={v}" for k, v in filters.items())
        page = server.get(query).json
        events += page["events"]
        if page["next_after"] == page["snapshot_through_event_id"]:
            return events
        after = page["next_after"]


def verify(data):
    """Report of `tallyman verify --chain`, which must have been able to look."""
    result = tallyman("verify", "--chain", "--json", "--data", str(data))
    assert result.returncode in (0, 3), result.stderr
    return json.loads(result.stdout)


@pytest.fixture(scope="module", autouse=True)
def small_journal(request):
    """A server preallocates two journal files. Only tests of its storage and of upgrades pay for the default 64 MiB each."""
    default_size = (request.path.parent.name in ("history", "upgrade") and request.path.stem not in HISTORY_INTERFACE
                    or request.path.stem in REPLICATED_HISTORY)
    Server.defaults = {} if default_size else {"TALLYMAN_GENERATION_BYTES": "4MiB"}


@pytest.fixture
def workdir():
    """A temporary directory on a real disk (a memory file system would hide what syncs cost)."""
    path = tempfile.mkdtemp(prefix="t-", dir=SCRATCH)
    yield pathlib.Path(path)
    shutil.rmtree(path, ignore_errors=True)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item, call):
    outcome = yield
    setattr(item, "report_" + outcome.get_result().when, outcome.get_result())


def pytest_configure(config):
    for name in [name for name in os.environ if name.startswith("LC_")]:
        del os.environ[name]
    os.environ.update(HOST)
    time.tzset()
    if os.environ.get("IN_CLUSTER"):
        config.pluginmanager.import_plugin("in_cluster")
    # Compiling the test modules takes each worker several seconds.
    sys.pycache_prefix, sys.dont_write_bytecode = str(ROOT / "build" / "pycache"), False
    # A shell's background job ignores SIGINT, and so would the programs that the tests interrupt.
    if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.hookimpl(hookwrapper=True)
def pytest_collection():
    """Collecting tests creates many objects that stay, so the garbage collector need not look at them."""
    gc.disable()
    yield
    gc.freeze()
    gc.enable()


def pytest_itemcollected(item):
    if "small_disk" in item.fixturenames:
        item.add_marker("privileged")
    if "minio" in item.fixturenames:
        item.add_marker("integration")


def kill_with_children(process):
    """Left alone, a child would finish starting and write into the test's removed directory."""
    if process.poll() is None:
        cpu_time.before_kill(process.pid)
        for pid in cpu_time.family(process.pid):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
    process.wait(HANG_SECONDS)


@pytest.fixture
def make_server(workdir, request):
    """Factory: make_server(*flags, name=..., wrapper=...) -> started Server."""
    servers = []

    def make(*args, name="data", start=True, **kw):
        if request.node.get_closest_marker("no_engine"):
            kw["env"] = {"TALLYMAN_ENGINE": "off", **(kw.get("env") or {})}
        if request.node.get_closest_marker("default_access"):
            kw["default_access"] = True
        server = Server(workdir / name, *args, **kw)
        if server.data.parent.is_mount():  # a log on a test's small disk would lose lines, and keep it mounted
            server.log_path = workdir / "serve.log"
        servers.append(server)
        return server.start() if start else server

    yield make
    failed = getattr(request.node, "report_call", None)
    for server in servers:
        if server.process is not None:
            kill_with_children(server.process)
        if failed is not None and failed.failed:
            print(f"--- log of {server.data.name}\n{server.log[-8000:]}")


@pytest.fixture(scope="session")
def shared_clickhouse():
    from real_clickhouse import RealClickHouse
    with tempfile.TemporaryDirectory(prefix="t-", dir=SCRATCH) as path, RealClickHouse(path, free_port()) as started:
        yield started


@pytest.fixture
def clickhouse(shared_clickhouse):
    """ClickHouse's own HTTP server, without our tables. Pass its `url` as --clickhouse-url. The database exists, so
    only `--query-table on` pays for the query table."""
    shared_clickhouse.reset()
    shared_clickhouse.sql("CREATE DATABASE tallyman")
    return shared_clickhouse


@pytest.fixture(scope="session")
def minio():
    """A shared MinIO, or SeaweedFS with S3_STORE=seaweedfs. Each test makes its own bucket with `minio.bucket()`."""
    from real_minio import chosen_store
    with tempfile.TemporaryDirectory(prefix="t-", dir=SCRATCH) as path, chosen_store()(path, free_port()) as started:
        yield started


@pytest.fixture
def server(make_server):
    return make_server()

"""Code shared by the upgrade tests and record.py."""
import contextlib
import json
import os
import pathlib
import re
import subprocess
import time

from conftest import BINARY, Server, UnixConnection, tallyman
from live_files import live_contents
from waiting import HANG_SECONDS, wait_for

PROGRAM = os.path.abspath(BINARY)
FIXTURES = pathlib.Path(__file__).parent / "fixtures"
UNKNOWN_FLAG = "--no-such-flag"
TUS = {"Tus-Resumable": "1.0.0", "Content-Type": "application/offset+octet-stream"}
PARTIAL_CONTENT = "0123456789" * 500
PARTIAL_OFFSET = 3000


def recording(release):
    """What the release answered, except that the upgrade to 0.11.0 makes all projects require a key for uploads."""
    text = (FIXTURES / f"{release}.json").read_text()
    upgrade_closes = release == "first_build" or re.fullmatch(r"0\.(\d|10)\.\d+", release)
    return json.loads(re.sub(r'(require_key\\?": ?)false', r"\1true", text) if upgrade_closes else text)


def assert_contains(actual, expected, where):
    """Assert equality, except that objects may have gained fields."""
    if isinstance(expected, dict):
        for key, value in expected.items():
            assert key in actual, f"{where}.{key} is missing"
            assert_contains(actual[key], value, f"{where}.{key}")
    elif isinstance(expected, list):
        assert len(actual) == len(expected), where
        for index, value in enumerate(expected):
            assert_contains(actual[index], value, f"{where}[{index}]")
    else:
        assert actual == expected, where


def unpack(release, directory):
    """The fixture must not age: its partial upload would expire, and its last backup would become stale."""
    archive = FIXTURES / f"{release}.tar.xz"
    subprocess.run(["tar", "-xf", archive, "-C", directory, "--touch", "--no-same-owner"], check=True)
    data = pathlib.Path(directory) / "data"
    for path in [*data.glob("last-*-backup"), *data.glob("backups/*")]:
        path.write_text(re.sub(r'(?<="started_ms":)\d+', str(int(time.time() * 1000)), path.read_text()))


def save_bucket(bucket, directory):
    for key in bucket.keys():
        path = directory / "bucket" / key
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(bucket.get(key))


def load_bucket(bucket, directory):
    """Upload the fixture's objects, and return them by key."""
    root = directory / "bucket"
    objects = {str(path.relative_to(root)): path.read_bytes() for path in root.rglob("*") if path.is_file()}
    for key, content in objects.items():
        bucket.put(key, content)
    return objects


class FixtureServer(Server):
    """Runs inside the unpacked fixture and uses relative paths, so the fixture works in any location.

    A destination must be an absolute path, so the fixture's is /proc/self/cwd/destination.
    """

    def __init__(self, directory, name="data", flags=(), env=None):
        # Slow queries would add columns, so the output would depend on the machine's speed.
        settings = {"TALLYMAN_SLOW_QUERY_MS": "0"}
        super().__init__(directory / name, *flags, env={**settings, **(env or {})})

    def command(self):
        return ["env", "-C", self.data.parent, PROGRAM, "serve", "--data", self.data.name,
                "--listen", f"{self.host}:{self.port}", "--issuer", "https://tallyman.example",
                "--generation-bytes", "1MiB", "--min-free-bytes", "1MiB", *self.args]

    def connection(self, unix=False, timeout=HANG_SECONDS):
        if not unix:
            return super().connection(unix, timeout)
        connection = UnixConnection("tallyman.sock", timeout)
        with contextlib.chdir(self.data):
            connection.connect()
        return connection

    def cli(self, *args, check=None):
        return self.offline(*args, "--data", self.data.name, check=check)

    def offline(self, *args, check=None):
        """For commands that take no data directory."""
        result = tallyman(*args, executable=PROGRAM, cwd=self.data.parent,
                          env={**os.environ, "XDG_STATE_HOME": str(self.data.parent / "state")})
        assert check in (None, result.returncode), (args, result.stdout, result.stderr)
        return result


def released_server(release, directory, name, flags):
    """Yields a server, not yet started, on the released directory "data" or on its backup, "restored"."""
    unpack(release, directory)
    server = FixtureServer(directory, name, flags)
    server.is_restored = name == "restored"
    if server.is_restored:
        server.cli("restore", "backup", "--verify", check=0)
    yield server
    server.stop()
    print(server.log[-8000:])


def send(server, method, path, body=None, headers=None):
    """Use TCP for a request with a key, and the Unix socket otherwise."""
    headers = {"Content-Type": "application/json", **(headers or {})}
    text = json.dumps(body) if isinstance(body, dict) else body
    return server.request(method, path, text, headers, unix="Authorization" not in headers)


def wait_for_engine(server):
    wait_for(lambda: send(server, "POST", "/api/v1/projects/shop/query", {"sql": "select count() from events"})
             .status == 200, "the engine")


def wait_for_delivery(server, receipts):
    wait_for(lambda: server.metric("tallyman_queue_events") == 0, "an empty queue")
    for receipt in receipts:
        server.cli("artifact", receipt["object_id"], "--wait", str(HANG_SECONDS), check=0)


def delivered_events(server):
    result = server.cli("query", "select * from events order by event", "--project", "shop", check=0)
    return [json.loads(line) for line in result.stdout.splitlines()]


def delivered_files(directory):
    root = directory / "destination"
    return {str(path.relative_to(root)): content.decode("latin-1") for path, content in live_contents(root)}


def field_names(value, prefix=""):
    if isinstance(value, list):
        return {name for item in value for name in field_names(item, prefix)}
    if isinstance(value, dict):
        return {name for key, item in value.items() for name in (prefix + key, *field_names(item, f"{prefix}{key}."))}
    return set()


def response_shape(response):
    """The field names of a JSON body, or the media type of any other."""
    if not response.body:
        return set()
    media_type = response.headers["content-type"].split(";")[0]
    return field_names(response.json) if media_type == "application/json" else {media_type}


def metric_types(server):
    lines = server.get("/metrics").body.decode().splitlines()
    return dict(line.split()[2:] for line in lines if line.startswith("# TYPE "))


def accepts(command, flag):
    """The parser stops at the first bad argument, so it names a final unknown flag only if the rest is valid."""
    result = tallyman(*command.split(), *flag.split(), UNKNOWN_FLAG)
    return result.returncode == 2 and UNKNOWN_FLAG in result.stderr


def print_config(*arguments, env=None):
    result = tallyman("serve", "--print-config", *arguments, env=env or {})
    assert result.returncode == 0, result.stderr
    return json.loads(result.stdout)


def error_codes(checkout):
    """Read the HTTP error codes from the source, since many occur only after a disk or engine fault."""
    source = (checkout / "src/base/err.h").read_text().replace("\\\n", " ")
    rows = re.findall(r'X\(\w+,\s*"(\w+)",\s*(\d{3}),\s*(true|false)', source)
    return [[code, int(status), retryable == "true"] for code, status, retryable in rows]

"""The Python and JavaScript clients, packaged and installed outside the checkout, against real servers."""
import contextlib
import fcntl
import json
import math
import os
import re
import select
import shutil
import socket
import socketserver
import subprocess
import sys
import threading
import time

import cluster_kit
import pytest
from conftest import ROOT, batch, event, kill_with_children, replay_all, tallyman
from waiting import HANG_SECONDS, wait_for
from wrong_clock import restart_with_clock

pytestmark = [pytest.mark.integration, pytest.mark.costly, pytest.mark.no_engine]
postgres = cluster_kit.postgres
PIP = f"{sys.executable} -m pip --disable-pip-version-check --no-cache-dir"
INSTALL = {
    "python": f"{PIP} wheel --no-index --no-build-isolation ./source && {PIP} install --no-index --target . *.whl",
    "js": "npm install --prefix . --prefer-offline --no-audit ./source && node -e 'import(\"tallyman\")' && "
          "npm pack ./source && npm install --prefix . --offline --no-audit ./tallyman-*.tgz"}
INTERPRETERS = {"python": ([sys.executable, "-u", "-E", "-S"], "py"), "js": (["node"], "mjs")}


def guide_examples(language):
    return re.findall(rf"^```{language}\n(.*?)^```", (ROOT / "docs/guides/history.md").read_text(), re.M | re.S)


class Package:
    def __init__(self, language, directory):
        self.language, self.directory = language, directory
        self.interpreter, self.suffix = INTERPRETERS[language]
        shutil.copytree(ROOT / "clients" / language, directory / "source",
                        ignore=shutil.ignore_patterns("node_modules", "dist", "build", "*.tgz"))
        # The registry's certificate is checked against the true time.
        subprocess.run(INSTALL[language], shell=True, cwd=directory, check=True, timeout=HANG_SECONDS,
                       env={**os.environ, "LD_PRELOAD": ""})
        shutil.rmtree(directory / "source")
        self.driver = shutil.copy(ROOT / f"tests/history-clients/driver.{self.suffix}", directory)

    def command(self, name, url, **options):
        return [*self.interpreter, self.driver, name, url, json.dumps(options)]

    def run(self, *args, **options):
        return subprocess.check_output(self.command(*args, **options), text=True, timeout=HANG_SECONDS).split()


@pytest.fixture(scope="session")
def install(tmp_path_factory):
    packages = {}

    def once(language):
        if language not in packages:
            packages[language] = Package(language, tmp_path_factory.mktemp(language))
        return packages[language]

    return once


@pytest.fixture(params=INSTALL)
def package(request, install):
    return install(request.param)


@pytest.fixture
def start(workdir):
    """Starts a command. Returns a function that waits for that many words of its output, and returns all of them."""
    processes = []

    def run(command):
        path = workdir / f"output-{len(processes)}"
        with path.open("w") as output:
            processes.append(subprocess.Popen(command, stdout=output))

        def words(count):
            wait_for(lambda: len(path.read_text().split()) >= count, path.read_text)
            return path.read_text().split()

        return words

    yield run
    for process in processes:
        kill_with_children(process)


def response(status, header, body=b""):
    headers = f"HTTP/1.1 {status} X\r\n{header}\r\nConnection: close\r\nContent-Length: {len(body)}\r\n\r\n"
    return headers.encode() + body


class Relay(socketserver.ThreadingTCPServer):
    """Forwards to a server's socket. Each connection takes the next fault: a response to send in the server's place,
    or the number of response bytes after which it is cut."""

    daemon_threads = True

    def __init__(self):
        super().__init__(("127.0.0.1", 0), None)
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        self.target, self.faults, self.files, self.arrivals, self.silenced = None, [], {}, [], 0

    def silence(self):
        """Open connections drop their traffic from now on, but stay open."""
        self.silenced += 1

    def finish_request(self, client, _):
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as upstream:
            if not (first := client.recv(1000, socket.MSG_PEEK)):
                return
            self.arrivals.append(time.monotonic())
            silenced = self.silenced
            fault = self.faults.pop(0) if self.faults else self.files.get(first.split()[1].decode(), math.inf)
            if isinstance(fault, bytes):
                client.sendall(fault)
                while client.recv(1 << 16):
                    pass
                return
            upstream.connect(self.target.socket_path)
            while fault > 0:
                source = select.select([client, upstream], [], [])[0][0]
                if not (data := source.recv(1 << 16 if source is client else min(fault, 1 << 16))):
                    return
                fault -= len(data) if source is upstream else 0
                if silenced == self.silenced:
                    (upstream if source is client else client).sendall(data)


@pytest.fixture
def relay():
    with Relay() as made:
        threading.Thread(target=made.serve_forever, args=[0.02]).start()
        yield made
        made.shutdown()


@pytest.fixture
def server(make_server, relay):
    relay.target = make_server("--generation-bytes", "4MiB")
    return relay.target


def ids(server):
    return [e["event_id"] for e in replay_all(server)]


def restore(server, backup):
    server.stop()
    shutil.rmtree(server.data)
    assert tallyman("restore", backup, "--data", str(server.data)).returncode == 0
    server.start()


def test_the_example_in_the_guide(package, server, start):
    script = package.directory / f"guide.{package.suffix}"
    script.write_text(guide_examples(package.language)[0].replace("data/tallyman.sock", server.socket_path))
    status, key, cursor = start([*package.interpreter, script])(3)
    assert (status, [cursor]) == ("committed", ids(server)) and key == replay_all(server)[0]["record_key"]


@pytest.mark.parametrize("unix", [False, True])
def test_every_operation(package, make_server, workdir, unix):
    (workdir / "token").write_text("secret")
    server = make_server("--generation-bytes", "4MiB", "--token-file", str(workdir / "token"))
    url = f"unix:{server.socket_path}" if unix else server.url + "/"
    assert package.run("api", url, token="secret") == ["passed"]
    assert package.run("follow", server.url, token="wrong") == ["ApiError", "401"]
    assert package.run("append", url, token="secret", bytes=17 << 20, deadline=30) == ["ApiError", "413"]


def test_an_application_erases_its_own_records(package, server):
    foreign = server.append(batch("b", source="other")).json["last_event_id"]
    key = server.cli("key", "create", "--instance", "--scopes", "history:read,history:write,history:erase",
                     "--sources", "app", "--json", check=0).stdout
    assert package.run("erase", server.url, token=json.loads(key)["token"], foreign=foreign) == ["8"]
    url, backup_lock = f"unix:{server.socket_path}", os.open(server.data / "journal/segments", os.O_RDONLY)
    try:
        fcntl.flock(backup_lock, fcntl.LOCK_SH)
        assert package.run("erase_one", url, id=foreign, wait=False) == ["pending"]
        assert package.run("erase_one", url, id=foreign, wait=True, deadline=0.5) == ["Unavailable"]
    finally:
        os.close(backup_lock)
    assert package.run("erase_one", url, id=foreign, wait=True) == ["erased"]
    assert replay_all(server, source="other")[0]["payload"] is None


def test_a_reader_knows_its_lag(package, server):
    for hours in 5, 2:
        restart_with_clock(server, -hours * 3600).append(batch(f"b{hours}"))
    assert package.run("lag", restart_with_clock(server, 0).url) == ["5", "2", "2"]


def test_an_append_is_retried_until_its_deadline(package, server, relay):
    relay.faults = [response(429, "Retry-After: 1"), response(408, "A: b"), response(503, "A: b", b"<html>"), 1, 250]
    assert package.run("append", relay.url) == ["duplicate"] and len(ids(server)) == 1
    assert len(relay.arrivals) == 6 and relay.arrivals[1] - relay.arrivals[0] >= 1
    for fault, outcome in [(response(500, "A: b"), ["ApiError", "500"]),
                           (response(503, "Retry-After: 999"), ["Unavailable"])]:
        relay.faults = [fault]
        assert package.run("append", relay.url) == outcome
    relay.faults = [b""]
    assert package.run("append", relay.url, deadline=0.5, timeout=999) == ["Unavailable"]


def test_reads_resume_after_a_cut_and_after_silence(package, server, relay, start):
    server.append(batch("a", *map(event, range(2500))))
    stored = ids(server)
    for options, expected in ({}, stored), ({"last": 1500}, stored[-1500:]):
        relay.faults = [300, 5000, 500_000]
        assert package.run("replay", relay.url, **options) == expected and not relay.faults
    relay.faults = [300, 500_000, b""]
    followed = start(package.command("follow", relay.url, timeout=1))
    assert followed(2500) == stored
    relay.silence()
    server.append(batch("b"))
    assert followed(2501) == ids(server)


def test_bounds_and_searches_survive_a_lost_connection(package, server, relay):
    server.append(batch("a", *map(event, range(2500))))
    stored = ids(server)
    for options, expected in [({"before": stored[2200], "until": "9000-01-01"}, stored[:2200]),
                              ({"before": stored[1900], "last": 800, "contains": '"n":1'}, stored[1100:1900]),
                              ({"until": "1971-01-01"}, [])]:
        relay.faults = [5000]
        assert package.run("replay", relay.url, **options) == expected


def test_a_cursor_does_not_pass_a_bound(package, server):
    server.append(batch("a", *map(event, range(1500))))
    stored = ids(server)
    for options, expected in [({"before": stored[1200]}, stored[1199]),
                              ({"before": stored[1200], "after": stored[1199]}, stored[1199]),
                              ({"before": stored[5], "last": 10}, stored[4]),
                              ({"until": "1971-01-01", "after": stored[3]}, stored[3]),
                              ({"until": None, "kind": "absent"}, stored[-1])]:
        assert package.run("cursor", server.url, **options) == [expected], options


def test_a_cursor_never_moves_back(package, relay):
    """A server of 0.6.0 responds like this after damage."""
    early, late = (f"018f000{n}-0000-7000-8000-000000000000" for n in (1, 2))
    for end in early, None:
        page = json.dumps({"type": "page", "next_after": late, "snapshot_through_event_id": end}) + "\n"
        relay.faults = [response(200, "A: b", page.encode())]
        assert package.run("cursor", relay.url, after=late) == [late]


def test_concurrent_updates_of_records_lose_nothing(package, server, start):
    for output in [start(package.command("count", server.url, key=key, batches=15)) for key in "aabb"]:
        assert output(15) == ["committed"] * 15
    for key in "ab":
        assert [e["payload"] for e in replay_all(server, record_key=key)] == list(range(30))


def test_a_python_reader_continues_after_an_error(install, server, relay):
    server.append(batch("a", *map(event, range(2500))))
    stored = ids(server)
    for way, last, count in ("events", None, 2500), ("pages", 1500, 1500), ("apages", None, 2500), ("streams", None, 1):
        relay.faults = [1 if way == "streams" else 50_000, response(503, "Retry-After: 999")]
        assert install("python").run("again", relay.url, way=way, last=last) == stored[-count:]


def test_appending_and_following_survive_kills(package, server, start):
    followed = start(package.command("follow", server.url))
    followed(server.append(batch("first")).json["events"])
    appended = start(package.command("append", server.url, batches=600))
    for _ in range(2):
        appended(min(len(appended(0)) + 10, 600))
        server.kill()
        server.start()
    assert set(appended(600)) <= {"committed", "duplicate"} and followed(601) == ids(server)
    assert [e["batch_id"] for e in replay_all(server)[1:]] == [f"client-{n}" for n in range(600)]


def test_appending_and_following_survive_a_takeover(package, postgres, relay, start, workdir):
    instance = cluster_kit.Instance(postgres, workdir)
    try:
        relay.target = first = instance.first()
        followed = start(package.command("follow", relay.url))
        followed(instance.append()["events"])
        second = instance.node("b", takeover=cluster_kit.SOON)
        appended = start(package.command("append", relay.url, batches=100))
        wait_for(lambda: appended(0) or second.ready())
        relay.target = second  # It responds with 503 until it has taken over.
        first.kill()
        assert set(appended(100)) <= {"committed", "duplicate"}
        instance.append()
        assert followed(104) == ids(second)
    finally:
        for node in instance.running():
            node.kill()


def test_a_restore_fails_only_the_readers_that_lost_events(package, server, start, workdir):
    server.append(batch("kept"))
    server.cli("backup", str(workdir / "backup"), check=0)
    server.append(batch("lost"))
    followed = start(package.command("follow", server.url))
    kept, lost = followed(2)
    restore(server, str(workdir / "backup"))
    new = server.append(batch("new")).json["last_event_id"]
    assert followed(3) == [kept, lost, "RolledBack"]
    assert [package.run("replay", server.url, after=after) for after in (kept, lost)] == [[new], ["RolledBack"]]


@pytest.mark.parametrize("command", ["replay", "follow"])
def test_damage_is_an_error(package, server, command):
    server.append(batch("a", *map(event, range(1000))))
    with open(server.data / "journal/tail.ndjson", "r+b") as tail:
        tail.seek(tail.read().rindex(b"upserted"))
        tail.write(b"x")
    assert package.run(command, server.url)[-1] == "ReadFailed"
    server.stop()
    server.start()
    assert package.run(command, server.url)[-1] == "ReadFailed"


def test_the_client_and_the_event_source_of_the_guide_in_a_browser(install, server, relay, start, workdir):
    """The page reports what it sees by appending to the source `page`."""
    page = """<link rel=icon href="data:,"><script type=module>
        import { Client } from "/index.js";
        const client = new Client(location.origin);
        const report = (id) =>
            client.append("page", [{stream: "s", record_key: id, kind: "k", payload: 1}], {batchId: id});
        const show = () => report("shown"), rebuild = () => report("rebuilt");
        %s
        try { for await (const _ of client.follow({source: "accounts"})) await report("followed"); }
        catch (error) { report(error.name); }
        </script>""" % guide_examples("js")[1]
    relay.files = {f"/{path.name}": response(200, "Content-Type: text/javascript", path.read_bytes())
                   for path in install("js").directory.glob("node_modules/tallyman/dist/*.js")}
    relay.files["/"] = response(200, "Content-Type: text/html", page.encode())

    def reports():
        return {e["batch_id"] for e in replay_all(server, source="page")}

    server.cli("backup", str(workdir / "backup"), check=0)
    server.append(batch("lost", source="accounts"))
    start([os.environ.get("CHROMIUM", "chromium-headless-shell"), "--no-sandbox", "--disable-gpu", "--no-proxy-server",
           "--disable-background-networking", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
           "--remote-debugging-port=0", f"--user-data-dir={workdir}/profile", relay.url])
    wait_for(lambda: reports() == {"shown", "followed"}, reports)
    restore(server, str(workdir / "backup"))
    wait_for(lambda: reports() >= {"rebuilt", "RolledBack"}, reports)

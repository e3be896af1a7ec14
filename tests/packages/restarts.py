"""Upgrades and restarts the packaged service under systemd while events arrive; run-systemd starts it."""
import contextlib
import http.client
import json
import os
import pathlib
import queue
import re
import socket
import ssl
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from production import AUTHORITY, URL, allow_slow_queries, eventually, running, sh, use_local_authority
from production import wait_until_public

SETTINGS = pathlib.Path("/etc/tallyman/tallyman.json")
RATE = 20


class Visitors:
    """Send each event once. Direct requests have a new connection each; those through Caddy reuse theirs."""

    def __init__(self):
        self.token = json.loads(sh("tallyman project create site --json"))["capture_token"]
        self.accepted, self.idle, self.tls = [], queue.LifoQueue(), None

    def connect(self, route):
        if route == "direct":
            return http.client.HTTPConnection("127.0.0.1", 8080, timeout=600)
        with contextlib.suppress(queue.Empty):
            return self.idle.get_nowait()
        return http.client.HTTPSConnection("tally.example", timeout=600, context=self.tls)

    def send(self, route):
        began, name, connection = time.monotonic(), os.urandom(8).hex(), self.connect(route)
        try:
            connection.request("POST", "/capture",
                               json.dumps({"api_key": self.token, "event": "e", "distinct_id": name}))
            response = connection.getresponse()
            response.read()
        except (OSError, http.client.HTTPException) as error:
            return began, time.monotonic(), error
        if route == "direct":
            connection.close()
        else:
            self.idle.put(connection)
        if response.status == 200:
            self.accepted.append(name)
        return began, time.monotonic(), response.status

    def wait_for_responses(self):
        """Until a request that is sent now has been served, and a second's worth of others."""
        assert self.send("direct")[2] == self.send("proxy")[2] == 200
        count = len(self.accepted)
        eventually(lambda: len(self.accepted) >= count + RATE, "more responses", pause=0.5)

    @contextlib.contextmanager
    def load(self):
        """Yields a list that afterwards holds the start, end and outcome of each failed request."""
        self.tls, self.idle = ssl.create_default_context(cafile=AUTHORITY / "root.crt"), queue.LifoQueue()
        done, requests, failures, began = threading.Event(), [], [], time.monotonic()

        def generate():
            while not done.wait(began + len(requests) / RATE - time.monotonic()):
                requests.append(pool.submit(self.send, ("direct", "proxy")[len(requests) % 2]))

        with ThreadPoolExecutor(400) as pool:
            generator = pool.submit(generate)
            try:
                self.wait_for_responses()
                yield failures
                self.wait_for_responses()
            finally:
                done.set()
                generator.result()
        failures += [request.result() for request in requests if request.result()[2] != 200]
        print(f"{len(requests)} requests in {time.monotonic() - began:.0f} s, {len(failures)} failed: {failures[:20]}")


def show(name):
    return sh(f"systemctl show --value -p {name} tallyman").strip()


def refuses(port):
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) != 0


def upgrade():
    sh("dpkg --install old/*.deb; tallyman --version | grep -F 0.4.0")
    eventually(lambda: sh("tallyman project list --json"), "the released server")
    visitors = Visitors()
    assert visitors.send("direct")[2] == 200
    use_local_authority()
    sh(f"tallyman setup --public-url {URL}; dpkg --install ./tallyman_*.deb; tallyman project list | grep site")
    assert (show("Type"), show("NFileDescriptorStore")) == ("notify", "1")
    sh(f"tallyman setup --public-url {URL}; grep lb_try_duration /etc/caddy/Caddyfile")
    return visitors


def check_changed_settings():
    original = SETTINGS.read_text()
    SETTINGS.write_text(original.replace('"listen"', '"lisen"'))
    assert "failed" in sh("! systemctl restart tallyman 2>&1")
    eventually(lambda: 'key "lisen"' in sh("! systemctl status --full tallyman"), "the cause")
    assert refuses(8080)

    pathlib.Path("/etc/systemd/system/tallyman.service.d/port.conf").write_text(
        "[Service]\nAmbientCapabilities=CAP_NET_BIND_SERVICE\n")
    sh("systemctl daemon-reload")
    for host, port in ("127.0.0.1", 81), ("0.0.0.0", 81), ("127.0.0.1", 8080):
        SETTINGS.write_text(original.replace("127.0.0.1:8080", f"{host}:{port}"))
        sh(f"systemctl restart tallyman; curl -fsS 127.0.0.1:{port}/healthz")
        assert show("NFileDescriptorStore") == "1"
    assert refuses(81)
    sh("systemctl stop tallyman; rm /etc/systemd/system/tallyman.service.d/port.conf; systemctl daemon-reload")
    assert refuses(8080)


def check_restarts(visitors):
    with visitors.load() as failures:
        for _ in range(5):
            sh("systemctl restart tallyman; tallyman project list")
            visitors.wait_for_responses()
        pid = show("MainPID")
        sh("dpkg --install ./tallyman_*.deb")
        assert show("MainPID") != pid
    assert failures == []

    pid = int(show("MainPID"))
    with visitors.load() as failures:
        killed = time.monotonic()
        os.kill(pid, 9)
        eventually(lambda: not os.path.exists(f"/proc/{pid}"), "the end of the process", pause=0.01)
        gone = time.monotonic()
        eventually(lambda: sh("tallyman project list"), "the automatic restart")
    for began, ended, outcome in failures:
        assert began < gone and ended > killed and not isinstance(outcome, ConnectionRefusedError)


def check_confinement():
    for unit in "tallyman", "tallyman-backup":
        print(sh(f"systemd-analyze security --threshold=39 {unit} | tail -n 1"))
    sandbox = json.loads(sh("tallyman status --json || :"))["sandbox"]
    assert sandbox["landlock"] > 0 and sandbox["seccomp"], sandbox
    assert sh("runuser -u tester -G tallyman -- cat /var/spool/tallyman/*/reel.txt") == "reel one\n"
    assert "sudo" in sh("! runuser -u tester -- tallyman project list 2>&1")
    sh("""install -d -g tallyman -m 2770 /srv/shared
          tallyman project create shared --directory /srv/shared
          tallyman artifact "$(tallyman put check-jobs --project shared | jq -r .object_id)" --wait 120""")


def check_clients():
    with running("sh", "-c", "TALLYMAN_TOKEN=$(cat /var/lib/tallyman-keys/token) "
                 "exec python3 /usr/share/doc/tallyman/examples/sqlite-view.py /tmp/view"):
        eventually(lambda: sh("grep -l hello /tmp/view*"), "the view")
    sh("""node --input-type=module -e 'import { Client } from "/usr/share/nodejs/tallyman/dist/index.js"'""")


def main():
    assert os.environ.get("DISPOSABLE_ROOT"), "this changes the system; use tests/packages/run"
    allow_slow_queries()
    visitors = upgrade()
    check_changed_settings()
    sh("dpkg --install ./tallyman-engine_*.deb; systemctl restart tallyman caddy")
    wait_until_public()
    sh("./check-jobs http://127.0.0.1:8080")
    check_confinement()
    check_clients()
    check_restarts(visitors)
    sh("tallyman wait --timeout 15m")
    stored = sh("tallyman query --project site --format csv 'SELECT distinct_id FROM events'")
    assert set(visitors.accepted) <= set(re.findall(r"\w{16}", stored))
    sh("systemctl stop tallyman; tallyman verify --chain")
    print(f"restarts: passed, and all {len(visitors.accepted)} accepted events are stored")


if __name__ == "__main__":
    main()

"""Upgrades and restarts the packaged service under systemd while events arrive; run-systemd starts it."""
import contextlib
import http.client
import json
import os
import pathlib
import queue
import re
import socket
import subprocess
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor

from real_minio import Minio

SETTINGS = pathlib.Path("/etc/tallyman/tallyman.json")
RATE = 20
SETUP = "tallyman setup --public-url https://tally.example"
PATIENCE = 1200  # seconds; the processor is emulated


def sh(script):
    return subprocess.check_output(["bash", "-euxo", "pipefail", "-c", script], text=True, timeout=PATIENCE)


def eventually(check, what, pause=5):
    deadline = time.monotonic() + PATIENCE / 2
    while time.monotonic() < deadline:
        with contextlib.suppress(subprocess.CalledProcessError):
            if check():
                return
        time.sleep(pause)
    raise AssertionError(f"timed out waiting for {what}")


class Visitors:
    """Send each event once. Direct requests have a new connection each; those through Caddy reuse theirs."""

    def __init__(self):
        self.token = json.loads(sh("tallyman project create site --json"))["capture_token"]
        self.accepted, self.idle = [], queue.LifoQueue()

    def connect(self, route):
        if route == "direct":
            return http.client.HTTPConnection("127.0.0.1", 8080, timeout=600)
        with contextlib.suppress(queue.Empty):
            return self.idle.get_nowait()
        return http.client.HTTPConnection("127.0.0.1", timeout=600)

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
        self.idle = queue.LifoQueue()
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
    sh(f"{SETUP}; dpkg --install ./tallyman_*.deb; tallyman project list | grep site")
    assert (show("Type"), show("NFileDescriptorStore")) == ("notify", "1")
    sh(f"{SETUP}; grep lb_try_duration /etc/caddy/Caddyfile")
    # Without TLS, whose handshakes would overload the emulator.
    sh("sed -i s,https://tally.example,http://127.0.0.1, /etc/caddy/Caddyfile; systemctl start caddy")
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


def check_crash(visitors):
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
    env = {"TALLYMAN_TOKEN": pathlib.Path("/var/lib/tallyman-keys/token").read_text().strip()}
    with subprocess.Popen(["python3", "/usr/share/doc/tallyman/examples/sqlite-view.py", "/tmp/view"], env=env) as view:
        eventually(lambda: view.poll() is not None or sh("grep -l hello /tmp/view*"), "the view")
        assert view.poll() is None
        view.terminate()
    sh("""node --input-type=module -e 'import { Client } from "/usr/share/nodejs/tallyman/dist/index.js"'""")


def check_backup_unit():
    minio = Minio(pathlib.Path("/tmp/minio"), 9000)
    with contextlib.ExitStack() as stack:
        stack.push(minio.start(PATIENCE))
        minio.bucket("backups")
        pathlib.Path("/etc/tallyman/credentials").write_text(f"{minio.access_key}\n{minio.secret_key}\n")
        pathlib.Path("/etc/tallyman/backup.env").write_text(
            f'BACKUP_URL=s3://backups/vm\nBACKUP_OPTIONS="--endpoint {minio.url} --region {minio.region} '
            '--credentials-file /etc/tallyman/credentials"\n')
        sh("systemctl start tallyman-backup")
        eventually(lambda: sh("journalctl -o cat -u tallyman-backup | grep '^backup .* in s3:'"), "a backup", pause=15)
        sh("systemctl restart tallyman; systemctl stop tallyman-backup")


def check_jobs(visitors):
    sh("dpkg --install ./tallyman-engine_*.deb; systemctl restart tallyman; ./check-jobs http://127.0.0.1:8080")
    stored = sh("tallyman query --project site --format csv 'SELECT distinct_id FROM events'")
    assert set(visitors.accepted) <= set(re.findall(r"\w{16}", stored))
    print(f"all {len(visitors.accepted)} accepted events are stored")


def passes(check, *arguments):
    """A boot is slow, so the other checks run after a failure too."""
    try:
        check(*arguments)
    except Exception:
        traceback.print_exc()
        return False
    print(f"{check.__name__}: passed")
    return True


def main():
    assert os.environ.get("DISPOSABLE_ROOT"), "this changes the system; use tests/packages/run"
    overrides = pathlib.Path("/etc/systemd/system/tallyman.service.d")
    overrides.mkdir()
    (overrides / "slow.conf").write_text("[Service]\nEnvironment=TALLYMAN_QUERY_TIME_MS=100s\n")
    visitors = upgrade()
    # The engine is installed after the restarts, because each start of it takes a minute.
    results = [passes(check_restarts, visitors), passes(check_crash, visitors), passes(check_changed_settings),
               passes(check_jobs, visitors), passes(check_backup_unit), passes(check_confinement),
               passes(check_clients)]
    sh("systemctl stop tallyman; tallyman verify --chain")
    assert all(results)


if __name__ == "__main__":
    main()

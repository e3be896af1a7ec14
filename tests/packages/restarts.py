"""Upgrades and restarts the packaged service under systemd while events arrive; run-systemd starts it."""
import contextlib
import json
import os
import pathlib
import re
import select
import socket
import subprocess
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor

from real_minio import Minio

SETTINGS = pathlib.Path("/etc/tallyman/tallyman.json")
RATE = 20
WAITING_MAX = 200
DIRECT, CADDY = 8080, 80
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
    """Send each event once, on a new connection. Plain sockets in one thread leave the emulator time for the server."""

    def __init__(self):
        self.token = json.loads(sh("tallyman project create site --json"))["capture_token"]
        self.accepted, self.failures, self.waiting, self.poll = [], [], {}, select.epoll()
        self.served = {DIRECT: 0, CADDY: 0}  # when the latest accepted request began

    def send(self, port):
        began, name = time.monotonic(), os.urandom(8).hex()
        body = f'{{"api_key":"{self.token}","event":"e","distinct_id":"{name}"}}'
        client = socket.socket()
        try:
            client.connect(("127.0.0.1", port))
            client.sendall(f"POST /capture HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {len(body)}\r\n\r\n"
                           f"{body}".encode())
        except OSError as error:
            self.failures.append((began, time.monotonic(), error))
            return
        self.waiting[client.fileno()] = client, port, began, name
        self.poll.register(client, select.EPOLLIN)

    def receive(self, seconds):
        for fd, _ in self.poll.poll(seconds):
            client, port, began, name = self.waiting.pop(fd)
            self.poll.unregister(fd)
            outcome = "reset"
            with client, contextlib.suppress(ConnectionResetError):
                outcome = client.recv(4096)[:12]
            if outcome == b"HTTP/1.1 200":
                self.accepted.append(name)
                self.served[port] = max(self.served[port], began)
            else:
                self.failures.append((began, time.monotonic(), outcome))

    def generate(self, done):
        """A machine that cannot keep up gets fewer requests, as the printed rate shows."""
        began = due = time.monotonic()
        count = 0
        while self.waiting or not done.is_set():
            while due <= time.monotonic():
                due += 1 / RATE
                if len(self.waiting) < WAITING_MAX and not done.is_set():
                    self.send((DIRECT, CADDY)[count % 2])
                    count += 1
            self.receive(max(0, due - time.monotonic()))
        print(f"{count} requests, {count / (due - began):.1f}/s, {len(self.failures)} failed", self.failures[:20])

    def wait_for_responses(self):
        now = time.monotonic()
        eventually(lambda: min(self.served.values()) > now, "responses to new requests", pause=1)
        print(f"{len(self.accepted)} accepted, {len(self.failures)} failed")

    @contextlib.contextmanager
    def load(self):
        """Yields a list that afterwards holds the start, end and outcome of each failed request."""
        done, self.failures = threading.Event(), []
        with ThreadPoolExecutor() as pool:
            generator = pool.submit(self.generate, done)
            try:
                self.wait_for_responses()
                yield self.failures
                self.wait_for_responses()
            finally:
                done.set()
                generator.result()


def show(name):
    return sh(f"systemctl show --value -p {name} tallyman").strip()


def refuses(port):
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) != 0


def upgrade():
    sh("dpkg --install old/*.deb; tallyman --version | grep -F 0.13.0")
    eventually(lambda: sh("tallyman project list --json"), "the released server")
    visitors = Visitors()
    visitors.send(DIRECT)
    visitors.receive(PATIENCE)
    assert visitors.accepted
    sh(f"{SETUP}; dpkg --install ./tallyman_*.deb; tallyman project list | grep site")
    assert (show("Type"), show("NFileDescriptorStore")) == ("notify", "1")
    sh(f"{SETUP}; grep keepalive_idle_conns_per_host /etc/caddy/Caddyfile")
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
    with subprocess.Popen(["python3", "/usr/share/doc/tallyman/examples/sqlite-view.py", "/tmp/view",
                           "http://127.0.0.1:8080"], env=env) as view:
        eventually(lambda: view.poll() is not None or sh("grep -l hello /tmp/view*"), "the view")
        assert view.poll() is None
        view.terminate()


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

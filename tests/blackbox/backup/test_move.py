"""The manual's planned move, under traffic. A directory stands for each machine's root, and the test for systemd."""
import concurrent.futures
import http.client
import itertools
import json
import os
import re
import shlex
import subprocess
import threading
import uuid

import pytest
from artifact_world import BODY, TUS
from backup_kit import Remote
from conftest import BINARY, ROOT, batch, event, verify
from mutation_client import Client
from waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.no_asan]
PAGE = (ROOT / "docs/operations/moving.md").read_text()
SHELL = f"""
sudo() {{ "$@"; }}
systemctl() {{ echo systemctl "$@"; read -r; }}
tallyman() {{ [ "$1" = setup ] || {shlex.quote(str(BINARY))} "$@"; }}
"""


def follow(block, root, server):
    block = re.sub(r" /(?=etc/|var/| )", f" {root}/", block).replace("-o tallyman -g tallyman ", "")
    with subprocess.Popen(["bash", "-ec", SHELL + block], cwd=root.parent, text=True, stdin=subprocess.PIPE,
                          stdout=subprocess.PIPE, env={**os.environ, "TALLYMAN_DATA": str(server.data)}) as shell:
        for words in map(str.split, shell.stdout):
            if words[:1] != ["systemctl"]:
                continue
            if "tallyman" in words and server.process is not None:
                assert server.stop() == 0
            if "tallyman" in words and words[1] == "restart":
                server.start()
            print(file=shell.stdin, flush=True)
    assert shell.returncode == 0


def install(root):
    for folder in "etc/tallyman", "var/lib/tallyman", "var/lib/tallyman-keys", "var/spool/tallyman":
        (root / folder).mkdir(parents=True, mode=0o700)


class Traffic:
    """Nothing is sent twice, so a retry cannot hide a loss."""

    def __init__(self, client):
        self.client, self.server, self.done = client, client.server, threading.Event()
        self.ledger = {self.capture: [], self.append: [], self.upload: []}

    def capture(self, _n):
        sent = {"api_key": self.client.token, "event": "e", "distinct_id": "u", "uuid": str(uuid.uuid4())}
        return self.client.request("POST", "/capture", sent).status == 200 and sent["uuid"]

    def append(self, n):
        return self.server.append(batch(f"b{n}", event(key=f"k{n}"))).status == 200 and f"k{n}"

    def upload(self, n):
        content = b"file %d" % n
        response = self.server.request("POST", f"/files/?project={self.client.name}", content,
                                       {**TUS, **BODY, "Upload-Length": str(len(content))})
        return response.status == 201 and (response.headers["location"][-32:], content)

    def run(self, send):
        for n in itertools.takewhile(lambda _: not self.done.wait(0.1), itertools.count()):
            try:
                self.ledger[send] += filter(None, [send(n)])
            except (OSError, http.client.HTTPException):
                pass

    def wait_for_more(self):
        before = {send: len(acknowledged) for send, acknowledged in self.ledger.items()}
        wait_for(lambda: all(len(self.ledger[send]) >= count + 5 for send, count in before.items()))


def test_a_planned_move_keeps_everything_that_was_acknowledged(make_server, minio, workdir):
    old, new, resume = re.findall(r"^```sh no-run\n(.*?)^```$", PAGE, re.M | re.S)
    root, remote = workdir / "root", Remote(minio, workdir)
    spool = root / "var/spool/tallyman"
    install(root)
    remote.credentials = remote.credentials.rename(root / "var/lib/tallyman-keys/backup-credentials")
    (root / "etc/tallyman/backup.env").write_text(
        f"BACKUP_URL={remote.url}\nBACKUP_OPTIONS='{' '.join(remote.args()[1:])}'\n")
    server = make_server("--min-free-bytes", "1", name="root/var/lib/tallyman")
    client = Client(server)
    server.cli("project", "set", client.name, "--no-require-key", "--directory", str(spool), "--no-require-checksum",
               "--retention=1s", check=0)
    traffic = Traffic(client)
    with concurrent.futures.ThreadPoolExecutor(3) as pool:
        senders = [pool.submit(traffic.run, send) for send in traffic.ledger]
        try:
            traffic.wait_for_more()
            wait_for(lambda: server.metric("tallyman_sink_delivered_total") > 0, "an event in the engine")
            remote.backup(server.data)  # the last scheduled one
            wait_for(lambda: any(server.data.glob("proofs/*.json")), "a file that only the destination has")
            traffic.wait_for_more()
            follow(old, root, server)
            root.rename(workdir / "old")
            install(root)
            follow(new, root, server)
            follow(resume, root, server)
            traffic.wait_for_more()
        finally:
            traffic.done.set()
        for sender in senders:
            sender.result()

    server.settle()
    events, keys, files = traffic.ledger.values()
    rows = server.cli("query", "SELECT uuid FROM events", "--project", client.name, "--format", "csv", check=0).stdout
    assert [rows.count(id) for id in events] == [1] * len(events)
    assert set(keys) <= {json.loads(line)["record_key"] for line in server.cli("replay", check=0).stdout.splitlines()}
    for id, content in files:
        wait_for(lambda: content in [path.read_bytes() for path in spool.glob(f"{id}/[!.]*")])
        server.cli("receipt", id, check=0)
    remote.backup(server.data)
    assert server.get("/api/v1/status", unix=True).json["problems"] == []
    assert server.stop() == 0
    verify(server.data)
    print(f"acknowledged and kept: {len(events)} events, {len(keys)} batches, {len(files)} files")

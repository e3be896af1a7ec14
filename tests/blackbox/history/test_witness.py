"""Runs the script of docs/guides/witness.md against a small witness that follows c2sp.org/tlog-witness."""
import base64
import http.server
import re
import shutil
import subprocess
import threading
import time

import pytest
from conftest import ROOT, tallyman
from export_verifier import Refused, check_signatures, is_signature, middle, sha256
from proof_kit import Auditor, fill
from waiting import HANG_SECONDS

pytestmark = pytest.mark.no_engine
FLAGS = ("--generation-bytes", "256KiB", "--no-deliver")
NAME = "witness.example/w1"
OTHER_SITES = {"/empty/add-checkpoint": "", "/page/add-checkpoint": "<html>Welcome</html>\n"}
REQUEST = re.compile(r"old (0|[1-9]\d*)\n((?:.+\n){0,63})\n((.+)\n(\d+)\n(.+)\n)\n((?:— \S+ \S+\n)+)")


def is_consistent(old, old_root, size, root, proof):
    """Follows SUBPROOF of RFC 6962, section 2.1.2, and returns to the root with both trees' hashes."""
    def hashes(a, b):
        if b == old:
            return (old_root,) * 2 if a == 0 else (proof.pop(),) * 2
        m, sibling = middle(a, b), proof.pop()
        if old <= m:
            before, after = hashes(a, m)
            return before, sha256(b"\1" + after + sibling)
        return tuple(sha256(b"\1" + sibling + right) for right in hashes(m, b))

    return (old == 0 or hashes(0, size) == (old_root, root)) and not proof


class Witness(http.server.HTTPServer):
    def __init__(self, directory):
        super().__init__(("127.0.0.1", 0), AddCheckpoint)
        self.directory, self.keys, self.latest = directory, {}, {}
        self.openssl("genpkey -algorithm ed25519 -out witness.pem")
        self.public_key = self.openssl("pkey -in witness.pem -pubout -outform DER")[-32:]
        self.key_id = sha256(f"{NAME}\n\4".encode() + self.public_key)[:4]

    def openssl(self, arguments):
        return subprocess.check_output(["openssl", *arguments.split()], cwd=self.directory)

    def register(self, auditor):
        self.keys[auditor.checkpoint().split("\n")[0]] = auditor.vkey

    def add_checkpoint(self, body):
        if not (match := REQUEST.fullmatch(body)):
            return 400, ""
        old, proof, checkpoint, origin, size, root, signatures = match.groups()
        if origin not in self.keys:
            return 404, ""
        try:
            check_signatures(self.keys[origin], checkpoint, signatures)
        except Refused:
            return 403, ""
        known, offered = self.latest.get(origin, (0, None)), (int(size), base64.b64decode(root))
        if int(old) > int(size):
            return 400, ""
        if int(old) != known[0]:
            return 409, f"{known[0]}\n"
        if not is_consistent(*known, *offered, [base64.b64decode(line) for line in proof.split()]):
            return 422, ""
        self.latest[origin], now = offered, int(time.time())
        (self.directory / "message").write_text(f"cosignature/v1\ntime {now}\n{checkpoint}")
        signature = self.openssl("pkeyutl -sign -inkey witness.pem -rawin -in message")
        return 200, f"— {NAME} {base64.b64encode(self.key_id + now.to_bytes(8, 'big') + signature).decode()}\n"

    def has_cosigned(self, note):
        signature = base64.b64decode(note.split(f"— {NAME} ")[1])
        message = f"cosignature/v1\ntime {int.from_bytes(signature[4:12], 'big')}\n" + note.split("\n\n")[0] + "\n"
        return signature[:4] == self.key_id and is_signature(self.public_key, message.encode(), signature[12:])


class AddCheckpoint(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        request = self.rfile.read(int(self.headers["Content-Length"])).decode()
        if self.path in OTHER_SITES:
            status, body = 200, OTHER_SITES[self.path]
        else:
            assert self.requestline.split()[1] == "/add-checkpoint"  # self.path hides a doubled slash
            status, body = self.server.add_checkpoint(request)
        self.send_response(status)
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_):
        pass


@pytest.fixture
def witness(workdir):
    with Witness(workdir) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield server
        server.shutdown()


def test_a_witness_cosigns_one_history_and_refuses_a_fork(witness, make_server, workdir):
    script = re.search(r"```sh no-run\n(#!.*?)```", (ROOT / "docs/guides/witness.md").read_text(), re.S)[1]
    cosigned = workdir / "cosigned.txt"

    def cosign(auditor, failure=None, path=""):
        before = cosigned.exists() and cosigned.read_text()
        url = f"http://127.0.0.1:{witness.server_port}{path}"
        command = ["sh", "-c", script, "cosign", auditor.server.data, url]
        result = subprocess.run(command, cwd=workdir, capture_output=True, text=True, timeout=HANG_SECONDS)
        if failure:
            assert result.returncode != 0 and failure in result.stderr
            assert before == (cosigned.exists() and cosigned.read_text())
        else:
            assert result.returncode == 0, result.stderr
            note = cosigned.read_text()
            assert note.startswith(auditor.checkpoint()) and witness.has_cosigned(note)
            auditor.check(note)

    ours = Auditor(make_server(*FLAGS), workdir)
    cosign(ours, "responded with 404")
    witness.register(ours)
    for step, more in enumerate([0, 5, 0, 3, 300]):
        fill(ours.server, more, f"step{step}-")
        cosign(ours)
    cosign(ours, path="/")
    for path in "/empty", "/page":
        cosign(ours, "no cosignature", path)
    assert "extends" in ours.check(ours.server.cli("replay", "--proof", check=0).stdout, since=cosigned.read_text())

    ours.server.cli("backup", str(workdir / "backup"), check=0)
    assert ours.server.stop() == 0
    shutil.copytree(ours.server.data, workdir / "copy")
    ours.server.start()
    fill(ours.server, 4, "ours")
    cosign(ours)
    fork = Auditor(make_server(*FLAGS, name="copy"), workdir)
    cosign(fork, "error: 400")
    fill(fork.server, 9, "fork")
    cosign(fork, "responded with 422")

    assert tallyman("restore", str(workdir / "backup"), "--data", str(workdir / "restored")).returncode == 0
    restored = Auditor(make_server(*FLAGS, name="restored"), workdir)
    cosign(restored, "responded with 404")
    witness.register(restored)
    cosign(restored)

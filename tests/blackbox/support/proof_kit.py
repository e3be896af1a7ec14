"""An auditor's view of a server, and RFC 6962 written out plainly to compare with."""
import base64
import hashlib
import itertools
import json

from conftest import batch, event, tallyman
from waiting import wait_for


def root_of(events):
    level = [hashlib.sha256(b"\0" + bytes.fromhex(e["event_hash"])).digest() for e in events]
    while len(level) > 1:
        pairs = [hashlib.sha256(b"\1" + left + right).digest() for left, right in zip(level[::2], level[1::2])]
        level = pairs + level[2 * len(pairs):]
    return base64.b64encode(level[0] if level else hashlib.sha256().digest()).decode()


def fill(server, count, prefix="b", step=1000):
    for at in range(0, count, step):
        response = server.append(batch(f"{prefix}{at}", *map(event, range(at, min(at + step, count)))))
        assert response.status == 200, response.body


class Auditor:
    numbers = itertools.count()

    def __init__(self, server, directory):
        self.server, self.directory = server, directory
        self.vkey = server.cli("head", "--vkey", check=0).stdout.strip()

    def get(self, target, **headers):
        def attempt():
            response = self.server.get(target, headers=headers)
            return None if response.status == 429 else response

        response = wait_for(attempt, "the tree")
        assert response.status == 200, response.body
        return response.body.decode()

    def checkpoint(self, size=None):
        return self.get("/v1/checkpoint" + ("" if size is None else f"?size={size}"))

    def proof(self, stored, size=None):
        query = "" if size is None else f"?size={size}"
        return self.get(f"/v1/proofs/{stored['event_id']}{query}", Accept="application/json")

    def save(self, content):
        path = self.directory / f"file-{next(self.numbers)}"
        content = json.dumps(content) if isinstance(content, dict) else content
        path.write_bytes(content if isinstance(content, bytes) else content.encode())
        return str(path)

    def check(self, content, since=None, code=0, vkey=None):
        more = ["--since", self.save(since)] if since is not None else []
        result = tallyman("check", self.save(content), "--vkey", vkey or self.vkey, *more)
        assert result.returncode == code, result.stderr
        assert result.stdout.startswith("verified") if code == 0 else result.stdout == ""
        return result.stdout + result.stderr

    def since(self, old, code=0):
        result = self.server.cli("head", "--checkpoint", "--since", self.save(old), check=code)
        if code == 0:
            self.check(result.stdout, since=old)
        return result

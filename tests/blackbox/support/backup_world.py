"""A server with data in every store, and checks of its backups."""
import copy
import json
import os
import sqlite3
import subprocess
import threading
import uuid as uuids

from artifact_world import Artifacts, seeded
from capture_world import traced
from conftest import BINARY, batch, event, tallyman
from ledger import Ledger, Sent
from waiting import HANG_SECONDS


def backup(server_or_data, place, code=0, under=(), **kw):
    """The JSON that the command prints."""
    data = getattr(server_or_data, "data", server_or_data)
    result = subprocess.run([*under, BINARY, "backup", str(place), "--data", str(data), "--json", *kw.pop("args", ())],
                            capture_output=True, text=True, timeout=HANG_SECONDS, stdin=subprocess.DEVNULL,
                            env={**os.environ, **(traced() if under else {})}, **kw)
    assert result.returncode == code, (result.returncode, result.stdout, result.stderr)
    return json.loads(result.stdout) if code in (0, 4) else result.stderr


def restore(place, data, *args, code=0):
    result = tallyman("restore", str(place), "--data", str(data), "--json", *args)
    assert result.returncode == code, (result.returncode, result.stdout, result.stderr)
    return json.loads(result.stdout) if code == 0 else result.stderr


def tree(place):
    """The latest one. The directory must hold only the retained backups."""
    listed = json.loads((place / "backup.json").read_text())
    older = list(range(max(1, listed["number"] - listed.get("keep", 1) + 1), listed["number"]))
    for about in (json.loads(path.read_text()) for path in place.glob("backup-*.json")):
        if listed.get("keep") == 7 and about["started_ms"] // 86_400_000 < listed["started_ms"] // 86_400_000:
            older.append(about["number"])  # the test has run over midnight
    retained = [name for n in older for name in (f"backup-{n:06}.json", f"tree-{n:06}")]
    saved = f"backup-{listed['number']:06}.json"  # by a run that failed just before its commit
    assert {p.name for p in place.iterdir()} - {saved} == {"backup.json", "lock", listed["tree"], *retained}
    return place / listed["tree"]


class World:
    """A server with a client at each door, and what these were told."""

    def __init__(self, server, workdir):
        self.server = server
        self.ledger = Ledger(workdir / "ledger.ndjson")
        self.files = Artifacts(server, workdir)
        self.token = json.loads(server.cli("project", "create", "web", "--json", check=0).stdout)["capture_token"]
        self.acked, self.count = {}, 0
        self.stop = threading.Event()
        self.errors, self.threads = [], []

    def append(self, events=3, size=900):
        self.count += 1
        payload = {"n": self.count, "fill": "x" * size}
        sent = Sent(batch(f"b{self.count}", *[{**event(i), "payload": payload} for i in range(events)]))
        answer = self.ledger.append(self.server, sent)
        assert answer.status == 200, answer.body

    def capture(self):
        n, items = len(self.acked), {}
        for i in range(5):
            items[str(uuids.uuid4())] = n + i
        body = {"api_key": self.token,
                "batch": [{"event": "e", "distinct_id": "d", "uuid": key, "properties": {"n": value}}
                          for key, value in items.items()]}
        answer = self.server.request("POST", "/batch/", json.dumps(body), {"Content-Type": "application/json"})
        assert answer.status == 200, answer.body
        self.acked.update(items)

    def upload(self, size=5000):
        file = self.files.new(seeded(len(self.files.files)).randbytes(size))
        assert self.files.create(file, file.content).status == 201
        return file

    def partial(self, size=3 << 20, first=1 << 20):
        """One of which a part was acknowledged."""
        file = self.files.new(seeded(size).randbytes(size))
        assert self.files.create(file).status == 201
        assert self.files.patch(file, 0, file.content[:first]).status in (204, 400)
        return file

    def grow(self, file):
        """The next piece; a new file when it is whole."""
        if file.told == file.size:
            return self.partial()
        assert self.files.patch(file, file.told, file.content[file.told:file.told + 100000]).status == 204
        return file

    def load(self):
        """Until calm()."""
        growing = [self.partial()]

        def grow():
            growing[0] = self.grow(growing[0])

        for work in (self.append, self.capture, self.upload, grow):
            self.threads.append(threading.Thread(target=self.repeat, args=(work,)))
            self.threads[-1].start()

    def repeat(self, work):
        try:
            while not self.stop.is_set():
                work()
        except BaseException as error:  # told by calm()
            self.errors.append(error)

    def calm(self):
        self.stop.set()
        for thread in self.threads:
            thread.join(HANG_SECONDS)
            assert not thread.is_alive()
        assert not self.errors, self.errors

    def told(self):
        """What is acknowledged by now."""
        with self.ledger.lock:
            batches = [sent for sent in self.ledger.by_key.values() if sent.receipt is not None]
        return batches, dict(self.acked), [copy.copy(file) for file in list(self.files.files) if file.id is not None]


def check_queue(server, acked):
    with sqlite3.connect(f"file:{server.data}/tallyman.sqlite?mode=ro", uri=True) as db:
        rows = {str(uuids.UUID(bytes=raw)): json.loads(text)["properties"]["n"]
                for raw, text in db.execute("SELECT uuid, text FROM events")}
    db.close()
    assert {key: rows[key] for key in acked} == acked


CALLS = "openat,pwrite64,fsync,rename,unlink,link,rmdir,pread64,mkdir"


def opened(calls):
    """(path, call, 'fsync' or 'write') of every sync and write, by what its descriptor was opened for."""
    names = {}
    for call in calls:
        if call.name == "openat" and call.result is not None and call.result >= 0:
            names[call.result] = call.args.split('"')[1]
        elif call.name in ("fsync", "fdatasync", "pwrite64") and call.fd in names:
            yield names[call.fd], call


def flip(path, at=None):
    data = bytearray(path.read_bytes())
    data[len(data) // 2 if at is None else at] ^= 1
    with open(path, "r+b") as file:  # in place, because the disk may be full
        file.write(data)

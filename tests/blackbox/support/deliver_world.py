"""A data directory for `tallyman deliver`, and what arrives at its destination."""
import contextlib
import hashlib
import json
import os
import shutil
import signal
import sqlite3
import subprocess

import pytest
from conftest import BINARY, Server, tallyman
from live_files import live_contents
from tracer import wrapper
from waiting import HANG_SECONDS, wait_for

BACKOFF_MS = "200"
READY = " info deliver: ready"
ACCEPTED_AT = 1795996800
PROJECTS = ("alpha", "beta", "gamma")


@pytest.fixture(scope="module")
def control(tmp_path_factory):
    """tallyman.sqlite of a real server with PROJECTS, which have no destination yet."""
    data = tmp_path_factory.mktemp("control") / "data"
    server = Server(data, env={"TALLYMAN_ENGINE": "off"}).start()
    try:
        for name in PROJECTS:
            made = tallyman("project", "create", name, "--data", str(data))
            assert made.returncode == 0, made.stderr
    finally:
        server.stop()
    return data


class Artifact:
    """One accepted file."""

    def __init__(self, content, project, filename, id):
        self.content, self.project, self.filename, self.id = content, project, filename, id
        self.blake3 = None

    @property
    def package(self):
        fields = ("tallyman-package-v1", "identity", self.project, self.id, f"blake3:{self.blake3}",
                  str(len(self.content)))
        return hashlib.sha256(b"".join(f.encode() + b"\0" for f in fields)).hexdigest()

    def checksums(self):
        return [f"blake3:{self.blake3}", "md5:" + hashlib.md5(self.content).hexdigest(),
                "sha1:" + hashlib.sha1(self.content).hexdigest()]

    @property
    def manifest(self):
        lines = [{"type": "tallyman-package", "version": 1, "packager": "identity", "format": "artifact"},
                 {"type": "input", "name": f"{self.id}/{self.filename or self.id}", "object_id": self.id,
                  "receipt_id": f"receipt:{self.id}", "offset": 0, "size": len(self.content),
                  "checksums": self.checksums(), "accepted_at": ACCEPTED_AT},
                 {"type": "output", "size": len(self.content), "checksums": self.checksums(), "inputs": 1}]
        return "".join(json.dumps(line, separators=(",", ":"), ensure_ascii=False) + "\n" for line in lines).encode()


class World:
    """A data directory, destinations, and the deliverer that is at work on it."""

    def __init__(self, workdir, control):
        self.data = workdir / "data"
        self.log_path = workdir / "deliver.log"
        self.workdir = workdir
        self.process = None
        self.artifacts = []
        for name in ("uploads", "receipts"):
            (self.data / name).mkdir(parents=True, mode=0o750)
        for file in control.glob("tallyman.sqlite*"):
            shutil.copy(file, self.data)

    def destination(self, project, make=True):
        place = self.workdir / f"place-{project}"
        if make:
            place.mkdir()
        self.point(project, place)
        return place

    def point(self, project, place):
        with contextlib.closing(sqlite3.connect(self.data / "tallyman.sqlite")) as db, db:
            db.execute("INSERT OR REPLACE INTO artifact_projects(project, sink, directory)"
                       " SELECT id, 'directory', ? FROM projects WHERE name = ?", (str(place), project))

    def accept(self, *contents, project="alpha", filename="a file.bin"):
        """Accepted files as the door leaves them, with their receipts; gives the artifacts."""
        made = []
        for content in contents:
            a = Artifact(content, project, filename, os.urandom(16).hex())
            (self.data / "uploads" / a.id).write_bytes(content)
            made.append(a)
        sums = subprocess.run(["b3sum", "--no-names", *(str(self.data / "uploads" / a.id) for a in made)],
                              capture_output=True, text=True, check=True).stdout.split()
        for a, blake3 in zip(made, sums):
            a.blake3 = blake3
            meta = {"checksum": f"blake3:{blake3}", "project": project, **({"filename": filename} if filename else {})}
            self.put(f"uploads/{a.id}.info", {
                "ID": a.id, "Size": len(a.content), "SizeIsDeferred": False, "Offset": 0, "MetaData": meta,
                "IsPartial": False, "IsFinal": False, "PartialUploads": None,
                "Storage": {"InfoPath": "", "Path": "", "Type": "filestore"}})
            self.put(f"receipts/{a.id}.json", {
                "id": f"receipt:{a.id}", "issuer": "http://127.0.0.1", "object_id": a.id,
                "checksum": f"blake3:{blake3}", "size_bytes": len(a.content), "accepted_at": ACCEPTED_AT})
        self.artifacts += made
        return made

    def put(self, name, value):
        temp = self.data / "uploads" / ".made-by-the-test"
        temp.write_text(json.dumps(value, separators=(",", ":")))
        temp.rename(self.data / name)

    def start(self, *args, injects=(), paths=(), calls="fsync,renameat2,pwrite64,pread64", **more):
        env = dict(os.environ, TALLYMAN_DELIVERY_BACKOFF_MS=BACKOFF_MS)
        command = [BINARY, "deliver", "--data", str(self.data), *args]
        if injects and "--concurrency" not in args:
            command += ["--concurrency", "1"]  # strace counts calls by thread
            command = wrapper(self.workdir / "trace", *injects, paths=paths, calls=calls) + command
        self.ready = (self.log if self.log_path.exists() else "").count(READY)
        with open(self.log_path, "ab") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=env, **more)
        return self.process

    @property
    def log(self):
        return self.log_path.read_text(errors="replace")

    def until_ready(self):
        wait_for(lambda: self.log.count(READY) > self.ready, lambda: self.log)

    def end(self, signal_number=signal.SIGTERM):
        """A signal to a process that can take it, and the exit code."""
        self.until_ready()
        self.process.send_signal(signal_number)
        code = self.process.wait(HANG_SECONDS)
        self.process = None
        return code

    def rows(self, sql, *args):
        """Of delivery.sqlite; [] while there is none, or no table in it, or a kill has cut the making of the tables
        (that journal is its owner's to roll back)."""
        try:
            with contextlib.closing(sqlite3.connect(f"file:{self.data}/delivery.sqlite?mode=ro", uri=True)) as db:
                return db.execute(sql, args).fetchall()
        except sqlite3.OperationalError as error:
            expected = ("unable to open", "no such table", "locked", "readonly database")
            assert any(words in str(error) for words in expected), error
            return []

    def row(self, a):
        """State, attempts, error and way out of one delivery, or of the build before it."""
        rows = self.rows("SELECT d.state, d.attempts, d.last_error, d.way_out FROM deliveries d JOIN package_members m"
                         " USING(package_id) WHERE m.object_id = ?", a.id)
        rows = rows or self.rows("SELECT p.state, p.build_attempts, p.build_error, p.way_out FROM packages p"
                                 " JOIN package_members m USING(package_id) WHERE m.object_id = ?", a.id)
        return rows[0] if rows else ("unknown", 0, "", "")

    def until(self, a, *states):
        return wait_for(lambda: self.row(a)[0] in states and self.row(a), lambda: self.log)

    def all_verified(self):
        for a in self.artifacts:
            self.until(a, "verified")


@pytest.fixture
def world(workdir, control):
    made = World(workdir, control)
    yield made
    if made.process is not None:
        made.process.kill()
        made.process.wait(HANG_SECONDS)
    if made.log_path.exists():
        print(made.log[-6000:])


def tree(place):
    """Every file below a place: name to content."""
    return {str(p.relative_to(place)): content for p, content in live_contents(place)}


def arrived(a, name):
    return {f"{a.id}/{name}": a.content, f"{a.id}/{name}.manifest.jsonl": a.manifest}

"""Runs `tallyman put`, and reads its receipts."""
import contextlib
import json
import sqlite3
import subprocess

from command_line import TALLYMAN, clean_environment
from waiting import HANG_SECONDS


class Sender:
    """Runs the verbs with sessions in a directory of the test."""

    def __init__(self, path):
        self.path = path
        self.state = path / "state"
        self.sessions = self.state / "tallyman" / "uploads"
        self.env = {"XDG_STATE_HOME": str(self.state), "TALLYMAN_TOKEN": "secret-of-another-door"}

    def file(self, name="data.bin", content=b"abc"):
        file = self.path / name
        file.write_bytes(content)
        return file

    def command(self, verb, *args):
        return [TALLYMAN, verb, *map(str, args)], clean_environment(self.env)

    def run(self, verb, *args, timeout=HANG_SECONDS, **more):
        command, env = self.command(verb, *args)
        return subprocess.run(command, env=env, capture_output=True, stdin=subprocess.DEVNULL, timeout=timeout, **more)

    def put(self, fake, *args, **more):
        return self.run("put", "--project", "demo", *fake.options, *args, **more)

    def start(self, verb, *args):
        command, env = self.command(verb, *args)
        return subprocess.Popen(command, env=env, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                                stdin=subprocess.DEVNULL)

    def in_records(self, sql, *values):
        database = self.sessions / "folders.sqlite"
        if not database.exists():
            return []
        with contextlib.closing(sqlite3.connect(database, timeout=HANG_SECONDS)) as db, db:
            return db.execute(sql, values).fetchall()

    def left(self):
        """Everything but the lasting records of folders: the state of each row, and the names of other files."""
        rows = self.in_records("SELECT state FROM files JOIN folders ON id = folder WHERE command OR NOT whole")
        files = set(self.sessions.glob("*")) - set(self.sessions.glob("folders.*"))
        return sorted([state for state, in rows] + [file.name for file in files])

    def partial(self):
        """The uploads that were begun, and whose receipts were not printed."""
        return [id for id, in self.in_records("SELECT object_id FROM files WHERE state IN ('uploading', 'unverified')")]


def receipts(done):
    return [json.loads(line) for line in done.stdout.splitlines()]

"""The troubleshooting page's commands for a damaged database work with the system's sqlite3."""
import contextlib
import os
import pathlib
import re
import sqlite3
import subprocess

import pytest
from conftest import BINARY, ROOT
from mutation_client import Client

pytestmark = pytest.mark.no_engine
PAGE_BYTES = 4096


def rows(server, sql):
    with contextlib.closing(sqlite3.connect(server.data / "tallyman.sqlite")) as db:
        return db.execute(sql).fetchall()


@pytest.mark.parametrize("damaged, code", [("an index", 0), ("an empty table", 0), ("the queue", 3)])
def test_a_damaged_database_is_salvaged(server, damaged, code):
    client = Client(server)
    client.capture_all([{"event": "e", "properties": {"n": n, "text": "it's\n\x00é" * n}} for n in range(200)])
    assert server.stop() == 0
    events = rows(server, "SELECT * FROM events")
    name = {"an index": "sqlite_autoindex_projects_1", "an empty table": "rejected", "the queue": "events"}[damaged]
    [(page,), *_] = rows(server, f"SELECT pageno FROM dbstat WHERE name = '{name}' AND pagetype = 'leaf'")
    with open(server.data / "tallyman.sqlite", "r+b") as file:
        file.seek((page - 1) * PAGE_BYTES)
        file.write(b"\xff" * PAGE_BYTES)
    server.cli("verify", check=3)

    section = (ROOT / "docs/operations/troubleshooting.md").read_text().partition("### Salvage a damaged database")[2]
    script = re.search(r"```sh no-run\n(.*?)```", section, re.S)[1]
    environment = os.environ | {"PATH": f"{pathlib.Path(BINARY).parent}:{os.environ['PATH']}"}
    done = subprocess.run(["bash", "-c", script], cwd=server.data, env=environment, capture_output=True, text=True)
    assert done.returncode == code, done
    if code == 0:
        assert rows(server, "SELECT * FROM events") == events and rows(server, "PRAGMA auto_vacuum") == [(2,)]
        server.start()
        client.capture()
    else:
        assert set(rows(server, "SELECT * FROM events")) < set(events)
        assert len(rows(server, "SELECT id FROM events")) > len(events) / 2

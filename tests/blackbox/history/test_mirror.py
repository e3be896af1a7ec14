"""The history guide's program that mirrors a table."""
import contextlib
import re
import sqlite3
import subprocess
import sys

import pytest
from conftest import ROOT, replay_all

pytestmark = pytest.mark.no_engine
KILL_AFTER_ONE_BATCH = """
import os, tallyman
append = tallyman.Client.append
tallyman.Client.append = lambda *args, **named: (append(*args, **named), os.kill(os.getpid(), 9))
"""


def test_the_mirror_follows_returns_deletions_and_kills(make_server, workdir, monkeypatch):
    server = make_server("--generation-bytes", "4MiB")
    monkeypatch.setenv("PYTHONPATH", str(ROOT / "clients/python"))
    guide = (ROOT / "docs/guides/history.md").read_text()
    program = re.search(r"## Mirror a table.*?```python\n(.*?)```", guide, re.S)[1]
    program = program.replace("data/tallyman.sock", server.socket_path)

    def run(sql, prelude=""):
        with contextlib.closing(sqlite3.connect(workdir / "crm.sqlite")) as db:
            db.executescript(sql)
            table = {f"customer-{n}": {"id": n, "plan": plan} for n, plan in db.execute("SELECT * FROM customers")}
        result = subprocess.run([sys.executable, "-c", prelude + program], cwd=workdir)
        assert result.returncode == (-9 if prelude else 0)
        events = replay_all(server)
        latest = {e["record_key"]: e for e in events}
        return {key: e["payload"] for key, e in latest.items() if e["kind"] == "upserted"} == table, len(events)

    assert run("CREATE TABLE customers(id, plan); INSERT INTO customers VALUES(0, 'free')") == (True, 1)
    assert run("UPDATE customers SET plan = 'pro'") == (True, 2)
    assert run("UPDATE customers SET plan = 'free'") == run("") == (True, 3)
    server.cli("erase", "--source", "crm", "--record-key", "customer-0", "--yes", check=0)
    assert run("DELETE FROM customers") == (True, 5)
    many = ("WITH n(id) AS (SELECT 0 UNION SELECT id + 1 FROM n LIMIT 1500) "
            "INSERT INTO customers SELECT id, 'free' FROM n")
    assert run(many, KILL_AFTER_ONE_BATCH) == (False, 1005)
    server.kill()
    server.start()
    assert run("UPDATE customers SET plan = 'pro' WHERE id = 0") == (True, 1506)

"""examples/mirror-table.py appends the changes of a table."""
import base64
import contextlib
import sqlite3
import subprocess
import sys

import pytest
from conftest import ROOT, replay_all
from waiting import HANG_SECONDS

pytestmark = pytest.mark.no_engine
KILL_AFTER_ONE_BATCH = """
import os, tallyman
append = tallyman.Client.append
tallyman.Client.append = lambda *args, **named: (append(*args, **named), os.kill(os.getpid(), 9))
"""
REPLAYS_NO_OLD_EVENT = """
import tallyman
replay = tallyman.Client.replay
def checked(*args, **named):
    assert named["after"]
    return replay(*args, **named)
tallyman.Client.replay = checked
"""


@pytest.fixture
def mirror(make_server, workdir, monkeypatch):
    """The server, and a function that changes the table and runs the program after a prelude."""
    server = make_server("--generation-bytes", "4MiB")
    monkeypatch.setenv("PYTHONPATH", str(ROOT / "clients/python"))
    program = (ROOT / "examples/mirror-table.py").read_text()

    def run(sql, prelude=""):
        with contextlib.closing(sqlite3.connect(workdir / "crm.sqlite")) as db:
            db.executescript(sql)
        return subprocess.run([sys.executable, "-c", prelude + program, "crm.sqlite", "state.sqlite",
                               f"unix:{server.socket_path}"], cwd=workdir, capture_output=True, text=True,
                              timeout=HANG_SECONDS)

    return server, run


def test_the_mirror_follows_returns_deletions_and_kills(mirror, workdir):
    server, run_program = mirror

    def run(sql, prelude=""):
        result = run_program(sql, prelude)
        with contextlib.closing(sqlite3.connect(workdir / "crm.sqlite")) as db:
            table = {f"customer-{n}": {"id": n, "plan": plan} for n, plan in db.execute("SELECT * FROM customers")}
        assert result.returncode == (-9 if prelude else 0), result.stderr
        events = replay_all(server)
        latest = {e["record_key"]: e for e in events}
        return {key: e["payload"] for key, e in latest.items() if e["kind"] == "upserted"} == table, len(events)

    assert run("CREATE TABLE customers(id, plan); INSERT INTO customers VALUES(0, 'free')") == (True, 1)
    assert run("UPDATE customers SET plan = 'pro'") == (True, 2)
    assert run("UPDATE customers SET plan = 'free'") == run("") == (True, 3)
    server.cli("erase", "--source", "crm", "--record-key", "customer-0", "--yes", check=0)
    assert run("") == (False, 4)  # the erased row is not appended again
    assert run("DELETE FROM customers") == (True, 5)
    many = ("WITH n(id) AS (SELECT 0 UNION SELECT id + 1 FROM n LIMIT 1500) "
            "INSERT INTO customers SELECT id, 'free' FROM n")
    assert run(many, KILL_AFTER_ONE_BATCH) == (False, 1005)
    server.kill()
    server.start()
    assert run("UPDATE customers SET plan = 'pro' WHERE id = 0") == (True, 1506)
    (workdir / "state.sqlite").unlink()
    assert run("") == (True, 1506)


def test_every_value_of_sqlite_is_stored_once(mirror):
    server, run = mirror
    values = {"x'00ff'": base64.b64encode(b"\0\xff").decode(), "1234567890123456789": "1234567890123456789",
              "1.2345678901234567e19": "1.2345678901234567e+19", "9e999": "inf", "-0.0": 0, "2.0": 2, "1e-7": 1e-7,
              "CAST(x'5a6feb' AS TEXT)": "Zo\\xeb", "NULL": None, "'Zoë'": "Zoë"}
    rows = ", ".join(f"({n}, {literal})" for n, literal in enumerate(values))
    assert run(f"CREATE TABLE customers(id, value); INSERT INTO customers VALUES {rows}").returncode == 0
    assert run("", REPLAYS_NO_OLD_EVENT).returncode == 0
    assert [e["payload"]["value"] for e in replay_all(server)] == list(values.values())


@pytest.mark.costly
def test_large_rows_are_cut_into_batches(mirror):
    server, run = mirror
    rows = ", ".join(f"({n}, hex(zeroblob({mib} << 19)))" for n, mib in enumerate((20, 33, 20)))
    result = run(f"CREATE TABLE customers(id, value); INSERT INTO customers VALUES {rows}")
    assert result.returncode == 1 and "left out: ['customer-1']" in result.stderr
    assert [e["record_key"] for e in replay_all(server)] == ["customer-0", "customer-2"]


def test_a_mistake_stores_nothing(mirror, workdir):
    server, run = mirror
    result = run("CREATE TABLE customers(id, plan); INSERT INTO customers VALUES(3, 'free'), (3, 'pro')")
    assert "several rows have the record key 'customer-3'" in result.stderr
    users_database = (workdir / "crm.sqlite").read_bytes()
    (workdir / "state.sqlite").write_bytes(users_database)
    assert "has other tables" in run("").stderr
    assert (workdir / "state.sqlite").read_bytes() == users_database and replay_all(server) == []

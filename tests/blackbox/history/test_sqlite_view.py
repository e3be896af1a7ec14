"""examples/sqlite-view.py applies each event once, however often it is killed."""
import contextlib
import json
import random
import sqlite3
import subprocess
import sys

import pytest
from conftest import ROOT, batch, event
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.no_engine


@pytest.mark.costly
def test_the_view_survives_kills(server, workdir, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(ROOT / "clients/python"))
    command = [sys.executable, ROOT / "examples/sqlite-view.py", workdir / "view.sqlite", server.url]
    chance, expected = random.Random(1), {}

    def query(sql):
        with contextlib.closing(sqlite3.connect(workdir / "view.sqlite", isolation_level=None)) as db:
            created = db.execute("SELECT 1 FROM sqlite_master WHERE name = 'cursor'").fetchall()
            return db.execute(sql).fetchall() if created else []

    def holds_the_address():
        return any(b"kim@example.com" in path.read_bytes() for path in workdir.glob("view.sqlite*"))

    def run_past(event_id, is_done=lambda: True):
        with subprocess.Popen(command) as process:
            try:
                wait_for(lambda: query(f"SELECT 1 FROM cursor WHERE after >= '{event_id}'") and is_done())
            finally:
                process.kill()

    for turn in range(5):
        events = [{**event(n, chance.choice(["customers", "orders"]), key=f"k{chance.randrange(50)}"),
                   "kind": chance.choices(["upserted", "deleted", "noted"], [500, 1, 50])[0]}
                  for n in range(10000)]
        for e in events:
            key = e["stream"], e["record_key"]
            if e["kind"] == "deleted":
                expected.pop(key, None)
            elif e["kind"] == "upserted":
                expected[key] = e["payload"], expected.get(key, (None, 0))[1] + 1
        receipt = server.append(batch(f"b{turn}", *events)).json
        run_past(receipt["first_event_id"])  # it is killed while it applies the rest
    run_past(server.append(batch("personal", event(key="erased", payload="kim@example.com"))).json["last_event_id"])
    assert holds_the_address()
    server.cli("erase", "--source", batch("b")["source"], "--record-key", "erased", "--yes", check=0)
    expected["s", "erased"] = None, 1
    last = server.append(batch("last", {**event(), "kind": "payloads_erased"})).json["last_event_id"]
    run_past(last, lambda: not holds_the_address())
    assert {(stream, key): (json.loads(payload), changes) for stream, key, payload, changes in
            query("SELECT stream, record_key, payload, changes FROM records")} == expected

    run_past(server.append(batch("text", {**event(), "kind": "upserted", "payload": "Zoë"})).json["last_event_id"])
    assert query("SELECT 1 FROM records WHERE payload LIKE '%Zoë%'")
    mistyped = subprocess.run([*command[:-1], "localhost:1"], capture_output=True, text=True, timeout=HANG_SECONDS)
    assert mistyped.stderr.startswith("the URL must be")

    query("UPDATE cursor SET after = '018f0000-0000-7000-8000-000000000000'")
    assert "rolled back" in subprocess.run(command, capture_output=True, text=True, timeout=HANG_SECONDS).stderr

#!/usr/bin/env python3
"""Appends the changes of a SQLite table to the history: mirror-table.py DATABASE STATE [URL]

Copy it, adapt the four constants below, and run it on a schedule. It compares each row with the
record's latest event, and appends `upserted` and `deleted` events for the differences. If a run
fails or is killed, the next run completes the work.

STATE is a SQLite file with a hash of each record and a cursor, so that a run reads only new events.
If you delete it, the next run rebuilds it from the stream.
It needs the client in clients/python. URL is unix:data/tallyman.sock by default. For an http:// or
https:// URL, set TALLYMAN_TOKEN to a key with history:read and history:write.
"""

import base64
import hashlib
import json
import os
import sqlite3
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from tallyman import Client, NewEvent, RolledBack, TallymanError

SOURCE = "crm"
STREAM = "customers"
QUERY = "SELECT * FROM customers"
RECORD_KEY = "customer-{id}"

BATCH_EVENTS_MAX = 1000
BATCH_BYTES_MAX = 31 << 20  # the server accepts 32 MiB
SCHEMA = """
CREATE TABLE IF NOT EXISTS records(record_key PRIMARY KEY, hash);
CREATE TABLE IF NOT EXISTS cursor AS SELECT NULL AS after;
"""


def storable(value: Any) -> Any:
    """Returns a value that the history gives back unchanged. It stores numbers as doubles, and has no bytes."""
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    if isinstance(value, (int, float)) and abs(value) > 2 ** 53:
        return str(value)
    if isinstance(value, float) and value.is_integer():
        return int(value)
    return value


def hash_of(payload: Any) -> bytes:
    return hashlib.sha256(json.dumps(payload, sort_keys=True).encode()).digest()


def catch_up(client: Client, state: sqlite3.Connection) -> str | None:
    """Applies the stream's new events to the state, and returns the ID of its last event."""
    last: str | None = state.execute("SELECT after FROM cursor").fetchone()[0]
    with state:
        for event in client.replay(source=SOURCE, stream=STREAM, after=last):
            last = event["event_id"]
            if event["kind"] == "deleted":
                state.execute("DELETE FROM records WHERE record_key = ?", (event["record_key"],))
            elif event["kind"] == "upserted":
                state.execute("REPLACE INTO records VALUES(?, ?)", (event["record_key"], hash_of(event["payload"])))
        state.execute("UPDATE cursor SET after = ?", (last,))
    return last


def read_table(database: str) -> dict[str, dict[str, Any]]:
    db = sqlite3.connect(f"{Path(database).absolute().as_uri()}?mode=ro", uri=True)
    db.row_factory = sqlite3.Row
    db.text_factory = lambda text: text.decode(errors="backslashreplace")
    rows = {}
    for row in db.execute(QUERY):
        key = RECORD_KEY.format_map(row)
        if key in rows:
            raise ValueError(f"several rows have the record key {key!r}; RECORD_KEY must name unique columns")
        rows[key] = {name: storable(row[name]) for name in row.keys()}
    db.close()
    return rows


def changes(rows: dict[str, dict[str, Any]], state: sqlite3.Connection) -> Iterator[NewEvent]:
    mirrored = dict(state.execute("SELECT record_key, hash FROM records"))
    for key in sorted(rows.keys() | mirrored.keys()):
        if key not in rows:
            yield {"stream": STREAM, "record_key": key, "kind": "deleted", "payload": None}
        elif hash_of(rows[key]) != mirrored.get(key):
            yield {"stream": STREAM, "record_key": key, "kind": "upserted", "payload": rows[key]}


def batches(events: Iterable[NewEvent], too_large: list[str]) -> Iterator[list[NewEvent]]:
    """Leaves out each event that fits no batch, and adds its key to `too_large`."""
    batch: list[NewEvent] = []
    batch_bytes = 0
    for event in events:
        event_bytes = len(json.dumps(event, ensure_ascii=False).encode())
        if event_bytes > BATCH_BYTES_MAX:
            too_large.append(event["record_key"])
            continue
        if len(batch) == BATCH_EVENTS_MAX or batch_bytes + event_bytes > BATCH_BYTES_MAX:
            yield batch
            batch, batch_bytes = [], 0
        batch.append(event)
        batch_bytes += event_bytes
    if batch:
        yield batch


def main(database: str, state_path: str, url: str = "unix:data/tallyman.sock") -> None:
    client = Client(url, token=os.environ.get("TALLYMAN_TOKEN"))
    state = sqlite3.connect(state_path)
    if state.execute("SELECT 1 FROM sqlite_schema WHERE tbl_name NOT IN ('records', 'cursor')").fetchone():
        raise ValueError(f"{state_path} has other tables, so it is not this program's state")
    state.executescript("PRAGMA secure_delete = ON;" + SCHEMA)
    frontier = catch_up(client, state)
    too_large: list[str] = []
    for batch in batches(changes(read_table(database), state), too_large):
        receipt = client.append(SOURCE, batch, batch_id=f"{STREAM}-after-{frontier}",
                                precondition={"stream": STREAM, "expected_frontier": frontier})
        frontier = receipt["last_event_id"]
    catch_up(client, state)
    if too_large:
        sys.exit(f"these rows have more than {BATCH_BYTES_MAX >> 20} MiB, and were left out: {too_large}")


if __name__ == "__main__":
    if len(sys.argv) not in (3, 4):
        sys.exit(__doc__)
    try:
        main(*sys.argv[1:])
    except RolledBack as error:
        sys.exit(f"{error}: delete {sys.argv[2]} and run this again")
    except (TallymanError, ValueError, sqlite3.Error) as error:
        sys.exit(str(error))

#!/usr/bin/env python3
"""Keeps the current state of each record in SQLite: sqlite-view.py DATABASE [URL]

The changes and the cursor commit in one transaction, so each event is applied exactly once,
wherever the program is killed. Set TALLYMAN_TOKEN if the server needs a token.
"""

import http.client
import json
import os
import sqlite3
import sys
import time
import urllib.error
import urllib.request
from typing import Any

SCHEMA = """
CREATE TABLE IF NOT EXISTS records(source, record_key, payload, changes, event_id UNIQUE,
                                   PRIMARY KEY(source, record_key));
CREATE TABLE IF NOT EXISTS cursor AS SELECT NULL AS after;
"""


def apply(db: sqlite3.Connection, event: dict[str, Any]) -> None:
    key = event["source"], event["record_key"]
    if event["kind"] == "deleted":
        db.execute("DELETE FROM records WHERE source = ? AND record_key = ?", key)
    elif event["kind"] == "upserted":
        db.execute("INSERT INTO records VALUES(?, ?, ?, 1, ?) ON CONFLICT DO UPDATE"
                   " SET payload = excluded.payload, changes = changes + 1, event_id = excluded.event_id",
                   (*key, json.dumps(event["payload"]), event["event_id"]))
    elif event["source"] == "system":
        db.executemany("UPDATE records SET payload = 'null' WHERE event_id = ?", zip(event["payload"]["event_ids"]))


def follow(db: sqlite3.Connection, url: str) -> None:
    after, = db.execute("SELECT after FROM cursor").fetchone()
    request = urllib.request.Request(
        f"{url}/v1/events?follow=true&kind=upserted&kind=deleted&kind=payloads_erased"
        + (f"&after={after}" if after else ""))
    if token := os.environ.get("TALLYMAN_TOKEN"):
        request.add_header("Authorization", f"Bearer {token}")
    with urllib.request.urlopen(request) as response:
        if response.headers["Tallyman-Cursor"] == "unknown":
            sys.exit("the history was rolled back; delete the database to rebuild it")
        for line in response:
            if not line.endswith(b"\n"):
                return  # the connection broke inside a record
            record = json.loads(line)
            if record["type"] == "events":
                with db:
                    for event in record["events"]:
                        apply(db, event)
                    db.execute("UPDATE cursor SET after = ?", (record["next_after"],))
            elif record.get("reason") == "replay_failed":
                sys.exit("the server cannot read its history; run `tallyman verify`")


def main(database: str, url: str = "http://127.0.0.1:8080") -> None:
    db = sqlite3.connect(database)
    db.executescript("PRAGMA journal_mode = WAL;" + SCHEMA)
    while True:
        try:
            follow(db, url)
        except (OSError, http.client.HTTPException) as error:
            if isinstance(error, urllib.error.HTTPError) and error.code not in (408, 429, 502, 503, 504):
                sys.exit(f"{error}: {error.read().decode()}")
            print(f"reconnecting: {error}", file=sys.stderr)
        time.sleep(1)


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    main(*sys.argv[1:])

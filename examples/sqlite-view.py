#!/usr/bin/env python3
"""Keeps the current state of each record in SQLite: sqlite-view.py DATABASE [URL]

It applies events of the kinds `upserted` and `deleted`, and erasures, until you stop it.
The changes and the cursor commit in one transaction, so each event is applied exactly once,
wherever the program is killed. To rebuild the view after a rollback, delete the database.
It needs the client in clients/python. URL is unix:data/tallyman.sock by default.
For an http:// or https:// URL, set TALLYMAN_TOKEN to a key with history:read.
"""

import json
import os
import sqlite3
import sys

from tallyman import Client, Event, RolledBack, TallymanError

SCHEMA = """
CREATE TABLE IF NOT EXISTS records(source, stream, record_key, payload, changes, event_id UNIQUE,
                                   PRIMARY KEY(source, stream, record_key));
CREATE TABLE IF NOT EXISTS cursor AS SELECT NULL AS after;
"""


def apply(db: sqlite3.Connection, event: Event) -> None:
    key = event["source"], event["stream"], event["record_key"]
    if event["kind"] == "deleted":
        db.execute("DELETE FROM records WHERE source = ? AND stream = ? AND record_key = ?", key)
    elif event["kind"] == "upserted":
        db.execute("INSERT INTO records VALUES(?, ?, ?, ?, 1, ?) ON CONFLICT DO UPDATE"
                   " SET payload = excluded.payload, changes = changes + 1, event_id = excluded.event_id",
                   (*key, json.dumps(event["payload"], ensure_ascii=False), event["event_id"]))
    elif event["source"] == "system":
        db.executemany("UPDATE records SET payload = 'null' WHERE event_id = ?", zip(event["payload"]["event_ids"]))


def empty_the_log(db: sqlite3.Connection) -> None:
    """The write-ahead log holds earlier versions of rows, and so erased text. Each attempt waits for readers."""
    while db.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()[0]:
        print("waiting for a reader of the database to finish, to remove erased text", file=sys.stderr)


def main(database: str, url: str = "unix:data/tallyman.sock") -> None:
    db = sqlite3.connect(database)
    db.executescript("PRAGMA journal_mode = WAL; PRAGMA secure_delete = ON;" + SCHEMA)
    empty_the_log(db)  # an earlier run may have been killed after an erasure
    after, = db.execute("SELECT after FROM cursor").fetchone()
    client = Client(url, token=os.environ.get("TALLYMAN_TOKEN"))
    for page in client.follow(kind=["upserted", "deleted", "payloads_erased"], after=after).pages():
        with db:
            for event in page.events:
                apply(db, event)
            db.execute("UPDATE cursor SET after = ?", (page.cursor,))
        if any(event["source"] == "system" for event in page.events):
            empty_the_log(db)


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    try:
        main(*sys.argv[1:])
    except RolledBack as error:
        sys.exit(f"{error}: delete {sys.argv[1]} and run this again")
    except (TallymanError, ValueError, sqlite3.Error) as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        sys.exit(130)
